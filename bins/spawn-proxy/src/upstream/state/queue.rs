//! What a node's deliverer publishes about its queue: how far it has come, what it waits for, and its dead letters.

use std::collections::BTreeSet;
use std::sync::PoisonError;
use std::sync::atomic::Ordering::{Relaxed, SeqCst};
use std::time::{Duration, Instant};

use super::{NodeState, UNKNOWN};

/// A write that waits longer than this counts as a backlog.
const BACKLOG_AGE: Duration = Duration::from_secs(1);

impl NodeState {
    /// Publishes when the node's oldest undelivered write was received, and the first sequence it has not
    /// applied.
    pub fn set_position(&self, oldest_undelivered: Option<Instant>, applied_before: u64) {
        let mark =
            oldest_undelivered.map_or(0, |since| millis(since.saturating_duration_since(self.epoch)) + 1);
        self.oldest_undelivered.store(mark, Relaxed);
        self.role.applied_before.store(applied_before, SeqCst);
    }

    /// An operator changed the queue, so its deliverer must read it again.
    pub fn refresh(&self) {
        self.generation.fetch_add(1, Relaxed);
    }

    /// Counts the calls of [`refresh`](Self::refresh).
    pub fn generation(&self) -> u64 {
        self.generation.load(Relaxed)
    }

    /// Whether the node's position is known.
    pub fn has_position(&self) -> bool {
        self.oldest_undelivered.load(Relaxed) != UNKNOWN
    }

    /// Publishes whether the queue waits for the node to be healthy.
    pub fn set_waiting(&self, waiting: bool) {
        self.waiting.store(waiting, Relaxed);
    }

    /// Whether the queue waits for the node to be healthy.
    pub fn is_waiting(&self) -> bool {
        self.waiting.load(Relaxed)
    }

    /// Publishes whether writes wait for each other and not for the node.
    pub fn set_limited_by_order(&self, limited: bool) {
        self.limited_by_order.store(limited, Relaxed);
    }

    /// Whether there is a backlog because of write ordering: the node could accept more at a time.
    pub fn is_limited_by_order(&self) -> bool {
        self.limited_by_order.load(Relaxed) && self.lag() >= BACKLOG_AGE
    }

    /// Publishes whether the node is parked.
    pub fn set_parked(&self, parked: bool) {
        self.parked.store(parked, Relaxed);
    }

    /// Whether the node is parked: the log keeps no writes for it, so it cannot serve reads until it has
    /// caught up.
    pub fn is_parked(&self) -> bool {
        self.parked.load(Relaxed)
    }

    /// Sets the last write that the node must get; `None` for all. Returns whether that is a change.
    pub fn set_last(&self, last: Option<u64>) -> bool {
        let last = last.unwrap_or(u64::MAX);
        self.last.swap(last, Relaxed) != last
    }

    /// The last write that the node must get; `u64::MAX` for all.
    pub fn last(&self) -> u64 {
        self.last.load(Relaxed)
    }

    /// Publishes the last error of the queue; `None` once writes are delivered again.
    pub fn set_queue_error(&self, error: Option<String>) {
        let mut last = self.queue_error.lock().unwrap_or_else(PoisonError::into_inner);
        if error.is_some() || last.is_some() {
            *last = error;
        }
    }

    /// The last error of the queue.
    pub fn queue_error(&self) -> Option<String> {
        self.queue_error.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }

    /// Publishes the dead letters of the node.
    pub fn set_missing(&self, sequences: impl Iterator<Item = u64>) {
        self.change_missing(|missing| *missing = sequences.collect());
    }

    /// Adds a dead letter.
    pub fn add_missing(&self, sequence: u64) {
        self.change_missing(|missing| {
            missing.insert(sequence);
        });
    }

    /// Removes a dead letter that was delivered or dropped.
    pub fn remove_missing(&self, sequence: u64) {
        self.change_missing(|missing| {
            missing.remove(&sequence);
        });
    }

    fn change_missing(&self, change: impl FnOnce(&mut BTreeSet<u64>)) {
        let mut missing = self.missing.lock().unwrap_or_else(PoisonError::into_inner);
        change(&mut missing);
        self.missing_count.store(missing.len() as u64, Relaxed);
    }

    /// The newest dead letters of the node, `most` at most.
    pub fn newest_missing(&self, most: usize) -> Vec<u64> {
        self.missing.lock().unwrap_or_else(PoisonError::into_inner).iter().rev().take(most).copied().collect()
    }

    /// Whether the node has any dead letter.
    pub fn has_dead_letters(&self) -> bool {
        self.missing_count.load(Relaxed) > 0
    }

    /// Whether a write is a dead letter of the node.
    pub fn is_missing(&self, sequence: u64) -> bool {
        self.has_dead_letters()
            && self.missing.lock().unwrap_or_else(PoisonError::into_inner).contains(&sequence)
    }

    /// The age of the oldest undelivered write; zero if the node is caught up.
    pub fn lag(&self) -> Duration {
        match self.oldest_undelivered.load(Relaxed) {
            0 => Duration::ZERO,
            UNKNOWN => Duration::MAX,
            mark => Duration::from_millis(millis(self.epoch.elapsed()).saturating_sub(mark - 1)),
        }
    }

    /// The first sequence that the node has not applied.
    pub fn applied_before(&self) -> u64 {
        self.role.applied_before.load(SeqCst)
    }
}

fn millis(duration: Duration) -> u64 {
    u64::try_from(duration.as_millis()).unwrap_or(u64::MAX)
}
