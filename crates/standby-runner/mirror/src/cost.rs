//! The most that a change takes of a disk.

use rustix::fs::FallocateFlags;
use standby::Room;

use crate::change::{Change, Edit, Operation};

/// What a change may take beside its content: the rest of a block, or an entry in a directory.
const OVERHEAD: u64 = 4 << 10;

impl Change<'_> {
    /// The most that it takes of a disk.
    pub fn most_bytes(&self) -> u64 {
        cost(&self.operation).bytes
    }
}

/// The most that a change takes. What a service does to make room, such as deleting, renaming and truncating,
/// counts as free: the little that it may need comes out of the disk's reserve.
pub(crate) fn cost(operation: &Operation<'_>) -> Room {
    let content = |bytes: u64| Room { bytes: bytes.saturating_add(OVERHEAD), files: 0 };
    match operation {
        Operation::Create { .. } => Room { bytes: OVERHEAD, files: 1 },
        Operation::Link { .. } => content(0),
        Operation::Edit(Edit::Write { data, .. } | Edit::SetXattr { value: data, .. }) => {
            content(data.len() as u64)
        }
        Operation::Edit(Edit::Allocate { length, mode, .. })
            if mode & FallocateFlags::PUNCH_HOLE.bits() == 0 =>
        {
            content(*length)
        }
        _ => Room::default(),
    }
}
