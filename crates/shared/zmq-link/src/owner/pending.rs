//! State of a close or key change in progress.

use std::time::Instant;

use tokio::sync::oneshot;

use crate::error::LinkError;

/// What happened to the messages of a closed socket.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct CloseReport {
    /// Messages that never left the queue.
    pub unsent: usize,
    /// Their total size, in bytes.
    pub unsent_bytes: usize,
    /// Inbound messages that had not been read.
    pub unread: usize,
    /// Whether libzmq wrote out everything it had accepted in time. This does not mean that the peer received
    /// it.
    pub flushed: bool,
}

/// A socket that is being closed.
pub(super) struct Closing {
    pub(super) deadline: Instant,
    pub(super) report: CloseReport,
    pub(super) reply: Vec<oneshot::Sender<CloseReport>>,
    pub(super) done: bool,
}

/// A key change in progress.
pub(super) struct Rebinding {
    pub(super) deadline: Instant,
    pub(super) reply: oneshot::Sender<Result<(), LinkError>>,
}
