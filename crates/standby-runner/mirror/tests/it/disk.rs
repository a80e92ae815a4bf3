//! Real file systems, each in a file.

use std::path::Path;

use testkit::TempDir;

use crate::rig::shell;

pub(crate) struct Disk {
    /// Has the file `image`.
    pub(crate) dir: TempDir,
}

impl Disk {
    pub(crate) fn new(kind: &str, size: &str) -> Self {
        testkit::needs::root();
        let dir = TempDir::new();
        shell(&dir, &format!("truncate -s {size} image && mkfs.{kind} -q image"));
        Self { dir }
    }

    /// The file system is empty, and anyone may write to it.
    pub(crate) fn mount(&self, at: &Path) {
        shell(&self.dir, &format!("mount -o loop image '{}'", at.display()));
        shell(at, "rm -rf lost+found; chmod 777 .");
    }

    /// Mounts a new directory of the file system, which anyone may write to.
    pub(crate) fn mount_part(&self, at: &Path) {
        let bind = format!("part=$(mktemp -dp all); chmod 777 $part; mount --bind $part '{}'", at.display());
        shell(&self.dir, &format!("mkdir -p all; mount -o loop image all; {bind}; umount all"));
    }
}
