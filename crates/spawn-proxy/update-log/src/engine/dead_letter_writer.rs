//! The writer's work on dead letters: each is copied to a file of its own, which is deleted when it is obsolete.
//!
//! **The file is durable before the write counts as finished.** A crash in between leaves a file for a write that is
//! still pending, and recovery then finishes the write.

use std::sync::Arc;
use std::time::Instant;

use super::dead_letters;
use super::shared::disk_error;
use super::writer::{MAINTENANCE_INTERVAL, Writer};
use crate::format::record::Slot;
use crate::{DeadLetter, LogError, Write};

/// A dead letter that is about to get its file.
struct NextDeadLetter {
    slot: Slot,
    sequence: u64,
    letter: DeadLetter,
    write: Arc<Write>,
}

impl Writer {
    /// Copies dead letters to their files, and only then releases the writes in the log.
    pub(super) fn write_dead_letters(&mut self) -> Result<(), LogError> {
        while !self.shared.core().pending_dead_letters.is_empty() {
            // The lock makes a concurrent drop happen either before the lookup, or after the dead letter is
            // marked as written.
            let _files_locked = self.shared.lock_dead_letter_files();
            let Some(NextDeadLetter { slot, sequence, letter, write }) = self.next_dead_letter() else {
                break;
            };

            let disk = &*self.shared.disk;
            if let Err(cause) = dead_letters::write(disk, slot, &letter, &write, None) {
                let error = disk_error(disk, "write", &dead_letters::name(slot, sequence), cause);
                let is_first_failure = self.retry_dead_letters_at.is_none();
                self.retry_dead_letters_at = Some(Instant::now() + MAINTENANCE_INTERVAL);
                if is_first_failure {
                    tracing::error!(%error, "a dead letter cannot be written");
                }
                return Err(error);
            }

            self.shared.core().dead_letter_written(slot, sequence, letter);
        }

        self.retry_dead_letters_at = None;
        self.remove_obsolete_dead_letters();
        Ok(())
    }

    /// Deletes the files of obsolete dead letters. Leftovers are removed when the log is opened.
    pub(super) fn remove_obsolete_dead_letters(&self) {
        let obsolete = std::mem::take(&mut self.shared.core().obsolete_dead_letters);
        if !obsolete.is_empty() {
            let _files_locked = self.shared.lock_dead_letter_files();
            let _ = dead_letters::remove(&*self.shared.disk, &obsolete);
        }
    }

    fn next_dead_letter(&self) -> Option<NextDeadLetter> {
        let core = self.shared.core();
        let (&(slot, sequence), pending) = core.pending_dead_letters.first_key_value()?;
        // If a retry has failed, there is a dead letter already, and the state may have forgotten its slot.
        let earlier = core.dead_letters.get(&(slot, sequence));
        let node = core.state.node(slot).map(|node| &node.name).or(earlier.map(|letter| &letter.node))?;

        let mut letter = pending.to_letter(node.clone(), self.clock.now_ms());
        letter.overtaken = earlier.and_then(|letter| letter.overtaken);
        Some(NextDeadLetter { slot, sequence, letter, write: pending.write.clone() })
    }
}
