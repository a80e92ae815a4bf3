//! The queues as the API lists them, and the order in which nodes and queues are listed.

use std::time::SystemTime;

use common::queue::QueueState;

use super::nodes_json::{QueueView, SyncView};
use super::timestamps::unix_ms;
use crate::leader_client::view::View;
use crate::sequencer::Sequencer;
use crate::state::Shared;
use crate::upstream::table::{NodeEntry, NodeTable};

/// The nodes in the order in which they are listed: as configured, or by priority if reads are routed by
/// priority.
pub(super) fn in_order<'a>(shared: &Shared, table: &'a NodeTable) -> Vec<&'a NodeEntry> {
    if shared.config.load().query_mode.by_priority {
        table.by_priority().iter().map(|&place| &table.entries()[place]).collect()
    } else {
        table.entries().iter().collect()
    }
}

/// The queue of each active node.
pub(super) fn queues(sequencer: &Sequencer) -> Vec<QueueView> {
    let Sequencer { shared, log, driver, .. } = sequencer;
    let now_ms = unix_ms(SystemTime::now());
    let clones = log.clones();

    let view = |entry: &NodeEntry| {
        let id = &entry.node.id;
        let queue = log.queue(id)?;
        let is_cloned = clones.iter().any(|one| one.to == *id || one.from.as_ref() == Some(id));
        let state =
            if is_cloned { QueueState::Cloning } else { state(entry, queue.pending, log.is_parked(id)) };

        let mut view = QueueView::new(id, &queue, state, &entry.node_state, now_ms);
        view.sync = SyncView::of(driver, entry);
        Some(view)
    };
    in_order(shared, &shared.table.load()).into_iter().filter_map(view).collect()
}

/// The queues as the last view of a leader had them. It knows neither clones nor findings.
pub(super) fn last_known_queues(shared: &Shared, last_view: &View) -> Vec<QueueView> {
    let now_ms = unix_ms(SystemTime::now());
    let view = |entry: &NodeEntry| {
        let queue = last_view.node(&entry.node.id)?.queue()?;
        let state = state(entry, queue.pending, entry.node_state.is_parked());
        Some(QueueView::new(&entry.node.id, &queue, state, &entry.node_state, now_ms))
    };
    in_order(shared, &shared.table.load()).into_iter().filter_map(view).collect()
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
