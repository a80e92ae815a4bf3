//! Tells which threads are at work on the mount. Reading what the kernel has cached goes unnoticed.

use std::sync::OnceLock;
use std::sync::atomic::{AtomicU32, Ordering};
use std::sync::mpsc::{self, Receiver, SyncSender};

const REMEMBERED: usize = 1024;
const MOST_PENDING: usize = 256;

/// A thread has made its first call of a kind.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct FirstCall {
    /// Its id.
    pub thread: i32,
    /// It has changed something.
    pub is_change: bool,
}

pub(super) struct Callers {
    /// Each thread has one place for its reads and one for its changes, which it shares with others.
    known: Box<[AtomicU32]>,
    listener: OnceLock<SyncSender<FirstCall>>,
}

impl Default for Callers {
    fn default() -> Self {
        Self { known: (0..2 * REMEMBERED).map(|_| AtomicU32::new(0)).collect(), listener: OnceLock::new() }
    }
}

impl Callers {
    /// Only the first receiver gets any.
    pub(super) fn listen(&self) -> Receiver<FirstCall> {
        let (sender, receiver) = mpsc::sync_channel(MOST_PENDING);
        self.listener.get_or_init(|| sender);
        receiver
    }

    /// It never waits: a look at the caller could need a lock that this holds while it waits for the mount.
    pub(super) fn note(&self, thread: u32, is_change: bool) {
        let place = &self.known[thread as usize % REMEMBERED * 2 + usize::from(is_change)];
        if thread == 0 || place.load(Ordering::Relaxed) == thread {
            return;
        }

        let call = FirstCall { thread: thread.cast_signed(), is_change };
        if self.listener.get().is_some_and(|listener| listener.try_send(call).is_ok()) {
            place.store(thread, Ordering::Relaxed);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_thread_is_told_once_for_its_reads_and_once_for_its_changes() {
        let callers = Callers::default();
        let told = callers.listen();
        for (thread, is_change) in [(7, false), (0, true), (7, false), (7, true), (7, true)] {
            callers.note(thread, is_change);
        }

        assert!(told.try_iter().eq([false, true].map(|is_change| FirstCall { thread: 7, is_change })));
    }
}
