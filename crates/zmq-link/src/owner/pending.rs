//! What a socket remembers of a close or a change of key while that is under way.

use std::time::Instant;

use tokio::sync::oneshot;

use crate::error::LinkError;

/// What happened to the messages of a closed socket.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct CloseReport {
    /// Messages that never left the queue.
    pub unsent: usize,
    /// Their bytes.
    pub unsent_bytes: usize,
    /// Messages that came in and had not been read.
    pub unread: usize,
    /// Whether all that libzmq had taken was written to its connections in time. Not whether it was received.
    pub flushed: bool,
}

/// A socket that is being closed.
pub(super) struct Closing {
    pub(super) deadline: Instant,
    pub(super) report: CloseReport,
    pub(super) reply: Vec<oneshot::Sender<CloseReport>>,
    pub(super) done: bool,
}

/// A socket that changes its key.
pub(super) struct Rebinding {
    pub(super) deadline: Instant,
    pub(super) reply: oneshot::Sender<Result<(), LinkError>>,
}
