//! The guard process: no async runtime, and one `poll`. Only work that may block, such as the [`watchdog`], has a thread.

mod hiding;
mod input;
mod kill_tree;
mod launch;
mod privileges;
mod watchdog;

use std::io;
use std::os::fd::{AsFd, OwnedFd};
use std::time::Duration;

use rustix::event::{PollFd, PollFlags, poll};
use rustix::io::Errno;
use rustix::process::{
    Pid, Signal, WaitId, WaitIdOptions, WaitOptions, kill_process, kill_process_group, waitid,
};
use rustix::time::{
    Itimerspec, TimerfdClockId, TimerfdFlags, TimerfdTimerFlags, Timespec, timerfd_create, timerfd_settime,
};

use crate::boottime::Boottime;
use crate::fence::{Closing, Fence};
use crate::protocol::{GuardCommand, GuardReport, StartStep, Status};
use crate::shutdown::{ShutdownCause, ShutdownEscalation, ShutdownStep};
use crate::{GUARD_NAME, channel, sys};
use input::{GuardInput, become_executor, free_locks, receive_input};
use watchdog::Watchdog;

/// Initial and maximum pause after a round of killing that left processes alive.
const FIRST_PAUSE: Duration = Duration::from_millis(1);
const LONGEST_PAUSE: Duration = Duration::from_millis(50);
/// Maximum commands between two checks of the clock, so that a flood of them cannot delay the deadline.
const MAX_COMMANDS_PER_ROUND: usize = 256;
/// Maximum number of leftover descendants that are reported.
const MAX_REPORTED_ORPHANS: usize = 3;
/// Time between two reports about descendants that cannot be killed.
const STUCK_REPORT_INTERVAL: Duration = Duration::from_secs(1);

/// Runs as the guard until the child and all its descendants are gone.
pub(crate) fn run() -> ! {
    // The runner notices that the guard ended; nothing else needs the error.
    let code = if run_guard().is_ok() { 0 } else { 1 };
    sys::exit_now(code)
}

fn run_guard() -> io::Result<()> {
    sys::close_from(3)?;
    sys::block_signals(true)?;
    sys::default_sigchld();
    rustix::process::set_child_subreaper(Some(rustix::process::getpid()))?;
    let name = std::ffi::CString::new(GUARD_NAME)?;
    rustix::thread::set_name(&name)?;
    let sigchld = sys::sigchld_descriptor()?;
    let timer = timerfd_create(TimerfdClockId::Boottime, TimerfdFlags::CLOEXEC | TimerfdFlags::NONBLOCK)?;
    let GuardInput { control, plan, descriptors, kept } = receive_input()?;
    if Boottime::now() >= plan.kill_at.earlier(plan.grace) {
        channel::send(control.as_fd(), &GuardReport::Failed(StartStep::Deadline, 0).encode(), &[])?;
        return Ok(());
    }
    let escalation = ShutdownEscalation::new(plan.kill_at, plan.grace).stop_grace(plan.stop_grace);
    let launched = match launch::launch(&plan, descriptors) {
        Ok(launched) => launched,
        Err(error) => {
            let number = error.raw_os_error().unwrap_or_default();
            channel::send(control.as_fd(), &GuardReport::Failed(StartStep::Setup, number).encode(), &[])?;
            return Ok(());
        }
    };
    // If this fails, the child dies with the guard.
    let watchdog = plan.runner_to_kill.map_or(Ok(None), |runner| Watchdog::start(runner, plan.kill_at))?;
    let guard = Guard {
        control: Some(control),
        sigchld,
        timer,
        starting: Some(launched.outcome),
        child: launched.pid,
        escalation,
        watchdog,
        unconfirmed: false,
        leave_descendants: plan.leave_descendants,
        failed: false,
        status: None,
        stopping: None,
        has_told_all: false,
        killing: None,
        has_no_descendants: false,
        closing: Closing::new(plan.fence.clone()),
    };

    let ending = guard.run();
    if ending.cause == Some(ShutdownCause::Deadline) {
        free_locks(&plan, &kept);
    }
    if ending.is_runner_gone && ending.is_all_dead {
        become_executor(&plan, kept)?;
    }
    Ok(())
}

/// How a guard's work has ended.
struct Ending {
    cause: Option<ShutdownCause>,
    is_runner_gone: bool,
    /// No descendant is left, and the fence is closed with a stop command that has succeeded.
    is_all_dead: bool,
}

struct Guard {
    /// `None` once the runner is gone.
    control: Option<OwnedFd>,
    sigchld: OwnedFd,
    timer: OwnedFd,
    /// Reports the result of exec; `None` once it was read.
    starting: Option<OwnedFd>,
    /// Must not get signals once `status` is known, because the id may then belong to another process.
    child: Pid,
    escalation: ShutdownEscalation,
    watchdog: Option<Watchdog>,
    /// The last deadline is in force, but not confirmed to the runner yet.
    unconfirmed: bool,
    leave_descendants: bool,
    failed: bool,
    status: Option<Status>,
    /// Why SIGTERM was sent, if it was.
    stopping: Option<ShutdownCause>,
    /// SIGTERM has also gone to the descendants outside the child's group.
    has_told_all: bool,
    killing: Option<KillProgress>,
    /// From then on, the guard's only child is the stop command of the fence, which must not be killed or reaped.
    has_no_descendants: bool,
    closing: Closing,
}

/// Progress of killing the child and all its descendants.
struct KillProgress {
    cause: ShutdownCause,
    since: Boottime,
    pause: Duration,
    orphans: u32,
    last_stuck_report: Boottime,
}

impl Guard {
    /// Runs until nothing is left alive.
    fn run(mut self) -> Ending {
        self.set_timer();
        loop {
            self.wait();
            self.receive_commands();
            self.confirm_deadline();
            self.check_start();
            if let Some(step) = self.escalation.tick(Boottime::now()) {
                self.perform(step);
            }
            if self.killing.is_none() && !self.reap() && !self.waits_for_descendants() {
                // The child exited on its own, or all have after SIGTERM. Any remaining descendants are killed.
                let cause = self.stopping.unwrap_or(ShutdownCause::Exited);
                let _ = self.escalation.kill(cause);
                self.begin_killing(cause);
                if cause == ShutdownCause::Exited && self.closing.fence.spares_after_exit {
                    self.closing = Closing::new(Fence::default());
                }
                if let (true, ShutdownCause::Exited, Some(killing)) =
                    (self.leave_descendants, cause, &mut self.killing)
                {
                    killing.orphans =
                        u32::try_from(kill_tree::living_descendants().len()).unwrap_or(u32::MAX);
                    return self.end(false);
                }
                // After this report the runner no longer times the guard out. The result of exec must be
                // reported first.
                self.check_start();
                if self.failed {
                    // The command never ran, so there is nothing to stop.
                    self.closing.fence.stop_command.clear();
                } else {
                    self.send_report(GuardReport::Killing(cause));
                }
            }
            if self.killing.is_some()
                && let Some(has_stopped) = self.kill_round()
            {
                return self.end(has_stopped);
            }
            self.set_timer();
        }
    }

    fn wait(&self) {
        let mut watched =
            vec![PollFd::new(&self.sigchld, PollFlags::IN), PollFd::new(&self.timer, PollFlags::IN)];
        // Wait until the runner can receive the confirmation.
        let events = if self.unconfirmed { PollFlags::IN | PollFlags::OUT } else { PollFlags::IN };
        watched.extend(self.control.as_ref().map(|fd| PollFd::new(fd, events)));
        watched.extend(self.starting.as_ref().map(|fd| PollFd::new(fd, PollFlags::IN)));
        let pause = self.killing.as_ref().map(|killing| timespec(killing.pause));
        // An error can only be an interruption or lack of memory; the next round is harmless.
        let _ = poll(&mut watched, pause.as_ref());
        let mut unread = [0; 512];
        let _ = rustix::io::read(&self.sigchld, &mut unread);
        let _ = rustix::io::read(&self.timer, &mut unread);
    }

    /// Executes the runner's commands, and notices when the runner is gone.
    fn receive_commands(&mut self) {
        for _ in 0..MAX_COMMANDS_PER_ROUND {
            let Some(control) = &self.control else { return };
            match channel::receive(control.as_fd(), false) {
                Ok((message, _)) if !message.is_empty() => {
                    if let Some(command) = GuardCommand::decode(&message) {
                        self.execute(command);
                    }
                }
                Err(Errno::AGAIN | Errno::NOMEM | Errno::NOBUFS) => return,
                _ => {
                    self.control = None;
                    if let Some(step) = self.escalation.kill(ShutdownCause::RunnerGone) {
                        self.perform(step);
                    }
                }
            }
        }
    }

    fn execute(&mut self, command: GuardCommand) {
        let step = match command {
            GuardCommand::Rearm(at) => {
                self.escalation.rearm(at);
                if let Some(watchdog) = &self.watchdog {
                    watchdog.rearm(at);
                }
                self.unconfirmed = true;
                None
            }
            GuardCommand::Stop => self.escalation.stop(Boottime::now()),
            GuardCommand::Kill => self.escalation.kill(ShutdownCause::Stopped),
            GuardCommand::Signal(number) => {
                if let (None, Some(signal)) = (self.status, Signal::from_named_raw(number)) {
                    let _ = kill_process(self.child, signal);
                }
                None
            }
        };
        if let Some(step) = step {
            self.perform(step);
        }
    }

    /// Confirms the deadline to the runner, which treats a silent guard as frozen.
    fn confirm_deadline(&mut self) {
        self.unconfirmed =
            self.unconfirmed && !self.send_report(GuardReport::Armed(self.escalation.kill_at()));
    }

    /// Reports whether exec succeeded, once that is known.
    fn check_start(&mut self) {
        let Some(outcome) = &self.starting else { return };
        let mut bytes = [0; 64];
        let report = match rustix::io::read(outcome, &mut bytes) {
            Ok(0) => GuardReport::Started(self.child.as_raw_nonzero().get()),
            Ok(length) => {
                GuardReport::decode(&bytes[..length]).unwrap_or(GuardReport::Failed(StartStep::Setup, 0))
            }
            Err(_) => return,
        };
        self.starting = None;
        self.failed = matches!(report, GuardReport::Failed(..));
        self.send_report(report);
    }

    fn perform(&mut self, step: ShutdownStep) {
        match step {
            ShutdownStep::Terminate(cause) => {
                self.stopping = Some(cause);
                self.send_report(GuardReport::Stopping(cause));
                if self.status.is_none() {
                    // Not both: a second SIGTERM has a special meaning to many programs. Between fork and
                    // setsid there is no group yet.
                    if kill_process_group(self.child, Signal::TERM).is_err() {
                        let _ = kill_process(self.child, Signal::TERM);
                    }
                    // A suspended child receives SIGTERM only when it is continued.
                    let _ = kill_process_group(self.child, Signal::CONT);
                }
            }
            ShutdownStep::Kill(cause) => {
                self.kill_child();
                self.send_report(GuardReport::Killing(cause));
                self.begin_killing(cause);
            }
        }
    }

    fn begin_killing(&mut self, cause: ShutdownCause) {
        let now = Boottime::now();
        let killing =
            KillProgress { cause, since: now, pause: FIRST_PAUSE, orphans: 0, last_stuck_report: now };
        self.killing.get_or_insert(killing);
    }

    /// SIGKILL to the child and its group, as long as their id is certainly not another's.
    fn kill_child(&self) {
        if self.status.is_none() {
            // Between fork and setsid there is no such group yet.
            let _ = kill_process(self.child, Signal::KILL);
        }
        if self.status.is_none() || self.has_orphan_in_group() {
            let _ = kill_process_group(self.child, Signal::KILL);
        }
    }

    /// The id of a group is not reused while the group has a member.
    fn has_orphan_in_group(&self) -> bool {
        let look = WaitIdOptions::EXITED | WaitIdOptions::NOHANG | WaitIdOptions::NOWAIT;
        waitid(WaitId::Pgid(Some(self.child)), look).is_ok()
    }

    /// One round of killing. Once there is no descendant left, alive or dead, and the fence is closed, it returns
    /// whether the stop command has succeeded.
    fn kill_round(&mut self) -> Option<bool> {
        let is_cgroup_empty = self.closing.fence.kill();
        let left = self.kill_descendants();

        if self.has_no_descendants && is_cgroup_empty {
            // Nothing waits for the runner's mount any more, however long the stop command takes.
            if let Some(watchdog) = self.watchdog.take() {
                watchdog.rearm(Boottime::NEVER);
            }
        }
        if self.has_no_descendants
            && let Some(has_stopped) = self.closing.advance()
        {
            if !has_stopped {
                self.send_report(GuardReport::StopCommandFailed);
            }
            return Some(has_stopped);
        }

        let is_stuck = !self.has_no_descendants || !is_cgroup_empty;
        self.slow_down(is_stuck, &left);
        None
    }

    /// Returns those that were still alive.
    fn kill_descendants(&mut self) -> Vec<i32> {
        if self.has_no_descendants {
            return Vec::new();
        }

        self.kill_child();
        let left = if self.reap_all() { Vec::new() } else { kill_tree::kill_descendants() };
        self.has_no_descendants = self.reap_all();
        left
    }

    /// Lengthens the pause between two rounds, and now and then reports the processes that do not die.
    fn slow_down(&mut self, is_stuck: bool, left: &[i32]) {
        let now = Boottime::now();
        let Some(killing) = &mut self.killing else { return };
        killing.pause = (killing.pause * 2).min(LONGEST_PAUSE);
        let long = now.since(killing.since) >= STUCK_REPORT_INTERVAL
            && now.since(killing.last_stuck_report) >= STUCK_REPORT_INTERVAL;
        if is_stuck && long {
            killing.last_stuck_report = now;
            // The list can be empty: `/proc` can hide other users' processes.
            let first = left.first().copied().unwrap_or_default();
            self.send_report(GuardReport::Stuck(u32::try_from(left.len()).unwrap_or(u32::MAX), first));
        }
    }

    /// Reaps dead descendants. False when the child is among them.
    fn reap(&mut self) -> bool {
        let look = WaitIdOptions::EXITED | WaitIdOptions::NOHANG | WaitIdOptions::NOWAIT;
        let kills = !self.leave_descendants && self.stopping.is_none();
        if kills && let Ok(Some(_)) = waitid(WaitId::Pid(self.child), look) {
            // Report them before they are killed: the user may have configured a command that daemonizes.
            for process in kill_tree::living_descendants().iter().take(MAX_REPORTED_ORPHANS) {
                self.send_report(GuardReport::orphan(process.pid));
            }
            // Until the child is reaped, its group id cannot be reused.
            let _ = kill_process_group(self.child, Signal::KILL);
        }
        self.reap_all();
        self.status.is_none()
    }

    /// Whether the child has ended after SIGTERM, and others still use their grace, as a database does that a script
    /// has started beside it.
    fn waits_for_descendants(&mut self) -> bool {
        if self.stopping.is_none() || self.reap_all() {
            return false;
        }

        // Those that left its group are told only now, so that the child could stop them in its own order.
        if !self.has_told_all {
            self.has_told_all = true;
            let group = self.child.as_raw_nonzero().get();
            // Reading `/proc` can block, and this thread has to keep the deadline.
            let _ = std::thread::Builder::new().spawn(move || kill_tree::terminate_outside_group(group));
        }
        true
    }

    /// Reaps all dead children. True when none is left, alive or dead. Then there is no descendant either, because
    /// orphans become children of the guard, their subreaper.
    fn reap_all(&mut self) -> bool {
        loop {
            match rustix::process::wait(WaitOptions::NOHANG) {
                Ok(Some((pid, status))) => self.reaped(pid, status),
                Ok(None) => return false,
                Err(Errno::INTR) => {}
                Err(_) => return true,
            }
        }
    }

    fn reaped(&mut self, pid: Pid, status: rustix::process::WaitStatus) {
        if pid == self.child {
            let code = status.exit_status().map(Status::Code);
            self.status = code.or(status.terminating_signal().map(Status::Signal));
        } else if let Some(killing) = &mut self.killing {
            killing.orphans += u32::from(status.terminating_signal() == Some(Signal::KILL.as_raw()));
        }
    }

    fn end(mut self, is_all_dead: bool) -> Ending {
        // Its start may have failed since the last check.
        self.check_start();
        if let (false, Some(killing)) = (self.failed, &self.killing) {
            let status = self.status.unwrap_or(Status::Unknown);
            self.send_report(GuardReport::Ended { status, cause: killing.cause, orphans: killing.orphans });
        }

        let cause = self.killing.map(|killing| killing.cause);
        Ending { cause, is_runner_gone: self.control.is_none(), is_all_dead }
    }

    /// Never blocks: a runner that does not read loses reports. False when the report can be sent later.
    fn send_report(&self, report: GuardReport) -> bool {
        let Some(control) = &self.control else { return true };
        let sent = channel::send(control.as_fd(), &report.encode(), &[]);
        !matches!(sent, Err(Errno::AGAIN | Errno::NOMEM | Errno::NOBUFS))
    }

    fn set_timer(&self) {
        // Zero would disarm the timer, so the earliest time is 1 ns.
        let at = self.escalation.next_tick().map_or(0, |at| at.as_nanos().max(1));
        let it_value = timespec(Duration::from_nanos(at.min(i64::MAX.unsigned_abs())));
        let value = Itimerspec { it_interval: timespec(Duration::ZERO), it_value };
        // Cannot fail: the timer and the value are valid.
        let _ = timerfd_settime(&self.timer, TimerfdTimerFlags::ABSTIME, &value);
    }
}

fn timespec(duration: Duration) -> Timespec {
    Timespec {
        tv_sec: i64::try_from(duration.as_secs()).unwrap_or(i64::MAX),
        tv_nsec: i64::from(duration.subsec_nanos()),
    }
}
