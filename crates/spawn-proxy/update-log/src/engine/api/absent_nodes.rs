//! What the log keeps of nodes whose queue has ended.

use common::node::NodeId;
use common::queue::Sequence;

use crate::engine::UpdateLog;
use crate::engine::inbox::Command;
use crate::{Arrival, LogError, LogFuture, Progress};

impl UpdateLog {
    /// The nodes whose queue has ended and whose notes are kept, the longest absent first.
    pub fn absent_nodes(&self) -> Vec<NodeId> {
        self.shared.core().absent_nodes()
    }

    /// Whether a node has a queue or is absent.
    pub fn knows(&self, node: &NodeId) -> bool {
        self.shared.core().notes_slot(node).is_some()
    }

    /// How a queue that has ended since had finished a write, if it had a vote. Such a queue is no longer among the
    /// [`outcomes`](Self::outcomes). The response that the client got comes first.
    pub fn response_of_ended_queue(&self, sequence: Sequence) -> Option<(NodeId, Progress)> {
        self.shared.core().state.response_of_ended_queue(sequence.0)
    }

    /// Whether a node was in doubt about a write when its queue ended.
    pub fn is_doubted_by_ended_queue(&self, sequence: Sequence) -> bool {
        self.shared.core().state.is_doubted_by_ended_queue(sequence.0)
    }

    /// Whether an absent node is expected back, since its queue was [suspended](Self::suspend).
    pub fn is_awaited(&self, node: &NodeId) -> bool {
        self.shared.core().absence(node).is_some_and(|absence| absence.is_awaited)
    }

    /// Whether a node is awaited, and the log can still give it back its queue, with all writes that it lacks.
    pub fn would_catch_up(&self, node: &NodeId) -> bool {
        self.shared.core().resumable_absence(node).is_some()
    }

    /// An absent node is not to catch up when it returns. With `may_have_any_write`, it is no longer known which writes it
    /// lacks, so its [`first_missed`](Self::first_missed) becomes the first of all. Durable when it resolves.
    ///
    /// # Errors
    /// [`LogError::Node`] if the node is not absent.
    pub fn stop_awaiting(
        &self,
        node: &NodeId,
        may_have_any_write: bool,
    ) -> LogFuture<'_, Result<(), LogError>> {
        let node = node.clone();
        Box::pin(async move {
            self.request(|reply| Command::StopAwaiting { node, may_have_any_write, reply }).await?
        })
    }

    /// Removes the notes of an absent node, so that it is unknown. Durable when it resolves.
    ///
    /// # Errors
    /// [`LogError::Node`] if the node is not absent.
    pub fn forget(&self, node: &NodeId) -> LogFuture<'_, Result<(), LogError>> {
        let node = node.clone();
        Box::pin(async move { self.request(|reply| Command::Forget { node, reply }).await? })
    }

    /// The first write that a node may lack, if any went to other nodes while it was absent. After its return this
    /// stays, until [`set_first_missed`](Self::set_first_missed) or a clone to the node removes it.
    pub fn first_missed(&self, node: &NodeId) -> Option<Sequence> {
        self.shared.core().first_missed(node).map(Sequence)
    }

    /// How a subscribed node came by its queue, until [`clear_arrival`](Self::clear_arrival).
    pub fn arrival(&self, node: &NodeId) -> Option<Arrival> {
        let core = self.shared.core();
        core.arrival(core.state.slot(node)?)
    }

    /// Removes the [`arrival`](Self::arrival) of a subscribed node. That is stored like a note.
    pub fn clear_arrival(&self, node: &NodeId) {
        let mut core = self.shared.core();
        if let Some(slot) = core.state.slot(node) {
            core.set_arrival(slot, None);
        }
    }

    /// Sets or removes the [`first_missed`](Self::first_missed) of a subscribed node. It is stored like a note.
    pub fn set_first_missed(&self, node: &NodeId, sequence: Option<Sequence>) {
        let mut core = self.shared.core();
        if let Some(slot) = core.state.slot(node) {
            core.set_first_missed(slot, sequence.map(|sequence| sequence.0));
        }
    }
}
