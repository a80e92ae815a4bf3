//! What a change takes of a disk.

use std::io;
use std::os::unix::fs::MetadataExt;

use rustix::fs::FallocateFlags;
use standby::Room;

use crate::apply::Applier;
use crate::change::{Change, Edit, Operation};
use crate::tree::next_data;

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

/// Whether a change only concerns blocks that its file has already. That works on a full disk too, and a
/// database needs it to delete rows.
pub(crate) fn is_in_place(change: &Change<'_>, applier: &mut Applier) -> io::Result<bool> {
    let range = match change.operation {
        Operation::Edit(Edit::Write { offset, data }) => offset..offset.saturating_add(data.len() as u64),
        Operation::Edit(Edit::Allocate { offset, length, .. }) => offset..offset.saturating_add(length),
        _ => return Ok(false),
    };
    let inode = applier.inode(&change.path)?;
    Ok(next_data(inode.file()?, range.clone())? == Some(range))
}

/// The bytes that a change is about to free.
pub(crate) fn gain(change: &Change<'_>, applier: &mut Applier) -> io::Result<u64> {
    if !matches!(change.operation, Operation::Remove | Operation::Edit(Edit::Resize(_))) {
        return Ok(0);
    }

    let found = applier.inode(&change.path)?.metadata()?;
    let allocated = found.blocks() * 512;
    Ok(match change.operation {
        Operation::Edit(Edit::Resize(size)) => allocated.saturating_sub(size),
        _ if found.nlink() == 1 => allocated,
        _ => 0,
    })
}
