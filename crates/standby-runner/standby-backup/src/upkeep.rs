//! What a follower does now and then, beside receiving: it makes a copy, and deletes what has expired.

use std::fs::{self, File, TryLockError};
use std::io;
use std::path::{Path, PathBuf};
use std::time::SystemTime;

use mirror::ContentReader;

use crate::archive::{COPIES, Copies, LATEST, LOCK};
use crate::checksums::{self, POINT, UNCHECKED};
use crate::copy::Copy;
use crate::follower::Follower;
use crate::kept_changes::KeptChanges;
use crate::mark::milliseconds;
use crate::next_copy::Alignment;
use crate::retention::{Candidate, Retention, Times};
use crate::timeline::State;
use crate::{disk, log};

/// A copy is moved here before it is deleted, so that half a copy is never taken for a whole one.
const EXPIRED: &str = "expired-copy.partial";

impl Follower {
    /// Whether the newest state is of a later day than the newest copy, or of a later part of it.
    pub fn is_copy_due(&self, retention: &Retention) -> bool {
        self.tip.lock().newest.as_ref().is_some_and(|newest| needs_copy(newest, retention))
    }

    /// Makes a copy of the newest state, if one is due. Changes go on arriving meanwhile. If it meets damage, it notes
    /// that, and leaves the rest to [`Self::repair`].
    ///
    /// # Errors
    /// Those of the disk.
    pub fn make_copy(&self, retention: &Retention) -> io::Result<Option<Copy>> {
        let Some(mut next_copy) = self.next_copy.try_lock() else { return Ok(None) };
        let is_catching_up =
            next_copy.as_ref().is_some_and(|next| !matches!(next.alignment, Alignment::At(_)));

        let tip = self.tip.lock();
        let newest = tip.newest.clone().filter(|_| tip.is_open && !is_catching_up);
        drop(tip);

        let Some(state) = newest.filter(|newest| needs_copy(newest, retention)) else { return Ok(None) };
        if self.archive.damage_under(&state.copy)?.is_some() {
            return Ok(None);
        }

        self.check_is_in_place()?;
        self.add_checksums(&state.copy)?;
        let finished = self.archive.finish_copy(&mut next_copy, &state, milliseconds(SystemTime::now()))?;
        let Some(finished) = finished else { return Ok(None) };

        let copy = finished.publish(&self.archive)?;
        if let Some(newest) = &mut self.tip.lock().newest {
            newest.copy = copy.clone();
            newest.described_at.take_if(|place| *place < state.end);
        }
        Ok(Some(copy))
    }

    /// Points `latest` at the newest copy, and deletes what has expired. It does neither while the backup is being read.
    ///
    /// # Errors
    /// Those of the disk.
    pub fn tidy(&self, retention: &Retention) -> anyhow::Result<()> {
        self.check_is_in_place()?;
        let copies = self.archive.copies()?.usable;
        self.archive.note_missing_files(&copies)?;
        if let Some(path) = self.missing_part() {
            self.give_chain_up(format_args!("{} is missing or damaged", path.display()));
        }

        let newest = self.tip.lock().newest.clone();
        let Some((newest_copy, newest)) = copies.last().zip(newest) else { return Ok(()) };

        let lock = File::open(self.archive.directory.join(LOCK))?;
        match lock.try_lock() {
            Err(TryLockError::WouldBlock) => {}
            locked => {
                locked?;
                self.point_latest_at(newest_copy)?;
                let now =
                    Times { of_primary: newest.mark.time, of_follower: milliseconds(SystemTime::now()) };
                self.delete_expired(&copies, retention, now, newest.end.file)?;
            }
        }
        drop(lock);

        disk::remove_tree(&self.archive.directory.join(EXPIRED))?;
        self.archive.forget_notes_of_lost_parts()?;
        Ok(copies.iter().try_for_each(|copy| self.add_checksums(copy))?)
    }

    /// Checksums that were lost are never made again: they would vouch for whatever has happened to the files since.
    fn add_checksums(&self, copy: &Copy) -> io::Result<()> {
        if !copy.awaits_checksums() || self.archive.is_damaged(copy) {
            return Ok(());
        }

        if !copy.has_checksums() {
            checksums::write(&copy.path, &mut ContentReader::default())?;
        }
        fs::remove_file(copy.path.join(UNCHECKED))
    }

    /// Something that the newest state needs. The writer would not notice its loss, and the backup would seem current.
    fn missing_part(&self) -> Option<PathBuf> {
        let tip = self.tip.lock();
        let newest = tip.newest.as_ref().filter(|_| tip.is_open)?;

        let numbers = newest.copy.point.next_change.file..=newest.end.file;
        let changes = numbers.map(|number| log::path_of(&self.archive.changes(), number));
        let missing = changes.chain([newest.copy.files()]).find(|path| !path.exists());
        let copy = newest.copy.path.clone();
        drop(tip);

        let is_unreadable = |copies: Copies| copies.usable.iter().all(|usable| usable.path != copy);
        missing.or_else(|| self.archive.copies().is_ok_and(is_unreadable).then(|| copy.join(POINT)))
    }

    fn point_latest_at(&self, copy: &Copy) -> io::Result<()> {
        let latest = self.archive.directory.join(LATEST);
        let target = Path::new(COPIES).join(copy.path.file_name().unwrap_or_default());
        if copy.path == latest || latest.read_link().is_ok_and(|present| present == target) {
            return Ok(());
        }

        // An archiver has given it back as a directory.
        if latest.symlink_metadata().is_ok_and(|found| found.is_dir()) {
            disk::rename(&latest, &self.archive.directory.join(COPIES).join("restored"))?;
        }

        let new = latest.with_added_extension("new");
        disk::remove_tree(&new)?;
        std::os::unix::fs::symlink(target, &new)?;
        disk::rename(&new, &latest)
    }

    fn delete_expired(
        &self,
        copies: &[Copy],
        retention: &Retention,
        now: Times,
        last_file: u64,
    ) -> anyhow::Result<()> {
        let candidate = |copy: &Copy| Candidate {
            times: Times { of_primary: copy.mark().second(), of_follower: copy.point.made },
            is_damaged: self.archive.is_damaged(copy),
        };
        let expiry = retention.expiry(&copies.iter().map(candidate).collect::<Vec<_>>(), now);

        let mut kept = self.archive.kept_changes()?;
        kept.last = kept.last.max(last_file);
        // Before the oldest copy, there may be one that cannot be read now, and whose changes are not old yet.
        if expiry.first_with_changes > 0 {
            kept.first = kept.first.max(copies[expiry.first_with_changes].point.next_change.file);
        }
        let has_deleted_changes = self.keep_only(kept)?;

        let expired = self.archive.directory.join(EXPIRED);
        for copy in
            expiry.copies.iter().map(|index| &copies[*index]).filter(|copy| !copy.path.ends_with(LATEST))
        {
            disk::remove_tree(&expired)?;
            disk::rename(&copy.path, &expired)?;
        }

        if !has_deleted_changes && expiry.copies.is_empty() {
            Ok(())
        } else {
            self.delete_unneeded_contents()
        }
    }

    /// Returns whether it has deleted a file. A full disk may take the record only afterwards, or even later.
    fn keep_only(&self, kept: KeptChanges) -> io::Result<bool> {
        let record = || match self.archive.record_changes(kept) {
            Err(error) if mirror::is_full(&error) => Ok(()),
            recorded => recorded,
        };
        record()?;

        let changes = self.archive.changes();
        let mut old_changes = log::numbers(&changes)?;
        old_changes.retain(|number| *number < kept.first);
        for number in &old_changes {
            fs::remove_file(log::path_of(&changes, *number))?;
        }
        record().map(|()| !old_changes.is_empty())
    }
}

fn needs_copy(state: &State, retention: &Retention) -> bool {
    retention.is_copy_due(state.copy.mark().second(), state.mark.second())
}
