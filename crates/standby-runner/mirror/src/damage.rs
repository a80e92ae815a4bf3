//! Tells damage from lag before a refill overwrites a block.

use std::io;
use std::ops::Range;

use standby::{Dispute, Repair};

use crate::compare::{Difference, compare};
use crate::dirty::Dirty;
use crate::loss::LossWatch;
use crate::path::RelativePath;
use crate::ranges::{BLOCK, Ranges};
use crate::resume::doubts_of_source;
use crate::scan::{Links, Scan, value_of};
use crate::scope::{Region, Scope};
use crate::source::{Damage, Source, Tracker};
use crate::target::Target;
use crate::trail::Doubts;
use crate::tree::InodeId;

/// The third copy is asked about this many blocks at once.
const BLOCKS_AT_ONCE: usize = 32;
/// More blocks of one file are not named to the target, since they would not fit into what it keeps aside.
const MOST_KEPT_BLOCKS: usize = (crate::aside::MOST_BYTES / BLOCK) as usize + 1;

pub(crate) struct Findings {
    pub(crate) differences: Dirty,
    pub(crate) links: Links,
    /// What the target has to save before the differences may be copied.
    pub(crate) to_rescue: Scope,
}

/// Finds what a refill has to copy. Nothing is changed, except that the target may keep files aside.
///
/// In `at_stake`, the target may have the only copy of changes that clients have seen.
pub(crate) fn differences(
    source: &Source,
    tracker: &Tracker<'_>,
    target: &mut impl Target,
    scope: Scope,
    at_stake: &Scope,
) -> io::Result<Findings> {
    let our_doubts = doubts_of_source(source, target)?;
    let their_doubts = target.doubts()?;
    let mut loss_watch = LossWatch::begin(source, target)?;
    let compares_all_content = scope.is_everything();
    let theirs = target.scan(&scope)?;
    let mut ours = Scan::within(&source.tree, scope);
    let mut inquiry = Inquiry {
        source,
        tracker,
        target,
        dirty: Dirty::default(),
        at_stake,
        our_doubts,
        their_doubts,
        to_rescue: Scope::default(),
        can_keep_aside: true,
    };
    let mut current: Option<DifferingFile> = None;

    compare(&mut ours, theirs, |bytes, difference, both| {
        inquiry.target.compared(bytes);
        if let Some(watch) = &loss_watch
            && watch.is_loss(tracker, difference.as_ref(), both)?
        {
            inquiry.target.keep_aside(&RelativePath::root(), Vec::new())?.map_err(io::Error::other)?;
            loss_watch = None;
        }

        match difference {
            None => {}
            Some(Difference::Replaced(path, _)) => inquiry.replace(path),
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
    if !compares_all_content {
        inquiry.replace_links_of_unknown_content(&ours.links)?;
    }
    Ok(Findings { differences: inquiry.dirty, links: ours.links, to_rescue: inquiry.to_rescue })
}

struct DifferingFile {
    path: RelativePath,
    id: InodeId,
    /// Its attributes differ, such as size or mtime, so the target has missed a change to it.
    /// Equal ones do not prove damage: before Linux 6.13, two writes within a few milliseconds get the same mtime.
    is_behind: bool,
    undecided: Vec<DifferingBlock>,
    to_keep: Ranges,
    /// Nobody has confirmed the primary's version of one of those.
    must_be_kept: bool,
}

impl DifferingFile {
    fn new(path: RelativePath, id: InodeId) -> Self {
        Self {
            path,
            id,
            is_behind: false,
            undecided: Vec::new(),
            to_keep: Ranges::default(),
            must_be_kept: false,
        }
    }

    fn has_changed(&self, block: &DifferingBlock, changed: &Dirty) -> bool {
        changed.covers(&self.path) || changed.touches(self.id, &block.range)
    }

    fn keep(&mut self, block: &DifferingBlock, is_required: bool) {
        // Zeros are what a power cut leaves of unsynced data, in any number of files, and are not worth keeping.
        if block.theirs != Some(0) {
            self.to_keep.insert(block.range.clone());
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
    at_stake: &'a Scope,
    our_doubts: Doubts,
    their_doubts: Doubts,
    to_rescue: Scope,
    /// The target has not yet refused to keep a file aside.
    can_keep_aside: bool,
}

impl<T: Target> Inquiry<'_, T> {
    fn replace(&mut self, path: RelativePath) {
        self.dirty.replace(&path);
        if self.at_stake.has_path(&path) {
            self.to_rescue.add(Region::Tree(path));
        }
    }

    /// A scan reads a file with several names only under the first, and only as far as the scope has that path. If the
    /// service has given the path to this file after the scope was made, the target has another file's content there.
    /// The other names would become links to it, so the file is sent whole.
    fn replace_links_of_unknown_content(&mut self, links: &Links) -> io::Result<()> {
        for names in links.values() {
            let changed = self.tracker.freeze()?;
            let may_be_new = |name| !changed.is_complete() || changed.covers(name);
            let is_unknown = names.first().is_some_and(may_be_new);
            drop(changed);

            if is_unknown {
                names.iter().for_each(|name| self.replace(name.clone()));
            }
        }
        Ok(())
    }

    fn note(
        &mut self,
        file: &mut DifferingFile,
        range: Range<u64>,
        [ours, theirs]: [Option<u128>; 2],
    ) -> io::Result<()> {
        if self.at_stake.has_path(&file.path) && !file.id.is_directory() {
            self.to_rescue.add(Region::Bytes(file.path.clone(), range.clone()));
        }

        // A scan has a file's attributes before its blocks.
        file.is_behind |= range.is_empty();

        // What the target has missed is mostly appended data, and a vote on that could decide nothing.
        let is_missing = file.is_behind && ours.is_some() && theirs == Some(0);
        if range.is_empty() || is_missing {
            self.dirty.edit(file.id, &file.path, range);
            return Ok(());
        }

        let block = DifferingBlock { range, ours, theirs };
        if ours.is_some() && self.is_vote_useless(file, &block)? {
            return self.overwrite(file, &block);
        }

        file.undecided.push(block);
        if file.undecided.len() < BLOCKS_AT_ONCE { Ok(()) } else { self.decide(file) }
    }

    /// A vote takes a round trip for each file. It says nothing about a block that has changed meanwhile, or about one
    /// that the source's own power cut has left in doubt, since the third copy was made equal to the source after that.
    fn is_vote_useless(&self, file: &DifferingFile, block: &DifferingBlock) -> io::Result<bool> {
        let has_changed = file.has_changed(block, &*self.tracker.freeze()?);
        Ok(has_changed || self.is_in_doubt(&self.our_doubts, file, block)?)
    }

    fn conclude(&mut self, mut file: DifferingFile) -> io::Result<()> {
        self.decide(&mut file)?;
        if file.to_keep.len() == 0 || self.at_stake.has_path(&file.path) {
            return Ok(());
        }

        let ranges = || file.to_keep.below(u64::MAX);
        // Once it has refused, the files that must be kept are rescued together, which only the disk limits.
        if self.can_keep_aside || !file.must_be_kept {
            let blocks = ranges().flat_map(|range| range.start / BLOCK..range.end / BLOCK);
            let kept = self.target.keep_aside(&file.path, blocks.take(MOST_KEPT_BLOCKS).collect())?;
            self.can_keep_aside = kept.is_ok();
        }
        if !self.can_keep_aside && file.must_be_kept {
            self.to_rescue.extend(ranges().map(|range| Region::Bytes(file.path.clone(), range)));
        }
        Ok(())
    }

    fn decide(&mut self, file: &mut DifferingFile) -> io::Result<()> {
        let blocks = std::mem::take(&mut file.undecided);
        if blocks.is_empty() {
            return Ok(());
        }

        let numbers = blocks.iter().map(DifferingBlock::number).collect();
        let third_values = self.target.ask_third_copy(&file.path, numbers);
        for (index, block) in blocks.iter().enumerate() {
            let third_copy = third_values.get(index).copied().flatten();
            match self.dispute(file, block, third_copy)?.repair() {
                Repair::Overwrite => {}
                Repair::OverwriteOutvoted | Repair::OverwriteOnceKept
                    if self.is_in_doubt(&self.their_doubts, file, block)? => {}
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

    /// Call it after the third copy has responded. Only then do the notes show whether all three read the same version.
    fn dispute(
        &self,
        file: &DifferingFile,
        block: &DifferingBlock,
        third_copy: Option<u128>,
    ) -> io::Result<Dispute<u128>> {
        let changed = self.tracker.freeze()?;
        let has_changed = file.has_changed(block, &changed);
        Ok(Dispute {
            primary: block.ours,
            target: block.theirs,
            third_copy: third_copy.filter(|_| changed.is_complete() && !has_changed),
            is_explained: file.is_behind || has_changed,
        })
    }

    /// What a power cut explains is not damage, so the target's version is not worth keeping.
    fn is_in_doubt(&self, doubts: &Doubts, file: &DifferingFile, block: &DifferingBlock) -> io::Result<bool> {
        let Some(inode) = self.source.tree.find(&file.path)? else { return Ok(false) };
        Ok(doubts.explain(&file.path, &block.range, inode.mtime()?))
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
