//! Reads every node's progress for a range of writes.

use std::collections::BTreeMap;

use common::node::NodeId;

use super::cells;
use super::shared::Inner;
use crate::LogError;

/// Every node's progress for a range of writes.
pub(super) struct ProgressRows {
    pub(super) first: u64,
    pub(super) entries: Vec<u8>,
    pub(super) nodes: Vec<NodeRow>,
    pub(super) errors: BTreeMap<String, String>,
}

/// One node's progress for the range.
pub(super) struct NodeRow {
    pub(super) slot: String,
    pub(super) node: NodeId,
    since: u64,
    until: u64,
    interruptions: Vec<u64>,
    cells: Vec<u8>,
    /// Dead letters being retried, with their attempts.
    again: BTreeMap<u64, u32>,
}

impl NodeRow {
    fn progress(&self, sequence: u64, index: usize) -> crate::Progress {
        let progress =
            cells::cell(&self.cells, index, cells::interruptions_since(sequence, &self.interruptions));
        match self.again.get(&sequence) {
            Some(attempts) => {
                crate::Progress { state: crate::DeliveryState::Pending, attempts: *attempts, ..progress }
            }
            None => progress,
        }
    }
}

impl ProgressRows {
    /// A write's progress on each node that it was for.
    pub(super) fn of(&self, sequence: u64) -> Vec<(NodeId, crate::Progress)> {
        self.rows(sequence).map(|(row, progress)| (row.node.clone(), progress)).collect()
    }

    /// The same, with the rows.
    pub(super) fn rows(&self, sequence: u64) -> impl Iterator<Item = (&NodeRow, crate::Progress)> {
        let index = sequence.checked_sub(self.first).map_or(usize::MAX >> 8, |index| index as usize);
        let for_it = move |row: &&NodeRow| row.since <= sequence && sequence < row.until;
        self.nodes.iter().filter(for_it).map(move |row| (row, row.progress(sequence, index)))
    }
}

type RowReply = (String, String, u64, u64, String, Vec<u8>, Vec<u64>);
type StatusReply = (u64, Vec<u8>, Vec<RowReply>, Vec<String>);

/// Reads the progress for the writes from `first` to `last`, which must be in one chunk.
pub(super) async fn cells_of(inner: &Inner, first: u64, last: u64) -> Result<ProgressRows, LogError> {
    let mut call = inner.scripts.status.prepare_invoke();
    call.key(inner.options.key("meta")).arg(first).arg(last);
    let (first, entries, rows, errors): StatusReply = inner.ask(&call).await?;
    let nodes = rows.into_iter().filter_map(|(slot, name, since, until, interruptions, cells, again)| {
        let node = name.parse().ok()?;
        let again = again.chunks_exact(2).map(|pair| (pair[0], pair[1] as u32)).collect();
        Some(NodeRow {
            slot,
            node,
            since,
            until,
            interruptions: cells::parse_interruptions(&interruptions),
            cells,
            again,
        })
    });
    let nodes = nodes.collect();
    let errors = errors.chunks_exact(2).map(|pair| (pair[0].clone(), pair[1].clone())).collect();
    Ok(ProgressRows { first, entries, nodes, errors })
}
