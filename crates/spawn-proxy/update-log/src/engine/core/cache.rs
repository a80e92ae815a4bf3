//! The newest writes in memory, so that a node that keeps up needs no read from the disk.
//!
//! The cached writes have consecutive sequences, and end with the newest in the log.

use std::collections::VecDeque;
use std::sync::Arc;

use common::queue::Sequence;

use crate::Write;

/// A write in memory is about this much larger than its record: headers in a table, the tracker, the reports.
const OVERHEAD_BYTES: u64 = 2560;

pub(crate) struct Cache {
    /// The sequence of the oldest write, or of the next one if there is none.
    first: u64,
    writes: VecDeque<CachedWrite>,
    bytes: u64,
    max_bytes: u64,
}

struct CachedWrite {
    write: Arc<Write>,
    bytes: u64,
}

impl Cache {
    pub(super) fn new(first: u64, max_bytes: u64) -> Self {
        Self { first, writes: VecDeque::new(), bytes: 0, max_bytes }
    }

    /// Sets the sequence of the first write, while it is empty.
    pub(crate) fn begin_at(&mut self, first: u64) {
        self.first = first;
    }

    /// Adds the next write.
    pub(crate) fn push(&mut self, write: Arc<Write>, record_len: u64) {
        let bytes = record_len + OVERHEAD_BYTES;
        self.writes.push_back(CachedWrite { write, bytes });
        self.bytes += bytes;

        self.evict_while(|cache| cache.bytes > cache.max_bytes);
    }

    /// Drops the writes that have left the log, since each keeps the file of a spooled body.
    pub(crate) fn forget_before(&mut self, sequence: u64) {
        self.evict_while(|cache| cache.first < sequence);
    }

    fn evict_while(&mut self, condition: impl Fn(&Self) -> bool) {
        while condition(self) {
            let Some(oldest) = self.writes.pop_front() else { return };
            self.bytes -= oldest.bytes;
            self.first += 1;
        }
    }

    /// A write, if it is cached.
    pub(crate) fn get(&self, sequence: u64) -> Option<&Arc<Write>> {
        let index = sequence.checked_sub(self.first)? as usize;
        let write = &self.writes.get(index)?.write;
        debug_assert!(write.sequence == Sequence(sequence));
        Some(write)
    }
}
