//! Leases in PostgreSQL: one row per id, changed by compare-and-set.
//!
//! Each request is one unnamed statement without a transaction or session settings, so that it passes a pooler
//! in transaction mode. Such a pooler delivers no notifications, so waiters poll.

mod connection;
mod conninfo;
mod schema;
mod table;
mod tls;
mod url;
mod verifier;

use std::sync::atomic::AtomicUsize;
use std::sync::{Arc, Once};
use std::time::Duration;

use crate::error::{LockError, UrlError};
use crate::lease::rules::Contender;
use crate::lease::{Failover, Timing, Unsafe};

use super::cas_store::CasSession;
use super::register::{Reconnecting, Register};
use super::{Id, Listener, Lock, LockFuture, Session};
use table::{LeaseRow, RegisterRow};

pub use url::PostgresUrl;

/// Interval at which a waiter reads the row.
const POLL: Duration = Duration::from_millis(250);

/// Leases in PostgreSQL, over TCP or TLS, directly or through a pooler.
#[derive(Clone, Debug)]
pub struct PostgresLock {
    url: Arc<PostgresUrl>,
    /// The server to try first.
    first: Arc<AtomicUsize>,
    /// The warnings about the address. There is no log yet when it is parsed.
    warned: Arc<Once>,
}

impl PostgresLock {
    /// A lock at this address; nothing is connected yet.
    ///
    /// # Errors
    /// None today.
    pub fn new(url: PostgresUrl) -> Result<Self, UrlError> {
        Ok(Self { url: Arc::new(url), first: Arc::default(), warned: Arc::new(Once::new()) })
    }

    async fn row(&self, id: String, timeout: Duration) -> Result<LeaseRow, LockError> {
        self.warned.call_once(|| {
            self.url.warnings.iter().for_each(|warning| tracing::warn!(target: "setup", "{warning}"))
        });
        let connection = connection::to_primary(&self.url, &self.first, timeout).await.map_err(|what| {
            LockError::unreachable(&self.address(), &[&[what], &self.url.warnings[..]].concat().join("; "))
        })?;
        Ok(LeaseRow::new(connection, &self.url, id, timeout))
    }
}

impl Lock for PostgresLock {
    fn address(&self) -> String {
        self.url.to_string()
    }

    fn failover(&self, timing: &Timing) -> Failover {
        let mut failover = Failover::observed("postgres", timing);
        failover.after_death += POLL;
        failover.after_release += POLL;
        failover
    }

    fn problems(&self, timing: &Timing) -> Vec<Unsafe> {
        super::unless_whole_millis(timing)
    }

    fn look_every(&self) -> Option<Duration> {
        Some(POLL)
    }

    fn open<'a>(
        &'a self,
        id: &'a Id,
        from: &'a Contender,
        timeout: Duration,
        listener: Listener,
    ) -> LockFuture<'a, Box<dyn Session>> {
        Box::pin(async move {
            CasSession::open(self.row(id.to_string(), timeout).await?, from.clone(), timeout, listener).await
        })
    }

    fn register(&self, id: &Id, timeout: Duration) -> Option<Box<dyn Register>> {
        let (lock, id) = (self.clone(), id.clone());
        Some(Reconnecting::boxed(self.address(), timeout, move || {
            let (lock, id) = (lock.clone(), id.clone());
            // No lease's id has a control character.
            async move { lock.row(format!("{id}\tregister"), timeout).await.map(RegisterRow) }
        }))
    }

    fn ids(&self, timeout: Duration) -> Option<LockFuture<'_, Vec<Id>>> {
        Some(Box::pin(async move {
            let row = self.row(String::new(), timeout).await?;
            let ids = tokio::time::timeout(timeout, row.ids_in_table()).await;
            ids.map_err(|_| LockError::Silent { lock: self.address(), within: timeout })?
        }))
    }

    fn descriptor(&self, _: &Id) -> Option<std::os::fd::OwnedFd> {
        None
    }
}
