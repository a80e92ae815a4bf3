//! Copies whole logs. A backup is a log in files, so the same two steps move a log between files and Redis.

use std::io;
use std::path::{Path, PathBuf};
use std::time::Duration;

use daemon::state_dir::StateDir;

use crate::disk::{self, Disk, RealDisk};
use crate::file::frame::VERSION;
use crate::file::journal::random;
use crate::file::open::PURPOSE;
use crate::file::recover::FOLDERS;
use crate::{FileLog, FileLogOptions, OpenError};

/// Bytes that are copied at once.
pub(crate) const PIECE: usize = 1 << 20;

/// A log in files that no process is using.
pub struct StoppedLog {
    pub(crate) disk: RealDisk,
    pub(crate) files: Vec<String>,
    _lock: StateDir,
}

impl StoppedLog {
    /// Locks the log, after reading all of it, so that damage shows now and not when the copy is needed.
    ///
    /// # Errors
    /// [`OpenError`], also if the directory has no log.
    pub async fn open(dir: &Path) -> Result<Self, OpenError> {
        let failed = |source| OpenError::Io { doing: "read a log in", path: dir.to_owned(), source };
        dir.join(format!("{PURPOSE}.format")).metadata().map_err(failed)?;
        check_and_close(FileLogOptions::new(dir)).await?;
        let (_lock, disk) = (StateDir::open(dir)?, RealDisk::new(dir));
        let mut files = disk.list("").map_err(failed)?;
        files.retain(|name| name != "lock" && !name.ends_with(".format") && dir.join(name).is_file());
        for folder in FOLDERS {
            files.extend(disk.list(folder).map_err(failed)?.iter().map(|name| format!("{folder}/{name}")));
        }
        Ok(Self { disk, files, _lock })
    }

    /// Copies it to a new directory.
    ///
    /// # Errors
    /// If that directory has files, or a disk fails.
    pub fn copy_to(&self, dir: &Path) -> io::Result<()> {
        let new = NewLog::begin(dir)?;
        for name in &self.files {
            let (from, to) = (self.disk.open(name)?, new.disk.create(name)?);
            for offset in (0..from.len()?).step_by(PIECE) {
                disk::write_all(&*to, &disk::read(&*from, offset, PIECE)?, offset)?;
            }
            to.sync()?;
        }
        new.finish()
    }
}

/// Recovers a log and closes it, without removing anything that its owner's settings might keep.
pub(crate) async fn check_and_close(options: FileLogOptions) -> Result<(), OpenError> {
    let (path, ever) = (options.dir.clone(), Duration::from_secs(u32::MAX.into()));
    let log =
        FileLog::open(FileLogOptions { retain: ever, retain_bytes: u64::MAX, remember: ever, ..options })?;
    log.close().await.map_err(|error| OpenError::Io { doing: "close", path, source: io::Error::other(error) })
}

/// A directory that gets its name last, so that half a log is never taken for a whole one.
pub(crate) struct NewLog {
    pub(crate) disk: RealDisk,
    dir: PathBuf,
}

impl NewLog {
    pub(crate) fn begin(dir: &Path) -> io::Result<Self> {
        if dir.read_dir().is_ok_and(|mut entries| entries.next().is_some()) {
            return Err(io::Error::other("it has files, which would be overwritten: move them away"));
        }
        let dir = std::path::absolute(dir)?;
        let disk = RealDisk::new(&dir.with_added_extension(format!("partial-{:08x}", random() as u32)));
        let new = Self { disk, dir };
        [""].into_iter().chain(FOLDERS).try_for_each(|folder| new.disk.make_folder(folder))?;
        Ok(new)
    }

    /// Its files must be synced.
    pub(crate) fn finish(self) -> io::Result<()> {
        FOLDERS.into_iter().try_for_each(|folder| self.disk.sync_folder(folder))?;
        disk::replace(&self.disk, &format!("{PURPOSE}.format"), format!("{VERSION}\n").as_bytes())?;
        std::fs::rename(self.disk.path(""), &self.dir)?;
        RealDisk::new(&self.dir).sync_folder("..")
    }
}

impl Drop for NewLog {
    fn drop(&mut self) {
        let _ = std::fs::remove_dir_all(self.disk.path(""));
    }
}
