//! An ordered, durable log of writes, with one cursor per node.
//!
//! A write ([`Write`]) is a mutating client request that every node gets. It is stored once, however many
//! nodes it is for, and is durable once appended. A delivery is recorded shortly after it happened and never
//! before, so a crash can only repeat it, with the same key and a higher attempt number.
//!
//! There is one engine, [`UpdateLog`]. Its files are in a local directory, or in Redis for the [`Term`] of one process
//! among several.

#![forbid(unsafe_code)]

mod backup;
mod body_file;
mod cloning;
mod codec;
mod disk;
mod engine;
mod error;
mod format;
mod redis;
mod tracker;
mod unanswered;
mod write;

use std::future::Future;
use std::pin::Pin;
use std::sync::Arc;

use common::node::NodeId;
use common::queue::{Cursor, Sequence};

pub use backup::StoppedLog;
pub use cloning::OngoingClone;
pub use engine::{LogOptions, OpenError, UpdateLog};
pub use error::{AppendError, LogError, RewindError, UnsubscribeError};

pub use common::delivery::{Arrival, DeliveryState, Evidence, Progress};
pub use redis::{
    Contender, Durability, Observation, RedisConnection, RedisOptions, Reservation, StoreError, Term,
};
pub use redis_link::UrlError as RedisUrlError;
pub use tracker::{ReadCounter, Report, ResponseBody, Tracker, WriteResponse};
pub use unanswered::Unanswered;
pub use write::{ClientKey, Digest, NewWrite, SpooledBody, Write, WriteBody};

/// A future that the log returns.
pub type LogFuture<'a, T> = Pin<Box<dyn Future<Output = T> + Send + 'a>>;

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
    /// The client has sent this key before, with a different body or other credentials.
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

/// How far one node is with one write.
#[derive(Debug, Clone, Copy)]
pub struct NodeOutcome<'a> {
    /// The node.
    pub node: &'a NodeId,
    /// Its attempts and their result.
    pub progress: Progress,
    /// Whether an attempt has begun and not ended.
    pub in_flight: bool,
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
        /// The attempt that got the response.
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

/// A write to which nodes responded differently at the first attempt.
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
    /// First responses since startup that differed from another node's.
    pub divergences: u64,
}
