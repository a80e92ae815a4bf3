//! The paths of one id, and the operations on its lock file.
//!
//! A lock belongs to a file and not to its path. So **a lock counts only while the path still leads to the file,**
//! which [`LeaseFiles::is_current_lock_file`] checks.

use std::fs::{self, File, OpenOptions};
use std::io;
use std::os::unix::fs::{DirBuilderExt, MetadataExt, OpenOptionsExt};
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use rustix::fs::{FlockOperation, flock};

use crate::error::LockError;
use crate::lock::Id;

use super::HeldLocks;

/// How many times a runner retries a lock that another process may hold for only a moment.
pub(super) const LOCK_ATTEMPTS: u32 = 20;
/// The pause between those attempts.
pub(super) const LOCK_RETRY_PAUSE: Duration = Duration::from_millis(5);

/// The files of one id.
#[derive(Clone)]
pub(super) struct LeaseFiles {
    pub(super) lock: PathBuf,
    pub(super) record: PathBuf,
    pub(super) folder: PathBuf,
    pub(super) id: Id,
    pub(super) held: Arc<Mutex<HeldLocks>>,
}

impl LeaseFiles {
    pub(super) fn make_folder(&self) -> Result<(), LockError> {
        // With write access to the directory, others could take or release leases.
        let created = fs::DirBuilder::new().recursive(true).mode(0o700).create(&self.folder);
        created.map_err(|error| file_error("creating the directory", &self.folder, error))
    }

    /// Opens or creates the lock file, without locking it.
    pub(super) fn open_lock_file(&self) -> Result<File, LockError> {
        OpenOptions::new()
            .create(true)
            .truncate(false)
            .write(true)
            .mode(0o600)
            .open(&self.lock)
            .map_err(|error| file_error("opening", &self.lock, error))
    }

    /// Whether the path of the lock file still leads to this file.
    pub(super) fn is_current_lock_file(&self, file: &File) -> bool {
        let Ok(opened) = file.metadata() else { return false };
        fs::metadata(&self.lock)
            .is_ok_and(|at_path| at_path.dev() == opened.dev() && at_path.ino() == opened.ino())
    }
}

/// Locks the file without waiting. It also succeeds if this descriptor has the lock already.
pub(super) fn try_lock(file: &File) -> rustix::io::Result<()> {
    flock(file, FlockOperation::NonBlockingLockExclusive)
}

pub(super) fn file_error(doing: &'static str, path: &Path, source: io::Error) -> LockError {
    LockError::File { doing, path: path.display().to_string(), source }
}
