//! The writer's work on the answers files, in which keys and first responses outlive their writes.
//!
//! No client waits for their sync. A power cut may therefore lose a response, which is then merely unknown.
//! **A key is never lost:** it is in its write's record too, and a trim syncs the answers file first.

use super::core::Core;
use super::files::ANSWERS;
use super::frame::{self, FRAME_HEADER};
use super::journal::EMPTY_FILE;
use super::keys::ResponseLocation;
use super::maintenance::rotation_cutoff;
use super::recover;
use super::shared::Shared;
use super::writer::{FRAME_BYTES, Writer};
use crate::LogError;
use crate::codec::Input;
use crate::disk;
use crate::format::responses::{self, Rank, SavedResponse};

/// Maximum number of responses held in memory while the disk fails; beyond it only the keys are held.
const MAX_UNWRITTEN: usize = 16 * 1024;
/// Maximum number of entries that one maintenance run moves out of a mostly empty file.
const MAX_MOVED_ENTRIES: usize = 1024;

/// A frame for the answers file.
struct AnswersFrame {
    bytes: Vec<u8>,
    entries: Vec<FramedEntry>,
}

/// What the index of keys needs to know of an entry, once its frame is written.
struct FramedEntry {
    sequence: u64,
    offset_in_payload: usize,
    len: usize,
    has_response: bool,
    rank: Rank,
}

impl Writer {
    /// Writes all queued keys and responses to the answers file, without a sync.
    pub(super) fn write_responses(&mut self) -> Result<(), LogError> {
        loop {
            // The core is not locked during the write.
            let next = self.shared.core().next_answers_frame();
            let Some(AnswersFrame { bytes, entries }) = next else { return Ok(()) };

            let payload_at = self.write_answers_frame(bytes).inspect_err(|_| self.handle_failed_answers())?;
            let file = self.open_answers_file().unwrap_or(0);
            self.shared.core().answers_frame_written(entries, file, payload_at);
        }
    }

    fn write_answers_frame(&mut self, mut frame: Vec<u8>) -> Result<u64, LogError> {
        let now_ms = self.clock.now_ms();
        let has_no_capacity = self.answers.current().is_none_or(|file| file.len > self.limits.answers_bytes);

        if has_no_capacity || self.is_answers_file_old(now_ms) {
            self.answers.sync()?;
            let (number, _) = self.answers.begin_after(recover::answers_beginning, now_ms)?;
            self.shared.core().keys.add_file(number as u32, EMPTY_FILE);
            self.answers_since_ms = now_ms;
        }
        self.answers.write(&mut frame, now_ms)
    }

    fn handle_failed_answers(&self) {
        self.requeue_lost_keys();

        // The queue grows for as long as the disk fails, so the oldest entries give up their responses.
        let mut core = self.shared.core();
        let excess = core.unwritten_responses.len().saturating_sub(MAX_UNWRITTEN);
        for entry in core.unwritten_responses.values_mut().take(excess) {
            entry.response = None;
        }
    }

    /// Makes the answers file durable.
    pub(super) fn sync_answers(&mut self) -> Result<(), LogError> {
        self.answers.sync().inspect_err(|_| self.requeue_lost_keys())
    }

    /// After a failure has ended the answers file: its unsynced responses are lost, but their keys are queued again.
    fn requeue_lost_keys(&self) {
        let Some(abandoned) = self.answers.previous().filter(|_| self.answers.current().is_none()) else {
            return;
        };

        let mut core = self.shared.core();
        for sequence in core.keys.lose(abandoned.number as u32, abandoned.len) {
            // The key of an open write is queued when that is completed.
            if !core.state.is_open(sequence) {
                core.queue_key(sequence);
            }
        }
    }

    pub(super) fn is_answers_file_old(&self, now_ms: u64) -> bool {
        self.answers_since_ms < rotation_cutoff(now_ms, self.limits.remember_ms)
    }

    /// Advances the state's clock, and forgets old keys. Removes the answers files that have no others, and queues the
    /// keys that keep an old file alive to be written again.
    pub(super) fn expire_keys(&mut self, now_ms: u64) {
        let open_file = self.open_answers_file();

        let mut guard = self.shared.core();
        let core = &mut *guard;
        core.state.now_ms = now_ms;
        core.keys.expire(now_ms, |sequence| core.state.is_open(sequence));
        let empty_files = core.keys.empty_files(open_file);
        let to_move = core.keys.sparse(now_ms, open_file, MAX_MOVED_ENTRIES);
        drop(guard);

        for file in empty_files {
            if self.shared.disk.remove(&ANSWERS.name(file.into())).is_ok() {
                self.shared.core().keys.remove_file(file);
            }
        }
        for sequence in to_move {
            self.requeue_response(sequence);
        }
    }

    /// Queues a response to be rewritten, so that its mostly empty file can be deleted.
    fn requeue_response(&self, sequence: u64) {
        let location = self.shared.core().keys.of(sequence).and_then(|(_, key)| key.place);
        let Some(entry) = location.and_then(|location| read_response(&self.shared, location)) else { return };

        if entry.sequence == sequence {
            self.shared.core().unwritten_responses.entry(sequence).or_insert(entry);
        }
    }

    fn open_answers_file(&self) -> Option<u32> {
        self.answers.current().map(|file| file.number as u32)
    }
}

impl Core {
    /// Encodes the oldest queued entries, which stay queued until they are written. `None` if there are none.
    fn next_answers_frame(&mut self) -> Option<AnswersFrame> {
        if self.unwritten_responses.is_empty() {
            return None;
        }

        let mut bytes = frame::begin();
        let mut entries = Vec::new();
        for entry in self.unwritten_responses.values() {
            let is_remembered = self.keys.of(entry.sequence).is_some_and(|(scope, _)| scope == entry.scope);
            if !is_remembered {
                continue;
            }

            let start = bytes.len();
            responses::encode(&mut bytes, entry);
            entries.push(FramedEntry {
                sequence: entry.sequence,
                offset_in_payload: start - FRAME_HEADER,
                len: bytes.len() - start,
                has_response: entry.response.is_some(),
                rank: entry.rank,
            });
            if bytes.len() > FRAME_BYTES {
                break;
            }
        }

        if entries.is_empty() {
            // All that are left belong to forgotten keys.
            self.unwritten_responses.clear();
            return None;
        }
        Some(AnswersFrame { bytes, entries })
    }

    fn answers_frame_written(&mut self, entries: Vec<FramedEntry>, file: u32, payload_at: u64) {
        for FramedEntry { sequence, offset_in_payload, len, has_response, rank } in entries {
            let offset = (payload_at + offset_in_payload as u64) as u32;
            self.keys.set_place(
                sequence,
                ResponseLocation { file, offset, len: len as u32 },
                has_response,
                rank,
            );

            // A better response may have arrived meanwhile; it goes into the next frame.
            let is_unchanged =
                |queued: &SavedResponse| queued.response.is_some() == has_response && queued.rank == rank;
            if self.unwritten_responses.get(&sequence).is_some_and(is_unchanged) {
                self.unwritten_responses.remove(&sequence);
            }
        }
    }
}

/// Reads an entry from an answers file; `None` if it is gone or unreadable.
pub(crate) fn read_response(shared: &Shared, location: ResponseLocation) -> Option<SavedResponse> {
    let file = shared.disk.open(&ANSWERS.name(location.file.into())).ok()?;
    let bytes = disk::read(&*file, location.offset.into(), location.len as usize).ok()?;
    responses::decode(&mut Input(&bytes)).ok()
}
