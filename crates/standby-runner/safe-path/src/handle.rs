//! An open file of any type.

use std::collections::BTreeMap;
use std::ffi::{OsStr, OsString};
use std::fs::{File, Metadata};
use std::io;
use std::os::fd::{AsFd, AsRawFd, BorrowedFd};
use std::os::unix::ffi::OsStringExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use rustix::buffer::spare_capacity;
use rustix::fs::{self, AtFlags, Gid, Mode, OFlags, Uid, XattrFlags};
use rustix::io::{Errno, retry_on_intr};

/// The kernel's limit, for the value of an extended attribute and for the list of their names.
const LARGEST_ATTRIBUTE: usize = 1 << 16;

/// A file, a directory or a link, which stays the same one whatever happens to its name.
#[derive(Clone, Debug)]
pub struct Handle(Arc<File>);

impl Handle {
    /// Opens what lies at a relative path below this directory, through no link at all.
    pub fn below(&self, path: &Path) -> io::Result<Self> {
        path.iter().try_fold(self.clone(), |above, name| above.open_entry(name, OFlags::empty()))
    }

    /// The names in this directory, sorted.
    pub fn names(&self) -> io::Result<Vec<OsString>> {
        let entries = self.alias().join(".").read_dir()?;
        let mut names = entries.map(|entry| Ok(entry?.file_name())).collect::<io::Result<Vec<_>>>()?;
        names.sort();
        Ok(names)
    }

    /// For a link, this is the metadata of the link itself.
    pub fn metadata(&self) -> io::Result<Metadata> {
        self.0.metadata()
    }

    /// Where this link leads.
    pub fn link_target(&self) -> io::Result<PathBuf> {
        let target = fs::readlinkat(self, "", Vec::new())?;
        Ok(OsString::from_vec(target.into_bytes()).into())
    }

    /// Opens a regular file or a directory for reading. A pipe could block, and a device could do anything.
    pub fn reader(&self) -> io::Result<File> {
        let found = self.metadata()?;
        if !found.is_file() && !found.is_dir() {
            return Err(io::Error::other("it is not a regular file"));
        }
        File::open(self.alias())
    }

    /// Changes the user, the group or both. That clears the set-id bits of a file.
    pub fn set_owner(&self, user: Option<u32>, group: Option<u32>) -> io::Result<()> {
        let flags = AtFlags::EMPTY_PATH | AtFlags::SYMLINK_NOFOLLOW;
        Ok(fs::chownat(self, "", user.map(Uid::from_raw), group.map(Gid::from_raw), flags)?)
    }

    /// A link has no mode, and is left as it is.
    pub fn set_mode(&self, mode: u32) -> io::Result<()> {
        if self.metadata()?.is_symlink() {
            return Ok(());
        }
        Ok(fs::chmod(self.alias(), Mode::from_raw_mode(mode))?)
    }

    /// Without SELinux's label and Btrfs's properties, which belong to the place.
    pub fn extended_attributes(&self) -> io::Result<BTreeMap<Vec<u8>, Vec<u8>>> {
        let mut list = Vec::with_capacity(LARGEST_ATTRIBUTE);
        match fs::listxattr(self.alias(), spare_capacity(&mut list)) {
            Ok(_) | Err(Errno::NOTSUP) => {}
            Err(error) => return Err(error.into()),
        }

        let is_of_file =
            |name: &&[u8]| !matches!(*name, b"" | b"security.selinux") && !name.starts_with(b"btrfs.");
        let with_value = |name: &[u8]| {
            let mut value = Vec::with_capacity(LARGEST_ATTRIBUTE);
            fs::getxattr(self.alias(), name, spare_capacity(&mut value))?;
            Ok((name.to_vec(), value))
        };
        list.split(|byte| *byte == 0).filter(is_of_file).map(with_value).collect()
    }

    /// Creates or replaces one.
    pub fn set_extended_attribute(&self, name: &[u8], value: &[u8]) -> io::Result<()> {
        Ok(fs::setxattr(self.alias(), name, value, XattrFlags::empty())?)
    }

    /// Writes everything on this directory's file system to disk.
    pub fn sync_file_system(&self) -> io::Result<()> {
        let directory = self.reader()?;
        // A file system in user space can report an interruption here.
        Ok(retry_on_intr(|| fs::syncfs(&directory))?)
    }

    /// A path for calls that take no descriptor. It leads to this very file for as long as the handle exists, and to a
    /// link itself.
    pub fn alias(&self) -> PathBuf {
        format!("/proc/self/fd/{}", self.0.as_raw_fd()).into()
    }

    pub(crate) fn of_file(file: File) -> Self {
        Self(Arc::new(file))
    }

    pub(crate) fn of_start(path: &str) -> io::Result<Self> {
        Ok(Self(Arc::new(fs::open(path, OFlags::PATH | OFlags::CLOEXEC, Mode::empty())?.into())))
    }

    /// Asking for a directory also triggers an automatic mount.
    pub(crate) fn open_directory(&self, name: &OsStr) -> io::Result<Self> {
        self.open_entry(name, OFlags::DIRECTORY)
    }

    pub(crate) fn open_entry(&self, name: &OsStr, flags: OFlags) -> io::Result<Self> {
        let flags = flags | OFlags::PATH | OFlags::NOFOLLOW | OFlags::CLOEXEC;
        Ok(Self(Arc::new(fs::openat(self, name, flags, Mode::empty())?.into())))
    }
}

impl AsFd for Handle {
    fn as_fd(&self) -> BorrowedFd<'_> {
        self.0.as_fd()
    }
}
