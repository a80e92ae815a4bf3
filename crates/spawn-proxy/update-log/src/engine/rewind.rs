//! The writer's part in rewinding, parking and discarding a queue.
//!
//! Each first ends the node's retries of dead letters, which are stored in the dead letters' own files. Then it
//! stores its record. A crash in between leaves the queue as it was, with the dead letters no longer retried.

use common::node::NodeId;
use common::queue::Sequence;

use super::redelivery;
use super::writer::Writer;
use crate::format::record::{Record, Slot};
use crate::{LogError, RewindError};

impl Writer {
    /// See [`UpdateLog::rewind`](crate::UpdateLog::rewind).
    pub(super) fn rewind(&mut self, node: NodeId, from: Option<u64>) -> Result<u64, RewindError> {
        // One that was written later would finish its write again.
        self.write_dead_letters()?;

        let core = self.shared.core();
        let slot = core.slot_of(&node)?;
        if core.state.held_from(slot).is_some() {
            return Err(LogError::Copied(node).into());
        }
        let oldest_stored = core.state.first();
        drop(core);

        redelivery::end_dead_letter_retries(&self.shared, &node)?;
        let from = from.unwrap_or(oldest_stored);
        if from < oldest_stored {
            return Err(RewindError::Gone(Sequence(oldest_stored)));
        }

        let record = Record::Rewind { slot, from };
        self.store(&record)?;
        self.apply(record);

        // The dead letters that are pending again need no file. If a crash leaves one, recovery removes it.
        let mut core = self.shared.core();
        core.update_key_ranks(from);
        for key in core.dead_letters_of(&node, |(_, sequence), _| sequence >= from) {
            core.dead_letters.remove(&key);
            core.obsolete_dead_letters.push(key);
        }
        let pending = core.pending_count(slot);
        drop(core);

        self.remove_obsolete_dead_letters();
        Ok(pending)
    }

    /// See [`UpdateLog::park`](crate::UpdateLog::park).
    pub(super) fn park(&mut self, node: &NodeId) -> Result<u64, LogError> {
        let slot = self.shared.core().slot_of(node)?;
        if self.shared.core().state.node(slot).is_some_and(|node| node.parked) {
            return Ok(0);
        }
        redelivery::end_dead_letter_retries(&self.shared, node)?;

        let record = Record::Park { slot };
        self.store(&record)?;
        Ok(self.apply_discarding(slot, record))
    }

    /// See [`UpdateLog::discard`](crate::UpdateLog::discard).
    pub(super) fn discard(&mut self, node: &NodeId) -> Result<u64, LogError> {
        let core = self.shared.core();
        let slot = core.slot_of(node)?;
        let until = core.state.next();
        drop(core);
        redelivery::end_dead_letter_retries(&self.shared, node)?;

        let record = Record::Discard { slot, until };
        self.store(&record)?;
        Ok(self.apply_discarding(slot, record))
    }

    /// Applies a stored record that discards a node's pending writes, and returns their number.
    pub(super) fn apply_discarding(&self, slot: Slot, record: Record) -> u64 {
        let mut core = self.shared.core();
        core.pending_dead_letters.retain(|(owner, _), _| *owner != slot);
        // While the state still shows which writes are pending.
        core.report_discarded(slot);
        let discarded = core.pending_count(slot);
        drop(core);

        self.apply(record);
        discarded
    }
}
