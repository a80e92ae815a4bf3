//! How far each node is with each write: failures, outcomes, and doubts about attempts.
//!
//! **The counters of nodes, writes, segments and the log always agree with the writes that are pending.** After the
//! append, only [`State::leave_queue`] and [`State::reenter_queue`] change them.

use common::queue::Sequence;

use super::{MAX_UNSYNCED_RECORDS, State};
use crate::format::record::Slot;
use crate::{DeliveryState, Evidence, FailedAttempt, Progress};

/// Number of error texts kept; those of the oldest writes are dropped.
const MAX_ERRORS: usize = 4096;

/// The recorded outcome of a write on a node.
#[derive(Debug, Clone, Copy)]
pub(crate) struct FinalProgress {
    /// Anything but pending.
    pub(crate) state: DeliveryState,
    /// Attempts that were sent.
    pub(crate) attempts: u32,
    /// The last status.
    pub(crate) status: u16,
    /// Digest of the response.
    pub(crate) digest: u64,
}

impl State {
    /// Notes that an attempt is about to be sent.
    pub(super) fn announce(&mut self, slot: Slot, sequence: u64) {
        if self.is_pending(slot, sequence) {
            self.announced.insert((slot, sequence));
        }
    }

    /// Records a failed attempt, if the write is pending there.
    pub(crate) fn fail(&mut self, slot: Slot, sequence: u64, failure: &FailedAttempt) {
        let Some(mut progress) = self.pending_progress(slot, sequence) else { return };
        let had_no_response = failure.status == 0;

        progress.attempts = progress.attempts.max(failure.attempt);
        progress.failures = failure.failures;
        progress.status = failure.status;
        // A first status of 0 stands for any attempt without a response, which the node may have applied.
        if failure.attempt == 1 || had_no_response {
            progress.first_status = failure.status;
        }
        progress.evidence.in_doubt |= had_no_response;

        self.announced.remove(&(slot, sequence));
        self.set_progress(slot, sequence, progress);
        self.keep_error(slot, sequence, &failure.error);
    }

    /// Records the outcome of a write on a node. False if it was already finished.
    pub(crate) fn finish(&mut self, slot: Slot, sequence: u64, outcome: FinalProgress) -> bool {
        let Some(mut progress) = self.progress(slot, sequence) else { return false };
        self.announced.remove(&(slot, sequence));

        let was_pending = progress.state == DeliveryState::Pending;
        if !was_pending && !overrides(outcome.state, progress.state) {
            return false;
        }

        progress.state = outcome.state;
        progress.attempts = progress.attempts.max(outcome.attempts);
        progress.status = outcome.status;
        progress.digest = outcome.digest;
        if outcome.attempts == 1 {
            progress.first_status = outcome.status;
        }
        self.set_progress(slot, sequence, progress);

        if outcome.state == DeliveryState::Delivered {
            self.errors.remove(&(sequence, slot));
        }
        if was_pending {
            self.leave_queue(slot, sequence);
        }
        was_pending
    }

    /// Rejects a write wherever it is pending; returns those slots with their attempt counts.
    pub(crate) fn reject(&mut self, sequence: u64, status: u16) -> Vec<(Slot, u32)> {
        let pending: Vec<_> = self
            .nodes_of(sequence)
            .filter(|(_, progress)| progress.state == DeliveryState::Pending)
            .collect();
        for &(slot, Progress { attempts, digest, .. }) in &pending {
            self.finish(
                slot,
                sequence,
                FinalProgress { state: DeliveryState::Rejected, attempts, status, digest },
            );
        }

        // Marked on the write itself, so that no rewind sends it to any node.
        if let Some(index) = self.segment_index(sequence) {
            self.segments[index].entry_mut(sequence).rejected = true;
        }
        pending.into_iter().map(|(slot, progress)| (slot, progress.attempts)).collect()
    }

    /// Discards a node's pending writes before `until`.
    pub(super) fn discard(&mut self, slot: Slot, until: u64) {
        for sequence in self.all_pending(slot).into_iter().take_while(|sequence| *sequence < until) {
            let Some(Progress { attempts, status, digest, .. }) = self.progress(slot, sequence) else {
                continue;
            };
            self.finish(
                slot,
                sequence,
                FinalProgress { state: DeliveryState::Discarded, attempts, status, digest },
            );
        }
    }

    /// Takes a finished write out of a node's queue. The last node to finish it completes it.
    fn leave_queue(&mut self, slot: Slot, sequence: u64) {
        let size = self.size(sequence);
        let Some(index) = self.segment_index(sequence) else { return };
        let segment = &mut self.segments[index];
        let entry = segment.entry_mut(sequence);

        if let Some(node) = self.nodes.get_mut(&slot) {
            node.cursor.finish(Sequence(sequence));
            node.pending -= 1;
            node.bytes -= size;
            node.deletes -= u64::from(entry.delete);
        }

        entry.needed -= 1;
        if entry.needed == 0 {
            segment.open -= 1;
            segment.last_needed_ms = segment.last_needed_ms.max(self.now_ms);
            self.pending_bytes -= size;
            self.completed.push(sequence);
        }
    }

    /// Makes a write pending for a node, whose progress with it was `before`. The caller sets the node's cursor.
    pub(super) fn reenter_queue(&mut self, slot: Slot, sequence: u64, before: Progress) {
        let size = self.size(sequence);
        let Some(index) = self.segment_index(sequence) else { return };
        let segment = &mut self.segments[index];

        if segment.entry(sequence).needed == 0 {
            segment.open += 1;
            self.pending_bytes += size;
        }
        segment.entry_mut(sequence).needed += 1;

        if let Some(node) = self.nodes.get_mut(&slot) {
            node.pending += 1;
            node.bytes += size;
            node.deletes += u64::from(segment.entry(sequence).delete);
        }

        let progress = pending_again(before, segment.unreported());
        self.set_progress(slot, sequence, progress);
    }

    /// After an unclean exit, each write that was pending may have been sent once more than the log says.
    pub(super) fn count_interrupted_attempts(&mut self) {
        // The last segment was begun after that exit.
        let earlier = self.segments.len().saturating_sub(1);
        for segment in self.segments.iter_mut().take(earlier) {
            segment.add_unreported_attempt();
        }
        self.doubt_announced(|_| true);
    }

    /// Puts the announced attempts to these nodes in doubt, because their results will never be known.
    pub(super) fn doubt_announced(&mut self, is_affected: impl Fn(Slot) -> bool) {
        let lost: Vec<_> = self.announced.extract_if(|(slot, _)| is_affected(*slot)).collect();
        for (slot, sequence) in lost {
            self.change_evidence(slot, sequence, |evidence| evidence.in_doubt = true);
        }
    }

    /// A power cut may have lost announcements too. So any node may have received as many writes as there can be
    /// unsynced records.
    pub(super) fn doubt_unsynced(&mut self) {
        let slots: Vec<_> = self.live().map(|(slot, _)| slot).collect();
        for slot in slots {
            for sequence in self.pending(slot, 0, MAX_UNSYNCED_RECORDS) {
                self.change_evidence(slot, sequence, |evidence| evidence.in_doubt = true);
            }
        }
    }

    pub(super) fn change_evidence(&mut self, slot: Slot, sequence: u64, change: impl FnOnce(&mut Evidence)) {
        let Some(mut progress) = self.progress(slot, sequence) else { return };
        change(&mut progress.evidence);
        self.set_progress(slot, sequence, progress);
    }

    /// Keeps the last error of a write on a node, for display.
    pub(crate) fn keep_error(&mut self, slot: Slot, sequence: u64, error: &str) {
        if error.is_empty() || self.progress(slot, sequence).is_none() {
            return;
        }

        self.errors.insert((sequence, slot), error.to_owned());
        if self.errors.len() > MAX_ERRORS {
            self.errors.pop_first();
        }
    }

    pub(super) fn set_progress(&mut self, slot: Slot, sequence: u64, progress: Progress) {
        if let Some(index) = self.segment_index(sequence) {
            self.segments[index].set(slot, sequence, progress);
        }
    }
}

/// Whether a second outcome replaces the first. Only a delivery does: it may have raced with a discard, or be the
/// retry of a dead letter.
fn overrides(second: DeliveryState, first: DeliveryState) -> bool {
    second == DeliveryState::Delivered && matches!(first, DeliveryState::Discarded | DeliveryState::Dead)
}

/// The progress of a write that is to be sent again, in a segment with this many `unreported` attempts.
fn pending_again(before: Progress, unreported: u32) -> Progress {
    let was_delivered = before.state == DeliveryState::Delivered;
    let was_accepted = was_delivered && !before.is_refused();

    Progress {
        state: DeliveryState::Pending,
        // Attempt numbers continue. Unlike a finished write's, a pending one's include the unreported attempts.
        attempts: before.attempts.max(unreported),
        failures: 0,
        // With 0 the write may have been applied, so one that the node has accepted cannot be rejected.
        first_status: if was_accepted { 0 } else { before.first_status },
        status: before.status,
        digest: 0,
        evidence: Evidence {
            in_doubt: before.evidence.in_doubt && !was_delivered,
            resent: was_accepted,
            ..Evidence::default()
        },
    }
}
