//! Manages the node list, and runs each node's delivery and health check tasks.
//!
//! Changes are made one at a time, under a lock that no request ever takes: requests read a table
//! that is swapped as a whole.

mod absent;
pub mod addresses;
pub mod clone;
pub mod clone_command;
mod configured;
pub mod drain;
mod identity;
mod idle;
pub mod jobs;
pub mod log_pressure;
mod missing;
mod names;
mod pause;
pub mod plan;
mod steps;
pub(crate) mod storage;
pub mod store;
mod task_set;
pub mod twins;
pub mod watchers;
pub mod wrappers;

use std::collections::HashSet;
use std::sync::Arc;
use std::sync::atomic::Ordering::SeqCst;
use std::time::{Duration, Instant};

use arc_swap::ArcSwap;
use common::node::{Node, NodeId};
use futures_util::future::join_all;
use replication::{Delivery, Event};
use tokio::sync::Mutex;
use update_log::LogError;

use addresses::AddressError;
use clone::{CloneError, CloneNotes};
pub use configured::LoadError;
use drain::DrainingNode;
use log_pressure::LogPressure;
use steps::StepContext;
use store::{ListStore, StoredNodes};
use task_set::TaskSet;

use crate::config::Move;
use crate::config::tls::upstream::UpstreamTls;
use crate::sequencer::Sequencer;
use crate::state::Shared;
use crate::state::worker::Spawner;
use crate::upstream::state::NodeState;
use crate::upstream::table::{NodeEntry, NodeTable};

/// Deliveries in flight get this long at shutdown, even if clients have used up `--drain-timeout`.
const DELIVERY_DRAIN_TIMEOUT: Duration = Duration::from_secs(2);
/// How long to wait for the nodes' positions in the log.
const PLACING_TIMEOUT: Duration = Duration::from_secs(5);
/// How long a start waits for the first health checks.
const FIRST_CHECK_TIMEOUT: Duration = Duration::from_secs(1);

/// The nodes and the tasks that serve them.
pub struct Nodes {
    /// The state that all threads share. Only this module changes the table of nodes.
    pub shared: Arc<Shared>,
    /// The log.
    pub sequencer: Arc<Sequencer>,
    /// How full the log is.
    pub pressure: LogPressure,
    /// Whether writes are paused.
    pub pause: pause::Pause,
    /// What the wrapped nodes wait for.
    pub wrappers: wrappers::Wrappers,
    editor: Mutex<Editor>,
    upstream_tls: ArcSwap<UpstreamTls>,
    /// The progress of clones, and why the last ones failed.
    notes: CloneNotes,
    epoch: Instant,
}

struct Editor {
    tasks: TaskSet,
    stored: StoredNodes,
    /// Whether a list of nodes has ever been stored.
    has_list: bool,
    store: ListStore,
    /// The leaving nodes that an error has named, because their queues have the last copy of a write.
    kept_for_writes: HashSet<NodeId>,
}

impl Editor {
    /// Stores the nodes durably.
    async fn publish(&mut self, stored: StoredNodes) -> std::io::Result<()> {
        if let Err(error) = self.store.write(&stored).await {
            // The new list may have been written before the error.
            let _ = self.store.write(&self.stored).await;
            return Err(error);
        }
        (self.stored, self.has_list) = (stored, true);
        Ok(())
    }

    /// Stores that the log has made the renames. A named node may move to one of the old addresses, and a load must not
    /// rename that node too.
    async fn finish_renames(&mut self) {
        if self.stored.renamed.is_empty() {
            return;
        }

        let stored = StoredNodes { renamed: Vec::new(), ..self.stored.clone() };
        if let Err(error) = self.publish(stored).await {
            tracing::warn!(%error, "cannot store that the nodes are renamed, retrying at the next change");
        }
    }
}

/// A change to the node list.
#[derive(Debug, Clone, Default)]
pub struct NodeChange {
    /// All nodes afterwards, in order.
    pub nodes: Vec<Node>,
    /// Old and new address of nodes that keep their queue.
    pub renamed: Vec<(NodeId, NodeId)>,
    /// Whether the pending writes of removed or deactivated nodes may be dropped.
    pub discard: bool,
    /// Whether the change ends a drain. Nobody has given the writes up then, so each must survive elsewhere.
    pub ends_drain: bool,
    /// Nodes whose drain ends because they were resumed.
    pub undrained: Vec<NodeId>,
    /// Whether the data of clones has been copied completely, so that their targets may become active.
    pub filled: bool,
    /// Nodes to remove once they have their pending writes.
    pub leaving: Vec<DrainingNode>,
    /// All missing nodes afterwards. Only a configuration sets this.
    pub missing: Option<Vec<Node>>,
}

/// Why a change was not made.
#[derive(Debug, thiserror::Error)]
pub enum ChangeError<E> {
    /// The change itself is invalid.
    #[error("{0}")]
    Refused(E),
    /// The change would remove or deactivate nodes that have pending writes. Nothing was changed.
    #[error("nodes that would be removed or deactivated have pending writes")]
    WouldDiscard(Vec<(NodeId, u64)>),
    /// A clone to one of the nodes prevents the change.
    #[error(transparent)]
    Clone(#[from] CloneError),
    /// The change would lose or bypass what the log knows of a node.
    #[error(transparent)]
    Address(#[from] AddressError),
    /// The log refused a step of the change.
    #[error(transparent)]
    Log(#[from] LogError),

    /// The change could not be stored, so it was not made.
    #[error("cannot write the nodes to the data directory: {0}")]
    Store(std::io::Error),
}

/// Why a job that needs a pause in the deliveries to a node did not run.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum IdleError {
    /// Nothing is sent to this node.
    #[error("the node is not active")]
    Inactive,
    /// The deliveries to the node ended while the job ran, or repeatedly before it
    /// began.
    #[error("the deliveries to the node were interrupted")]
    Interrupted,
}

/// What a change did.
#[derive(Debug, Clone, Default)]
pub struct ChangeSummary {
    /// Number of writes that were dropped with the queues of removed or deactivated nodes.
    pub discarded: u64,
}

impl Nodes {
    /// Starts without nodes: [`load`](Self::load) adds them.
    pub fn new(
        sequencer: Arc<Sequencer>,
        store: ListStore,
        stored: Option<StoredNodes>,
        spawner: Spawner,
        upstream_tls: Arc<UpstreamTls>,
    ) -> Self {
        let (has_list, stored) = (stored.is_some(), stored.unwrap_or_default());
        let pause = pause::Pause::new(stored.is_paused);
        let editor = Editor {
            tasks: TaskSet::new(sequencer.clone(), spawner),
            stored,
            has_list,
            store,
            kept_for_writes: HashSet::new(),
        };
        Self {
            shared: sequencer.shared.clone(),
            sequencer,
            pressure: LogPressure::default(),
            pause,
            wrappers: wrappers::Wrappers::default(),
            editor: Mutex::new(editor),
            upstream_tls: ArcSwap::new(upstream_tls),
            notes: CloneNotes::default(),
            epoch: Instant::now(),
        }
    }

    /// Replaces the upstream TLS settings for new connections.
    pub async fn set_upstream_tls(&self, upstream_tls: Arc<UpstreamTls>) {
        let _editor = self.editor.lock().await;
        self.upstream_tls.store(upstream_tls.clone());
        let table = self.shared.table.load();
        table.entries().iter().for_each(|entry| entry.node_state.set_tls(&upstream_tls, &entry.node));
        self.publish_permits(&table);
        self.sequencer.nodes_changed();
    }

    /// Makes the change that `plan` derives from the current nodes. The change is stored and in use when this
    /// returns.
    ///
    /// # Errors
    /// [`ChangeError`]; nothing was changed, except for nodes whose queues had already been removed.
    pub async fn change<E>(
        &self,
        plan: impl FnOnce(&[Node]) -> Result<NodeChange, E>,
    ) -> Result<ChangeSummary, ChangeError<E>> {
        let mut editor = self.editor.lock().await;
        let change = plan(&self.shared.table.load().nodes()).map_err(ChangeError::Refused)?;
        self.check_no_table_is_replaced(&change.renamed)?;

        let moved = self.follow_names(&mut editor, &change.nodes, &change.renamed).await?;
        let configured = editor.stored.configured.clone();
        let applied = self.apply(&mut editor, change, configured).await;
        if applied.is_err() {
            self.undo_moves(&mut editor, &moved).await;
        }
        applied
    }

    /// Applies a change. The file is written before the log changes, so that a full disk prevents the whole
    /// change. If the proxy crashes in between, the next [`load`](Self::load) finishes the change in the log.
    async fn apply<E>(
        &self,
        editor: &mut Editor,
        change: NodeChange,
        configured: Vec<Node>,
    ) -> Result<ChangeSummary, ChangeError<E>> {
        let steps = plan::steps(&self.sequencer.log.nodes(), &self.sequencer.log.absent_nodes(), &change);
        let renamed = plan::renames(&steps);
        self.check_filled(&steps, &change)?;
        let waiting: Vec<(NodeId, u64)> = plan::leaving(&steps)
            .filter_map(|id| Some((id.clone(), self.sequencer.log.queue(id)?.pending)))
            .filter(|(_, pending)| *pending > 0)
            .collect();
        if !waiting.is_empty() && !change.discard {
            return Err(ChangeError::WouldDiscard(waiting));
        }
        self.check_twins(editor, &steps, &change).await?;
        self.stop_awaiting_inactive(&change).await?;

        let before = editor.stored.clone();
        let context = StepContext {
            before: before.nodes.clone(),
            keepers: self.keepers(editor),
            is_first_list: self.is_log_unused(),
        };
        let nodes = change.nodes.clone();
        let draining = drain::after(&editor.stored.draining, &change);
        let missing = missing::after(&editor.stored, &change);
        let stored = StoredNodes {
            configured,
            nodes,
            renamed: renamed.clone(),
            draining,
            missing,
            is_paused: before.is_paused,
        };
        editor.publish(stored).await.map_err(ChangeError::Store)?;
        let mut changed = ChangeSummary::default();
        for (done, step) in steps.iter().enumerate() {
            self.abandon_attempts(editor, step, &change).await;
            match self.apply_step(step, &change, &context).await {
                Ok(discarded) => changed.discarded += discarded,
                Err(error) => {
                    self.roll_back(editor, before, &change.nodes, &steps[..done]).await;
                    return Err(error);
                }
            }
        }
        self.record_names(&change.nodes).await;
        self.remove_replaced(&renamed);
        self.install(editor, change.nodes, &change.renamed).await;
        // A renamed node may have replaced another one, whose queue its deliverer has read.
        change.renamed.iter().for_each(|(_, new)| editor.tasks.refresh(new));

        plan::leaving(&steps).for_each(|id| self.log_kept_table(id));
        missing::log_new(&before.missing, &editor.stored.missing);
        editor.finish_renames().await;
        self.forget_oldest(editor).await;
        Ok(changed)
    }

    /// Takes the nodes that a rename has replaced out of the table. The renamed nodes would otherwise inherit their
    /// standing and their translations.
    fn remove_replaced(&self, renamed: &[Move]) {
        let replaced: Vec<NodeId> = renamed.iter().map(|(_, new)| new.clone()).collect();
        if let Some(table) = self.shared.table.load().without(&replaced) {
            self.sequencer.driver.set_nodes(&table);
            self.shared.table.store(Arc::new(table));
        }
    }

    /// Replaces the table of nodes, then starts and stops tasks, so that no request goes to a removed node.
    async fn install(&self, editor: &mut Editor, nodes: Vec<Node>, renamed: &[(NodeId, NodeId)]) {
        let node_states = join_all(nodes.iter().map(|node| self.state_for(node))).await;

        let draining = |id: &NodeId| editor.stored.draining.iter().find(|draining| draining.id == *id);
        let some_remain = drain::some_remain(&nodes, &editor.stored.draining);
        let entry = |(node, node_state): (Node, Arc<NodeState>)| {
            let draining = draining(&node.id);
            let last =
                draining.filter(|draining| draining.leaves && some_remain).map(|draining| draining.last);
            let changed = node_state.set_last(last);
            (NodeEntry { node_state, draining: draining.is_some(), node }, changed)
        };
        let (entries, changed): (Vec<NodeEntry>, Vec<bool>) =
            nodes.into_iter().zip(node_states).map(entry).unzip();
        let upstream_tls = self.upstream_tls.load();
        for entry in &entries {
            entry.node_state.set_parked(self.sequencer.log.is_parked(&entry.node.id));
            entry.node_state.set_tls(&upstream_tls, &entry.node);
        }
        let table = Arc::new(NodeTable::new(entries).with_missing(editor.stored.missing.clone()));
        self.publish_permits(&table);
        self.shared.outdated.mark(&table);
        self.sequencer.driver.set_nodes(&table);
        self.shared.table.store(table.clone());
        self.publish_queues();
        editor.tasks.update(&table, renamed);
        let changed = table.entries().iter().zip(changed).filter(|(_, changed)| *changed);
        changed.for_each(|(entry, _)| editor.tasks.refresh(&entry.node.id));
    }

    /// A node that becomes active starts with fresh state, because earlier observations are stale. Its translation
    /// table is loaded before anything can see that state, so no write waits for it.
    async fn state_for(&self, node: &Node) -> Arc<NodeState> {
        if let Some(entry) = self.shared.table.load().get(&node.id)
            && (entry.node.active || !node.active)
        {
            return entry.node_state.clone();
        }

        let node_state = NodeState::new(node.id.clone(), self.epoch);
        let log = self.sequencer.log.clone();
        if !node.active || !log.has_pairs(&node.id) {
            return Arc::new(node_state);
        }

        threads::blocking(move || {
            node_state.dictionary.load(log.pairs(&node_state.id));
            Arc::new(node_state)
        })
        .await
    }

    /// Parks a node that blocks the log: drops its pending writes, and keeps no new ones. Returns the
    /// number of dropped writes.
    ///
    /// # Errors
    /// When the node has no queue, or the log refuses.
    pub async fn park(&self, id: &NodeId) -> Result<u64, LogError> {
        let editor = self.editor.lock().await;
        self.note_skipped_writes(id, true);
        let discarded = self.sequencer.log.park(id).await?;
        self.publish_queues();
        editor.tasks.refresh(id);
        Ok(discarded)
    }

    /// Call before a queue is emptied, so that a crash cannot hide the gap. `skips_later` says that new writes are
    /// dropped too.
    fn note_skipped_writes(&self, id: &NodeId, skips_later: bool) {
        if let Some(queue) = self.sequencer.log.queue(id).filter(|queue| skips_later || queue.pending > 0) {
            self.sequencer
                .driver
                .send(Event::Skipping(Delivery { node: id, sequence: queue.cursor.low().0 }));
        }
    }

    /// Publishes which nodes are parked or being copied.
    pub fn publish_queues(&self) {
        for entry in self.shared.table.load().entries() {
            entry.node_state.set_parked(self.sequencer.log.is_parked(&entry.node.id));
            let held_from = self.sequencer.log.held_from(&entry.node.id);
            entry.node_state.copied_at.store(held_from.map_or(u64::MAX, |first| first.0 - 1), SeqCst);
        }
        self.sequencer.nodes_changed();
    }

    /// Drops the pending writes of a node, which still gets new ones. Returns the number of dropped writes.
    ///
    /// # Errors
    /// When the node has no queue, or the log refuses.
    pub async fn discard(&self, id: &NodeId) -> Result<u64, LogError> {
        let editor = self.editor.lock().await;
        self.note_skipped_writes(id, false);
        let discarded = self.sequencer.log.discard(id).await?;
        self.publish_queues();
        editor.tasks.refresh(id);
        Ok(discarded)
    }

    /// Waits until each node's position in the log is known, so that no read goes to a node that is behind.
    pub async fn placed(&self) {
        let is_placed = |entry: &NodeEntry| !entry.node.active || entry.node_state.has_position();
        let begun = Instant::now();
        // If the log cannot be read, clients are served anyway, and the deliverers retry.
        while !self.shared.table.load().entries().iter().all(is_placed) && begun.elapsed() < PLACING_TIMEOUT {
            tokio::time::sleep(Duration::from_millis(2)).await;
        }
    }

    /// Waits for the first result of a configured health check, so that no read goes to a node that is not ready.
    pub async fn checked(&self) {
        if !self.shared.config.load().health.is_configured() && self.upstream_tls.load().keys.is_none() {
            return;
        }

        let table = self.shared.table.load_full();
        let all_checked = async {
            for entry in table.entries().iter().filter(|entry| entry.node.active) {
                let _ = entry.node_state.checks().wait_for(|check| check.number > 0).await;
            }
        };
        let _ = tokio::time::timeout(FIRST_CHECK_TIMEOUT, all_checked).await;
    }

    /// The time for deliveries in flight, in a shutdown that began at `began`.
    pub fn time_to_stop(&self, began: Instant) -> Duration {
        self.shared.config.load().drain_timeout.saturating_sub(began.elapsed()).max(DELIVERY_DRAIN_TIMEOUT)
    }

    /// Stops all deliveries. False if an attempt does not end in time. The log must then stay unclosed, so that the
    /// next start finds that write in doubt.
    pub async fn stop_within(&self, limit: Duration) -> bool {
        let stop = async { self.editor.lock().await.tasks.stop().await };
        let is_in_time = tokio::time::timeout(limit, stop).await.is_ok();
        self.sequencer.driver.send(Event::Paused(true));
        if !is_in_time {
            tracing::warn!(
                "deliveries were still in flight, so their nodes will be in doubt at the next start: a longer --drain-timeout avoids that"
            );
        }
        is_in_time
    }

    /// Closes the log, once the deliveries have stopped.
    pub async fn close_log(&self) {
        if let Err(error) = self.sequencer.log.close().await {
            tracing::error!(%error, "the update log was not closed cleanly; nothing is lost");
        }
    }
}
