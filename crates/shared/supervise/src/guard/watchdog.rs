//! Kills the runner when the guard, and so a descendant, outlives the deadline.
//!
//! It has its own thread, because reading `/proc/PID/stat` blocks while that process is stuck inside exec, as when
//! it closes a file on the runner's mount.

use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::thread::{Builder, sleep};
use std::time::Duration;

use rustix::process::{Pid, PidfdFlags, Signal, getppid, pidfd_open, pidfd_send_signal};

use crate::boottime::Boottime;

/// Time for killed processes to exit.
const EXIT_TIMEOUT: Duration = Duration::from_secs(1);
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// The deadline, shared with the thread.
pub(super) struct Watchdog(Arc<AtomicU64>);

impl Watchdog {
    /// Must come after the fork, which needs a single thread. `None` if the runner is already gone.
    pub(super) fn start(runner: u32, kill_at: Boottime) -> io::Result<Option<Self>> {
        let pid = Pid::from_raw(runner.cast_signed()).ok_or(io::ErrorKind::InvalidData)?;
        let runner = pidfd_open(pid, PidfdFlags::empty());
        // Checked after opening, so that the descriptor is not of another process with the same id.
        if getppid() != Some(pid) {
            return Ok(None);
        }
        let (runner, deadline) = (runner?, Arc::new(AtomicU64::new(kill_at.as_nanos())));
        let watchdog = Self(deadline.clone());
        Builder::new().spawn(move || {
            // Counts polls and not time: after a pause of the whole machine, the guard needs its second too.
            let mut overdue = Duration::ZERO;
            while overdue <= EXIT_TIMEOUT {
                sleep(POLL_INTERVAL);
                let passed = Boottime::now().as_nanos() >= deadline.load(Ordering::Relaxed);
                overdue = if passed { overdue + POLL_INTERVAL } else { Duration::ZERO };
            }
            let _ = pidfd_send_signal(&runner, Signal::KILL);
        })?;
        Ok(Some(watchdog))
    }

    pub(super) fn rearm(&self, kill_at: Boottime) {
        self.0.store(kill_at.as_nanos(), Ordering::Relaxed);
    }
}
