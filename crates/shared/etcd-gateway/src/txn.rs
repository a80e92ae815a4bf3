//! Reads and transactions.

use std::time::SystemTime;

use serde::Deserialize;
use serde_json::{Value, json};

use crate::client::Etcd;
use crate::error::EtcdError;
use crate::lease::LeaseId;
use crate::wire::{Header, after_prefix, bytes, encoded, number};

/// A key with its value.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize)]
pub struct Entry {
    /// The key.
    #[serde(default, deserialize_with = "bytes")]
    pub key: Vec<u8>,
    /// The value.
    #[serde(default, deserialize_with = "bytes")]
    pub value: Vec<u8>,
    /// The revision at which the key was created.
    #[serde(default, deserialize_with = "number")]
    pub create_revision: i64,
    /// The revision at which the key was last written.
    #[serde(default, deserialize_with = "number")]
    pub mod_revision: i64,
    /// The lease that the key is attached to; 0 if none.
    #[serde(default, deserialize_with = "number")]
    pub lease: i64,
}

/// Result of a range read.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Found {
    /// The cluster id.
    pub cluster: u64,
    /// The store's revision.
    pub revision: i64,
    /// Sorted by key.
    pub entries: Vec<Entry>,
    /// The answering server's clock, to the second.
    pub date: Option<SystemTime>,
}

/// Summary of how the keys under a prefix changed since a revision.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Since {
    /// The cluster id.
    pub cluster: u64,
    /// The store's revision.
    pub revision: i64,
    /// The current number of keys.
    pub count: usize,
    /// Whether any of them was written after that revision.
    pub written: bool,
}

/// A condition on a key.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Compare {
    /// It does not exist.
    Missing(Vec<u8>),
    /// It was last written at this revision.
    Unchanged(Vec<u8>, i64),
}

/// A write.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Put {
    /// The key.
    pub key: Vec<u8>,
    /// The value.
    pub value: Vec<u8>,
    /// The lease to attach the key to, replacing any earlier one.
    pub lease: Option<LeaseId>,
}

/// A transaction: changes that are applied atomically if every condition holds. No key may appear twice.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Txn {
    /// Conditions that must all hold.
    pub when: Vec<Compare>,
    /// Keys to write.
    pub put: Vec<Put>,
    /// Keys to delete.
    pub delete: Vec<Vec<u8>>,
    /// A key to read if a condition fails.
    pub get_else: Option<Vec<u8>>,
}

/// Result of a transaction.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Committed {
    /// The conditions held and all changes were applied.
    pub succeeded: bool,
    /// The store's revision after it.
    pub revision: i64,
    /// What [`Txn::get_else`] found.
    pub found: Option<Entry>,
}

#[derive(Deserialize)]
struct RangeResponse {
    /// Required: `{}` comes from some other server, and must not be read as "no keys".
    header: Header,
    #[serde(default)]
    kvs: Vec<Entry>,
    #[serde(default, deserialize_with = "number")]
    count: usize,
}

#[derive(Deserialize)]
struct TxnResponse {
    header: Header,
    #[serde(default)]
    succeeded: bool,
    #[serde(default)]
    responses: Vec<ResponseOp>,
}

#[derive(Deserialize)]
struct ResponseOp {
    response_range: Option<RangeResponse>,
}

impl Etcd {
    /// Reads all keys that begin with `prefix` (linearizable).
    ///
    /// # Errors
    /// [`EtcdError`].
    pub async fn range(&self, prefix: &[u8]) -> Result<Found, EtcdError> {
        self.read(json!({ "key": encoded(prefix), "range_end": encoded(after_prefix(prefix)) })).await
    }

    /// Like `range`, but without the values.
    ///
    /// # Errors
    /// [`EtcdError`].
    pub async fn range_keys(&self, prefix: &[u8]) -> Result<Found, EtcdError> {
        self.read(json!({
            "key": encoded(prefix),
            "range_end": encoded(after_prefix(prefix)),
            "keys_only": true,
        }))
        .await
    }

    /// Reads a single key (linearizable); `None` if it does not exist.
    ///
    /// # Errors
    /// [`EtcdError`].
    pub async fn get(&self, key: &[u8]) -> Result<Option<Entry>, EtcdError> {
        let found = self.read(json!({ "key": encoded(key) })).await?;
        Ok(found.entries.into_iter().next())
    }

    /// Checks how the keys under `prefix` changed since this revision (linearizable). The response is small
    /// however many keys there are. Only [`Since::count`] reveals deletions.
    ///
    /// # Errors
    /// [`EtcdError`].
    pub async fn since(&self, prefix: &[u8], revision: i64) -> Result<Since, EtcdError> {
        let body = json!({
            "key": encoded(prefix),
            "range_end": encoded(after_prefix(prefix)),
            "min_mod_revision": (revision + 1).to_string(),
            "keys_only": true,
            "limit": "1",
        });
        let (response, _) = self.call::<RangeResponse>("reading keys", "/v3/kv/range", &body).await?;
        let RangeResponse { header: Header { cluster, revision, .. }, kvs, count } = response;
        Ok(Since { cluster, revision, count, written: !kvs.is_empty() })
    }

    async fn read(&self, body: Value) -> Result<Found, EtcdError> {
        let (response, date) = self.call::<RangeResponse>("reading keys", "/v3/kv/range", &body).await?;
        let Header { cluster, revision, .. } = response.header;
        Ok(Found { cluster, revision, entries: response.kvs, date })
    }

    /// Applies the changes if the conditions hold.
    ///
    /// # Errors
    /// [`EtcdError`]; with code 5 if a lease has expired.
    pub async fn commit(&self, txn: &Txn) -> Result<Committed, EtcdError> {
        let when: Vec<Value> = txn.when.iter().map(Compare::to_json).collect();
        let puts = txn.put.iter().map(|put| {
            let lease = put.lease.map_or(0, |lease| lease.0).to_string();
            json!({ "request_put": { "key": encoded(&put.key), "value": encoded(&put.value), "lease": lease } })
        });
        let deletes = txn.delete.iter().map(|key| json!({ "request_delete_range": { "key": encoded(key) } }));
        let success: Vec<Value> = puts.chain(deletes).collect();
        let get = |key| json!({ "request_range": { "key": encoded(key) } });
        let failure: Vec<Value> = txn.get_else.iter().map(get).collect();
        let body = json!({ "compare": when, "success": success, "failure": failure });
        let (response, _) = self.call::<TxnResponse>("writing keys", "/v3/kv/txn", &body).await?;
        let found = response.responses.into_iter().filter_map(|op| op.response_range);
        Ok(Committed {
            succeeded: response.succeeded,
            revision: response.header.revision,
            found: found.flat_map(|range| range.kvs).next(),
        })
    }
}

impl Compare {
    fn to_json(&self) -> Value {
        match self {
            Self::Missing(key) => {
                json!({ "key": encoded(key), "target": "CREATE", "result": "EQUAL", "create_revision": "0" })
            }
            Self::Unchanged(key, revision) => {
                let revision = revision.to_string();
                json!({ "key": encoded(key), "target": "MOD", "result": "EQUAL", "mod_revision": revision })
            }
        }
    }
}
