//! The clock of all deadlines: CLOCK_BOOTTIME, which never goes back and continues while the machine is suspended.
//!
//! The other hosts go on counting while this one sleeps. On a clock that stood still, a holder would wake up and
//! believe in a lease that has long been taken over. On the wall clock, setting the time back would have the same
//! effect.

use std::os::fd::OwnedFd;
use std::time::Duration;

use rustix::time::{
    Itimerspec, TimerfdClockId, TimerfdFlags, TimerfdTimerFlags, Timespec, timerfd_create, timerfd_settime,
};
use supervise::Boottime;
use tokio::io::unix::AsyncFd;

/// The time since boot, including the time for which the machine was suspended.
pub fn now() -> Duration {
    Boottime::now().since(Boottime::BOOT)
}

/// A timer on that clock. Tokio's timers stop while the machine is suspended.
#[derive(Debug)]
pub struct Timer(AsyncFd<OwnedFd>);

impl Timer {
    /// Creates a timer on the current runtime.
    ///
    /// # Errors
    /// When the process is out of file descriptors.
    #[expect(deprecated, reason = "an OwnedFd keeps its descriptor; the newer call needs unsafe code")]
    pub fn new() -> std::io::Result<Self> {
        let flags = TimerfdFlags::NONBLOCK | TimerfdFlags::CLOEXEC;
        let descriptor = timerfd_create(TimerfdClockId::Boottime, flags)?;
        Ok(Self(AsyncFd::new(descriptor)?))
    }

    /// Resolves at `at`, or immediately if that has passed. Each call replaces the previous one.
    pub async fn until(&self, at: Duration) {
        // If the timer fails, the caller wakes early and checks the clock. That is safer than never waking.
        if self.set(at).is_ok() {
            self.expired().await;
        }
    }

    fn set(&self, at: Duration) -> rustix::io::Result<()> {
        let no_repeat = Timespec { tv_sec: 0, tv_nsec: 0 };
        let expires_at = Timespec {
            tv_sec: i64::try_from(at.as_secs()).unwrap_or(i64::MAX),
            // A time of zero would disarm the timer.
            tv_nsec: i64::from(at.subsec_nanos()).max(1),
        };

        let setting = Itimerspec { it_interval: no_repeat, it_value: expires_at };
        timerfd_settime(self.0.get_ref(), TimerfdTimerFlags::ABSTIME, &setting)?;
        Ok(())
    }

    async fn expired(&self) {
        while let Ok(mut readiness) = self.0.readable().await {
            let mut expirations = [0; 8];
            match rustix::io::read(self.0.get_ref(), &mut expirations) {
                // The readiness was left over from an earlier setting.
                Err(rustix::io::Errno::AGAIN) => readiness.clear_ready(),
                _ => return,
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use std::os::fd::AsRawFd;

    use super::*;

    #[tokio::test]
    async fn it_fires_at_its_time_and_at_once_for_a_past_one() {
        let timer = Timer::new().unwrap();
        let at = now() + Duration::from_millis(30);
        timer.until(at).await;
        assert!(now() >= at);
        timer.until(Duration::ZERO).await;
        timer.until(now()).await;
        let cut_short =
            tokio::time::timeout(Duration::from_millis(20), timer.until(now() + Duration::from_secs(60)));
        assert!(cut_short.await.is_err(), "a later time is waited for after earlier ones");
    }

    #[tokio::test]
    async fn it_goes_on_while_the_machine_is_suspended() {
        let timer = Timer::new().unwrap();
        let info = std::fs::read_to_string(format!("/proc/self/fdinfo/{}", timer.0.as_raw_fd())).unwrap();
        // CLOCK_BOOTTIME.
        assert!(info.lines().any(|line| line == "clockid: 7"), "{info}");
    }
}
