//! Errors of the log.

use std::sync::Arc;

use common::node::NodeId;
use common::queue::Sequence;

/// Why an append did not happen. The client may send it again: no node got it, but for [`AppendError::InDoubt`].
#[derive(Debug, thiserror::Error)]
pub enum AppendError {
    /// The undelivered writes fill their space.
    #[error("the update log is full: {pending_bytes} of {limit} bytes are pending")]
    Full {
        /// Bytes that wait.
        pending_bytes: u64,
        /// Their bound.
        limit: u64,
    },
    /// More client keys than may be remembered.
    #[error("the limit of {limit} stored idempotency keys is reached")]
    TooManyKeys {
        /// The bound.
        limit: u64,
    },
    /// The connection broke before the answer came and did not come back in time: the write may be in the log, once, or
    /// not. Repeating it with the same key makes one write in either case.
    #[error("the write may or may not have been stored: {what}")]
    InDoubt {
        /// What happened.
        what: String,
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
    /// The disk refused. The log keeps what was durable before and tries again with the next append.
    #[error("cannot {doing} {path}: {source}")]
    Disk {
        /// What was being done.
        doing: &'static str,
        /// On which file.
        path: String,
        /// The underlying error.
        source: Arc<std::io::Error>,
    },
    /// A record that was durable does not read back.
    #[error("{path} is damaged at byte {offset}: {what}")]
    Damaged {
        /// The file.
        path: String,
        /// Where in it.
        offset: u64,
        /// What does not fit.
        what: String,
    },
    /// The node is not subscribed, or the new name of a rename already is.
    #[error("the log has no queue for {0}, or already has one for its new name")]
    Node(NodeId),
    /// The data of the node is being copied to another one, and must not change now.
    #[error("the data of {0} is being copied to another node")]
    Copied(NodeId),
    /// The log was closed.
    #[error("the update log is closed")]
    Closed,
    /// The server that keeps the log cannot be reached or does not take writes. Nothing was changed; it can be tried again.
    #[error("{log} is unavailable: {what}")]
    Unavailable {
        /// The log's address, without secrets.
        log: String,
        /// What was found.
        what: String,
    },
    /// The connection broke before the answer came: it may have been done. It can be tried again, with the same outcome.
    #[error("{log} did not answer: {what}")]
    Unanswered {
        /// The log's address, without secrets.
        log: String,
        /// What was found.
        what: String,
    },
    /// Another process delivers to the node now, under a newer token; or this one never claimed it.
    #[error("this process does not deliver to {0}: another process has claimed the node")]
    Stale(NodeId),
    /// The server answered something that the log does not understand.
    #[error("{log}: unexpected reply: {what}")]
    Answer {
        /// The log's address, without secrets.
        log: String,
        /// The answer, shortened.
        what: String,
    },
}

/// Why a node could not be sent again what the log holds.
#[derive(Debug, thiserror::Error)]
pub enum RewindError {
    /// The log does not hold that any more.
    #[error("the oldest write in the log is {0}")]
    Gone(Sequence),
    /// The engine failed.
    #[error(transparent)]
    Log(#[from] LogError),
}

/// Why a node could not be unsubscribed.
#[derive(Debug, thiserror::Error)]
pub enum UnsubscribeError {
    /// Writes wait for it, and the caller did not ask to discard them.
    #[error("{0} writes are pending for the node")]
    Pending(u64),
    /// The engine failed.
    #[error(transparent)]
    Log(#[from] LogError),
}
