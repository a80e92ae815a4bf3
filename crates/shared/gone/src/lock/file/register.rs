//! The register of one id: `DIR/NAME.register.json`. Writers lock `DIR/NAME.register.lock`; readers lock nothing.

use std::fs::{File, TryLockError};
use std::time::Duration;

use super::record::FORMAT;
use super::{LeaseFiles, file_error};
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
        threads::blocking(move || {
            let Some(RegisterFile { version, text, .. }) = load(&files)? else { return Ok(None) };
            // The writer may not have synced its rename yet, and a power cut must not undo what was read.
            let synced = File::open(&files.folder).and_then(|folder| folder.sync_all());
            synced.map_err(|error| file_error("syncing", &files.folder, error))?;
            Ok(Some(Versioned { text, version }))
        })
        .await
    }

    async fn set(&self, version: u64, text: &str) -> Result<Option<u64>, LockError> {
        let files = self.0.clone();
        let lock = threads::blocking(move || files.make_folder().and_then(|()| files.open_lock())).await?;
        while let Err(error) = lock.try_lock() {
            match error {
                TryLockError::WouldBlock => tokio::time::sleep(LOCK_PAUSE).await,
                TryLockError::Error(error) => return Err(file_error("locking", &self.0.lock, error)),
            }
        }
        let new =
            RegisterFile { format: FORMAT, version: rand::random_range(1..1 << 53), text: text.to_owned() };
        let files = self.0.clone();
        threads::blocking(move || {
            // Held until the write ends, even if the caller has timed out.
            let _lock = lock;
            if load(&files)?.map_or(0, |old| old.version) != version {
                return Ok(None);
            }
            if version == 0 {
                sync_parents(&files);
            }
            files.write_json(&new)?;
            Ok(Some(new.version))
        })
        .await
    }
}

fn load(files: &LeaseFiles) -> Result<Option<RegisterFile>, LockError> {
    files.read_json(|stored: &RegisterFile| stored.format)
}

/// The directory itself may be new. A parent that cannot be opened or synced is not one that we made.
fn sync_parents(files: &LeaseFiles) {
    for parent in files.folder.canonicalize().unwrap_or_default().ancestors().skip(1) {
        let _ = File::open(parent).and_then(|parent| parent.sync_all());
    }
}
