//! A daemon's state directory: locked, writable, private, and in a known format.

use std::fs::{self, File, TryLockError};
use std::io::{self, Read, Write};
use std::path::{Path, PathBuf};

use crate::{durable, private};

const LOCK: &str = "lock";

/// A directory that only this process can use until this value is dropped.
#[derive(Debug)]
pub struct StateDir {
    path: PathBuf,
    /// The kernel releases the lock when the process ends, even if it is killed.
    _lock: File,
}

/// Why a state directory cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum StateDirError {
    /// Another process uses it.
    #[error(
        "{} is in use{}: stop that process, or give this one another directory",
        dir.display(), pid.map_or(String::new(), |pid| format!(" by process {pid}"))
    )]
    Locked {
        /// The directory.
        dir: PathBuf,
        /// The other process's id, if known.
        pid: Option<u32>,
    },
    /// A later version wrote it.
    #[error(
        "{} has format {found}, but this version supports formats up to {known}: use a newer version",
        path.display()
    )]
    Newer {
        /// The format file.
        path: PathBuf,
        /// The format version found in it.
        found: u32,
        /// The latest format that this version supports.
        known: u32,
    },
    /// The format file does not contain a version number.
    #[error(
        "{} has no valid format number: restore it from a backup, or move the directory away to start fresh",
        path.display()
    )]
    Damaged {
        /// The file.
        path: PathBuf,
    },
    /// An I/O error.
    #[error("cannot {doing} {}: {source}", path.display())]
    Io {
        /// The operation that failed, as a verb.
        doing: &'static str,
        /// The file or directory concerned.
        path: PathBuf,
        /// The underlying error.
        source: io::Error,
    },
}

impl StateDirError {
    /// The exit code for a daemon that cannot run without the directory.
    pub fn exit_code(&self) -> u8 {
        if matches!(self, Self::Newer { .. }) { 78 } else { 1 }
    }

    fn io(doing: &'static str, path: &Path) -> impl FnOnce(io::Error) -> Self {
        move |source| Self::Io { doing, path: path.to_owned(), source }
    }
}

impl StateDir {
    /// Creates the directory if needed, locks it, and checks that it is writable.
    ///
    /// # Errors
    /// [`StateDirError::Locked`] if another process holds the lock, [`StateDirError::Io`] if the directory
    /// cannot be created or written.
    pub fn open(path: impl Into<PathBuf>) -> Result<Self, StateDirError> {
        let path = path.into();
        private::create_dir(&path).map_err(StateDirError::io("create", &path))?;
        let lock = lock(&path)?;
        let dir = Self { path, _lock: lock };
        dir.write_atomic("writable", b"").map_err(StateDirError::io("write to", &dir.path))?;
        fs::remove_file(dir.file("writable")).map_err(StateDirError::io("write to", &dir.path))?;
        Ok(dir)
    }

    /// Makes existing state private, as [`private::restrict`] does. `is_own` names the caller's entries; those
    /// of this type are included.
    pub fn restrict(&self, is_own: impl Fn(&str) -> bool) {
        private::restrict(&self.path, |name| {
            let name = name.strip_suffix(".new").unwrap_or(name);
            name == LOCK || name.ends_with(".format") || is_own(name)
        });
    }

    /// The directory.
    pub fn path(&self) -> &Path {
        &self.path
    }

    /// The path of a file in this directory.
    pub fn file(&self, name: &str) -> PathBuf {
        self.path.join(name)
    }

    /// Checks the format version of the data stored for `purpose`, and records `known` if there is none yet.
    /// Returns the version found, which may be older than `known`.
    ///
    /// # Errors
    /// [`StateDirError::Newer`] when a later version wrote it.
    pub fn check_format(&self, purpose: &str, known: u32) -> Result<u32, StateDirError> {
        let name = format!("{purpose}.format");
        let path = self.file(&name);
        let Some(text) = self.read(&name).map_err(StateDirError::io("read", &path))? else {
            let text = format!("{known}\n");
            self.write_atomic(&name, text.as_bytes()).map_err(StateDirError::io("write", &path))?;
            return Ok(known);
        };
        match std::str::from_utf8(&text).ok().and_then(|text| text.trim().parse().ok()) {
            None => Err(StateDirError::Damaged { path }),
            Some(found) if found > known => Err(StateDirError::Newer { path, found, known }),
            Some(found) => Ok(found),
        }
    }

    /// Like [`check_format`](Self::check_format), but also upgrades the recorded version to `known`. For
    /// formats in which each version is a superset of the previous one.
    ///
    /// # Errors
    /// The same as for `check_format`.
    pub fn raise_format(&self, purpose: &str, known: u32) -> Result<(), StateDirError> {
        if self.check_format(purpose, known)? < known {
            let name = format!("{purpose}.format");
            let written = self.write_atomic(&name, format!("{known}\n").as_bytes());
            written.map_err(StateDirError::io("write", &self.file(&name)))?;
        }
        Ok(())
    }

    /// Replaces a file atomically: a reader finds the whole old content or the whole new one, even after a crash.
    ///
    /// # Errors
    /// Any I/O error. The old content remains, unless only the final sync of the directory failed.
    pub fn write_atomic(&self, name: &str, bytes: &[u8]) -> io::Result<()> {
        durable::write(&self.file(name), bytes, 0o600)
    }

    /// The content of a file; `None` if it does not exist.
    ///
    /// # Errors
    /// Any other I/O error.
    pub fn read(&self, name: &str) -> io::Result<Option<Vec<u8>>> {
        match fs::read(self.file(name)) {
            Ok(bytes) => Ok(Some(bytes)),
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
            Err(error) => Err(error),
        }
    }
}

/// Keeps a [`StateDir`] from being opened while it is read. It writes nothing, so it works on a read-only volume.
#[derive(Debug)]
pub struct ReadLock {
    _lock: Option<File>,
}

impl ReadLock {
    /// Locks a directory. One without a lock file is not in use, and stays without one.
    ///
    /// # Errors
    /// [`StateDirError::Locked`] if it is in use, [`StateDirError::Io`] if its lock file cannot be read.
    pub fn take(dir: &Path) -> Result<Self, StateDirError> {
        let path = dir.join(LOCK);
        let file = match File::open(&path) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(Self { _lock: None }),
            opened => opened.map_err(StateDirError::io("open", &path))?,
        };

        match file.try_lock_shared() {
            Ok(()) => Ok(Self { _lock: Some(file) }),
            Err(TryLockError::WouldBlock) => Err(locked(dir, &file)),
            Err(TryLockError::Error(error)) => Err(StateDirError::io("lock", &path)(error)),
        }
    }
}

/// The error for a lock that another process holds. The file has that process's id.
fn locked(dir: &Path, mut lock_file: &File) -> StateDirError {
    let mut text = String::new();
    let pid = lock_file.read_to_string(&mut text).ok().and_then(|_| text.trim().parse().ok());
    StateDirError::Locked { dir: dir.to_owned(), pid }
}

fn lock(dir: &Path) -> Result<File, StateDirError> {
    let path = dir.join(LOCK);
    let failed = |doing| StateDirError::io(doing, &path);
    let mut options = private::file_options();
    let mut file =
        options.read(true).write(true).create(true).truncate(false).open(&path).map_err(failed("open"))?;
    match file.try_lock() {
        Ok(()) => {}
        Err(TryLockError::WouldBlock) => return Err(locked(dir, &file)),
        Err(TryLockError::Error(error)) => return Err(failed("lock")(error)),
    }
    let write = file.set_len(0).and_then(|()| writeln!(file, "{}", std::process::id()));
    write.map_err(failed("write"))?;
    Ok(file)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn temp() -> tempfile::TempDir {
        tempfile::tempdir().unwrap()
    }

    #[test]
    fn a_second_instance_gets_the_pid_of_the_first() {
        let temp = temp();
        let dir = StateDir::open(temp.path().join("a/b")).unwrap();
        match StateDir::open(dir.path()) {
            Err(StateDirError::Locked { pid, .. }) => assert_eq!(pid, Some(std::process::id())),
            other => panic!("{other:?}"),
        }
        let path = dir.path().to_owned();
        drop(dir);
        StateDir::open(path).unwrap();
    }

    #[test]
    fn formats_are_kept_and_newer_ones_refused() {
        let temp = temp();
        let dir = StateDir::open(temp.path()).unwrap();
        assert_eq!(dir.check_format("queue", 2).unwrap(), 2);
        assert_eq!(dir.check_format("queue", 3).unwrap(), 2);
        let error = dir.check_format("queue", 1).unwrap_err();
        assert_eq!(error.exit_code(), 78);
        assert!(error.to_string().contains("queue.format has format 2"), "{error}");
        dir.write_atomic("queue.format", b"\xff").unwrap();
        assert!(matches!(dir.check_format("queue", 1), Err(StateDirError::Damaged { .. })));
    }

    #[test]
    fn files_are_replaced_whole() {
        let temp = temp();
        let dir = StateDir::open(temp.path()).unwrap();
        assert_eq!(dir.read("nodes").unwrap(), None);
        dir.write_atomic("nodes", b"old").unwrap();
        dir.write_atomic("nodes", b"new").unwrap();
        assert_eq!(dir.read("nodes").unwrap().as_deref(), Some(&b"new"[..]));
        assert!(!dir.file("nodes.new").exists());
    }

    #[test]
    fn a_directory_that_cannot_be_made_is_named() {
        let temp = temp();
        fs::write(temp.path().join("file"), "").unwrap();
        let error = StateDir::open(temp.path().join("file/dir")).unwrap_err();
        assert_eq!(error.exit_code(), 1);
        assert!(error.to_string().starts_with("cannot create "), "{error}");
    }
}
