//! The read-ahead window: a node's unfinished writes that were read from the log, with their content.

use std::collections::HashSet;
use std::sync::Arc;
use std::time::Instant;

use common::queue::Sequence;
use update_log::{DeliveryOutcome, Write, WriteBody};

/// No more writes are read while the bodies take this much memory.
const MAX_BYTES: u64 = 16 << 20;

/// A write, and the result of its last attempt.
pub(super) struct WindowEntry {
    pub(super) write: Arc<Write>,
    /// When the write was received, on the clock that lag is measured with.
    pub(super) received: Instant,
    pub(super) last_status: u16,
    pub(super) last_error: String,
}

impl WindowEntry {
    fn bytes(&self) -> u64 {
        match &self.write.body {
            WriteBody::Memory(body) => body.len() as u64,
            WriteBody::Spooled(_) => 0,
        }
    }
}

/// The unfinished writes of one node.
#[derive(Default)]
pub(super) struct Window {
    writes: foldhash::HashMap<Sequence, WindowEntry>,
    /// Total size of the bodies in memory.
    bytes: u64,
}

impl Window {
    pub(super) fn insert(&mut self, entry: WindowEntry) {
        self.bytes += entry.bytes();
        self.writes.insert(entry.write.sequence, entry);
    }

    pub(super) fn remove(&mut self, sequence: Sequence) -> Option<WindowEntry> {
        let entry = self.writes.remove(&sequence)?;
        self.bytes -= entry.bytes();
        Some(entry)
    }

    pub(super) fn get(&self, sequence: Sequence) -> Option<&WindowEntry> {
        self.writes.get(&sequence)
    }

    /// Removes all writes that are not in `kept`.
    pub(super) fn retain(&mut self, kept: &HashSet<Sequence>) {
        self.writes.retain(|sequence, _| kept.contains(sequence));
        self.bytes = self.writes.values().map(WindowEntry::bytes).sum();
    }

    /// Whether the window is below its memory limit.
    pub(super) fn has_capacity(&self) -> bool {
        self.bytes < MAX_BYTES
    }

    /// Stores why an attempt failed.
    pub(super) fn failed(&mut self, sequence: Sequence, status: u16, error: String) {
        if let Some(entry) = self.writes.get_mut(&sequence) {
            entry.last_status = status;
            entry.last_error = error;
        }
    }

    /// The dead letter to record for a write that failed `attempts` times.
    pub(super) fn as_dead_letter(
        &self,
        sequence: Sequence,
        attempts: u32,
    ) -> Option<(Arc<Write>, DeliveryOutcome)> {
        let WindowEntry { write, last_status, last_error, .. } = self.get(sequence)?;
        let dead = DeliveryOutcome::Dead { attempts, status: *last_status, error: last_error.clone() };
        Some((write.clone(), dead))
    }
}
