//! The regions that a change is about to alter.

use std::fs::Metadata;
use std::io;
use std::ops::Range;

use rustix::fs::FallocateFlags;

use crate::apply::Applier;
use crate::change::{Change, Edit, Operation};
use crate::path::RelativePath;
use crate::scope::{EXTENT, Region};
use crate::tree::has_several_names;

/// A region that a change alters.
#[derive(Clone, Debug)]
pub(super) struct Footprint {
    pub(super) region: Region,
    /// All that it alters lies within the [`Region::Directory`] above it too.
    pub(super) is_shallow: bool,
}

impl Footprint {
    fn deep(region: Region) -> Self {
        Self { region, is_shallow: false }
    }

    fn of_name(path: &RelativePath, is_shallow: bool) -> Self {
        Self { region: Region::Tree(path.clone()), is_shallow }
    }

    fn of_bytes(path: &RelativePath, range: Range<u64>) -> Self {
        Self {
            is_shallow: range.is_empty() || range.end <= EXTENT,
            region: Region::Bytes(path.clone(), range),
        }
    }
}

/// Call it before the change is applied.
pub(super) fn footprints(change: &Change<'_>, applier: &mut Applier) -> Vec<Footprint> {
    let path = &change.path;
    let mut look_at = |path| applier.inode(path).and_then(|inode| inode.metadata());

    match &change.operation {
        Operation::Sync { .. } => Vec::new(),
        Operation::Edit(_) if change.is_barrier() => Vec::new(),
        Operation::Edit(edit) => match look_at(path) {
            Ok(found) => vec![of_edit(path, *edit, &found)],
            Err(_) => vec![Footprint::of_name(path, false)],
        },
        // Counting a new directory as a whole covers the files that are about to be put into it.
        Operation::Create { mode, .. } => {
            vec![Footprint::of_name(path, !rustix::fs::FileType::from_raw_mode(*mode).is_dir())]
        }
        Operation::Link { existing } => vec![Footprint::of_name(path, is_small(&look_at(existing)))],
        Operation::Rename { to, .. } => {
            let is_shallow = is_small(&look_at(path)) && is_small(&look_at(to));
            vec![Footprint::of_name(path, is_shallow), Footprint::of_name(to, is_shallow)]
        }
        Operation::Remove => match look_at(path) {
            // It fails unless the directory is empty, and many programs just try.
            Ok(found) if found.is_dir() => vec![Footprint::of_bytes(path, 0..0)],
            found => vec![Footprint::of_name(path, is_small(&found))],
        },
        Operation::Purge => vec![Footprint::of_name(path, is_small(&look_at(path)))],
    }
}

fn is_small(found: &io::Result<Metadata>) -> bool {
    match found {
        Ok(found) => !found.is_dir() && found.len() <= EXTENT,
        Err(error) => error.kind() == io::ErrorKind::NotFound,
    }
}

fn of_edit(path: &RelativePath, edit: Edit<'_>, found: &Metadata) -> Footprint {
    let altered = match edit {
        Edit::Write { offset, data } => offset..offset.saturating_add(data.len() as u64),
        Edit::Resize(size) => size..found.len(),
        Edit::Allocate { offset, length, mode } if mode & FallocateFlags::PUNCH_HOLE.bits() != 0 => {
            offset..offset.saturating_add(length)
        }
        _ => 0..0,
    };

    // The file changes under its other names too, and nothing says which those are. Services link files that they
    // no longer write to, so this is rare for content.
    match has_several_names(found) {
        false => Footprint::of_bytes(path, altered),
        true if altered.is_empty() => Footprint::deep(Region::AllNames),
        true => Footprint::deep(Region::everything()),
    }
}
