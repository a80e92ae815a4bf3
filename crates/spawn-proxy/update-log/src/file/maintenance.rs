//! The writer's background work: writing answers files and removing old files.

use super::divergences;
use super::files::{ANSWERS, LOG};
use super::frame;
use super::journal::EMPTY_FILE;
use super::keys::ResponseLocation;
use super::pages;
use super::recover;
use super::shared::{Shared, disk_error};
use super::state::Segment;
use super::writer::{FRAME_BYTES, Writer};
use crate::LogError;
use crate::codec::Input;
use crate::disk;
use crate::format::record::{FileEnd, Record};
use crate::format::responses;

/// Maximum number of responses held in memory while the disk fails; beyond it only the keys are held.
const MAX_UNWRITTEN: usize = 16 * 1024;

/// Files are removed whole, and clients' secrets must not outlast their time because a quiet service never fills
/// one. So a file for data that is kept for `kept_ms` ends if it was begun before the returned time.
fn rotation_cutoff(now_ms: u64, kept_ms: u64) -> u64 {
    now_ms.saturating_sub((kept_ms / 4).max(1000))
}

impl Writer {
    /// Writes queued keys and responses to the answers file, without a sync: a power cut may lose a response,
    /// which is then merely unknown.
    pub(super) fn write_responses(&mut self) -> Result<(), LogError> {
        loop {
            let (frame, places) = {
                let mut core = self.shared.core();
                if core.unwritten_responses.is_empty() {
                    return Ok(());
                }
                let mut frame = frame::begin();
                let mut places = Vec::new();
                for entry in core.unwritten_responses.values() {
                    if core.keys.of(entry.sequence).is_none_or(|(scope, _)| scope != entry.scope) {
                        continue;
                    }
                    let start = frame.len();
                    responses::encode(&mut frame, entry);
                    places.push((
                        entry.sequence,
                        start,
                        frame.len() - start,
                        entry.response.is_some(),
                        entry.rank,
                    ));
                    if frame.len() > FRAME_BYTES {
                        break;
                    }
                }
                if places.is_empty() {
                    core.unwritten_responses.clear();
                    return Ok(());
                }
                (frame, places)
            };
            let at = self.write_answers_frame(frame)?;
            let mut core = self.shared.core();
            let file = self.answers.current().map_or(0, |FileEnd { number, .. }| number) as u32;
            for (sequence, start, len, answered, rank) in places {
                let offset = (at + (start - frame::FRAME_HEADER) as u64) as u32;
                core.keys.place(sequence, ResponseLocation { file, offset, len: len as u32 }, answered, rank);
                // A better response may have arrived meanwhile; it goes into the next frame.
                let same = |entry: &responses::SavedResponse| {
                    entry.response.is_some() == answered && entry.rank == rank
                };
                if core.unwritten_responses.get(&sequence).is_some_and(same) {
                    core.unwritten_responses.remove(&sequence);
                }
            }
        }
    }

    fn write_answers_frame(&mut self, mut frame: Vec<u8>) -> Result<u64, LogError> {
        let now_ms = self.clock.now_ms();
        let old = self.answers_since_ms < rotation_cutoff(now_ms, self.limits.remember_ms);
        let mut write = || {
            if old || self.answers.current().is_none_or(|FileEnd { len, .. }| len > self.limits.answers_bytes)
            {
                self.answers.sync()?;
                let (number, _) = self.answers.begin_after(recover::answers_beginning, now_ms)?;
                self.shared.core().keys.add_file(number as u32, EMPTY_FILE);
                self.answers_since_ms = now_ms;
            }
            self.answers.write(&mut frame, now_ms)
        };
        let written = write();
        if written.is_err() {
            self.requeue_lost_keys();
            let mut core = self.shared.core();
            let excess = core.unwritten_responses.len().saturating_sub(MAX_UNWRITTEN);
            core.unwritten_responses.values_mut().take(excess).for_each(|entry| entry.response = None);
        }
        written
    }

    /// After a failure of the answers file: unsynced responses may be lost, but their keys are queued again.
    fn requeue_lost_keys(&mut self) {
        let Some(FileEnd { number: file, len: end }) =
            self.answers.previous().filter(|_| self.answers.current().is_none())
        else {
            return;
        };
        let mut core = self.shared.core();
        for sequence in core.keys.lose(file as u32, end) {
            if !core.state.is_open(sequence) {
                core.queue_key(sequence);
            }
        }
    }

    /// Removes old keys, answers and segments. Called periodically.
    pub(super) fn maintain(&mut self) {
        let now_ms = self.clock.now_ms();
        self.write_divergences();
        if self.answers.sync().is_err() {
            self.requeue_lost_keys();
        } else if self.answers_since_ms < rotation_cutoff(now_ms, self.limits.remember_ms) {
            self.answers.end();
        }
        let current = self.answers.current().map(|FileEnd { number, .. }| number as u32);
        let (empty, sparse) = {
            let mut core = self.shared.core();
            let core = &mut *core;
            core.state.now_ms = now_ms;
            core.keys.expire(now_ms, |sequence| core.state.is_open(sequence));
            (core.keys.empty_files(current), core.keys.sparse(now_ms, current, 1024))
        };
        for file in empty {
            if self.shared.disk.remove(&ANSWERS.name(file.into())).is_ok() {
                self.shared.core().keys.remove_file(file);
            }
        }
        for sequence in sparse {
            self.requeue_response(sequence);
        }
        let (mut retain_ms, mut retain_bytes) = (self.limits.retain_ms, self.limits.retain_bytes);
        let short = self.shared.disk.shortage().is_some();
        if let Err(error) = self.rotate_segment(now_ms, short) {
            tracing::debug!(%error, "cannot start a new segment yet, retrying");
        }
        if short {
            // New writes take priority over retaining delivered ones.
            (retain_ms, retain_bytes) = (0, 0);
        }
        let before = {
            let core = self.shared.core();
            let before = core.state.trimmable(now_ms, retain_ms, retain_bytes);
            (before > core.state.trimmed()).then_some(before)
        };
        let Some(before) = before else { return };
        let trimmed = self.trim(before);
        if let (Err(error), false) = (&trimmed, std::mem::replace(&mut self.cannot_trim, trimmed.is_err())) {
            tracing::warn!(%error, "cannot remove old segments, so the log grows: retrying");
        }
    }

    /// Writes the list of divergences if it has changed. A failure is retried later.
    pub(super) fn write_divergences(&self) {
        let bytes = {
            let mut core = self.shared.core();
            if !std::mem::take(&mut core.divergences.dirty) {
                return;
            }
            core.divergences.encode()
        };
        if let Err(error) = disk::replace(&*self.shared.disk, divergences::FILE, &bytes) {
            tracing::debug!(%error, "cannot write the list of divergences yet, retrying");
            self.shared.core().divergences.dirty = true;
        }
    }

    fn save_notes(&mut self) -> Result<(), LogError> {
        self.pages
            .save(&self.shared)
            .map_err(|error| disk_error(&*self.shared.disk, "write", pages::FILE, error))
    }

    /// Starts a new segment, so that the last one can be deleted: when it is old, when the bodies that are stored beside
    /// it would fill it, or when the disk is `short` of space and no node needs it.
    fn rotate_segment(&mut self, now_ms: u64, short: bool) -> Result<(), LogError> {
        let finished = |segment: &Segment| segment.open == 0 && !segment.entries.is_empty();
        let is_full = |segment: &Segment| segment.spooled >= self.limits.segment_bytes;
        let old =
            self.shared.core().state.last_segment_is_old(rotation_cutoff(now_ms, self.limits.retain_ms));
        let full = self.shared.core().state.last_segment().is_some_and(is_full);

        if old || full || short && self.shared.core().state.last_segment().is_some_and(finished) {
            self.roll_segment()?;
        }
        Ok(())
    }

    /// Queues a response to be rewritten, so that its mostly empty file can be deleted.
    fn requeue_response(&mut self, sequence: u64) {
        let key = self.shared.core().keys.of(sequence);
        let Some((_, key)) = key else { return };
        let Some(entry) = key.place.and_then(|place| read_response(&self.shared, place)) else { return };
        if entry.sequence == sequence {
            self.shared.core().unwritten_responses.entry(sequence).or_insert(entry);
        }
    }

    /// Removes the segments numbered below `before`: first makes durable elsewhere what only they hold, then
    /// writes a trim record, then deletes their files.
    fn trim(&mut self, before: u64) -> Result<(), LogError> {
        self.write_responses()?;
        if let Err(error) = self.answers.sync() {
            self.requeue_lost_keys();
            return Err(error);
        }
        self.save_notes()?;
        let record = Record::Trim { segment: before };
        self.store(&record)?;
        self.apply(record);
        let mut core = self.shared.core();
        let forgotten = core.state.forget();
        let first = core.state.first();
        core.divergences.mask_before(first);
        core.cache.forget_before(first);
        let kept = core.bodies.split_off(&first);
        let bodies = std::mem::replace(&mut core.bodies, kept);
        forgotten.iter().for_each(|segment| drop(core.files.remove(&segment.number)));
        drop(core);
        for segment in &forgotten {
            // Leftover files are removed when the log is opened.
            let _ = self.shared.disk.remove(&LOG.name(segment.number));
        }
        bodies.values().filter_map(|body| body.guard.as_ref()).for_each(|guard| guard.keep(false));
        Ok(())
    }
}

/// Reads an entry from an answers file; `None` if it is gone or unreadable.
pub(crate) fn read_response(shared: &Shared, place: ResponseLocation) -> Option<responses::SavedResponse> {
    let file = shared.disk.open(&ANSWERS.name(place.file.into())).ok()?;
    let bytes = disk::read(&*file, place.offset.into(), place.len as usize).ok()?;
    responses::decode(&mut Input(&bytes)).ok()
}
