//! Copies whole logs. A backup is a log in files, so the same two steps move a log between files and Redis.

use std::fs::File;
use std::io;
use std::path::{Path, PathBuf};
use std::time::Duration;

use daemon::state_dir::ReadLock;

use crate::disk::{self, Disk, RealDisk};
use crate::engine::frame::VERSION;
use crate::engine::journal::random;
use crate::engine::recover::FOLDERS;
use crate::engine::snapshot::{data_files, format_file};
use crate::{LogOptions, OpenError, UpdateLog};

/// A log in files that no process is using. It is only read, so it may be on a read-only volume.
pub struct StoppedLog {
    dir: PathBuf,
    _lock: ReadLock,
}

impl UpdateLog {
    /// Makes a snapshot of a log in files, which can be opened as a [`StoppedLog`] until the next one is made. Returns
    /// the name of its folder in the log's directory. The caller removes that.
    ///
    /// # Errors
    /// If the log is in Redis, or its disk fails.
    pub async fn snapshot(&self) -> io::Result<String> {
        self.sync_records().await.map_err(io::Error::other)?;

        let disk = self.disk();
        threads::blocking(move || disk.snapshot()).await
    }
}

impl StoppedLog {
    /// Keeps proxies from opening the log.
    ///
    /// # Errors
    /// [`OpenError`], if the log is in use or the directory has none.
    pub fn open(dir: &Path) -> Result<Self, OpenError> {
        dir.join(format_file()).metadata().map_err(io_error("read a log in", dir))?;
        Ok(Self { dir: dir.to_owned(), _lock: ReadLock::take(dir)? })
    }

    /// Copies it to a new directory.
    ///
    /// # Errors
    /// If the log is damaged, that directory has files, or a disk fails.
    pub async fn copy_to(&self, dir: &Path) -> Result<(), OpenError> {
        self.checked_copy(dir).await?.finish().map_err(io_error("write to", dir))
    }

    /// Makes a copy and recovers it, so that damage shows now and not when the copy is needed. A recovery writes, so it
    /// cannot run on the original.
    pub(crate) async fn checked_copy(&self, dir: &Path) -> Result<NewLog, OpenError> {
        let copy = NewLog::begin(dir).map_err(io_error("copy the log to", dir))?;
        let names = data_files(&self.dir).map_err(io_error("read a log in", &self.dir))?;
        for name in names.into_iter().chain([format_file()]) {
            copy_file(&self.dir.join(&name), &copy.disk.path(&name))?;
        }

        let copy_dir = copy.disk.path("");
        let checked = check_and_close(LogOptions::new(&copy_dir)).await;
        checked.map(|()| copy).map_err(|error| self.name_the_original(error, &copy_dir))
    }

    /// The copy is gone by the time that somebody reads the error.
    fn name_the_original(&self, mut error: OpenError, copy_dir: &Path) -> OpenError {
        if let OpenError::Damaged { path, .. } | OpenError::Newer { path, .. } = &mut error
            && let Ok(name) = path.strip_prefix(copy_dir)
        {
            *path = self.dir.join(name);
        }
        error
    }
}

fn io_error(doing: &'static str, path: &Path) -> impl FnOnce(io::Error) -> OpenError {
    move |source| OpenError::Io { doing, path: path.to_owned(), source }
}

/// The copy is private and writable, whatever the mode of the original.
fn copy_file(from: &Path, to: &Path) -> Result<(), OpenError> {
    let mut original = File::open(from).map_err(io_error("read", from))?;
    let mut options = daemon::private::file_options();
    let mut copy = options.write(true).create_new(true).open(to).map_err(io_error("create", to))?;

    io::copy(&mut original, &mut copy).map_err(io_error("copy", from))?;
    copy.sync_data().map_err(io_error("sync", to))
}

/// Recovers a log and closes it, without removing anything that its owner's settings might keep.
pub(crate) async fn check_and_close(options: LogOptions) -> Result<(), OpenError> {
    let path = options.dir.clone();
    let for_ever = Duration::from_secs(u32::MAX.into());

    let log = UpdateLog::open(LogOptions {
        retain: for_ever,
        retain_bytes: u64::MAX,
        remember: for_ever,
        ..options
    })?;
    log.close().await.map_err(|error| OpenError::Io { doing: "close", path, source: io::Error::other(error) })
}

/// A directory that gets its name last, so that half a log is never taken for a whole one.
pub(crate) struct NewLog {
    pub(crate) disk: RealDisk,
    dir: PathBuf,
}

impl NewLog {
    /// Creates the folders beside `dir`, under another name. They are removed if this is dropped unfinished.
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

    /// Makes the names durable, and then gives the directory its own. The files must be synced already.
    pub(crate) fn finish(self) -> io::Result<()> {
        FOLDERS.into_iter().try_for_each(|folder| self.disk.sync_folder(folder))?;
        disk::replace(&self.disk, &format_file(), format!("{VERSION}\n").as_bytes())?;

        std::fs::rename(self.disk.path(""), &self.dir)?;
        RealDisk::new(&self.dir).sync_folder("..")
    }
}

impl Drop for NewLog {
    fn drop(&mut self) {
        let _ = std::fs::remove_dir_all(self.disk.path(""));
    }
}
