//! What both sides need to compare the nodes' answers to a read: the frontend for a sample of its clients' reads, and
//! the sequencer for those that an operator sends to all nodes.

pub mod answer;

use std::time::Duration;

use common::node::NodeId;
use common::queue::Sequence;
use update_log::NodeQueue;

use crate::upstream::state::NodeState;

/// Timeout of a comparison.
pub(crate) const LONGEST: Duration = Duration::from_secs(60);

/// A moment at which no write was pending for a set of nodes. If two such moments are equal, no write came
/// between them.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct QuietPoint {
    pub(crate) tail: Sequence,
    /// For each node, the number of changes that operators made to its queue.
    changes: Vec<u64>,
}

impl QuietPoint {
    /// `None` while a write is pending for one of the nodes. The `tail` is read before the queues, so that a write in
    /// between makes the moments differ.
    pub(crate) fn of<'a>(
        tail: Sequence,
        queue_of: impl Fn(&NodeId) -> Option<NodeQueue>,
        nodes: impl IntoIterator<Item = &'a NodeState>,
    ) -> Option<Self> {
        let changes = nodes.into_iter().map(|node_state| {
            let queue = queue_of(&node_state.id)?;
            (queue.pending == 0 && !node_state.is_parked()).then(|| node_state.generation())
        });
        Some(Self { tail, changes: changes.collect::<Option<_>>()? })
    }
}
