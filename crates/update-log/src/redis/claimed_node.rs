//! The progress of a claimed node, cached by the one process that delivers to it. Pure.

use std::collections::{BTreeMap, BTreeSet};

use common::queue::{Cursor, Sequence};

use super::cells::{self, CELL, CHUNK};
use crate::{DeliveryState, Progress};

#[derive(Debug, Clone)]
pub(super) struct ClaimedNode {
    /// The number of its subscription.
    pub(super) slot: String,
    /// The token of the claim.
    pub(super) token: u64,
    cursor: Cursor,
    touched: BTreeMap<u64, Progress>,
    interruptions: Vec<u64>,
    /// Finished here, and not yet recorded.
    unrecorded: BTreeMap<u64, Progress>,
    /// The unrecorded writes that were dead-lettered.
    letters: BTreeSet<u64>,
    /// Pending writes whose attempts are all announced, so that other processes may reject them.
    promised: BTreeSet<u64>,
    /// Dead letters being retried, each with its field in the `dead` hash.
    retried: BTreeMap<u64, (Progress, String)>,
    /// The first sequence that it does not get.
    till: u64,
    /// The first write that is held back while its data is being copied.
    held_from: Option<u64>,
}

/// A node as the script returns it.
pub(super) struct LoadedNode {
    pub(super) slot: String,
    pub(super) low: u64,
    pub(super) next: u64,
    pub(super) interruptions: Vec<u64>,
    pub(super) token: u64,
    /// Strings of cells, each with the sequence of its first.
    pub(super) chunks: Vec<(u64, Vec<u8>)>,
    /// Dead letters being retried, each with its field in the `dead` hash.
    pub(super) retried: BTreeMap<u64, (Progress, String)>,
    /// The first sequence that it does not get; `u64::MAX` unless its queue is stopped.
    pub(super) till: u64,
    /// The first write that is held back while its data is being copied.
    pub(super) held_from: Option<u64>,
    /// Whether admin requests for it are pending.
    pub(super) admin_requests: bool,
}

/// A write that is pending for a node.
pub(super) struct PendingEntry {
    pub(super) sequence: u64,
    pub(super) progress: Progress,
    /// Its field in the `dead` hash, if it is a dead letter being retried.
    pub(super) letter: Option<String>,
}

impl ClaimedNode {
    /// Builds the cache from the state loaded from Redis.
    pub(super) fn new(loaded: &LoadedNode, token: u64) -> Self {
        let mut claimed_node = Self {
            slot: loaded.slot.clone(),
            token,
            cursor: Cursor::new(Sequence(loaded.low)),
            touched: BTreeMap::new(),
            interruptions: loaded.interruptions.clone(),
            unrecorded: BTreeMap::new(),
            letters: BTreeSet::new(),
            promised: BTreeSet::new(),
            retried: loaded.retried.clone(),
            till: loaded.till.min(loaded.held_from.unwrap_or(u64::MAX)),
            held_from: loaded.held_from,
        };
        for (first, cells) in &loaded.chunks {
            let count = (cells.len() / CELL).min(CHUNK as usize);
            for index in 0..count {
                let sequence = first + index as u64;
                if sequence < loaded.low || sequence >= loaded.next {
                    continue;
                }
                let progress =
                    cells::cell(cells, index, cells::interruptions_since(sequence, &loaded.interruptions));
                claimed_node.set(sequence, progress);
            }
        }
        claimed_node
    }

    /// Replaces the cache with freshly loaded state; unrecorded local outcomes are kept. Returns true if a
    /// write became pending that a reader continuing from its position would miss.
    pub(super) fn reload(&mut self, loaded: &LoadedNode) -> bool {
        let unrecorded = std::mem::take(&mut self.unrecorded);
        let mut fresh = Self::new(loaded, self.token);
        if loaded.slot == self.slot {
            for (sequence, progress) in &unrecorded {
                fresh.retried.remove(sequence);
                fresh.set(*sequence, *progress);
            }
            fresh.unrecorded = unrecorded;
            fresh.letters = std::mem::take(&mut self.letters);
            fresh.restore_promises(self);
        }
        let is_open = |sequence: &Sequence| !fresh.cursor.is_finished(*sequence);
        let opened = fresh.till > self.till
            || fresh.cursor.low() < self.cursor.low()
            || self.cursor.above().any(|sequence| is_open(&sequence))
            || fresh.retried.keys().any(|sequence| !self.retried.contains_key(sequence));
        *self = fresh;
        opened
    }

    fn set(&mut self, sequence: u64, progress: Progress) {
        if sequence < self.cursor.low().0 {
            return;
        }
        if progress.state == DeliveryState::Pending {
            self.touched.insert(sequence, progress);
        } else {
            self.close(sequence);
        }
    }

    /// Promises to announce every further attempt at a write; false if it is already finished.
    pub(super) fn promise(&mut self, sequence: u64) -> bool {
        let finished = self.cursor.is_finished(Sequence(sequence));
        if !finished {
            self.promised.insert(sequence);
        }
        !finished
    }

    /// Carries over the promises from before a reload, if the claim is still the same.
    pub(super) fn restore_promises(&mut self, before: &Self) {
        if (&self.slot, self.token) == (&before.slot, before.token) {
            let open = |sequence: &&u64| !self.cursor.is_finished(Sequence(**sequence));
            self.promised = before.promised.iter().filter(open).copied().collect();
        }
    }

    /// Whether the next attempt at a write must be announced to the other processes first, which costs a
    /// round trip: they may reject the write meanwhile. Processes of the previous release announce an attempt
    /// only after a first answer of 5xx, and rely on others to do the same.
    pub(super) fn is_announced(&self, sequence: u64) -> bool {
        let refused = |progress: Progress| (500..600).contains(&progress.first_status);
        self.promised.contains(&sequence) || self.progress(sequence).is_some_and(refused)
    }

    /// The progress of a pending write; `None` for a finished one.
    pub(super) fn progress(&self, sequence: u64) -> Option<Progress> {
        if let Some((progress, _)) = self.retried.get(&sequence) {
            return Some(*progress);
        }
        if sequence >= self.till || self.cursor.is_finished(Sequence(sequence)) {
            return None;
        }
        let untouched = || Progress {
            attempts: cells::interruptions_since(sequence, &self.interruptions),
            ..Progress::default()
        };
        Some(self.touched.get(&sequence).copied().unwrap_or_else(untouched))
    }

    /// Finishes a write locally; false if it was already finished.
    pub(super) fn finish(&mut self, sequence: u64, progress: Progress) -> bool {
        let open = self.retried.remove(&sequence).is_some() || !self.cursor.is_finished(Sequence(sequence));
        self.set(sequence, progress);
        self.unrecorded.insert(sequence, progress);
        if progress.state == DeliveryState::Dead {
            self.letters.insert(sequence);
        }
        open
    }

    /// Notes that a write's outcome is now recorded in Redis.
    pub(super) fn recorded(&mut self, sequence: u64) {
        self.unrecorded.remove(&sequence);
        self.letters.remove(&sequence);
    }

    /// Whether a dead letter is not yet recorded in Redis.
    pub(super) fn has_unrecorded_dead_letter(&self) -> bool {
        !self.letters.is_empty()
    }

    /// Applies a failed attempt.
    pub(super) fn fail(&mut self, sequence: u64, attempt: u32, failures: u32, status: u16) {
        let Some(mut progress) = self.progress(sequence) else { return };
        progress.attempts = progress.attempts.max(attempt);
        (progress.failures, progress.status) = (failures, status);
        if let Some((known, _)) = self.retried.get_mut(&sequence) {
            *known = progress;
            return;
        }
        if attempt == 1 || status == 0 {
            progress.first_status = status;
        }
        self.touched.insert(sequence, progress);
    }

    /// Marks a write as finished without queueing a record, as when another process finished it.
    pub(super) fn close(&mut self, sequence: u64) {
        self.touched.remove(&sequence);
        self.promised.remove(&sequence);
        self.cursor.finish(Sequence(sequence));
    }

    /// Up to `max` pending writes from `from` on and before `tail`, in order.
    pub(super) fn pending(&self, from: u64, tail: u64, max: usize) -> Vec<PendingEntry> {
        let again = self.retried.range(from..).map(|(sequence, (progress, letter))| PendingEntry {
            sequence: *sequence,
            progress: *progress,
            letter: Some(letter.clone()),
        });
        let mut open: Vec<PendingEntry> = again.take(max).collect();
        let fresh = (from.max(self.cursor.low().0)..tail.min(self.till))
            .filter(|sequence| !self.retried.contains_key(sequence))
            .filter_map(|sequence| {
                Some(PendingEntry { sequence, progress: self.progress(sequence)?, letter: None })
            });
        open.extend(fresh.take(max));
        open.sort_unstable_by_key(|open| open.sequence);
        open.truncate(max);
        open
    }

    /// The first write that is held back while its data is being copied.
    pub(super) fn held_from(&self) -> Option<u64> {
        self.held_from
    }

    /// Which writes it has finished.
    pub(super) fn cursor(&self) -> &Cursor {
        &self.cursor
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn loaded(low: u64, next: u64, interruptions: &[u64], chunks: Vec<(u64, Vec<u8>)>) -> LoadedNode {
        let interruptions = interruptions.to_vec();
        let (retried, till, held_from) = (BTreeMap::new(), u64::MAX, None);
        LoadedNode {
            slot: "0".into(),
            low,
            next,
            interruptions,
            token: 1,
            chunks,
            retried,
            till,
            held_from,
            admin_requests: false,
        }
    }

    fn delivered() -> Progress {
        Progress { state: DeliveryState::Delivered, ..Progress::default() }
    }

    #[test]
    fn a_node_is_read_with_what_it_finished_out_of_order_and_what_others_may_have_tried() {
        let mut cells = vec![0; 5 * CELL];
        cells[4 * CELL] = 1;
        cells[3 * CELL] = 16;
        cells[3 * CELL + 4] = 2;
        let claimed_node = ClaimedNode::new(&loaded(2, 6, &[4, 5], vec![(0, cells)]), 1);
        let pending: Vec<_> = claimed_node
            .pending(1, 7, 10)
            .into_iter()
            .map(|one| (one.sequence, one.progress.attempts))
            .collect();
        // 3 was tried twice, and twice by others; 4 is finished; 5 and 6 came later.
        assert_eq!(pending, [(2, 2), (3, 4), (5, 0), (6, 0)]);
        assert_eq!(claimed_node.pending(3, 7, 1).len(), 1);
    }

    #[test]
    fn what_is_finished_here_stays_finished_when_the_node_is_read_anew() {
        let mut claimed_node = ClaimedNode::new(&loaded(1, 4, &[], Vec::new()), 1);
        assert!(claimed_node.finish(1, delivered()) && claimed_node.finish(3, delivered()));
        assert!(!claimed_node.finish(3, delivered()));
        claimed_node.recorded(1);
        assert!(claimed_node.reload(&loaded(1, 4, &[], Vec::new())), "the log has opened 1 again");
        let open = |claimed_node: &ClaimedNode| {
            claimed_node.pending(0, 4, 9).iter().map(|p| p.sequence).collect::<Vec<_>>()
        };
        assert_eq!(open(&claimed_node), [1, 2]);
        // Another subscription with the same name does not inherit it.
        assert!(claimed_node.reload(&LoadedNode { slot: "7".into(), ..loaded(1, 4, &[], Vec::new()) }));
        assert_eq!(open(&claimed_node), [1, 2, 3]);
    }

    #[test]
    fn a_promise_holds_as_long_as_the_claim_and_while_nothing_is_sent() {
        let mut claimed_node = ClaimedNode::new(&loaded(1, 4, &[], Vec::new()), 1);
        assert!(claimed_node.finish(1, delivered()) && !claimed_node.promise(1), "it is finished");
        assert!(claimed_node.promise(2) && claimed_node.is_announced(2) && !claimed_node.is_announced(3));
        // Its data is copied for a while.
        claimed_node.reload(&LoadedNode { held_from: Some(2), ..loaded(1, 4, &[], Vec::new()) });
        assert!(claimed_node.progress(3).is_none() && claimed_node.promise(3));
        claimed_node.reload(&loaded(1, 4, &[], Vec::new()));
        assert!(claimed_node.is_announced(2) && claimed_node.is_announced(3));
        let mut next = ClaimedNode::new(&loaded(1, 4, &[], Vec::new()), 2);
        next.restore_promises(&claimed_node);
        assert!(!next.is_announced(2), "it is another claim");
        claimed_node.close(2);
        assert!(!claimed_node.is_announced(2) && claimed_node.is_announced(3));
    }

    #[test]
    fn a_dead_letter_that_is_tried_again_has_its_old_place_and_a_parked_node_gets_nothing_new() {
        let dead = Progress { state: DeliveryState::Dead, attempts: 12, ..Progress::default() };
        let retried = BTreeMap::from([(2, (dead, "0:2".to_owned()))]);
        let again = LoadedNode { retried, till: 7, ..loaded(5, 9, &[], Vec::new()) };
        let mut claimed_node = ClaimedNode::new(&again, 1);
        let open = |claimed_node: &ClaimedNode, max| {
            let open = claimed_node.pending(0, 9, max);
            open.iter().map(|one| (one.sequence, one.letter.is_some())).collect::<Vec<_>>()
        };
        assert_eq!(open(&claimed_node, 9), [(2, true), (5, false), (6, false)]);
        assert_eq!(open(&claimed_node, 2), [(2, true), (5, false)]);
        claimed_node.fail(2, 13, 1, 503);
        assert_eq!(claimed_node.progress(2).map(|p| (p.attempts, p.failures, p.status)), Some((13, 1, 503)));
        assert!(claimed_node.finish(2, delivered()) && claimed_node.progress(2).is_none());
        assert!(!claimed_node.reload(&again));
        assert_eq!(open(&claimed_node, 9), [(5, false), (6, false)], "its delivery is not recorded yet");
        assert!(claimed_node.reload(&loaded(5, 9, &[], Vec::new())), "it accumulates again");
        assert!(claimed_node.reload(&LoadedNode {
            retried: BTreeMap::from([(3, (dead, "0:3".to_owned()))]),
            ..loaded(5, 9, &[], Vec::new())
        }));
        assert!(claimed_node.reload(&loaded(4, 9, &[], Vec::new())), "it is sent again what it had");
        assert!(!claimed_node.reload(&loaded(6, 9, &[], Vec::new())), "what it need not have opens nothing");
    }
}
