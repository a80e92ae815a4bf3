//! What becomes of the nodes when Redis has lost the end of the log.

use common::node::NodeId;

use super::court::Court;
use super::standing::{Finding, Reason};

/// What another proxy last knew of a node.
#[derive(Debug, Clone)]
pub struct LostNode {
    /// The node.
    pub id: NodeId,
    /// The first write that it had not applied.
    pub applied_before: u64,
    /// Whether it was out of sync.
    pub is_out_of_sync: bool,
}

impl Court<'_> {
    /// The writes from `first_lost` on can never be delivered again, so the nodes that have most of them are right.
    pub fn after_loss(&mut self, first_lost: u64, known: &[LostNode]) {
        let most = known
            .iter()
            .filter(|node| !node.is_out_of_sync)
            .map(|node| node.applied_before)
            .max()
            .unwrap_or(0);
        for node in known {
            let first_lacking = node.applied_before.max(first_lost);
            if let Some(at) = self.find(&node.id).filter(|_| node.is_out_of_sync || first_lacking < most) {
                let sequence = Some(first_lacking).filter(|_| !node.is_out_of_sync);
                self.take_out(at, Finding { reason: Reason::Lost, sequence, status: None, other: None });
            }
        }
        if self.config.takes_out {
            self.members.iter_mut().for_each(super::member::Member::begin_probation);
        }
    }
}
