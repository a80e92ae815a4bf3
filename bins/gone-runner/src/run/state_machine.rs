//! The runner's state machine: turns lease, child and health events into actions. No I/O.

use std::time::Duration;

use common::Backoff;
use runner::health::FailureCount;
use supervise::{Status, Why};

use crate::config::{ChildPolicy, OnExit};

/// The exit code after `--at-most`, as of `timeout`.
pub const OVERRAN: u8 = 124;

/// An input of the state machine.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Event {
    /// The lease's deadlines for SIGTERM and SIGKILL, until the next event of this kind.
    Armed {
        /// When to send SIGTERM.
        stop_at: Duration,
        /// When to send SIGKILL.
        kill_at: Duration,
    },
    /// The lease is held; the child must start.
    Start {
        /// The fencing token.
        token: u64,
    },
    /// The command is running.
    Started,
    /// The command did not start and left no process behind. The code follows shell conventions.
    NotStarted {
        /// 127 for a command that was not found, 126 for one that cannot be executed, 1 if the guard did not start.
        code: u8,
    },
    /// The stop deadline passed before the command could start.
    TooLate,
    /// The child and all its descendants are dead.
    Ended {
        /// How the child itself ended.
        status: Status,
        /// What ended it.
        why: Why,
    },
    /// Result of a health check.
    HealthChecked {
        /// Whether the child is healthy.
        healthy: bool,
    },
    /// The child has run for `--at-most`.
    Overran,
    /// The pause after the child's exit has elapsed, or a scheduled run is due.
    PauseOver,
    /// The lease is ending while the runner waits for a scheduled run. No guard is there to notice that.
    LeaseEnding,
    /// An operator wants the job on another host.
    StepDown {
        /// The fencing token of the lease to give up.
        token: u64,
        /// How long to leave the lease to the others.
        pause: Duration,
    },
    /// The runner must shut down.
    Quit,
    /// Releasing the lease has timed out.
    StopTimedOut,
    /// Contending has ended.
    LeaseOver,
}

/// An output of the state machine. Actions must be performed in order.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Action {
    /// Start the command under a guard.
    Spawn {
        /// The fencing token.
        token: u64,
        /// The guard's deadline.
        kill_at: Duration,
    },
    /// Move the guard's deadline.
    Rearm {
        /// The new deadline.
        kill_at: Duration,
    },
    /// Start message delivery and health checks.
    Open {
        /// The fencing token.
        token: u64,
    },
    /// Stop acknowledging messages.
    Close,
    /// Send SIGTERM, then SIGKILL after the grace period.
    Stop,
    /// Send SIGKILL.
    Kill,
    /// Tell the lease handle that no child is running.
    ChildDead,
    /// Release the lease when the child is dead, and contend again after a pause.
    GiveUp {
        /// The length of the pause.
        pause: Duration,
    },
    /// Release the lease when the child is dead, and stop contending.
    StopContending,
    /// Restart the child after a pause, if the lease is still held.
    RestartAfter {
        /// The length of the pause.
        pause: Duration,
    },
    /// Keep the lease without a child, until a scheduled run is due.
    AwaitRun {
        /// The fencing token.
        token: u64,
    },
    /// The child has exited; keep the lease until `--at-least` has passed.
    HoldLeaseFor {
        /// The length of the pause.
        pause: Duration,
    },
    /// Log that the runner delays its exit to keep the lease.
    ReportHold,
    /// Log that the lease is released on request.
    ReportStepDown,
    /// Count a lease that was lost while the child was healthy.
    CountLoss,
    /// Count a lease that is released because health checks failed.
    CountUnhealthy,
    /// Exit the runner.
    Finish {
        /// The child's exit code, if the runner exits with it.
        code: Option<u8>,
    },
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum ChildPhase {
    /// No child runs or is starting.
    NoChild,
    /// The guard is starting it.
    Starting { stop: bool },
    /// It is running and may receive messages.
    Running { since: Duration, failures: FailureCount },
    /// It is being stopped.
    Ending,
    /// The lease is kept without one: until a restart or a scheduled run, or for `--at-least`.
    Pausing,
}

/// The state machine of a runner. Time is CLOCK_BOOTTIME of the host.
#[derive(Clone, Debug)]
pub struct StateMachine {
    policy: ChildPolicy,
    phase: ChildPhase,
    backoff: Backoff,
    stop_at: Duration,
    kill_at: Duration,
    token: u64,
    /// The current lease is being released.
    releasing: bool,
    quitting: bool,
    /// The pause of a step-down that waits for the end of a scheduled run.
    deferred_step_down: Option<Duration>,
    /// The child was stopped for running too long.
    overran: bool,
    code: Option<u8>,
    actions: Vec<Action>,
}

impl StateMachine {
    /// Starts without a lease.
    pub fn new(policy: ChildPolicy) -> Self {
        Self {
            policy,
            phase: ChildPhase::NoChild,
            backoff: Backoff::for_children(),
            stop_at: Duration::ZERO,
            kill_at: Duration::ZERO,
            token: 0,
            releasing: false,
            quitting: false,
            deferred_step_down: None,
            overran: false,
            code: None,
            actions: Vec::new(),
        }
    }

    /// Replaces the policy.
    pub fn set_policy(&mut self, policy: ChildPolicy) {
        self.policy = policy;
    }

    /// The code to exit with for a child that ended with this status.
    pub fn exit_code(&self, status: Status) -> u8 {
        if self.overran { OVERRAN } else { exit_code(status) }
    }

    /// Whether the child was stopped because of `--at-most`.
    pub fn has_overrun(&self) -> bool {
        self.overran
    }

    /// Handles one event at `now`. `chance`, from 0 to 1, is the jitter of pauses.
    pub fn handle(&mut self, now: Duration, chance: f64, event: Event) -> Vec<Action> {
        match event {
            Event::Armed { stop_at, kill_at } => {
                (self.stop_at, self.kill_at) = (stop_at, kill_at);
                self.deadline_moved(now);
            }
            Event::Start { token } => {
                (self.token, self.releasing) = (token, false);
                self.deferred_step_down = None;
                if self.policy.on_exit == OnExit::AwaitRun && self.may_spawn(now) {
                    self.await_run();
                } else {
                    self.spawn(now, chance);
                }
            }
            Event::Started => self.started(now),
            Event::NotStarted { code } => self.not_started(code, chance),
            Event::TooLate => self.too_late(chance),
            Event::Ended { status, why } => self.ended(now, chance, status, why),
            Event::HealthChecked { healthy } => self.checked(now, chance, healthy),
            // The lease stays as after any other exit, so that a late host does not run the command again.
            Event::Overran if matches!(self.phase, ChildPhase::Running { .. }) && !self.quitting => {
                self.overran = true;
                self.push(Action::Stop);
            }
            Event::Overran => {}
            Event::PauseOver if self.phase == ChildPhase::Pausing && self.code.is_some() => {
                self.stop_contending();
                self.child_gone();
            }
            Event::PauseOver if self.phase == ChildPhase::Pausing && !self.releasing => {
                self.spawn(now, chance)
            }
            Event::PauseOver => {}
            Event::LeaseEnding if self.phase == ChildPhase::Pausing => self.child_gone(),
            Event::LeaseEnding => {}
            Event::StepDown { token, pause } if token == self.token && !self.releasing => {
                self.step_down(pause)
            }
            Event::StepDown { .. } => {}
            Event::Quit if self.quitting => {}
            // Releasing now would let a host whose clock is behind run the command again.
            Event::Quit if self.phase == ChildPhase::Pausing && self.code.is_some() => {
                self.push(Action::ReportHold);
            }
            Event::Quit => self.stop_contending(),
            Event::StopTimedOut if matches!(self.phase, ChildPhase::NoChild | ChildPhase::Pausing) => {
                self.finish()
            }
            Event::StopTimedOut => {}
            Event::LeaseOver => self.finish(),
        }
        std::mem::take(&mut self.actions)
    }

    fn push(&mut self, action: Action) {
        self.actions.push(action);
    }

    fn deadline_moved(&mut self, now: Duration) {
        let due = now >= self.stop_at;
        let kill_at = self.kill_at;
        match &mut self.phase {
            ChildPhase::NoChild if due => self.push(Action::ChildDead),
            ChildPhase::Pausing if due => self.child_gone(),
            ChildPhase::NoChild | ChildPhase::Pausing => {}
            // The guard already has deadlines, which are no later.
            ChildPhase::Starting { stop } => *stop |= due,
            ChildPhase::Running { .. } if due => {
                if !self.releasing {
                    self.push(Action::CountLoss);
                }
                self.end_child(now);
            }
            ChildPhase::Running { .. } => self.push(Action::Rearm { kill_at }),
            ChildPhase::Ending => {
                self.push(Action::Rearm { kill_at });
                if now >= kill_at {
                    self.push(Action::Kill);
                }
            }
        }
    }

    fn may_spawn(&self, now: Duration) -> bool {
        now < self.stop_at && !self.quitting
    }

    fn await_run(&mut self) {
        self.phase = ChildPhase::Pausing;
        self.push(Action::AwaitRun { token: self.token });

        if let Some(pause) = self.deferred_step_down.take() {
            self.step_down(pause);
        }
    }

    /// A scheduled run may finish first, because no other host would repeat it.
    fn step_down(&mut self, pause: Duration) {
        if self.policy.on_exit == OnExit::AwaitRun && self.phase != ChildPhase::Pausing {
            self.deferred_step_down = Some(pause);
            return;
        }

        self.releasing = true;
        self.push(Action::ReportStepDown);
        self.push(Action::GiveUp { pause });
    }

    fn spawn(&mut self, now: Duration, chance: f64) {
        if !self.may_spawn(now) {
            return self.too_late(chance);
        }
        self.overran = false;
        self.phase = ChildPhase::Starting { stop: false };
        self.push(Action::Spawn { token: self.token, kill_at: self.kill_at });
    }

    fn started(&mut self, now: Duration) {
        let ChildPhase::Starting { stop } = self.phase else { return };
        if stop || now >= self.stop_at {
            return self.end_child(now);
        }
        self.phase = ChildPhase::Running { since: now, failures: FailureCount::default() };
        self.push(Action::Rearm { kill_at: self.kill_at });
        self.push(Action::Open { token: self.token });
    }

    /// The order matters. Nothing may be acknowledged after SIGTERM. The stop comes before the new deadline, which may
    /// be so near that the guard would report a missed deadline instead.
    fn end_child(&mut self, now: Duration) {
        self.phase = ChildPhase::Ending;
        self.push(Action::Close);
        self.push(Action::Stop);
        self.push(Action::Rearm { kill_at: self.kill_at });
        if now >= self.kill_at {
            self.push(Action::Kill);
        }
    }

    /// The lease may have been renewed since the missed deadline. It must be released, or it would be held without a
    /// child.
    fn too_late(&mut self, chance: f64) {
        if !self.releasing && !self.quitting {
            self.give_up(Duration::ZERO, chance);
        }
        self.child_gone();
    }

    /// Reports that no child runs, so that the lease can be released.
    fn child_gone(&mut self) {
        self.phase = ChildPhase::NoChild;
        self.push(Action::ChildDead);
    }

    /// If this host cannot start the command, it leaves the lease to others, whatever the policy for a child
    /// that exits.
    fn not_started(&mut self, code: u8, chance: f64) {
        if !self.releasing && !self.quitting {
            match self.policy.on_exit {
                OnExit::Exit => self.exit_with(code),
                OnExit::Release | OnExit::Restart | OnExit::AwaitRun => self.give_up(Duration::ZERO, chance),
            }
        }
        self.child_gone();
    }

    fn ended(&mut self, now: Duration, chance: f64, status: Status, why: Why) {
        let lived = match self.phase {
            ChildPhase::Running { since, .. } => now.saturating_sub(since),
            _ => Duration::ZERO,
        };
        let by_itself =
            matches!(self.phase, ChildPhase::Running { .. } | ChildPhase::Starting { stop: false })
                && !self.releasing
                && !self.quitting
                && (self.overran || matches!(why, Why::Exited | Why::GuardLost));
        // The guard's deadlines are no later than the lease's, so it is often the first to end the child.
        let running = matches!(self.phase, ChildPhase::Running { .. });
        if running && why == Why::DeadlineReached && !self.releasing && !self.quitting {
            self.push(Action::CountLoss);
        }
        self.push(Action::Close);
        if !by_itself {
            // The guard may have stopped the child before the lease's own deadline. The lease must still be released.
            if !self.releasing && !self.quitting && now < self.stop_at {
                self.push(Action::GiveUp { pause: Duration::ZERO });
            }
            return self.child_gone();
        }
        match self.policy.on_exit {
            OnExit::Restart if why == Why::Exited && now < self.stop_at => {
                self.phase = ChildPhase::Pausing;
                let pause = self.backoff.after(lived, chance);
                self.push(Action::RestartAfter { pause });
            }
            OnExit::AwaitRun if why != Why::GuardLost && now < self.stop_at => self.await_run(),
            OnExit::Exit if lived < self.policy.at_least && now < self.stop_at => {
                (self.phase, self.code) = (ChildPhase::Pausing, Some(self.exit_code(status)));
                self.push(Action::HoldLeaseFor { pause: self.policy.at_least - lived });
            }
            OnExit::Exit => {
                self.exit_with(self.exit_code(status));
                self.child_gone();
            }
            OnExit::Release | OnExit::Restart | OnExit::AwaitRun => {
                self.give_up(lived, chance);
                self.child_gone();
            }
        }
    }

    fn checked(&mut self, now: Duration, chance: f64, healthy: bool) {
        let ChildPhase::Running { since, ref mut failures } = self.phase else { return };
        let failures = failures.record(healthy, now.saturating_sub(since), self.policy.check_start);
        if failures >= self.policy.failures && !self.releasing {
            self.push(Action::CountUnhealthy);
            self.give_up(now.saturating_sub(since), chance);
        }
    }

    fn give_up(&mut self, lived: Duration, chance: f64) {
        self.releasing = true;
        let pause = self.backoff.after(lived, chance);
        self.push(Action::GiveUp { pause });
    }

    fn stop_contending(&mut self) {
        (self.releasing, self.quitting) = (true, true);
        self.push(Action::StopContending);
    }

    fn exit_with(&mut self, code: u8) {
        self.code = Some(code);
        self.stop_contending();
    }

    fn finish(&mut self) {
        self.push(Action::Finish { code: self.code });
    }
}

/// The exit code as in a shell: the code, 128 plus the signal, or 1 if it is unknown.
fn exit_code(status: Status) -> u8 {
    match status {
        Status::Code(code) => u8::try_from(code & 0xff).unwrap_or(1),
        Status::Signal(signal) => u8::try_from(128 + signal).unwrap_or(u8::MAX),
        Status::Unknown => 1,
    }
}

#[cfg(test)]
mod tests;
