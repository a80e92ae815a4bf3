//! Directories for tests.

use std::fs::{self, File, Permissions};
use std::os::unix::fs::{MetadataExt, PermissionsExt};
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime};

use rustix::thread::{CapabilitySet, capabilities, set_capabilities};
use testkit::TempDir;

use crate::directory::listing;

/// A temporary directory, which may come to have read-only ones.
pub(crate) struct Scratch(TempDir);

impl Scratch {
    /// Root may ignore modes and a wrapper usually may not, so the calling thread loses its privileges.
    pub(crate) fn new() -> Self {
        let mut sets = capabilities(None).unwrap();
        sets.effective = CapabilitySet::empty();
        set_capabilities(None, sets).unwrap();

        Self(TempDir::new())
    }

    pub(crate) fn directory(&self, name: &str) -> PathBuf {
        let path = self.0.join(name);
        fs::create_dir(&path).unwrap();
        path
    }
}

impl Drop for Scratch {
    fn drop(&mut self) {
        let _ = listing::remove(&self.0);
    }
}

/// Creates missing directories too.
pub(crate) fn write(path: impl AsRef<Path>, content: impl AsRef<[u8]>) {
    fs::create_dir_all(path.as_ref().parent().unwrap()).unwrap();
    fs::write(path, content).unwrap();
}

pub(crate) fn mode(path: impl AsRef<Path>) -> u32 {
    path.as_ref().symlink_metadata().unwrap().mode() & 0o7777
}

pub(crate) fn set_mode(path: impl AsRef<Path>, mode: u32) {
    fs::set_permissions(path, Permissions::from_mode(mode)).unwrap();
}

pub(crate) fn set_modified(path: impl AsRef<Path>, since_epoch: Duration) {
    File::open(path).unwrap().set_modified(SystemTime::UNIX_EPOCH + since_epoch).unwrap();
}
