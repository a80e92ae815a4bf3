//! Node cloning: one node's data is copied to another.

use std::time::Duration;

use common::node::NodeId;
use common::queue::Sequence;

/// A clone in progress: see [`UpdateLog::begin_clone`](crate::UpdateLog::begin_clone).
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct OngoingClone {
    /// The target node.
    pub to: NodeId,
    /// The source node; `None` if it has been removed.
    pub from: Option<NodeId>,
    /// The last write that the copied data includes.
    pub sequence: Sequence,
    /// Whether `from` has finished all writes up to that one, so that its data can be copied.
    pub ready: bool,
    /// Time since the clone began.
    pub elapsed: Duration,
}
