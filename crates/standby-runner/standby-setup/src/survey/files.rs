//! The files of a machine, as the survey reads them.

use std::cell::RefCell;
use std::collections::{BTreeSet, VecDeque};
use std::io::{self, ErrorKind};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use md5::{Digest as _, Md5};
use service_needs::regular_file;

/// A larger file is data or a program, and has no settings.
const LARGEST_TEXT: u64 = 1 << 20;
/// A larger file counts as changed since its package has installed it.
const LARGEST_SHIPPED_SETTINGS: u64 = 64 << 20;
const MOST_ENTRIES_OF_A_DIRECTORY: usize = 200_000;
const MOST_PENDING_DIRECTORIES: usize = 500_000;
/// Their files are on other hosts, or in a program that may not respond.
const REMOTE_FILE_SYSTEMS: [&str; 9] =
    ["nfs", "nfs4", "cifs", "smb3", "ceph", "9p", "autofs", "virtiofs", "fuse"];

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Kind {
    Directory,
    File,
    /// With its target.
    Link(PathBuf),
    /// A socket, a pipe or a device.
    Special,
}

#[derive(Clone, Debug)]
pub(super) struct Entry {
    pub(super) kind: Kind,
    pub(super) uid: u32,
    pub(super) gid: u32,
    pub(super) mode: u32,
    pub(super) bytes: u64,
}

/// No method follows a link. What cannot be read looks absent, and is named by [`Files::unreadable`].
pub(super) trait Files {
    fn entry(&self, path: &Path) -> Option<Entry>;

    fn children(&self, directory: &Path) -> Vec<PathBuf>;

    /// `None` for a file that is large or binary.
    fn text(&self, file: &Path) -> Option<String>;

    /// In hexadecimal, as dpkg records it.
    fn md5(&self, file: &Path) -> Option<String>;

    /// Whether this path is on a network file system.
    fn is_remote(&self, path: &Path) -> bool;

    fn unreadable(&self) -> Vec<PathBuf>;

    /// Visits what is below a directory, the upper levels first, and enters a directory if `visit` returns true.
    /// Returns false if it was cut short.
    fn walk(&self, top: &Path, limit: Duration, visit: &mut dyn FnMut(&Path, &Entry) -> bool) -> bool {
        let began = Instant::now();
        let mut is_whole = true;
        let mut pending = VecDeque::from([top.to_owned()]);

        while let Some(directory) = pending.pop_front() {
            let children = self.children(&directory);
            is_whole &= children.len() < MOST_ENTRIES_OF_A_DIRECTORY;

            for path in children.into_iter().filter(|path| !self.is_remote(path)) {
                if began.elapsed() >= limit || pending.len() >= MOST_PENDING_DIRECTORIES {
                    return false;
                }
                let Some(entry) = self.entry(&path) else { continue };
                if visit(&path, &entry) && entry.kind == Kind::Directory {
                    pending.push_back(path);
                }
            }
        }
        is_whole
    }
}

/// The real files of this machine.
pub(super) struct LocalFiles {
    remote_mounts: Vec<PathBuf>,
    unreadable: RefCell<BTreeSet<PathBuf>>,
}

impl LocalFiles {
    pub(super) fn new() -> io::Result<Self> {
        let remote =
            mirror::mounts_of("self")?.into_iter().filter(|mount| is_remote(&mount.kind, &mount.path));
        Ok(Self { remote_mounts: remote.map(|mount| mount.path).collect(), unreadable: RefCell::default() })
    }

    fn if_present<T>(&self, path: &Path, read: io::Result<T>) -> Option<T> {
        // A word from a text need not be a valid path at all.
        let absent = [
            ErrorKind::NotFound,
            ErrorKind::NotADirectory,
            ErrorKind::InvalidFilename,
            ErrorKind::InvalidInput,
        ];

        if read.as_ref().is_err_and(|error| !absent.contains(&error.kind())) {
            self.unreadable.borrow_mut().insert(path.to_owned());
        }
        read.ok()
    }
}

impl Files for LocalFiles {
    fn entry(&self, path: &Path) -> Option<Entry> {
        let found = self.if_present(path, path.symlink_metadata())?;
        let kind = match found.file_type() {
            kind if kind.is_dir() => Kind::Directory,
            kind if kind.is_file() => Kind::File,
            kind if kind.is_symlink() => Kind::Link(self.if_present(path, path.read_link())?),
            _ => Kind::Special,
        };
        Some(Entry { kind, uid: found.uid(), gid: found.gid(), mode: found.mode(), bytes: found.len() })
    }

    fn children(&self, directory: &Path) -> Vec<PathBuf> {
        let entries = self.if_present(directory, directory.read_dir()).into_iter().flatten();
        let paths = entries.take(MOST_ENTRIES_OF_A_DIRECTORY).map(|entry| entry.map(|entry| entry.path()));

        // In order, so that a repeated `setup` makes the same plan.
        let mut paths: Vec<PathBuf> = paths.filter_map(|path| self.if_present(directory, path)).collect();
        paths.sort();
        paths
    }

    fn text(&self, file: &Path) -> Option<String> {
        self.entry(file).filter(|entry| entry.kind == Kind::File && entry.bytes <= LARGEST_TEXT)?;

        let bytes = self.if_present(file, regular_file::read(file, LARGEST_TEXT))?;
        (!bytes.contains(&0)).then(|| String::from_utf8_lossy(&bytes).into_owned())
    }

    fn md5(&self, file: &Path) -> Option<String> {
        let content = regular_file::read(file, LARGEST_SHIPPED_SETTINGS).ok()?;
        Some(Md5::digest(content).iter().map(|byte| format!("{byte:02x}")).collect())
    }

    fn is_remote(&self, path: &Path) -> bool {
        self.remote_mounts.iter().any(|mount| path.starts_with(mount))
    }

    fn unreadable(&self) -> Vec<PathBuf> {
        self.unreadable.borrow().iter().cloned().collect()
    }
}

/// A machine whose root is such a file system has no other.
fn is_remote(file_system: &str, place: &Path) -> bool {
    let family = file_system.split_once('.').map_or(file_system, |(family, _)| family);
    REMOTE_FILE_SYSTEMS.contains(&family) && place != "/"
}

#[cfg(test)]
mod tests {
    use testkit::TempDir;

    use super::*;

    #[test]
    fn a_walk_says_when_it_was_cut_short() {
        let top = TempDir::new();
        std::fs::create_dir(top.join("a")).unwrap();
        top.write("a/deep", "");
        top.write("b", "");
        let files = LocalFiles { remote_mounts: Vec::new(), unreadable: RefCell::default() };

        let mut seen = Vec::new();
        let mut visit = |path: &Path, _: &Entry| {
            seen.push(path.to_owned());
            true
        };
        assert!(files.walk(&top, Duration::MAX, &mut visit));
        assert!(!files.walk(&top, Duration::ZERO, &mut visit));
        assert_eq!(seen, ["a", "b", "a/deep"].map(|name| top.join(name)));
    }

    #[test]
    fn a_file_that_cannot_be_read_is_not_taken_for_absent() {
        let top = TempDir::new();
        std::os::unix::fs::symlink("loop", top.join("loop")).unwrap();
        let files = LocalFiles { remote_mounts: Vec::new(), unreadable: RefCell::default() };

        assert!(files.entry(&top.join("absent")).is_none() && files.entry(&top.join("loop/a")).is_none());
        assert_eq!(files.unreadable(), [top.join("loop/a")]);
    }

    #[test]
    fn network_file_systems_are_recognised() {
        let place = Path::new("/srv");
        assert!(is_remote("nfs4", place) && is_remote("fuse.sshfs", place));
        assert!(
            !is_remote("ext4", place) && !is_remote("fuseblk", place) && !is_remote("nfs4", Path::new("/"))
        );
    }
}
