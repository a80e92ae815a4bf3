//! The writer's periodic work, above all the removal of old segments.
//!
//! **A segment is deleted only when no node needs it, and all else that it holds is durable elsewhere.** Every step
//! here may fail, and is then tried again by the next run.

use super::divergences;
use super::files::LOG;
use super::pages::{self, Saved};
use super::shared::disk_error;
use super::state::Segment;
use super::writer::Writer;
use crate::LogError;
use crate::disk;
use crate::format::record::Record;

/// However short the retention, a file is not ended for its age before this.
const MIN_FILE_AGE_MS: u64 = 1000;

/// Files are removed whole, and clients' secrets must not outlast their time because a quiet service never fills
/// one. So a file for data that is kept for `kept_ms` ends if it was begun before the returned time.
pub(super) fn rotation_cutoff(now_ms: u64, kept_ms: u64) -> u64 {
    now_ms.saturating_sub((kept_ms / 4).max(MIN_FILE_AGE_MS))
}

impl Writer {
    /// Removes old keys, responses and segments. Called periodically.
    pub(super) fn maintain(&mut self) {
        let now_ms = self.clock.now_ms();
        self.write_divergences();
        self.sync_deliveries();

        if self.sync_answers().is_ok() && self.is_answers_file_old(now_ms) {
            self.answers.end();
        }
        self.expire_keys(now_ms);

        let is_disk_short = self.shared.disk.shortage().is_some();
        if self.should_end_segment(now_ms, is_disk_short)
            && let Err(error) = self.roll_segment()
        {
            tracing::debug!(%error, "cannot start a new segment yet, retrying");
        }

        if self.next_trim().is_some() {
            self.trim_step();
        }
    }

    /// Takes a step in saving the notes, which outlive their segments. After the last one it removes old segments.
    pub(super) fn trim_step(&mut self) {
        let trimmed = match self.pages.save_step(&self.shared) {
            Ok(Saved::NotYet) => return,
            Ok(Saved::Before(segment)) => self.trim(segment),
            Err(error) => Err(disk_error(&*self.shared.disk, "write", pages::FILE, error)),
        };

        if !self.cannot_trim
            && let Err(error) = &trimmed
        {
            tracing::warn!(%error, "cannot remove old segments, so the log grows: retrying");
        }
        self.cannot_trim = trimmed.is_err();
    }

    /// Writes the list of divergences if it has changed. A failure is retried later.
    pub(super) fn write_divergences(&self) {
        let mut core = self.shared.core();
        if !std::mem::take(&mut core.divergences.dirty) {
            return;
        }
        let bytes = core.divergences.encode();
        drop(core);

        if let Err(error) = disk::replace(&*self.shared.disk, divergences::FILE, &bytes) {
            tracing::debug!(%error, "cannot write the list of divergences yet, retrying");
            self.shared.core().divergences.dirty = true;
        }
    }

    /// The last segment cannot be deleted. So it ends before its file is full: when it is old, when the bodies that are
    /// stored beside it would fill it, or when the disk is short of space and no node needs it.
    fn should_end_segment(&self, now_ms: u64, is_disk_short: bool) -> bool {
        let is_full = |segment: &Segment| segment.spooled >= self.limits.segment_bytes;
        let is_finished = |segment: &Segment| segment.open == 0 && !segment.entries.is_empty();
        let cutoff_ms = rotation_cutoff(now_ms, self.limits.retain_ms);

        let is_old = self.shared.core().state.last_segment_is_old(cutoff_ms);
        let has_large_bodies = self.shared.core().state.last_segment().is_some_and(is_full);
        is_old
            || has_large_bodies
            || (is_disk_short && self.shared.core().state.last_segment().is_some_and(is_finished))
    }

    /// The number of the first segment to keep, if there are earlier ones to remove.
    fn next_trim(&self) -> Option<u64> {
        let now_ms = self.clock.now_ms();
        let is_disk_short = self.shared.disk.shortage().is_some();

        let core = self.shared.core();
        let first_kept = if is_disk_short {
            // New writes take priority over retaining delivered ones.
            core.state.trimmable(now_ms, 0, 0)
        } else {
            core.state.trimmable(now_ms, self.limits.retain_ms, self.limits.retain_bytes)
        };

        (first_kept > core.state.trimmed()).then_some(first_kept)
    }

    /// Removes the segments that are no longer needed, as far as they are numbered below `limit`.
    ///
    /// A crash before the `Trim` record leaves all of them in use. After it, recovery removes what is left of them.
    /// Without that record, it would take a deleted segment for a missing one.
    fn trim(&mut self, limit: u64) -> Result<(), LogError> {
        // A rewind during the save may have made them needed again.
        let Some(first_needed) = self.next_trim() else { return Ok(()) };
        let first_kept = first_needed.min(limit);

        // Keys outlive their segments.
        self.write_responses()?;
        self.sync_answers()?;

        let record = Record::Trim { segment: first_kept };
        self.store(&record)?;
        self.apply(record);

        self.delete_trimmed_files();
        Ok(())
    }

    /// Drops the trimmed segments from memory, and then deletes their files. Leftovers go when the log is opened.
    fn delete_trimmed_files(&self) {
        let mut core = self.shared.core();
        let trimmed_segments = core.state.forget();
        let first = core.state.first();
        core.divergences.mask_before(first);
        core.cache.forget_before(first);

        let kept_bodies = core.bodies.split_off(&first);
        let trimmed_bodies = std::mem::replace(&mut core.bodies, kept_bodies);
        for segment in &trimmed_segments {
            core.files.remove(&segment.number);
        }
        drop(core);

        for segment in &trimmed_segments {
            let _ = self.shared.disk.remove(&LOG.name(segment.number));
        }
        // A body goes with its last reader, which as a rule is this map.
        for guard in trimmed_bodies.values().filter_map(|body| body.guard.as_ref()) {
            guard.keep(false);
        }
    }
}
