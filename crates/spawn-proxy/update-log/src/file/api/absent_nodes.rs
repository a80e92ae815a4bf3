//! What the log keeps of nodes whose queue has ended.

use common::node::NodeId;
use common::queue::Sequence;

use crate::file::FileLog;
use crate::file::inbox::Command;
use crate::{LogError, LogFuture};

impl FileLog {
    /// The nodes whose queue has ended and whose notes are kept, the longest absent first.
    pub fn absent_nodes(&self) -> Vec<NodeId> {
        self.shared.core().absent_nodes()
    }

    /// Whether a node has a queue or is absent.
    pub fn knows(&self, node: &NodeId) -> bool {
        self.shared.core().notes_slot(node).is_some()
    }

    /// Whether the client's response to a write came from a node whose queue has ended since. Such a node is no longer
    /// among the [`outcomes`](Self::outcomes).
    pub fn is_answered_by_absent_node(&self, sequence: Sequence) -> bool {
        self.shared.core().state.is_answered_by_absent_node(sequence.0)
    }

    /// Removes the notes of an absent node, so that it is unknown. Durable when it resolves.
    ///
    /// # Errors
    /// [`LogError::Node`] if the node is not absent.
    pub fn forget(&self, node: &NodeId) -> LogFuture<'_, Result<(), LogError>> {
        let node = node.clone();
        Box::pin(async move { self.ask(|reply| Command::Forget { node, reply }).await? })
    }

    /// The first write that a node may lack, if any went to other nodes while it was absent. After its return this
    /// stays, until [`set_first_missed`](Self::set_first_missed) or a clone to the node removes it.
    pub fn first_missed(&self, node: &NodeId) -> Option<Sequence> {
        self.shared.core().first_missed(node).map(Sequence)
    }

    /// Sets or removes the [`first_missed`](Self::first_missed) of a subscribed node. It is stored like a note.
    pub fn set_first_missed(&self, node: &NodeId, sequence: Option<Sequence>) {
        let mut core = self.shared.core();
        if let Some(slot) = core.state.slot(node) {
            core.set_first_missed(slot, sequence.map(|sequence| sequence.0));
        }
    }
}
