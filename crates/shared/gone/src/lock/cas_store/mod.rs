//! Leases in stores with compare-and-set: Consul, etcd, PostgreSQL and Kubernetes. Each of those drivers implements
//! [`CasStore`], and this module adds the rules of the lease.
//!
//! **Every write names the version of the record that it was decided on.** Of two contenders that decide on the same
//! record, only one can write, and a takeover fails if a renewal has come first. As in every store, a runner takes over
//! an unreleased lease only after the record has been unchanged for one expiry on its own clock.
//!
//! A *TTL session* is a Consul session or an etcd lease: it ends unless it is renewed. It shows whether the holder is
//! alive, to operators and to contenders with a different expiry. Its end never frees the lease, because it depends on
//! the store's clock, and an operator can end it while the holder's child still runs. Stores without TTL sessions show
//! a live holder by the time of the last write instead.

mod acquire;
mod record;
mod session;
mod state;

use std::future::Future;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use crate::error::LockError;

pub(super) use record::LeaseRecord;
pub(super) use session::CasSession;
pub(super) use state::StoredState;

/// What a write does to the link between the record and a TTL session.
#[derive(Clone, Copy, Debug)]
pub(super) enum WriteMode<'a> {
    /// The lease is held, and linked to this TTL session.
    Held(&'a str),
    /// The owner of this TTL session releases the lease, which removes the link.
    Released(&'a str),
    /// The record has no owner, and no TTL session is involved.
    Unowned,
}

/// The operations of a store with compare-and-set, for one id.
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
        mode: WriteMode<'_>,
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

/// The `Date` of a server's response in Unix milliseconds, as a lower bound for tokens.
pub(super) fn millis(date: Option<SystemTime>) -> u64 {
    let since_epoch = date.and_then(|date| date.duration_since(UNIX_EPOCH).ok()).unwrap_or_default();
    u64::try_from(since_epoch.as_millis()).unwrap_or(u64::MAX)
}
