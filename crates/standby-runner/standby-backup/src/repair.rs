//! Repairs damaged copies from whatever else the backup has. A version is used only if it matches a checksum.

use std::collections::BTreeSet;
use std::fs::{File, TryLockError};
use std::io;

use mirror::{ContentReader, RelativePath, Tree};

use crate::archive::LOCK;
use crate::checksums::{Flaw, flaws_in_words};
use crate::copy::{Copy, scope_of};
use crate::faults::Part;
use crate::follower::Follower;
use crate::log::Depth;
use crate::next_copy::{Alignment, NextCopy};

impl Follower {
    /// Repairs what it can of the known damage. If the newest state still depends on a damaged part, the backup goes on
    /// with a new copy from the primary, from which the next call can repair more.
    ///
    /// Returns false if it has to be called again, because the backup is catching up or being read.
    ///
    /// # Errors
    /// Those of the disk.
    pub fn repair(&self) -> anyhow::Result<bool> {
        self.check_is_in_place()?;
        let Some(mut next_copy) = self.next_copy.try_lock() else { return Ok(false) };
        if next_copy.as_ref().is_some_and(|next| !matches!(next.alignment, Alignment::At(_))) {
            return Ok(false);
        }

        let repaired = self.repair_unless_held(&mut next_copy);
        self.leave_damaged_chain()?;
        repaired
    }

    fn repair_unless_held(&self, next_copy: &mut Option<NextCopy>) -> anyhow::Result<bool> {
        let copies = self.archive.copies()?.usable;
        if !copies.iter().any(|copy| self.archive.is_damaged(copy)) {
            return Ok(true);
        }

        // It has links to the damaged files, and would keep them.
        self.archive.discard(next_copy);

        let lock = File::open(self.archive.directory.join(LOCK))?;
        match lock.try_lock() {
            Err(TryLockError::WouldBlock) => return Ok(false),
            locked => locked?,
        }
        self.find_all_days_of_damage(&copies)?;

        // The oldest is first, since each copy that is sound again can help the next. One that fails stops no other.
        let mut reader = ContentReader::default();
        let mut outcome = Ok(true);
        for index in (0..copies.len()).filter(|index| self.archive.is_damaged(&copies[*index])) {
            if let Err(error) = self.repair_copy(&copies, index, &mut reader) {
                outcome = Err(error.into());
            }
        }
        outcome
    }

    /// Days share their files, and so their damage.
    fn find_all_days_of_damage(&self, copies: &[Copy]) -> io::Result<()> {
        let mut reader = ContentReader::default();
        let (damaged, others): (Vec<_>, Vec<_>) =
            copies.iter().partition(|copy| self.archive.is_damaged(copy));

        let mut paths = BTreeSet::new();
        for copy in damaged {
            paths.extend(self.archive.verify_copy(copy, &mut reader)?.into_iter().map(|flaw| flaw.path));
        }

        let scope = scope_of(&paths);
        for copy in others {
            let flaws = copy.flaws(&scope, &mut reader).unwrap_or_default();
            if !flaws.is_empty() {
                self.archive.note(Part::Copy(copy.label()), Some(flaws_in_words(&flaws)));
            }
        }
        Ok(())
    }

    /// Making it again comes first, because another day's file may have another mtime.
    fn repair_copy(&self, copies: &[Copy], index: usize, reader: &mut ContentReader<'_>) -> io::Result<()> {
        let copy = &copies[index];
        if let Some(earlier) = copies[..index].last() {
            self.make_again(copy, earlier)?;
        }

        if self.archive.is_damaged(copy) {
            let flaws = self.archive.verify_copy(copy, reader)?;
            let mut others: Vec<usize> = (0..copies.len()).filter(|other| *other != index).collect();
            others.sort_by_key(|other| other.abs_diff(index));

            if mend(copy, flaws, others.into_iter().map(|other| &copies[other]))? {
                self.archive.verify_copy(copy, reader)?;
            }
        }

        if !self.archive.is_damaged(copy) {
            tracing::warn!(copy = copy.label(), "repaired a damaged copy: check the disk");
        }
        Ok(())
    }

    /// Makes a copy as it was made the first time, if the one before it and its changes are sound.
    fn make_again(&self, copy: &Copy, earlier: &Copy) -> io::Result<()> {
        let state = self.archive.walk(earlier, Some(copy.point.next_change), Depth::Marks, |_| {}).last;
        if state.end != copy.point.next_change || self.archive.is_damaged(earlier) || !earlier.has_checksums()
        {
            return Ok(());
        }

        match self.archive.finish_copy(&mut None, &state, copy.point.made) {
            Ok(Some(finished)) => {
                finished.replace(copy)?;
                self.archive.note(Part::Copy(copy.label()), None);
            }
            Ok(None) => {}
            // A file from another copy needs no room.
            Err(error) if mirror::is_full(&error) => {
                tracing::warn!("there is no room to repair a damaged copy")
            }
            Err(error) => return Err(error),
        }
        Ok(())
    }

    fn leave_damaged_chain(&self) -> io::Result<()> {
        let tip = self.tip.lock();
        let Some(copy) = tip.newest.as_ref().filter(|_| tip.is_open).map(|newest| newest.copy.clone()) else {
            return Ok(());
        };
        drop(tip);

        if let Some(what) = self.archive.damage_under(&copy)? {
            self.give_chain_up(format_args!("the copy {} cannot go on ({what})", copy.label()));
        }
        Ok(())
    }
}

/// Takes each flawed path from the first of these copies that has the right version. Returns whether any has.
fn mend<'a>(copy: &Copy, mut flaws: Vec<Flaw>, sources: impl Iterator<Item = &'a Copy>) -> io::Result<bool> {
    flaws.retain(|flaw| flaw.expected.is_some());
    let at_first = flaws.len();
    let mut reader = ContentReader::default();

    for source in sources.filter_map(|source| source.tree().ok()) {
        if flaws.is_empty() {
            break;
        }

        let tree = copy.tree()?;
        let right = right_versions(&source, &flaws, &mut reader);
        mirror::take_over(&source, &tree, &right)?;
        flaws.retain(|flaw| right.binary_search(&flaw.path).is_err());
    }

    if flaws.len() < at_first {
        copy.tree()?.sync()?;
    }
    Ok(flaws.len() < at_first)
}

/// The paths of these flaws at which the tree has what is expected, in their order.
fn right_versions(tree: &Tree, flaws: &[Flaw], reader: &mut ContentReader<'_>) -> Vec<RelativePath> {
    let mut right = Vec::new();

    // What it has found before an error is still right.
    let _ = reader.visit(tree, scope_of(flaws.iter().map(|flaw| &flaw.path)), |path, checksum| {
        let flaw = flaws.binary_search_by_key(&&path, |flaw| &flaw.path).map(|index| &flaws[index]);
        if flaw.is_ok_and(|flaw| flaw.expected == checksum) {
            right.push(path);
        }
        Ok(())
    });
    right
}
