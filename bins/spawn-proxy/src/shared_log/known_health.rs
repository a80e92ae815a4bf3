//! Lets a new leader start from the health checks that its proxy has been running as a follower.
//!
//! The leader checks the nodes itself, but its first check of a silent node takes a whole `health-check.timeout`. If
//! that node is the primary, writes would wait for this check after they have waited for the takeover.

use std::sync::Arc;

use crate::sequencer::Sequencer;
use crate::state::Shared;
use crate::upstream::state::NodeState;

/// Takes a node out at the `leader` if the `follower` finds it down before the leader's first check has ended.
pub(super) fn adopt(leader: &Arc<Sequencer>, follower: &Arc<Shared>) {
    let followed = follower.table.load();
    for entry in leader.shared.table.load().entries().iter().filter(|entry| entry.node.active) {
        if let Some(known) = followed.get(&entry.node.id) {
            let at_leader = entry.node_state.clone();
            let at_follower = known.node_state.clone();
            tokio::spawn(until_first_check(leader.clone(), follower.clone(), at_leader, at_follower));
        }
    }
}

async fn until_first_check(
    leader: Arc<Sequencer>,
    follower: Arc<Shared>,
    at_leader: Arc<NodeState>,
    at_follower: Arc<NodeState>,
) {
    let mut leader_checks = at_leader.checks();
    let mut follower_checks = at_follower.checks();
    let is_down = tokio::select! {
        biased;
        _ = leader_checks.wait_for(|check| check.number > 0) => false,
        _ = follower_checks.wait_for(|_| !at_follower.is_usable() && reaches_any_node(&follower)) => true,
    };

    if is_down {
        at_leader.unreachable();
        leader.nodes_changed();
    }
}

/// A proxy that reaches no node may have been cut off itself, which says nothing about the nodes.
fn reaches_any_node(follower: &Shared) -> bool {
    follower.table.load().entries().iter().any(|entry| entry.node.active && entry.node_state.is_usable())
}
