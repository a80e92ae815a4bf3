//! A node that has the only copy of an acknowledged write. Other nodes can count as in sync without that write, because
//! their verdict or their response is yet to come.

use super::Group;
use super::outcome::{self, Outcome, Outcomes};
use crate::event::{Delivery, Ledger};
use crate::verdict::Vote;

impl Group {
    /// Whether a write that keeps failing may become a dead letter of the node.
    ///
    /// In the orders other than `global`, another node can acknowledge this write while this node acknowledges one that
    /// the others refuse. Only this node can then still get both, so a dead letter would leave none that may serve.
    pub fn may_give_up(&self, delivery: Delivery<'_>, ledger: &dyn Ledger) -> bool {
        let Some(node) = self.find(delivery.node) else { return true };
        if self.policy.is_one_order || self.replicas[node].is_out_of_sync() {
            return true;
        }

        let outcomes_of = |sequence| self.outcomes(sequence, ledger);
        let is_acknowledged = outcomes_of(delivery.sequence).iter().any(has_acknowledged);
        !(is_acknowledged && self.has_only_copy_of_a_write(node, outcomes_of))
    }

    pub(super) fn has_only_copy_of_a_write(
        &self,
        node: usize,
        outcomes_of: impl Fn(u64) -> Outcomes,
    ) -> bool {
        let mut contested = self.replicas.iter().flat_map(|replica| {
            let decided = replica.record.out_of_sync.as_ref().and_then(|out| out.finding.sequence);
            replica.writes.open.keys().copied().chain(decided)
        });
        contested.any(|sequence| self.has_only_copy_of(node, sequence, &outcomes_of(sequence)))
    }

    /// Whether the node has acknowledged the write, another one has refused it, and none in sync has stored it.
    fn has_only_copy_of(&self, node: usize, sequence: u64, outcomes: &[Outcome]) -> bool {
        let Some(own) = outcome::of_node(outcomes, node).filter(has_acknowledged) else { return false };

        let vote = |outcome: &Outcome| Vote::of_answer(outcome.progress.status, outcome.evidence());
        let has_refused = |outcome: &Outcome| outcome.is_delivered() && vote(outcome).refuses(&vote(&own));
        let has_stored = |other: usize| match outcome::of_node(outcomes, other) {
            Some(outcome) => outcome.is_delivered() && !has_refused(&outcome),
            // It has joined since, as a clone or empty.
            None => self.replicas[other].record.holdings.include(sequence),
        };
        let has_another_copy =
            |other: usize| other != node && !self.replicas[other].is_out_of_sync() && has_stored(other);

        outcomes.iter().any(has_refused) && !self.nodes().any(has_another_copy)
    }
}

fn has_acknowledged(outcome: &Outcome) -> bool {
    outcome.is_told() && outcome.is_accepted()
}
