//! Runner-side task for one guard: receives its reports, kills it when it hangs, and cleans up when it was killed.

use std::os::fd::{AsFd, OwnedFd};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use rustix::io::Errno;
use rustix::process::{Signal, pidfd_send_signal};
use tokio::io::unix::AsyncFd;
use tokio::sync::watch;

use crate::boottime::Boottime;
use crate::error::Error;
use crate::exit::{Exit, Why};
use crate::fence::Fence;
use crate::protocol::{GuardCommand, GuardReport, StartStep, Status};
use crate::shutdown::ShutdownCause;
use crate::{channel, cleanup, reaper};

/// A guard that is silent for this long after it had something to report is considered hung.
const GUARD_TIMEOUT: Duration = Duration::from_millis(250);
/// Maximum interval between checks of the deadline, which may have been moved earlier.
const MAX_CHECK_INTERVAL: Duration = Duration::from_millis(500);

/// Connection to the guard, shared by the handle and the monitor.
#[derive(Debug)]
pub(crate) struct GuardConnection {
    pub(crate) socket: AsyncFd<OwnedFd>,
    pub(crate) guard: AsyncFd<OwnedFd>,
    /// The last deadline that was requested, in nanoseconds.
    pub(crate) requested_deadline: AtomicU64,
}

impl GuardConnection {
    pub(crate) fn send(&self, order: GuardCommand) -> Result<(), Error> {
        match channel::send(self.socket.get_ref().as_fd(), &order.encode(), &[]) {
            Ok(()) => Ok(()),
            Err(Errno::AGAIN | Errno::NOBUFS | Errno::NOMEM) => Err(Error::Unresponsive),
            Err(_) => Err(Error::Gone),
        }
    }

    /// SIGKILL to the guard, as a last resort. The child dies by its parent-death signal.
    pub(crate) fn kill_guard(&self) {
        // Fails only when it has ended.
        let _ = pidfd_send_signal(self.guard.get_ref(), Signal::KILL);
    }
}

/// State of a child, as its guard reported it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ChildState {
    Starting,
    /// Its process id.
    Running(i32),
    /// It was sent SIGTERM or SIGKILL.
    Stopping(i32),
    Failed(StartStep, i32),
    /// The guard exited before the child started.
    Lost,
    Ended(Exit),
}

/// Watches one guard.
pub(crate) struct GuardMonitor {
    pub(crate) connection: Arc<GuardConnection>,
    pub(crate) guard: std::process::Child,
    pub(crate) mark: String,
    pub(crate) fence: Fence,
    pub(crate) state: watch::Sender<ChildState>,
    /// The last deadline that the guard confirmed; at first that of its plan.
    pub(crate) confirmed_deadline: Boottime,
    /// When the guard confirmed it.
    pub(crate) confirmed_at: Boottime,
    /// SIGTERM is due this long before the deadline.
    pub(crate) grace: Duration,
    /// The child's process id, 0 until it is known.
    pub(crate) pid: i32,
    /// Whether the guard has begun to kill.
    pub(crate) killing: bool,
    /// The final state, once the guard reported it.
    pub(crate) end: Option<ChildState>,
}

/// When a guard that has not reported SIGTERM is considered hung: at the deadline if the grace is long
/// enough. Without renewals, another host may start the command soon after it.
fn hung_at(deadline: Boottime, confirmed_at: Boottime, grace: Duration) -> Boottime {
    let sigterm_at = deadline.earlier(grace).max(confirmed_at);
    (sigterm_at + GUARD_TIMEOUT).max(deadline)
}

/// Runs until the guard is reaped and nothing is left of the child.
pub(crate) async fn run(mut monitor: GuardMonitor) {
    let connection = monitor.connection.clone();
    let mut open = true;
    loop {
        let time_to_next_check = monitor.time_to_next_check();
        tokio::select! {
            biased;
            ready = connection.socket.readable(), if open => {
                if let Ok(mut ready) = ready {
                    ready.clear_ready();
                }
                open = monitor.receive_reports();
            }
            _ = connection.guard.readable() => break,
            () = tokio::time::sleep(time_to_next_check) => monitor.kill_hung_guard(),
        }
    }
    monitor.receive_reports();
    // The pidfd shows that it has exited, so this does not block.
    reaper::reap_guard(&mut monitor.guard);
    let end = match monitor.end {
        Some(end) => end,
        None => monitor.clean_up_after_guard().await,
    };
    // Close this task's descriptors before the end is announced.
    let GuardMonitor { state, connection: other, .. } = monitor;
    drop((connection, other));
    state.send_replace(end);
}

impl GuardMonitor {
    /// Handles all waiting reports. False when no more can come.
    fn receive_reports(&mut self) -> bool {
        loop {
            match channel::receive(self.connection.socket.get_ref().as_fd(), false) {
                Ok((message, _)) if message.is_empty() => return false,
                Ok((message, _)) => {
                    if let Some(report) = GuardReport::decode(&message) {
                        self.handle_report(report);
                    }
                }
                Err(Errno::AGAIN) => return true,
                Err(_) => return false,
            }
        }
    }

    fn handle_report(&mut self, report: GuardReport) {
        match report {
            GuardReport::Started(pid) => {
                self.pid = pid;
                // It may have been stopped before it had started.
                if *self.state.borrow() == ChildState::Starting {
                    self.state.send_replace(ChildState::Running(pid));
                }
            }
            GuardReport::Failed(step, number) => self.end = Some(ChildState::Failed(step, number)),
            GuardReport::Stopping(_) | GuardReport::Killing(_) => {
                self.killing |= matches!(report, GuardReport::Killing(_));
                self.state.send_replace(ChildState::Stopping(self.pid));
            }
            GuardReport::Stuck(count, pid) => {
                tracing::error!(
                    child = self.pid,
                    count,
                    pid,
                    "cannot kill some descendants (stuck in the kernel, or permission denied), retrying"
                );
            }
            GuardReport::Armed(at) => {
                (self.confirmed_deadline, self.confirmed_at) = (at, Boottime::now());
            }
            GuardReport::Orphan(pid, name) => {
                let name = String::from_utf8_lossy(&name).trim_end_matches('\0').to_owned();
                tracing::error!(
                    child = self.pid,
                    pid,
                    name,
                    "the command exited and left this process behind, killing it: run the command in \
                     the foreground"
                );
            }
            GuardReport::StopCommandFailed => self.log_failed_stop_command(),
            GuardReport::Ended { status, cause, orphans } => {
                let why = match cause {
                    ShutdownCause::Exited => Why::Exited,
                    ShutdownCause::Stopped | ShutdownCause::RunnerGone => Why::Stopped,
                    ShutdownCause::Deadline => Why::DeadlineReached,
                };
                self.end = Some(ChildState::Ended(Exit { status, why, orphans }));
            }
        }
    }

    fn log_failed_stop_command(&self) {
        let command = &self.fence.stop_command;
        if self.fence.cgroup.is_some() {
            tracing::warn!(?command, "the service is dead, but its manager did not confirm the stop");
        } else {
            tracing::error!(?command, "cannot stop the service, which may still run: stop it by hand");
        }
    }

    /// A later deadline applies once the guard has confirmed it, an earlier one immediately.
    fn guard_times_out_at(&self) -> Boottime {
        let requested_deadline =
            Boottime::from_nanos(self.connection.requested_deadline.load(Ordering::Relaxed));
        let is_stopping = matches!(*self.state.borrow(), ChildState::Stopping(_));
        if requested_deadline == self.confirmed_deadline && !is_stopping {
            return hung_at(self.confirmed_deadline, self.confirmed_at, self.grace);
        }
        requested_deadline.min(self.confirmed_deadline) + GUARD_TIMEOUT
    }

    /// Whether the guard has begun to kill, or is done. It has no time limit then.
    fn has_begun_killing(&self) -> bool {
        self.killing || self.end.is_some()
    }

    /// How long to wait until the guard must be checked.
    fn time_to_next_check(&self) -> Duration {
        if self.has_begun_killing() {
            return MAX_CHECK_INTERVAL;
        }
        self.guard_times_out_at().since(Boottime::now()).clamp(Duration::from_millis(10), MAX_CHECK_INTERVAL)
    }

    /// Kills a guard that is silent past the deadline: it is frozen or hung. The child dies with it.
    fn kill_hung_guard(&mut self) {
        // Its reports may be unread, for example after this process was frozen.
        self.receive_reports();
        if !self.has_begun_killing() && Boottime::now() >= self.guard_times_out_at() {
            tracing::error!(
                child = self.pid,
                "the guard did not respond by its deadline: killing it and the command"
            );
            self.connection.kill_guard();
        }
    }

    /// The guard was killed: the child died with it by its parent-death signal, its descendants did not.
    async fn clean_up_after_guard(&mut self) -> ChildState {
        // At once, because a descendant may be slow to die.
        self.fence.kill();
        let orphans = cleanup::kill_marked(self.pid, &self.mark).await;

        let fence = self.fence.clone();
        if !tokio::task::spawn_blocking(move || fence.close()).await.unwrap_or(false) {
            self.log_failed_stop_command();
        }

        if self.pid == 0 && orphans == 0 {
            return ChildState::Lost;
        }
        tracing::error!(child = self.pid, strays = orphans, "the guard was killed; the command is dead too");
        ChildState::Ended(Exit { status: Status::Unknown, why: Why::GuardLost, orphans })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn silent_guard_is_hung_at_the_deadline_but_not_before_its_timeout() {
        let at = |ms: u64| Boottime::from_nanos(ms * 1_000_000);
        for (confirmed_at, grace, hung) in
            [(0, 5000, 10_000), (0, 250, 10_000), (0, 100, 10_150), (0, 0, 10_250), (9900, 5000, 10_150)]
        {
            let found = hung_at(at(10_000), at(confirmed_at), Duration::from_millis(grace));
            assert_eq!(found, at(hung), "confirmed at {confirmed_at}, grace {grace}");
        }
    }
}
