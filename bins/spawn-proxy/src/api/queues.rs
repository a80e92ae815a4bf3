//! The queues as the API lists them, and the order in which nodes and queues are listed.

use std::time::SystemTime;

use common::queue::QueueState;

use super::nodes_json::{QueueView, SyncView};
use super::timestamps::unix_ms;
use crate::state::Shared;
use crate::upstream::table::{NodeEntry, NodeTable};

/// The nodes in the order in which they are listed: as configured, or by priority if reads are routed by
/// priority.
pub(super) fn in_order<'a, L>(shared: &Shared<L>, table: &'a NodeTable) -> Vec<&'a NodeEntry> {
    if shared.config.load().query_mode.by_priority {
        table.by_priority().iter().map(|&place| &table.entries()[place]).collect()
    } else {
        table.entries().iter().collect()
    }
}

/// The queue of each active node.
pub(super) fn queues<L>(shared: &Shared<L>) -> Vec<QueueView> {
    let (table, now_ms) = (shared.table.load(), unix_ms(SystemTime::now()));
    let log = shared.local_driver().map(|driver| &driver.log);
    let clones = log.map(|log| log.clones()).unwrap_or_default();
    let view = |entry: &NodeEntry| {
        let queue = shared.queue(&entry.node.id)?;
        let cloned =
            clones.iter().any(|one| one.to == entry.node.id || one.from.as_ref() == Some(&entry.node.id));
        let state = match cloned {
            true => QueueState::Cloning,
            false => state(
                entry,
                queue.pending,
                log.map_or(entry.node_state.is_parked(), |log| log.is_parked(&entry.node.id)),
            ),
        };
        let mut view = QueueView::new(&entry.node.id, &queue, state, &entry.node_state, now_ms);
        view.sync = SyncView::of(shared, entry);
        Some(view)
    };
    in_order(shared, &table).into_iter().filter_map(view).collect()
}

fn state(entry: &NodeEntry, pending: u64, parked: bool) -> QueueState {
    if parked {
        QueueState::Parked
    } else if entry.node.maintenance {
        QueueState::Maintenance
    } else if entry.node.active && entry.node_state.role.is_out_of_sync() {
        QueueState::OutOfSync
    } else if !entry.node_state.is_usable() || (entry.node_state.is_waiting() && pending > 0) {
        QueueState::Waiting
    } else {
        QueueState::Flowing
    }
}
