//! A sync that waits for the other copies, without occupying a thread of the mount.

use std::sync::Arc;

use fuser::{Errno, ReplyEmpty};

use super::caller::Caller;

pub(super) type OnSync = Arc<dyn Fn(PendingSync) + Send + Sync>;

/// An `fsync` of the service that the local disk has completed, and that has not returned yet.
///
/// A killed process cannot exit until its `fsync` returns. Code that holds back the reply must therefore
/// check [whether the caller was killed](Self::is_caller_killed), and stop waiting if it was.
#[derive(Debug)]
pub struct PendingSync {
    pub(super) last_change: u64,
    pub(super) caller: Caller,
    pub(super) reply: ReplyEmpty,
}

impl PendingSync {
    /// The number of the last change that was made before the call.
    pub fn last_change(&self) -> u64 {
        self.last_change
    }

    /// Whether the calling thread has got a fatal signal.
    pub fn is_caller_killed(&self) -> bool {
        self.caller.is_killed()
    }

    /// Lets the call succeed.
    pub fn confirm(self) {
        self.reply.ok();
    }

    /// Lets the call fail with EIO.
    pub fn fail(self) {
        self.reply.error(Errno::EIO);
    }
}
