//! Creates, checks and removes the locked file that represents one of this process's records.

use std::fs::{self, DirBuilder, File, OpenOptions};
use std::io::{self, ErrorKind, Write};
use std::os::fd::OwnedFd;
use std::os::unix::fs::{DirBuilderExt, FileExt, MetadataExt};
use std::path::{Path, PathBuf};
use std::sync::{Mutex, PoisonError};
use std::time::{Duration, Instant};

use rustix::fs::{FlockOperation, flock};
use rustix::io::Errno;

use super::tree::{
    SEQUENCE, Tree, file_of_record, is_at, is_held, newer_values, open_record, record_of_file, remove,
    remove_files, unless_gone,
};
use crate::backend::unix_micros;
use crate::error::Error;
use crate::record;
use crate::service::Service;

/// Temporary name of a new record. The lock on the sequence file ensures there is only one at a time.
const FRESH: &str = ".fresh";
/// Interval between attempts to lock the sequence file. Other processes hold that lock for a write and a
/// rename.
const LOCK_RETRY_INTERVAL: Duration = Duration::from_millis(3);

/// A record whose file is open and locked.
#[derive(Debug)]
pub(super) struct LockedRecord {
    file: File,
    path: PathBuf,
    pub(super) created: u64,
    /// The number of the last update that was written.
    updated: Mutex<u64>,
}

impl Tree {
    /// Creates a record, replacing any other with the same id. Candidate ids are unique.
    pub(super) fn enter(&self, service: &Service) -> Result<LockedRecord, Error> {
        let folder = self.folder(&service.name);
        self.make(&folder)?;
        let sequence = self.lock_sequence()?;
        // Also consider numbers that this process has seen: the directory may have been lost and recreated.
        let mut last = self.last(&sequence)?.max(self.highest());
        let mut replaced = Vec::new();
        for file in self.entries(&folder)?.unwrap_or_default() {
            let Some((created, id)) = record_of_file(&file) else { continue };
            // Even if the sequence file was deleted, a new candidate must not jump the queue.
            last = last.max(created);
            if id == service.id {
                replaced.push(folder.join(&file));
            }
        }
        if service.name.is_candidate_queue() {
            // This number becomes a token, which must grow even if all files and processes were lost.
            last = last.max(unix_micros());
        }
        let created = last.checked_add(1).ok_or_else(|| Error::Refused {
            backend: self.address(),
            what: format!(
                "sequence number overflow after {last}: remove the file with that number from {}",
                folder.display()
            ),
        })?;
        self.remember(&sequence, created)?;
        self.saw(created);

        let (fresh, path) = (folder.join(FRESH), folder.join(file_of_record(created, &service.id)));
        let put = || -> io::Result<File> {
            // May be left over from a process that died at this point.
            fs::remove_file(&fresh).or_else(unless_gone)?;
            let mut file = OpenOptions::new().read(true).write(true).create_new(true).open(&fresh)?;
            // Locked before it is visible, so that it never looks like the record of a dead process.
            flock(&file, FlockOperation::NonBlockingLockExclusive)?;
            file.write_all(&record::encode(service))?;
            fs::rename(&fresh, &path)?;
            Ok(file)
        };
        let file = put().map_err(|error| self.error("writing", &path, &error))?;
        for old in replaced {
            remove_files(&old).map_err(|error| self.error("replacing", &old, &error))?;
        }
        Ok(LockedRecord { file, path, created, updated: Mutex::default() })
    }

    /// Creates the directories. Only the owner may access the root, because write access is enough to remove
    /// records. Existing directories keep their modes.
    fn make(&self, folder: &Path) -> Result<(), Error> {
        let mut root = DirBuilder::new();
        root.recursive(true).mode(0o700);
        root.create(&self.root).map_err(|error| self.error("creating", &self.root, &error))?;
        fs::create_dir_all(folder).map_err(|error| self.error("creating", folder, &error))
    }

    fn lock_sequence(&self) -> Result<File, Error> {
        let path = self.root.join(SEQUENCE);
        let failed = |error: io::Error| self.error("locking", &path, &error);
        let start = Instant::now();
        // A blocking lock could wait forever if the holder is stopped. Leave part of the timeout for the
        // remaining steps.
        let longest = self.timeout.mul_f64(0.75);
        while start.elapsed() < longest {
            let mut options = OpenOptions::new();
            let file =
                options.read(true).write(true).create(true).truncate(false).open(&path).map_err(failed)?;
            match flock(&file, FlockOperation::NonBlockingLockExclusive) {
                Ok(()) if is_at(&file, &path).map_err(failed)? => return Ok(file),
                Ok(()) => {}
                Err(Errno::WOULDBLOCK) => std::thread::sleep(LOCK_RETRY_INTERVAL),
                Err(error) => return Err(failed(error.into())),
            }
        }
        let what = format!(
            "cannot lock {} within {longest:?}: is the process that holds the lock stopped?",
            path.display(),
        );
        Err(Error::Disconnected { backend: self.address(), what })
    }

    fn last(&self, sequence: &File) -> Result<u64, Error> {
        let path = self.root.join(SEQUENCE);
        let mut text = [0; 32];
        let length = sequence.read_at(&mut text, 0).map_err(|error| self.error("reading", &path, &error))?;
        let text = String::from_utf8_lossy(&text[..length]);
        match text.trim_end() {
            "" => Ok(0),
            number => number.parse().map_err(|_| Error::Refused {
                backend: self.address(),
                what: format!(
                    "{} contains {number:?}, not a number: replace it with a number above all tokens so far",
                    path.display()
                ),
            }),
        }
    }

    /// Syncs the last number to disk before it is used, so no token is issued twice, even after a host crash.
    fn remember(&self, sequence: &File, last: u64) -> Result<(), Error> {
        let write = || -> io::Result<()> {
            let first = sequence.metadata()?.len() == 0;
            sequence.write_all_at(format!("{last:020}\n").as_bytes(), 0)?;
            sequence.sync_data()?;
            if first { File::open(&self.root)?.sync_all() } else { Ok(()) }
        };
        write().map_err(|error| self.error("writing", &self.root.join(SEQUENCE), &error))
    }
}

impl LockedRecord {
    /// Why the record is lost; `None` while it exists. Even a brief loss is final: another candidate may have
    /// become leader.
    pub(super) fn lost(&self) -> io::Result<Option<String>> {
        let path = self.path.display();
        if self.file.metadata()?.nlink() == 0 {
            return Ok(Some(format!("the record {path} was deleted")));
        }
        let found = match open_record(&self.path) {
            Ok(found) => found,
            Err(error) if error.kind() == ErrorKind::NotFound => None,
            Err(error) => return Err(error),
        };
        match found {
            Some(found) if is_at(&self.file, &self.path)? => {
                Ok((!is_held(&found)?).then(|| format!("the lock on the record {path} was released")))
            }
            _ => Ok(Some(format!("the record {path} was moved"))),
        }
    }

    /// Writes the values of update `nth`, unless a later one was already written. They go into a separate
    /// file that is replaced atomically, so readers never see a partial write and the record keeps its lock,
    /// which a guard may share.
    pub(super) fn update(&self, nth: u64, service: &Service) -> io::Result<()> {
        let mut updated = self.updated.lock().unwrap_or_else(PoisonError::into_inner);
        if nth > *updated {
            let values = newer_values(&self.path);
            let fresh = values.with_extension("fresh");
            fs::write(&fresh, record::encode(service))?;
            fs::rename(&fresh, &values)?;
            *updated = nth;
        }
        Ok(())
    }

    /// Removes the record, even if others have copies of the descriptor.
    pub(super) fn end(&self) -> io::Result<()> {
        let removed = remove(&self.path, &self.file);
        // If the record cannot be removed, unlocking it still marks it as dead.
        let freed = flock(&self.file, FlockOperation::Unlock).map_err(io::Error::from);
        removed.or(freed)
    }

    pub(super) fn copy(&self) -> io::Result<OwnedFd> {
        self.file.try_clone().map(OwnedFd::from)
    }
}
