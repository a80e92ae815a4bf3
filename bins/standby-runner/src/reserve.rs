//! Space that a copy keeps for the changes that are on their way when its disk fills up.
//!
//! The primary refuses changes that the standbys have no room for, but it learns of a full disk a moment late. If no
//! standby could apply what it has accepted meanwhile, the gate would stay closed, also for reads and deletions.

use std::fs::File;
use std::io;
use std::path::Path;

use mirror::Tree;
use rustix::fs::{FallocateFlags, fallocate};

pub(crate) const FILE_NAME: &str = "reserve";

/// More than the primary lets the service write before it measures again.
const MOST_BYTES: u64 = 8 << 20;
/// Beside its content, a change may need a block of a directory, or some to record its extents.
const MARGIN: u64 = 16 << 10;

/// An allocated file without content.
pub(crate) struct Reserve {
    file: File,
    full_size: u64,
}

impl Reserve {
    pub(crate) fn open(path: &Path) -> io::Result<Self> {
        let file = File::options().write(true).create(true).truncate(false).open(path)?;
        let disk = rustix::fs::fstatvfs(&file)?;
        let full_size = MOST_BYTES.min(disk.f_blocks.saturating_mul(disk.f_frsize) / 50);
        Ok(Self { file, full_size })
    }

    /// Takes back what it has given, if that leaves the disk with room.
    pub(crate) fn restore(&self, tree: &Tree) -> io::Result<()> {
        let missing = self.full_size.saturating_sub(self.file.metadata()?.len());
        if missing > 0 && tree.room()?.bytes > 2 * missing {
            fallocate(&self.file, FallocateFlags::empty(), 0, self.full_size)?;
        }
        Ok(())
    }

    /// Frees enough for a change of this size, and no more, since another program may be taking all that is free.
    /// Returns whether it had that much.
    pub(crate) fn give(&self, change_bytes: u64) -> bool {
        let wanted = change_bytes.saturating_add(MARGIN);
        let rest = self.file.metadata().ok().and_then(|found| found.len().checked_sub(wanted));
        rest.is_some_and(|rest| self.file.set_len(rest).is_ok())
    }
}
