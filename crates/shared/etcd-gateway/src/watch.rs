//! Watches keys for changes.

use http_fetch::Lines;
use serde::Deserialize;
use serde_json::json;

use crate::client::Etcd;
use crate::error::EtcdError;
use crate::txn::Entry;
use crate::wire::{Header, after_prefix, encoded, number};

/// A stream of changes. Dropping it ends the watch.
#[derive(Debug)]
pub struct Watch(Lines);

/// The changes of one or more complete revisions.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Events {
    /// The cluster id.
    pub cluster: u64,
    /// The changes, oldest first.
    pub changes: Vec<Change>,
}

/// A change of a key.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Change {
    /// It was written.
    Put(Entry),
    /// It was deleted, or expired with its lease.
    Deleted {
        /// The key.
        key: Vec<u8>,
        /// The store's revision at which it was deleted.
        revision: i64,
    },
}

impl Change {
    /// The revision of this change.
    pub fn revision(&self) -> i64 {
        match self {
            Self::Put(entry) => entry.mod_revision,
            Self::Deleted { revision, .. } => *revision,
        }
    }
}

#[derive(Deserialize)]
struct Line {
    result: Option<WatchResponse>,
    error: Option<serde_json::Value>,
}

#[derive(Deserialize)]
struct WatchResponse {
    #[serde(default)]
    header: Header,
    #[serde(default)]
    canceled: bool,
    #[serde(default)]
    cancel_reason: String,
    #[serde(default, deserialize_with = "number")]
    compact_revision: i64,
    #[serde(default)]
    events: Vec<Event>,
}

#[derive(Deserialize)]
struct Event {
    #[serde(rename = "type", default)]
    kind: String,
    #[serde(default)]
    kv: Entry,
}

impl Etcd {
    /// Watches all keys that begin with `prefix`, starting at this revision. No later change is missed.
    ///
    /// # Errors
    /// [`EtcdError`].
    pub async fn watch(&self, prefix: &[u8], from_revision: i64) -> Result<Watch, EtcdError> {
        let body = json!({ "create_request": {
            "key": encoded(prefix),
            "range_end": encoded(after_prefix(prefix)),
            "start_revision": from_revision.to_string(),
        } });
        self.stream("watching keys", "/v3/watch", &body).await.map(Watch)
    }
}

impl Watch {
    /// The next changes. An empty batch is the server's confirmation of the watch. Cancel safe.
    ///
    /// # Errors
    /// [`EtcdError::WatchEnded`]: read all keys, then start a new watch.
    pub async fn next(&mut self) -> Result<Events, EtcdError> {
        let line = self.0.next().await.map_err(|error| EtcdError::WatchEnded(error.to_string()))?;
        let line = line.ok_or_else(|| EtcdError::WatchEnded("the server closed it".into()))?;
        let read: Line = serde_json::from_slice(&line)
            .map_err(|error| EtcdError::Answer { doing: "watching keys", what: error.to_string() })?;
        let response = match (read.result, read.error) {
            (Some(response), _) => response,
            (None, error) => {
                let what = error.map_or_else(|| "no reason given".into(), |error| error.to_string());
                return Err(EtcdError::WatchEnded(what));
            }
        };
        if response.canceled {
            // The server leaves the reason empty after a compaction.
            let compacted =
                format!("the history before revision {} was compacted", response.compact_revision);
            let why = if response.compact_revision > 0 { compacted } else { response.cancel_reason };
            return Err(EtcdError::WatchEnded(why));
        }
        let change = |Event { kind, kv }| match kind.as_str() {
            "DELETE" => Change::Deleted { key: kv.key, revision: kv.mod_revision },
            // `PUT` is the enum's zero value, which the gateway omits.
            _ => Change::Put(kv),
        };
        Ok(Events {
            cluster: response.header.cluster,
            changes: response.events.into_iter().map(change).collect(),
        })
    }
}
