//! Stores in memory, for tests on a paused clock.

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
const TRIP: Duration = Duration::from_millis(3);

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
    /// Requests get no answer.
    Silent,
}

#[derive(Debug, Default)]
struct Data {
    kept: Kept,
    cas: StoredState,
    /// The TTL of each TTL session, and its end.
    ttl_sessions: BTreeMap<String, (Duration, Instant)>,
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
        let (data, link) = (watch::Sender::default(), watch::Sender::new(Link::Up));
        Self { kind, began: Instant::now(), data, link }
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

    /// Sends a request over the link, and notifies the followers if it changed the record.
    async fn request<T>(&self, request: impl FnOnce(&mut Data) -> T) -> Result<T, LockError> {
        sleep(TRIP).await;
        let link = *self.link.borrow();
        match link {
            Link::Up => {}
            Link::Cut => return Err(self.failed()),
            Link::Silent => std::future::pending().await,
        }
        let mut answer = None;
        self.data.send_if_modified(|data| {
            data.ttl_sessions.retain(|_, (_, end)| *end > Instant::now());
            data.cas.ttl_session.take_if(|holder| !data.ttl_sessions.contains_key(holder));
            let before = (data.kept.clone(), data.cas.version);
            answer = Some(request(data));
            before != (data.kept.clone(), data.cas.version)
        });
        Ok(answer.expect("the request ran"))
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
        let (store, from) = (self.clone(), from.clone());
        Box::pin(async move {
            if let Kind::Cas = store.kind {
                return CasSession::open(store, from, timeout, listener).await;
            }
            store.request(|_| ()).await?;
            let (followed, mut follower) = (store.clone(), JoinSet::new());
            follower.spawn(async move {
                followed.follow(0, &|| listener(News::Changed)).await;
                listener(News::Broken);
            });
            Ok(Box::new(RulesSession { store, from, _follower: follower }) as _)
        })
    }

    fn descriptor(&self, _: &Id) -> Option<OwnedFd> {
        None
    }
}

struct RulesSession {
    store: Memory,
    from: Contender,
    _follower: JoinSet<()>,
}

impl Session for RulesSession {
    fn ask<'a>(&'a mut self, request: &'a Request) -> LockFuture<'a, Reply> {
        Box::pin(self.store.request(|data| {
            let scene = Scene { now_us: self.store.began.elapsed().as_micros() as u64, run: "one" };
            decide(&mut data.kept, &scene, &self.from, request).0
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
        hold: WriteMode<'_>,
    ) -> Result<Option<u64>, LockError> {
        self.request(|Data { cas, .. }| {
            (cas.version == version).then(|| {
                (cas.record, cas.version) = (Some(record.clone()), version + 1);
                match hold {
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
        self.request(|data| data.ttl_sessions.insert(name.clone(), (expiry, Instant::now() + expiry)))
            .await?;
        Ok(name)
    }

    async fn renew_ttl_session(&self, ttl_session: &str) -> Result<bool, LockError> {
        let renew = |(ttl, end): &mut (Duration, Instant)| *end = Instant::now() + *ttl;
        self.request(|data| data.ttl_sessions.get_mut(ttl_session).map(renew).is_some()).await
    }

    async fn end_ttl_session(&self, ttl_session: &str) -> Result<(), LockError> {
        self.request(|data| _ = data.ttl_sessions.remove(ttl_session)).await
    }

    async fn follow(&self, _: u64, notify: &(dyn Fn() + Send + Sync)) -> LockError {
        let (mut data, mut link) = (self.data.subscribe(), self.link.subscribe());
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
