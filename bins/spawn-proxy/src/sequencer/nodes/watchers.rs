//! Background watchers: the conditions behind `/readyz`, log usage, lag and drains.

use std::sync::Arc;
use std::time::Duration;

use daemon::readiness::{ConditionHandle, Readiness};
use update_log::AppendError;

use crate::sequencer::Sequencer;
use crate::sequencer::nodes::Nodes;
use crate::sequencer::nodes::clone_command::run_clones;
use crate::sequencer::nodes::{jobs, twins};
use crate::state::Shared;
use crate::state::worker::Spawner;
use crate::upstream::table::NodeEntry;

const READINESS_INTERVAL: Duration = Duration::from_secs(1);
const LOG_USAGE_INTERVAL: Duration = Duration::from_millis(100);
const SLOW_FOLLOWER: Duration = Duration::from_secs(10);
const WARNING_INTERVAL: Duration = Duration::from_secs(60);
const TWINS_INTERVAL: Duration = Duration::from_secs(1);
const DRAIN_INTERVAL: Duration = Duration::from_millis(200);

/// Starts all that looks after a log and its nodes.
pub fn start(nodes: &Arc<Nodes>, spawner: &Spawner, max_pending_bytes: u64) {
    tokio::spawn(watch_pressure(nodes.clone(), max_pending_bytes));
    tokio::spawn(finish_drains(nodes.clone()));
    tokio::spawn(run_clones(nodes.clone()));
    tokio::spawn(super::wrappers::keep(nodes.clone()));
    tokio::spawn(watch_lag(nodes.shared.clone()));
    tokio::spawn(watch_twins(nodes.shared.clone()));
    let nodes = nodes.clone();
    spawner.run_on(0, |worker| drop(tokio::task::spawn_local(jobs::run(worker, nodes))));
}

/// Keeps the conditions of `/readyz` current. Without a writable log the proxy is not ready, because another
/// instance may serve clients better. Without a usable node it stays ready, because another instance has the
/// same nodes.
pub async fn keep_ready(sequencer: Arc<Sequencer>, readiness: Readiness) {
    let log = readiness.condition("update-log", true);
    let nodes = readiness.condition("nodes", false);
    loop {
        watch_log(&sequencer, &log).await;
        watch_nodes(&sequencer.shared, &nodes);
        tokio::time::sleep(READINESS_INTERVAL).await;
    }
}

/// Warns of a node that is far behind the primary.
async fn watch_lag(shared: Arc<Shared>) {
    let mut pause = SLOW_FOLLOWER;
    loop {
        tokio::time::sleep(std::mem::replace(&mut pause, SLOW_FOLLOWER)).await;
        let table = shared.table.load();
        let Some(primary) = table.entries().iter().find(|entry| entry.node_state.role.is_primary()) else {
            continue;
        };
        let is_behind = |entry: &&NodeEntry| {
            entry.serves_clients()
                && entry.node_state.lag().saturating_sub(primary.node_state.lag()) > SLOW_FOLLOWER
        };
        if let Some(slow) = table.entries().iter().find(is_behind) {
            pause = WARNING_INTERVAL;
            tracing::warn!(node = %slow.node.id, seconds = slow.node_state.lag().as_secs(),
                "the node is far behind the primary, and a failover would wait for it: --ack quorum or all slows clients to its pace");
        }
    }
}

/// Warns of two names that have come to lead to one server, or that may be virtual hosts of one.
async fn watch_twins(shared: Arc<Shared>) {
    let mut known = Vec::new();
    loop {
        tokio::time::sleep(TWINS_INTERVAL).await;
        let found = twins::listed(&shared);
        for (node, twin) in found.iter().filter(|pair| !known.contains(*pair)) {
            tracing::warn!(%node, %twin, "two nodes have the same IP address and port: unless they are virtual hosts with data of their own, that server gets every write twice, so remove one of them");
        }
        known = found;
    }
}

/// Measures how full the log is.
async fn watch_pressure(nodes: Arc<Nodes>, limit: u64) {
    loop {
        nodes.pressure.note(nodes.sequencer.log.usage().pending_bytes, limit);
        tokio::time::sleep(LOG_USAGE_INTERVAL).await;
    }
}

/// Sets drained nodes to maintenance, or removes them.
async fn finish_drains(nodes: Arc<Nodes>) {
    loop {
        nodes.finish_drains().await;
        nodes.settle_missing().await;
        tokio::time::sleep(DRAIN_INTERVAL).await;
    }
}

/// Watches whether the log can be written. After a failure it probes the disk itself: a proxy that is not
/// ready gets no writes, so nothing else would show that the disk works again.
async fn watch_log(sequencer: &Sequencer, condition: &ConditionHandle) {
    if sequencer.log_health.is_good() {
        condition.set(true, "the last write was stored");
        return;
    }
    match sequencer.log.spool().await.map(drop) {
        Err(AppendError::Log(error)) => condition.set(false, format!("writes cannot be stored: {error}")),
        Ok(()) | Err(_) => {
            sequencer.log_health.note(true);
            condition.set(true, "the disk accepts writes again");
        }
    }
}

/// Says how many nodes are usable.
pub fn watch_nodes(shared: &Shared, condition: &ConditionHandle) {
    let table = shared.table.load();
    let unusable: Vec<&str> = table
        .entries()
        .iter()
        // A last resort serves, but this condition is where operators see that the checks fail.
        .filter(|entry| {
            !entry.is_in_service() || !entry.node_state.is_healthy() || !entry.node_state.role.is_trusted()
        })
        .map(|entry| entry.node.id.as_str())
        .chain(table.unlisted().map(|node| node.id.as_str()))
        .collect();
    match table.entries().len() + table.unlisted().count() {
        0 => condition.set(false, "no node is configured"),
        all if unusable.len() == all => {
            condition.set(false, "no node is active, out of maintenance, healthy and in sync")
        }
        all => {
            let without = if unusable.is_empty() {
                String::new()
            } else {
                format!(", without {}", unusable.join(", "))
            };
            let parked: Vec<&str> = table
                .entries()
                .iter()
                .filter(|e| e.node_state.is_parked())
                .map(|e| e.node.id.as_str())
                .collect();
            let parked = match parked.as_slice() {
                [] => String::new(),
                ids => format!("; parked until a sync or a discard: {}", ids.join(", ")),
            };
            condition.set(true, format!("{} of {all} usable{without}{parked}", all - unusable.len()));
        }
    }
}
