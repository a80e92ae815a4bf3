//! Real file systems, each in a file.

use std::fs;
use std::path::Path;
use std::process::Command;

use testkit::TempDir;

use crate::rig::shell;

pub(crate) struct Disk {
    /// Has the file `image`.
    pub(crate) dir: TempDir,
}

impl Disk {
    /// `None` where the test must be skipped.
    pub(crate) fn new(kind: &str, size: &str) -> Option<Self> {
        let is_known = fs::read_to_string("/proc/filesystems").unwrap().contains(kind);
        let dir = (is_known && testkit::can_mount()).then(TempDir::new)?;

        let make = format!("truncate -s {size} image && mkfs.{kind} -q image && losetup -f");
        let made = Command::new("sh").args(["-c", &make]).current_dir(&*dir).output().unwrap();
        made.status.success().then_some(Self { dir })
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
