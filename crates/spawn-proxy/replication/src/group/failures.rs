//! Attempts that fail. The other nodes show whether the node is at fault or the request, which then fails without
//! costing a node or holding up other writes (invariant 5).
//!
//! A refusal is reported twice. [`Step::refused`] decides whether it is the node's final response. If not, the log
//! records a failed attempt, and [`Step::failed`] decides whether the write is sent again.

use common::delivery::{DeliveryState, Evidence};

use super::Step;
use super::denials::is_denial;
use super::outcome::{self, Outcome};
use crate::event::{Decision, Effect};
use crate::finding::{Finding, Reason};
use crate::replica::{Failure, OpenCase, may_have_changed_data};
use crate::stay::Harm;

/// Attempts without a response after which a node gives up a write to which no node has responded.
const MAX_UNANSWERED: u32 = 2;
/// Attempts without a response after which a node gives up a write to which another node has responded. Giving up then
/// costs the node, or hides that only it has the write.
const MAX_UNANSWERED_ALONE: u32 = 10;
const PRECONDITION_FAILED: u16 = 412;
/// What the client of a write gets that no node has responded to.
const GIVEN_UP: u16 = 504;

impl Step<'_> {
    /// Returns `None` if the attempt has failed.
    pub(super) fn refused(
        &mut self,
        node: usize,
        sequence: u64,
        status: u16,
        client_waits: bool,
    ) -> Option<Decision> {
        let outcomes = self.outcomes(sequence);
        let refused = outcome::of_node(&outcomes, node).filter(Outcome::is_pending)?;
        if may_have_changed_data(status) {
            self.group.replicas[node].note_spare_attempt(sequence);
        }
        if is_denial(status) {
            return self.denied(sequence, status, &refused, &outcomes, client_waits);
        }
        // A later denial is another deploy, with a grace of its own.
        let writes = &mut self.group.replicas[node].writes;
        writes.denied_since.remove(&sequence);
        writes.doubts_denied_since = None;

        let decision = match self.settled_status(sequence, &outcomes) {
            Some(settled) => self.refused_after(settled, node, status),
            None => self.refused_first(node, sequence, status, &outcomes),
        };

        // The write is sent again, and the service may have stored it before it failed.
        if decision.is_none() && self.group.policy.has_primary && may_have_changed_data(status) {
            self.doubt(node, sequence);
        }
        decision
    }

    /// The status that the nodes which have yet to finish a write must match, once there is one.
    pub(super) fn settled_status(&self, sequence: u64, outcomes: &[Outcome]) -> Option<u16> {
        let of_absent_node = || self.absent_response(sequence).map(|(_, response)| response.status);
        let status = |reference: &Outcome| reference.status().unwrap_or(GIVEN_UP);
        outcome::reference(outcomes).map(status).or_else(of_absent_node)
    }

    /// A node refuses a write that another one has finished.
    fn refused_after(&mut self, settled: u16, node: usize, status: u16) -> Option<Decision> {
        // Each node has then tried it once, so whatever the failure has changed is changed on all.
        let fails_alike = settled >= 400 && (may_have_changed_data(status) || status == PRECONDITION_FAILED);
        if fails_alike && self.group.policy.has_primary {
            return Some(Decision::Final);
        }

        let writes = &mut self.group.replicas[node].writes;
        self.resumes |= !writes.is_failing;
        writes.is_failing = true;
        None
    }

    /// A node refuses a write that none has finished. In primary mode, a server error waits while the other nodes try:
    /// if one of them accepts the write, the node is at fault, and otherwise the request.
    fn refused_first(
        &mut self,
        node: usize,
        sequence: u64,
        status: u16,
        outcomes: &[Outcome],
    ) -> Option<Decision> {
        let is_being_tried_in_turn = status >= 500 || self.group.failures(sequence).next().is_some();
        if !self.group.policy.has_primary || !is_being_tried_in_turn {
            return None;
        }
        self.note_failure(node, sequence, Some(status));

        let group = &*self.group;
        let replica = &group.replicas[node];
        if replica.is_available() {
            let has_untried_node =
                outcomes.iter().any(|outcome| group.is_untried(self.now, sequence, outcome));
            let may_stand =
                group.policy.fails_writes && group.failures(sequence).any(Failure::may_have_changed_data);
            if !has_untried_node && !may_stand {
                return None;
            }
            let leads = group.leader(self.now, sequence, outcomes) == Some(node);
            return Some(if leads { Decision::Final } else { Decision::Wait });
        }

        // Maintenance has begun meanwhile. Only a failed health check says that the node was at fault.
        let is_only_resting = replica.observed.is_up && !replica.is_out_of_sync();
        let may_stand = group.policy.fails_writes && may_have_changed_data(status);
        let will_be_decided = replica.observed.in_maintenance || group.is_pending_at_primary(outcomes);
        (is_only_resting && may_stand && will_be_decided).then_some(Decision::Wait)
    }

    pub(super) fn unanswered(&mut self, node: usize, sequence: u64) {
        self.note_failure(node, sequence, None).unanswered += 1;
        self.doubt(node, sequence);
    }

    /// `status` is `None` for an attempt without a response.
    fn note_failure(&mut self, node: usize, sequence: u64, status: Option<u16>) -> &mut Failure {
        let failures = &mut self.group.replicas[node].writes.failures;
        self.resumes |= failures.get(&sequence).is_none_or(|known| known.status != status);

        let failure = failures.entry(sequence).or_insert(Failure::new(self.now));
        failure.status = status;
        failure
    }

    fn doubt(&mut self, node: usize, sequence: u64) {
        let Some(outcome) = self.outcome(node, sequence) else { return };
        let replica = &mut self.group.replicas[node];

        replica.note_spare_attempt(sequence);
        if replica.writes.doubts.insert(sequence) {
            tracing::warn!(
                node = %replica.id, sequence,
                "the node may have applied a write that it did not accept: its next response will be \
                 compared with another node's"
            );
            self.set_evidence(sequence, outcome, Evidence { in_doubt: true, ..outcome.evidence() });
            self.effects.push(Effect::Doubt);
        }
    }

    /// Returns `None` if the write is sent to the node again.
    pub(super) fn failed(&mut self, node: usize, sequence: u64, client_waits: bool) -> Option<Decision> {
        let outcomes = self.outcomes(sequence);
        let failed = outcome::of_node(&outcomes, node).filter(Outcome::is_pending)?;
        let Some(status) = failed.status() else {
            return self.has_dropped_too_often(node, sequence, &outcomes).then_some(Decision::GiveUp);
        };

        let is_open = self.settled_status(sequence, &outcomes).is_none();
        let may_fail = is_open && self.may_fail_write(&outcomes, client_waits);
        if self.group.policy.has_primary || is_denial(status) {
            let asks_for_rejection =
                if is_denial(status) { self.denial_rejects(status, client_waits) } else { may_fail };
            let may_be_applied =
                failed.evidence().in_doubt || self.may_another_have_applied(sequence, &outcomes, node);
            let ends_write = status == PRECONDITION_FAILED || asks_for_rejection && !may_be_applied;
            let decides = is_open && self.group.leader(self.now, sequence, &outcomes) == Some(node);
            return (ends_write && decides).then_some(Decision::Reject);
        }

        if may_fail && outcomes.iter().all(|outcome| self.allows_rejection(sequence, outcome, client_waits)) {
            return Some(Decision::Reject);
        }
        self.note_failure(node, sequence, Some(status));
        None
    }

    /// A request that crashes its handler would otherwise be sent for ever, and hold up all later writes.
    fn has_dropped_too_often(&self, node: usize, sequence: u64, outcomes: &[Outcome]) -> bool {
        let has_any_response = outcomes.iter().any(|outcome| outcome.status().is_some());
        let limit = if has_any_response { MAX_UNANSWERED_ALONE } else { MAX_UNANSWERED };
        let failure = self.group.failure(node, sequence);
        self.group.policy.fails_writes && failure.is_some_and(|failure| failure.unanswered >= limit)
    }

    /// A node that responds with 503 is not ready, whatever its health check says, and 429 says to wait. Such a write
    /// fails only while its client can be told, since a rejection would lose one that was accepted with 202.
    fn may_fail_write(&self, outcomes: &[Outcome], client_waits: bool) -> bool {
        let is_told_to_wait = outcomes.iter().any(|outcome| matches!(outcome.status(), Some(429 | 503)));
        self.group.policy.fails_writes && (client_waits || !is_told_to_wait)
    }

    /// Whether a node other than `refuser` may have applied the write or be at work on it. A read may then have shown the
    /// write, for example at a former primary that is out of sync by now. Even a final error may have used up an id.
    pub(super) fn may_another_have_applied(
        &self,
        sequence: u64,
        outcomes: &[Outcome],
        refuser: usize,
    ) -> bool {
        let may_have_it = |outcome: &Outcome| {
            let failure = self.group.failure(outcome.node, sequence);
            let is_at_work = outcome.in_flight && failure.is_none_or(Failure::may_have_changed_data);
            is_at_work || outcome.evidence().in_doubt || outcome.is_delivered()
        };

        let mut others = outcomes.iter().filter(|outcome| outcome.node != refuser);
        sequence <= self.group.newest_at_last_take_out || others.any(may_have_it)
    }

    /// In broadcast mode: whether the node has refused its first attempt, or is not waited for.
    fn allows_rejection(&self, sequence: u64, outcome: &Outcome, client_waits: bool) -> bool {
        let replica = &self.group.replicas[outcome.node];
        // While the client waits, an unavailable node is ignored: otherwise the write would block all later ones
        // until that node is back.
        let is_unavailable = !replica.is_present() || replica.observed.is_behind;
        let is_ignored =
            sequence > replica.observed.last || replica.is_out_of_sync() || client_waits && is_unavailable;

        let has_refused_first_attempt = outcome.progress.first_status != 0;
        let is_untouched = outcome.progress.attempts == 0;
        match outcome.progress.state {
            DeliveryState::Pending => {
                !outcome.in_flight && (has_refused_first_attempt || is_ignored && is_untouched)
            }
            DeliveryState::Delivered | DeliveryState::Dead => false,
            DeliveryState::Discarded | DeliveryState::Rejected => true,
        }
    }

    pub(super) fn gave_up(&mut self, node: usize, sequence: u64) {
        let outcomes = self.outcomes(sequence);
        let Some(mut dead_letter) = outcome::of_node(&outcomes, node) else { return };
        self.compare_with_absent_node(sequence, &dead_letter, None);

        // A write that crashes its handler must not keep this node from clients until all others have tried it. So
        // the first node to give up on it decides, as if the client had been told.
        let is_first = !outcomes.iter().any(|outcome| outcome.is_delivered() || outcome.is_told());
        let told = is_first && dead_letter.status().is_none() && !self.group.replicas[node].is_out_of_sync();

        dead_letter.progress.state = DeliveryState::Dead;
        self.set_evidence(sequence, dead_letter, Evidence { told, ..dead_letter.evidence() });
        self.judge(sequence);
        self.resumes = true;
    }

    /// No node will be sent the write again, so one that has it differs, and one that is at work on it may.
    pub(super) fn rejected(&mut self, sequence: u64) {
        self.resumes = true;

        for outcome in self.outcomes(sequence) {
            // In primary mode, a node that has refused keeps its attempt open until the write is decided.
            let has_refused =
                self.group.policy.has_primary && self.group.failure(outcome.node, sequence).is_some();
            let replica = &mut self.group.replicas[outcome.node];

            if outcome.in_flight && replica.is_judged() && !has_refused {
                replica.writes.open.insert(sequence, OpenCase::new(self.now, self.group.floor));
                self.set_evidence(sequence, outcome, Evidence { open: true, ..outcome.evidence() });
            } else if outcome.is_accepted() {
                self.take_out(
                    outcome.node,
                    Finding::new(Reason::Rejected, Some(sequence)),
                    Harm::RejectedWrite,
                );
            }
        }
    }

    /// Forgets the failures of writes that are finished, and sets the timer for those that wait for other nodes.
    pub(super) fn review_failures(&mut self, node: usize) {
        let mut failures = std::mem::take(&mut self.group.replicas[node].writes.failures);
        // The two limits of `Group::is_untried`.
        for failure in failures.values() {
            self.set_timer(failure.since + self.group.patience_with_lag());
            self.set_timer(failure.since + self.group.policy.write_timeout);
        }

        let replica = &mut self.group.replicas[node];
        failures.retain(|sequence, _| *sequence >= replica.observed.applied_before);
        replica.writes.failures = failures;
        replica.writes.denied_since.retain(|sequence, _| *sequence >= replica.observed.applied_before);
        if replica.writes.doubts.is_empty() {
            replica.writes.doubts_denied_since = None;
        }
    }
}
