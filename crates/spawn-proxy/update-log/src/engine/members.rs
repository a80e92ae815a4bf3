//! Commands that the writer runs one at a time: nodes are added, removed and renamed, and the log is closed.
//!
//! Each checks the state, stores its record, and only then applies it. No append runs in between, so what was checked
//! still holds, and a queue begins and ends at an exact sequence.

use common::node::NodeId;

use super::frame;
use super::inbox::{Command, Departure, Droppable};
use super::redelivery;
use super::writer::{SyncMode, Writer};
use crate::format::record::Record;
use crate::{Arrival, LogError, UnsubscribeError};

impl Writer {
    /// Runs a command that must be written alone.
    pub(super) fn run_alone(&mut self, command: Command) {
        // Send errors are ignored: the caller may be gone.
        match command {
            Command::Subscribe { node, arrival, reply } => {
                let resumable = self.shared.core().resumable_absence(&node);
                let subscribed = match resumable {
                    Some(absence) => self.resume(&node, absence),
                    None => self.subscribe(node, arrival),
                };
                let _ = reply.send(subscribed);
            }
            Command::Unsubscribe { node, departure, reply } => {
                let _ = reply.send(self.unsubscribe(&node, departure));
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
            Command::Close { reply } => {
                let _ = reply.send(self.close());
            }
            Command::Append { .. } | Command::Failed { .. } | Command::Flush { .. } => {
                self.commit_group(vec![command]);
            }
        }
    }

    /// Gives a node a new queue, which begins with the next write. `arrival` is noted if the node is unknown.
    pub(super) fn subscribe(&mut self, node: NodeId, arrival: Option<Arrival>) -> Result<(), LogError> {
        let core = self.shared.core();
        if core.state.slot(&node).is_some() {
            return Ok(());
        }
        // The number of nodes that still need a write is stored in 16 bits.
        if core.state.subscribed().len() >= usize::from(u16::MAX) {
            return Err(LogError::Node(node));
        }
        let slot = core.state.next_slot();
        drop(core);

        // The notes go into the same frame as the record, so a crash leaves both or neither.
        let mut core = self.shared.core();
        core.prepare_return(&node, slot);
        if arrival.is_some() && core.absence(&node).is_none() {
            core.set_arrival(slot, arrival);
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

        // The dead letters' files first, so that no crash leaves the new name with stale ones.
        redelivery::prepare_rename(&self.shared, old, slot)?;
        redelivery::overtake_earlier(&self.shared, new, since)?;
        redelivery::drop_earlier_dead_letters(&self.shared, new, slot, since)?;
        let own_letters = self.shared.core().dead_letters_of(old, |(owner, _), _| owner == slot);
        redelivery::readdress(&self.shared, &own_letters, new)?;

        let record = Record::Rename { slot, name: new.to_string() };
        self.store(&record)?;
        self.apply(record);
        self.shared.core().prune_notes();
        Ok(())
    }

    /// Ends a node's queue, and returns how many writes were discarded.
    pub(super) fn unsubscribe(
        &mut self,
        node: &NodeId,
        departure: Departure,
    ) -> Result<u64, UnsubscribeError> {
        let core = self.shared.core();
        let slot = core.slot_of(node)?;
        let pending = core.pending_count(slot);
        let is_needed = match departure.droppable {
            Droppable::None => pending > 0,
            Droppable::Copies { keepers } => core.state.first_sole_write(slot, &keepers).is_some(),
            Droppable::All => false,
        };
        drop(core);

        if is_needed {
            return Err(UnsubscribeError::Pending(pending));
        }
        redelivery::end_dead_letter_retries(&self.shared, node)?;

        // The absence is queued first, so that no crash leaves the notes without an owner. If the node stays after
        // all, pruning takes it back.
        self.shared.core().begin_absence(node, slot, departure.is_awaited);
        let record = Record::Unsubscribe { slot };
        self.store(&record).inspect_err(|_| self.shared.core().prune_notes())?;

        let discarded = self.apply_discarding(slot, record);
        self.shared.core().doubt_attempts(slot);
        Ok(discarded)
    }

    /// Makes everything durable and stops the writer. After an error, the log stays open.
    fn close(&mut self) -> Result<(), LogError> {
        self.write_dead_letters()?;
        self.write_divergences();
        self.write_responses()?;
        self.answers.sync()?;

        let unwritten = std::mem::take(&mut self.shared.core().unwritten_records);
        self.write(&mut frame::of(&unwritten), unwritten, SyncMode::Now)?;

        // In a frame of its own, which says that all before it is durable. So damage there is no torn tail.
        self.write(&mut frame::of([&Record::Closed]), Vec::new(), SyncMode::Now)?;

        self.ended = true;
        self.shared.inbox.stop();
        Ok(())
    }
}
