//! The tasks of each active node: one for deliveries, one for health checks.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use common::node::NodeId;
use futures_util::future::join_all;
use tokio::sync::{mpsc, watch};

use crate::health;
use crate::sequencer::Sequencer;
use crate::sequencer::delivery::deliverer::{Deliverer, DeliveryMode, IdleJob};

use crate::state::worker::Spawner;
use crate::upstream::state::NodeState;
use crate::upstream::table::{NodeEntry, NodeTable};

/// The running tasks of all nodes.
pub(super) struct TaskSet {
    sequencer: Arc<Sequencer>,
    spawner: Spawner,
    tasks: HashMap<NodeId, NodeTasks>,
    /// Deliverers that are stopping, with attempts that may still be in flight.
    ending: HashMap<NodeId, watch::Sender<DeliveryMode>>,
    next_thread: usize,
}

/// Maximum number of jobs that wait for one deliverer.
const MAX_QUEUED_JOBS: usize = 16;

struct NodeTasks {
    mode: watch::Sender<DeliveryMode>,
    jobs: mpsc::Sender<IdleJob>,
    stop_checks: watch::Sender<bool>,
    node_state: Arc<NodeState>,
}

impl TaskSet {
    pub(super) fn new(sequencer: Arc<Sequencer>, spawner: Spawner) -> Self {
        Self { sequencer, spawner, tasks: HashMap::new(), ending: HashMap::new(), next_thread: 0 }
    }

    /// Starts and stops tasks so that each active node has its own, and sets their modes. Deliveries to a
    /// node that was renamed or activated again begin when the earlier attempts have ended.
    pub(super) fn update(&mut self, table: &NodeTable, renamed: &[(NodeId, NodeId)]) {
        self.ending.retain(|_, mode| !mode.is_closed());
        let stays = |id: &NodeId| table.get(id).is_some_and(|entry| entry.node.active);
        for (id, tasks) in self.tasks.extract_if(|id, _| !stays(id)) {
            tasks.end();
            self.ending.insert(id, tasks.mode);
        }
        for entry in table.entries().iter().filter(|entry| entry.node.active) {
            let mode = mode_for(entry);
            match self.tasks.get(&entry.node.id) {
                Some(tasks) => {
                    tasks.mode.send_if_modified(|now| std::mem::replace(now, mode) != mode);
                }
                None => {
                    let id = &entry.node.id;
                    let old = renamed.iter().find(|(_, new)| new == id).map_or(id, |(old, _)| old);
                    let predecessor = self.ending.remove(old);
                    self.start(entry, predecessor);
                }
            }
        }
    }

    fn start(&mut self, entry: &NodeEntry, predecessor: Option<watch::Sender<DeliveryMode>>) {
        // All deliveries to a node run on one thread. The nodes are spread evenly over the threads.
        let thread = self.next_thread;
        self.next_thread += 1;
        let (stop_checks, stopped) = watch::channel(false);
        let node_state = entry.node_state.clone();
        let sequencer = self.sequencer.clone();
        self.spawner.run_on(thread, move |worker| {
            let announce = move || sequencer.nodes_changed();
            tokio::task::spawn_local(health::check::watch(worker, node_state, stopped, announce));
        });
        let (mode, modes) = watch::channel(mode_for(entry));
        let (jobs, jobs_in) = mpsc::channel(MAX_QUEUED_JOBS);
        let node_state = entry.node_state.clone();
        let sequencer = self.sequencer.clone();
        self.spawner.run_on(thread, move |worker| {
            tokio::task::spawn_local(async move {
                if let Some(predecessor) = predecessor {
                    predecessor.closed().await;
                }
                Deliverer::new(worker, sequencer, node_state, modes, jobs_in).run().await;
            });
        });
        let node_state = entry.node_state.clone();
        self.tasks.insert(entry.node.id.clone(), NodeTasks { mode, jobs, stop_checks, node_state });
    }

    /// The job queue of a node's deliverer; `None` if the node has no deliverer.
    pub(super) fn jobs(&self, id: &NodeId) -> Option<mpsc::Sender<IdleJob>> {
        self.tasks.get(id).map(|tasks| tasks.jobs.clone())
    }

    /// Makes a deliverer read its queue again once the attempts in flight have ended.
    pub(super) fn refresh(&self, id: &NodeId) {
        if let Some(tasks) = self.tasks.get(id) {
            tasks.node_state.refresh();
            tasks.mode.send_modify(|_| {});
        }
    }

    /// Resolves when the attempts to a node that is no longer active have ended.
    pub(super) fn ended(&self, id: &NodeId) -> impl Future<Output = ()> + use<> {
        let mode = self.ending.get(id).cloned();
        async move {
            if let Some(mode) = mode {
                mode.closed().await;
            }
        }
    }

    /// Stops the deliveries to a node without waiting for answers.
    pub(super) async fn abandon(&mut self, id: &NodeId) {
        let current = self.tasks.remove(id).map(|tasks| {
            tasks.end();
            tasks.mode
        });
        for mode in current.into_iter().chain(self.ending.remove(id)) {
            mode.send_replace(DeliveryMode::Abandon);
            mode.closed().await;
        }
    }

    /// Stops the deliveries to these nodes, and waits no longer than `limit` for the responses.
    pub(super) async fn stop_or_abandon(&mut self, ids: &[NodeId], limit: Duration) {
        let stopping = || ids.iter().filter_map(|id| self.tasks.get(id));
        stopping().for_each(NodeTasks::end);
        let _ = tokio::time::timeout(limit, join_all(stopping().map(|tasks| tasks.mode.closed()))).await;

        for id in ids {
            self.abandon(id).await;
        }
    }

    /// Stops all tasks, and waits until the attempts in flight have ended.
    pub(super) async fn stop(&mut self) {
        self.tasks.values().for_each(NodeTasks::end);
        let last =
            self.tasks.drain().map(|(_, tasks)| tasks.mode).chain(self.ending.drain().map(|(_, mode)| mode));
        for mode in last.collect::<Vec<_>>() {
            mode.closed().await;
        }
    }
}

impl NodeTasks {
    fn end(&self) {
        self.mode.send_replace(DeliveryMode::Stop);
        self.stop_checks.send_replace(true);
    }
}

fn mode_for(entry: &NodeEntry) -> DeliveryMode {
    if entry.node.maintenance { DeliveryMode::Pause } else { DeliveryMode::Run }
}
