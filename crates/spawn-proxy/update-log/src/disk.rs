//! File system access behind a trait, so that tests can inject faults and Redis can hold the files.
//!
//! The log relies on no more than this: a file's content is durable after its `sync`, and its name after the
//! `sync_folder` of its folder. Any other change may be lost in a crash, or survive it.

use std::fs::{File, OpenOptions};
use std::io;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant};

/// A directory tree. Names are relative to its root and at most one folder deep.
pub(crate) trait Disk: Send + Sync + 'static {
    /// The names of the files in a folder.
    fn list(&self, folder: &str) -> io::Result<Vec<String>>;
    /// Creates a folder unless it exists.
    fn make_folder(&self, folder: &str) -> io::Result<()>;
    /// Creates a file for reading and writing; an existing one is truncated.
    fn create(&self, name: &str) -> io::Result<Arc<dyn DiskFile>>;
    /// Opens an existing file for reading and writing.
    fn open(&self, name: &str) -> io::Result<Arc<dyn DiskFile>>;
    /// Renames a file, replacing any existing `to`.
    fn rename(&self, from: &str, to: &str) -> io::Result<()>;
    /// Creates a hard link.
    fn link(&self, from: &str, to: &str) -> io::Result<()>;
    /// Removes a file.
    fn remove(&self, name: &str) -> io::Result<()>;
    /// Makes the names in a folder durable.
    fn sync_folder(&self, folder: &str) -> io::Result<()>;

    /// Makes a snapshot in a new folder, and returns the name of that.
    fn snapshot(&self) -> io::Result<String> {
        Err(io::Error::other("it is not in files"))
    }

    /// What is so full that the remaining space is reserved for cleanup, if anything.
    fn shortage(&self) -> Option<&'static str> {
        None
    }

    /// The size beyond which a file takes no more.
    fn largest_file(&self) -> u64 {
        u64::MAX
    }

    /// Resolves when what was written survives a kill of this process; `None` if it does at once.
    fn outlives_process(&self) -> Option<crate::LogFuture<'static, ()>> {
        None
    }

    /// The path of a file, for opening it without the log.
    fn path(&self, name: &str) -> PathBuf;
}

/// An open file.
pub(crate) trait DiskFile: Send + Sync {
    /// Writes some of `bytes` at `offset`; returns the number written.
    fn write_at(&self, bytes: &[u8], offset: u64) -> io::Result<usize>;
    /// Reads some bytes at `offset`; returns the number read.
    fn read_at(&self, bytes: &mut [u8], offset: u64) -> io::Result<usize>;
    /// Makes the content durable.
    fn sync(&self) -> io::Result<()>;
    /// Preallocates zeroed space, so that later writes do not change the file's size.
    fn allocate(&self, offset: u64, len: u64) -> io::Result<()>;
    /// Truncates the file.
    fn set_len(&self, len: u64) -> io::Result<()>;
    /// The length in bytes.
    fn len(&self) -> io::Result<u64>;
}

/// Appends are refused while free space is below both this and 1/`RESERVE_SHARE` of the file system: the
/// records that finish writes and remove old files need space too.
const RESERVE: u64 = 64 << 20;
const RESERVE_SHARE: u64 = 20;

/// Replaces a file in the root, durably and in one step.
pub(crate) fn replace(disk: &dyn Disk, name: &str, bytes: &[u8]) -> io::Result<()> {
    create_durably(disk, "", name, bytes).map(drop)
}

/// Creates or replaces the file `name`, which is in `folder` and includes it.
///
/// The content is synced before the rename, so a crash leaves the old file or the whole new one under that name. It
/// may also leave a file with the [unfinished name](unfinished_name).
pub(crate) fn create_durably(
    disk: &dyn Disk,
    folder: &str,
    name: &str,
    bytes: &[u8],
) -> io::Result<Arc<dyn DiskFile>> {
    let unfinished = unfinished_name(name);
    let file = disk.create(&unfinished)?;
    write_all(&*file, bytes, 0)?;
    file.sync()?;

    disk.rename(&unfinished, name)?;
    disk.sync_folder(folder)?;
    Ok(file)
}

/// The name of a file until its content is durable.
pub(crate) fn unfinished_name(name: &str) -> String {
    format!("{name}.new")
}

/// Writes all of `bytes` at `offset`.
pub(crate) fn write_all(file: &dyn DiskFile, mut bytes: &[u8], mut offset: u64) -> io::Result<()> {
    while !bytes.is_empty() {
        match file.write_at(bytes, offset) {
            Ok(0) => return Err(io::ErrorKind::WriteZero.into()),
            Ok(written) => {
                bytes = &bytes[written..];
                offset += written as u64;
            }
            Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
            Err(error) => return Err(error),
        }
    }
    Ok(())
}

/// Reads `len` bytes at `offset`, or fewer if the file ends first.
pub(crate) fn read(file: &dyn DiskFile, offset: u64, len: usize) -> io::Result<Vec<u8>> {
    let mut bytes = vec![0; len];
    let mut filled = 0;
    while filled < len {
        match file.read_at(&mut bytes[filled..], offset + filled as u64) {
            Ok(0) => break,
            Ok(count) => filled += count,
            Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
            Err(error) => return Err(error),
        }
    }

    bytes.truncate(filled);
    Ok(bytes)
}

/// A directory of the file system.
pub(crate) struct RealDisk {
    root: PathBuf,
    last_space_check: Mutex<Option<SpaceCheck>>,
}

/// The cached result of a look at the free space.
#[derive(Clone, Copy)]
struct SpaceCheck {
    is_short: bool,
    valid_until: Instant,
}

/// Interval between free-space checks; too short to write the whole reserve in.
const FREE_SPACE_INTERVAL: Duration = Duration::from_millis(10);

impl RealDisk {
    /// The tree below `root`.
    pub(crate) fn new(root: &Path) -> Self {
        Self { root: root.to_owned(), last_space_check: Mutex::default() }
    }

    fn is_short(&self) -> bool {
        let mut last_check = self.last_space_check.lock().unwrap_or_else(PoisonError::into_inner);
        let now = Instant::now();
        if let Some(check) = last_check.filter(|check| now < check.valid_until) {
            return check.is_short;
        }

        let Ok(space) = rustix::fs::statvfs(&self.root) else { return false };
        let free = space.f_bavail * space.f_frsize;
        let total = space.f_blocks * space.f_frsize;
        let is_short = free < (total / RESERVE_SHARE).min(RESERVE);

        *last_check = Some(SpaceCheck { is_short, valid_until: now + FREE_SPACE_INTERVAL });
        is_short
    }
}

impl Disk for RealDisk {
    fn shortage(&self) -> Option<&'static str> {
        self.is_short().then_some("the file system is almost full")
    }

    fn list(&self, folder: &str) -> io::Result<Vec<String>> {
        let names = std::fs::read_dir(self.path(folder))?;
        names.map(|entry| Ok(entry?.file_name().to_string_lossy().into_owned())).collect()
    }

    fn make_folder(&self, folder: &str) -> io::Result<()> {
        daemon::private::create_dir(&self.path(folder))?;
        // The root is the operator's choice and may hold other things. The folders below it are ours.
        if !folder.is_empty() {
            daemon::private::restrict(&self.path(folder), |_| true);
        }
        Ok(())
    }

    fn create(&self, name: &str) -> io::Result<Arc<dyn DiskFile>> {
        let mut options = daemon::private::file_options();
        Ok(Arc::new(options.read(true).write(true).create(true).truncate(true).open(self.path(name))?))
    }

    fn open(&self, name: &str) -> io::Result<Arc<dyn DiskFile>> {
        Ok(Arc::new(OpenOptions::new().read(true).write(true).open(self.path(name))?))
    }

    fn rename(&self, from: &str, to: &str) -> io::Result<()> {
        std::fs::rename(self.path(from), self.path(to))
    }

    fn link(&self, from: &str, to: &str) -> io::Result<()> {
        std::fs::hard_link(self.path(from), self.path(to))
    }

    fn remove(&self, name: &str) -> io::Result<()> {
        std::fs::remove_file(self.path(name))
    }

    fn sync_folder(&self, folder: &str) -> io::Result<()> {
        File::open(self.path(folder))?.sync_all()
    }

    fn path(&self, name: &str) -> PathBuf {
        if name.is_empty() { self.root.clone() } else { self.root.join(name) }
    }
}

impl DiskFile for File {
    fn write_at(&self, bytes: &[u8], offset: u64) -> io::Result<usize> {
        FileExt::write_at(self, bytes, offset)
    }

    fn read_at(&self, bytes: &mut [u8], offset: u64) -> io::Result<usize> {
        FileExt::read_at(self, bytes, offset)
    }

    fn sync(&self) -> io::Result<()> {
        self.sync_data()
    }

    fn allocate(&self, offset: u64, len: u64) -> io::Result<()> {
        Ok(rustix::fs::fallocate(self, rustix::fs::FallocateFlags::empty(), offset, len)?)
    }

    fn set_len(&self, len: u64) -> io::Result<()> {
        File::set_len(self, len)
    }

    fn len(&self) -> io::Result<u64> {
        Ok(self.metadata()?.len())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Writes to `/dev/null` succeed, but syncing it fails.
    #[test]
    fn a_sync_reaches_the_system() {
        let disk = RealDisk::new(Path::new("/dev"));
        let null = disk.open("null").unwrap();
        write_all(&*null, b"x", 0).unwrap();
        assert_eq!(null.sync().unwrap_err().kind(), io::ErrorKind::InvalidInput);
        assert_eq!(disk.sync_folder("null").unwrap_err().kind(), io::ErrorKind::InvalidInput);
    }
}
