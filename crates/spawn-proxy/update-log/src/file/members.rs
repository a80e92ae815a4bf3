//! Commands that the writer runs one at a time: nodes are added, removed and renamed, and the log is closed.

use common::node::NodeId;

use super::frame;
use super::inbox::{Command, Reply};
use super::redelivery;
use super::writer::{SyncMode, Writer};
use crate::format::encode;
use crate::format::record::Record;
use crate::{Arrival, LogError, UnsubscribeError};

impl Writer {
    /// Runs a command that must be written alone.
    pub(super) fn run_alone(&mut self, command: Command) {
        // Send errors are ignored: the caller may be gone.
        match command {
            Command::Subscribe { node, notes_arrival, reply } => {
                let resumable = self.shared.core().resumable_absence(&node);
                let _ = reply.send(match resumable {
                    Some(absence) => self.resume(&node, absence),
                    None => self.subscribe(node, notes_arrival),
                });
            }
            Command::Unsubscribe { node, discard, is_awaited, reply } => {
                let _ = reply.send(self.unsubscribe(&node, discard, is_awaited));
            }
            Command::Rename { old, new, reply } => {
                let _ = reply.send(self.rename(&old, &new));
            }
            Command::Forget { node, reply } => {
                let _ = reply.send(self.forget(&node));
            }
            Command::StopAwaiting { node, may_have_any_write, reply } => {
                let _ = reply.send(self.stop_awaiting(&node, may_have_any_write));
            }
            Command::Discard { node, reply } => {
                let _ = reply.send(self.discard(&node));
            }
            Command::Rewind { node, from, reply } => {
                let _ = reply.send(self.rewind(node, from.map(|from| from.0)));
            }
            Command::Park { node, reply } => {
                let _ = reply.send(self.park(&node));
            }
            Command::BeginClone { from, to, reply } => {
                let _ = reply.send(self.begin_clone(&from, &to));
            }
            Command::FinishClone { to, letters, reply } => {
                let _ = reply.send(self.finish_clone(&to, letters));
            }
            Command::Close { reply } => self.close(reply),
            Command::Append { .. } | Command::Failed { .. } | Command::Flush { .. } => {
                self.commit_group(vec![command]);
            }
        }
    }

    /// Gives a node a new queue, which begins with the next write.
    pub(super) fn subscribe(&mut self, node: NodeId, notes_arrival: bool) -> Result<(), LogError> {
        let (known, slot, count) = {
            let core = self.shared.core();
            (core.state.slot(&node).is_some(), core.state.next_slot(), core.state.subscribed().len())
        };
        if known {
            return Ok(());
        }
        // The number of nodes that still need a write is stored in 16 bits.
        if count >= usize::from(u16::MAX) {
            return Err(LogError::Node(node));
        }

        // The notes go into the same frame as the record, so a crash leaves both or neither.
        let mut core = self.shared.core();
        core.prepare_return(&node, slot);
        if notes_arrival && core.absence(&node).is_none() {
            core.set_arrival(slot, Some(Arrival::New));
        }
        drop(core);

        let record = Record::Subscribe { slot, name: node.to_string() };
        self.store(&record).inspect_err(|_| self.shared.core().cancel_return(slot))?;

        self.apply(record);
        self.shared.core().prune_notes();
        Ok(())
    }

    fn rename(&mut self, old: &NodeId, new: &NodeId) -> Result<(), LogError> {
        let core = self.shared.core();
        if core.state.slot(new).is_some() {
            return Err(LogError::Node(new.clone()));
        }
        let slot = core.state.slot(old);
        // Dead letters older than its queue may be its own, from earlier subscriptions.
        let since = slot.and_then(|slot| core.state.node(slot)).map_or(0, |node| node.since);
        drop(core);
        let Some(slot) = slot else { return self.rename_absent(old, new) };

        redelivery::prepare_rename(&self.shared, old, slot)?;
        redelivery::overtake_earlier(&self.shared, new, since)?;
        redelivery::drop_earlier_dead_letters(&self.shared, new, slot, since)?;

        let record = Record::Rename { slot, name: new.to_string() };
        self.store(&record)?;
        self.apply(record);
        self.shared.core().prune_notes();
        Ok(())
    }

    pub(super) fn unsubscribe(
        &mut self,
        node: &NodeId,
        discard: bool,
        is_awaited: bool,
    ) -> Result<u64, UnsubscribeError> {
        let slot = self.shared.core().state.slot(node).ok_or_else(|| LogError::Node(node.clone()))?;
        let pending = self.shared.core().state.node(slot).map_or(0, |node| node.pending);
        if pending > 0 && !discard {
            return Err(UnsubscribeError::Pending(pending));
        }
        redelivery::end_dead_letter_retries(&self.shared, node)?;

        self.shared.core().begin_absence(node, slot, is_awaited);
        let record = Record::Unsubscribe { slot };
        self.store(&record).inspect_err(|_| self.shared.core().prune_notes())?;

        let discarded = self.apply_discarding(slot, record);
        self.shared.core().doubt_attempts(slot);
        Ok(discarded)
    }

    fn close(&mut self, reply: Reply<Result<(), LogError>>) {
        let close = |writer: &mut Self| {
            writer.write_dead_letters()?;
            writer.write_divergences();
            writer.write_responses()?;
            writer.answers.sync()?;
            // Sync everything else first, so that the `Closed` record vouches for it.
            let outcomes = std::mem::take(&mut writer.shared.core().unwritten_records);
            let mut frame = frame::begin();
            outcomes.iter().for_each(|outcome| encode::encode(&mut frame, outcome));
            writer.write(&mut frame, outcomes, SyncMode::Now)?;
            let mut frame = frame::begin();
            encode::encode(&mut frame, &Record::Closed);
            writer.write(&mut frame, Vec::new(), SyncMode::Now)
        };
        let done = close(self).map(drop);
        if done.is_ok() {
            self.ended = true;
            self.shared.inbox.stop();
        }
        let _ = reply.send(done);
    }
}
