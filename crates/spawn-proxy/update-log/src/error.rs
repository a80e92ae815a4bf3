//! Errors of the log.

use std::sync::Arc;

use common::node::NodeId;
use common::queue::Sequence;

/// Why an append failed. The client may retry: no node got the write.
#[derive(Debug, thiserror::Error)]
pub enum AppendError {
    /// Undelivered writes have reached their size limit.
    #[error("the update log is full: {pending_bytes} of {limit} bytes are pending")]
    Full {
        /// Size of the undelivered writes.
        pending_bytes: u64,
        /// The configured maximum, in bytes.
        limit: u64,
    },
    /// The limit of stored idempotency keys is reached.
    #[error("the limit of {limit} stored idempotency keys is reached")]
    TooManyKeys {
        /// Maximum number of keys.
        limit: u64,
    },
    /// No node is subscribed, so none would ever get it.
    #[error("no node is active")]
    NoNodes,
    /// The engine could not make it durable.
    #[error(transparent)]
    Log(#[from] LogError),
}

/// Why a request to the log failed.
#[derive(Debug, Clone, thiserror::Error)]
pub enum LogError {
    /// A disk operation failed. The log keeps what was already durable and retries with the next append.
    #[error("cannot {doing} {path}: {source}")]
    Disk {
        /// The operation, as a verb.
        doing: &'static str,
        /// The file or directory.
        path: String,
        /// The underlying error.
        source: Arc<std::io::Error>,
    },
    /// A durable record is corrupt.
    #[error("{path} is damaged at byte {offset}: {what}")]
    Damaged {
        /// The file.
        path: String,
        /// Byte offset in the file.
        offset: u64,
        /// What is wrong there.
        what: String,
    },
    /// The node is not subscribed, or the new name of a rename already is.
    #[error("the log has no queue for {0}, or already has one for its new name")]
    Node(NodeId),
    /// The node is the source of a clone, so its data must not change now.
    #[error("the data of {0} is being copied to another node")]
    Copied(NodeId),
    /// The log was closed.
    #[error("the update log is closed")]
    Closed,
}

/// Why going back in the log failed.
#[derive(Debug, thiserror::Error)]
pub enum RewindError {
    /// The requested writes are no longer in the log; holds the oldest sequence that is.
    #[error("the oldest write in the log is {0}")]
    Gone(Sequence),
    /// The engine failed.
    #[error(transparent)]
    Log(#[from] LogError),
}

/// Why a node could not be unsubscribed.
#[derive(Debug, thiserror::Error)]
pub enum UnsubscribeError {
    /// This many writes are pending for it, and the caller did not ask to discard them.
    #[error("{0} writes are pending for the node")]
    Pending(u64),
    /// The engine failed.
    #[error(transparent)]
    Log(#[from] LogError),
}
