//! Where another copy may differ: found by a comparison, or noted as the service works.

use std::collections::{BTreeSet, HashMap};
use std::io;
use std::ops::Range;

use crate::apply::Applier;
use crate::change::{Change, Edit, Operation};
use crate::path::RelativePath;
use crate::ranges::Ranges;
use crate::tree::{InodeId, has_several_names};

/// Limits the paths and ranges. Beyond it nothing is noted, and only a comparison can tell what differs.
const MOST_NOTES: usize = 50_000;

/// A set of differences.
#[derive(Debug, Default)]
pub(crate) struct Dirty {
    /// Paths that lead to another inode now, or to none. Nothing is known of what lies below them.
    pub(crate) replaced: BTreeSet<RelativePath>,
    /// By inode and not by path, since the name that was written to may go while another stays.
    pub(crate) edited: HashMap<InodeId, Edited>,
    /// Files that got another name.
    pub(crate) linked: Vec<(InodeId, RelativePath)>,
    /// A file was edited while it had several names.
    pub(crate) has_edited_link: bool,
    /// The paths and ranges in `edited`.
    edits: usize,
    failed: bool,
}

/// An inode whose attributes may differ, and these parts of its content.
#[derive(Debug, Default)]
pub(crate) struct Edited {
    /// Each name under which that was noted, since any of them may be the only one left.
    pub(crate) paths: BTreeSet<RelativePath>,
    /// The smallest size that it was cut to.
    pub(crate) cut: Option<u64>,
    pub(crate) ranges: Ranges,
}

impl Dirty {
    /// Whether every difference has been noted.
    pub(crate) fn is_complete(&self) -> bool {
        !self.failed && self.replaced.len() + self.linked.len() + self.edits < MOST_NOTES
    }

    /// Whether this path or a directory above it was replaced.
    pub(crate) fn covers(&self, path: &RelativePath) -> bool {
        path.ancestors().any(|path| self.replaced.contains(path))
    }

    /// Whether the inode was edited in this range. An empty range stands for its attributes.
    pub(crate) fn touches(&self, id: InodeId, range: &Range<u64>) -> bool {
        self.edited.get(&id).is_some_and(|edited| {
            range.is_empty() || edited.cut.is_some_and(|cut| cut < range.end) || edited.ranges.overlaps(range)
        })
    }

    pub(crate) fn replace(&mut self, path: &RelativePath) {
        if !self.covers(path) {
            self.replaced.insert(path.clone());
        }
    }

    pub(crate) fn edit(&mut self, id: InodeId, path: &RelativePath, range: Range<u64>) -> &mut Edited {
        let edited = self.edited.entry(id).or_default();
        self.edits += usize::from(edited.paths.insert(path.clone()));

        self.edits -= edited.ranges.len();
        edited.ranges.insert(range);
        self.edits += edited.ranges.len();
        edited
    }

    /// Notes a change that `applier` has just made.
    pub(crate) fn note(&mut self, change: &Change<'_>, applier: &mut Applier) {
        self.failed = !self.is_complete() || self.try_note(change, applier).is_err();
    }

    fn try_note(
        &mut self,
        Change { path, operation, .. }: &Change<'_>,
        applier: &mut Applier,
    ) -> io::Result<()> {
        match operation {
            Operation::Sync { .. } => return Ok(()),
            Operation::Edit(edit) => {
                let range = match *edit {
                    Edit::Write { offset, data } => offset..offset + data.len() as u64,
                    Edit::Allocate { offset, length, .. } => offset..offset + length,
                    _ => 0..0,
                };
                let inode = applier.inode(path)?;
                self.has_edited_link |= has_several_names(&inode.metadata()?);

                let edited = self.edit(inode.id, path, range);
                if let Edit::Resize(size) = *edit {
                    edited.cut = Some(edited.cut.map_or(size, |cut| cut.min(size)));
                }
                return Ok(());
            }
            Operation::Link { existing } => self.linked.push((applier.inode(existing)?.id, existing.clone())),
            Operation::Rename { to, .. } => self.note_name(to, applier)?,
            Operation::Create { .. } | Operation::Remove | Operation::Purge => {}
        }
        self.note_name(path, applier)
    }

    fn note_name(&mut self, path: &RelativePath, applier: &mut Applier) -> io::Result<()> {
        let (parent, _) = path.split()?;
        self.edit(applier.inode(&parent)?.id, &parent, 0..0);
        self.replace(path);
        Ok(())
    }
}
