//! CLOCK_BOOTTIME, the clock of all deadlines.

use std::ops::Add;
use std::time::Duration;

use rustix::time::{ClockId, clock_gettime};

/// Maximum sleep before the clock is read again: tokio's timers stop while the host is suspended.
const LONGEST_SLEEP: Duration = Duration::from_secs(1);

/// An instant of CLOCK_BOOTTIME, which is never set and continues while the host is suspended. It is the same in all
/// processes of one host, and meaningless on another.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Boottime(u64);

impl Boottime {
    /// The moment the host booted.
    pub const BOOT: Self = Self(0);
    /// Later than any other instant; used for a child without a deadline.
    pub const NEVER: Self = Self(u64::MAX);

    /// The current time.
    pub fn now() -> Self {
        let now = clock_gettime(ClockId::Boottime);
        // The clock starts at 0 with the kernel, so neither part is negative.
        Self(now.tv_sec.unsigned_abs().saturating_mul(1_000_000_000) + now.tv_nsec.unsigned_abs())
    }

    /// The instant this many nanoseconds after boot.
    pub const fn from_nanos(nanos: u64) -> Self {
        Self(nanos)
    }

    /// Nanoseconds since boot.
    pub const fn as_nanos(self) -> u64 {
        self.0
    }

    /// This instant moved back by `by`, but not before boot. [`Self::NEVER`] does not change.
    pub fn earlier(self, by: Duration) -> Self {
        if self == Self::NEVER { self } else { Self(self.0.saturating_sub(nanos(by))) }
    }

    /// The time elapsed since `earlier`, or zero if that is later.
    pub fn since(self, earlier: Self) -> Duration {
        Duration::from_nanos(self.0.saturating_sub(earlier.0))
    }

    /// Waits until this instant. After a suspend, it may return up to a second late.
    pub async fn reached(self) {
        while Self::now() < self {
            tokio::time::sleep(self.since(Self::now()).min(LONGEST_SLEEP)).await;
        }
    }
}

impl Add<Duration> for Boottime {
    type Output = Self;

    /// Saturates at [`Self::NEVER`].
    fn add(self, by: Duration) -> Self {
        Self(self.0.saturating_add(nanos(by)))
    }
}

fn nanos(duration: Duration) -> u64 {
    u64::try_from(duration.as_nanos()).unwrap_or(u64::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn it_goes_forward_and_never_over_its_ends() {
        let now = Boottime::now();
        assert!(Boottime::now() >= now && now.as_nanos() > 0);
        assert_eq!((now + Duration::from_secs(2)).since(now), Duration::from_secs(2));
        assert_eq!(now.since(now + Duration::from_secs(2)), Duration::ZERO);
        assert_eq!(now + Duration::MAX, Boottime::NEVER);
        assert_eq!(Boottime::NEVER.earlier(Duration::from_secs(5)), Boottime::NEVER);
        assert_eq!(Boottime::from_nanos(5).earlier(Duration::from_secs(5)), Boottime::BOOT);
    }

    #[tokio::test]
    async fn a_deadline_is_reached_at_its_time_and_at_once_when_it_has_passed() {
        let at = Boottime::now() + Duration::from_millis(20);
        at.reached().await;
        assert!(Boottime::now() >= at);
        Boottime::BOOT.reached().await;
    }
}
