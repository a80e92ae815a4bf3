//! The interface of a log, as one small trait for each role. [`UpdateLog`] is all of them together.
//!
//! Every method is safe to call from any thread and any runtime. A future that is dropped before it resolves
//! may or may not have taken effect, but never partially.

use std::sync::Arc;

use bytes::Bytes;
use common::node::NodeId;
use common::queue::Sequence;
use tokio::sync::watch;

use crate::{
    AppendError, Appended, DeadLetter, DeliveryOutcome, Divergence, Evidence, FailedAttempt, LogError,
    LogFuture, LogUsage, NewWrite, NodeOutcome, NodeQueue, OngoingClone, PendingWrite, RetryResult,
    RewindError, Spool, UnsubscribeError, Write, WriteFilter, WriteResponse, WriteStatus,
};

/// A whole log.
pub trait UpdateLog:
    Intake + Deliveries + Queues + Clones + DeadLetters + Inspection + Send + Sync + 'static
{
    /// Flushes everything and marks the log as closed cleanly. Appends fail afterwards.
    fn close(&self) -> LogFuture<'_, Result<(), LogError>>;
}

/// Takes writes from clients.
pub trait Intake {
    /// Appends a write for every subscribed node. When this resolves with
    /// [`Appended::New`], the write is durable and only then do readers see it.
    ///
    /// # Errors
    /// [`AppendError`]. The write is not stored and no node gets it.
    fn append(&self, write: NewWrite) -> LogFuture<'_, Result<Appended, AppendError>>;

    /// Starts spooling a body that is too large for memory.
    fn spool(&self) -> LogFuture<'_, Result<Box<dyn Spool>, AppendError>>;
}

/// What a node's deliverer needs: the pending writes, and a record of each attempt.
pub trait Deliveries {
    /// Up to `max` pending writes of `node` from `from` on, in order, each with its progress there. A dead
    /// letter that is being retried shows as [`Dead`](crate::DeliveryState::Dead). If the result is empty, wait for
    /// [`tail`](Self::tail).
    fn read(
        &self,
        node: &NodeId,
        from: Sequence,
        max: usize,
    ) -> LogFuture<'_, Result<Vec<PendingWrite>, LogError>>;

    /// The sequence that the next append will get; changes whenever readers can see more.
    fn tail(&self) -> watch::Receiver<Sequence>;

    /// The first write that [`read`](Self::read) holds back from `node`, because its data is being copied.
    fn held_from(&self, node: &NodeId) -> Option<Sequence>;

    /// Starts an attempt. False if none is needed: the write was rejected or discarded.
    /// While the attempt is in flight, [`reject`](Self::reject) refuses. Resolves once every
    /// dead letter of the node is durable: no write may overtake one that a crash would make pending again.
    fn begin_attempt(&self, node: &NodeId, sequence: Sequence) -> LogFuture<'_, bool>;

    /// Ends an attempt that was never sent because no connection could be made. One that was sent is ended by
    /// [`failed`](Self::failed) or [`record_outcome`](Self::record_outcome).
    fn end_attempt(&self, node: &NodeId, sequence: Sequence);

    /// Records a failed attempt. Durable when it resolves: an attempt number is never used twice.
    fn failed(
        &self,
        node: &NodeId,
        sequence: Sequence,
        failure: FailedAttempt,
    ) -> LogFuture<'_, Result<(), LogError>>;

    /// Records that `node` has finished a write, and reports it to the write's [`Tracker`](crate::Tracker).
    fn record_outcome(&self, node: &NodeId, write: &Arc<Write>, finished: DeliveryOutcome);

    /// Marks a write as rejected on every node that has not finished it. Returns false and changes nothing if
    /// it was delivered to a node or an attempt is in flight.
    fn reject(&self, sequence: Sequence, answer: Arc<WriteResponse>) -> LogFuture<'_, bool>;
}

/// Creates, moves, empties and refills the queues of nodes.
pub trait Queues {
    /// Starts queueing writes for `node`, from the next append on. Durable when it resolves. Does nothing if
    /// the node is already subscribed.
    fn subscribe(&self, node: &NodeId) -> LogFuture<'_, Result<(), LogError>>;

    /// Stops queueing writes for `node`. Durable when it resolves; returns how many writes were discarded.
    ///
    /// # Errors
    /// [`UnsubscribeError::Pending`] if writes are pending and `discard` is false; nothing is changed.
    fn unsubscribe(&self, node: &NodeId, discard: bool) -> LogFuture<'_, Result<u64, UnsubscribeError>>;

    /// Moves `old`'s cursor and pending writes to `new`, which must not be subscribed. Drops `new`'s dead
    /// letters, except those older than `old`'s queue, which are marked as overtaken. Durable when it
    /// resolves.
    fn rename(&self, old: &NodeId, new: &NodeId) -> LogFuture<'_, Result<(), LogError>>;

    /// Discards all pending writes of `node`; returns how many. Resumes a parked node.
    fn discard(&self, node: &NodeId) -> LogFuture<'_, Result<u64, LogError>>;

    /// Makes all stored writes from `from` on (`None`: from the oldest) pending for `node` again, including
    /// dead letters, whatever their outcome was and even if the node was not subscribed then. Skips rejected
    /// writes. Resumes a parked
    /// node. Durable when it resolves; returns the number of pending writes. This process must have nothing
    /// in flight to the node.
    ///
    /// # Errors
    /// [`RewindError::Gone`] with the oldest stored write, if `from` is before it; [`LogError::Copied`].
    fn rewind(&self, node: &NodeId, from: Option<Sequence>) -> LogFuture<'_, Result<u64, RewindError>>;

    /// Discards the pending writes of `node` and queues no more until [`rewind`](Self::rewind) or
    /// [`discard`](Self::discard). Durable when it resolves; returns how many writes were discarded.
    fn park(&self, node: &NodeId) -> LogFuture<'_, Result<u64, LogError>>;

    /// Whether the node's queue is stopped by [`park`](Self::park).
    fn is_parked(&self, node: &NodeId) -> bool;

    /// The subscribed nodes, including parked ones but not clone targets.
    fn nodes(&self) -> Vec<NodeId>;

    /// The queue of one node; `None` when it is not subscribed.
    fn queue(&self, node: &NodeId) -> Option<NodeQueue>;

    /// Whether `node` certainly has a write: it has finished it, and the log knows of no dead letter for it.
    fn has_applied(&self, node: &NodeId, sequence: Sequence) -> bool;
}

/// Keeps the writes of two nodes back while one's data is copied to the other.
pub trait Clones {
    /// Subscribes `to` as a clone of `from`, whose data the caller then copies. `to` gets all later writes.
    /// These are held back from `from` until [`finish_clone`](Self::finish_clone), or until
    /// [`unsubscribe`](Queues::unsubscribe) of `to` cancels the clone. Durable when it resolves. This process
    /// must have nothing in flight to `from`.
    ///
    /// # Errors
    /// [`LogError::Node`] when `from` is not subscribed, parked or part of another clone, or `to` is
    /// subscribed already.
    fn begin_clone(&self, from: &NodeId, to: &NodeId) -> LogFuture<'_, Result<(), LogError>>;

    /// Ends a clone once the data is copied: both nodes resume, and the dead letters of `from` replace those
    /// of `to`. Durable when it resolves. Returns false and changes nothing if `from` lacks writes that the
    /// copy should include, or got later ones.
    ///
    /// # Errors
    /// [`LogError::Node`] when `to` is not being cloned.
    fn finish_clone(&self, to: &NodeId) -> LogFuture<'_, Result<bool, LogError>>;

    /// The clones in progress.
    fn clones(&self) -> Vec<OngoingClone>;
}

/// The writes that a node kept refusing.
pub trait DeadLetters {
    /// The dead letters, by node and sequence, except those being retried.
    fn dead_letters(&self, node: Option<&NodeId>) -> LogFuture<'_, Result<Vec<DeadLetter>, LogError>>;

    /// The write of one dead letter, with its body; `None` if there is no such dead letter.
    fn dead_letter(
        &self,
        node: &NodeId,
        sequence: Sequence,
    ) -> LogFuture<'_, Result<Option<Arc<Write>>, LogError>>;

    /// Makes a dead letter pending again at its old position: [`read`](Deliveries::read) returns it before later
    /// writes, and its attempt numbers continue. It reverts to a dead letter if the retry fails or its queue
    /// is discarded. Refused if a later write overtook it, unless `reorder` is set. Durable when it resolves.
    /// This process must have nothing in flight to the node.
    ///
    /// # Errors
    /// [`LogError::Node`] when the node is not subscribed; [`LogError::Copied`].
    fn retry_dead_letter(
        &self,
        node: &NodeId,
        sequence: Sequence,
        reorder: bool,
    ) -> LogFuture<'_, Result<RetryResult, LogError>>;

    /// Records that the later, conflicting write `by` is overtaking these dead letters of `node`, which need
    /// not be durable yet. Durable when it resolves.
    fn overtake_dead_letters(
        &self,
        node: &NodeId,
        letters: &[Sequence],
        by: Sequence,
    ) -> LogFuture<'_, Result<(), LogError>>;

    /// Deletes a dead letter, including a spooled body; false if there is none.
    fn drop_dead_letter(&self, node: &NodeId, sequence: Sequence) -> LogFuture<'_, Result<bool, LogError>>;
}

/// What the API and the metrics show.
pub trait Inspection {
    /// A write's status on each node; `None` if it is not (or no longer) in the log.
    fn status(&self, sequence: Sequence) -> LogFuture<'_, Result<Option<WriteStatus>, LogError>>;

    /// The newest writes that match, newest first.
    fn list(&self, filter: WriteFilter) -> LogFuture<'_, Result<Vec<WriteStatus>, LogError>>;

    /// The newest writes that nodes answered differently, by sequence; they outlive their writes.
    fn divergences(&self) -> LogFuture<'_, Result<Vec<Divergence>, LogError>>;

    /// Sizes and counters for metrics.
    fn usage(&self) -> LogUsage;
}

/// The records by which nodes are judged.
///
/// Records take effect at once, are stored in the order in which they were made, and survive a kill of the
/// process once [`write_records`](Self::write_records) has resolved.
pub trait Judging: Send + Sync {
    /// Records that an attempt is about to be sent. If its result is never recorded, the write is
    /// [in doubt](Evidence::in_doubt) there. Call [`write_records`](Self::write_records) before sending it, and
    /// after recording its result.
    fn announce_attempt(&self, node: &NodeId, sequence: Sequence);

    /// Writes all records so far, as a rule without a sync and without waiting.
    fn write_records(&self) -> LogFuture<'_, Result<(), LogError>>;

    /// Makes all records so far durable.
    fn sync_records(&self) -> LogFuture<'_, Result<(), LogError>>;

    /// Calls `each` for every subscribed node that a write is for. It must not call the log.
    fn outcomes(&self, sequence: Sequence, each: &mut dyn FnMut(NodeOutcome<'_>));

    /// Replaces the evidence of a write on a node.
    fn set_evidence(&self, node: &NodeId, sequence: Sequence, evidence: Evidence);

    /// The writes of a node that are pending and in doubt, or [open](Evidence::open), in order.
    fn unjudged(&self, node: &NodeId) -> Vec<Sequence>;

    /// As [`Deliveries::reject`], whatever these nodes have done or are doing with the write.
    fn reject_despite(
        &self,
        sequence: Sequence,
        answer: Arc<WriteResponse>,
        nodes: Vec<NodeId>,
    ) -> LogFuture<'_, bool>;

    /// Keeps what other nodes need of the answer to a write, as long as the log keeps the write.
    fn set_reference(&self, sequence: Sequence, bytes: Bytes);

    /// What [`set_reference`](Self::set_reference) kept.
    fn reference(&self, sequence: Sequence) -> Option<Bytes>;

    /// Sets or removes a note of a node. Notes follow a rename, are copied by a clone, and end with the queue.
    fn set_note(&self, node: &NodeId, key: Bytes, value: Option<Bytes>);

    /// The keys and values of a node's notes, in any order.
    fn notes(&self, node: &NodeId) -> Vec<(Bytes, Bytes)>;
}
