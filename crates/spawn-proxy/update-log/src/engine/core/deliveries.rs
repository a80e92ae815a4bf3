//! What happens to a write on a node: attempts begin and fail, and it is delivered, dead-lettered or rejected.
//!
//! A delivery takes effect at once, since a crash that loses its record only repeats it. A dead letter finishes its
//! write only once its file is durable, because the write's segment may be deleted from then on.

use std::sync::Arc;

use common::node::NodeId;

use super::{Core, clip, finished_report};
use crate::engine::dead_letters::PendingDeadLetter;
use crate::engine::state::FinalProgress;
use crate::format::record::{Record, Slot};
use crate::format::responses::Rank;
use crate::{
    DeadLetter, DeliveryOutcome, DeliveryState, Evidence, FailedAttempt, Progress, Report, Tracker, Write,
    WriteResponse,
};

/// A rejection that has been decided and is not yet durable.
pub(crate) struct Rejection {
    sequence: u64,
    tracker: Option<Arc<Tracker>>,
    /// The nodes on which the write was pending, each with its number of attempts.
    nodes: Vec<(Slot, u32)>,
}

/// A node's final response to a write.
struct Delivery<'a> {
    attempt: u32,
    response: &'a Arc<WriteResponse>,
    digest: u64,
    caught_up: bool,
}

impl Core {
    /// See [`UpdateLog::begin_attempt`](crate::UpdateLog::begin_attempt).
    pub(crate) fn begin_attempt(&mut self, node: &NodeId, sequence: u64) -> bool {
        let Some(slot) = self.state.slot(node) else { return false };
        let retried_slot = self.retried_slot(node, sequence);

        let is_needed = self.state.is_pending(slot, sequence) || retried_slot.is_some();
        if !is_needed || self.pending_dead_letters.contains_key(&(retried_slot.unwrap_or(slot), sequence)) {
            return false;
        }

        self.in_flight.insert((slot, sequence));
        true
    }

    /// See [`UpdateLog::end_attempt`](crate::UpdateLog::end_attempt).
    pub(crate) fn end_attempt(&mut self, node: &NodeId, sequence: u64) {
        let Some(slot) = self.state.slot(node) else { return };
        self.in_flight.remove(&(slot, sequence));

        // Takes the announcement back, or a crash would put the write in doubt.
        if self.state.announced.contains(&(slot, sequence)) {
            self.queue_record(Record::Sending { slot, sequence, sent: false });
        }
    }

    /// Called once a failed attempt is durable: applies and reports it.
    pub(crate) fn failed(&mut self, slot: Slot, sequence: u64, failure: FailedAttempt) {
        self.state.fail(slot, sequence, &failure);
        self.in_flight.remove(&(slot, sequence));

        let Some(node) = self.name_of(slot) else { return };
        if let Some(tracker) = self.find_tracker(sequence) {
            let report = finished_report(node, failure.attempt);
            tracker.report(Report { finished: false, answer: failure.answer, ..report });
        }
    }

    /// See [`UpdateLog::record_outcome`](crate::UpdateLog::record_outcome).
    pub(crate) fn record_outcome(&mut self, node: &NodeId, write: &Arc<Write>, outcome: DeliveryOutcome) {
        let sequence = write.sequence.0;
        let tracker = self.find_tracker(sequence).or_else(|| write.tracker.clone());

        let report = match outcome {
            DeliveryOutcome::Delivered { attempt, answer, digest, caught_up } => {
                self.record_delivery(node, write, Delivery { attempt, response: &answer, digest, caught_up });
                Report { caught_up, digest, answer: Some(answer), ..finished_report(node.clone(), attempt) }
            }
            DeliveryOutcome::Dead { attempts, status, error } => {
                if let Some(slot) = self.slot_for_dead_letter(node, sequence) {
                    let dead_letter =
                        PendingDeadLetter { write: write.clone(), attempts, status, error: clip(error) };
                    self.pending_dead_letters.entry((slot, sequence)).or_insert(dead_letter);
                }
                finished_report(node.clone(), attempts)
            }
        };

        if let Some(slot) = self.state.slot(node) {
            self.in_flight.remove(&(slot, sequence));
        }
        if let Some(tracker) = tracker {
            tracker.report(report);
        }
        self.clean_up_completed();
    }

    fn record_delivery(&mut self, node: &NodeId, write: &Write, delivery: Delivery<'_>) {
        let Delivery { attempt, response, digest, caught_up } = delivery;
        let sequence = write.sequence.0;

        // A dead letter may belong to an earlier subscription of the node, and its write may have left the log.
        let dead_letter_slot = self.dead_letter_delivered(node, sequence);
        let Some(slot) = dead_letter_slot.or_else(|| self.state.slot(node)) else { return };
        let Some(before) = self.state.progress(slot, sequence) else { return };

        if is_for_clients(before.evidence) {
            let rank = if caught_up { Rank::Final } else { Rank::Interim };
            self.offer_response(sequence, response, rank);
        }

        let status = response.status.as_u16();
        self.state.finish(
            slot,
            sequence,
            FinalProgress { state: DeliveryState::Delivered, attempts: attempt, status, digest },
        );
        self.queue_outcome(slot, sequence, before, String::new());
        self.divergences.compare(&self.state, slot, write, digest);
    }

    /// The slot under which a write becomes a dead letter; `None` if the node no longer needs the write. A retried
    /// dead letter keeps its slot.
    fn slot_for_dead_letter(&self, node: &NodeId, sequence: u64) -> Option<Slot> {
        let own_slot = || self.state.slot(node).filter(|slot| self.state.is_pending(*slot, sequence));
        self.retried_slot(node, sequence).or_else(own_slot)
    }

    /// Called once a dead letter is durable: finishes the write on that node.
    pub(crate) fn dead_letter_written(&mut self, slot: Slot, sequence: u64, letter: DeadLetter) {
        let Some(pending) = self.pending_dead_letters.remove(&(slot, sequence)) else { return };

        if let Some(before) = self.state.progress(slot, sequence) {
            let PendingDeadLetter { attempts, status, error, .. } = pending;
            let outcome =
                FinalProgress { state: DeliveryState::Dead, attempts, status, digest: before.digest };
            self.state.finish(slot, sequence, outcome);
            self.queue_outcome(slot, sequence, before, error);
        }

        self.retried.remove(&(slot, sequence));
        self.dead_letters.insert((slot, sequence), letter);
        self.clean_up_completed();
    }

    /// Queues a record for the writer if the write's progress has changed.
    fn queue_outcome(&mut self, slot: Slot, sequence: u64, before: Progress, error: String) {
        let Some(after) = self.state.progress(slot, sequence).filter(|after| *after != before) else {
            return;
        };
        let Progress { state, attempts, status, digest, .. } = after;

        self.state.keep_error(slot, sequence, &error);
        self.unwritten_records.push(Record::Finished {
            slot,
            sequence,
            state,
            attempts,
            status,
            digest,
            error,
        });
    }

    /// See [`UpdateLog::reject_despite`](crate::UpdateLog::reject_despite).
    pub(crate) fn reject(&mut self, sequence: u64, status: u16, despite: &[NodeId]) -> Option<Rejection> {
        if !self.may_reject(sequence, despite) {
            return None;
        }

        let tracker = self.find_tracker(sequence);
        let nodes = self.state.reject(sequence, status);
        self.unwritten_records.push(Record::Rejected { sequence, status });
        // This frees the write's key. A repeated request from now on is recorded after the rejection.
        self.clean_up_completed();
        Some(Rejection { sequence, tracker, nodes })
    }

    /// A rejection tells the client that nothing was done. So the write must be pending somewhere, and no node may
    /// have applied it, except those in `despite`.
    fn may_reject(&self, sequence: u64, despite: &[NodeId]) -> bool {
        let is_exempt = |slot| despite.iter().any(|node| self.state.slot(node) == Some(slot));
        let mut is_pending_somewhere = false;

        for (slot, progress) in self.state.nodes_of(sequence) {
            if !is_exempt(slot) && self.may_take_effect(slot, sequence, progress) {
                return false;
            }
            is_pending_somewhere |= progress.state == DeliveryState::Pending;
        }
        is_pending_somewhere
    }

    /// Whether a node has applied a write, may have, or still can by the retry of a dead letter.
    fn may_take_effect(&self, slot: Slot, sequence: u64, progress: Progress) -> bool {
        let key = (slot, sequence);
        if self.in_flight.contains(&key) || self.pending_dead_letters.contains_key(&key) {
            return true;
        }

        match progress.state {
            DeliveryState::Delivered | DeliveryState::Dead => true,
            DeliveryState::Pending => progress.may_have_applied(),
            DeliveryState::Discarded | DeliveryState::Rejected => false,
        }
    }

    /// Called once a rejection is durable: reports its response.
    pub(crate) fn rejected(&mut self, rejection: Rejection, response: &Arc<WriteResponse>) {
        let Rejection { sequence, tracker, nodes } = rejection;
        self.offer_response(sequence, response, Rank::Final);

        if let Some(tracker) = tracker {
            for (slot, attempt) in nodes {
                let Some(node) = self.name_of(slot) else { continue };
                let answer = Some(response.clone());
                tracker.report(Report { rejected: true, answer, ..finished_report(node, attempt) });
            }
        }
        self.clean_up_completed();
    }

    /// Reports to waiting clients that a node's pending writes are being discarded.
    pub(crate) fn report_discarded(&self, slot: Slot) {
        let Some(node) = self.name_of(slot) else { return };

        for (sequence, tracker) in &self.trackers {
            if let Some(progress) = self.state.pending_progress(slot, *sequence)
                && let Some(tracker) = tracker.upgrade()
            {
                tracker.report(finished_report(node.clone(), progress.attempts));
            }
        }
    }
}

/// A response that was judged and has no vote is not for clients.
fn is_for_clients(evidence: Evidence) -> bool {
    evidence.fingerprint == 0 || evidence.votes || evidence.open
}
