//! Creates, moves, empties and refills the queues of nodes.

use common::node::NodeId;
use common::queue::Sequence;

use crate::engine::UpdateLog;
use crate::engine::inbox::{Command, Departure, Droppable};
use crate::{Arrival, Evidence, LogError, LogFuture, NodeQueue, RewindError, UnsubscribeError};

impl UpdateLog {
    /// Starts queueing writes for `node`, from the next append on. Durable when it resolves. Does nothing if
    /// the node is already subscribed. An [absent](Self::absent_nodes) node gets its notes back, and one that
    /// [would catch up](Self::would_catch_up) also gets the writes that it has missed.
    pub fn subscribe(&self, node: &NodeId) -> LogFuture<'_, Result<(), LogError>> {
        let node = node.clone();
        Box::pin(
            async move { self.request(|reply| Command::Subscribe { node, arrival: None, reply }).await? },
        )
    }

    /// Like [`Self::subscribe`], for a log that has had nodes before. If this one is unknown, its
    /// [`arrival`](Self::arrival) says so.
    pub fn subscribe_late(&self, node: &NodeId) -> LogFuture<'_, Result<(), LogError>> {
        let node = node.clone();
        Box::pin(async move {
            self.request(|reply| Command::Subscribe { node, arrival: Some(Arrival::New), reply }).await?
        })
    }

    /// Stops queueing writes for `node`. Durable when it resolves; returns how many writes were discarded.
    ///
    /// # Errors
    /// [`UnsubscribeError::Pending`] if writes are pending and `discard` is false; nothing is changed.
    pub fn unsubscribe(&self, node: &NodeId, discard: bool) -> LogFuture<'_, Result<u64, UnsubscribeError>> {
        let node = node.clone();
        let departure = Departure { droppable: Droppable::all_if(discard), is_awaited: false };
        Box::pin(async move { self.request(|reply| Command::Unsubscribe { node, departure, reply }).await? })
    }

    /// Like [`Self::unsubscribe`], for a node that is expected back. It is then [awaited](Self::is_awaited), unless it
    /// is parked.
    pub fn suspend(&self, node: &NodeId, discard: bool) -> LogFuture<'_, Result<u64, UnsubscribeError>> {
        let node = node.clone();
        let departure = Departure { droppable: Droppable::all_if(discard), is_awaited: true };
        Box::pin(async move { self.request(|reply| Command::Unsubscribe { node, departure, reply }).await? })
    }

    /// Ends a queue whose pending writes all survive without it. With `is_awaited` it does so as
    /// [`suspend`](Self::suspend) does.
    ///
    /// # Errors
    /// [`UnsubscribeError::Pending`] if the queue has a [sole write](Self::first_sole_write); nothing is changed.
    pub fn release(
        &self,
        node: &NodeId,
        keepers: Vec<NodeId>,
        is_awaited: bool,
    ) -> LogFuture<'_, Result<u64, UnsubscribeError>> {
        let node = node.clone();
        let departure = Departure { droppable: Droppable::Copies { keepers }, is_awaited };
        Box::pin(async move { self.request(|reply| Command::Unsubscribe { node, departure, reply }).await? })
    }

    /// The first write that would lose its last copy with the queue of `node`. A write survives if one of the `keepers`
    /// has it or will get it. A node that has left does not count, since it may never return.
    pub fn first_sole_write(&self, node: &NodeId, keepers: &[NodeId]) -> Option<Sequence> {
        let core = self.shared.core();
        core.state.first_sole_write(core.state.slot(node)?, keepers).map(Sequence)
    }

    /// Moves `old`'s cursor and pending writes to `new`, which must not be subscribed. Drops `new`'s dead
    /// letters, except those older than `old`'s queue, which are marked as overtaken. Durable when it
    /// resolves. `old` may be [absent](Self::absent_nodes). Its notes replace those that were kept for `new`.
    pub fn rename(&self, old: &NodeId, new: &NodeId) -> LogFuture<'_, Result<(), LogError>> {
        let old = old.clone();
        let new = new.clone();
        Box::pin(async move { self.request(|reply| Command::Rename { old, new, reply }).await? })
    }

    /// Discards all pending writes of `node`; returns how many. Resumes a parked node.
    pub fn discard(&self, node: &NodeId) -> LogFuture<'_, Result<u64, LogError>> {
        let node = node.clone();
        Box::pin(async move { self.request(|reply| Command::Discard { node, reply }).await? })
    }

    /// Makes all stored writes from `from` on (`None`: from the oldest) pending for `node` again, including
    /// dead letters, whatever their outcome was and even if the node was not subscribed then. Skips rejected
    /// writes, and resumes a parked node. Durable when it resolves; returns the number of pending writes. This
    /// process must have nothing in flight to the node.
    ///
    /// # Errors
    /// [`RewindError::Gone`] with the oldest stored write, if `from` is before it; [`LogError::Copied`].
    pub fn rewind(&self, node: &NodeId, from: Option<Sequence>) -> LogFuture<'_, Result<u64, RewindError>> {
        let node = node.clone();
        Box::pin(async move { self.request(|reply| Command::Rewind { node, from, reply }).await? })
    }

    /// Discards the pending writes of `node` and queues no more until [`rewind`](Self::rewind) or
    /// [`discard`](Self::discard). Durable when it resolves; returns how many writes were discarded.
    pub fn park(&self, node: &NodeId) -> LogFuture<'_, Result<u64, LogError>> {
        let node = node.clone();
        Box::pin(async move { self.request(|reply| Command::Park { node, reply }).await? })
    }

    /// Whether the node's queue is stopped by [`park`](Self::park).
    pub fn is_parked(&self, node: &NodeId) -> bool {
        let core = self.shared.core();
        core.state.slot(node).and_then(|slot| core.state.node(slot)).is_some_and(|node| node.parked)
    }

    /// The subscribed nodes, including parked ones but not clone targets.
    pub fn nodes(&self) -> Vec<NodeId> {
        self.shared.core().state.subscribed()
    }

    /// The queue of one node; `None` when it is not subscribed.
    pub fn queue(&self, node: &NodeId) -> Option<NodeQueue> {
        self.shared.core().queue(node)
    }

    /// The newest write from `from` on that `node` may have applied, in this queue or an earlier one. One that is not in
    /// flight must pass `counts`, which must not call the log.
    pub fn newest_sent(
        &self,
        node: &NodeId,
        from: Sequence,
        counts: &dyn Fn(Evidence) -> bool,
    ) -> Option<Sequence> {
        self.shared.core().newest_sent(node, from.0, counts).map(Sequence)
    }

    /// The oldest write that a [`rewind`](Self::rewind) can reach.
    pub fn oldest_stored(&self) -> Sequence {
        Sequence(self.shared.core().state.first())
    }

    /// Whether `node` certainly has a write: it has finished it, and the log knows of no dead letter for it.
    pub fn has_applied(&self, node: &NodeId, sequence: Sequence) -> bool {
        let core = self.shared.core();
        core.queue(node).is_some_and(|queue| queue.cursor.is_finished(sequence))
            && core.dead_letter_slot(node, sequence.0).is_none()
    }
}
