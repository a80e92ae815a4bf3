//! Stores for leases: the trait [`Lock`], its drivers, and [`dial`].
//!
//! **Every driver follows the rules of [`crate::lease::rules`], and changes the record atomically.** The same tests run
//! against each. The drivers differ in what makes a change atomic:
//!
//! | store | how |
//! | --- | --- |
//! | Redis | Each request is one Lua script. |
//! | Consul, etcd, PostgreSQL, Kubernetes | The driver reads the record, decides, and writes with compare-and-set. |
//! | a directory | The kernel's file lock is the lease, and only the runner that has it writes the record. |

mod cas_store;
#[cfg(feature = "consul")]
mod consul;
#[cfg(feature = "etcd")]
mod etcd;
mod file;
mod id;
#[cfg(feature = "kubernetes")]
mod kubernetes;
#[cfg(test)]
pub(crate) mod memory;
#[cfg(feature = "postgres")]
mod postgres;
#[cfg(feature = "redis")]
mod redis;
mod register;
mod url;

use std::fmt;
use std::future::Future;
use std::os::fd::OwnedFd;
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use crate::error::{LockError, UrlError};
use crate::lease::rules::{Contender, Reply, Request, Standing};
use crate::lease::{Failover, Timing, Unsafe};

#[cfg(feature = "consul")]
pub use consul::ConsulLock;
#[cfg(feature = "consul")]
pub use consul_client::ConsulUrl;
#[cfg(feature = "etcd")]
pub use etcd::EtcdLock;
#[cfg(feature = "etcd")]
pub use etcd_gateway::EtcdUrl;
pub use file::FileLock;
pub use http_fetch::url::has_password;
pub use id::Id;
#[cfg(feature = "kubernetes")]
pub use kubernetes::{KubernetesLock, KubernetesUrl};
#[cfg(feature = "postgres")]
pub use postgres::{PostgresLock, PostgresUrl};
#[cfg(feature = "redis")]
pub use redis::RedisLock;
#[cfg(feature = "redis")]
pub use redis_link::RedisUrl;
pub use register::{Register, Versioned};

/// A future that a driver returns.
pub type LockFuture<'a, T> = Pin<Box<dyn Future<Output = Result<T, LockError>> + Send + 'a>>;

/// A notification from a session.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum News {
    /// The record may have changed: released, renewed, or gone.
    Changed,
    /// The session is broken.
    Broken,
}

/// Receives the notifications of a session. Called from any thread; it must not block.
pub type Listener = Arc<dyn Fn(News) + Send + Sync>;

/// A store of leases. One value serves any number of ids and sessions.
pub trait Lock: fmt::Debug + Send + Sync + 'static {
    /// Its address for display, without secrets.
    fn address(&self) -> String;

    /// How long a failover takes.
    fn failover(&self, timing: &Timing) -> Failover;

    /// Why this store cannot work with this timing, in addition to [`Timing::problems`].
    fn problems(&self, timing: &Timing) -> Vec<Unsafe>;

    /// Interval at which a waiter polls a store that sends no notifications.
    fn look_every(&self) -> Option<Duration>;

    /// Opens a session for one id. `timeout` bounds this and every request on it.
    ///
    /// # Errors
    /// [`LockError`]; the caller can retry.
    fn open<'a>(
        &'a self,
        id: &'a Id,
        from: &'a Contender,
        timeout: Duration,
        listener: Listener,
    ) -> LockFuture<'a, Box<dyn Session>>;

    /// The descriptor that holds this id's lease, if the lease is a kernel lock. Pass it to the guard, which
    /// exits last. While any copy is open the lease is held; `flock(LOCK_UN)` on one frees it for all.
    fn descriptor(&self, id: &Id) -> Option<OwnedFd>;

    /// The register of this id, which is independent of its lease. `timeout` bounds each call on it; nothing is
    /// connected yet. `None` if the store may forget a confirmed write, as Redis does.
    fn register(&self, _id: &Id, _timeout: Duration) -> Option<Box<dyn Register>> {
        None
    }

    /// The ids that have a record, in any order. `timeout` bounds each request. `None` if the driver cannot tell.
    fn ids(&self, _timeout: Duration) -> Option<LockFuture<'_, Vec<Id>>> {
        None
    }

    /// The setting with which the store deletes records when it is full, if it does. `timeout` bounds the request.
    fn eviction(&self, _timeout: Duration) -> LockFuture<'_, Option<String>> {
        Box::pin(std::future::ready(Ok(None)))
    }

    /// The servers whose majority the store needs, and their health. `timeout` bounds each of a few requests.
    /// `None` if the driver cannot tell.
    fn members<'a>(&'a self, _id: &'a Id, _timeout: Duration) -> Option<LockFuture<'a, Vec<Member>>> {
        None
    }

    /// If the store's leader is on the host `from`, has it hand over, preferably to the member on the host `to`.
    /// Returns whether it has. `timeout` bounds each of a few requests. `None` if the driver cannot do that.
    fn move_leader<'a>(
        &'a self,
        _from: &'a str,
        _to: &'a str,
        _timeout: Duration,
    ) -> Option<LockFuture<'a, bool>> {
        None
    }
}

/// A voting member of a store.
#[derive(Clone, Debug, PartialEq, Eq, serde::Serialize)]
pub struct Member {
    /// What the store calls it.
    pub name: String,
    /// The host that it runs on.
    pub host: String,
    /// It responds, and is part of a majority.
    pub is_healthy: bool,
    /// The lock's address names its host.
    pub is_in_address: bool,
}

/// A session with the store, for one id and one contender. After an error it is dropped.
pub trait Session: Send {
    /// Sends a request.
    ///
    /// # Errors
    /// [`LockError`]; the request may still have taken effect.
    fn ask<'a>(&'a mut self, request: &'a Request) -> LockFuture<'a, Reply>;

    /// Leaves a released lease if there is no record. By default it acquires the lease and releases it.
    ///
    /// # Errors
    /// [`LockError`]; the request may still have taken effect.
    fn create_released(&mut self) -> LockFuture<'_, ()> {
        Box::pin(async move {
            let current = self.ask(&Request::Read).await?;
            let has_no_record = matches!(current, Reply::Shown(view) if view.standing == Standing::Unknown);
            if !has_no_record {
                return Ok(());
            }

            // If this is refused, a contender has written a record in the meantime, and nothing is left to do.
            let acquire = Request::Acquire { observed: None, floor: 0, fresh: true };
            if let Reply::Acquired { token, .. } = self.ask(&acquire).await? {
                self.ask(&Request::Release { token }).await?;
            }
            Ok(())
        })
    }
}

/// Rejects an expiry with a fraction of a millisecond, for a store that counts in milliseconds.
fn unless_whole_millis(timing: &Timing) -> Vec<Unsafe> {
    let is_whole = timing.expiry.subsec_nanos().is_multiple_of(1_000_000);
    let why = "it must be a whole number of milliseconds";
    if is_whole { Vec::new() } else { vec![Unsafe::Store { expiry: timing.expiry, why }] }
}

/// Creates the lock for a URL.
///
/// - `redis://[USER:PASSWORD@]HOST[:6379][/DB]`, `rediss://` with TLS
/// - `redis://HOST1[:26379],HOST2/DB?sentinel=NAME`: the hosts are Sentinels, which locate the master.
///   Their password is the server's, unless `?sentinel-password-file=PATH` is given
/// - `consul://HOST[:8500][/PREFIX]`: an agent, preferably the local one; records are in its KV store under
///   the prefix (`gone`). Options: `?token-file=PATH` (else the environment's `CONSUL_HTTP_TOKEN`), `?dc=NAME`
/// - `etcd://HOST1[:2379],HOST2/PREFIX`: members of one cluster, by their client addresses
/// - `postgres://USER@HOST1[:5432],HOST2/DATABASE` or `host=HOST user=USER`: the primary among the hosts; see `PostgresUrl`
/// - `kubernetes://NAMESPACE`: Lease objects, with the Pod's account or a kubeconfig; see `KubernetesUrl`
/// - `file:DIR`: one host, in a directory of its own
///
/// Options of both Redis kinds: `?password-file=PATH`, `?ca=PATH`, `?cert=PATH&key=PATH`; of Consul and etcd:
/// `?tls=1`, and with it `ca`, `cert` and `key`. Nothing is connected yet; the files that the URL names are
/// read.
///
/// # Errors
/// [`UrlError`], which never shows a password.
pub fn dial(url: &str) -> Result<Arc<dyn Lock>, UrlError> {
    match url::parse(url)? {
        #[cfg(feature = "redis")]
        url::Parsed::Redis(redis) => Ok(Arc::new(RedisLock::new(redis)?)),
        #[cfg(feature = "consul")]
        url::Parsed::Consul(consul) => Ok(Arc::new(ConsulLock::new(consul)?)),
        #[cfg(feature = "etcd")]
        url::Parsed::Etcd(etcd) => Ok(Arc::new(EtcdLock::new(etcd)?)),
        #[cfg(feature = "kubernetes")]
        url::Parsed::Kubernetes(url) => Ok(Arc::new(KubernetesLock::new(url)?)),
        #[cfg(feature = "postgres")]
        url::Parsed::Postgres(url) => Ok(Arc::new(PostgresLock::new(*url)?)),
        url::Parsed::File(folder) => Ok(Arc::new(FileLock::new(folder))),
    }
}
