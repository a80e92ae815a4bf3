//! Group commit: all waiting requests share one frame and one sync, which costs as much for one as for a thousand.
//!
//! A commit has two halves, so that the sync in between can run without the writer's lock. **No request of a batch
//! is acknowledged, and none of its writes is visible, before that sync has succeeded.**

use std::io;
use std::sync::Arc;
use std::time::Instant;

use super::{SyncMode, Writer};
use crate::LogError;
use crate::disk::DiskFile;
use crate::engine::batch::{Batch, FramePosition};
use crate::engine::inbox::Command;

/// A batch that is written, and waits for its sync.
pub(super) struct PendingSync {
    pub(super) file: Arc<dyn DiskFile>,
    batch: Batch,
    position: FramePosition,
    /// The length of the file before the sync. Deliverers may write more during it, and that is not covered.
    covered_len: u64,
    /// The number of unsynced records before the sync.
    covered_records: usize,
    begun: Instant,
}

impl Writer {
    /// Does both halves and the sync without releasing the writer.
    pub(crate) fn commit_group(&mut self, commands: Vec<Command>) {
        if let Some(pending_sync) = self.begin_group(commands) {
            let result = pending_sync.file.sync();
            self.end_group(pending_sync, result);
        }
    }

    /// Writes the unwritten records and these requests as one frame. Replies at once unless that needs a sync.
    pub(super) fn begin_group(&mut self, commands: Vec<Command>) -> Option<PendingSync> {
        self.write_responses_first();
        let mut batch = self.build_batch(commands);
        self.records_waiting_since = None;

        let written = self.write_batch(&mut batch);
        if let Ok(position) = written
            && batch.needs_sync()
            && self.log.is_dirty()
            && let Some((file, covered_len)) = self.log.to_sync()
        {
            let covered_records = self.unsynced.len();
            return Some(PendingSync {
                file,
                batch,
                position,
                covered_len,
                covered_records,
                begun: Instant::now(),
            });
        }

        self.reply(batch, written);
        None
    }

    /// Takes the result of the sync, and replies to the batch's requests.
    pub(super) fn end_group(&mut self, pending_sync: PendingSync, result: io::Result<()>) {
        let PendingSync { batch, position, covered_len, covered_records, begun, .. } = pending_sync;

        let synced = self.log.synced(covered_len, result);
        match &synced {
            Ok(()) => {
                self.unsynced.drain(..covered_records);
                self.count_sync(begun);
            }
            Err(error) => self.requeue_after_failure(error, Vec::new()),
        }

        self.reply(batch, synced.map(|()| position));
    }

    fn build_batch(&self, commands: Vec<Command>) -> Batch {
        // This may take a system call, so it comes before the core's lock.
        let has_appends = commands.iter().any(|command| matches!(command, Command::Append { .. }));
        let is_disk_short = has_appends && self.shared.disk.shortage().is_some();

        let mut core = self.shared.core();
        let mut batch = Batch::new(std::mem::take(&mut core.unwritten_records), is_disk_short);
        for command in commands {
            batch.add(&mut core, &self.shared, command, self.clock.now_ms());
        }
        batch
    }

    fn write_batch(&mut self, batch: &mut Batch) -> Result<FramePosition, LogError> {
        if batch.is_empty() {
            // It has no write that would need a position. A flush may still need the sync.
            return Ok(FramePosition::default());
        }

        let applied = batch.take_applied_records();
        let at_ms = self.clock.now_ms();
        let payload_at = self.write(batch.frame(), applied, SyncMode::Later)?;
        Ok(FramePosition { payload_at, at_ms })
    }

    fn reply(&mut self, batch: Batch, written: Result<FramePosition, LogError>) {
        match written {
            Ok(position) => {
                let segment_len = self.log.current().map(|segment| segment.len);
                batch.commit(&self.shared, position, segment_len);
            }
            Err(error) => {
                // The frame may be on disk despite the error. Until the next file records where this one
                // ends, a crash may bring it back, and then its bodies must exist.
                if matches!(error, LogError::Disk { doing: "sync", .. }) {
                    self.bodies_in_doubt.extend(batch.spooled_bodies());
                }
                batch.refuse(&self.shared, &error);
            }
        }
    }
}
