//! A backup's directory, and the copies in it.

use std::collections::HashMap;
use std::fs::{File, TryLockError};
use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::{Context, ensure};
use daemon::private;
use parking_lot::Mutex;

use crate::checksums::{CHECKSUMS, FILES, POINT};
use crate::copy::Copy;
use crate::disk;

pub(crate) const COPIES: &str = "copies";
pub(crate) const CHANGES: &str = "changes";
pub(crate) const LATEST: &str = "latest";
/// While anyone has a shared lock on this file, `latest` stays and nothing is deleted.
pub(crate) const LOCK: &str = "lock";
/// A copy may be unreadable only for the moment.
const RETRY_AFTER: Duration = Duration::from_secs(60);

/// The copies of a backup.
#[derive(Default)]
pub(crate) struct Copies {
    /// The oldest first.
    pub(crate) usable: Vec<Copy>,
    /// A sentence for each of the others.
    pub(crate) unreadable: Vec<String>,
}

/// A backup, or what another tool has kept of one: `latest` and `changes`.
#[derive(Clone, Debug)]
pub struct Archive {
    pub(crate) directory: PathBuf,
    pub(crate) memory: Arc<Memory>,
}

/// What all clones of an [`Archive`] share.
#[derive(Debug, Default)]
pub(crate) struct Memory {
    /// The follower looks at its copies every few seconds, and one of version 0.5 can take a second to read.
    copies: Mutex<HashMap<PathBuf, Reading>>,
    /// The notes of damage that the disk has refused, by their names.
    pub(crate) unsaved_notes: Mutex<HashMap<String, String>>,
}

/// What was read of a copy, from which files, and when.
type Reading = (Version, Instant, Result<Copy, String>);

/// The inodes and the ctimes of the files from which a copy is read.
type Version = [Option<(u64, i64, i64)>; 2];

fn version_of(copy: &Path) -> Version {
    [POINT, CHECKSUMS].map(|name| {
        let file = copy.join(name).metadata().ok()?;
        Some((file.ino(), file.ctime(), file.ctime_nsec()))
    })
}

fn read_copy(path: &Path) -> Result<Copy, String> {
    Copy::read(path.to_owned()).map_err(|error| {
        format!(
            "the copy {} cannot be used ({error:#}): you can still read its files by hand; if it is damaged, delete it",
            path.display()
        )
    })
}

impl Archive {
    pub(crate) fn at(directory: &Path) -> Self {
        Self { directory: directory.to_owned(), memory: Arc::default() }
    }

    /// Whether this is the directory of a backup that has a copy.
    pub fn is_at(directory: &Path) -> bool {
        let archive = Self::at(directory);
        let is_copy = |path: &PathBuf| path.join(POINT).is_file();
        disk::entries(&directory.join(COPIES)).is_ok_and(|copies| copies.iter().any(is_copy))
            || directory.join(LATEST).join(POINT).is_file() && archive.changes().is_dir()
    }

    /// The backup of which this directory is a part, other than the service's files: `latest`, `copies` or one in that.
    pub fn around(directory: &Path) -> Option<&Path> {
        directory
            .ancestors()
            .skip(1)
            .take(2)
            .find(|above| above.join(CHANGES).is_dir() && Self::is_at(above))
            .filter(|_| !directory.ends_with(FILES))
    }

    /// # Errors
    /// If there is no backup in this directory.
    pub fn open(directory: &Path) -> anyhow::Result<Self> {
        let shown = directory.display();
        directory.read_dir().with_context(|| format!("cannot read {shown}"))?;

        let archive = Self::at(directory);
        let copies = archive.copies()?;
        let has_copy = !copies.usable.is_empty() || !copies.unreadable.is_empty();
        ensure!(
            has_copy || archive.changes().is_dir(),
            "{shown} is not a backup that follows a service: name the directory that has `latest` and \
             `changes`"
        );
        ensure!(
            has_copy,
            "{shown} has no complete copy yet: `standby-runner status` on the service's machine says why"
        );
        Ok(archive)
    }

    pub(crate) fn changes(&self) -> PathBuf {
        self.directory.join(CHANGES)
    }

    /// The last copy that can be read.
    ///
    /// # Errors
    /// If the directory cannot be read.
    pub fn newest_copy(&self) -> anyhow::Result<Option<Copy>> {
        Ok(self.copies()?.usable.pop())
    }

    pub(crate) fn copies(&self) -> anyhow::Result<Copies> {
        let directory = self.directory.join(COPIES);
        let mut known = self.memory.copies.lock();
        let mut paths =
            disk::entries(&directory).with_context(|| format!("cannot read {}", directory.display()))?;

        let latest = self.directory.join(LATEST);
        if latest.symlink_metadata().is_ok_and(|found| found.is_dir()) {
            paths.push(latest);
        }

        let mut copies = Copies::default();
        let mut earlier = std::mem::take(&mut *known);
        for path in paths {
            let version = version_of(&path);
            let (at, read) = match earlier.remove(&path) {
                Some((same, at, read)) if same == version && (read.is_ok() || at.elapsed() < RETRY_AFTER) => {
                    (at, read)
                }
                _ => (Instant::now(), read_copy(&path)),
            };

            // One may expire while it is being read.
            match &read {
                _ if !path.is_dir() => continue,
                Ok(copy) => copies.usable.push(copy.clone()),
                Err(why) => copies.unreadable.push(why.clone()),
            }
            known.insert(path, (version, at, read));
        }
        copies.usable.sort_by_key(|copy| copy.point.next_change);
        Ok(copies)
    }

    /// Keeps the follower from deleting anything, until the result is dropped.
    ///
    /// # Errors
    /// If the lock cannot be taken. A directory without that file has no follower.
    pub fn hold(&self) -> anyhow::Result<Option<File>> {
        let path = self.directory.join(LOCK);
        match File::open(&path).and_then(|file| lock_shared(&file).map(|()| file)) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
            locked => locked.map(Some).with_context(|| format!("cannot lock {}", path.display())),
        }
    }
}

/// Does not wait for a lock that any local user could be holding.
fn lock_shared(file: &File) -> io::Result<()> {
    if !private::is_open_to_others(&file.metadata()?) {
        return file.lock_shared();
    }

    match file.try_lock_shared() {
        Ok(()) | Err(TryLockError::WouldBlock) => Ok(()),
        Err(TryLockError::Error(error)) => Err(error),
    }
}

#[cfg(test)]
mod tests {
    use std::fs;
    use std::os::unix::fs::PermissionsExt;

    use testkit::TempDir;

    use super::*;
    use crate::Follower;

    #[test]
    fn no_other_user_can_hold_a_lock_of_a_backup() {
        let top = TempDir::new();
        let lock_files = [top.write(LOCK, ""), top.write("follower.lock", "")];
        for file in &lock_files {
            fs::set_permissions(file, fs::Permissions::from_mode(0o644)).unwrap();
        }

        let of_stranger = File::open(top.join(LOCK)).unwrap();
        of_stranger.lock().unwrap();
        assert!(Archive::at(&top).hold().unwrap().is_some());

        let _follower = Follower::open(&top, "wiki").unwrap();
        for file in &lock_files {
            assert!(!private::is_open_to_others(&file.metadata().unwrap()), "{}", file.display());
        }
    }
}
