//! Attempts that fail. The other nodes show whether the node is at fault or the request, which then fails without
//! costing a node or holding up other writes (invariant 5).
//!
//! A refusal is reported twice. [`Step::refused`] decides whether it is the node's final response. If not, the log
//! records a failed attempt, and [`Step::failed`] decides whether the write is sent again.

use super::Step;
use super::doubt::STILL_AT_WORK;
use super::outcome::{self, Outcome};
use crate::event::Decision;
use crate::finding::{Finding, Reason};
use crate::probe::may_show_loss;
use crate::replica::{Failure, is_denial, may_have_changed_data};

/// Attempts without a response after which a node gives up a write to which no node has responded.
const MAX_UNANSWERED: u32 = 2;
/// Attempts without a response after which a node gives up a write to which another node has responded. Giving up then
/// costs the node, or hides that only it has the write.
const MAX_UNANSWERED_ALONE: u32 = 10;
const PRECONDITION_FAILED: u16 = 412;
/// What the client of a write gets that no node has responded to.
const GIVEN_UP: u16 = 504;

/// One refusal of a write.
#[derive(Clone, Copy)]
pub(super) struct Refusal {
    pub(super) status: u16,
    pub(super) client_waits: bool,
    pub(super) is_repeatable: bool,
}

/// Whether a wrapper gives this response to every further attempt.
fn is_last_word(status: u16) -> bool {
    !matches!(status, PRECONDITION_FAILED | 429 | 503)
}

impl Step<'_> {
    /// Returns `None` if the attempt has failed.
    pub(super) fn refused(&mut self, node: usize, sequence: u64, refusal: Refusal) -> Option<Decision> {
        let status = refusal.status;
        let outcomes = self.outcomes(sequence);
        let refused = outcome::of_node(&outcomes, node).filter(Outcome::is_pending)?;

        if !is_denial(status) {
            // A later denial is another deploy, with a grace of its own.
            self.group.replicas[node].writes.denied_since.remove(&sequence);
        }

        let is_last_word = self.group.replicas[node].observed.is_wrapped && is_last_word(status);
        let decision = match self.settled_status(sequence, &outcomes) {
            Some(_) if is_last_word => Some(Decision::Final),
            _ if status == STILL_AT_WORK => self.conflicted(node, sequence, &outcomes),
            Some(settled) if is_denial(status) => self.denied_after(settled, sequence, status, &refused),
            Some(settled) => self.refused_after(settled, node, status),
            None if is_denial(status) && !self.group.policy.is_rejecting(status) => Some(Decision::Final),
            None if self.denial_rejects(node, sequence, status, refusal.client_waits) => None,
            None => self.refused_first(node, sequence, refusal, &outcomes),
        };

        if decision.is_none() {
            // The node may have lost the target of the write.
            self.group.audits.is_wanted |= may_show_loss(status);
            if may_have_changed_data(status) {
                self.doubt(node, sequence);
            }
        }
        decision
    }

    /// The status that the nodes which have yet to finish a write must match, once there is one.
    pub(super) fn settled_status(&self, sequence: u64, outcomes: &[Outcome]) -> Option<u16> {
        Some(self.reference(sequence, outcomes)?.response.status.unwrap_or(GIVEN_UP))
    }

    /// A node refuses a write that another one has finished.
    fn refused_after(&mut self, settled: u16, node: usize, status: u16) -> Option<Decision> {
        // Each node has then tried it once, so whatever the failure has changed is changed on all.
        let fails_alike = settled >= 400 && (may_have_changed_data(status) || status == PRECONDITION_FAILED);
        if fails_alike {
            return Some(Decision::Final);
        }

        let writes = &mut self.group.replicas[node].writes;
        self.resumes |= !writes.is_failing;
        writes.is_failing = true;
        None
    }

    /// A node refuses a write that none has finished. A server error waits while the other nodes try: if one of them
    /// accepts the write, the node is at fault, and otherwise the request.
    fn refused_first(
        &mut self,
        node: usize,
        sequence: u64,
        refusal: Refusal,
        outcomes: &[Outcome],
    ) -> Option<Decision> {
        let status = refusal.status;
        let is_tried_in_turn =
            status >= 500 || is_denial(status) || self.group.failures(sequence).next().is_some();
        if !is_tried_in_turn {
            return None;
        }
        self.note_failure(node, sequence, Some(status));

        let group = &*self.group;
        let replica = &group.replicas[node];
        let is_retried = !group.policy.fails_writes && refusal.is_repeatable && !is_denial(status);

        if group.serves(node) {
            let has_untried_node =
                outcomes.iter().any(|outcome| group.is_untried(self.now, sequence, outcome));
            let may_stand = !is_retried && group.failures(sequence).any(Failure::may_stand);
            if !has_untried_node && !may_stand {
                return None;
            }
            if group.leader(self.now, sequence, outcomes) != Some(node) {
                return Some(Decision::Wait);
            }
            return if is_denial(status) { self.denied_first(node, sequence) } else { Some(Decision::Final) };
        }

        // Maintenance has begun meanwhile. Only a failed health check says that the node was at fault.
        let is_only_resting = replica.observed.is_up && !replica.is_out_of_sync();
        let may_stand = !is_retried && may_have_changed_data(status);
        (is_only_resting && may_stand && group.leader(self.now, sequence, outcomes).is_some())
            .then_some(Decision::Wait)
    }

    pub(super) fn unanswered(&mut self, node: usize, sequence: u64) {
        self.note_failure(node, sequence, None).unanswered += 1;
        self.doubt(node, sequence);
    }

    /// `status` is `None` for an attempt without a response.
    pub(super) fn note_failure(&mut self, node: usize, sequence: u64, status: Option<u16>) -> &mut Failure {
        let failures = &mut self.group.replicas[node].writes.failures;
        self.resumes |= failures.get(&sequence).is_none_or(|known| known.status != status);

        let failure = failures.entry(sequence).or_insert(Failure::new(self.now));
        failure.status = status;
        failure
    }

    /// Returns `None` if the write stays pending at the node.
    pub(super) fn failed(&mut self, node: usize, sequence: u64, client_waits: bool) -> Option<Decision> {
        let outcomes = self.outcomes(sequence);
        let failed = outcome::of_node(&outcomes, node).filter(Outcome::is_pending)?;
        let Some(status) = failed.status() else {
            return self.has_dropped_too_often(node, sequence, &outcomes).then_some(Decision::GiveUp);
        };

        let ends_write = if is_denial(status) {
            self.denial_rejects(node, sequence, status, client_waits)
        } else {
            status == PRECONDITION_FAILED || self.refusal_rejects(sequence, &outcomes, client_waits)
        };
        let leads = self.reference(sequence, &outcomes).is_none()
            && self.group.leader(self.now, sequence, &outcomes) == Some(node);
        if !ends_write || !leads {
            return None;
        }

        self.group.has_rejected_denial |= is_denial(status);

        // Before the log has the rejection, after which a crash would hide who was in doubt.
        self.take_out_those_with_rejected_write(sequence);
        Some(Decision::Reject)
    }

    /// A request that crashes its handler would otherwise be sent for ever, and hold up all later writes.
    fn has_dropped_too_often(&self, node: usize, sequence: u64, outcomes: &[Outcome]) -> bool {
        // A wrapper stops a service that drops a write, and still has the response if only the network has.
        if self.group.replicas[node].observed.is_wrapped {
            return false;
        }

        let has_any_response = outcomes.iter().any(|outcome| outcome.status().is_some());
        let limit = if has_any_response { MAX_UNANSWERED_ALONE } else { MAX_UNANSWERED };
        let failure = self.group.failure(node, sequence);
        self.group.policy.fails_writes && failure.is_some_and(|failure| failure.unanswered >= limit)
    }

    /// A node that responds with 503 is not ready, whatever its health check says, and 429 says to wait. Such a write
    /// fails only while its client can be told, since a rejection would lose one that was accepted with 202.
    fn refusal_rejects(&self, sequence: u64, outcomes: &[Outcome], client_waits: bool) -> bool {
        self.group.policy.fails_writes && client_waits && !self.may_be_applied(sequence, outcomes)
    }

    /// Whether any node may have applied the write, also one that has left the list and may return. A read may then show
    /// it, and even an error may have used up an id.
    pub(super) fn may_be_applied(&self, sequence: u64, outcomes: &[Outcome]) -> bool {
        outcomes.iter().any(|outcome| self.may_have_applied(sequence, outcome))
            || self.ledger.is_doubted_by_ended_queue(sequence)
    }

    /// An attempt also stays in flight while its refusal is being decided on.
    fn may_have_applied(&self, sequence: u64, outcome: &Outcome) -> bool {
        let failure = self.group.failure(outcome.node, sequence);
        let is_at_work = outcome.in_flight && failure.is_none_or(Failure::may_have_changed_data);

        is_at_work || outcome.evidence().in_doubt || outcome.is_delivered()
    }

    /// No node will be sent the write again, so one that may have it differs.
    pub(super) fn take_out_those_with_rejected_write(&mut self, sequence: u64) {
        self.resumes = true;

        for outcome in self.outcomes(sequence) {
            if self.may_have_applied(sequence, &outcome) {
                self.take_out_for_rejected_write(outcome.node, sequence);
            }
        }
    }

    pub(super) fn take_out_for_rejected_write(&mut self, node: usize, sequence: u64) {
        self.take_out(node, Finding::new(Reason::Rejected, Some(sequence)));
    }

    /// Forgets the failures of writes that are finished, and sets the timer for those that wait for other nodes.
    pub(super) fn review_failures(&mut self, node: usize) {
        let mut failures = std::mem::take(&mut self.group.replicas[node].writes.failures);
        // The two limits of `Group::is_untried`.
        for failure in failures.values() {
            self.set_timer(failure.since + self.group.patience_with_lag());
            self.set_timer(failure.since + self.group.policy.write_timeout);
        }

        // A refusal that waits for the other nodes is still in flight when they reject the write.
        let applied_before = self.group.replicas[node].observed.applied_before;
        let is_in_flight =
            |sequence: u64| self.outcome(node, sequence).is_some_and(|outcome| outcome.in_flight);
        failures.retain(|sequence, _| *sequence >= applied_before || is_in_flight(*sequence));

        let replica = &mut self.group.replicas[node];
        replica.writes.failures = failures;
        replica.writes.denied_since.retain(|sequence, _| *sequence >= replica.observed.applied_before);
    }
}
