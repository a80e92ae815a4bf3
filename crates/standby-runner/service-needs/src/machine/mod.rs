//! Reads and changes this machine's accounts and files. All of it blocks.

pub(crate) mod accounts;
pub(crate) mod authorities;
pub(crate) mod container_files;
pub(crate) mod fingerprints;
pub(crate) mod links;
pub(crate) mod logs;
pub mod mentions;
pub(crate) mod passwords;
pub mod regular_file;
pub mod single_file;
pub(crate) mod tmpfiles;
pub mod trees;

use std::io;
use std::path::Path;

use mirror::MountInfo;

/// The file systems that keep data on this machine. A call to one on the network could block.
const LOCAL: [&str; 9] = ["ext2", "ext3", "ext4", "xfs", "btrfs", "zfs", "f2fs", "bcachefs", "overlay"];

/// The root counts whatever its kind, since the runner cannot help waiting for that.
pub fn is_local(mount: &MountInfo) -> bool {
    LOCAL.contains(&mount.kind.as_str()) || mount.path == Path::new("/")
}

pub(crate) fn is_gone(file: &Path) -> bool {
    file.symlink_metadata().is_err_and(|error| error.kind() == io::ErrorKind::NotFound)
}
