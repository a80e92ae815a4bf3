//! Stores in memory, for tests on a paused clock.
//!
//! They run the real rules and the real [`CasSession`]. Only the storage and the network are imitated.

use std::collections::BTreeMap;
use std::os::fd::OwnedFd;
use std::time::Duration;

use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep};

use crate::error::LockError;
use crate::lease::rules::{Contender, Kept, Reply, Request, Scene, decide};
use crate::lease::{Failover, Timing, Unsafe};

use super::cas_store::{CasSession, CasStore, LeaseRecord, StoredState, WriteMode};
use super::{Id, Listener, Lock, LockFuture, News, Session};

/// How long a request travels.
const LATENCY: Duration = Duration::from_millis(3);

/// How a store changes its record.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Kind {
    /// By [`decide`], like Redis.
    Rules,
    /// By compare-and-set, with TTL sessions, like Consul and etcd.
    Cas,
}

/// The state of a contender's link to the store.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Link {
    Up,
    /// Requests fail.
    Cut,
    /// Requests get no response.
    Silent,
}

#[derive(Debug, Default)]
struct Data {
    /// For [`Kind::Rules`].
    kept: Kept,
    /// For [`Kind::Cas`].
    cas: StoredState,
    ttl_sessions: BTreeMap<String, TtlSession>,
}

impl Data {
    fn expire_ttl_sessions(&mut self) {
        self.ttl_sessions.retain(|_, session| session.ends_at > Instant::now());
        self.cas.ttl_session.take_if(|holder| !self.ttl_sessions.contains_key(holder));
    }
}

#[derive(Debug)]
struct TtlSession {
    ttl: Duration,
    ends_at: Instant,
}

/// A link to a store of one lease.
#[derive(Clone, Debug)]
pub(crate) struct Memory {
    kind: Kind,
    began: Instant,
    data: watch::Sender<Data>,
    link: watch::Sender<Link>,
}

impl Memory {
    pub(crate) fn new(kind: Kind) -> Self {
        Self {
            kind,
            began: Instant::now(),
            data: watch::Sender::default(),
            link: watch::Sender::new(Link::Up),
        }
    }

    /// Another link to the same store.
    pub(crate) fn other_link(&self) -> Self {
        Self { link: watch::Sender::new(Link::Up), ..self.clone() }
    }

    pub(crate) fn set(&self, link: Link) {
        self.link.send_replace(link);
    }

    pub(crate) fn lose_data(&self) {
        self.data.send_replace(Data::default());
    }

    pub(crate) fn end_ttl_sessions(&self) {
        self.data.send_modify(|data| data.ttl_sessions.clear());
    }

    fn failed(&self) -> LockError {
        LockError::Unreachable { lock: self.address(), what: "the link is cut".into() }
    }

    /// Sends a request over the link, and notifies the watchers if it changed the record.
    async fn request<T>(&self, request: impl FnOnce(&mut Data) -> T) -> Result<T, LockError> {
        sleep(LATENCY).await;

        let link = *self.link.borrow();
        match link {
            Link::Up => {}
            Link::Cut => return Err(self.failed()),
            Link::Silent => std::future::pending().await,
        }

        let mut response = None;
        self.data.send_if_modified(|data| {
            data.expire_ttl_sessions();

            let kept_before = data.kept.clone();
            let version_before = data.cas.version;
            response = Some(request(data));
            data.kept != kept_before || data.cas.version != version_before
        });
        Ok(response.expect("the request ran"))
    }
}

impl Lock for Memory {
    fn address(&self) -> String {
        "memory".into()
    }

    fn failover(&self, timing: &Timing) -> Failover {
        Failover::observed("memory", timing)
    }

    fn problems(&self, _: &Timing) -> Vec<Unsafe> {
        Vec::new()
    }

    fn look_every(&self) -> Option<Duration> {
        None
    }

    fn open<'a>(
        &'a self,
        _: &'a Id,
        from: &'a Contender,
        timeout: Duration,
        listener: Listener,
    ) -> LockFuture<'a, Box<dyn Session>> {
        let store = self.clone();
        let from = from.clone();

        Box::pin(async move {
            if let Kind::Cas = store.kind {
                return CasSession::open(store, from, timeout, listener).await;
            }

            // Connecting takes a round trip, and fails like a request.
            store.request(|_| ()).await?;

            let watched = store.clone();
            let mut watcher = JoinSet::new();
            watcher.spawn(async move {
                watched.follow(0, &|| listener(News::Changed)).await;
                listener(News::Broken);
            });
            Ok(Box::new(RulesSession { store, from, _watcher: watcher }) as _)
        })
    }

    fn descriptor(&self, _: &Id) -> Option<OwnedFd> {
        None
    }
}

struct RulesSession {
    store: Memory,
    from: Contender,
    /// Dropping it ends the task.
    _watcher: JoinSet<()>,
}

impl Session for RulesSession {
    fn ask<'a>(&'a mut self, request: &'a Request) -> LockFuture<'a, Reply> {
        Box::pin(self.store.request(|data| {
            let scene = Scene { now_us: self.store.began.elapsed().as_micros() as u64, run: "one" };
            let (reply, _announces_release) = decide(&mut data.kept, &scene, &self.from, request);
            reply
        }))
    }
}

impl CasStore for Memory {
    async fn read(&self) -> Result<StoredState, LockError> {
        self.request(|data| data.cas.clone()).await
    }

    async fn write(
        &self,
        version: u64,
        record: &LeaseRecord,
        mode: WriteMode<'_>,
    ) -> Result<Option<u64>, LockError> {
        self.request(|Data { cas, .. }| {
            (cas.version == version).then(|| {
                cas.record = Some(record.clone());
                cas.version = version + 1;
                match mode {
                    WriteMode::Held(ttl_session) => cas.ttl_session = Some(ttl_session.to_owned()),
                    WriteMode::Released(_) => cas.ttl_session = None,
                    WriteMode::Unowned => {}
                }
                cas.version
            })
        })
        .await
    }

    async fn create_ttl_session(&self, expiry: Duration) -> Result<String, LockError> {
        let name = rand::random::<u64>().to_string();
        self.request(|data| {
            let session = TtlSession { ttl: expiry, ends_at: Instant::now() + expiry };
            data.ttl_sessions.insert(name.clone(), session);
        })
        .await?;
        Ok(name)
    }

    async fn renew_ttl_session(&self, ttl_session: &str) -> Result<bool, LockError> {
        let renew = |session: &mut TtlSession| session.ends_at = Instant::now() + session.ttl;
        self.request(|data| data.ttl_sessions.get_mut(ttl_session).map(renew).is_some()).await
    }

    async fn end_ttl_session(&self, ttl_session: &str) -> Result<(), LockError> {
        self.request(|data| _ = data.ttl_sessions.remove(ttl_session)).await
    }

    async fn follow(&self, _: u64, notify: &(dyn Fn() + Send + Sync)) -> LockError {
        let mut data = self.data.subscribe();
        let mut link = self.link.subscribe();

        loop {
            tokio::select! {
                _ = data.changed() => {}
                _ = link.wait_for(|link| *link == Link::Cut) => return self.failed(),
            }
            if *link.borrow() == Link::Up {
                notify();
            }
        }
    }

    fn silent(&self, within: Duration) -> LockError {
        LockError::Silent { lock: self.address(), within }
    }
}
