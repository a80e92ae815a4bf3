//! What the installer does with files.

use std::any::Any;
use std::ffi::OsString;
use std::path::{Path, PathBuf};
use std::time::SystemTime;

/// The file systems of one machine. Only [`Disk::write`] is durable by itself: a power cut may undo any other change
/// until its file system is synced. A path that cannot be read is an error, and never counts as absent.
/// So is a path that leads through a link which the service could have made.
pub(crate) trait Disk: Send + Sync {
    /// `None` if there is no such file.
    fn read(&self, file: &Path) -> anyhow::Result<Option<String>>;

    /// Creates the missing directories too. After a power cut, the file has its old content or its new one.
    fn write(&self, file: &Path, text: &str, mode: u32) -> anyhow::Result<()>;

    /// `None` if nothing has this name.
    fn kind(&self, path: &Path) -> anyhow::Result<Option<Kind>>;

    /// Empty if there is no such directory.
    fn names(&self, directory: &Path) -> anyhow::Result<Vec<OsString>>;

    /// Creates its missing parents too, with the same mode.
    fn create_directory(&self, directory: &Path, mode: u32) -> anyhow::Result<()>;

    /// Fails if `to` exists, or is on another [mount](Volume::mount).
    fn rename(&self, from: &Path, to: &Path) -> anyhow::Result<()>;

    /// Removes a file or a whole directory, if it exists.
    fn remove(&self, path: &Path) -> anyhow::Result<()>;

    /// Syncs the file system that has this path, or would have it.
    fn sync(&self, path: &Path) -> anyhow::Result<()>;

    /// Copies a whole directory to a new name.
    fn copy(&self, from: &Path, to: &Path) -> anyhow::Result<()>;

    /// Like [`Disk::copy`], but within one mount it links the files, which takes no room.
    fn link_or_copy(&self, from: &Path, to: &Path) -> anyhow::Result<()>;

    /// Gives a directory the owner, the mode and the extended attributes of another.
    fn copy_attributes(&self, from: &Path, to: &Path) -> anyhow::Result<()>;

    /// A path in `copy` at which it differs from `original`.
    fn difference(&self, original: &Path, copy: &Path) -> anyhow::Result<Option<PathBuf>>;

    /// The file system that has this path, or would have it.
    fn volume(&self, path: &Path) -> anyhow::Result<Volume>;

    /// A directory in which another user than root could make this path lead elsewhere.
    fn open_to_others(&self, path: &Path) -> anyhow::Result<Option<PathBuf>>;

    /// Describes each directory as it is below the runner's mounts.
    fn measure(&self, directories: &[PathBuf]) -> anyhow::Result<Vec<Measure>>;

    /// Removes the mount of a runner that was killed, and puts back the files that a standby has moved aside. Fails if
    /// a runner still has this directory mounted.
    fn uncover(&self, directory: &Path) -> anyhow::Result<()>;

    /// The file that was written last, to show to the operator. In a huge tree, it is only an estimate.
    fn newest_file(&self, directory: &Path) -> Option<(PathBuf, SystemTime)>;

    /// Locks a file until the result is dropped. `None` if another process has it. No other user can have it.
    fn lock(&self, file: &Path) -> anyhow::Result<Option<Box<dyn Any>>>;

    fn exists(&self, path: &Path) -> anyhow::Result<bool> {
        Ok(self.kind(path)?.is_some())
    }

    fn remove_durably(&self, path: &Path) -> anyhow::Result<()> {
        // Also if it is gone: an attempt that was killed may have removed it without a sync.
        self.remove(path)?;
        self.sync(path)
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Kind {
    Directory,
    /// Also a symbolic link, a socket or a device.
    File,
}

#[derive(Clone, Copy, Debug)]
pub(crate) struct Volume {
    /// Paths with the same device share their free space.
    pub(crate) device: u64,
    /// Files can be renamed and linked only within one mount of one device.
    pub(crate) mount: u64,
    pub(crate) free_bytes: u64,
}

impl Volume {
    pub(crate) fn is_same_mount(self, other: Self) -> bool {
        self.device == other.device && self.mount == other.mount
    }
}

#[derive(Clone, Debug)]
pub(crate) struct Measure {
    pub(crate) volume: Volume,
    pub(crate) used_bytes: u64,
    /// Another file system that is mounted somewhere inside.
    pub(crate) inner_mount: Option<PathBuf>,
}
