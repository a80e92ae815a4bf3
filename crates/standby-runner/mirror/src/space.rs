//! What a change takes of a disk or frees, given the files as they are.

use std::io;
use std::os::unix::fs::MetadataExt;

use crate::apply::Applier;
use crate::change::{Change, Edit, Operation};
use crate::tree::next_data;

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
