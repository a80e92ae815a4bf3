//! Opens a Redis connection that reports changes of one record.

use std::time::Duration;

use redis::aio::MultiplexedConnection;
use redis::{PushInfo, PushKind};
use redis_link::{Majority, Server};

use crate::error::LockError;
use crate::lease::rules::Contender;
use crate::lock::{Id, Listener, News, RedisUrl};

use super::{record_key, release_channel, unreachable};

/// Older versions ignore `min-replicas-to-write` in scripts.
const FIRST_SAFE_VERSION: (u32, u32) = (7, 0);

pub(super) struct Connected {
    pub(super) connection: MultiplexedConnection,
    /// The server's host and port.
    pub(super) address: (String, u16),
    /// The Sentinels, which have to confirm that the server is still the master.
    pub(super) sentinels: Option<Majority>,
}

/// Connects, and notifies the listener of every change of the record and of the end of the connection.
pub(super) async fn open(
    url: &RedisUrl,
    id: &Id,
    from: &Contender,
    timeout: Duration,
    listener: Listener,
) -> Result<Connected, LockError> {
    let on_push = move |info: PushInfo| match info.kind {
        PushKind::Message | PushKind::Invalidate => listener(News::Changed),
        PushKind::Disconnection => listener(News::Broken),
        _ => {}
    };
    let (mut connection, address) = dial(url, timeout, on_push).await?;

    let queried = Server::query(&mut connection).await;
    let server = queried.map_err(|error| unreachable(url, "querying the server version", &error))?;
    reject_unsafe_server(url, &server)?;

    let subscribed = connection.subscribe(release_channel(id)).await;
    subscribed.map_err(|error| unreachable(url, "subscribing", &error))?;
    track_record(&mut connection, url, id).await?;

    // A reader cannot become a second holder.
    let is_reader = from.owner.is_empty();
    let found = if is_reader { Ok(None) } else { Majority::find(url, timeout).await };
    let sentinels = found.map_err(|error| LockError::unreachable(&url.to_string(), &error.what))?;

    Ok(Connected { connection, address, sentinels })
}

/// Asks Redis to report renewals and deleted records too, which the channel does not announce. If that is not allowed,
/// a waiting runner learns of them by polling. That delays a takeover, and is just as safe.
async fn track_record(
    connection: &mut MultiplexedConnection,
    url: &RedisUrl,
    id: &Id,
) -> Result<(), LockError> {
    let tracking = redis::cmd("CLIENT")
        .arg(&["TRACKING", "ON", "BCAST", "NOLOOP", "PREFIX", &record_key(id)])
        .query_async::<()>(connection)
        .await;

    if let Err(error) = tracking {
        if error.is_io_error() {
            return Err(unreachable(url, "enabling client tracking", &error));
        }
        tracing::debug!(lock = %url, %error, "Redis does not report changed keys, polling instead");
    }
    Ok(())
}

pub(super) async fn dial(
    url: &RedisUrl,
    timeout: Duration,
    on_push: impl Fn(PushInfo) + Send + Sync + 'static,
) -> Result<(MultiplexedConnection, (String, u16)), LockError> {
    redis_link::dial_with_address(url, timeout, on_push).await.map_err(|error| {
        // Without Sentinel, the lock's address already names the server.
        let direct = error.what.strip_prefix("connecting to ").filter(|_| url.sentinel.is_none());
        let cause = direct.and_then(|rest| rest.split_once(": "));
        let what = cause.map_or(error.what.clone(), |(_, cause)| format!("cannot connect: {cause}"));
        LockError::unreachable(&url.to_string(), &what)
    })
}

/// Rejects old servers with replicas: a partitioned master would keep renewing a lease that the new master
/// grants to another runner.
fn reject_unsafe_server(url: &RedisUrl, server: &Server) -> Result<(), LockError> {
    if server.version >= FIRST_SAFE_VERSION || !server.wants_replicas {
        return Ok(());
    }

    let what = format!(
        "{server} ignores min-replicas-to-write in scripts, so after a failover two runners could hold one lease: \
         use Redis 7 or later, or Valkey"
    );
    Err(LockError::Unreachable { lock: url.to_string(), what })
}
