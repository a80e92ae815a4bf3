//! An ordered, durable log of writes, with one cursor per node.
//!
//! A write ([`Write`]) is a mutating client request that every node gets. It is stored once, however many
//! nodes it is for, and is durable once appended. A delivery is recorded shortly after it happened and never
//! before, so a crash can only repeat it, with the same key and a higher attempt number.
//!
//! Engines implement [`UpdateLog`]; callers do not depend on which one they use.

#![forbid(unsafe_code)]

mod body_file;
mod cloning;
mod codec;
mod disk;
mod error;
mod file;
mod lease;
mod progress;
mod redis;
mod tracker;
mod unanswered;
mod write;

use std::future::Future;
use std::pin::Pin;
use std::sync::{Arc, LazyLock};

use common::node::NodeId;
use common::queue::{Cursor, Sequence};
use tokio::sync::watch;

pub use cloning::OngoingClone;
pub use error::{AppendError, LogError, RewindError, UnsubscribeError};
pub use file::{FileLog, FileLogOptions, OpenError};
pub use lease::Lease;
pub use progress::{DeliveryState, Progress};
pub use redis::{
    Durability, NodePosition, RedisLog, RedisLogOptions, RedisOpenError, ShareError, SharedText,
};
pub use redis_link::UrlError as RedisUrlError;
pub use tracker::{ReadCounter, Report, ResponseBody, Tracker, WriteResponse};
pub use unanswered::Unanswered;
pub use write::{ClientKey, Digest, NewWrite, SpooledBody, Write, WriteBody};

/// A future that an engine returns.
pub type LogFuture<'a, T> = Pin<Box<dyn Future<Output = T> + Send + 'a>>;

/// The interface of the log engines.
///
/// Every method is safe to call from any thread and any runtime. A future that is dropped before it resolves
/// may or may not have taken effect, but never partially.
pub trait UpdateLog: Send + Sync + 'static {
    /// Appends a write for every subscribed node. When this resolves with
    /// [`Appended::New`], the write is durable and only then do readers see it.
    ///
    /// # Errors
    /// [`AppendError`]. Except after [`AppendError::InDoubt`], the write is not stored and no node gets it.
    fn append(&self, write: NewWrite) -> LogFuture<'_, Result<Appended, AppendError>>;

    /// Starts spooling a body that is too large for memory.
    fn spool(&self) -> LogFuture<'_, Result<Box<dyn Spool>, AppendError>>;

    /// Up to `max` pending writes of `node` from `from` on, in order, each with its progress there. A dead
    /// letter that is being retried shows as [`DeliveryState::Dead`]. If the result is empty, wait for
    /// [`tail`](Self::tail).
    fn read(
        &self,
        node: &NodeId,
        from: Sequence,
        max: usize,
    ) -> LogFuture<'_, Result<Vec<PendingWrite>, LogError>>;

    /// The sequence that the next append will get; changes whenever readers can see more.
    fn tail(&self) -> watch::Receiver<Sequence>;

    /// Takes over deliveries to `node` under the token of this process's lease. Until another process claims
    /// it with a newer token, only this one's [`failed`](Self::failed),
    /// [`record_outcome`](Self::record_outcome) and [`reject`](Self::reject) apply to the node. If the
    /// previous holder did not [`release`](Self::release) it, every pending write counts one more attempt.
    /// Claim a node before reading its queue. Does nothing in a single-process log.
    ///
    /// # Errors
    /// [`LogError::Stale`] if this process has no lease, or a newer one exists.
    fn claim(&self, _node: &NodeId) -> LogFuture<'_, Result<(), LogError>> {
        Box::pin(std::future::ready(Ok(())))
    }

    /// Ends a [`claim`](Self::claim). No attempt may be in flight; all results have been recorded when this
    /// resolves.
    fn release(&self, _node: &NodeId) -> LogFuture<'_, Result<(), LogError>> {
        Box::pin(std::future::ready(Ok(())))
    }

    /// Changes when this process may have lost a claim without releasing it (check
    /// [`is_claimed`](Self::is_claimed)), or when another process has made an admin request.
    fn claims(&self) -> watch::Receiver<u64> {
        static NEVER: LazyLock<watch::Sender<u64>> = LazyLock::new(|| watch::Sender::new(0));
        NEVER.subscribe()
    }

    /// Whether this process may record deliveries to `node`, as far as it knows.
    fn is_claimed(&self, _node: &NodeId) -> bool {
        true
    }

    /// Records a failed attempt. Durable when it resolves: an attempt number is never used twice.
    fn failed(
        &self,
        node: &NodeId,
        sequence: Sequence,
        failure: FailedAttempt,
    ) -> LogFuture<'_, Result<(), LogError>>;

    /// Starts an attempt. False if none is needed: the write was rejected or discarded, or the node is no
    /// longer claimed. While the attempt is in flight, [`reject`](Self::reject) refuses. Resolves once every
    /// dead letter of the node is durable: no write may overtake one that a crash would make pending again.
    fn begin_attempt(&self, node: &NodeId, sequence: Sequence) -> LogFuture<'_, bool>;

    /// Ends an attempt that was never sent because no connection could be made. One that was sent is ended by
    /// [`failed`](Self::failed) or [`record_outcome`](Self::record_outcome).
    fn end_attempt(&self, node: &NodeId, sequence: Sequence);

    /// Records that `node` has finished a write, and reports it to the write's [`Tracker`].
    fn record_outcome(&self, node: &NodeId, write: &Arc<Write>, finished: DeliveryOutcome);

    /// Marks a write as rejected on every node that has not finished it. Returns false and changes nothing if
    /// it was delivered to a node or an attempt is in flight.
    fn reject(&self, sequence: Sequence, answer: Arc<WriteResponse>) -> LogFuture<'_, bool>;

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
    /// writes, and in Redis also those that no node applied and whose key may be reused. Resumes a parked
    /// node. Durable when it resolves; returns the number of pending writes. This process must have nothing
    /// in flight to the node; if another process delivers to it, the call waits for that one.
    ///
    /// # Errors
    /// [`RewindError::Gone`] with the oldest stored write, if `from` is before it; [`LogError::Copied`].
    fn rewind(&self, node: &NodeId, from: Option<Sequence>) -> LogFuture<'_, Result<u64, RewindError>>;

    /// Discards the pending writes of `node` and queues no more until [`rewind`](Self::rewind) or
    /// [`discard`](Self::discard). Durable when it resolves; returns how many writes were discarded.
    fn park(&self, node: &NodeId) -> LogFuture<'_, Result<u64, LogError>>;

    /// Whether the node's queue is stopped by [`park`](Self::park).
    fn is_parked(&self, node: &NodeId) -> bool;

    /// Subscribes `to` as a clone of `from`, whose data the caller then copies. `to` gets all later writes.
    /// These are held back from `from` until [`finish_clone`](Self::finish_clone), or until
    /// [`unsubscribe`](Self::unsubscribe) of `to` cancels the clone. Durable when it resolves. This process
    /// must have nothing in flight to `from`; if another process delivers to it, the call waits for that one.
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

    /// The first write that [`read`](Self::read) holds back from `node`, because its data is being copied.
    fn held_from(&self, node: &NodeId) -> Option<Sequence>;

    /// The subscribed nodes, including parked ones but not clone targets.
    fn nodes(&self) -> Vec<NodeId>;

    /// The queue of one node; `None` when it is not subscribed.
    fn queue(&self, node: &NodeId) -> Option<NodeQueue>;

    /// Whether `node` certainly has a write: it has finished it, and the log knows of no dead letter for it.
    fn has_applied(&self, node: &NodeId, sequence: Sequence) -> bool;

    /// A write's status on each node; `None` if it is not (or no longer) in the log.
    fn status(&self, sequence: Sequence) -> LogFuture<'_, Result<Option<WriteStatus>, LogError>>;

    /// The newest writes that match, newest first.
    fn list(&self, filter: WriteFilter) -> LogFuture<'_, Result<Vec<WriteStatus>, LogError>>;

    /// The dead letters, by node and sequence, except those being retried.
    fn dead_letters(&self, node: Option<&NodeId>) -> LogFuture<'_, Result<Vec<DeadLetter>, LogError>>;

    /// The write of one dead letter, with its body; `None` if there is no such dead letter.
    fn dead_letter(
        &self,
        node: &NodeId,
        sequence: Sequence,
    ) -> LogFuture<'_, Result<Option<Arc<Write>>, LogError>>;

    /// Makes a dead letter pending again at its old position: [`read`](Self::read) returns it before later
    /// writes, and its attempt numbers continue. It reverts to a dead letter if the retry fails or its queue
    /// is discarded. Refused if a later write overtook it, unless `reorder` is set. Durable when it resolves.
    /// This process must have nothing in flight to the node; if another process delivers to it, the call
    /// waits for that one.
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

    /// The newest writes that nodes answered differently, by sequence; they outlive their writes.
    fn divergences(&self) -> LogFuture<'_, Result<Vec<Divergence>, LogError>>;

    /// Sizes and counters for metrics.
    fn usage(&self) -> LogUsage;

    /// Flushes everything and marks the log as closed cleanly. Appends fail afterwards.
    fn close(&self) -> LogFuture<'_, Result<(), LogError>>;
}

/// A body being spooled to disk. If dropped without [`finish`](Self::finish), it leaves nothing behind.
pub trait Spool: Send {
    /// Adds to the body.
    fn write(&mut self, chunk: bytes::Bytes) -> LogFuture<'_, Result<(), AppendError>>;

    /// Makes the body durable and returns it.
    fn finish(self: Box<Self>) -> LogFuture<'static, Result<SpooledBody, AppendError>>;
}

/// Result of [`UpdateLog::append`].
pub enum Appended {
    /// The write is new and durable.
    New {
        /// Its position in the log.
        sequence: Sequence,
        /// Collects the nodes' responses.
        tracker: Arc<Tracker>,
    },
    /// The client has sent this key before, with the same body.
    Known {
        /// The sequence of the original write.
        sequence: Sequence,
        /// The first response, if it was stored.
        answer: Option<Arc<WriteResponse>>,
        /// Set if the first response is still to come.
        tracker: Option<Arc<Tracker>>,
    },
    /// The client has sent this key before, with a different body.
    KeyReused {
        /// The sequence of the original write.
        sequence: Sequence,
    },
}

/// A write that is pending for a node.
#[derive(Clone)]
pub struct PendingWrite {
    /// The write.
    pub write: Arc<Write>,
    /// Its attempts on that node so far.
    pub progress: Progress,
}

/// A failed attempt.
#[derive(Debug, Clone)]
pub struct FailedAttempt {
    /// The number of this attempt, from 1.
    pub attempt: u32,
    /// How many failures now count towards the limit.
    pub failures: u32,
    /// The response status; 0 if there was no response.
    pub status: u16,
    /// A human-readable error.
    pub error: String,
    /// The response, if any, for a waiting client.
    pub answer: Option<Arc<WriteResponse>>,
}

/// The outcome of a write on one node.
#[derive(Clone)]
pub enum DeliveryOutcome {
    /// The node gave a final response: any that does not say that nothing was done.
    Delivered {
        /// The attempt that was answered.
        attempt: u32,
        /// The node's response.
        answer: Arc<WriteResponse>,
        /// For comparing responses between nodes; 0 to skip the comparison.
        digest: u64,
        /// Whether the node was caught up with the log, so that its response may go to the client.
        caught_up: bool,
    },
    /// Too many failures: the write becomes a dead letter, and the queue continues.
    Dead {
        /// Attempts that were sent.
        attempts: u32,
        /// The last status; 0 when there was none.
        status: u16,
        /// The last error, human-readable.
        error: String,
    },
}

/// The queue of one node.
#[derive(Debug, Clone)]
pub struct NodeQueue {
    /// Which writes the node has finished.
    pub cursor: Cursor,
    /// Number of pending writes.
    pub pending: u64,
    /// How many of them are DELETEs.
    pub deletes: u64,
    /// Their size in the log, in bytes.
    pub bytes: u64,
    /// When the oldest of them was received, in milliseconds since the Unix epoch; `None` when there is none.
    pub oldest_ms: Option<u64>,
}

/// The status of one write on each node.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct WriteStatus {
    /// Its position in the log.
    pub sequence: Sequence,
    /// Its Idempotency-Key.
    pub id: String,
    /// Its method.
    pub method: http::Method,
    /// Its target as received, query included.
    pub target: String,
    /// The length of its body.
    pub bytes: u64,
    /// When it was received, in milliseconds since the Unix epoch.
    pub received_ms: u64,
    /// Every node that was subscribed then, with its progress and last error.
    pub nodes: Vec<(NodeId, Progress, Option<String>)>,
}

/// Which writes to list.
#[derive(Debug, Clone, Default)]
pub struct WriteFilter {
    /// Only those for this node.
    pub node: Option<NodeId>,
    /// Only those in this state: on `node` if given, otherwise on any node.
    pub state: Option<DeliveryState>,
    /// Maximum number of writes.
    pub limit: usize,
}

/// A write whose delivery to one node was abandoned after too many failures.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct DeadLetter {
    /// The node that never accepted it.
    pub node: NodeId,
    /// The write.
    pub sequence: Sequence,
    /// Its Idempotency-Key.
    pub id: String,
    /// Its method.
    pub method: http::Method,
    /// Its target.
    pub target: String,
    /// Attempts that were sent.
    pub attempts: u32,
    /// The last status; 0 when there was none.
    pub status: u16,
    /// The last error.
    pub error: String,
    /// When it was dead-lettered, in milliseconds since the Unix epoch.
    pub since_ms: u64,
    /// The first later, conflicting write that the node accepted; or, if another queue was renamed to this
    /// node's name, the start of that queue.
    pub overtaken: Option<Sequence>,
}

/// Result of a request to retry a dead letter.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum RetryResult {
    /// It is in the queue again.
    Back,
    /// There is no such dead letter.
    Unknown,
    /// This later, conflicting write was delivered; or a queue that starts here was renamed to the node's
    /// name.
    Overtaken(Sequence),
}

/// A write that nodes answered differently at the first attempt.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Divergence {
    /// The write.
    pub sequence: Sequence,
    /// Its method.
    pub method: http::Method,
    /// Its target.
    pub target: String,
    /// The status from each node that has responded.
    pub answers: Vec<(NodeId, u16)>,
}

/// Sizes and counters of the whole log.
#[derive(Debug, Clone, Copy, Default)]
pub struct LogUsage {
    /// Bytes that at least one node still needs, each counted once.
    pub pending_bytes: u64,
    /// Bytes on disk.
    pub disk_bytes: u64,
    /// Number of segments.
    pub segments: u64,
    /// Commits made durable (one for many appends).
    pub commits: u64,
    /// Writes appended since start.
    pub appends: u64,
    /// Idempotency keys remembered.
    pub keys: u64,
    /// Dead letters kept.
    pub dead_letters: u64,
    /// Appends refused because the log was full, or disk or fsync failed.
    pub refused: u64,
    /// Acknowledged writes that the log's server lost.
    pub lost: u64,
    /// First responses since startup that differed from another node's.
    pub divergences: u64,
}
