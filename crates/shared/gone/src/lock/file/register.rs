//! The register of one id: `DIR/NAME.register.json`.
//!
//! **A writer compares and replaces the file under the lock on `DIR/NAME.register.lock`.** Readers lock nothing, so a
//! frozen writer does not block them.

use std::fs::{File, TryLockError};
use std::time::Duration;

use super::files::{LeaseFiles, file_error};
use super::record::FORMAT;
use crate::error::LockError;
use crate::lock::register::{RegisterStore, Versioned};

/// Writers poll the lock, because a thread that waits for it could not be cancelled at the timeout.
const LOCK_PAUSE: Duration = Duration::from_millis(2);

#[derive(serde::Serialize, serde::Deserialize)]
struct RegisterFile {
    format: u32,
    /// Random, so that a file that was deleted and made again never matches an old one.
    version: u64,
    text: String,
}

#[derive(Clone)]
pub(super) struct RegisterFiles(pub(super) LeaseFiles);

impl RegisterStore for RegisterFiles {
    async fn get(&self) -> Result<Option<Versioned>, LockError> {
        let files = self.0.clone();
        threads::blocking(move || read_durable(&files)).await
    }

    async fn set(&self, version: u64, text: &str) -> Result<Option<u64>, LockError> {
        let lock = self.lock_for_writing().await?;

        let new =
            RegisterFile { format: FORMAT, version: rand::random_range(1..1 << 53), text: text.to_owned() };
        let files = self.0.clone();
        threads::blocking(move || {
            // The thread owns the lock, so that it is held until the write ends, even if the caller has timed out.
            let _lock = lock;
            replace_if_version(&files, version, &new)
        })
        .await
    }
}

impl RegisterFiles {
    /// Waits for the writers' lock, which lasts until the returned file is closed.
    async fn lock_for_writing(&self) -> Result<File, LockError> {
        let files = self.0.clone();
        let lock =
            threads::blocking(move || files.make_folder().and_then(|()| files.open_lock_file())).await?;

        loop {
            match lock.try_lock() {
                Ok(()) => return Ok(lock),
                Err(TryLockError::WouldBlock) => tokio::time::sleep(LOCK_PAUSE).await,
                Err(TryLockError::Error(error)) => return Err(file_error("locking", &self.0.lock, error)),
            }
        }
    }
}

fn read_durable(files: &LeaseFiles) -> Result<Option<Versioned>, LockError> {
    let Some(RegisterFile { version, text, .. }) = load(files)? else { return Ok(None) };

    // The writer may not have synced its rename yet, and a power cut must not undo what was read.
    let synced = File::open(&files.folder).and_then(|folder| folder.sync_all());
    synced.map_err(|error| file_error("syncing", &files.folder, error))?;

    Ok(Some(Versioned { text, version }))
}

/// The compare-and-set. The caller holds the writers' lock.
fn replace_if_version(
    files: &LeaseFiles,
    expected_version: u64,
    new: &RegisterFile,
) -> Result<Option<u64>, LockError> {
    let stored_version = load(files)?.map_or(0, |stored| stored.version);
    if stored_version != expected_version {
        return Ok(None);
    }

    let is_first_write = expected_version == 0;
    if is_first_write {
        sync_parents(files);
    }
    files.write_json(new)?;
    Ok(Some(new.version))
}

fn load(files: &LeaseFiles) -> Result<Option<RegisterFile>, LockError> {
    files.read_json(|stored: &RegisterFile| stored.format)
}

/// Makes the directory itself durable, since it may be new. A parent that cannot be opened or synced is not one that
/// we made.
fn sync_parents(files: &LeaseFiles) {
    for parent in files.folder.canonicalize().unwrap_or_default().ancestors().skip(1) {
        let _ = File::open(parent).and_then(|parent| parent.sync_all());
    }
}
