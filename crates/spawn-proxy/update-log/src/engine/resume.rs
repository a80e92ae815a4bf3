//! An awaited node returns to its old queue, and gets the writes that it has missed.
//!
//! It takes its slot back, and so finds its queue as if it had only been down. Its responses, its open verdicts and its
//! notes are still there, and a write that was in doubt still is. No write is kept for its sake: the log has them for as
//! long as it retains any finished write.

use common::node::NodeId;

use super::absent::Absence;
use super::core::Core;
use super::writer::Writer;
use crate::format::record::{Record, Slot};
use crate::{Arrival, DeliveryState, Evidence, LogError, Progress};

/// A node cannot resume if it has finished more writes out of order. Their records have to share one frame.
const MAX_FINISHED_EARLY: usize = 16 * 1024;

impl Core {
    /// The absence of a node that would get exactly the writes that it has not finished, if it returned now.
    pub(super) fn resumable_absence(&self, node: &NodeId) -> Option<Absence> {
        let absence = self.absence(node).filter(|absence| absence.is_awaited)?;
        let is_in_log = absence.first_lacking >= self.state.first();

        (self.state.slot(node).is_none() && is_in_log && self.can_restore_queue(absence)).then_some(absence)
    }

    fn can_restore_queue(&self, absence: Absence) -> bool {
        let is_rejected =
            |sequence| self.state.segment(sequence).is_some_and(|segment| segment.entry(sequence).rejected);
        // A rewind replaces a dead letter. And it skips a rejected write, so no response would end the doubt.
        let is_obstacle = |(sequence, progress): (u64, Progress)| {
            progress.state == DeliveryState::Dead || (progress.evidence.in_doubt && is_rejected(sequence))
        };

        !self.rest_of_queue(absence).any(is_obstacle)
            && self.finished_early(absence).count() <= MAX_FINISHED_EARLY
    }

    /// How far an absent node had come with each write, from the first that it lacks.
    fn rest_of_queue(&self, absence: Absence) -> impl Iterator<Item = (u64, Progress)> {
        let end = self.state.node(absence.slot).and_then(|node| node.until).unwrap_or(0);
        (absence.first_lacking..end)
            .filter_map(move |sequence| Some((sequence, self.state.progress(absence.slot, sequence)?)))
    }

    /// The writes that were delivered to an absent node ahead of one that it lacks.
    fn finished_early(&self, absence: Absence) -> impl Iterator<Item = (u64, Progress)> {
        self.rest_of_queue(absence).filter(|(_, progress)| progress.state == DeliveryState::Delivered)
    }

    /// The records that give a node its old queue back: all writes since, except for those that it has.
    fn resuming_records(&self, node: &NodeId, absence: Absence) -> Vec<Record> {
        let slot = absence.slot;
        let mut records = vec![
            Record::Subscribe { slot, name: node.to_string() },
            Record::Rewind { slot, from: absence.first_lacking },
        ];

        for (sequence, progress) in self.finished_early(absence) {
            let Progress { state, attempts, status, digest, evidence, .. } = progress;
            let error = String::new();
            records.push(Record::Evidence { slot, sequence, evidence });
            records.push(Record::Finished { slot, sequence, state, attempts, status, digest, error });
        }
        records
    }

    /// See [`UpdateLog::newest_sent`](crate::UpdateLog::newest_sent).
    pub(super) fn newest_sent(
        &self,
        node: &NodeId,
        from: u64,
        counts: &dyn Fn(Evidence) -> bool,
    ) -> Option<u64> {
        let slots = self.state.nodes.iter().filter(|(_, known)| known.name == *node).map(|(slot, _)| *slot);
        slots.filter_map(|slot| self.newest_sent_at(slot, from, counts)).max()
    }

    fn newest_sent_at(&self, slot: Slot, from: u64, counts: &dyn Fn(Evidence) -> bool) -> Option<u64> {
        let in_flight = self.in_flight.iter().filter(|(owner, sequence)| *owner == slot && *sequence >= from);
        let newest_in_flight = in_flight.map(|(_, sequence)| *sequence).max();

        let segments = self.state.segments().iter().rev();
        let cells = segments.flat_map(|segment| {
            let cells = segment.cells(slot).iter().enumerate().rev();
            cells.map(|(index, cell)| (segment.first + index as u64, cell))
        });
        let newest_recorded = cells.take_while(|(sequence, _)| *sequence >= from).find(|(_, cell)| {
            let is_ended_there = matches!(cell.state, DeliveryState::Delivered | DeliveryState::Dead);
            (is_ended_there || cell.evidence().in_doubt) && counts(cell.evidence())
        });

        newest_in_flight.max(newest_recorded.map(|(sequence, _)| sequence))
    }

    /// Puts the attempts in doubt that are in flight to a queue that has ended, since their results are not recorded.
    pub(super) fn doubt_attempts(&mut self, slot: Slot) {
        let abandoned: Vec<_> = self.in_flight.extract_if(|(owner, _)| *owner == slot).collect();
        for (_, sequence) in abandoned {
            if let Some(Progress { evidence, .. }) = self.state.progress(slot, sequence) {
                let evidence = Evidence { in_doubt: true, ..evidence };
                self.queue_record(Record::Evidence { slot, sequence, evidence });
            }
        }
    }
}

impl Writer {
    /// Gives a node its old queue back, with all writes since.
    pub(super) fn resume(&mut self, node: &NodeId, absence: Absence) -> Result<(), LogError> {
        let Absence { slot, first_lacking, .. } = absence;

        self.shared.core().set_arrival(slot, Some(Arrival::Resumed));

        // In one frame, since only some of the records would skip a write, or send one twice.
        let records = self.shared.core().resuming_records(node, absence);
        self.store_all(&records)?;
        records.into_iter().for_each(|record| self.apply(record));

        let mut core = self.shared.core();
        core.update_key_ranks(first_lacking);
        core.prune_notes();
        Ok(())
    }

    /// See [`UpdateLog::stop_awaiting`](crate::UpdateLog::stop_awaiting).
    pub(super) fn stop_awaiting(&mut self, node: &NodeId, may_have_any_write: bool) -> Result<(), LogError> {
        let absence = self.shared.core().absence(node).ok_or_else(|| LogError::Node(node.clone()))?;
        let first_lacking = if may_have_any_write { 1 } else { absence.first_lacking };

        self.store_absences(&[(node, Some(Absence { first_lacking, is_awaited: false, ..absence }))])
    }

    /// For a log that has lost writes, which a returning node would skip without a sign.
    pub(super) fn stop_awaiting_all(&mut self) -> Result<(), LogError> {
        let absences = self.shared.core().absences();
        let mut awaited = absences.iter().filter(|(_, absence)| absence.is_awaited);
        awaited.try_for_each(|(node, _)| self.stop_awaiting(node, false))
    }
}
