//! What a runner does from the moment that it acquires the lease until it no longer holds it.
//!
//! The state machine does not signal the child itself. It gives the deadlines to a guard with [`Command::Arm`], and
//! the guard keeps them even if the runner hangs. Three rules keep this child from overlapping with the next holder's:
//!
//! 1. The guard is armed before the child starts, and no order lets the child live past the lease's deadline.
//! 2. Only a renewal that is confirmed before the deadline moves it.
//! 3. The lease is released only after the child is dead.

use std::time::Duration;

use super::Lease;
use crate::lease::events::{Command, End};
use crate::lease::phase::{AfterRelease, LeaseGrant, LeasePhase, NEVER};
use crate::lease::rules::View;

impl Lease {
    /// Leaves a phase whose time is over at `now`.
    pub(super) fn apply_deadlines(&mut self, now: Duration) {
        let timing = &self.terms.timing;

        match &self.phase {
            LeasePhase::Held(grant) if now >= grant.stop_at(timing) => self.stop_unrenewed(grant.clone()),
            // The others can take the lease without a release by now, so there is no point in trying further.
            LeasePhase::Releasing { grant, .. } if now >= grant.expires_at(timing) => {
                self.finish_release(now);
            }
            LeasePhase::BackingOff { until } if now >= *until => self.contend_again(now),
            _ => {}
        }

        // This comes second, because a runner that was suspended can pass both of its deadlines in one step.
        self.stop_renewing_past_deadline(now);
    }

    /// Stops the child because no renewal has succeeded in time.
    fn stop_unrenewed(&mut self, grant: LeaseGrant) {
        let stop_at = grant.stop_at(&self.terms.timing);
        let kill_at = grant.deadline(&self.terms.timing);

        let after = AfterRelease::CONTEND_AT_ONCE;
        self.phase = LeasePhase::Stopping { grant, kill_at, is_lost: false, after };

        // The guard should have these deadlines already. They are sent again in case they were lost.
        self.commands.push(Command::Arm { stop_at, kill_at });
    }

    /// In a store that has lost a newer lease, a renewal would restore this expired one.
    fn stop_renewing_past_deadline(&mut self, now: Duration) {
        if let LeasePhase::Stopping { grant, .. } = &mut self.phase
            && grant.is_past_deadline(now, &self.terms.timing)
        {
            grant.renew_at = NEVER;
        }
    }

    /// Handles the store's grant of the lease: starts the child, or gives the lease back unused.
    pub(super) fn on_acquired(&mut self, now: Duration, grant: LeaseGrant) {
        self.observed = None;
        self.unclaimed_lease = None;
        self.raise_token_floor(grant.token);

        match self.phase {
            // The response took so long that the child would have to stop at once.
            LeasePhase::Waiting if now >= grant.stop_at(&self.terms.timing) => {
                self.phase = LeasePhase::Releasing { grant, after: AfterRelease::CONTEND_AT_ONCE };
            }
            LeasePhase::Waiting => self.start_child(grant),
            LeasePhase::Cancelling => self.phase = LeasePhase::Releasing { grant, after: AfterRelease::End },
            _ => {}
        }
    }

    fn start_child(&mut self, grant: LeaseGrant) {
        let stop_at = grant.stop_at(&self.terms.timing);
        let kill_at = grant.deadline(&self.terms.timing);

        // The guard is armed first, so that there is no moment at which the child runs without a deadline.
        self.commands.push(Command::Arm { stop_at, kill_at });
        self.commands.push(Command::Start { token: grant.token });

        self.last_held_token = grant.token;
        self.has_started_child = true;
        self.phase = LeasePhase::Held(grant);
    }

    /// Handles the confirmation of a renewal that was sent at `sent`.
    pub(super) fn on_renewed(&mut self, now: Duration, sent: Duration, end_us: u64) {
        let timing = &self.terms.timing;

        match &mut self.phase {
            // The confirmation is too late to prove that nobody else has held the lease. Releasing it could then let a
            // third runner start beside that holder.
            LeasePhase::Stopping { grant, is_lost, .. } if grant.is_past_deadline(now, timing) => {
                *is_lost = true;
            }
            LeasePhase::Releasing { grant, .. } if grant.is_past_deadline(now, timing) => {
                self.finish_release(now);
            }

            LeasePhase::Held(grant) => {
                grant.extend(end_us, sent, timing);

                let stop_at = grant.stop_at(timing);
                let kill_at = grant.deadline(timing);
                self.commands.push(Command::Arm { stop_at, kill_at });
            }
            // A renewal does not undo SIGTERM. It only lets the child use more of its grace period.
            LeasePhase::Stopping { grant, kill_at: grace_end, .. } => {
                grant.extend(end_us, sent, timing);

                let kill_at = grant.deadline(timing).min(*grace_end);
                self.commands.push(Command::Arm { stop_at: now, kill_at });
            }
            // The child died while the renewal was pending. The lease lasts longer, so a release has more time.
            LeasePhase::Releasing { grant, .. } => grant.sent = sent,
            _ => {}
        }
    }

    /// Handles the store's report that this runner does not hold the lease. Another child may be running already, so
    /// this one is killed without a grace period.
    pub(super) fn on_lease_lost(&mut self, now: Duration, view: &View) {
        self.raise_token_floor(view.token);

        let kill_now = Command::Arm { stop_at: now, kill_at: now };
        match &mut self.phase {
            LeasePhase::Held(grant) => {
                let grant = grant.clone();
                let after = AfterRelease::CONTEND_AT_ONCE;
                self.phase = LeasePhase::Stopping { grant, kill_at: now, is_lost: true, after };
                self.commands.push(kill_now);
            }
            LeasePhase::Stopping { kill_at, is_lost, .. } => {
                *kill_at = now.min(*kill_at);
                *is_lost = true;
                self.commands.push(kill_now);
            }
            LeasePhase::Releasing { .. } => self.finish_release(now),
            _ => {}
        }
    }

    /// Handles the caller's request to give up the lease, and then to contend again or to end.
    pub(super) fn give_up(&mut self, now: Duration, after: AfterRelease) {
        let is_final = after == AfterRelease::End;

        match &mut self.phase {
            LeasePhase::Held(grant) => {
                let grant = grant.clone();
                self.stop_on_request(now, grant, after);
            }
            // The latest request counts, except that nothing takes back a request to end.
            LeasePhase::Stopping { after: planned, .. } | LeasePhase::Releasing { after: planned, .. }
                if *planned != AfterRelease::End =>
            {
                *planned = after;
            }
            LeasePhase::Waiting if is_final && self.connection.has_pending_request() => {
                self.phase = LeasePhase::Cancelling;
            }
            LeasePhase::Waiting | LeasePhase::BackingOff { .. } if is_final => self.end(End::Stopped),
            _ => {}
        }
    }

    /// Stops the child with the grace period of a requested stop. That may end after the lease's deadline, so the
    /// guard gets the earlier of the two, and each renewal moves it closer to the end of the grace period.
    fn stop_on_request(&mut self, now: Duration, grant: LeaseGrant, after: AfterRelease) {
        let grace_end = now + self.stop_grace;
        let kill_at = grant.deadline(&self.terms.timing).min(grace_end);

        self.phase = LeasePhase::Stopping { grant, kill_at: grace_end, is_lost: false, after };
        self.commands.push(Command::Arm { stop_at: now, kill_at });
    }

    /// Handles the caller's report that the child and its descendants are dead, which makes a release safe.
    pub(super) fn on_child_dead(&mut self, now: Duration) {
        let LeasePhase::Stopping { ref grant, is_lost, after, .. } = self.phase else { return };
        self.phase = LeasePhase::Releasing { grant: grant.clone(), after };

        // A lost lease is not this runner's to release, so it moves on before a request is sent.
        if is_lost {
            self.finish_release(now);
        }
    }

    /// Moves on from a lease that is released, lost or expired.
    pub(super) fn finish_release(&mut self, now: Duration) {
        let LeasePhase::Releasing { after, .. } = self.phase else { return };

        match after {
            AfterRelease::End => self.end(End::Stopped),
            AfterRelease::Contend { .. } if self.has_had_its_only_run() => self.end(End::Stopped),
            AfterRelease::Contend { pause } if pause.is_zero() => self.contend_again(now),
            AfterRelease::Contend { pause } => self.phase = LeasePhase::BackingOff { until: now + pause },
        }
    }
}
