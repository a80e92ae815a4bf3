//! Responses of nodes that have left the list. They take no part in a case, but a node that catches up alone must still
//! match what their clients were told.

use common::delivery::{DeliveryState, Evidence, Progress};
use common::node::NodeId;

use super::Step;
use super::outcome::{self, Outcome};
use crate::event::Answer;
use crate::finding::{Finding, Reason};
use crate::fingerprint::Fingerprint;
use crate::stay::Harm;

impl Step<'_> {
    pub(super) fn absent_response(&self, sequence: u64) -> Option<(NodeId, Progress)> {
        // Most calls end here, without a look at the log.
        if sequence > self.group.newest_at_last_change {
            return None;
        }
        self.ledger.response_of_absent_node(sequence).or_else(|| self.response_of_moving_node(sequence))
    }

    /// While a node gets another address, it has a queue but is no replica.
    fn response_of_moving_node(&self, sequence: u64) -> Option<(NodeId, Progress)> {
        let mut response = None;
        self.ledger.outcomes(sequence, &mut |id, progress, _| {
            let has_voted = progress.state == DeliveryState::Delivered && progress.evidence.votes;
            if has_voted && self.group.find(id).is_none() {
                response = Some((id.clone(), progress));
            }
        });
        response
    }

    /// At a start, reads wait for what absent nodes have shown to clients.
    pub(super) fn raise_floor_to_absent_nodes(&mut self, newest: u64) {
        let mut unfinished = self.group.floor + 1..=newest;
        if let Some(shown) = unfinished.rfind(|sequence| self.absent_response(*sequence).is_some()) {
            self.raise_floor(shown);
        }
    }

    /// A node has ended a write with this response, or else as a dead letter.
    pub(super) fn compare_with_absent_node(
        &mut self,
        sequence: u64,
        own: &Outcome,
        response: Option<Response>,
    ) {
        // Even a primary's error stands: an absent node cannot be taken out, and would return without the write.
        let stands = |(_, theirs): &(NodeId, Progress)| theirs.status < 400 || self.group.policy.has_primary;
        let Some((other, theirs)) = self.absent_response(sequence).filter(stands) else { return };
        if self.group.replicas[own.node].is_out_of_sync() || self.has_listed_reference(sequence, own.node) {
            return;
        }
        let Some(reason) = difference(response, own.evidence(), &theirs, self.group.policy.has_primary)
        else {
            return;
        };

        let record = self.ledger.stored(&other).record;
        if record.out_of_sync.is_some() || record.holdings.is_newcomer() {
            return;
        }

        let reference = Fingerprint(theirs.evidence.fingerprint);
        let finding = Finding {
            status: response.map(|response| response.status),
            other: Some((other.to_string(), theirs.status)),
            is_counter_lower: response
                .and_then(|response| response.fingerprint.is_counter_lower_than(reference)),
            ..Finding::new(reason, Some(sequence))
        };
        let harm = match self.harm_of(own.node, &finding, reference) {
            Harm::WrongData => Harm::WrongDataBesideAbsentNode,
            harm => harm,
        };
        self.take_out(own.node, finding, harm);
    }

    /// Whether an ordinary case can judge the node, by another one in the list.
    fn has_listed_reference(&self, sequence: u64, judged: usize) -> bool {
        let mut others = self.outcomes(sequence);
        others.retain(|other| other.node != judged && self.group.replicas[other.node].was_right_at(sequence));
        outcome::reference(&others).is_some()
    }
}

/// What is compared of a response, whether it has just come or still waits for its verdict.
#[derive(Clone, Copy)]
pub(super) struct Response {
    status: u16,
    fingerprint: Fingerprint,
    is_broken: bool,
}

impl Response {
    pub(super) fn of_answer(answer: &Answer<'_>) -> Self {
        Self { status: answer.status, fingerprint: answer.fingerprint, is_broken: answer.broken }
    }

    pub(super) fn of_outcome(outcome: &Outcome) -> Self {
        let Evidence { fingerprint, broken, .. } = outcome.evidence();
        Self { status: outcome.progress.status, fingerprint: Fingerprint(fingerprint), is_broken: broken }
    }
}

/// How a node's end of a write differs from the response of an absent one.
fn difference(
    response: Option<Response>,
    evidence: Evidence,
    theirs: &Progress,
    has_primary: bool,
) -> Option<Reason> {
    if theirs.status >= 400 {
        return response.is_some_and(|response| response.status < 400).then_some(Reason::Status);
    }

    let Some(response) = response else { return Some(Reason::DeadLetter) };
    let is_repeat = evidence.in_doubt || evidence.resent;
    if is_repeat && response.fingerprint.is_idempotent() {
        return None;
    }
    if response.status >= 400 {
        return Some(Reason::Status);
    }

    // Without a primary, only a third node could show that the service generates its ids.
    let are_comparable = !response.is_broken && (has_primary || response.fingerprint.has_counters());
    let has_other_ids =
        response.fingerprint.same_ids(Fingerprint(theirs.evidence.fingerprint)) == Some(false);
    (are_comparable && has_other_ids).then_some(if is_repeat { Reason::Repeated } else { Reason::Ids })
}
