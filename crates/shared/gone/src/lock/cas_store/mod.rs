//! Leases in stores with compare-and-set and TTL sessions, such as Consul and etcd. A TTL session is a Consul
//! session or an etcd lease: it expires unless it is renewed.
//!
//! The record is changed by compare-and-set on its version, and rewritten with each renewal. Another runner
//! may take an unreleased lease only after the record has been unchanged for one expiry on that runner's own
//! clock. It does not trust the store's clock, the store's memory, or that TTL sessions end on time. The TTL
//! session only shows whether the holder is alive, for users and for contenders with a different expiry.
//! Stores without TTL sessions show that by the time of the last write instead.

mod acquire;
mod record;

use std::future::Future;
use std::sync::Arc;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use crate::error::LockError;
use crate::lease::rules::{Contender, Reply, Request};

use super::{Listener, LockFuture, News, Session};
use acquire::{AcquireDecision, decide_acquire};

pub(super) use acquire::StoredState;
pub(super) use record::LeaseRecord;

/// Maximum attempts to write a record whose version keeps changing.
const MAX_CONFLICT_RETRIES: usize = 3;

/// How a record is written.
#[derive(Clone, Copy, Debug)]
pub(super) enum WriteMode<'a> {
    /// Held, with this TTL session.
    Held(&'a str),
    /// Released by the owner of this TTL session.
    Released(&'a str),
    /// Without an owner.
    Unowned,
}

/// Operations of such a store for one id.
pub(super) trait CasStore: Send + Sync + 'static {
    /// Whether the store has TTL sessions. If not, [`CasStore::read`] reports an empty name for one while the
    /// record is younger than its expiry by the store's clock, and that never decides who holds the lease.
    const HAS_TTL_SESSIONS: bool = true;

    /// The record and its live TTL session, confirmed by a majority.
    fn read(&self) -> impl Future<Output = Result<StoredState, LockError>> + Send;

    /// Writes the record if its version is still this one (zero: if there is none). Returns the new version, or `None`
    /// if the version has changed.
    fn write(
        &self,
        version: u64,
        record: &LeaseRecord,
        hold: WriteMode<'_>,
    ) -> impl Future<Output = Result<Option<u64>, LockError>> + Send;

    /// Creates a TTL session that expires after this time, or somewhat later.
    fn create_ttl_session(
        &self,
        _expiry: Duration,
    ) -> impl Future<Output = Result<String, LockError>> + Send {
        async { Ok(String::new()) }
    }

    /// Renews the TTL session; false when it has ended.
    fn renew_ttl_session(&self, _ttl_session: &str) -> impl Future<Output = Result<bool, LockError>> + Send {
        async { Ok(true) }
    }

    /// Ends the TTL session. Succeeds if it has ended already.
    fn end_ttl_session(&self, _ttl_session: &str) -> impl Future<Output = Result<(), LockError>> + Send {
        async { Ok(()) }
    }

    /// Calls `notify` for each change after `index` ([`StoredState::index`]). Returns when watching fails.
    fn follow(&self, index: u64, notify: &(dyn Fn() + Send + Sync))
    -> impl Future<Output = LockError> + Send;

    /// The error for a timeout.
    fn silent(&self, within: Duration) -> LockError;
}

/// A session on such a store.
pub(super) struct CasSession<S> {
    store: Arc<S>,
    from: Contender,
    timeout: Duration,
    /// The lease that this session holds, as last written.
    mine: Option<OwnLease>,
    listener: Listener,
    /// Index of the store when the session was opened.
    index: u64,
    /// Watches for changes from there on, and ends with the session. Started by the first acquire request,
    /// because a reader does not need it.
    follower: Option<tokio::task::JoinHandle<()>>,
}

/// The lease that this session holds.
#[derive(Clone, Debug)]
struct OwnLease {
    record: LeaseRecord,
    version: u64,
    ttl_session: String,
}

impl<S> Drop for CasSession<S> {
    fn drop(&mut self) {
        if let Some(follower) = &self.follower {
            follower.abort();
        }
    }
}

impl<S: CasStore> CasSession<S> {
    /// Opens a session. Reads the record once, to check that the store answers.
    pub(super) async fn open(
        store: S,
        from: Contender,
        timeout: Duration,
        listener: Listener,
    ) -> Result<Box<dyn Session>, LockError> {
        let first = tokio::time::timeout(timeout, store.read()).await;
        let index = first.map_err(|_| store.silent(timeout))??.index;
        let store = Arc::new(store);
        Ok(Box::new(Self { store, from, timeout, mine: None, listener, index, follower: None }))
    }

    fn follow(&mut self) {
        let (store, listener, index) = (self.store.clone(), self.listener.clone(), self.index);
        self.follower.get_or_insert_with(|| {
            tokio::spawn(async move {
                let notify = listener.clone();
                let error = store.follow(index, &move || notify(News::Changed)).await;
                tracing::debug!(%error, "the watch on the lease record failed, reconnecting to the store");
                listener(News::Broken);
            })
        });
    }

    async fn carry_out(&mut self, request: &Request) -> Result<Reply, LockError> {
        match request {
            Request::Acquire { .. } => self.acquire(request).await,
            Request::Renew { token, .. } => self.renew(*token).await,
            Request::Release { token } => self.release(*token).await,
            Request::Read => Ok(Reply::Shown(self.store.read().await?.view())),
        }
    }

    async fn acquire(&mut self, request: &Request) -> Result<Reply, LockError> {
        self.mine = None;
        self.follow();
        let mut state = self.store.read().await?;
        let mut verdict = decide_acquire(&state, &self.from, request, rand::random());
        if let AcquireDecision::Quarantine { record, take } = &verdict {
            // Write the quarantine, so that all contenders wait for the same record and notice another data loss.
            let written = self.store.write(state.version, record, WriteMode::Unowned).await?;
            let mut again = request.clone();
            state = match written {
                Some(version) => {
                    StoredState { record: Some(record.clone()), version, ttl_session: None, ..state }
                }
                None => self.store.read().await?,
            };
            // It may only be acquired immediately if this request wrote it.
            if *take && written.is_some() {
                again = state.as_if_observed(request);
            }
            verdict = decide_acquire(&state, &self.from, &again, rand::random());
        }
        match verdict {
            AcquireDecision::Take(record) => self.take(state, record).await,
            AcquireDecision::Refuse(reply) => Ok(reply),
            // Another contender wrote a quarantine at the same time. Read again later.
            AcquireDecision::Quarantine { .. } => Ok(Reply::Busy(state.view())),
        }
    }

    /// Acquires the lease, unless another contender wins the race.
    async fn take(&mut self, mut state: StoredState, record: LeaseRecord) -> Result<Reply, LockError> {
        if let Some(old) = state.ttl_session.as_ref().filter(|_| S::HAS_TTL_SESSIONS) {
            // It outlived its lease, or it is our own, from a request whose answer was lost.
            self.store.end_ttl_session(old).await?;
            let now = self.store.read().await?;
            if now.record != state.record || now.ttl_session.is_some() {
                return Ok(Reply::Busy(now.view()));
            }
            state = now;
        }
        let ttl_session = self.store.create_ttl_session(Duration::from_millis(self.from.expiry_ms)).await?;
        let written = self.store.write(state.version, &record, WriteMode::Held(&ttl_session)).await?;
        let version = match written {
            Some(version) => version,
            None => {
                let now = self.store.read().await?;
                // After a timeout the client retries on the next server, which may already have this very
                // write.
                if now.record.as_ref() != Some(&record) || now.ttl_session.as_ref() != Some(&ttl_session) {
                    // If this fails, the session expires anyway.
                    let _ = self.store.end_ttl_session(&ttl_session).await;
                    return Ok(Reply::Busy(now.view()));
                }
                now.version
            }
        };
        let token = record.token;
        self.mine = Some(OwnLease { record, version, ttl_session });
        Ok(Reply::Acquired { token, end_us: self.end_us() })
    }

    async fn renew(&mut self, token: u64) -> Result<Reply, LockError> {
        let Some(mine) = self.own(token).await? else { return self.lost().await };
        if !self.store.renew_ttl_session(&mine.ttl_session).await? {
            return self.lost().await;
        }
        match self.rewrite(mine, false).await? {
            Some(mine) => self.mine = Some(mine),
            None => return self.lost().await,
        }
        Ok(Reply::Renewed { end_us: self.end_us() })
    }

    async fn release(&mut self, token: u64) -> Result<Reply, LockError> {
        let Some(mine) = self.own(token).await? else { return self.lost().await };
        let Some(mine) = self.rewrite(mine, true).await? else { return self.lost().await };
        // The lease is already released; a remaining TTL session will expire.
        if let Err(error) = self.store.end_ttl_session(&mine.ttl_session).await {
            tracing::debug!(%error, "the lease is released, but its TTL session was not ended: it will expire");
        }
        Ok(Reply::Released)
    }

    /// Rewrites the record; `None` when this contender does not hold the lease any more.
    async fn rewrite(&mut self, mut mine: OwnLease, released: bool) -> Result<Option<OwnLease>, LockError> {
        for _ in 0..MAX_CONFLICT_RETRIES {
            let record = mine.record.rewritten(released);
            let hold = if released {
                WriteMode::Released(&mine.ttl_session)
            } else {
                WriteMode::Held(&mine.ttl_session)
            };
            if let Some(version) = self.store.write(mine.version, &record, hold).await? {
                return Ok(Some(OwnLease { record, version, ..mine }));
            }
            // An earlier write that timed out may have arrived just now.
            match self.own(record.token).await? {
                Some(now) => mine = now,
                None => return Ok(None),
            }
        }
        Ok(None)
    }

    /// The lease with this token, if this contender holds it: from this session, or from the store.
    async fn own(&mut self, token: u64) -> Result<Option<OwnLease>, LockError> {
        // Taken out of the session, because it may be outdated after an error.
        if let Some(mine) = self.mine.take().filter(|mine| mine.record.token == token) {
            return Ok(Some(mine));
        }
        let state = self.store.read().await?;
        let ttl_session = if S::HAS_TTL_SESSIONS { state.ttl_session } else { Some(String::new()) };
        let (Some(record), Some(ttl_session)) = (state.record, ttl_session) else { return Ok(None) };
        let ours = record.token == token && record.owner == self.from.owner && !record.released;
        Ok(ours.then_some(OwnLease { record, version: state.version, ttl_session }))
    }

    async fn lost(&self) -> Result<Reply, LockError> {
        Ok(Reply::Lost(self.store.read().await?.view()))
    }

    /// End of the lease by this host's wall clock, for display only.
    fn end_us(&self) -> u64 {
        let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
        u64::try_from(now.as_micros()).unwrap_or(u64::MAX).saturating_add(self.from.expiry_ms * 1000)
    }
}

impl<S: CasStore> Session for CasSession<S> {
    fn ask<'a>(&'a mut self, request: &'a Request) -> LockFuture<'a, Reply> {
        Box::pin(async move {
            let timeout = self.timeout;
            match tokio::time::timeout(timeout, self.carry_out(request)).await {
                Ok(reply) => reply,
                Err(_) => Err(self.store.silent(timeout)),
            }
        })
    }

    /// One write, so that no contender ever meets a holder with another expiry.
    fn create_released(&mut self) -> LockFuture<'_, ()> {
        Box::pin(async move {
            let state = self.store.read().await?;
            if state.record.is_none() {
                let record = LeaseRecord::unowned(state.clock_ms, self.from.expiry_ms, rand::random());
                self.store.write(0, &record.rewritten(true), WriteMode::Unowned).await?;
            }
            Ok(())
        })
    }
}

/// The `Date` of a server's response in Unix milliseconds, as a lower bound for tokens.
pub(super) fn millis(date: Option<SystemTime>) -> u64 {
    let since = date.and_then(|date| date.duration_since(UNIX_EPOCH).ok()).unwrap_or_default();
    u64::try_from(since.as_millis()).unwrap_or(u64::MAX)
}

#[cfg(test)]
mod tests {
    use std::sync::{Mutex, PoisonError};

    use super::*;

    /// A store in which the holder renews its lease just before another contender ends its TTL session.
    struct RenewedMeanwhile {
        state: Mutex<StoredState>,
        /// Each write is sent twice, and only the second response arrives.
        duplicates: bool,
    }

    impl RenewedMeanwhile {
        fn state(&self) -> std::sync::MutexGuard<'_, StoredState> {
            self.state.lock().unwrap_or_else(PoisonError::into_inner)
        }
    }

    impl CasStore for RenewedMeanwhile {
        async fn read(&self) -> Result<StoredState, LockError> {
            Ok(self.state().clone())
        }

        async fn write(
            &self,
            version: u64,
            record: &LeaseRecord,
            hold: WriteMode<'_>,
        ) -> Result<Option<u64>, LockError> {
            let mut state = self.state();
            if state.version != version {
                return Ok(None);
            }
            (state.record, state.version) = (Some(record.clone()), version + 1);
            if let WriteMode::Held(ttl_session) = hold {
                state.ttl_session = Some(ttl_session.to_owned());
            }
            Ok((!self.duplicates).then_some(state.version))
        }

        async fn create_ttl_session(&self, _: Duration) -> Result<String, LockError> {
            Ok("new".into())
        }

        async fn renew_ttl_session(&self, _: &str) -> Result<bool, LockError> {
            Ok(true)
        }

        async fn end_ttl_session(&self, _: &str) -> Result<(), LockError> {
            let mut state = self.state();
            state.record = state.record.take().map(|record| record.rewritten(false));
            (state.version, state.ttl_session) = (state.version + 1, None);
            Ok(())
        }

        async fn follow(&self, _: u64, _: &(dyn Fn() + Send + Sync)) -> LockError {
            std::future::pending().await
        }

        fn silent(&self, within: Duration) -> LockError {
            LockError::Silent { lock: "memory".into(), within }
        }
    }

    #[tokio::test]
    async fn a_renewal_that_arrives_during_a_takeover_keeps_the_lease() {
        let held = StoredState {
            record: Some(LeaseRecord::held(5, "a", "", 10_000, 1)),
            version: 7,
            ttl_session: Some("old".into()),
            ..StoredState::default()
        };
        let unseen = Request::Acquire { observed: None, floor: 0, fresh: false };
        let takeover = held.as_if_observed(&unseen);
        let from = Contender { owner: "b".into(), address: String::new(), expiry_ms: 10_000, compat: false };
        let store = RenewedMeanwhile { state: Mutex::new(held), duplicates: false };
        let timeout = Duration::from_secs(10);
        let mut session = CasSession::open(store, from, timeout, Arc::new(|_| {})).await.unwrap();
        let Reply::Busy(view) = session.ask(&takeover).await.unwrap() else { panic!("it is taken away") };
        assert_eq!((view.token, view.owner.as_str()), (5, "a"));
    }

    #[tokio::test]
    async fn an_own_write_that_came_twice_takes_the_lease() {
        let free = StoredState {
            record: Some(LeaseRecord::held(5, "a", "", 10_000, 1).rewritten(true)),
            version: 7,
            ..StoredState::default()
        };
        let from = Contender { owner: "b".into(), address: String::new(), expiry_ms: 10_000, compat: false };
        let store = RenewedMeanwhile { state: Mutex::new(free), duplicates: true };
        let timeout = Duration::from_secs(10);
        let mut session = CasSession::open(store, from, timeout, Arc::new(|_| {})).await.unwrap();
        let request = Request::Acquire { observed: None, floor: 0, fresh: false };
        let reply = session.ask(&request).await.unwrap();
        assert!(matches!(reply, Reply::Acquired { token: 6, .. }), "{reply:?}");
    }
}
