//! Finds the ids that have a record.

use std::collections::HashSet;
use std::time::Duration;

use tokio::time::timeout;

use super::{connect, silent, unreachable};
use crate::error::LockError;
use crate::lock::{Id, RedisUrl};

/// Keys that Redis looks at for one request. The database may have millions that are not ours.
const KEYS_PER_SCAN: usize = 2000;

pub(super) async fn ids(url: &RedisUrl, limit: Duration) -> Result<Vec<Id>, LockError> {
    let dialled = timeout(limit, connect::dial(url, limit, |_| {})).await;
    let (mut connection, _) = dialled.map_err(|_| silent(url, limit))??;

    // A scan may return a key more than once.
    let mut ids = HashSet::new();
    let mut cursor = 0_u64;
    loop {
        let mut scan = redis::cmd("SCAN");
        scan.arg(cursor).arg(&["MATCH", "gone:{*}", "TYPE", "hash", "COUNT"]).arg(KEYS_PER_SCAN);
        let page = timeout(limit, scan.query_async::<(u64, Vec<Vec<u8>>)>(&mut connection)).await;
        let (next, keys) = page
            .map_err(|_| silent(url, limit))?
            .map_err(|error| unreachable(url, "listing keys", &error))?;

        ids.extend(keys.iter().filter_map(|key| id_of(key)));
        if next == 0 {
            return Ok(ids.into_iter().collect());
        }
        cursor = next;
    }
}

fn id_of(key: &[u8]) -> Option<Id> {
    let key = std::str::from_utf8(key).ok()?;
    Id::new(key.strip_prefix("gone:{")?.strip_suffix('}')?).ok()
}
