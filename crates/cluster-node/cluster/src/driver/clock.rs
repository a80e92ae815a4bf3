//! A clock that counts only the time in which this process ran.

use std::sync::atomic::{AtomicU64, Ordering::SeqCst};
use std::time::{Duration, Instant};

use crate::core::Time;

/// If the driver wakes later than this, the process counts as having been suspended.
const LATE: Duration = Duration::from_millis(5);

/// Stops while the process is not running: under SIGSTOP, in a debugger, or starved of CPU.
#[derive(Debug)]
pub(crate) struct RunningClock {
    start: Instant,
    /// Nanoseconds in which the process did not run.
    lost: AtomicU64,
    /// The clock does not pass this until the driver calls [`RunningClock::advance`].
    limit: AtomicU64,
}

impl RunningClock {
    pub(crate) fn new() -> Self {
        Self { start: Instant::now(), lost: AtomicU64::new(0), limit: AtomicU64::new(nanos(LATE)) }
    }

    fn lived(&self) -> u64 {
        nanos(self.start.elapsed()).saturating_sub(self.lost.load(SeqCst))
    }

    pub(crate) fn now(&self) -> Time {
        Duration::from_nanos(self.lived().min(self.limit.load(SeqCst)))
    }

    /// The driver calls this when it wakes up. Time beyond the limit is left out: the process did not run then.
    pub(crate) fn advance(&self) -> Time {
        let (lived, limit) = (self.lived(), self.limit.load(SeqCst));
        self.lost.fetch_add(lived.saturating_sub(limit), SeqCst);
        Duration::from_nanos(lived.min(limit))
    }

    /// Sets the time by which the driver will call [`RunningClock::advance`] again.
    pub(crate) fn set_limit(&self, next: Time) {
        self.limit.store(nanos(next.saturating_add(LATE)), SeqCst);
    }
}

fn nanos(time: Duration) -> u64 {
    u64::try_from(time.as_nanos()).unwrap_or(u64::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn clock_stops_while_the_driver_does_not_run() {
        let clock = RunningClock::new();
        clock.set_limit(Duration::ZERO);
        std::thread::sleep(LATE * 40);
        assert_eq!(clock.now(), LATE);
        assert_eq!(clock.advance(), LATE);
        clock.set_limit(LATE + Duration::from_secs(60));
        assert!(clock.now() < LATE * 30, "the stop does not count afterwards");
        clock.set_limit(LATE);
        std::thread::sleep(LATE * 4);
        assert_eq!(clock.advance(), LATE * 2);
        clock.set_limit(LATE + Duration::from_secs(60));
        assert!(clock.now() < LATE * 30, "nor does the first one after a second");
    }
}
