//! A disk that loses a write before the service syncs it.

use std::fs::{self, File};
use std::os::unix::fs::FileExt;
use std::path::Path;

use rustix::mount::{UnmountFlags, unmount};
use testkit::TempDir;

use crate::rig::{Primary, shell, tmpfs};

/// An ext4 whose image lies in a small tmpfs, so that single blocks can be made unwritable.
struct FailingDisk(TempDir);

impl FailingDisk {
    fn new() -> Self {
        testkit::needs::root();
        let dir = TempDir::new();
        tmpfs(&dir, c"size=36m");
        shell(&dir, "truncate -s 32m image; mkfs.ext4 -q -b 4096 image; fallocate -l 32m image");
        Self(dir)
    }

    fn mount(&self, at: &Path) {
        shell(&self.0, &format!("mount -o loop image '{}'", at.display()));
    }

    /// Writes to the first block of this file fail from now on.
    fn spoil(&self, file: &Path) {
        let block =
            format!("$(filefrag -v '{}' | awk -F'[ .:]+' '$2 == \"0\" {{ print $5 }}')", file.display());
        shell(&self.0, &format!("fallocate --punch-hole -o $(({block} * 4096)) -l 4096 image"));
        shell(&self.0, "cat /dev/zero >filler || true");
    }

    /// Does what time and other work do: writes back, and drops the inodes that nobody has open.
    fn lose_writes(&self, mounted: &Path) {
        shell(mounted, "sync -f . || true; dd if=table iflag=nocache count=0");
        fs::remove_file(self.0.join("filler")).unwrap();
        fs::write("/proc/sys/vm/drop_caches", "2").unwrap();
    }
}

impl Drop for FailingDisk {
    fn drop(&mut self) {
        let _ = unmount(&*self.0, UnmountFlags::DETACH);
    }
}

fn fsync_reports_the_lost_write(other_work: &str) {
    let disk = FailingDisk::new();
    let primary = Primary::prepared(|data| disk.mount(data));
    let table = File::create(primary.at.join("table")).unwrap();
    table.write_all_at(&[1; 4096], 0).unwrap();
    table.sync_all().unwrap();

    disk.spoil(&primary.data.join("table"));
    table.write_all_at(&[2; 4096], 0).unwrap();
    shell(&primary.at, other_work);
    disk.lose_writes(&primary.data);

    assert!(table.sync_all().is_err());
}

#[test]
fn a_lost_write_is_reported_after_many_other_files_were_opened() {
    fsync_reports_the_lost_write("touch {1..300}");
}

#[test]
fn a_lost_write_is_reported_after_many_other_files_were_written() {
    fsync_reports_the_lost_write("for n in {1..300}; do echo >$n; done");
}
