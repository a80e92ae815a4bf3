//! Decodes the fixed-width entries (per write) and cells (per write and node) that the scripts store. Pure.

use crate::{DeliveryState, Progress};

/// Number of writes per Redis string of entries or cells.
pub(super) const CHUNK: u64 = 1024;
/// The length of an entry: a write's metadata.
pub(super) const ENTRY: usize = 23;
/// The length of a cell: a write's progress on one node.
pub(super) const CELL: usize = 21;

/// A write's metadata.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct WriteEntry {
    /// Its size; 0 if the write was lost with the end of the log.
    pub(super) size: u64,
    /// When it was received, in milliseconds since the Unix epoch.
    pub(super) received_ms: u64,
}

fn number(bytes: &[u8]) -> u64 {
    bytes.iter().fold(0, |number, byte| number << 8 | u64::from(*byte))
}

/// The entry at an index.
pub(super) fn entry(bytes: &[u8], index: usize) -> Option<WriteEntry> {
    let bytes = bytes.get(index * ENTRY..(index + 1) * ENTRY)?;
    Some(WriteEntry { size: number(&bytes[..8]), received_ms: number(&bytes[11..17]) })
}

/// The cell at an index; a missing one is untouched. `unreported` attempts may have been made in addition to
/// the stored ones.
pub(super) fn cell(bytes: &[u8], index: usize, unreported: u32) -> Progress {
    let Some(bytes) = bytes.get(index * CELL..(index + 1) * CELL) else {
        return Progress { attempts: unreported, ..Progress::default() };
    };
    let state = match bytes[0] {
        1 => DeliveryState::Delivered,
        2 => DeliveryState::Dead,
        3 => DeliveryState::Discarded,
        4 => DeliveryState::Rejected,
        _ => DeliveryState::Pending,
    };
    let (open, attempts) = (state == DeliveryState::Pending, number(&bytes[1..5]) as u32);
    let mut digest = [0; 8];
    digest.copy_from_slice(&bytes[13..21]);
    Progress {
        evidence: crate::Evidence::default(),
        state,
        attempts: if open { attempts + unreported } else { attempts },
        failures: number(&bytes[5..9]) as u32,
        // An unreported attempt may have been applied.
        first_status: if open && unreported > 0 { 0 } else { number(&bytes[9..11]) as u16 },
        status: number(&bytes[11..13]) as u16,
        digest: u64::from_be_bytes(digest),
    }
}

/// Number of interruptions since a write was appended. Each may have left one attempt at it unreported.
pub(super) fn interruptions_since(sequence: u64, interruptions: &[u64]) -> u32 {
    interruptions.iter().filter(|next| **next > sequence).count() as u32
}

/// Parses a node's interruptions: the log's next sequence at each takeover from a process that had not
/// released the node, each rename of the node, and each restart of Redis.
pub(super) fn parse_interruptions(text: &str) -> Vec<u64> {
    text.split(',').filter_map(|next| next.parse().ok()).collect()
}
