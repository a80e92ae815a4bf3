//! Leases, whose keys are deleted when they expire.

use std::time::Duration;

use serde::Deserialize;
use serde_json::json;

use crate::client::Etcd;
use crate::error::EtcdError;
use crate::wire::number;

/// gRPC's code for "not found".
const NOT_FOUND: u32 = 5;

/// A lease id, assigned by the server.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct LeaseId(pub i64);

#[derive(Deserialize)]
struct LeaseReply {
    #[serde(rename = "ID", default, deserialize_with = "number")]
    id: i64,
    #[serde(rename = "TTL", default, deserialize_with = "number")]
    ttl: i64,
}

#[derive(Deserialize)]
struct KeepAliveResponse {
    result: LeaseReply,
}

impl Etcd {
    /// Grants a lease for `ttl`, in whole seconds. Also returns the granted ttl, which may be longer.
    ///
    /// # Errors
    /// [`EtcdError`].
    pub async fn grant(&self, ttl: Duration) -> Result<(LeaseId, Duration), EtcdError> {
        let body = json!({ "TTL": ttl.as_secs().to_string() });
        let (lease, _) = self.call::<LeaseReply>("granting a lease", "/v3/lease/grant", &body).await?;
        Ok((LeaseId(lease.id), Duration::from_secs(lease.ttl.max(0).unsigned_abs())))
    }

    /// Renews a lease for its ttl. Returns false if it has expired or was revoked.
    ///
    /// # Errors
    /// [`EtcdError`].
    pub async fn keep_alive(&self, lease: LeaseId) -> Result<bool, EtcdError> {
        let body = json!({ "ID": lease.0.to_string() });
        let (kept, _) =
            self.call::<KeepAliveResponse>("renewing a lease", "/v3/lease/keepalive", &body).await?;
        // For an expired lease the server omits the ttl instead of returning an error.
        Ok(kept.result.ttl > 0)
    }

    /// Revokes a lease, which deletes its keys. Succeeds if the lease is already gone.
    ///
    /// # Errors
    /// [`EtcdError`].
    pub async fn revoke(&self, lease: LeaseId) -> Result<(), EtcdError> {
        let body = json!({ "ID": lease.0.to_string() });
        match self.call::<serde_json::Value>("revoking a lease", "/v3/lease/revoke", &body).await {
            Ok(_) | Err(EtcdError::Refused { code: NOT_FOUND, .. }) => Ok(()),
            Err(error) => Err(error),
        }
    }
}
