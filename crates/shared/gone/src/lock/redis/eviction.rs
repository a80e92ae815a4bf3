//! Finds out whether Redis deletes records when it is full.

use std::time::Duration;

use redis::InfoDict;

use super::{connect, unreachable};
use crate::error::LockError;
use crate::lock::RedisUrl;

/// The policy, if it can evict a record. Records have no time to live, so `volatile-*` leaves them alone.
pub(super) async fn setting(url: &RedisUrl, timeout: Duration) -> Result<Option<String>, LockError> {
    let (mut connection, _) = connect::dial(url, timeout, drop).await?;
    let queried = redis::cmd("INFO").arg("memory").query_async::<InfoDict>(&mut connection).await;
    let memory = queried.map_err(|error| unreachable(url, "querying the memory settings", &error))?;

    let has_limit = memory.get::<u64>("maxmemory").is_some_and(|limit| limit > 0);
    let policy: String = memory.get("maxmemory_policy").unwrap_or_default();
    Ok((has_limit && policy.starts_with("allkeys-")).then(|| format!("maxmemory-policy {policy}")))
}
