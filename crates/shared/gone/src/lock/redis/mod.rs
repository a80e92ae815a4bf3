//! Leases in Redis: one hash per id, changed by one script per operation.
//!
//! | key | what |
//! | --- | --- |
//! | `gone:{ID}` | the record, a hash without a time to live: `token`, `owner`, `address`, `expiry_ms`, `end_us`, `written_us`, `released`, `run` |
//! | `gone:{ID}:released` | the channel that announces a release, with its token |
//! | `ID` | only with `compat`: the legacy key, the holder's address with a time to live |
//!
//! The braces put the keys of one id into one slot of Redis Cluster.
//!
//! **Each request is one script, and Redis runs nothing between its read and its write.** The scripts repeat
//! [`crate::lease::rules`] in Lua. The Rust code here only passes the arguments and parses the result.

mod connect;
mod eviction;
mod list;
mod reply;
mod scripts;

use std::fmt;
use std::time::Duration;

use redis::RedisError;

use crate::error::{LockError, UrlError};
use crate::lease::rules::{Contender, Reply, Request};
use crate::lease::{Failover, Timing, Unsafe};

use self::scripts::Scripts;
use super::{Id, Listener, Lock, LockFuture, RedisUrl, Session};

/// Leases in Redis, over TCP or TLS, directly or through Sentinel.
pub struct RedisLock {
    url: RedisUrl,
    scripts: Scripts,
}

impl RedisLock {
    /// A lock at this address; nothing is connected yet.
    ///
    /// # Errors
    /// When a certificate that the URL names cannot be used.
    pub fn new(url: RedisUrl) -> Result<Self, UrlError> {
        redis_link::check(&url)?;
        Ok(Self { url, scripts: Scripts::new() })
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
            let opening = connect::open(&self.url, id, from, timeout, listener);
            // The timeout covers name resolution, Sentinels, TLS and the first commands.
            let opened = tokio::time::timeout(timeout, opening).await;
            let server = opened.map_err(|_| silent(&self.url, timeout))??;

            let session = RedisSession {
                server,
                url: self.url.clone(),
                scripts: self.scripts.clone(),
                id: id.clone(),
                contender: from.clone(),
                timeout,
            };
            Ok(Box::new(session) as Box<dyn Session>)
        })
    }

    fn ids(&self, timeout: Duration) -> Option<LockFuture<'_, Vec<Id>>> {
        Some(Box::pin(list::ids(&self.url, timeout)))
    }

    fn eviction(&self, timeout: Duration) -> LockFuture<'_, Option<String>> {
        Box::pin(async move {
            let asked = tokio::time::timeout(timeout, eviction::setting(&self.url, timeout)).await;
            asked.map_err(|_| silent(&self.url, timeout))?
        })
    }

    fn descriptor(&self, _: &Id) -> Option<std::os::fd::OwnedFd> {
        None
    }
}

struct RedisSession {
    server: connect::Connected,
    url: RedisUrl,
    scripts: Scripts,
    id: Id,
    contender: Contender,
    timeout: Duration,
}

impl RedisSession {
    /// Fails if the Sentinels may have replaced the server. Reads need this too: a successor waits one expiry from its
    /// first read, which is long enough only if the old master has confirmed no renewal since.
    async fn confirm_master(&self) -> Result<(), LockError> {
        let Some(sentinels) = &self.server.sentinels else { return Ok(()) };

        let confirmed = sentinels.confirm(&self.server.address).await;
        confirmed.map_err(|error| LockError::unreachable(&self.url.to_string(), &error.what))
    }

    async fn run_script(&mut self, request: &Request) -> Result<Vec<String>, LockError> {
        if !matches!(request, Request::Release { .. }) {
            self.confirm_master().await?;
        }

        let invocation = self.scripts.invocation(&self.id, &self.contender, request);
        let fields = invocation.invoke_async(&mut self.server.connection).await;
        fields.map_err(|error| unreachable(&self.url, "running a script", &error))
    }
}

impl Session for RedisSession {
    fn ask<'a>(&'a mut self, request: &'a Request) -> LockFuture<'a, Reply> {
        Box::pin(async move {
            let outcome = tokio::time::timeout(self.timeout, self.run_script(request)).await;
            let fields = outcome.map_err(|_| silent(&self.url, self.timeout))??;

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

fn release_channel(id: &Id) -> String {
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
