//! Runs the effects of the state machine that take time, and reports their results to it.

use std::convert::Infallible;
use std::rc::Rc;
use std::sync::Arc;

use common::node::NodeId;
use replication::{Event, Probe, ProbeKind};
use tokio::task::spawn_local;
use tokio::time::{Instant, sleep_until};

use super::Nodes;
use crate::sequencer::driver::{Job, probes};
use crate::state::worker::Worker;
use crate::upstream::state::NodeState;

/// Runs as long as its worker.
pub async fn run(worker: Rc<Worker>, nodes: Arc<Nodes>) {
    let (driver, mut wake_at) = (&nodes.sequencer.driver, None);
    let Some(mut jobs) = driver.take_jobs() else { return };
    // One sync does for all jobs that were queued when it began, so a slow disk cannot let the queue grow.
    let mut synced_jobs: usize = 0;
    loop {
        tokio::select! {
            () = sleep_until(wake_at.unwrap_or_else(Instant::now)), if wake_at.is_some() => {
                wake_at = None;
                driver.send(Event::Tick);
            }
            job = jobs.recv() => {
                let is_synced = synced_jobs > 0;
                synced_jobs = synced_jobs.saturating_sub(1);

                match job {
                    Some(Job::WakeAt(time)) => wake_at = time,
                    Some(Job::Probe(node_state, round, probes)) => drop(spawn_local(probe(worker.clone(), nodes.clone(), node_state, round, probes))),
                    Some(Job::Heal(from, to)) => drop(spawn_local(heal(nodes.clone(), from, to))),
                    Some(Job::Sync) if is_synced => {}
                    Some(Job::Sync) => {
                        synced_jobs = jobs.len();
                        // The log reports a disk that fails, and keeps the records for its next write.
                        drop(driver.log.sync_records().await);
                    }
                    None => return,
                }
            }
        }
    }
}

async fn probe(
    worker: Rc<Worker>,
    nodes: Arc<Nodes>,
    node_state: Arc<NodeState>,
    round: u64,
    probes: Vec<Probe>,
) {
    let config = worker.config();
    let mut responses = probes::ask_all(&worker.pool, &config, &node_state, &probes).await;

    // In the middle of a migration, the state pages differ for good reason.
    if nodes.pause.is_on() {
        let state_pages =
            probes.iter().zip(&mut responses).filter(|(probe, _)| probe.kind == ProbeKind::State);
        state_pages.for_each(|(_, response)| *response = None);
    }

    nodes.sequencer.driver.send_from(
        &node_state,
        Event::Probed { node: &node_state.id, round, responses },
        drop,
    );
}

async fn heal(nodes: Arc<Nodes>, from: NodeId, to: NodeId) {
    nodes.pause.until_off().await;

    // The rules for wrappers try a refill again that has failed.
    if nodes.is_wrapped(&to) {
        nodes.heal_by_refill(from, to).await;
        nodes.sequencer.driver.send(Event::Healed { has_failed: false });
        return;
    }

    let mut changes = nodes.shared.signals.watch_nodes();
    // An operator may have removed the node since its last clone failed.
    let is_active = || nodes.shared.table.load().get(&to).map(|entry| entry.node.active);
    if is_active().is_some()
        && let Err(error) = nodes.begin_clone::<Infallible>(&from, &to).await
    {
        tracing::error!(node = %to, %error, "healing cannot begin the clone");
    }
    while nodes.clone_to(&to).is_some() && changes.changed().await.is_ok() {}
    nodes.sequencer.driver.send(Event::Healed { has_failed: is_active() == Some(false) });
}
