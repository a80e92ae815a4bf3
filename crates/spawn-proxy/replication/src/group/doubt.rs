//! Writes that a node may or may not have applied.
//!
//! One that does no harm twice is simply sent again. Any other never is to a node that serves, or whose copy may be the
//! last good one (invariant 6). What happens instead depends on the other nodes:
//!
//! | the write | the node in doubt |
//! | --- | --- |
//! | Another node has responded to it. | It stops serving, and gets a repeat as a test while a node with the write serves. |
//! | It has failed at another node. | The write becomes a dead letter. The node stays in sync if both were seen to fail. |
//! | Another node has yet to try it. | It waits for that node. |
//! | No other node can try it. | It serves as it is. No client was told of the write, which becomes a dead letter. |

use common::delivery::Evidence;

use super::outcome::{self, Outcome};
use super::reference::Reference;
use super::{Group, Step};
use crate::event::{Decision, Delivery, Effect};

/// With this status, a service that remembers idempotency keys says that it is still at work on the first attempt.
pub(super) const STILL_AT_WORK: u16 = 409;

impl Group {
    /// Whether the node may have applied this pending write already.
    pub fn is_in_doubt(&self, delivery: Delivery<'_>) -> bool {
        let replica = self.find(delivery.node).map(|node| &self.replicas[node]);
        replica.is_some_and(|replica| replica.writes.doubts.contains(&delivery.sequence))
    }

    /// Whether a node in doubt may get a write again that does harm twice.
    pub(super) fn may_test(
        &self,
        node: usize,
        sequence: u64,
        reference: &Reference,
        outcomes: &[Outcome],
    ) -> bool {
        // A clone has no outcome for the writes that it was copied with.
        let has_finished = |other| outcome::of_node(outcomes, other).is_none_or(|own| !own.is_pending());
        let has_good_copy = self.nodes().any(|other| self.serves(other) && has_finished(other));

        has_good_copy && !reference.response.has_failed() && !self.is_accepted_as_it_is(node, sequence)
    }

    /// Whether an operator has declared the node in sync while it was in doubt about this write.
    fn is_accepted_as_it_is(&self, node: usize, sequence: u64) -> bool {
        sequence < self.replicas[node].record.since
    }
}

impl Step<'_> {
    pub(super) fn doubt(&mut self, node: usize, sequence: u64) {
        let Some(outcome) = self.outcome(node, sequence) else { return };
        if outcome.is_rejected() {
            return self.take_out_for_rejected_write(node, sequence);
        }

        let replica = &mut self.group.replicas[node];
        if replica.writes.doubts.insert(sequence) {
            // A wrapper will tell.
            if !replica.observed.is_wrapped {
                tracing::warn!(node = %replica.id, sequence, "the node may have applied a write that it did not accept");
            }
            self.set_evidence(sequence, outcome, Evidence { in_doubt: true, ..outcome.evidence() });
            self.effects.push(Effect::Doubt);
            self.resumes = true;
        }
    }

    /// Returns `None` while the node has to wait for another one.
    pub(super) fn repeat_withheld(&mut self, node: usize, sequence: u64) -> Option<Decision> {
        let outcomes = self.outcomes(sequence);
        let own = outcome::of_node(&outcomes, node).filter(Outcome::is_pending)?;

        let stays_as_it_is = match self.reference(sequence, &outcomes) {
            Some(reference) => {
                reference.response.has_failed() || self.group.is_accepted_as_it_is(node, sequence)
            }
            None => self.group.may_lead(self.now, node, sequence, &outcomes, self.ledger),
        };
        if !stays_as_it_is {
            return None;
        }

        // A request that kills its handler reaches every node once (invariant 5). After a crash of the proxy, nothing says
        // which nodes a write has reached.
        let was_seen_to_fail = own.status().is_some() || self.group.failure(node, sequence).is_some();
        self.set_evidence(sequence, own, Evidence { broken: !was_seen_to_fail, ..own.evidence() });
        self.gave_up(node, sequence);
        Some(Decision::GiveUp)
    }

    /// A repeat has got [`STILL_AT_WORK`]. Returns `None` if it is sent again, so that no later write overtakes the first
    /// attempt. The status may also be the service's last word, so that ends when the first attempt has had its time.
    pub(super) fn conflicted(
        &mut self,
        node: usize,
        sequence: u64,
        outcomes: &[Outcome],
    ) -> Option<Decision> {
        let is_expected = self.settled_status(sequence, outcomes) == Some(STILL_AT_WORK);
        let since = self.note_failure(node, sequence, Some(STILL_AT_WORK)).since;
        let is_overdue = self.now >= since + self.group.policy.write_timeout;

        (is_expected || is_overdue).then_some(Decision::Final)
    }

    /// Forgets the doubts about writes that have ended without a response, and notes whether one of the rest is decided.
    pub(super) fn review_doubts(&mut self, node: usize) {
        while let Some(&first) = self.group.replicas[node].writes.doubts.first()
            && !self.outcome(node, first).is_some_and(|outcome| outcome.is_pending() || outcome.in_flight)
        {
            self.group.replicas[node].writes.doubts.remove(&first);
        }

        let is_decided = |sequence: &u64| self.reference(*sequence, &self.outcomes(*sequence)).is_some();
        let has_decided = self.group.replicas[node].writes.doubts.range(..=self.group.floor).any(is_decided);
        self.group.replicas[node].writes.doubts_decided_write = has_decided;
    }
}
