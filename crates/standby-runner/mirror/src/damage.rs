//! Tells damage from lag before a refill overwrites a block.

use std::io;
use std::ops::Range;

use standby::{Dispute, Repair};

use crate::compare::{Difference, compare};
use crate::dirty::Dirty;
use crate::path::RelativePath;
use crate::ranges::BLOCK;
use crate::scan::{Links, Scan, value_of};
use crate::scope::Scope;
use crate::source::{Damage, Source, Tracker};
use crate::target::Target;
use crate::tree::InodeId;

/// The witness is asked about this many blocks at once.
const BLOCKS_AT_ONCE: usize = 32;
/// More blocks of one file are not named to the target, since they would not fit into what it keeps aside.
const MOST_KEPT_BLOCKS: usize = (crate::aside::MOST_BYTES / BLOCK) as usize + 1;

/// Finds what a refill has to copy. Nothing is changed, except that the target may keep files aside.
pub(crate) fn differences(
    source: &Source,
    tracker: &Tracker<'_>,
    target: &mut impl Target,
    scope: Scope,
) -> io::Result<(Dirty, Links)> {
    let theirs = target.scan(&scope)?;
    let mut ours = Scan::within(&source.tree, scope);
    let mut inquiry = Inquiry { source, tracker, target, dirty: Dirty::default() };
    let mut current: Option<DifferingFile> = None;

    compare(&mut ours, theirs, |bytes, difference, both| {
        inquiry.target.compared(bytes);
        match difference {
            None => {}
            Some(Difference::Replaced(path, _)) => inquiry.dirty.replace(&path),
            Some(Difference::Edited(path, id, range)) => {
                if let Some(previous) = current.take_if(|file| file.path != path) {
                    inquiry.conclude(previous)?;
                }
                let file = current.get_or_insert_with(|| DifferingFile::new(path, id));
                inquiry.note(file, range, both.map(value_of))?;
            }
        }
        Ok(inquiry.dirty.is_complete())
    })?;

    if let Some(last) = current {
        inquiry.conclude(last)?;
    }
    Ok((inquiry.dirty, ours.links))
}

struct DifferingFile {
    path: RelativePath,
    id: InodeId,
    /// Its attributes differ, such as size or mtime, so the target has missed a change to it.
    is_behind: bool,
    undecided: Vec<DifferingBlock>,
    to_keep: Vec<u64>,
    /// Nobody has confirmed the primary's version of one of those.
    must_be_kept: bool,
}

impl DifferingFile {
    fn new(path: RelativePath, id: InodeId) -> Self {
        Self { path, id, is_behind: false, undecided: Vec::new(), to_keep: Vec::new(), must_be_kept: false }
    }

    fn keep(&mut self, block: &DifferingBlock, is_required: bool) {
        // Zeros are what a power cut leaves of unsynced data, in any number of files, and are not worth keeping.
        if block.theirs != Some(0) && self.to_keep.len() < MOST_KEPT_BLOCKS {
            self.to_keep.push(block.number());
            self.must_be_kept |= is_required;
        }
    }
}

struct DifferingBlock {
    range: Range<u64>,
    ours: Option<u128>,
    theirs: Option<u128>,
}

impl DifferingBlock {
    fn number(&self) -> u64 {
        self.range.start / BLOCK
    }
}

struct Inquiry<'a, T> {
    source: &'a Source,
    tracker: &'a Tracker<'a>,
    target: &'a mut T,
    dirty: Dirty,
}

impl<T: Target> Inquiry<'_, T> {
    fn note(
        &mut self,
        file: &mut DifferingFile,
        range: Range<u64>,
        [ours, theirs]: [Option<u128>; 2],
    ) -> io::Result<()> {
        // A scan has a file's attributes before its blocks.
        file.is_behind |= range.is_empty();

        // What the target has missed is mostly appended data, and a vote on that could decide nothing.
        let is_missing = file.is_behind && ours.is_some() && theirs == Some(0);
        if range.is_empty() || is_missing {
            self.dirty.edit(file.id, &file.path, range);
            return Ok(());
        }

        file.undecided.push(DifferingBlock { range, ours, theirs });
        if file.undecided.len() < BLOCKS_AT_ONCE { Ok(()) } else { self.decide(file) }
    }

    fn conclude(&mut self, mut file: DifferingFile) -> io::Result<()> {
        self.decide(&mut file)?;
        if file.to_keep.is_empty() {
            return Ok(());
        }

        match self.target.keep_aside(&file.path, file.to_keep)? {
            Err(why) if file.must_be_kept => Err(io::Error::other(format!(
                "{} differs where no change explains it, no third copy can tell which is right, and {why}",
                file.path
            ))),
            _ => Ok(()),
        }
    }

    fn decide(&mut self, file: &mut DifferingFile) -> io::Result<()> {
        let blocks = std::mem::take(&mut file.undecided);
        if blocks.is_empty() {
            return Ok(());
        }

        let numbers = blocks.iter().map(DifferingBlock::number).collect();
        let testimony = self.target.ask_witness(&file.path, numbers);
        for (index, block) in blocks.iter().enumerate() {
            let witness = testimony.get(index).copied().flatten();
            match self.dispute(file, block, witness)?.repair() {
                Repair::Overwrite => {}
                Repair::OverwriteOutvoted => file.keep(block, false),
                Repair::OverwriteOnceKept => file.keep(block, true),
                Repair::Leave => {
                    self.blame_primary(file, block);
                    continue;
                }
                Repair::Stop => return Err(self.blame_primary(file, block)),
            }
            self.overwrite(file, block)?;
        }
        Ok(())
    }

    /// Call it after the witness has answered. Only then do the notes show whether all three read the same version.
    fn dispute(
        &self,
        file: &DifferingFile,
        block: &DifferingBlock,
        witness: Option<u128>,
    ) -> io::Result<Dispute<u128>> {
        let changed = self.tracker.freeze()?;
        let has_changed = changed.covers(&file.path) || changed.touches(file.id, &block.range);
        Ok(Dispute {
            primary: block.ours,
            target: block.theirs,
            witness: witness.filter(|_| changed.is_complete() && !has_changed),
            is_explained: file.is_behind || has_changed,
        })
    }

    fn blame_primary(&self, file: &DifferingFile, block: &DifferingBlock) -> io::Error {
        self.source.found(match block.ours {
            Some(_) => Damage::Outvoted(file.path.clone(), Some(block.number())),
            None => Damage::Unreadable(file.path.clone()),
        })
    }

    fn overwrite(&mut self, file: &DifferingFile, block: &DifferingBlock) -> io::Result<()> {
        let edited = self.dirty.edit(file.id, &file.path, block.range.clone());

        // To write a part of a page, the target's kernel reads it first. So an unreadable end of a file is cut off.
        if block.theirs.is_none()
            && let Some(inode) = self.source.tree.find(&file.path)?
            && inode.metadata()?.len() < block.range.end
        {
            edited.cut.get_or_insert(block.range.start);
        }
        Ok(())
    }
}
