//! Leases in PostgreSQL: one row per id, changed by compare-and-set.
//!
//! Each request is one unnamed statement without a transaction or session settings, so that it passes a pooler
//! in transaction mode. Such a pooler delivers no notifications, so waiters poll.

mod table;
mod url;

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use http_fetch::Tls;
use http_fetch::url::shown_host;
use tokio_postgres::config::SslMode;
use tokio_postgres::{Config, NoTls};
use tokio_postgres_rustls::MakeRustlsConnect;

use crate::error::{LockError, UrlError};
use crate::lease::rules::Contender;
use crate::lease::{Failover, Timing, Unsafe};

use super::cas_store::CasSession;
use super::register::{Reconnecting, Register};
use super::{Id, Listener, Lock, LockFuture, Session};
use table::{Connection, LeaseRow, RegisterRow, describe};

pub use url::PostgresUrl;

/// Interval at which a waiter reads the row.
const POLL: Duration = Duration::from_millis(250);

/// Leases in PostgreSQL, over TCP or TLS, directly or through a pooler.
#[derive(Clone, Debug)]
pub struct PostgresLock {
    url: PostgresUrl,
    tls: Option<rustls::ClientConfig>,
    /// The host to try first: the one after the last that failed.
    first: Arc<AtomicUsize>,
}

impl PostgresLock {
    /// A lock at this address; nothing is connected yet.
    ///
    /// # Errors
    /// When a certificate cannot be used.
    pub fn new(url: PostgresUrl) -> Result<Self, UrlError> {
        let tls = url.tls.as_ref().map(Tls::client_config).transpose();
        let tls = tls.map_err(|error| http_fetch::url::UrlError::new(&url.to_string(), error.to_string()))?;
        Ok(Self { url, tls, first: Arc::default() })
    }

    /// Tries the hosts in turn until `open` succeeds, which it must not do on a standby.
    async fn on_primary<T, F>(
        &self,
        timeout: Duration,
        open: impl Fn(Connection) -> F,
    ) -> Result<T, LockError>
    where
        F: Future<Output = Result<T, LockError>>,
    {
        let (hosts, first) = (&self.url.hosts, self.first.load(Ordering::Relaxed));
        let within = timeout / u32::try_from(hosts.len()).unwrap_or(u32::MAX);
        let mut failures = Vec::new();
        for at in (first..first + hosts.len()).map(|at| at % hosts.len()) {
            // Beforehand, because the caller may give up first.
            self.first.store(at + 1, Ordering::Relaxed);
            let opening = async {
                let session = open(self.connect(&hosts[at]).await?).await;
                session.map_err(|error| error.to_string().replacen(&format!("{}: ", self.url), "", 1))
            };
            let what = match tokio::time::timeout(within, opening).await {
                Ok(Ok(session)) => {
                    self.first.store(at, Ordering::Relaxed);
                    return Ok(session);
                }
                Ok(Err(what)) => what,
                Err(_) => format!("no answer within {within:?}"),
            };
            failures.push(if hosts.len() > 1 { format!("{}: {what}", shown_host(&hosts[at])) } else { what });
        }
        Err(LockError::unreachable(&self.address(), &failures.join("; ")))
    }

    async fn connect(&self, (host, port): &(String, u16)) -> Result<Connection, String> {
        let mut config = Config::new();
        config
            .host(host)
            .port(*port)
            .user(&self.url.user)
            .dbname(&self.url.database)
            .application_name("gone");
        if let Some(password) = self.url.password()? {
            config.password(password);
        }
        let connected = match &self.tls {
            Some(tls) => {
                let tls = MakeRustlsConnect::new(tls.clone());
                config.ssl_mode(SslMode::Require).connect(tls).await.map(Connection::drive)
            }
            None => config.ssl_mode(SslMode::Disable).connect(NoTls).await.map(Connection::drive),
        };
        connected.map_err(|error| describe(&error))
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
        Box::pin(self.on_primary(timeout, move |connection| {
            let row = LeaseRow::new(connection, &self.url, id, timeout);
            CasSession::open(row, from.clone(), timeout, listener.clone())
        }))
    }

    fn register(&self, id: &Id, timeout: Duration) -> Option<Box<dyn Register>> {
        let (lock, id) = (self.clone(), id.clone());
        Some(Reconnecting::boxed(self.address(), timeout, move || {
            let (lock, id) = (lock.clone(), id.clone());
            async move {
                lock.on_primary(timeout, |connection| RegisterRow::open(connection, &lock.url, &id, timeout))
                    .await
            }
        }))
    }

    fn descriptor(&self, _: &Id) -> Option<std::os::fd::OwnedFd> {
        None
    }
}
