//! Leases in Kubernetes: one Lease object per id, changed by compare-and-set on its `resourceVersion`.

mod api;
mod kubeconfig;
mod object;
mod register;
mod throttle;
mod url;

use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use serde_json::Value;

use crate::error::{LockError, UrlError};
use crate::lease::rules::Contender;
use crate::lease::{Failover, Timing, Unsafe};

use super::cas_store::{CasSession, CasStore, LeaseRecord, StoredState, WriteMode};
use super::register::{Reconnecting, Register};
use super::{Id, Listener, Lock, LockFuture, Session};
use api::{Answer, Api, WATCH_TIME};
use register::RegisterObject;
use throttle::Throttle;

pub use url::KubernetesUrl;

/// Pause between two watches. While they fail, it is the interval at which a waiter reads the Lease.
const WATCH_PAUSE: Duration = Duration::from_secs(1);
/// A watch that fails this often in a row is logged. Fewer failures are a restart of the server.
const FAILURES_TO_LOG: u32 = 3;

/// Leases in one namespace of a Kubernetes cluster.
#[derive(Debug)]
pub struct KubernetesLock {
    url: KubernetesUrl,
    throttle: Throttle,
}

impl KubernetesLock {
    /// A lock at this address; nothing is connected yet.
    ///
    /// # Errors
    /// When the token or a certificate cannot be used.
    pub fn new(url: KubernetesUrl) -> Result<Self, UrlError> {
        let throttle = Throttle::default();
        Api::new(&url, &throttle, WATCH_PAUSE)
            .map_err(|what| http_fetch::url::UrlError::new(&url.to_string(), what))?;
        Ok(Self { url, throttle })
    }
}

impl Lock for KubernetesLock {
    fn address(&self) -> String {
        self.url.to_string()
    }

    fn failover(&self, timing: &Timing) -> Failover {
        Failover::observed("kubernetes", timing)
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
            let api = Api::new(&self.url, &self.throttle, timeout)
                .map_err(|what| LockError::unreachable(&self.address(), &what))?;
            let last = Mutex::new((Answer { object: None, clock_ms: 0 }, Instant::now()));
            let store = LeaseObject { api, id: id.clone(), name: object::name(id), last };
            CasSession::open(store, from.clone(), timeout, listener).await
        })
    }

    fn register(&self, id: &Id, timeout: Duration) -> Option<Box<dyn Register>> {
        let (url, throttle, id) = (self.url.clone(), self.throttle.clone(), id.clone());
        let connect = move || std::future::ready(RegisterObject::new(&url, &throttle, &id, timeout));
        Some(Reconnecting::boxed(self.address(), timeout, connect))
    }

    fn ids(&self, timeout: Duration) -> Option<LockFuture<'_, Vec<Id>>> {
        Some(Box::pin(async move {
            let api = Api::new(&self.url, &self.throttle, timeout)
                .map_err(|what| LockError::unreachable(&self.address(), &what))?;

            let mut ids = Vec::new();
            let mut from = String::new();
            loop {
                let page = api.list(&from).await?;
                ids.extend(page["items"].as_array().into_iter().flatten().filter_map(object::id));
                match page["metadata"]["continue"].as_str() {
                    None | Some("") => return Ok(ids),
                    Some(next) => next.clone_into(&mut from),
                }
            }
        }))
    }

    fn descriptor(&self, _: &Id) -> Option<std::os::fd::OwnedFd> {
        None
    }
}

struct LeaseObject {
    api: Api,
    id: Id,
    name: String,
    /// The last answer and when it came. The next write is made from it.
    last: Mutex<(Answer, Instant)>,
}

impl LeaseObject {
    fn last(&self) -> MutexGuard<'_, (Answer, Instant)> {
        self.last.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Calls `notify` for each event, until the server ends the watch.
    async fn watch(&self, notify: &(dyn Fn() + Send + Sync)) -> Result<(), LockError> {
        let mut lines = self.api.watch(&self.name).await?;
        while let Some(line) = lines.next().await.map_err(|error| self.api.failed(&error.to_string()))? {
            let event: Value = serde_json::from_slice(&line).unwrap_or_default();
            if event["type"] == "ERROR" {
                let retry_after = event["object"]["details"]["retryAfterSeconds"].as_u64();
                self.api.throttle.pause_watches(retry_after.map(Duration::from_secs));
                return Err(self.api.failed(event["object"]["message"].as_str().unwrap_or_default()));
            }
            notify();
        }
        Ok(())
    }
}

impl CasStore for LeaseObject {
    const HAS_TTL_SESSIONS: bool = false;

    async fn read(&self) -> Result<StoredState, LockError> {
        let answer = self.api.get(&self.name).await?;
        let state = match &answer.object {
            Some(object) => object::state(object, &self.name, answer.clock_ms),
            None => Ok(StoredState { clock_ms: answer.clock_ms, ..StoredState::default() }),
        };
        *self.last() = (answer, Instant::now());
        state.map_err(|what| LockError::Answer { lock: self.api.lock(), what })
    }

    async fn write(
        &self,
        version: u64,
        record: &LeaseRecord,
        _: WriteMode<'_>,
    ) -> Result<Option<u64>, LockError> {
        // The time is the server's, so that readers can compare it whatever this host's clock says.
        let (old, clock_ms) = {
            let (answer, at) = &*self.last();
            let since = u64::try_from(at.elapsed().as_millis()).unwrap_or_default();
            (answer.object.clone(), answer.clock_ms + since)
        };
        if old.as_ref().map_or(0, object::version) != version {
            return Ok(None);
        }
        let new = object::with_record(old, &self.id, record, clock_ms);
        let answer = if version == 0 {
            self.api.create(&new).await?
        } else {
            self.api.update(&self.name, &new).await?
        };
        let written = answer.object.as_ref().map(object::version);
        let is_held = written.is_some() && !record.owner.is_empty() && !record.released;
        self.api.throttle.holds(is_held.then(|| Duration::from_millis(record.expiry_ms)));
        *self.last() = (answer, Instant::now());
        Ok(written)
    }

    /// Never returns: events are only hints, and a failing watch must not end a holder's session.
    async fn follow(&self, _: u64, notify: &(dyn Fn() + Send + Sync)) -> LockError {
        let mut failures = 0_u32;
        loop {
            while !self.api.throttle.may_watch() {
                tokio::time::sleep(WATCH_PAUSE).await;
                notify();
            }

            match tokio::time::timeout(WATCH_TIME + WATCH_PAUSE * 10, self.watch(notify)).await {
                Ok(Err(error)) => {
                    failures = failures.saturating_add(1);
                    if failures == FAILURES_TO_LOG {
                        tracing::warn!(id = %self.id, %error, "cannot watch the Lease, reading it each second");
                    }
                }
                _ => failures = 0,
            }
            tokio::time::sleep(WATCH_PAUSE).await;
            notify();
        }
    }

    fn silent(&self, within: Duration) -> LockError {
        LockError::Silent { lock: self.api.lock(), within }
    }
}
