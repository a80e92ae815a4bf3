//! The clock of all deadlines: CLOCK_BOOTTIME, which never goes back and continues while the machine is suspended.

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
        Ok(Self(AsyncFd::new(timerfd_create(TimerfdClockId::Boottime, flags)?)?))
    }

    /// Resolves at `at`, or immediately if that has passed. Each call replaces the previous one.
    pub async fn until(&self, at: Duration) {
        let zero = Timespec { tv_sec: 0, tv_nsec: 0 };
        let at = Timespec {
            tv_sec: i64::try_from(at.as_secs()).unwrap_or(i64::MAX),
            // All zero would disarm it.
            tv_nsec: i64::from(at.subsec_nanos()).max(1),
        };
        let setting = Itimerspec { it_interval: zero, it_value: at };
        if timerfd_settime(self.0.get_ref(), TimerfdTimerFlags::ABSTIME, &setting).is_err() {
            return;
        }
        while let Ok(mut ready) = self.0.readable().await {
            let mut expirations = [0; 8];
            match rustix::io::read(self.0.get_ref(), &mut expirations) {
                Err(error) if error == rustix::io::Errno::AGAIN => ready.clear_ready(),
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
