//! A call that may wait for the other copies, without occupying a thread of the mount.

use std::sync::Arc;

use super::caller::Caller;

pub(super) type OnCall = Arc<dyn Fn(PendingCall) + Send + Sync>;

/// What a [`PendingCall`] has done.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CallKind {
    /// It has changed a file or a directory.
    Change,
    /// It has synced one.
    Sync,
}

/// A call of the service that the local disk has completed, and that has not returned yet. If it is dropped, it fails
/// with EIO.
///
/// A killed process cannot exit until its call returns. Code that holds back the reply must therefore
/// check [whether the caller was killed](Self::is_caller_killed), and stop waiting if it was.
pub struct PendingCall {
    pub(super) kind: CallKind,
    pub(super) last_change: u64,
    pub(super) caller: Caller,
    pub(super) succeed: Box<dyn FnOnce() + Send + Sync>,
}

impl PendingCall {
    /// What it has done.
    pub fn kind(&self) -> CallKind {
        self.kind
    }

    /// The number of the last change that the call has made, or has synced.
    pub fn last_change(&self) -> u64 {
        self.last_change
    }

    /// Whether the calling thread has got a fatal signal.
    pub fn is_caller_killed(&self) -> bool {
        self.caller.is_killed()
    }

    /// Lets the call succeed.
    pub fn confirm(self) {
        (self.succeed)();
    }
}
