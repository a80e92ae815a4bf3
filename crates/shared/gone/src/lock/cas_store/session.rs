//! Carries out a contender's requests on a store with compare-and-set.
//!
//! A request takes several round trips, and may be cancelled between any two of them. So **only the one conditional
//! write of the record changes who holds the lease.** The steps around it can at worst leave a TTL session behind,
//! which ends by itself, or end one, which makes its holder stop.

use std::sync::Arc;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use tokio::task::JoinHandle;

use crate::error::LockError;
use crate::lease::rules::{Contender, Reply, Request};
use crate::lock::{Listener, LockFuture, News, Session};

use super::acquire::{AcquireDecision, decide_acquire};
use super::record::Rewrite;
use super::{CasStore, LeaseRecord, StoredState, WriteMode};

/// Maximum number of attempts to rewrite a record whose version keeps changing.
const MAX_REWRITE_ATTEMPTS: usize = 3;

/// A [`Session`] on a [`CasStore`].
pub(crate) struct CasSession<S> {
    store: Arc<S>,
    contender: Contender,
    timeout: Duration,
    /// The lease that this session holds, as it last wrote it. This saves a read at each renewal.
    cached_lease: Option<OwnLease>,
    listener: Listener,
    /// The store's index when the session was opened. The watch begins there, so that it misses no change.
    opened_at_index: u64,
    /// The task that watches the record. The first acquire request starts it, because a reader does not need it.
    watcher: Option<JoinHandle<()>>,
}

/// A lease that this contender holds, with all that it takes to write the record again.
#[derive(Clone, Debug)]
struct OwnLease {
    record: LeaseRecord,
    version: u64,
    ttl_session: String,
}

impl<S> Drop for CasSession<S> {
    fn drop(&mut self) {
        if let Some(watcher) = &self.watcher {
            watcher.abort();
        }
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

    /// Takes a single write, so that no contender ever meets a holder with another expiry.
    fn create_released(&mut self) -> LockFuture<'_, ()> {
        Box::pin(async move {
            let state = self.store.read().await?;
            if state.record.is_none() {
                let record = LeaseRecord::unowned(state.clock_ms, self.contender.expiry_ms, rand::random());
                self.store.write(0, &record.rewritten(Rewrite::Release), WriteMode::Unowned).await?;
            }
            Ok(())
        })
    }
}

impl<S: CasStore> CasSession<S> {
    /// Opens a session. It reads the record once, to check that the store responds.
    pub(crate) async fn open(
        store: S,
        contender: Contender,
        timeout: Duration,
        listener: Listener,
    ) -> Result<Box<dyn Session>, LockError> {
        let first_read = tokio::time::timeout(timeout, store.read()).await;
        let opened_at_index = first_read.map_err(|_| store.silent(timeout))??.index;

        Ok(Box::new(Self {
            store: Arc::new(store),
            contender,
            timeout,
            cached_lease: None,
            listener,
            opened_at_index,
            watcher: None,
        }))
    }

    fn start_watching(&mut self) {
        if self.watcher.is_some() {
            return;
        }

        let store = self.store.clone();
        let listener = self.listener.clone();
        let index = self.opened_at_index;
        self.watcher = Some(tokio::spawn(async move {
            let error = store.follow(index, &|| listener(News::Changed)).await;
            tracing::debug!(%error, "the watch on the lease record failed, reconnecting to the store");
            listener(News::Broken);
        }));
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
        self.cached_lease = None;
        self.start_watching();

        let state = self.store.read().await?;
        let (quarantine, skips_wait) = match self.decide(&state, request) {
            AcquireDecision::Take(record) => return self.take_lease(state, record).await,
            AcquireDecision::Refuse(reply) => return Ok(reply),
            AcquireDecision::Quarantine { record, skips_wait } => (record, skips_wait),
        };

        // The quarantine is written, so that all contenders wait out the same record, and notice another loss of data.
        let Some(version) = self.store.write(state.version, &quarantine, WriteMode::Unowned).await? else {
            // Another contender wrote first. Not even `fresh` skips the wait for a record that is not our own.
            let current = self.store.read().await?;
            return self.acquire_after_quarantine(current, request).await;
        };

        let quarantined = StoredState { record: Some(quarantine), version, ttl_session: None, ..state };
        let second_request = if skips_wait { quarantined.as_if_observed(request) } else { request.clone() };
        self.acquire_after_quarantine(quarantined, &second_request).await
    }

    /// Decides an acquire request for the second and last time.
    async fn acquire_after_quarantine(
        &mut self,
        state: StoredState,
        request: &Request,
    ) -> Result<Reply, LockError> {
        match self.decide(&state, request) {
            AcquireDecision::Take(record) => self.take_lease(state, record).await,
            AcquireDecision::Refuse(reply) => Ok(reply),
            // What another contender wrote at the same time is outdated too. The next request deals with that.
            AcquireDecision::Quarantine { .. } => Ok(Reply::Busy(state.view())),
        }
    }

    fn decide(&self, state: &StoredState, request: &Request) -> AcquireDecision {
        decide_acquire(state, &self.contender, request, rand::random())
    }

    /// Replaces the record in `decided_on` with `record`, unless it has changed since.
    async fn take_lease(&mut self, decided_on: StoredState, record: LeaseRecord) -> Result<Reply, LockError> {
        let old_ttl_session = decided_on.ttl_session.as_ref().filter(|_| S::HAS_TTL_SESSIONS);
        let Some(old_ttl_session) = old_ttl_session else {
            return self.write_new_lease(decided_on.version, record).await;
        };

        // It has outlived its lease, or it is our own, from a request whose response was lost.
        self.store.end_ttl_session(old_ttl_session).await?;

        // That can change the version, so the version has to be read again. But then it no longer guards against a
        // renewal that arrived in the meantime, and comparing the records has to do that.
        let current = self.store.read().await?;
        if current.record != decided_on.record || current.ttl_session.is_some() {
            return Ok(Reply::Busy(current.view()));
        }

        self.write_new_lease(current.version, record).await
    }

    /// Writes the record with a new TTL session, unless another contender wins the race.
    async fn write_new_lease(&mut self, old_version: u64, record: LeaseRecord) -> Result<Reply, LockError> {
        let expiry = Duration::from_millis(self.contender.expiry_ms);
        let ttl_session = self.store.create_ttl_session(expiry).await?;

        let written = self.store.write(old_version, &record, WriteMode::Held(&ttl_session)).await?;
        if let Some(version) = written {
            return Ok(self.acquired(OwnLease { record, version, ttl_session }));
        }

        // The conflict may be with this very write. After a timeout, the client sends it again to the next server.
        let current = self.store.read().await?;
        let is_own_write =
            current.record.as_ref() == Some(&record) && current.ttl_session.as_ref() == Some(&ttl_session);
        if is_own_write {
            return Ok(self.acquired(OwnLease { record, version: current.version, ttl_session }));
        }

        // If this fails, the TTL session ends by itself.
        let _ = self.store.end_ttl_session(&ttl_session).await;
        Ok(Reply::Busy(current.view()))
    }

    /// Remembers a new lease, and returns the response that grants it.
    fn acquired(&mut self, lease: OwnLease) -> Reply {
        let token = lease.record.token;
        self.cached_lease = Some(lease);
        Reply::Acquired { token, end_us: self.estimated_end_us() }
    }

    async fn renew(&mut self, token: u64) -> Result<Reply, LockError> {
        let Some(lease) = self.find_own_lease(token).await? else { return self.lost().await };

        let is_ttl_session_alive = self.store.renew_ttl_session(&lease.ttl_session).await?;
        if !is_ttl_session_alive {
            return self.lost().await;
        }

        // Waiting runners watch only the record, so it is this write that extends the lease.
        let Some(renewed) = self.rewrite(lease, Rewrite::Renewal).await? else { return self.lost().await };
        self.cached_lease = Some(renewed);
        Ok(Reply::Renewed { end_us: self.estimated_end_us() })
    }

    async fn release(&mut self, token: u64) -> Result<Reply, LockError> {
        let Some(lease) = self.find_own_lease(token).await? else { return self.lost().await };
        let Some(released) = self.rewrite(lease, Rewrite::Release).await? else { return self.lost().await };

        if let Err(error) = self.store.end_ttl_session(&released.ttl_session).await {
            tracing::debug!(%error, "the lease is released, but its TTL session was not ended: it will expire");
        }
        Ok(Reply::Released)
    }

    /// Writes the record of a held lease again. `None` if this contender no longer holds it, or if every attempt met a
    /// conflict.
    async fn rewrite(
        &mut self,
        mut lease: OwnLease,
        purpose: Rewrite,
    ) -> Result<Option<OwnLease>, LockError> {
        for _ in 0..MAX_REWRITE_ATTEMPTS {
            let record = lease.record.rewritten(purpose);
            let mode = match purpose {
                Rewrite::Renewal => WriteMode::Held(&lease.ttl_session),
                Rewrite::Release => WriteMode::Released(&lease.ttl_session),
            };
            if let Some(version) = self.store.write(lease.version, &record, mode).await? {
                return Ok(Some(OwnLease { record, version, ttl_session: lease.ttl_session }));
            }

            // A conflict need not mean a new holder: an earlier write of ours that timed out may have arrived just now.
            let Some(current) = self.find_own_lease(record.token).await? else { return Ok(None) };
            lease = current;
        }

        Ok(None)
    }

    /// The lease with this token, if this contender holds it. It comes from the cache, or else from the store, as it
    /// must after a reconnect.
    async fn find_own_lease(&mut self, token: u64) -> Result<Option<OwnLease>, LockError> {
        // The cache is emptied, so that a request that fails or is cancelled leaves no outdated version in it.
        if let Some(cached) = self.cached_lease.take().filter(|cached| cached.record.token == token) {
            return Ok(Some(cached));
        }

        let state = self.store.read().await?;
        let Some(record) = state.record else { return Ok(None) };
        // Without TTL sessions, the store's clock says whether there is one, and that must not decide anything.
        let live_ttl_session = if S::HAS_TTL_SESSIONS { state.ttl_session } else { Some(String::new()) };
        let Some(ttl_session) = live_ttl_session else { return Ok(None) };

        let is_own = record.token == token && record.owner == self.contender.owner && !record.released;
        Ok(is_own.then_some(OwnLease { record, version: state.version, ttl_session }))
    }

    /// The response to a contender that does not hold the lease.
    async fn lost(&self) -> Result<Reply, LockError> {
        Ok(Reply::Lost(self.store.read().await?.view()))
    }

    /// The end of the lease by this host's wall clock, for display only.
    fn estimated_end_us(&self) -> u64 {
        let since_epoch = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
        let now_us = u64::try_from(since_epoch.as_micros()).unwrap_or(u64::MAX);
        now_us.saturating_add(self.contender.expiry_ms * 1000)
    }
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
            state.record = state.record.take().map(|record| record.rewritten(Rewrite::Renewal));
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
            record: Some(LeaseRecord::held(5, "a", "", 10_000, 1).rewritten(Rewrite::Release)),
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
