//! Shutdown escalation: decides when the child gets SIGTERM and SIGKILL. No I/O; the time is an argument.

use crate::boottime::Boottime;
use std::time::Duration;

/// Why the guard ends the child.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ShutdownCause {
    /// The child exited on its own.
    Exited,
    /// The runner asked for it.
    Stopped,
    /// The runner did not move the deadline in time.
    Deadline,
    /// The runner is gone.
    RunnerGone,
}

/// What the guard must do now.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ShutdownStep {
    /// SIGTERM to the child's group.
    Terminate(ShutdownCause),
    /// SIGKILL to the child and all its descendants, until none is left.
    Kill(ShutdownCause),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Phase {
    Running,
    /// SIGTERM was sent; SIGKILL follows at `until`, or at the deadline when that is earlier.
    Stopping {
        until: Boottime,
        cause: ShutdownCause,
    },
    Killing,
}

/// Escalation from SIGTERM to SIGKILL for one child. Once SIGTERM is sent, the stop cannot be cancelled.
#[derive(Debug)]
pub(crate) struct ShutdownEscalation {
    kill_at: Boottime,
    grace: Duration,
    /// The grace period after [`ShutdownEscalation::stop`].
    stop_grace: Duration,
    phase: Phase,
}

impl ShutdownEscalation {
    /// SIGTERM at `kill_at - grace`, SIGKILL at `kill_at`.
    pub(crate) fn new(kill_at: Boottime, grace: Duration) -> Self {
        Self { kill_at, grace, stop_grace: grace, phase: Phase::Running }
    }

    /// Sets a separate grace period for when the runner stops the child. The deadline may be moved meanwhile.
    pub(crate) fn stop_grace(self, stop_grace: Duration) -> Self {
        Self { stop_grace, ..self }
    }

    /// Moves the deadline. While the child is stopping, it still bounds the grace, but does not lengthen it.
    pub(crate) fn rearm(&mut self, kill_at: Boottime) {
        self.kill_at = kill_at;
    }

    /// The deadline in force.
    pub(crate) fn kill_at(&self) -> Boottime {
        self.kill_at
    }

    /// The runner stops the child: SIGTERM now, SIGKILL after the grace.
    pub(crate) fn stop(&mut self, now: Boottime) -> Option<ShutdownStep> {
        if self.phase != Phase::Running {
            return None;
        }
        Some(self.terminate(now + self.stop_grace, ShutdownCause::Stopped))
    }

    /// Escalates to SIGKILL immediately.
    pub(crate) fn kill(&mut self, cause: ShutdownCause) -> Option<ShutdownStep> {
        match std::mem::replace(&mut self.phase, Phase::Killing) {
            Phase::Killing => None,
            Phase::Running => Some(ShutdownStep::Kill(cause)),
            // The first cause is kept, unless the runner is gone.
            Phase::Stopping { cause: first, .. } => {
                Some(ShutdownStep::Kill(if cause == ShutdownCause::RunnerGone { cause } else { first }))
            }
        }
    }

    /// The step that is due at `now`, if any.
    pub(crate) fn tick(&mut self, now: Boottime) -> Option<ShutdownStep> {
        let kill_at = self.kill_at;
        match self.phase {
            Phase::Running if now >= kill_at => self.kill(ShutdownCause::Deadline),
            Phase::Running if now >= kill_at.earlier(self.grace) => {
                Some(self.terminate(kill_at, ShutdownCause::Deadline))
            }
            Phase::Stopping { until, cause } if now >= until.min(kill_at) => self.kill(cause),
            _ => None,
        }
    }

    /// When [`Self::tick`] must be called next, if ever.
    pub(crate) fn next_tick(&self) -> Option<Boottime> {
        let at = match self.phase {
            Phase::Running => self.kill_at.earlier(self.grace),
            Phase::Stopping { until, .. } => until.min(self.kill_at),
            Phase::Killing => Boottime::NEVER,
        };
        (at != Boottime::NEVER).then_some(at)
    }

    fn terminate(&mut self, until: Boottime, cause: ShutdownCause) -> ShutdownStep {
        self.phase = Phase::Stopping { until, cause };
        ShutdownStep::Terminate(cause)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(seconds: u64) -> Boottime {
        Boottime::from_nanos(seconds * 1_000_000_000)
    }

    fn escalation(kill_at: u64, grace: u64) -> ShutdownEscalation {
        ShutdownEscalation::new(at(kill_at), Duration::from_secs(grace))
    }

    #[test]
    fn the_deadline_terminates_and_then_kills() {
        let mut escalation = escalation(100, 5);
        assert_eq!(escalation.next_tick(), Some(at(95)));
        assert_eq!(escalation.tick(at(94)), None);
        assert_eq!(escalation.tick(at(95)), Some(ShutdownStep::Terminate(ShutdownCause::Deadline)));
        assert_eq!(escalation.next_tick(), Some(at(100)));
        assert_eq!(escalation.tick(at(99)), None);
        assert_eq!(escalation.tick(at(100)), Some(ShutdownStep::Kill(ShutdownCause::Deadline)));
        assert_eq!((escalation.tick(at(101)), escalation.next_tick()), (None, None));
    }

    #[test]
    fn a_host_that_slept_over_the_deadline_kills_without_grace() {
        assert_eq!(escalation(100, 5).tick(at(7000)), Some(ShutdownStep::Kill(ShutdownCause::Deadline)));
    }

    #[test]
    fn moving_the_deadline_keeps_the_child_and_takes_no_sigterm_back() {
        let mut escalation = escalation(100, 5);
        escalation.rearm(at(200));
        assert_eq!((escalation.tick(at(150)), escalation.next_tick()), (None, Some(at(195))));
        assert!(escalation.tick(at(195)).is_some());
        escalation.rearm(at(300));
        assert_eq!(escalation.tick(at(200)), Some(ShutdownStep::Kill(ShutdownCause::Deadline)));
    }

    #[test]
    fn a_stop_has_its_grace_but_never_beyond_the_deadline() {
        let mut long = escalation(100, 5);
        assert_eq!(long.stop(at(50)), Some(ShutdownStep::Terminate(ShutdownCause::Stopped)));
        assert_eq!((long.stop(at(51)), long.tick(at(54))), (None, None));
        assert_eq!(long.tick(at(55)), Some(ShutdownStep::Kill(ShutdownCause::Stopped)));
        let mut short = escalation(100, 50);
        short.stop(at(50));
        short.rearm(at(60));
        assert_eq!(
            (short.next_tick(), short.tick(at(60))),
            (Some(at(60)), Some(ShutdownStep::Kill(ShutdownCause::Stopped)))
        );
    }

    #[test]
    fn a_stop_may_last_longer_than_the_deadline_allows_as_long_as_that_is_moved() {
        let mut escalation = escalation(100, 5).stop_grace(Duration::from_secs(300));
        assert_eq!(escalation.stop(at(50)), Some(ShutdownStep::Terminate(ShutdownCause::Stopped)));
        escalation.rearm(at(400));
        assert_eq!((escalation.tick(at(349)), escalation.next_tick()), (None, Some(at(350))));
        assert_eq!(escalation.tick(at(350)), Some(ShutdownStep::Kill(ShutdownCause::Stopped)));
    }

    #[test]
    fn a_kill_needs_no_grace_and_comes_once() {
        let mut escalation = escalation(100, 5);
        escalation.stop(at(1));
        assert_eq!(
            escalation.kill(ShutdownCause::Deadline),
            Some(ShutdownStep::Kill(ShutdownCause::Stopped))
        );
        assert_eq!(
            (escalation.kill(ShutdownCause::Stopped), escalation.stop(at(2)), escalation.tick(at(500))),
            (None, None, None)
        );
        let mut orphan = super::tests::escalation(100, 5);
        orphan.stop(at(1));
        assert_eq!(
            orphan.kill(ShutdownCause::RunnerGone),
            Some(ShutdownStep::Kill(ShutdownCause::RunnerGone))
        );
    }

    #[test]
    fn without_a_deadline_only_commands_end_it() {
        let mut escalation = ShutdownEscalation::new(Boottime::NEVER, Duration::from_secs(5));
        assert_eq!((escalation.next_tick(), escalation.tick(at(1_000_000))), (None, None));
        assert_eq!(escalation.stop(at(50)), Some(ShutdownStep::Terminate(ShutdownCause::Stopped)));
        assert_eq!(escalation.next_tick(), Some(at(55)));
    }
}
