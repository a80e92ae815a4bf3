//! An ordered, durable log of writes, with one cursor per node.
//!
//! A write ([`Update`]) is a client's request that changes something, and that every node gets. It is stored once, however many
//! nodes it is for. A write that was appended is durable. That a node has carried it out is recorded a moment later and never
//! before it is true, so a crash can only repeat a delivery, with the same key and a higher attempt number.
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
mod update;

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
pub use tracker::{ReadCounter, Report, ResponseBody, Tracker, UpdateResponse};
pub use unanswered::Unanswered;
pub use update::{ClientKey, Digest, NewUpdate, SpooledBody, Update, UpdateBody};

/// A future that an engine returns.
pub type LogFuture<'a, T> = Pin<Box<dyn Future<Output = T> + Send + 'a>>;

/// The log, whichever engine keeps it.
///
/// Every method is safe to call from any thread and from any runtime. A future that is dropped
/// before it resolves may or may not have had its effect; it never has half of it.
pub trait UpdateLog: Send + Sync + 'static {
    /// Appends a write for every subscribed node. When this resolves with
    /// [`Appended::New`], the write is durable and only then do readers see it.
    ///
    /// # Errors
    /// [`AppendError`]; the write is then not in the log and no node will ever get it.
    fn append(&self, update: NewUpdate) -> LogFuture<'_, Result<Appended, AppendError>>;

    /// Begins a body that is too large to be held in memory.
    fn spool(&self) -> LogFuture<'_, Result<Box<dyn Spool>, AppendError>>;

    /// Up to `max` writes from `from` on that `node` has not finished, in order, each with what is
    /// known of its delivery there; a dead letter that is tried again shows as [`DeliveryState::Dead`]. Empty when there are
    /// none yet: wait for [`tail`](Self::tail).
    fn read(
        &self,
        node: &NodeId,
        from: Sequence,
        max: usize,
    ) -> LogFuture<'_, Result<Vec<PendingUpdate>, LogError>>;

    /// The sequence that the next append will get; changes whenever readers can see more.
    fn tail(&self) -> watch::Receiver<Sequence>;

    /// Takes deliveries to `node` over, under the token of this process's lease: from now on only this process's
    /// [`failed`](Self::failed), [`record_outcome`](Self::record_outcome) and [`reject`](Self::reject) count for the node, until
    /// another one claims it with a newer token. Where the one before did not [`release`](Self::release) it, whatever is pending
    /// counts one more attempt. Claim a node before reading its queue. Does nothing where only one process can have the log.
    ///
    /// # Errors
    /// [`LogError::Stale`] when there is no lease, or a newer one.
    fn claim(&self, _node: &NodeId) -> LogFuture<'_, Result<(), LogError>> {
        Box::pin(std::future::ready(Ok(())))
    }

    /// Ends a [`claim`](Self::claim). No attempt may be in flight; all results have been recorded when this resolves.
    fn release(&self, _node: &NodeId) -> LogFuture<'_, Result<(), LogError>> {
        Box::pin(std::future::ready(Ok(())))
    }

    /// Changes when deliveries to a node may have ceased to be this process's although it did not release it (look at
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

    /// Asks to make an attempt. False when the write needs no more there (rejected or discarded
    /// meanwhile, or the node is not claimed any more). While it is in flight, [`reject`](Self::reject) refuses.
    /// Resolves once every dead letter of the node is durable: nothing may overtake one that a crash would make pending.
    fn begin_attempt(&self, node: &NodeId, sequence: Sequence) -> LogFuture<'_, bool>;

    /// Ends an attempt that was begun but never sent, because no connection could be made. After
    /// one that was sent, [`failed`](Self::failed) and [`record_outcome`](Self::record_outcome) end it.
    fn end_attempt(&self, node: &NodeId, sequence: Sequence);

    /// Records that `node` is done with a write, and reports it to the write's [`Tracker`].
    fn record_outcome(&self, node: &NodeId, update: &Arc<Update>, finished: DeliveryOutcome);

    /// Finishes a write as rejected on every node that has not finished it. False, and nothing
    /// changes, when a node has already delivered it or an attempt is under way.
    fn reject(&self, sequence: Sequence, answer: Arc<UpdateResponse>) -> LogFuture<'_, bool>;

    /// Begins to keep writes for `node`, from the next append on. Durable when it resolves.
    /// Does nothing for a node that is subscribed already.
    fn subscribe(&self, node: &NodeId) -> LogFuture<'_, Result<(), LogError>>;

    /// Ends keeping writes for `node`. Durable when it resolves; returns how many writes were
    /// discarded.
    ///
    /// # Errors
    /// [`UnsubscribeError::Pending`] when there are any and `discard` is false: nothing changed.
    fn unsubscribe(&self, node: &NodeId, discard: bool) -> LogFuture<'_, Result<u64, UnsubscribeError>>;

    /// Hands `old`'s cursor and pending writes to `new`, which must not be subscribed, and drops the dead letters that `new` had,
    /// but for those from before `old`'s queue: these count as overtaken. Durable when it resolves.
    fn rename(&self, old: &NodeId, new: &NodeId) -> LogFuture<'_, Result<(), LogError>>;

    /// Discards everything pending for `node`; returns how many writes that were. A suspended node accumulates again.
    fn discard(&self, node: &NodeId) -> LogFuture<'_, Result<u64, LogError>>;

    /// Makes everything that the log holds from `from` on pending for `node` again, whatever it did with it before and
    /// whether it was subscribed then; `None` is from the first that the log holds. Dead letters among that are pending, too.
    /// Rejected writes are left out, and in Redis also those that no node carried out and whose key can be used again.
    /// A suspended node accumulates again. Durable when it resolves; returns how many writes wait now. Nothing may be in flight
    /// from this process to the node; another process that delivers to it is waited for.
    ///
    /// # Errors
    /// [`RewindError::Gone`] with the first write that the log holds, when `from` is before it; [`LogError::Copied`].
    fn rewind(&self, node: &NodeId, from: Option<Sequence>) -> LogFuture<'_, Result<u64, RewindError>>;

    /// Discards what waits for `node` and keeps nothing more for it until [`rewind`](Self::rewind) or
    /// [`discard`](Self::discard). Durable when it resolves; returns how many writes were discarded.
    fn suspend(&self, node: &NodeId) -> LogFuture<'_, Result<u64, LogError>>;

    /// Whether nothing is kept for a subscribed node since [`suspend`](Self::suspend).
    fn is_suspended(&self, node: &NodeId) -> bool;

    /// Subscribes `to` as a clone of `from`: it gets what comes after the writes that `from` has now, and `from` gets nothing
    /// beyond these until [`finish_clone`](Self::finish_clone), or [`unsubscribe`](Self::unsubscribe) of `to`, which gives the
    /// clone up. Meanwhile the caller copies the data of `from`. Durable when it resolves. Nothing may be in flight from this
    /// process to `from`; another process that delivers to it is waited for.
    ///
    /// # Errors
    /// [`LogError::Node`] when `from` is not subscribed, suspended or part of another clone, or `to` is subscribed already.
    fn begin_clone(&self, from: &NodeId, to: &NodeId) -> LogFuture<'_, Result<(), LogError>>;

    /// The data was copied: both nodes go on, and `to` has the dead letters of `from` instead of its own. Durable when it
    /// resolves. False, and nothing changes, when `from` lacks writes that the clone is to have, or got later ones.
    ///
    /// # Errors
    /// [`LogError::Node`] when `to` is not being cloned.
    fn finish_clone(&self, to: &NodeId) -> LogFuture<'_, Result<bool, LogError>>;

    /// The clones in progress.
    fn clones(&self) -> Vec<OngoingClone>;

    /// The first write that [`read`](Self::read) holds back from `node`, because its data is being copied.
    fn held_from(&self, node: &NodeId) -> Option<Sequence>;

    /// The subscribed nodes, suspended ones too, without those that are being cloned from another.
    fn nodes(&self) -> Vec<NodeId>;

    /// The queue of one node; `None` when it is not subscribed.
    fn queue(&self, node: &NodeId) -> Option<NodeQueue>;

    /// Whether `node` has a write for sure: it is done with it, and has not given it up as far as the log knows.
    fn has_applied(&self, node: &NodeId, sequence: Sequence) -> bool;

    /// What each node has done with one write; `None` when the log does not (or no longer) hold it.
    fn status(&self, sequence: Sequence) -> LogFuture<'_, Result<Option<UpdateStatus>, LogError>>;

    /// The newest writes that match, newest first.
    fn list(&self, filter: UpdateFilter) -> LogFuture<'_, Result<Vec<UpdateStatus>, LogError>>;

    /// The writes that were given up, by node and sequence, but for those that are tried again.
    fn dead_letters(&self, node: Option<&NodeId>) -> LogFuture<'_, Result<Vec<DeadLetter>, LogError>>;

    /// One write that was given up on `node`, body included; `None` when there is no such dead letter.
    fn dead_letter(
        &self,
        node: &NodeId,
        sequence: Sequence,
    ) -> LogFuture<'_, Result<Option<Arc<Update>>, LogError>>;

    /// Makes a dead letter pending again, in its old place: [`read`](Self::read) gives it before whatever came after it, and
    /// its attempts count on. It is a dead letter again when it is given up again, or its queue is discarded. Not done when a
    /// later write overtook it, unless `reorder`. Durable when it resolves. Nothing may be under way from this process to
    /// the node; another process that delivers to it is waited for.
    ///
    /// # Errors
    /// [`LogError::Node`] when the node is not subscribed; [`LogError::Copied`].
    fn retry_dead_letter(
        &self,
        node: &NodeId,
        sequence: Sequence,
        reorder: bool,
    ) -> LogFuture<'_, Result<RetryResult, LogError>>;

    /// Records that `by`, which conflicts with these dead letters of `node` and came after them, is being delivered there
    /// now. They may have been given up a moment ago. Durable when it resolves.
    fn overtake_dead_letters(
        &self,
        node: &NodeId,
        letters: &[Sequence],
        by: Sequence,
    ) -> LogFuture<'_, Result<(), LogError>>;

    /// Removes a dead letter for good; false when there is none. A spooled body goes with it.
    fn drop_dead_letter(&self, node: &NodeId, sequence: Sequence) -> LogFuture<'_, Result<bool, LogError>>;

    /// The newest writes that nodes answered differently, by sequence; they outlive their writes.
    fn divergences(&self) -> LogFuture<'_, Result<Vec<Divergence>, LogError>>;

    /// Space and counts for metrics.
    fn usage(&self) -> LogUsage;

    /// Writes out everything and marks the log as closed in order. Appends fail afterwards.
    fn close(&self) -> LogFuture<'_, Result<(), LogError>>;
}

/// A body on its way to disk. Dropped without [`finish`](Self::finish), it leaves nothing behind.
pub trait Spool: Send {
    /// Adds to the body.
    fn write(&mut self, chunk: bytes::Bytes) -> LogFuture<'_, Result<(), AppendError>>;

    /// Makes the body durable and hands it over.
    fn finish(self: Box<Self>) -> LogFuture<'static, Result<SpooledBody, AppendError>>;
}

/// What [`UpdateLog::append`] found or did.
pub enum Appended {
    /// The write is new and durable.
    New {
        /// Its place in the log.
        sequence: Sequence,
        /// Follows what the nodes answer.
        tracker: Arc<Tracker>,
    },
    /// The client has sent this key before, with the same body.
    Known {
        /// The place of the write that came first.
        sequence: Sequence,
        /// The first answer, if it was kept.
        answer: Option<Arc<UpdateResponse>>,
        /// Follows the write if its first answer is still to come.
        tracker: Option<Arc<Tracker>>,
    },
    /// The client has sent this key before, with another body.
    KeyReused {
        /// The place of the write that came first.
        sequence: Sequence,
    },
}

/// A write that a node still has to get.
#[derive(Clone)]
pub struct PendingUpdate {
    /// The write.
    pub update: Arc<Update>,
    /// What has been tried so far.
    pub progress: Progress,
}

/// A failed attempt.
#[derive(Debug, Clone)]
pub struct FailedAttempt {
    /// The number of this attempt, from 1.
    pub attempt: u32,
    /// How many failures now count towards the limit.
    pub failures: u32,
    /// The status answered; 0 when there was no answer.
    pub status: u16,
    /// What went wrong, for people.
    pub error: String,
    /// The answer, when there was one, for a client that waits.
    pub answer: Option<Arc<UpdateResponse>>,
}

/// How a write ended on one node.
#[derive(Clone)]
pub enum DeliveryOutcome {
    /// The node has decided: any answer that does not say that nothing was done.
    Delivered {
        /// The attempt that was answered.
        attempt: u32,
        /// The answer.
        answer: Arc<UpdateResponse>,
        /// Compares answers between nodes; 0 when not to be compared.
        digest: u64,
        /// Whether the node was caught up with the log, so that its answer may be the client's.
        caught_up: bool,
    },
    /// Too many failures: kept as a dead letter, and the queue goes on.
    Dead {
        /// Attempts that were sent.
        attempts: u32,
        /// The last status; 0 when there was none.
        status: u16,
        /// What went wrong last, for people.
        error: String,
    },
}

/// The queue of one node.
#[derive(Debug, Clone)]
pub struct NodeQueue {
    /// How far the node has come.
    pub cursor: Cursor,
    /// Writes not finished.
    pub pending: u64,
    /// How many of them are DELETEs.
    pub deletes: u64,
    /// Their size in the log, in bytes.
    pub bytes: u64,
    /// When the oldest of them was received, in milliseconds since the Unix epoch; `None` when there is none.
    pub oldest_ms: Option<u64>,
}

/// What each node has done with one write.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct UpdateStatus {
    /// Its place in the log.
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
    /// Every node that was subscribed then, with the last error for people.
    pub nodes: Vec<(NodeId, Progress, Option<String>)>,
}

/// Which writes to list.
#[derive(Debug, Clone, Default)]
pub struct UpdateFilter {
    /// Only those for this node.
    pub node: Option<NodeId>,
    /// Only those in this state (on `node` where given, else on any).
    pub state: Option<DeliveryState>,
    /// Maximum number of writes.
    pub limit: usize,
}

/// A write that was given up on one node.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct DeadLetter {
    /// The node that never took it.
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
    /// What went wrong last.
    pub error: String,
    /// When it was given up, in milliseconds since the Unix epoch.
    pub since_ms: u64,
    /// The first conflicting write after it that the node took; or where the queue begins that its name got by a rename.
    pub overtaken: Option<Sequence>,
}

/// Result of a request to retry a dead letter.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum RetryResult {
    /// It is in the queue again.
    Back,
    /// There is no such dead letter.
    Unknown,
    /// This later write, which conflicts with it, was delivered; or the node got its name by a rename, and its queue begins here.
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
    /// What each node answered, so far as it has.
    pub answers: Vec<(NodeId, u16)>,
}

/// Space and counts of the whole log.
#[derive(Debug, Clone, Copy, Default)]
pub struct LogUsage {
    /// Bytes that at least one node still needs, each counted once.
    pub pending_bytes: u64,
    /// Bytes on disk.
    pub disk_bytes: u64,
    /// Files that hold writes.
    pub segments: u64,
    /// Commits made durable (one for many appends).
    pub commits: u64,
    /// Writes appended since start.
    pub appends: u64,
    /// Client keys remembered.
    pub keys: u64,
    /// Dead letters kept.
    pub dead_letters: u64,
    /// Appends refused because the log was full, or disk or fsync failed.
    pub refused: u64,
    /// Sequences that were acknowledged and lost by the server that keeps the log.
    pub lost: u64,
    /// First answers since start that differed from another node's.
    pub divergences: u64,
}
