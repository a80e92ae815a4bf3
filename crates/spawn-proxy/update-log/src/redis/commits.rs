//! Where the callers of one term put their changes, and wait until the [`Committer`](super::committer) has stored them.
//!
//! The committer works in numbered rounds. **A caller waits for a round that begins after its request,** so that
//! round has all of its changes and a newer view. The end of the term ends every wait.

use std::io;
use std::mem::take;
use std::sync::atomic::AtomicBool;
use std::sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use tokio::sync::{Notify, watch};
use tokio::time::{Instant, sleep, timeout};

use super::batch::Batch;

pub(super) const RETRY_DELAY: Duration = Duration::from_millis(50);
/// A term whose lease has run out waits at most this long for Redis.
const LONGEST_LAPSE: Duration = Duration::from_secs(300);

/// Makes the view; `None` keeps the stored one.
pub(super) type ViewSource = Arc<dyn Fn() -> Option<Vec<u8>> + Send + Sync>;

/// Whether the term may go on waiting for Redis without its lease.
pub(super) type MayWait = Arc<dyn Fn() -> bool + Send + Sync>;

/// A place in the commit after the next, which waits briefly until this is dropped.
pub struct Reservation {
    _held: watch::Receiver<()>,
}

/// The changes that wait for a commit, and the callers that wait for them.
#[derive(Default)]
pub(super) struct Commits {
    next: Mutex<NextRound>,
    /// Wakes the committer.
    requested: Notify,
    /// The number of the last confirmed round.
    confirmed: watch::Sender<u64>,
    /// Why the term is over, once it is.
    end_reason: watch::Sender<Option<String>>,
    /// Tells blocked threads that one of these two has changed.
    progress: Condvar,
    /// The lease has run out, so another process may lead.
    pub(super) is_lapsed: watch::Sender<bool>,
    pub(super) is_short_of_memory: AtomicBool,
}

/// What the next round will find.
#[derive(Default)]
pub(super) struct NextRound {
    pub(super) batch: Batch,
    pub(super) view: Option<ViewSource>,
    pub(super) may_wait: Option<MayWait>,
    /// The number of rounds that have begun.
    begun: u64,
    is_requested: bool,
    reservations: watch::Sender<()>,
}

/// A round that has begun.
pub(super) struct Round {
    pub(super) number: u64,
    /// A caller waits for its confirmation.
    pub(super) is_requested: bool,
    pub(super) view_source: Option<ViewSource>,
    /// Closed when all of its [`Reservation`]s have been dropped.
    pub(super) reservations: watch::Sender<()>,
}

/// For the callers.
impl Commits {
    pub(super) fn lock(&self) -> MutexGuard<'_, NextRound> {
        self.next.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Asks for a commit of all changes so far, with a view from after now. Returns the number of its round.
    fn request(&self) -> u64 {
        let mut next = self.lock();
        next.is_requested = true;
        self.requested.notify_one();
        next.begun + 1
    }

    /// Commits, and blocks until that is confirmed. After an error the result is unknown.
    pub(super) fn commit_blocking(&self) -> io::Result<()> {
        let round = self.request();
        let is_confirmed = || *self.confirmed.borrow() >= round;

        let must_wait = |_: &mut NextRound| !is_confirmed() && self.end_reason.borrow().is_none();
        drop(self.progress.wait_while(self.lock(), must_wait));

        match &*self.end_reason.borrow() {
            Some(why) if !is_confirmed() => Err(io::Error::other(format!("the term is over: {why}"))),
            _ => Ok(()),
        }
    }

    /// Commits. Never resolves if the term ends first, since nothing may be said or sent then.
    pub(super) fn commit(&self) -> impl Future<Output = ()> + Send + use<> {
        let round = self.request();
        let mut confirmed = self.confirmed.subscribe();

        async move {
            if confirmed.wait_for(|confirmed| *confirmed >= round).await.is_err() {
                std::future::pending::<()>().await;
            }
        }
    }

    pub(super) fn reserve(&self) -> Reservation {
        Reservation { _held: self.lock().reservations.subscribe() }
    }

    /// Ends the term. The first reason stands.
    pub(super) fn end(&self, why: String) {
        let mut next = self.lock();
        let view = next.view.take();
        let may_wait = next.may_wait.take();
        drop(next);

        self.end_reason.send_if_modified(|reason| {
            let is_first = reason.is_none();
            reason.get_or_insert(why);
            is_first
        });
        self.wake_threads();

        // They may own the log, whose writer must have woken before it is dropped.
        drop(view);
        drop(may_wait);
    }

    /// Resolves to the reason when the term is over.
    pub(super) async fn ended(&self) -> String {
        let mut end_reason = self.end_reason.subscribe();
        end_reason.wait_for(Option::is_some).await.ok().and_then(|why| why.clone()).unwrap_or_default()
    }

    fn wake_threads(&self) {
        // With the lock, no thread is between its check and its wait.
        let _locked = self.lock();
        self.progress.notify_all();
    }
}

/// For the committer.
impl Commits {
    pub(super) async fn wait_for_request(&self, longest: Duration) {
        let _ = timeout(longest, self.requested.notified()).await;
    }

    /// Later requests wait for the round after this one.
    pub(super) fn begin_round(&self) -> Round {
        let mut next = self.lock();
        next.begun += 1;

        Round {
            number: next.begun,
            is_requested: take(&mut next.is_requested),
            view_source: next.view.clone(),
            reservations: take(&mut next.reservations),
        }
    }

    /// Releases the callers of this round and all earlier ones.
    pub(super) fn confirm(&self, round: u64) {
        self.confirmed.send_replace(round);
        self.wake_threads();
    }

    /// Called when the lease has run out. Resolves when the term should not wait for Redis any longer.
    pub(super) async fn until_waiting_ends(&self) {
        let may_wait = self.lock().may_wait.clone();
        let deadline = Instant::now() + LONGEST_LAPSE;

        while may_wait.as_ref().is_some_and(|may_wait| may_wait()) && Instant::now() < deadline {
            self.set_lapsed(true);
            sleep(RETRY_DELAY).await;
        }
    }

    pub(super) fn end_lapse(&self) {
        self.set_lapsed(false);
    }

    fn set_lapsed(&self, is_lapsed: bool) {
        self.is_lapsed.send_if_modified(|current| std::mem::replace(current, is_lapsed) != is_lapsed);
    }
}
