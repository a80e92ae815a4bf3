//! Reads all data of a backup again, and notes what is damaged. It changes nothing else, so it can run beside the
//! follower.

use std::io;

use mirror::{ContentReader, RelativePath, Scope};

use crate::archive::Archive;
use crate::checksums::{Flaw, flaws_in_words};
use crate::copy::{Copy, LOST_CHECKSUMS};
use crate::faults::Part;
use crate::log::Depth;
use crate::timeline::Timeline;
use crate::{disk, log};

/// Has the label of the copy that was verified last.
const VERIFIED: &str = "verified";

impl Archive {
    /// Afterwards, [`Self::faults`] has all damage. `pace` is told of the bytes read, and may sleep.
    ///
    /// It begins with the copy that was verified longest ago, so that a machine which is often switched off still gets
    /// through all of them.
    ///
    /// # Errors
    /// If the backup cannot be read for another reason than damage.
    pub fn verify(&self, pace: &mut dyn FnMut(u64)) -> anyhow::Result<()> {
        let mut reader = ContentReader::from_disk(pace);
        self.verify_contents(&mut reader)?;

        let copies = self.copies()?.usable;
        let first = self.last_verified(&copies).map_or(0, |last| last + 1);

        for index in (first..copies.len()).chain(0..first) {
            let copy = &copies[index];
            self.verify_copy(copy, &mut reader)?;
            self.verify_changes(copy, copies.get(index + 1), &mut reader);
            self.note_progress(copy);
        }
        Ok(())
    }

    /// How many copies can be used. It reads none of their files.
    pub fn count_copies(&self) -> usize {
        self.copies().map_or(0, |copies| copies.usable.len())
    }

    /// Notes the damage that a timeline has met, so that [`Self::faults`] has it.
    pub fn note_damage_in(&self, timeline: &Timeline) {
        for (copy, next) in timeline.copies_with_damaged_changes() {
            self.verify_changes(copy, next, &mut ContentReader::default());
        }
    }

    /// Notes the checksums and the files of changes that were deleted. That takes only a look at their names, so it
    /// need not wait for the next [`Self::verify`].
    ///
    /// # Errors
    /// If the directory cannot be read.
    pub fn note_missing_files(&self, copies: &[Copy]) -> io::Result<()> {
        let last_file = self.kept_changes()?.last;
        let present = log::numbers(&self.changes())?;

        for (index, copy) in copies.iter().enumerate() {
            if self.are_checksums_missing(copy) && !self.is_damaged(copy) {
                self.note(Part::Copy(copy.label()), Some(LOST_CHECKSUMS.to_owned()));
            }

            let next = copies.get(index + 1);
            let mut numbers =
                copy.point.next_change.file..=next.map_or(last_file, |next| next.point.next_change.file);
            let is_news = numbers.any(|number| present.binary_search(&number).is_err())
                && !self.has_note(&Part::Changes(copy.label()))
                && !self.have_changes_expired(copy, next.is_none())?;
            if is_news {
                self.verify_changes(copy, next, &mut ContentReader::default());
            }
        }
        Ok(())
    }

    /// A copy of an earlier version may just not have got them yet, until a follower of this one has opened the backup.
    pub(crate) fn are_checksums_missing(&self, copy: &Copy) -> bool {
        copy.has_lost_checksums() && (copy.point.promises_checksums || self.recorded_changes().is_some())
    }

    fn verify_contents(&self, reader: &mut ContentReader<'_>) -> anyhow::Result<()> {
        for key in self.needed_contents()?.keys {
            let pace = |piece: &[u8]| {
                reader.spend(piece.len() as u64);
                Ok(())
            };
            let verdict = self.read_content(&key, pace)?;

            // It may have expired meanwhile.
            if verdict.is_err() && !self.needed_contents()?.keys.contains(&key) {
                self.note(Part::Stored(key), None);
            }
        }
        Ok(())
    }

    /// Returns the flaws of single paths. Damage of another kind is only noted.
    pub(crate) fn verify_copy(&self, copy: &Copy, reader: &mut ContentReader<'_>) -> io::Result<Vec<Flaw>> {
        // Without checksums nothing is found. And a damage that is noted meanwhile may be in a file that was read before.
        let may_end_damage = copy.has_checksums() && self.is_damaged(copy);
        let flaws = copy.flaws(&Scope::everything(), reader);
        let part = Part::Copy(copy.label());

        match flaws {
            Err(error) if error.kind() == io::ErrorKind::PermissionDenied => return Err(error),
            // What was found while it still had them says more.
            Err(_) if copy.has_lost_checksums() && self.is_damaged(copy) => {}
            Err(_) if copy.has_lost_checksums() && !self.are_checksums_missing(copy) => {}
            Err(error) => self.note(part, Some(error.to_string())),
            Ok(flaws) if !flaws.is_empty() => {
                self.note(part, Some(flaws_in_words(&flaws)));
                return Ok(flaws);
            }
            Ok(_) if may_end_damage => self.note(part, None),
            Ok(_) => {}
        }
        Ok(Vec::new())
    }

    /// Notes the damage that this copy has at a path, or above it.
    pub(crate) fn suspect(&self, copy: &Copy, path: &RelativePath) {
        if !self.is_damaged(copy) {
            self.note(Part::Copy(copy.label()), Some(format!("{path} is not as it was")));
        }
    }

    fn verify_changes(&self, copy: &Copy, next: Option<&Copy>, reader: &mut ContentReader<'_>) {
        let mut last = copy.point.next_change;
        let limit = next.map(|next| next.point.next_change);
        let ending = self.walk(copy, limit, Depth::Checksums, |state| {
            let start = if state.end.file == last.file { last.offset } else { 0 };
            reader.spend(state.end.offset - start);
            last = state.end;
        });

        // The follower may have deleted or replaced a file just then. Damage is still there at a second look.
        let has_expired = self.have_changes_expired(copy, next.is_none()).unwrap_or(false);
        let second_look = |_| self.walk(copy, limit, Depth::Checksums, |_| {}).damage;
        let damage = ending.damage.filter(|_| !has_expired).and_then(second_look);
        self.note(Part::Changes(copy.label()), damage.map(|damage| damage.to_string()));
    }

    fn last_verified(&self, copies: &[Copy]) -> Option<usize> {
        let label = std::fs::read_to_string(self.directory.join(VERIFIED)).ok()?;
        copies.iter().position(|copy| copy.label() == label)
    }

    /// A backup that is only read, such as one on a disk that is mounted so, needs no such note.
    fn note_progress(&self, copy: &Copy) {
        let _ = disk::write_durably(&self.directory.join(VERIFIED), copy.label().as_bytes());
    }
}
