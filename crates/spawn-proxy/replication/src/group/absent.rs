//! Responses of nodes that have left the list. They take no part in a case, but a node that catches up alone must still
//! match what their clients were told.

use common::delivery::{Evidence, Progress};
use common::node::NodeId;

use super::Step;
use super::outcome::{self, Outcome};
use crate::event::Answer;
use crate::finding::{Finding, Reason};
use crate::fingerprint::Fingerprint;

impl Step<'_> {
    pub(super) fn absent_response(&self, sequence: u64) -> Option<(NodeId, Progress)> {
        // Most calls end here, without a look at the log.
        if sequence > self.group.newest_at_last_change {
            return None;
        }
        self.ledger.response_of_absent_node(sequence)
    }

    /// At a start, reads wait for what absent nodes have shown to clients.
    pub(super) fn raise_floor_to_absent_nodes(&mut self, newest: u64) {
        let mut unfinished = self.group.floor + 1..=newest;
        if let Some(shown) = unfinished.rfind(|sequence| self.absent_response(*sequence).is_some()) {
            self.raise_floor(shown);
        }
    }

    /// A node has ended a write with this answer, or else as a dead letter. `own` is its outcome before that.
    pub(super) fn compare_with_absent_node(
        &mut self,
        sequence: u64,
        own: &Outcome,
        answer: Option<&Answer<'_>>,
        outcomes: &[Outcome],
    ) {
        if outcome::reference(outcomes).is_some() || self.group.replicas[own.node].is_out_of_sync() {
            return;
        }
        let Some((other, accepted)) =
            self.absent_response(sequence).filter(|(_, response)| response.status < 400)
        else {
            return;
        };
        let Some(reason) = difference(answer, own.evidence(), &accepted, self.group.policy.has_primary)
        else {
            return;
        };

        let record = self.ledger.stored(&other).record;
        if record.out_of_sync.is_some() || record.holdings.is_newcomer() {
            return;
        }

        let status = answer.map(|answer| answer.status);
        let other = Some((other.to_string(), accepted.status));
        let finding = Finding { status, other, ..Finding::new(reason, Some(sequence)) };
        if reason == Reason::Repeated {
            self.take_out_unless_last_up(own.node, finding);
        } else {
            self.take_out_even_if_last(own.node, finding);
        }
    }
}

/// How a node's end of a write differs from that of one that accepted it.
fn difference(
    answer: Option<&Answer<'_>>,
    evidence: Evidence,
    accepted: &Progress,
    has_primary: bool,
) -> Option<Reason> {
    let Some(answer) = answer else { return Some(Reason::DeadLetter) };
    let is_repeat = evidence.in_doubt || evidence.resent;
    if is_repeat && answer.fingerprint.is_idempotent() {
        return None;
    }
    if !answer.is_accepted() {
        return Some(Reason::Status);
    }

    // Without a primary, only a third node could show that the service generates its ids.
    let are_comparable = !answer.broken && (has_primary || answer.fingerprint.has_counters());
    let has_other_ids =
        answer.fingerprint.same_ids(Fingerprint(accepted.evidence.fingerprint)) == Some(false);
    (are_comparable && has_other_ids).then_some(if is_repeat { Reason::Repeated } else { Reason::Ids })
}
