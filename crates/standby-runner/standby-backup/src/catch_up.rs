//! Brings a backup that has missed changes up to date, with a refill of its next copy.

use std::collections::BTreeSet;
use std::io;
use std::time::SystemTime;

use mirror::{Applier, Change, RelativePath, Scope};
use parking_lot::MutexGuard;

use crate::copy::{FORMAT, Point, scope_of};
use crate::disk;
use crate::draft::Draft;
use crate::follower::{Follower, Origin, Tip};
use crate::log::{self, Writer};
use crate::mark::{Mark, milliseconds};
use crate::next_copy::{Alignment, Filling, NextCopy};
use crate::timeline::State;

impl Follower {
    /// Brings the next copy up to the end of the history, so that a refill can compare it. That may take long.
    ///
    /// # Errors
    /// Those of the disk.
    pub fn catch_up(&self, origin: &Origin) -> io::Result<CatchUp<'_>> {
        self.check_is_in_place()?;
        let mut next_copy = self.next_copy.lock();
        let alignment = next_copy.as_ref().map(|next| next.alignment);

        let mut tip = self.tip.lock();
        let newest = tip.newest.clone();
        let continuable = tip.continuable_for(origin).cloned();
        tip.is_open = continuable.is_some();
        if alignment != Some(Alignment::Refilling) {
            tip.drop_unmarked();
        }
        drop(tip);

        match &continuable {
            Some(_) if alignment == Some(Alignment::Refilling) => {}
            Some(state) => self.advance_for_refill(&mut next_copy, state)?,
            None => _ = next_copy.take_if(|next| next.alignment != Alignment::Apart),
        }
        if next_copy.is_none() {
            *next_copy = Some(self.archive.begin_apart(newest.as_ref().map(State::copy))?);
        }
        Ok(CatchUp { follower: self, origin: origin.clone(), next_copy })
    }

    /// A disk that has no room for a second version of the changed files may well have room for their changes.
    fn advance_for_refill(&self, next_copy: &mut Option<NextCopy>, state: &State) -> io::Result<()> {
        let filling = if self.tip.lock().lacks_room_for_draft { Filling::Hollow } else { Filling::Whole };
        match self.archive.advance(next_copy, state, filling) {
            Err(error) if mirror::is_full(&error) => {
                // The disk was full a moment ago, so this may fail too. The next attempt must not fill it again.
                self.tip.lock().lacks_room_for_draft = true;
                self.archive.advance(next_copy, state, Filling::Hollow)?
            }
            advanced => advanced?,
        }

        if next_copy.is_none() {
            let what = self.archive.damage_under(&state.copy)?.unwrap_or_default();
            self.give_chain_up(format_args!("the copy {} cannot go on ({what})", state.copy.label()));
        }
        Ok(())
    }
}

/// A refill of the next copy. If it is dropped unfinished, the next one goes on with what it has got.
pub struct CatchUp<'a> {
    follower: &'a Follower,
    origin: Origin,
    /// `None` after an error.
    next_copy: MutexGuard<'a, Option<NextCopy>>,
}

impl CatchUp<'_> {
    fn next_copy(&mut self) -> io::Result<&mut NextCopy> {
        self.next_copy.as_mut().ok_or_else(|| io::Error::other("the next copy has failed"))
    }

    /// What the refill compares.
    ///
    /// # Errors
    /// If an earlier call has failed.
    pub fn draft(&mut self) -> io::Result<&mut Draft> {
        Ok(&mut self.next_copy()?.draft)
    }

    /// The refill is about to overwrite a file that differs although nobody has written it. Unless the backup's own
    /// checksums explain that, its version is kept aside. The root stands for all files: those of the newest copy are
    /// kept, which takes no room.
    ///
    /// # Errors
    /// Those of the disk.
    pub fn keep(&mut self, path: &RelativePath) -> io::Result<()> {
        let archive = &self.follower.archive;
        let next = self.next_copy()?;

        // A first copy has only what an interrupted refill has left.
        let Some(base) = &next.base else { return Ok(()) };
        if !base.is_sound_at(&scope_of([path])) {
            archive.suspect(base, path);
            return Ok(());
        }

        let dispute = archive.dispute(path, base.point.next_change);
        if dispute.is_recorded() {
            return Ok(());
        }
        if *path == RelativePath::root() {
            return dispute.record(|tree| mirror::link_tree(&base.tree()?, tree));
        }
        dispute.record(|tree| {
            let mut applier = Applier::new(tree.clone());
            mirror::copy_part(&next.draft.tree, Scope::of_trees([path]), |change| applier.apply(change))
                .map(drop)
        })
    }

    /// Applies a change of the refill, and stores it if the chain goes on.
    ///
    /// # Errors
    /// Those of the disk. The refill then has to begin again.
    pub fn apply(&mut self, encoded: &[u8]) -> io::Result<()> {
        let follower = self.follower;
        let next = self.next_copy()?;

        let mut apply = || {
            if next.alignment != Alignment::Apart {
                next.alignment = Alignment::Refilling;
                let mut tip = follower.tip.lock();
                tip.is_refilling = true;
                tip.change(&follower.archive, encoded)?;
            }

            let change = Change::decode(encoded)?;
            if change.data_length() > 0 && !next.draft.tree.has_room() {
                return Err(io::ErrorKind::StorageFull.into());
            }
            next.draft.refill(&change)
        };
        apply().inspect_err(|error| self.abandon_after(error))
    }

    fn abandon_after(&mut self, error: &io::Error) {
        if mirror::is_full(error) {
            self.follower.tip.lock().lacks_room_for_draft = true;
        }
        self.follower.archive.discard(&mut self.next_copy);
    }

    /// The refill has brought the files to this state. The service's changes follow.
    ///
    /// # Errors
    /// Those of the disk.
    pub fn finish(mut self, mark: Mark) -> io::Result<()> {
        let finished = match self.next_copy()?.alignment {
            Alignment::Apart => self.begin_chain(mark),
            Alignment::At(_) | Alignment::Refilling => self.continue_chain(mark),
        };
        finished.inspect_err(|error| self.abandon_after(error))
    }

    fn continue_chain(&mut self, mark: Mark) -> io::Result<()> {
        let mut tip = self.follower.tip.lock();
        let end = tip.mark(&self.follower.archive, mark)?;
        tip.lacks_room_for_draft = false;
        drop(tip);

        let next = self.next_copy()?;
        next.draft.set_position(mark.position);
        next.alignment = Alignment::At(end);
        if next.filling == Filling::Hollow {
            self.follower.archive.discard(&mut self.next_copy);
        }
        Ok(())
    }

    fn begin_chain(&mut self, mark: Mark) -> io::Result<()> {
        let follower = self.follower;
        let changes = follower.archive.changes();

        let tip = follower.tip.lock();
        // The number of a file that was lost is not used again, so that the gap stays visible.
        let last_used = [
            log::numbers(&changes)?.last().copied(),
            tip.newest.as_ref().map(|newest| newest.end.file),
            follower.archive.recorded_changes().map(|kept| kept.last),
        ];
        let last_description = || follower.archive.text_of_description(tip.newest.as_ref()?).ok()?;
        let description = tip.description.clone().or_else(last_description);
        drop(tip);

        disk::create_directory(&changes)?;
        let writer = Writer::begin(&changes, last_used.into_iter().flatten().max().unwrap_or_default() + 1)?;
        let point = Point {
            format: FORMAT,
            name: self.origin.name.clone(),
            group: self.origin.group,
            mark,
            made: milliseconds(SystemTime::now()),
            next_change: writer.end(),
            description,
            sockets: Vec::new(),
            size: None,
            contents: BTreeSet::new(),
            promises_checksums: true,
        };
        let finished = self.next_copy()?.seal(&follower.archive, point)?.without_checksums()?;
        let copy = finished.publish(&follower.archive)?;
        *self.next_copy = None;

        let mut tip = follower.tip.lock();
        let description = tip.description.take();
        *tip = Tip {
            newest: Some(State::of(copy)),
            is_open: true,
            writer: Some(writer),
            description,
            ..Tip::default()
        };
        Ok(())
    }
}
