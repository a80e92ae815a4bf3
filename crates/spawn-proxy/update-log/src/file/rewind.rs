//! Rewind, which resends stored writes to a node; park and resume, which stop and restart its queue.

use common::node::NodeId;
use common::queue::{Cursor, Sequence};

use super::redelivery;
use super::state::State;
use super::writer::Writer;
use crate::format::record::{Record, Slot};
use crate::{DeliveryState, Evidence, LogError, Progress, RewindError};

impl State {
    /// Makes all stored writes from `from` on pending for a node, except rejected ones. Their state in
    /// earlier segments does not matter: this record is only replayed together with all writes that are still
    /// stored.
    pub(crate) fn rewind(&mut self, slot: Slot, from: u64) {
        let (first, next) = (self.first(), self.next());
        let Some(node) = self.nodes.get(&slot) else { return };
        let (since, until, low) = (node.since, node.until, node.cursor.low().0);
        // A parked node that resumes beyond its parking point skips the writes in between.
        let gap = until.is_some_and(|until| from > until);
        let counted = |at: u64| at >= since && until.is_none();
        let begin = from.max(first);
        let low = if gap { begin } else { low.min(begin).max(first) };
        let mut cursor = Cursor::new(Sequence(low));
        for at in low..next {
            let segment = self.segment(at);
            let before = segment.map_or_else(Progress::default, |segment| segment.progress(slot, at));
            let rejected = segment.is_some_and(|held| held.entries[(at - held.first) as usize].rejected);
            let pending = before.state == DeliveryState::Pending && counted(at);
            if at < begin {
                if !pending {
                    cursor.finish(Sequence(at));
                }
            } else if rejected {
                if !before.is_refused() {
                    self.set(slot, at, Progress { state: DeliveryState::Rejected, ..before });
                }
                cursor.finish(Sequence(at));
            } else if !pending {
                self.reopen(slot, at, before);
            }
        }
        let Some(node) = self.nodes.get_mut(&slot) else { return };
        node.since = if gap { from } else { since.min(from) };
        (node.until, node.parked, node.cursor) = (None, false, cursor);
        let (known, _) = node.rewound;
        node.rewound = (if known == 0 { from } else { known.min(from) }, next);
    }

    fn reopen(&mut self, slot: Slot, sequence: u64, before: Progress) {
        let size = self.size(sequence);
        let Some(index) = self.segment_index(sequence) else { return };
        let segment = &mut self.segments[index];
        let entry = &mut segment.entries[(sequence - segment.first) as usize];
        if entry.needed == 0 {
            segment.open += 1;
            self.pending_bytes += size;
        }
        entry.needed += 1;
        if let Some(node) = self.nodes.get_mut(&slot) {
            node.pending += 1;
            node.bytes += size;
            node.deletes += u64::from(entry.delete);
        }
        // Attempt numbers continue. Delivered writes are resent, and one that the node accepted must not be
        // rejected.
        let attempts = segment_attempts(before, self.segments[index].unreported());
        let taken = before.state == DeliveryState::Delivered && !before.is_refused();
        let first_status = if taken { 0 } else { before.first_status };
        let (state, failures, digest) = (DeliveryState::Pending, 0, 0);
        let in_doubt = before.evidence.in_doubt && before.state != DeliveryState::Delivered;
        let evidence = Evidence { in_doubt, resent: taken, ..Evidence::default() };
        let again = Progress { state, attempts, failures, first_status, digest, evidence, ..before };
        self.set(slot, sequence, again);
    }

    /// Whether a rewind in the stored segments covers this write.
    pub(crate) fn is_rewound(&self, slot: Slot, sequence: u64) -> bool {
        self.nodes
            .get(&slot)
            .is_some_and(|node| node.rewound.0 > 0 && (node.rewound.0..node.rewound.1).contains(&sequence))
    }

    /// Discards a node's pending writes and stops queueing for it.
    pub(crate) fn park(&mut self, slot: Slot) {
        self.discard(slot, self.next());
        let next = self.next();
        if let Some(node) = self.nodes.get_mut(&slot).filter(|node| node.until.is_none()) {
            (node.until, node.parked) = (Some(next), true);
        }
    }

    /// Resumes a parked node: it gets all writes from now on.
    pub(crate) fn resume(&mut self, slot: Slot) {
        let next = self.next();
        if let Some(node) = self.nodes.get_mut(&slot).filter(|node| node.parked) {
            (node.since, node.until, node.parked) = (next, None, false);
            node.cursor = Cursor::new(Sequence(next));
        }
    }
}

/// The attempt count of a write that becomes pending again. Unlike a finished write's, it includes the
/// segment's unreported attempts.
fn segment_attempts(before: Progress, unreported: u32) -> u32 {
    before.attempts.max(unreported)
}

impl Writer {
    pub(super) fn rewind(&mut self, node: NodeId, from: Option<u64>) -> Result<u64, RewindError> {
        // Write pending dead letters first.
        self.write_dead_letters()?;
        let (slot, first, held) = {
            let core = self.shared.core();
            let slot = core.state.slot(&node).ok_or_else(|| LogError::Node(node.clone()))?;
            (slot, core.state.first(), core.state.held_from(slot).is_some())
        };
        if held {
            return Err(LogError::Copied(node).into());
        }
        redelivery::end_dead_letter_retries(&self.shared, &node)?;
        let from = from.unwrap_or(first);
        if from < first {
            return Err(RewindError::Gone(Sequence(first)));
        }
        let record = Record::Rewind { slot, from };
        self.store(&record)?;
        self.apply(record);
        let mut core = self.shared.core();
        core.update_key_ranks(from);
        // Match by name: the dead letter may be from an earlier subscription.
        let covered = core
            .dead_letters
            .iter()
            .filter(|((slot, at), letter)| *at >= from && core.dead_letter_node(*slot, letter) == &node);
        let covered: Vec<(Slot, u64)> = covered.map(|(key, _)| *key).collect();
        for key in covered {
            core.dead_letters.remove(&key);
            core.obsolete_dead_letters.push(key);
        }
        let pending = core.state.node(slot).map_or(0, |node| node.pending);
        drop(core);
        self.remove_obsolete_dead_letters();
        Ok(pending)
    }

    pub(super) fn park(&mut self, node: &NodeId) -> Result<u64, LogError> {
        let slot = self.shared.core().state.slot(node).ok_or_else(|| LogError::Node(node.clone()))?;
        if self.shared.core().state.node(slot).is_some_and(|node| node.parked) {
            return Ok(0);
        }
        redelivery::end_dead_letter_retries(&self.shared, node)?;
        let record = Record::Park { slot };
        self.store(&record)?;
        Ok(self.drop_pending(slot, record))
    }
}
