//! Graceful shutdown: a token that stops new work, and a count of work in flight.
//!
//! Clones are cheap, and can be used from any thread and any runtime.
use std::time::Duration;

use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;
/// A unit of work in flight. Dropping the guard marks it as finished.
pub use tokio_util::task::task_tracker::TaskTrackerToken as Guard;

/// The shutdown token. Cheap to clone.
#[derive(Debug, Clone, Default)]
pub struct Drain {
    /// Closed when the shutdown begins.
    work: TaskTracker,
    begun: CancellationToken,
    expired: CancellationToken,
}

impl Drain {
    /// Creates a token for a shutdown that has not begun.
    pub fn new() -> Self {
        Self::default()
    }

    /// Begins the shutdown, and wakes all tasks that wait for it.
    pub fn begin(&self) {
        self.work.close();
        self.begun.cancel();
    }

    /// Ends the grace period: work still in flight is dropped.
    pub fn expire(&self) {
        self.begin();
        self.expired.cancel();
    }

    /// Whether the shutdown has begun, so that no new work may begin.
    pub fn is_draining(&self) -> bool {
        // Every request asks this. The tracker needs one atomic load for it, and a token a lock.
        self.work.is_closed()
    }

    /// Resolves when the shutdown begins, or at once if it has begun.
    pub fn draining(&self) -> impl Future<Output = ()> + use<> {
        self.begun.clone().cancelled_owned()
    }

    /// Resolves when the deadline has passed and work in flight must be dropped.
    pub fn expired(&self) -> impl Future<Output = ()> + use<> {
        self.expired.clone().cancelled_owned()
    }

    /// Counts work as in flight until the guard is dropped.
    #[must_use = "the work counts as done when the guard is dropped"]
    pub fn guard(&self) -> Guard {
        self.work.token()
    }

    /// The number of live guards, that is, of units of work in flight.
    pub fn in_flight(&self) -> usize {
        self.work.len()
    }

    /// Waits up to `timeout` until no work is in flight, and returns whether that happened. It never succeeds
    /// before the shutdown has begun, because new work may start until then.
    ///
    /// Requires a tokio runtime with time enabled.
    pub async fn wait_idle(&self, timeout: Duration) -> bool {
        tokio::time::timeout(timeout, self.work.wait()).await.is_ok()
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
    }

    #[test]
    fn expiry_begins_the_shutdown_too() {
        let drain = Drain::new();
        drain.expire();

        runtime().block_on(drain.draining());
        assert!(drain.is_draining());
    }
}
