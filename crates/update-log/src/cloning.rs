//! A node that is being filled with another one's data.

use std::time::Duration;

use common::node::NodeId;
use common::queue::Sequence;

/// A clone in progress: see [`UpdateLog::begin_clone`](crate::UpdateLog::begin_clone).
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct OngoingClone {
    /// The node that is being filled.
    pub to: NodeId,
    /// Whose data it gets; `None` when that node was removed meanwhile.
    pub from: Option<NodeId>,
    /// The last write that the copied data holds.
    pub sequence: Sequence,
    /// Whether `from` is done with all writes up to that one, so that its data can be copied.
    pub ready: bool,
    /// Since it began.
    pub elapsed: Duration,
}
