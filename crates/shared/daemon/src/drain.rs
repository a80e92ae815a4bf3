//! Graceful shutdown: a token that stops new work, and a count of work in flight.
//!
//! Clones are cheap, and can be used from any thread and any runtime.
use std::collections::HashMap;
use std::future::Future;
use std::pin::Pin;
use std::sync::atomic::{AtomicU8, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::task::{Context, Poll, Waker};
use std::time::Duration;

/// The phases of a shutdown.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
#[repr(u8)]
pub enum Phase {
    /// No shutdown has begun.
    Running = 0,
    /// No new work begins; work in flight is finished.
    Draining = 1,
    /// The deadline has passed; work still in flight is dropped.
    Expired = 2,
}

#[derive(Debug, Default)]
struct Inner {
    phase: AtomicU8,
    guards: AtomicUsize,
    waiting: Mutex<Waiting>,
}

#[derive(Debug, Default)]
struct Waiting {
    next: u64,
    wakers: HashMap<u64, Waker>,
}

impl Inner {
    fn phase(&self) -> Phase {
        match self.phase.load(Ordering::Acquire) {
            0 => Phase::Running,
            1 => Phase::Draining,
            _ => Phase::Expired,
        }
    }

    fn advance(&self, to: Phase) {
        self.phase.fetch_max(to as u8, Ordering::AcqRel);
        self.wake();
    }

    fn wake(&self) {
        let mut waiting = self.waiting.lock().unwrap_or_else(PoisonError::into_inner);
        let wakers: Vec<Waker> = waiting.wakers.drain().map(|(_, waker)| waker).collect();
        drop(waiting);
        wakers.into_iter().for_each(Waker::wake);
    }
}

/// The shutdown token. Cheap to clone.
#[derive(Debug, Clone, Default)]
pub struct Drain {
    inner: Arc<Inner>,
}

impl Drain {
    /// Creates a token in the running phase.
    pub fn new() -> Self {
        Self::default()
    }

    /// Begins the shutdown, and wakes all tasks that wait for it.
    pub fn begin(&self) {
        self.inner.advance(Phase::Draining);
    }

    /// Ends the grace period: work still in flight is dropped.
    pub fn expire(&self) {
        self.inner.advance(Phase::Expired);
    }

    /// The phase of the shutdown.
    pub fn phase(&self) -> Phase {
        self.inner.phase()
    }

    /// Whether the shutdown has begun, so that no new work may begin.
    pub fn is_draining(&self) -> bool {
        self.phase() >= Phase::Draining
    }

    /// Resolves when the shutdown begins, or at once if it has begun.
    pub fn draining(&self) -> Reached {
        self.reached(Phase::Draining)
    }

    /// Resolves when the deadline has passed and work in flight must be dropped.
    pub fn expired(&self) -> Reached {
        self.reached(Phase::Expired)
    }

    fn reached(&self, phase: Phase) -> Reached {
        Reached { inner: self.inner.clone(), target: Target::Phase(phase), registered: None }
    }

    /// Counts work as in flight until the guard is dropped.
    #[must_use = "the work counts as done when the guard is dropped"]
    pub fn guard(&self) -> Guard {
        self.inner.guards.fetch_add(1, Ordering::AcqRel);
        Guard { inner: self.inner.clone() }
    }

    /// The number of live guards, that is, of units of work in flight.
    pub fn in_flight(&self) -> usize {
        self.inner.guards.load(Ordering::Acquire)
    }

    /// Waits up to `timeout` until no work is in flight, and returns whether that happened. It never succeeds
    /// before the shutdown has begun, because new work may start until then.
    ///
    /// Requires a tokio runtime with time enabled.
    pub async fn wait_idle(&self, timeout: Duration) -> bool {
        let idle = Reached { inner: self.inner.clone(), target: Target::Idle, registered: None };
        tokio::time::timeout(timeout, idle).await.is_ok()
    }
}

/// A unit of work in flight. Dropping the guard marks it as finished.
#[derive(Debug)]
pub struct Guard {
    inner: Arc<Inner>,
}

impl Clone for Guard {
    fn clone(&self) -> Self {
        self.inner.guards.fetch_add(1, Ordering::AcqRel);
        Self { inner: self.inner.clone() }
    }
}

impl Drop for Guard {
    fn drop(&mut self) {
        // No task needs waking before the shutdown has begun.
        if self.inner.guards.fetch_sub(1, Ordering::AcqRel) == 1 && self.inner.phase() > Phase::Running {
            self.inner.wake();
        }
    }
}

#[derive(Debug, Clone, Copy)]
enum Target {
    Phase(Phase),
    Idle,
}

/// Resolves when the drain has reached its target.
///
/// A poll without a state change costs one atomic load, so connections can poll it on every wake-up.
#[derive(Debug)]
#[must_use = "futures do nothing unless polled"]
pub struct Reached {
    inner: Arc<Inner>,
    target: Target,
    registered: Option<(u64, Waker)>,
}

impl Reached {
    fn is_reached(&self) -> bool {
        match self.target {
            Target::Phase(phase) => self.inner.phase() >= phase,
            Target::Idle => {
                self.inner.phase() > Phase::Running && self.inner.guards.load(Ordering::Acquire) == 0
            }
        }
    }

    fn register(&mut self, waker: &Waker) {
        let mut waiting = self.inner.waiting.lock().unwrap_or_else(PoisonError::into_inner);
        let id = match &self.registered {
            Some((id, _)) => *id,
            None => {
                waiting.next += 1;
                waiting.next
            }
        };
        waiting.wakers.insert(id, waker.clone());
        drop(waiting);
        self.registered = Some((id, waker.clone()));
    }
}

impl Future for Reached {
    type Output = ();

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<()> {
        if self.is_reached() {
            return Poll::Ready(());
        }
        // While the phase does not change, our waker stays registered.
        let registered = self.registered.as_ref();
        let fresh = registered.is_some_and(|(_, waker)| waker.will_wake(context.waker()));
        if fresh && self.inner.phase() == Phase::Running {
            return Poll::Pending;
        }
        self.register(context.waker());
        // Check again: a change between the first check and the registration did not wake this task.
        if self.is_reached() { Poll::Ready(()) } else { Poll::Pending }
    }
}

impl Drop for Reached {
    fn drop(&mut self) {
        if let Some((id, _)) = self.registered.take() {
            let mut waiting = self.inner.waiting.lock().unwrap_or_else(PoisonError::into_inner);
            waiting.wakers.remove(&id);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn runtime() -> tokio::runtime::Runtime {
        tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap()
    }

    #[test]
    fn reaches_waiters_in_several_runtimes() {
        let drain = Drain::new();
        let threads: Vec<_> = (0..4)
            .map(|_| {
                let drain = drain.clone();
                let guard = drain.guard();
                std::thread::spawn(move || {
                    runtime().block_on(drain.draining());
                    drop(guard);
                })
            })
            .collect();
        assert_eq!(drain.in_flight(), 4);
        drain.begin();
        assert!(runtime().block_on(drain.wait_idle(Duration::from_secs(30))));
        threads.into_iter().for_each(|thread| thread.join().unwrap());
        assert!(drain.is_draining());
    }

    #[test]
    fn waits_no_longer_than_the_deadline() {
        let drain = Drain::new();
        let guard = drain.guard();
        drain.begin();
        assert!(!runtime().block_on(drain.wait_idle(Duration::from_millis(5))));
        drop(guard);
        assert!(runtime().block_on(drain.wait_idle(Duration::from_secs(30))));
    }

    #[test]
    fn expiry_follows_the_beginning() {
        let drain = Drain::new();
        runtime().block_on(async {
            let expired = tokio::spawn(drain.expired());
            drain.begin();
            drain.draining().await;
            assert!(!expired.is_finished());
            drain.expire();
            expired.await.unwrap();
        });
        drain.begin();
        assert_eq!(drain.phase(), Phase::Expired);
    }

    #[test]
    fn a_dropped_waiter_leaves_nothing_behind() {
        let drain = Drain::new();
        runtime().block_on(async {
            let waited = tokio::time::timeout(Duration::from_millis(1), drain.draining()).await;
            assert!(waited.is_err());
        });
        assert!(drain.inner.waiting.lock().unwrap().wakers.is_empty());
    }
}
