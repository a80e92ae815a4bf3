//! State shared between the log's callers and its writer thread.
//!
//! A thread that needs both locks takes that of the dead-letter files first, and then the core's.

use std::io;
use std::sync::atomic::AtomicBool;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use common::queue::Sequence;
use tokio::sync::watch;

use super::core::Core;
use super::inbox::Inbox;
use crate::disk::Disk;
use crate::{AppendError, LogError};

/// Maximum number of requests that wait for the writer.
const INBOX_CAPACITY: usize = 1024;

/// The shared state of a file log.
pub(crate) struct Shared {
    core: Mutex<Core>,
    /// Held while a dead letter's file is written or removed.
    dead_letter_files: Mutex<()>,
    pub(crate) inbox: Inbox,
    /// The writer holds its lock for something that takes a sync or longer.
    pub(crate) writer_is_busy: AtomicBool,
    /// The sequence of the next write. Readers wait for it to change.
    pub(crate) tail: watch::Sender<Sequence>,
    pub(crate) disk: Arc<dyn Disk>,
    pub(crate) max_pending_bytes: u64,
    pub(crate) max_keys: u64,
}

impl Shared {
    /// Wraps the recovered state, with an empty inbox.
    pub(crate) fn new(core: Core, disk: Arc<dyn Disk>, max_pending_bytes: u64, max_keys: u64) -> Self {
        let tail = watch::Sender::new(Sequence(core.state.next()));
        Self {
            core: Mutex::new(core),
            dead_letter_files: Mutex::new(()),
            inbox: Inbox::new(INBOX_CAPACITY),
            writer_is_busy: AtomicBool::new(false),
            tail,
            disk,
            max_pending_bytes,
            max_keys,
        }
    }

    /// The state in memory. Held briefly, and never across I/O.
    pub(crate) fn core(&self) -> MutexGuard<'_, Core> {
        self.core.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Locks the dead-letter files.
    pub(crate) fn lock_dead_letter_files(&self) -> MutexGuard<'_, ()> {
        self.dead_letter_files.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// The error for an append that would use the space reserved for cleanup.
    pub(crate) fn disk_full_error(&self) -> AppendError {
        let error =
            io::Error::new(io::ErrorKind::StorageFull, self.disk.shortage().unwrap_or("space is short"));
        AppendError::Log(disk_error(&*self.disk, "write", "log", error))
    }

    /// Fails if the disk is nearly full, or if `bytes` more would exceed the pending limit.
    pub(crate) fn check_capacity(&self, bytes: u64) -> Result<(), AppendError> {
        if self.disk.shortage().is_some() {
            self.core().refused += 1;
            // The writer may have something to clean up.
            self.inbox.wake();
            return Err(self.disk_full_error());
        }

        let mut core = self.core();
        let pending_bytes = core.state.pending_bytes();
        if pending_bytes.saturating_add(bytes) > self.max_pending_bytes {
            core.refused += 1;
            return Err(AppendError::Full { pending_bytes, limit: self.max_pending_bytes });
        }
        Ok(())
    }
}

/// An I/O error on a file.
pub(crate) fn disk_error(disk: &dyn Disk, doing: &'static str, name: &str, error: io::Error) -> LogError {
    LogError::Disk { doing, path: disk.path(name).display().to_string(), source: Arc::new(error) }
}
