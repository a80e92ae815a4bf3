//! Leases, whose keys are deleted when they expire.

use std::time::Duration;

use serde::Deserialize;
use serde_json::json;

use crate::client::Etcd;
use crate::error::EtcdError;
use crate::wire::number;

/// gRPC's code for "not found".
const NOT_FOUND: u32 = 5;

/// The name of a lease.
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
    /// A lease for this time, in whole seconds; the time that the server gave, which may be longer.
    ///
    /// # Errors
    /// [`EtcdError`].
    pub async fn grant(&self, ttl: Duration) -> Result<(LeaseId, Duration), EtcdError> {
        let body = json!({ "TTL": ttl.as_secs().to_string() });
        let (lease, _) = self.call::<LeaseReply>("granting a lease", "/v3/lease/grant", &body).await?;
        Ok((LeaseId(lease.id), Duration::from_secs(lease.ttl.max(0).unsigned_abs())))
    }

    /// Renews a lease for its ttl. False when it has ended.
    ///
    /// # Errors
    /// [`EtcdError`].
    pub async fn keep_alive(&self, lease: LeaseId) -> Result<bool, EtcdError> {
        let body = json!({ "ID": lease.0.to_string() });
        let (kept, _) =
            self.call::<KeepAliveResponse>("renewing a lease", "/v3/lease/keepalive", &body).await?;
        // One that has ended is answered without a time, not with an error.
        Ok(kept.result.ttl > 0)
    }

    /// Ends a lease, and with it its keys; one that has ended already is no error.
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
