//! Background watchers: the conditions behind `/readyz`, log usage, roles, drains, and changes by other proxies.

use std::sync::Arc;
use std::time::{Duration, Instant};

use daemon::readiness::{ConditionHandle, Readiness};
use update_log::AppendError;

use crate::nodes::Nodes;
use crate::shared::Shared;
use crate::upstream::table::NodeEntry;

const READINESS_INTERVAL: Duration = Duration::from_secs(1);
const LOG_USAGE_INTERVAL: Duration = Duration::from_millis(100);
const REVIEW_INTERVAL: Duration = Duration::from_millis(100);
/// A primary that takes longer over a write is checked early.
const SLOW_PRIMARY: Duration = Duration::from_secs(1);
const SLOW_FOLLOWER: Duration = Duration::from_secs(10);
const WARNING_INTERVAL: Duration = Duration::from_secs(60);
const DRAIN_INTERVAL: Duration = Duration::from_millis(200);
/// A change that stays incomplete for this long counts as interrupted.
const INTERRUPTED_CHANGE_INTERVAL: Duration = Duration::from_secs(5);

/// Keeps the conditions of `/readyz` current. Without a writable log the proxy is not ready, because another
/// instance may serve clients better. Without a usable node it stays ready, because another instance has the
/// same nodes.
pub async fn keep_ready(shared: Arc<Shared>, readiness: Readiness) {
    let log = readiness.condition("update-log", true);
    let nodes = readiness.condition("nodes", false);
    loop {
        watch_log(&shared, &log).await;
        watch_nodes(&shared, &nodes);
        tokio::time::sleep(READINESS_INTERVAL).await;
    }
}

/// Applies changes of nodes that other proxies make, and finishes those that were interrupted.
pub async fn follow_peers(nodes: Arc<Nodes>) {
    let Some(shared_log) = &nodes.shared.shared_log else { return };
    let mut changes = shared_log.log.shared();
    // A change may have arrived since the nodes were loaded.
    changes.mark_changed();
    let mut differed = None;
    let mut look = tokio::time::interval(INTERRUPTED_CHANGE_INTERVAL);
    loop {
        tokio::select! {
            changed = changes.changed() => {
                if changed.is_err() {
                    return;
                }
                changes.mark_unchanged();
                nodes.follow_peers().await;
            }
            _ = look.tick(), if shared_log.log.outage().borrow().is_none() => {
                differed = match nodes.finish_interrupted_change(differed).await {
                    Ok(version) => version,
                    Err(error) => {
                        tracing::error!(%error, "cannot finish an interrupted change of nodes, retrying");
                        None
                    }
                };
            }
        }
    }
}

/// Lets the judge decide what no event triggers, and watches over the primary.
pub async fn review_nodes(shared: Arc<Shared>) {
    let Some(judge) = &shared.judge else { return };
    let mut warned_at: Option<Instant> = None;
    loop {
        tokio::time::sleep(REVIEW_INTERVAL).await;
        shared.in_court(|court| court.review());
        judge.recent.allow_more();
        judge.sync().await;
        let table = shared.table.load();
        let Some(primary) = table.entries().iter().find(|entry| entry.live.role.is_primary()) else {
            continue;
        };
        if primary.live.lag() > SLOW_PRIMARY {
            primary.live.ask_for_check();
        }
        let is_behind = |entry: &&NodeEntry| {
            entry.serves_clients() && entry.live.lag().saturating_sub(primary.live.lag()) > SLOW_FOLLOWER
        };
        if let Some(slow) = table.entries().iter().find(is_behind)
            && warned_at.is_none_or(|at| at.elapsed() > WARNING_INTERVAL)
        {
            warned_at = Some(Instant::now());
            tracing::warn!(node = %slow.node.id, seconds = slow.live.lag().as_secs(),
                "the node is far behind the primary, and a fail-over would wait for it: --ack quorum or all slows clients to its pace");
        }
    }
}

/// Measures how full the log is.
pub async fn watch_pressure(nodes: Arc<Nodes>, limit: u64) {
    loop {
        nodes.pressure.note(nodes.shared.log.usage().pending_bytes, limit);
        tokio::time::sleep(LOG_USAGE_INTERVAL).await;
    }
}

/// Sets drained nodes to maintenance, or removes them.
pub async fn finish_drains(nodes: Arc<Nodes>) {
    loop {
        nodes.finish_drains().await;
        tokio::time::sleep(DRAIN_INTERVAL).await;
    }
}

/// Watches whether the log can be written. After a failure it probes the disk itself: a proxy that is not
/// ready gets no writes, so nothing else would show that the disk works again.
async fn watch_log(shared: &Shared, condition: &ConditionHandle) {
    if let Some(shared_log) = &shared.shared_log {
        let lost = match shared.log.usage().lost {
            0 => String::new(),
            lost => format!("; Redis has lost {lost} update(s) that it had acknowledged"),
        };
        // The connection to Redis is checked all the time, even if there are no writes.
        match &*shared_log.log.outage().borrow() {
            Some(what) => condition.set(false, format!("writes cannot be stored: {what}{lost}")),
            None => condition.set(true, format!("Redis accepts writes{lost}")),
        }
        return;
    }
    if shared.log_health.is_good() {
        condition.set(true, "the last write was stored");
        return;
    }
    match shared.log.spool().await.map(drop) {
        Err(AppendError::Log(error)) => condition.set(false, format!("writes cannot be stored: {error}")),
        Ok(()) | Err(_) => {
            shared.log_health.note(true);
            condition.set(true, "the disk accepts writes again");
        }
    }
}

fn watch_nodes(shared: &Shared, condition: &ConditionHandle) {
    let table = shared.table.load();
    let unusable: Vec<&str> = table
        .entries()
        .iter()
        .filter(|entry| !entry.serves_reads() || entry.live.role.is_out_of_sync())
        .map(|entry| entry.node.id.as_str())
        .collect();
    match table.entries().len() {
        0 => condition.set(false, "no node is configured"),
        all if unusable.len() == all => {
            condition.set(false, "no node is active, out of maintenance and healthy")
        }
        all => {
            let without = if unusable.is_empty() {
                String::new()
            } else {
                format!(", without {}", unusable.join(", "))
            };
            let parked: Vec<&str> =
                table.entries().iter().filter(|e| e.live.is_parked()).map(|e| e.node.id.as_str()).collect();
            let parked = match parked.as_slice() {
                [] => String::new(),
                ids => format!("; parked until a sync or a discard: {}", ids.join(", ")),
            };
            condition.set(true, format!("{} of {all} usable{without}{parked}", all - unusable.len()));
        }
    }
}
