//! Absent nodes: those whose queue has ended. Their notes are kept until they return or are forgotten.
//!
//! The notes stay under the slot of the ended queue. The notes of [`REGISTRY`] say whose they are, so absences are
//! stored, replayed and saved like any other note. Only the writer changes them.
//!
//! An *awaited* node [resumes](super::resume) its old queue when it returns. Any other node gets a new one.

use bytes::Bytes;
use common::node::NodeId;

use super::core::Core;
use super::frame;
use super::redelivery;
use super::state::State;
use super::writer::{SyncMode, Writer};
use crate::codec::{Input, put_number};
use crate::format::record::{NoteChange, Record, Slot};
use crate::{Arrival, DeliveryState, LogError, Progress};

/// No node gets this slot. Each of its notes has the name of a node as its key, and an [`Absence`] as its value.
const REGISTRY: Slot = Slot::MAX;
/// No node gets this slot either, and it has no notes.
const EMPTY: Slot = Slot::MAX - 1;
/// The key of the note behind [`UpdateLog::first_missed`](crate::UpdateLog::first_missed).
const FIRST_MISSED: &[u8] = b"first-missed";
/// The key of the note behind [`UpdateLog::arrival`](crate::UpdateLog::arrival).
const ARRIVAL: &[u8] = b"arrival";

/// How the queue of a node ended.
#[derive(Debug, Clone, Copy)]
pub(super) struct Absence {
    /// The slot that has its notes.
    pub(super) slot: Slot,
    /// It may lack this write and all later ones.
    pub(super) first_lacking: u64,
    /// It is to get those writes when it returns.
    pub(super) is_awaited: bool,
}

impl Absence {
    fn encode(self) -> Bytes {
        let mut bytes = Vec::new();
        put_number(&mut bytes, self.slot.into());
        put_number(&mut bytes, self.first_lacking);
        put_number(&mut bytes, self.is_awaited.into());
        bytes.into()
    }

    fn decode(bytes: &[u8]) -> Option<Self> {
        let mut input = Input(bytes);
        let slot = input.small().ok()?;
        let first_lacking = input.number().ok()?;
        // Version 0.4 wrote only the two numbers, and ignores the third.
        let is_awaited = input.number().is_ok_and(|flag| flag == 1);

        Some(Self { slot, first_lacking, is_awaited })
    }
}

impl State {
    /// The first write that a node may lack if its queue ends now.
    fn first_lacking(&self, slot: Slot) -> u64 {
        match self.node(slot) {
            // Parking has discarded writes, and the cursor does not say which.
            Some(node) if node.parked => node.since,
            Some(node) if node.source.is_none() => node.first_unfinished(),
            // A clone that did not finish may have overwritten any of its data.
            _ => 1,
        }
    }

    /// Whether another node has, or will get, a write that an absent node may lack. A write that has left the log
    /// counts, since nothing shows that it was refused.
    fn has_missed_writes(&self, absence: Absence) -> bool {
        let takes_effect = |progress: Progress| match progress.state {
            DeliveryState::Discarded => progress.may_have_applied(),
            _ => !progress.is_refused(),
        };
        let went_to_others = |sequence| {
            self.nodes_of(sequence).any(|(slot, progress)| slot != absence.slot && takes_effect(progress))
        };

        absence.first_lacking < self.first() || (absence.first_lacking..self.next()).any(went_to_others)
    }

    /// See [`UpdateLog::first_sole_write`](crate::UpdateLog::first_sole_write).
    pub(super) fn first_sole_write(&self, slot: Slot, keepers: &[NodeId]) -> Option<u64> {
        let keepers: Vec<Slot> = keepers.iter().filter_map(|keeper| self.slot(keeper)).collect();
        let has_copy = |(other, progress): (Slot, Progress)| {
            other != slot && keepers.contains(&other) && progress.state != DeliveryState::Discarded
        };

        let unfinished = self.node(slot)?.first_unfinished()..self.next();
        let mut pending = unfinished.filter(|sequence| self.is_pending(slot, *sequence));
        pending.find(|sequence| !self.nodes_of(*sequence).any(has_copy))
    }

    /// See [`UpdateLog::response_of_ended_queue`](crate::UpdateLog::response_of_ended_queue).
    pub(super) fn response_of_ended_queue(&self, sequence: u64) -> Option<(NodeId, Progress)> {
        let responses = self.nodes_of(sequence).filter_map(|(slot, progress)| {
            let node = self.node(slot).filter(|node| !node.is_subscribed())?;
            let is_finished = matches!(progress.state, DeliveryState::Delivered | DeliveryState::Dead);
            (is_finished && progress.evidence.votes).then(|| (node.name.clone(), progress))
        });
        responses.max_by_key(|(_, progress)| progress.evidence.told)
    }

    /// See [`UpdateLog::is_doubted_by_ended_queue`](crate::UpdateLog::is_doubted_by_ended_queue).
    pub(super) fn is_doubted_by_ended_queue(&self, sequence: u64) -> bool {
        let has_ended = |slot| self.node(slot).is_some_and(|node| !node.is_subscribed());
        self.nodes_of(sequence).any(|(slot, progress)| progress.evidence.in_doubt && has_ended(slot))
    }
}

impl Core {
    pub(super) fn absence(&self, node: &NodeId) -> Option<Absence> {
        Absence::decode(self.notes.get(REGISTRY, node.as_str().as_bytes())?)
    }

    pub(super) fn absences(&self) -> Vec<(NodeId, Absence)> {
        let decode = |(key, value)| {
            let node = str::from_utf8(key).ok()?.parse().ok()?;
            Some((node, Absence::decode(value)?))
        };
        self.notes.of(REGISTRY).iter().flat_map(|notes| notes.others.iter()).filter_map(decode).collect()
    }

    fn set_absence(&mut self, node: &NodeId, absence: Option<Absence>) {
        let key = Bytes::copy_from_slice(node.as_str().as_bytes());
        self.change_notes(REGISTRY, NoteChange::of(key, absence.map(Absence::encode)));
    }

    /// See [`UpdateLog::absent_nodes`](crate::UpdateLog::absent_nodes).
    pub(super) fn absent_nodes(&self) -> Vec<NodeId> {
        let mut absences = self.absences();
        absences.retain(|(node, _)| self.state.slot(node).is_none());
        absences.sort_by_key(|(_, absence)| (absence.first_lacking, absence.slot));
        absences.into_iter().map(|(node, _)| node).collect()
    }

    /// The slot with the notes of a node that is subscribed or absent.
    pub(super) fn notes_slot(&self, node: &NodeId) -> Option<Slot> {
        self.state.slot(node).or_else(|| Some(self.absence(node)?.slot))
    }

    /// See [`UpdateLog::first_missed`](crate::UpdateLog::first_missed).
    pub(super) fn first_missed(&self, node: &NodeId) -> Option<u64> {
        let note = self.notes.get(self.notes_slot(node)?, FIRST_MISSED);
        let noted = note.and_then(|note| Input(note).number().ok());

        let absence = self.absence(node).filter(|_| self.state.slot(node).is_none());
        let since_absence = absence.filter(|absence| self.state.has_missed_writes(*absence));

        noted.into_iter().chain(since_absence.map(|absence| absence.first_lacking)).min()
    }

    pub(super) fn set_first_missed(&mut self, slot: Slot, sequence: Option<u64>) {
        let value = sequence.map(|sequence| {
            let mut bytes = Vec::new();
            put_number(&mut bytes, sequence);
            Bytes::from(bytes)
        });

        if self.notes.get(slot, FIRST_MISSED) != value.as_deref() {
            self.change_notes(slot, NoteChange::of(FIRST_MISSED.into(), value));
        }
    }

    pub(super) fn arrival(&self, slot: Slot) -> Option<Arrival> {
        let note = self.notes.get(slot, ARRIVAL)?;
        Some(if note == b"new" { Arrival::New } else { Arrival::Resumed })
    }

    pub(super) fn set_arrival(&mut self, slot: Slot, arrival: Option<Arrival>) {
        let value = match (self.arrival(slot), arrival) {
            // A node that leaves and returns before anything has been concluded is still new.
            (None, None) | (Some(_), Some(_)) => return,
            (Some(_), None) => None,
            (None, Some(Arrival::New)) => Some("new".into()),
            (None, Some(Arrival::Resumed)) => Some("resumed".into()),
        };
        self.change_notes(slot, NoteChange::of(ARRIVAL.into(), value));
    }

    /// Keeps the notes of a node whose queue is about to end.
    pub(super) fn begin_absence(&mut self, node: &NodeId, slot: Slot, is_awaited: bool) {
        let first_lacking = self.state.first_lacking(slot);
        // Otherwise it lacks writes that its cursor has passed.
        let has_whole_queue = self.state.node(slot).is_some_and(|node| !node.parked && node.source.is_none());

        self.set_absence(
            node,
            Some(Absence { slot, first_lacking, is_awaited: is_awaited && has_whole_queue }),
        );
    }

    /// Gives the notes of an absent node to the slot that it is about to get.
    pub(super) fn prepare_return(&mut self, node: &NodeId, new_slot: Slot) {
        let Some(absence) = self.absence(node) else { return };
        let first_missed = self.first_missed(node);

        self.change_notes(new_slot, NoteChange::CopyOf(absence.slot));
        self.set_first_missed(new_slot, first_missed);
    }

    /// Undoes [`prepare_return`](Self::prepare_return), because a different node may get that slot.
    pub(super) fn cancel_return(&mut self, new_slot: Slot) {
        self.change_notes(new_slot, NoteChange::CopyOf(EMPTY));
    }

    /// Ends the absence of every name that has a queue, and drops the notes that belong to no node. It follows each
    /// change of the queues, and the recovery, because a crash may have come in between.
    pub(super) fn prune_notes(&mut self) {
        let mut kept_slots = vec![REGISTRY];
        for (node, absence) in self.absences() {
            match self.state.slot(&node) {
                Some(_) => self.set_absence(&node, None),
                None => kept_slots.push(absence.slot),
            }
        }

        kept_slots.extend(self.state.names.values());
        kept_slots.sort_unstable();
        self.notes.retain(|slot| kept_slots.binary_search(&slot).is_ok());
    }
}

impl Writer {
    /// See [`UpdateLog::forget`](crate::UpdateLog::forget).
    pub(super) fn forget(&mut self, node: &NodeId) -> Result<(), LogError> {
        self.shared.core().absence(node).ok_or_else(|| LogError::Node(node.clone()))?;
        self.store_absences(&[(node, None)])
    }

    /// Gives an absent node another name. `new` must have no queue.
    pub(super) fn rename_absent(&mut self, old: &NodeId, new: &NodeId) -> Result<(), LogError> {
        let absence = self.shared.core().absence(old).ok_or_else(|| LogError::Node(old.clone()))?;

        // The absence goes last, so that a rename that was interrupted can be made again.
        let letters = self.shared.core().dead_letters_of(old, |_, _| true);
        redelivery::readdress(&self.shared, &letters, new)?;
        self.rename_ended_queues(old, new)?;
        self.store_absences(&[(old, None), (new, Some(absence))])
    }

    /// Keeps the responses of an absent node from counting for the next node at its old address.
    fn rename_ended_queues(&mut self, old: &NodeId, new: &NodeId) -> Result<(), LogError> {
        // `Record::Rename` would make the queue count as subscribed.
        let renaming =
            |slot| [Record::Subscribe { slot, name: new.to_string() }, Record::Unsubscribe { slot }];

        let core = self.shared.core();
        let ended = core.state.nodes.iter().filter(|(_, node)| node.name == *old);
        let records: Vec<Record> = ended.flat_map(|(slot, _)| renaming(*slot)).collect();
        drop(core);
        if records.is_empty() {
            return Ok(());
        }

        self.store_all(&records)?;
        records.into_iter().for_each(|record| self.apply(record));
        Ok(())
    }

    /// Makes all of the changes durably, or none.
    pub(super) fn store_absences(&mut self, changes: &[(&NodeId, Option<Absence>)]) -> Result<(), LogError> {
        self.write_responses_first();

        let mut core = self.shared.core();
        let before: Vec<_> = changes.iter().map(|(node, _)| (*node, core.absence(node))).collect();
        for (node, absence) in changes {
            core.set_absence(node, *absence);
        }
        let records = std::mem::take(&mut core.unwritten_records);
        drop(core);

        let written = self.write(&mut frame::of(&records), records, SyncMode::Now);

        let mut core = self.shared.core();
        if written.is_err() {
            // The records are queued again, and will be written. So they are undone by later ones.
            for (node, absence) in before {
                core.set_absence(node, absence);
            }
        }
        core.prune_notes();
        written.map(drop)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_absence_of_release_0_4_opens_and_is_not_awaited() {
        let absence = Absence::decode(&[3, 7]).expect("a slot and a write");
        assert_eq!((absence.slot, absence.first_lacking, absence.is_awaited), (3, 7, false));
    }
}
