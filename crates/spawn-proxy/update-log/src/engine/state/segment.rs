//! The in-memory index of a segment: the offsets of its writes, and each node's progress. Pure.
//!
//! A node that is down must cost little, however long its queue gets. So it has cells only up to the last write that
//! it has touched, and the attempts that a crash may have interrupted are counted once for the whole segment.

use crate::format::record::{Append, Slot};
use crate::{DeliveryState, Evidence, Progress};

/// Where a write is in its segment's file, and how many nodes still need it.
#[derive(Debug, Clone, Copy)]
pub(crate) struct WriteEntry {
    /// Where its record begins.
    pub(crate) offset: u32,
    /// The length of its record.
    pub(crate) len: u32,
    /// When it was received, in milliseconds relative to the segment's first write.
    received_offset_ms: i32,
    /// How many nodes have not finished it.
    pub(crate) needed: u16,
    /// Whether it is a DELETE.
    pub(crate) delete: bool,
    /// Whether every node refused it, so that it is never delivered again.
    pub(crate) rejected: bool,
}

/// One write's progress on one node: 28 bytes, allocated on first use.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct NodeProgress {
    digest: [u32; 2],
    fingerprint: [u32; 2],
    flags: u8,
    /// While the write is pending, this excludes the segment's unreported attempts.
    attempts: u32,
    status: u16,
    first_status: u16,
    failures: u16,
    pub(crate) state: DeliveryState,
}

impl NodeProgress {
    pub(crate) fn evidence(&self) -> Evidence {
        Evidence::new(joined(self.fingerprint), self.flags)
    }
}

/// Halves need less alignment than the whole, which keeps a cell small.
fn halves(number: u64) -> [u32; 2] {
    [number as u32, (number >> 32) as u32]
}

fn joined([low, high]: [u32; 2]) -> u64 {
    u64::from(low) | u64::from(high) << 32
}

/// The writes of one file.
#[derive(Debug)]
pub(crate) struct Segment {
    /// The file's number.
    pub(crate) number: u64,
    /// The sequence of its first write, even while it is empty.
    pub(crate) first: u64,
    /// Its writes, in order.
    pub(crate) entries: Vec<WriteEntry>,
    /// Number of writes that a node still needs.
    pub(crate) open: u32,
    /// When its first write was appended, in log time.
    pub(crate) begun_ms: u64,
    /// When it was last needed, in log time: its last append, or when the last node finished it.
    pub(crate) last_needed_ms: u64,
    /// Total size of its spooled bodies.
    pub(crate) spooled: u64,
    /// The length of the file.
    pub(crate) len: u64,
    /// Each node's progress, indexed like `entries`.
    cells: Vec<(Slot, Vec<NodeProgress>)>,
    /// When its first write was received.
    base_ms: u64,
    /// Attempts at each pending write that a crash may have interrupted.
    unreported: u32,
}

impl Segment {
    /// A segment without writes; the next one is `first`.
    pub(crate) fn new(number: u64, first: u64) -> Self {
        Self {
            number,
            first,
            entries: Vec::new(),
            open: 0,
            begun_ms: 0,
            last_needed_ms: 0,
            spooled: 0,
            len: 0,
            cells: Vec::new(),
            base_ms: 0,
            unreported: 0,
        }
    }

    /// One past the sequence of its last write.
    pub(crate) fn end(&self) -> u64 {
        self.first + self.entries.len() as u64
    }

    /// The space that it takes, including its spooled bodies.
    pub(crate) fn disk_bytes(&self) -> u64 {
        self.len + self.spooled
    }

    /// The entry of a write, which must be in this segment.
    pub(crate) fn entry(&self, sequence: u64) -> &WriteEntry {
        &self.entries[(sequence - self.first) as usize]
    }

    pub(super) fn entry_mut(&mut self, sequence: u64) -> &mut WriteEntry {
        &mut self.entries[(sequence - self.first) as usize]
    }

    /// Adds a write that is pending for `needed` nodes.
    pub(crate) fn append(&mut self, append: &Append, offset: u32, needed: u16, at_ms: u64) {
        if self.entries.is_empty() {
            self.base_ms = append.received_ms;
            self.begun_ms = at_ms;
        }

        let after_base = i128::from(append.received_ms) - i128::from(self.base_ms);
        let received_offset_ms = after_base.clamp(i32::MIN.into(), i32::MAX.into()) as i32;

        self.entries.push(WriteEntry {
            offset,
            len: append.len,
            received_offset_ms,
            needed,
            delete: append.delete,
            rejected: false,
        });

        self.open += u32::from(needed > 0);
        self.last_needed_ms = at_ms;
        self.spooled += append.spooled_len();
    }

    /// When a write of this segment was received_offset_ms.
    pub(crate) fn received_ms(&self, sequence: u64) -> Option<u64> {
        let entry = self.entries.get(sequence.checked_sub(self.first)? as usize)?;
        Some(self.base_ms.saturating_add_signed(entry.received_offset_ms.into()))
    }

    /// A write's progress on a node.
    pub(crate) fn progress(&self, slot: Slot, sequence: u64) -> Progress {
        let cells = self.cells(slot);
        let cell = cells.get((sequence - self.first) as usize).copied().unwrap_or_default();
        let unreported = if cell.state == DeliveryState::Pending { self.unreported } else { 0 };

        Progress {
            state: cell.state,
            attempts: cell.attempts.saturating_add(unreported),
            failures: cell.failures.into(),
            // An unreported attempt may have been applied.
            first_status: if unreported > 0 { 0 } else { cell.first_status },
            status: cell.status,
            digest: joined(cell.digest),
            evidence: cell.evidence(),
        }
    }

    /// Sets a write's progress on a node.
    pub(crate) fn set(&mut self, slot: Slot, sequence: u64, progress: Progress) {
        let unreported = if progress.state == DeliveryState::Pending { self.unreported } else { 0 };
        let cell = NodeProgress {
            digest: halves(progress.digest),
            fingerprint: halves(progress.evidence.fingerprint),
            flags: progress.evidence.flags(),
            attempts: progress.attempts.saturating_sub(unreported),
            status: progress.status,
            first_status: progress.first_status,
            failures: progress.failures.try_into().unwrap_or(u16::MAX),
            state: progress.state,
        };

        let index = (sequence - self.first) as usize;
        let cells = self.cells_mut(slot);
        if cells.len() <= index {
            cells.resize(index + 1, NodeProgress::default());
        }
        cells[index] = cell;
    }

    fn cells_mut(&mut self, slot: Slot) -> &mut Vec<NodeProgress> {
        let position = self.cells.iter().position(|(known, _)| *known == slot).unwrap_or_else(|| {
            self.cells.push((slot, Vec::new()));
            self.cells.len() - 1
        });
        &mut self.cells[position].1
    }

    /// A node's progress per write, up to the last one that it touched.
    pub(crate) fn cells(&self, slot: Slot) -> &[NodeProgress] {
        self.cells.iter().find(|(known, _)| *known == slot).map_or(&[], |(_, cells)| cells)
    }

    /// Number of attempts at each pending write that a crash may have interrupted.
    pub(crate) fn unreported(&self) -> u32 {
        self.unreported
    }

    /// Counts one more attempt for every pending write: one may have been in flight.
    pub(crate) fn add_unreported_attempt(&mut self) {
        self.unreported += 1;
    }
}
