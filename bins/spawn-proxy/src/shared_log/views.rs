//! At the leader: makes the view for each commit.

use std::sync::Arc;
use std::sync::atomic::Ordering::SeqCst;
use std::time::Duration;

use crate::leader_client::view::{NodeView, Position, View, WriteSettings};
use crate::sequencer::Sequencer;
use crate::upstream::state::NodeState;
use crate::upstream::table::NodeEntry;

/// Lag is rounded down to this, since every change of the view costs a commit.
const LAG_STEP_MS: u64 = 250;
/// A node that has more is out of sync anyway, as a rule.
const MAX_DEAD_LETTERS: usize = 256;

/// The view now. Deliveries go on meanwhile, so the order matters: each figure may only be newer than those that
/// are measured against it.
pub(super) fn of(sequencer: &Sequencer) -> View {
    let (table, floor) = (sequencer.shared.table.load(), &sequencer.shared.floor);
    // The leader sees no reads, so it has to name the node that may show a write in flight before any does.
    let serving =
        table.by_priority().iter().map(|at| &table.entries()[*at]).filter(|entry| entry.serves_clients());
    let mut candidates =
        floor.showing().into_iter().chain(serving.map(|entry| entry.node_state.role.clone()));
    candidates
        .find(|role| role.sent.load(SeqCst) > floor.sequence())
        .inspect(|role| _ = floor.may_show(role));
    let place = |role| table.entries().iter().position(|entry| Arc::ptr_eq(&entry.node_state.role, &role));
    let mut view = View {
        showing: floor.shown_by().and_then(|(shown, role)| Some((shown, place(role)?))),
        answers: floor.answers(),
        nodes: table.entries().iter().map(|entry| node(sequencer, entry)).collect(),
        missing: table.missing().iter().map(NodeView::from).collect(),
        floor: floor.sequence(),
        tail: sequencer.tail().0,
        release: Some(daemon::release::own()),
        settings: Some(WriteSettings::of(&sequencer.shared.config.load())),
        probed: sequencer.driver.inspect(|group| group.probed_targets().map(View::hash).collect()),
        ..View::default()
    };
    view.set_usage(sequencer.log.usage());
    view
}

pub(super) fn position(node_state: &NodeState) -> Position {
    Position {
        applied_before: node_state.applied_before(),
        has_answers: node_state.role.has_answers.load(SeqCst),
    }
}

fn node(sequencer: &Sequencer, NodeEntry { node, node_state, draining }: &NodeEntry) -> NodeView {
    let rounded = |lag: Duration| match u64::try_from(lag.as_millis()).unwrap_or(u64::MAX) {
        0 => 0,
        lag => (lag - lag % LAG_STEP_MS).max(1),
    };
    NodeView {
        draining: *draining,
        parked: node_state.is_parked(),
        permit: node_state.wrapper.permit().as_deref().cloned(),
        resting: node_state.wrapper.is_resting(),
        down: !node_state.is_healthy(),
        position: position(node_state),
        pairs: node_state.dictionary.version(),
        standing: node_state.role.access(),
        primary: node_state.role.is_primary(),
        unchecked: node_state.role.is_unchecked(),
        sent: node_state.role.sent.load(SeqCst),
        lag_ms: node_state.has_position().then(|| rounded(node_state.lag())),
        dead_letters: node_state.newest_missing(MAX_DEAD_LETTERS),
        generation: node_state.generation(),
        waiting: node_state.is_waiting(),
        limited_by_order: node_state.is_limited_by_order(),
        queue: sequencer
            .log
            .queue(&node.id)
            .map(|queue| (queue.pending, queue.deletes, queue.bytes, queue.oldest_ms)),
        writes: node_state.write_counts().map(|count| count.load(SeqCst)),
        ..NodeView::from(node)
    }
}
