//! The writer's work on dead letters: each is copied to a file of its own, which is deleted when it is obsolete.

use std::sync::Arc;
use std::time::Instant;

use super::dead_letters;
use super::shared::disk_error;
use super::writer::{MAINTENANCE_INTERVAL, Writer};
use crate::format::record;
use crate::{DeadLetter, LogError, Write};

impl Writer {
    /// Copies dead letters to their files, and only then releases the writes in the log.
    pub(super) fn write_dead_letters(&mut self) -> Result<(), LogError> {
        while !self.shared.core().pending_dead_letters.is_empty() {
            // The lock makes a concurrent drop happen either before the lookup, or after the dead letter is
            // marked as written.
            let _files_locked = self.shared.lock_dead_letter_files();
            let Some((slot, sequence, letter, write)) = self.next_dead() else { break };
            if let Err(error) = dead_letters::write(&*self.shared.disk, slot, &letter, &write, None) {
                let error =
                    disk_error(&*self.shared.disk, "write", &dead_letters::name(slot, sequence), error);
                if self.retry_dead_letters_at.replace(Instant::now() + MAINTENANCE_INTERVAL).is_none() {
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
        let gone = std::mem::take(&mut self.shared.core().obsolete_dead_letters);
        if !gone.is_empty() {
            let _files_locked = self.shared.lock_dead_letter_files();
            let _ = dead_letters::remove(&*self.shared.disk, &gone);
        }
    }

    fn next_dead(&self) -> Option<(record::Slot, u64, DeadLetter, Arc<Write>)> {
        let core = self.shared.core();
        let ((slot, sequence), dead_letter) = core.pending_dead_letters.first_key_value()?;
        let known = core.dead_letters.get(&(*slot, *sequence));
        let node =
            core.state.node(*slot).map(|node| &node.name).or(known.map(|letter| &letter.node))?.clone();
        let mut letter = dead_letters::letter(node, dead_letter, self.clock.now_ms());
        letter.overtaken = known.and_then(|letter| letter.overtaken);
        Some((*slot, *sequence, letter, dead_letter.write.clone()))
    }
}
