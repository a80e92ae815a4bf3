//! Directory layout of the file backend, and the code that reads it.

use std::collections::{BTreeMap, HashSet};
use std::ffi::OsStr;
use std::fs::{self, File, OpenOptions};
use std::io::{self, ErrorKind, Read};
use std::os::fd::{AsFd, BorrowedFd, OwnedFd};
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::{MetadataExt, OpenOptionsExt};
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use rustix::fs::{AtFlags, FlockOperation, Mode, OFlags, RawDir, flock};
use rustix::io::Errno;

use crate::backend::candidate_queue::without_suffix;
use crate::backend::{Names, indexed_list};
use crate::error::Error;
use crate::instances::Snapshot;
use crate::record;
use crate::service::{Instance, Name, Service};

/// Maximum number of bytes read from a record; far more than the largest attributes need.
const LARGEST: u64 = 1 << 20;
/// Maximum number of attempts to read a list that keeps changing.
const READINGS: usize = 50;
/// The initial and the maximum size of the buffer for a folder's entries, in bytes. An entry takes about 80.
const BUFFER_SIZE: std::ops::RangeInclusive<usize> = (64 << 10)..=(64 << 20);

/// File in the root directory that holds the last number issued. Numbers always increase, across all names
/// and prefixes. The file is locked while a record is created.
pub(super) const SEQUENCE: &str = ".sequence";

#[derive(Debug)]
pub(super) struct Tree {
    /// The directory named in the URL.
    pub(super) root: PathBuf,
    /// `root` plus the prefix.
    base: PathBuf,
    pub(super) timeout: Duration,
    /// Whether the root has ever been seen to exist.
    existed: AtomicBool,
    /// The highest record number seen so far; 0 if none.
    highest: AtomicU64,
    /// For each election, the number and the open record of the live candidate that was first.
    pub(super) leaders: Mutex<BTreeMap<Name, (u64, File)>>,
}

impl Tree {
    pub(super) fn new(root: PathBuf, base: PathBuf, timeout: Duration) -> Self {
        Self {
            root,
            base,
            timeout,
            existed: AtomicBool::new(false),
            highest: AtomicU64::new(0),
            leaders: Mutex::default(),
        }
    }

    pub(super) fn address(&self) -> String {
        format!("file:{}", self.root.display())
    }

    /// Does blocking work on another thread: a disk can be slow, and tasks with deadlines must not wait for
    /// it.
    pub(super) async fn run<T: Send + 'static>(
        self: &Arc<Self>,
        work: impl FnOnce(&Self) -> Result<T, Error> + Send + 'static,
    ) -> Result<T, Error> {
        let tree = self.clone();
        let running = threads::blocking(move || work(&tree));
        match tokio::time::timeout(self.timeout, running).await {
            Ok(done) => done,
            Err(_) => Err(Error::Silent { backend: self.address(), within: self.timeout }),
        }
    }

    pub(super) fn problems(&self) -> Vec<String> {
        // The directory may not exist yet; then the nearest folder above it is checked.
        let system = self.root.ancestors().find_map(|folder| rustix::fs::statfs(folder).ok());
        let shared = system.and_then(|system| shared_system(u64::try_from(system.f_type).ok()?));
        let problem = shared.map(|kind| {
            format!(
                "{} is on a network file system ({kind}): a file: store works on one host only; use a \
                 directory on a local disk",
                self.root.display()
            )
        });
        problem.into_iter().collect()
    }

    /// The highest number that this process has seen.
    pub(super) fn highest(&self) -> u64 {
        self.highest.load(Ordering::Relaxed)
    }

    pub(super) fn saw(&self, number: u64) {
        self.highest.fetch_max(number, Ordering::Relaxed);
    }

    /// The directory that holds a service's records.
    pub(super) fn folder(&self, name: &Name) -> PathBuf {
        self.base.join(folder_name(name))
    }

    /// The base directory, and each service's directory.
    pub(super) fn folders(&self) -> Vec<PathBuf> {
        let names = self.named_folders().unwrap_or_default();
        std::iter::once(self.base.clone()).chain(names.iter().map(|name| self.folder(name))).collect()
    }

    fn named_folders(&self) -> Result<Vec<Name>, Error> {
        let found = self.entries(&self.base)?.unwrap_or_default();
        Ok(found.iter().filter_map(|entry| name_of_folder(entry)).collect())
    }

    pub(super) fn names(&self) -> Result<Names, Error> {
        let mut names = Vec::new();
        for name in self.named_folders()? {
            if !self.instances(&name)?.is_empty() {
                names.push(name);
            }
        }
        Ok(indexed_list::names(names))
    }

    pub(super) fn snapshot(&self, name: &Name) -> Result<Snapshot, Error> {
        self.instances(name).map(indexed_list::snapshot)
    }

    /// The live instances, in any order. If the list changes during the read it is read again, so the result
    /// is a consistent snapshot.
    fn instances(&self, name: &Name) -> Result<Vec<Instance>, Error> {
        let folder = self.folder(name);
        let mut gone: HashSet<String> = HashSet::new();
        let mut found = BTreeMap::new();
        for _ in 0..READINGS {
            let (known, listed) = (gone.len(), self.entries(&folder)?.unwrap_or_default());
            found.clear();
            for file in listed {
                let Some((created, id)) = record_of_file(&file).filter(|_| !gone.contains(&file)) else {
                    continue;
                };
                match self.inspect(&folder.join(&file), name, id)? {
                    FoundRecord::Lives(service) => drop(found.insert(created, service)),
                    FoundRecord::Foreign => {}
                    FoundRecord::Gone => drop(gone.insert(file)),
                }
            }
            if gone.len() == known {
                break;
            }
        }
        self.saw(found.last_key_value().map_or(0, |(created, _)| *created));
        // If two records share an id, the newer one is about to remove the older.
        let mut ids = HashSet::new();
        let newest = found.into_iter().rev().filter(|(_, service)| ids.insert(service.id.clone()));
        Ok(newest.map(|(created, service)| Instance { service, created }).collect())
    }

    /// Reads a record, and removes it when its owner is dead.
    fn inspect(&self, path: &Path, name: &Name, id: &str) -> Result<FoundRecord, Error> {
        let file = match open_record(path) {
            Ok(Some(file)) => file,
            Ok(None) => return Ok(FoundRecord::Foreign),
            Err(error) if error.kind() == ErrorKind::NotFound => return Ok(FoundRecord::Gone),
            Err(error) => return Err(self.error("reading", path, &error)),
        };
        let value = read_values(&file, path).map_err(|error| self.error("reading", path, &error))?;
        let Some(service) = record::decode(name, id, &value) else { return Ok(FoundRecord::Foreign) };
        if is_held(&file).map_err(|error| self.error("checking the lock on", path, &error))? {
            return Ok(FoundRecord::Lives(service));
        }
        // Without write access, leave the removal to others. The record is not listed either way.
        let _ = remove(path, &file);
        Ok(FoundRecord::Gone)
    }

    /// The names of a directory's entries, except hidden and non-UTF-8 ones; `None` if it does not exist.
    /// Fails if it is missing or empty because the whole root has vanished.
    pub(super) fn entries(&self, folder: &Path) -> Result<Option<Vec<String>>, Error> {
        let Some(root) = self.open_root()? else { return Ok(None) };
        let within = folder.strip_prefix(&self.root).ok().filter(|within| !within.as_os_str().is_empty());
        let found = match entries(root.as_fd(), within.unwrap_or(Path::new("."))) {
            Ok(found) => Some(found),
            Err(Errno::NOENT) => None,
            // A plain file among the service directories is not ours.
            Err(Errno::NOTDIR) => None,
            Err(error) => return Err(self.error("reading", folder, &error.into())),
        };
        if found.as_ref().is_none_or(Vec::is_empty) {
            self.expect_sequence(&root)?;
        }
        Ok(found)
    }

    /// `None` if the root never existed, which means nothing has registered. Fails if it did exist: it was
    /// moved or unmounted.
    fn open_root(&self) -> Result<Option<OwnedFd>, Error> {
        let flags = OFlags::PATH | OFlags::DIRECTORY | OFlags::CLOEXEC;
        match rustix::fs::open(&self.root, flags, Mode::empty()) {
            Ok(root) => {
                self.existed.store(true, Ordering::Relaxed);
                Ok(Some(root))
            }
            Err(Errno::NOENT) if self.existed.load(Ordering::Relaxed) => Err(self.vanished("is gone")),
            Err(Errno::NOENT) => Ok(None),
            Err(error) => Err(self.error("reading", &self.root, &error.into())),
        }
    }

    /// Fails if we see an empty mount point instead of the directory that held records.
    fn expect_sequence(&self, root: &OwnedFd) -> Result<(), Error> {
        let gone = self.highest() > 0
            && rustix::fs::statat(root, SEQUENCE, AtFlags::SYMLINK_NOFOLLOW).err() == Some(Errno::NOENT);
        if gone { Err(self.vanished("is empty")) } else { Ok(()) }
    }

    fn vanished(&self, how: &str) -> Error {
        let what =
            format!("{} {how}, but held records before: was it moved or unmounted?", self.root.display());
        Error::Disconnected { backend: self.address(), what }
    }

    pub(super) fn error(&self, doing: &str, path: &Path, error: &io::Error) -> Error {
        let (backend, what) = (self.address(), format!("{doing} {}: {error}", path.display()));
        match error.kind() {
            ErrorKind::PermissionDenied | ErrorKind::ReadOnlyFilesystem => Error::Refused {
                backend,
                what: format!("{what}; give this user read and write access, or use another directory"),
            },
            // A file is where the directory should be.
            ErrorKind::NotADirectory | ErrorKind::AlreadyExists | ErrorKind::InvalidFilename => {
                Error::Refused { backend, what: format!("{what}; use another directory") }
            }
            _ => Error::Disconnected { backend, what },
        }
    }
}

/// What was found at a record's path.
enum FoundRecord {
    Lives(Service),
    Foreign,
    Gone,
}

/// The directory name for a service. Our own files begin with a dot, so a name that begins with a dot or `%`
/// is prefixed with `%`.
pub(super) fn folder_name(name: &Name) -> String {
    let mark = if name.as_str().starts_with(['.', '%']) { "%" } else { "" };
    format!("{mark}{name}")
}

fn name_of_folder(folder: &str) -> Option<Name> {
    let name = Name::new(folder.strip_prefix('%').unwrap_or(folder)).ok()?;
    (folder_name(&name) == folder).then_some(name)
}

/// A record's file name: at most 243 of the allowed 255 bytes, including a candidate's random suffix. Ids
/// contain no slash.
pub(super) fn file_of_record(created: u64, id: &str) -> String {
    format!("{created:020}-{id}.json")
}

pub(super) fn record_of_file(file: &str) -> Option<(u64, &str)> {
    let (created, id) = file.strip_suffix(".json")?.split_at_checked(20)?;
    let id = id.strip_prefix('-')?;
    let created = created.bytes().all(|byte| byte.is_ascii_digit()).then(|| created.parse().ok())??;
    (Name::new(id).is_ok() || Name::new(without_suffix(id)).is_ok()).then_some((created, id))
}

/// Opens a record; `None` if it is not a regular file.
pub(super) fn open_record(path: &Path) -> io::Result<Option<File>> {
    // Do not follow a symlink or block on a FIFO.
    let flags = (OFlags::NOFOLLOW | OFlags::NONBLOCK).bits();
    let flags = i32::try_from(flags).map_err(io::Error::other)?;
    match OpenOptions::new().read(true).custom_flags(flags).open(path) {
        Ok(file) => Ok(file.metadata()?.is_file().then_some(file)),
        Err(error) if Errno::from_io_error(&error) == Some(Errno::LOOP) => Ok(None),
        Err(error) => Err(error),
    }
}

/// The file with a record's updated values. It is hidden, so it is not mistaken for a record.
pub(super) fn newer_values(record: &Path) -> PathBuf {
    let mut name = std::ffi::OsString::from(".");
    name.push(record.file_name().unwrap_or_default());
    record.with_file_name(name)
}

/// Reads the current values of an open record.
fn read_values(record: &File, path: &Path) -> io::Result<Vec<u8>> {
    let newer = match open_record(&newer_values(path)) {
        Ok(newer) => newer,
        Err(error) if error.kind() == ErrorKind::NotFound => None,
        Err(error) => return Err(error),
    };
    let mut values = Vec::new();
    newer.as_ref().unwrap_or(record).take(LARGEST).read_to_end(&mut values)?;
    Ok(values)
}

/// Whether the process that owns the record is alive. Only the owner locks the file exclusively; readers take
/// a shared lock, so that they do not mistake each other for the owner.
pub(super) fn is_held(record: &File) -> io::Result<bool> {
    match flock(record, FlockOperation::NonBlockingLockShared) {
        Ok(()) => Ok(false),
        Err(Errno::WOULDBLOCK) => Ok(true),
        Err(error) => Err(error.into()),
    }
}

/// Whether the path refers to this open file (same device and inode).
pub(super) fn is_at(file: &File, path: &Path) -> io::Result<bool> {
    let named = match fs::symlink_metadata(path) {
        Ok(named) => named,
        Err(error) if error.kind() == ErrorKind::NotFound => return Ok(false),
        Err(error) => return Err(error),
    };
    let own = file.metadata()?;
    Ok((named.dev(), named.ino()) == (own.dev(), own.ino()))
}

/// Removes the path if it refers to this file, which the caller has locked. Numbers are never reused, so no
/// other file can appear there in the meantime.
pub(super) fn remove(path: &Path, file: &File) -> io::Result<()> {
    if is_at(file, path)? { remove_files(path) } else { Ok(()) }
}

/// Removes a record and then its updated values. The reverse order would expose the old values again.
pub(super) fn remove_files(record: &Path) -> io::Result<()> {
    fs::remove_file(record).or_else(unless_gone)?;
    fs::remove_file(newer_values(record)).or_else(unless_gone)
}

pub(super) fn unless_gone(error: io::Error) -> io::Result<()> {
    if error.kind() == ErrorKind::NotFound { Ok(()) } else { Err(error) }
}

/// An atomic listing of a directory. The kernel blocks changes only during a single call, so one call must
/// return all entries.
fn entries(root: BorrowedFd<'_>, folder: &Path) -> rustix::io::Result<Vec<String>> {
    let mut size = *BUFFER_SIZE.start();
    loop {
        let (found, whole) = entries_within(size, root, folder)?;
        if whole || size >= *BUFFER_SIZE.end() {
            return Ok(found);
        }
        size *= 4;
    }
}

/// The entries, and whether a buffer of this size was enough for one call.
fn entries_within(
    size: usize,
    root: BorrowedFd<'_>,
    folder: &Path,
) -> rustix::io::Result<(Vec<String>, bool)> {
    let flags = OFlags::RDONLY | OFlags::DIRECTORY | OFlags::CLOEXEC;
    let descriptor = rustix::fs::openat(root, folder, flags, Mode::empty())?;
    let mut buffer = Vec::with_capacity(size);
    let mut raw = RawDir::new(&descriptor, buffer.spare_capacity_mut());
    let (mut found, mut calls) = (Vec::new(), 0);
    loop {
        calls += usize::from(raw.is_buffer_empty());
        let Some(entry) = raw.next() else { break };
        let entry = entry?;
        let name = OsStr::from_bytes(entry.file_name().to_bytes()).to_str();
        found.extend(name.filter(|name| !name.starts_with('.')).map(str::to_owned));
    }
    // The second call only reports the end of the directory.
    Ok((found, calls <= 2))
}

/// The name of a network file system, given its `statfs` magic number.
fn shared_system(number: u64) -> Option<&'static str> {
    match number {
        0x6969 => Some("NFS"),
        0x517b | 0xff53_4d42 | 0xfe53_4d42 => Some("SMB"),
        0x00c3_6400 => Some("Ceph"),
        0x5346_414f | 0x6b41_4653 => Some("AFS"),
        0x0102_1997 => Some("9P"),
        0x0bd0_0bd0 => Some("Lustre"),
        0x0116_1970 => Some("GFS2"),
        0x7461_636f => Some("OCFS2"),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use rustix::fs::CWD;

    use super::*;

    #[test]
    fn every_name_and_id_has_a_file_of_its_own_and_comes_back() {
        let long = "ä".repeat(100);
        let mut folders = HashSet::new();
        for text in ["web", ".", "a b", ".sequence", "%", "%.a", ".a", "%%", "ä", &long, &"%".repeat(200)] {
            let Ok(name) = Name::new(text) else { continue };
            let folder = folder_name(&name);
            assert!(!folder.starts_with('.') && folder.len() <= 255, "{folder}");
            assert_eq!(name_of_folder(&folder), Some(name));
            assert!(folders.insert(folder));
            let file = file_of_record(u64::MAX, text);
            assert!(file.len() <= 255);
            assert_eq!(record_of_file(&file), Some((u64::MAX, text)));
            let marked = format!("{text}~0123456789abcdef");
            let file = file_of_record(u64::MAX, &marked);
            assert!(file.len() <= 255);
            assert_eq!(record_of_file(&file), Some((u64::MAX, marked.as_str())));
        }
        for foreign in ["x", "%x", ".x", "1-a.json", "00000000000000000001-a", "0000000000000000000x-a.json"]
        {
            assert_eq!(record_of_file(foreign), None, "{foreign}");
        }
        assert_eq!(name_of_folder("%x"), None, "x has its folder without a mark");
    }

    #[test]
    fn a_large_folder_is_read_in_one_call() {
        let folder = tempfile::tempdir().unwrap();
        for number in 0..3000 {
            fs::write(folder.path().join(file_of_record(number, &"x".repeat(150))), "").unwrap();
        }
        assert_eq!(entries(CWD, folder.path()).unwrap().len(), 3000);
        assert!(!entries_within(*BUFFER_SIZE.start(), CWD, folder.path()).unwrap().1, "not a large one");
        assert!(entries_within(BUFFER_SIZE.start() * 16, CWD, folder.path()).unwrap().1);
    }
}
