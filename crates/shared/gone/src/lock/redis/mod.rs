//! Leases in Redis: one hash per id, changed by one script per operation.
//!
//! | key | what |
//! | --- | --- |
//! | `gone:{ID}` | the record, a hash without a time to live: `token`, `owner`, `address`, `expiry_ms`, `end_us`, `written_us`, `released`, `run` |
//! | `gone:{ID}:released` | the channel that announces a release, with its token |
//! | `ID` | only with `compat`: the legacy key, the holder's address with a time to live |
//!
//! The braces put the keys of one id into one slot of Redis Cluster.

mod connect;
mod list;
mod reply;

use std::fmt;
use std::sync::Once;
use std::time::Duration;

use redis::aio::MultiplexedConnection;
use redis::{RedisError, Script};

use crate::error::{LockError, UrlError};
use crate::lease::rules::{Contender, Reply, Request};
use crate::lease::{Failover, Timing, Unsafe};

use super::{Id, Listener, Lock, LockFuture, RedisUrl, Session};

/// Leases in Redis, over TCP or TLS, directly or through Sentinel.
pub struct RedisLock {
    url: RedisUrl,
    scripts: Scripts,
    /// Ensures that the warning about an old server is logged only once.
    old: Once,
}

#[derive(Clone)]
struct Scripts {
    acquire: Script,
    renew: Script,
    release: Script,
    read: Script,
}

impl Scripts {
    fn new() -> Self {
        let with = |own: &str| Script::new(&format!("{}{own}", include_str!("prelude.lua")));
        Self {
            acquire: with(include_str!("acquire.lua")),
            renew: with(include_str!("renew.lua")),
            release: with(include_str!("release.lua")),
            read: with(include_str!("read.lua")),
        }
    }
}

impl RedisLock {
    /// A lock at this address; nothing is connected yet.
    ///
    /// # Errors
    /// When a certificate that the URL names cannot be used.
    pub fn new(url: RedisUrl) -> Result<Self, UrlError> {
        redis_link::check(&url)?;
        Ok(Self { url, scripts: Scripts::new(), old: Once::new() })
    }
}

impl fmt::Debug for RedisLock {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "RedisLock({})", self.url)
    }
}

impl Lock for RedisLock {
    fn address(&self) -> String {
        self.url.to_string()
    }

    fn failover(&self, timing: &Timing) -> Failover {
        Failover::observed("redis", timing)
    }

    fn problems(&self, timing: &Timing) -> Vec<Unsafe> {
        super::unless_whole_millis(timing)
    }

    fn look_every(&self) -> Option<Duration> {
        None
    }

    fn open<'a>(
        &'a self,
        id: &'a Id,
        from: &'a Contender,
        timeout: Duration,
        listener: Listener,
    ) -> LockFuture<'a, Box<dyn Session>> {
        Box::pin(async move {
            let opening = connect::open(&self.url, id, timeout, listener);
            // The timeout covers name resolution, Sentinels, TLS and the first commands.
            let opened = tokio::time::timeout(timeout, opening).await;
            let (connection, server) = opened.map_err(|_| silent(&self.url, timeout))??;
            if server.version < connect::SAFE_SCRIPTS {
                self.old.call_once(|| {
                    tracing::warn!(lock = %self.url,
                        "{server} cannot stop a partitioned master from renewing leases: with replicas, \
                         use Redis 7 or later, or Valkey");
                });
            }
            let session = RedisSession {
                connection,
                url: self.url.clone(),
                scripts: self.scripts.clone(),
                id: id.clone(),
                from: from.clone(),
                timeout,
            };
            Ok(Box::new(session) as Box<dyn Session>)
        })
    }

    fn ids(&self, timeout: Duration) -> Option<LockFuture<'_, Vec<Id>>> {
        Some(Box::pin(list::ids(&self.url, timeout)))
    }

    fn descriptor(&self, _: &Id) -> Option<std::os::fd::OwnedFd> {
        None
    }
}

struct RedisSession {
    connection: MultiplexedConnection,
    url: RedisUrl,
    scripts: Scripts,
    id: Id,
    from: Contender,
    timeout: Duration,
}

impl Session for RedisSession {
    fn ask<'a>(&'a mut self, request: &'a Request) -> LockFuture<'a, Reply> {
        Box::pin(async move {
            let script = match request {
                Request::Acquire { .. } => &self.scripts.acquire,
                Request::Renew { .. } => &self.scripts.renew,
                Request::Release { .. } => &self.scripts.release,
                Request::Read => &self.scripts.read,
            };
            let mut call = script.prepare_invoke();
            call.key(record_key(&self.id));
            if self.from.compat {
                call.key(self.id.as_str());
            }
            let Contender { owner, address, expiry_ms, compat } = &self.from;
            call.arg(owner).arg(address).arg(*expiry_ms).arg(u8::from(*compat)).arg(channel(&self.id));
            match request {
                Request::Acquire { observed, floor, fresh } => {
                    let observed = observed.as_ref().map_or("", |state| state.0.as_str());
                    call.arg(observed).arg(*floor).arg(u8::from(*fresh));
                }
                Request::Renew { token, end_us } => {
                    call.arg(*token).arg(*end_us);
                }
                Request::Release { token } => {
                    call.arg(*token);
                }
                Request::Read => {}
            }
            let asking = call.invoke_async::<Vec<String>>(&mut self.connection);
            let answer = tokio::time::timeout(self.timeout, asking).await;
            let fields = answer
                .map_err(|_| silent(&self.url, self.timeout))?
                .map_err(|error| unreachable(&self.url, "running a script", &error))?;
            reply::parse(&fields).ok_or_else(|| LockError::Answer {
                lock: self.url.to_string(),
                what: format!("{fields:?}").chars().take(200).collect(),
            })
        })
    }
}

fn record_key(id: &Id) -> String {
    format!("gone:{{{id}}}")
}

fn channel(id: &Id) -> String {
    format!("gone:{{{id}}}:released")
}

fn silent(url: &RedisUrl, within: Duration) -> LockError {
    LockError::Silent { lock: url.to_string(), within }
}

fn unreachable(url: &RedisUrl, doing: &str, error: &RedisError) -> LockError {
    LockError::Unreachable {
        lock: url.to_string(),
        what: format!("{doing}: {}", redis_link::server_message(error)),
    }
}
