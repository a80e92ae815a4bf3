//! Snapshots of a log in files that is in use, from which a backup is made.
//!
//! A snapshot has the files as a kill of the process would leave them, so it needs no rules of its own. All changes wait
//! while it is taken. That is brief, because only the journals change in place: all other files get a second name.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::{Arc, PoisonError, RwLock, RwLockReadGuard};

use super::journal::random;
use super::recover::{FOLDERS, JOURNAL_FOLDERS};
use crate::disk::{Disk, DiskFile, RealDisk};

const PREFIX: &str = "snapshot-";

/// Base name of the directory's format file.
pub(crate) const PURPOSE: &str = "update-log";

pub(crate) fn format_file() -> String {
    format!("{PURPOSE}.format")
}

/// The names of the files of a log, without its lock and its format.
pub(crate) fn data_files(dir: &Path) -> io::Result<Vec<String>> {
    let disk = RealDisk::new(dir);
    let mut names = disk.list("")?;
    names.retain(|name| name != "lock" && !name.ends_with(".format") && dir.join(name).is_file());

    // Some archives and object stores drop empty folders. The recovery notices files that are missing.
    for folder in FOLDERS.into_iter().filter(|folder| !matches!(dir.join(folder).try_exists(), Ok(false))) {
        names.extend(disk.list(folder)?.iter().map(|name| format!("{folder}/{name}")));
    }
    Ok(names)
}

/// Each change holds it for reading, and a snapshot for writing.
#[derive(Clone, Default)]
struct Gate(Arc<RwLock<()>>);

impl Gate {
    fn pass(&self) -> RwLockReadGuard<'_, ()> {
        self.0.read().unwrap_or_else(PoisonError::into_inner)
    }
}

/// The directory of a log, of which snapshots can be taken.
pub(crate) struct SnapshotDisk {
    disk: RealDisk,
    gate: Gate,
}

impl SnapshotDisk {
    pub(crate) fn new(dir: &Path) -> Self {
        Self { disk: RealDisk::new(dir), gate: Gate::default() }
    }

    fn take_snapshot(&self) -> io::Result<String> {
        let _frozen = self.gate.0.write().unwrap_or_else(PoisonError::into_inner);
        self.remove_snapshots()?;

        let name = format!("{PREFIX}{:016x}", random());
        let snapshot = RealDisk::new(&self.disk.path(&name));
        [""].into_iter().chain(FOLDERS).try_for_each(|folder| snapshot.make_folder(folder))?;

        let growing = self.growing_files()?;
        for file in data_files(&self.disk.path(""))?.into_iter().chain([format_file()]) {
            if growing.contains(&file) {
                std::fs::copy(self.disk.path(&file), snapshot.path(&file))?;
            } else {
                std::fs::hard_link(self.disk.path(&file), snapshot.path(&file))?;
            }
        }
        Ok(name)
    }

    /// The newest file of each journal, and the one before it, to which a journal returns if it cannot begin a new one.
    fn growing_files(&self) -> io::Result<Vec<String>> {
        let mut growing = Vec::new();

        for folder in JOURNAL_FOLDERS {
            let mut names = self.disk.list(folder)?;
            names.sort_by_key(|name| (name.len(), name.clone()));
            names.retain(|name| !name.ends_with(".new"));
            growing.extend(names.iter().rev().take(2).map(|name| format!("{folder}/{name}")));
        }
        Ok(growing)
    }

    /// Removes what a backup that was interrupted has left. One that is still reading then fails as a whole.
    pub(crate) fn remove_snapshots(&self) -> io::Result<()> {
        for name in self.disk.list("")?.iter().filter(|name| name.starts_with(PREFIX)) {
            let doomed = format!("{name}-old");
            self.disk.rename(name, &doomed)?;
            std::fs::remove_dir_all(self.disk.path(&doomed))?;
        }
        Ok(())
    }

    fn gated(&self, file: Arc<dyn DiskFile>) -> Arc<dyn DiskFile> {
        Arc::new(GatedFile { file, gate: self.gate.clone() })
    }
}

impl Disk for SnapshotDisk {
    fn list(&self, folder: &str) -> io::Result<Vec<String>> {
        self.disk.list(folder)
    }

    fn make_folder(&self, folder: &str) -> io::Result<()> {
        self.disk.make_folder(folder)
    }

    fn create(&self, name: &str) -> io::Result<Arc<dyn DiskFile>> {
        let _passing = self.gate.pass();
        Ok(self.gated(self.disk.create(name)?))
    }

    fn open(&self, name: &str) -> io::Result<Arc<dyn DiskFile>> {
        Ok(self.gated(self.disk.open(name)?))
    }

    fn rename(&self, from: &str, to: &str) -> io::Result<()> {
        let _passing = self.gate.pass();
        self.disk.rename(from, to)
    }

    fn link(&self, from: &str, to: &str) -> io::Result<()> {
        let _passing = self.gate.pass();
        self.disk.link(from, to)
    }

    fn remove(&self, name: &str) -> io::Result<()> {
        let _passing = self.gate.pass();
        self.disk.remove(name)
    }

    fn sync_folder(&self, folder: &str) -> io::Result<()> {
        self.disk.sync_folder(folder)
    }

    fn snapshot(&self) -> io::Result<String> {
        self.take_snapshot()
    }

    fn shortage(&self) -> Option<&'static str> {
        self.disk.shortage()
    }

    fn path(&self, name: &str) -> PathBuf {
        self.disk.path(name)
    }
}

struct GatedFile {
    file: Arc<dyn DiskFile>,
    gate: Gate,
}

impl DiskFile for GatedFile {
    fn write_at(&self, bytes: &[u8], offset: u64) -> io::Result<usize> {
        let _passing = self.gate.pass();
        self.file.write_at(bytes, offset)
    }

    fn read_at(&self, bytes: &mut [u8], offset: u64) -> io::Result<usize> {
        self.file.read_at(bytes, offset)
    }

    fn sync(&self) -> io::Result<()> {
        self.file.sync()
    }

    fn allocate(&self, offset: u64, len: u64) -> io::Result<()> {
        let _passing = self.gate.pass();
        self.file.allocate(offset, len)
    }

    fn set_len(&self, len: u64) -> io::Result<()> {
        let _passing = self.gate.pass();
        self.file.set_len(len)
    }

    fn len(&self) -> io::Result<u64> {
        self.file.len()
    }
}
