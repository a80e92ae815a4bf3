//! Finds the response that all nodes must match: that of the node which has led the write (invariant 1).

use common::delivery::{DeliveryState, Progress};
use common::node::NodeId;

use super::Group;
use super::outcome::{self, Outcome};
use crate::event::Ledger;
use crate::verdict::Response;

#[derive(Debug, Clone)]
pub(super) struct Reference {
    pub(super) id: NodeId,
    /// `None` if the queue of that node has ended since.
    pub(super) node: Option<usize>,
    pub(super) response: Response,
    /// A second node has ended the write in the same way.
    pub(super) is_confirmed: bool,
}

/// Whether it is the reference, or has agreed with it and can take its place.
pub(super) fn has_vote(progress: &Progress) -> bool {
    let evidence = progress.evidence;
    match progress.state {
        // The first releases stored no evidence, and neither is there any for a delivery whose record Redis has lost.
        DeliveryState::Delivered => evidence.votes || evidence.told || evidence.fingerprint == 0,
        DeliveryState::Dead => evidence.votes || evidence.told,
        DeliveryState::Pending | DeliveryState::Discarded | DeliveryState::Rejected => false,
    }
}

impl Group {
    /// `None` until the write is decided.
    pub(super) fn reference(
        &self,
        sequence: u64,
        outcomes: &[Outcome],
        ledger: &dyn Ledger,
    ) -> Option<Reference> {
        let voters = || outcomes.iter().filter(|outcome| has_vote(&outcome.progress));
        let listed = voters().max_by_key(|outcome| outcome.evidence().told);
        let unlisted = self.unlisted_response(sequence, ledger);

        let Some(listed) = listed else {
            let (id, progress) = unlisted?;
            return Some(Reference { id, node: None, response: Response::of(progress), is_confirmed: false });
        };
        Some(Reference {
            id: self.replicas[listed.node].id.clone(),
            node: Some(listed.node),
            response: Response::of(listed.progress),
            is_confirmed: voters().count() > 1 || unlisted.is_some(),
        })
    }

    /// The response of a node that has left the list or been overwritten since. What its client was told still stands.
    fn unlisted_response(&self, sequence: u64, ledger: &dyn Ledger) -> Option<(NodeId, Progress)> {
        // Most calls end here, without a look at the log.
        if sequence > self.newest_at_last_change {
            return None;
        }

        // While a node gets another address, it has a queue but is no replica.
        let mut of_moving_node = None;
        ledger.outcomes(sequence, &mut |id, progress, _| {
            if has_vote(&progress) && self.find(id).is_none() {
                of_moving_node = Some((id.clone(), progress));
            }
        });
        of_moving_node.or_else(|| ledger.response_of_ended_queue(sequence))
    }

    /// Whether some node has given clients its ids for this write, so that the others must learn from those.
    pub fn is_accepted(&self, sequence: u64, ledger: &dyn Ledger) -> bool {
        let reference = self.reference(sequence, &self.outcomes(sequence, ledger), ledger);
        reference.is_some_and(|reference| reference.response.is_accepted())
    }

    /// Whether an active node has yet to finish a write to which another one has responded.
    pub fn lacks_decided_write(&self, id: &NodeId, ledger: &dyn Ledger) -> bool {
        self.find(id).is_some_and(|node| self.references_to_match(node, ledger).next().is_some())
    }

    /// The decided writes that this node has yet to finish, with their references, oldest first.
    pub(super) fn references_to_match(
        &self,
        node: usize,
        ledger: &dyn Ledger,
    ) -> impl Iterator<Item = (u64, Reference)> {
        let replica = &self.replicas[node];
        let newest = replica.writes.newest_answered_elsewhere.min(replica.observed.last);

        (ledger.cursor(&replica.id)..=newest).filter_map(move |sequence| {
            let outcomes = self.outcomes(sequence, ledger);
            outcome::of_node(&outcomes, node).filter(Outcome::is_pending)?;
            Some((sequence, self.reference(sequence, &outcomes, ledger)?))
        })
    }
}
