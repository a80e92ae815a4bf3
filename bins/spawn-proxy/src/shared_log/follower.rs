//! Makes the table of nodes and the floor that reads use follow the leader's view. Health is this proxy's own.

use std::collections::HashMap;
use std::sync::atomic::Ordering::SeqCst;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use bytes::Bytes;
use common::node::{Node, NodeId};
use replication::{Access, Assignment};
use tokio::sync::{Notify, watch};

use crate::config::tls::upstream::UpstreamTls;
use crate::frontend::Frontend;
use crate::health;
use crate::leader_client::LeaderClient;
use crate::leader_client::view::{NodeView, Position, View, WriteSettings};
use crate::state::Shared;
use crate::state::worker::Spawner;
use crate::upstream::dictionary::Version;
use crate::upstream::state::NodeState;
use crate::upstream::table::{NodeEntry, NodeTable};

pub(super) struct Follower {
    pub(super) shared: Arc<Shared>,
    frontend: Arc<Frontend>,
    pub(super) peers: Arc<LeaderClient>,
    /// Notified while a node's table of values is behind the view.
    pub(super) lacks_pairs: Notify,
    spawner: Spawner,
    epoch: Instant,
    state: Mutex<State>,
}

pub(super) struct State {
    encoded: Bytes,
    upstream_tls: watch::Receiver<Arc<UpstreamTls>>,
    pub(super) active: HashMap<NodeId, ActiveNode>,
}

/// What this proxy keeps for an active node.
pub(super) struct ActiveNode {
    pub(super) node_state: Arc<NodeState>,
    /// Its absences that the leader knows of.
    pub(super) reported_absences: u64,
    /// The version of its table of values here, and the term and position for which that is enough.
    pub(super) pairs: (Version, u64, Position),
    /// While the leader cannot reach it: the number of the last check here from before that was known.
    down_after_check: Option<u64>,
    generation: u64,
    stop_checks: watch::Sender<bool>,
}

impl ActiveNode {
    /// Whether this proxy reaches it. If the leader does not, only a later check proves that.
    pub(super) fn is_reached(&self) -> bool {
        self.node_state.is_healthy()
            && self.down_after_check.is_none_or(|number| self.node_state.checks().borrow().number > number)
    }
}

impl Drop for ActiveNode {
    fn drop(&mut self) {
        self.stop_checks.send_replace(true);
    }
}

impl Follower {
    pub(super) fn new(
        frontend: Arc<Frontend>,
        peers: Arc<LeaderClient>,
        spawner: Spawner,
        upstream_tls: watch::Receiver<Arc<UpstreamTls>>,
    ) -> Self {
        let state = Mutex::new(State { encoded: Bytes::new(), upstream_tls, active: HashMap::new() });
        // Early enough for the lag of a node that was away long before this proxy started.
        let mut earlier =
            (0..32).rev().filter_map(|power| Instant::now().checked_sub(Duration::from_secs(1 << power)));
        Self {
            shared: frontend.shared.clone(),
            frontend,
            peers,
            lacks_pairs: Notify::new(),
            spawner,
            epoch: earlier.next().unwrap_or_else(Instant::now),
            state,
        }
    }

    pub(super) fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Takes the view as it is stored.
    pub(super) fn follow(&self, encoded: &Bytes) {
        let mut state = self.lock();
        if state.encoded == encoded && !state.upstream_tls.has_changed().unwrap_or(false) {
            return;
        }
        state.encoded = encoded.clone();
        let Ok(view) = serde_json::from_slice::<View>(encoded) else { return };
        let (term, lost, settings) = (view.term, view.lost, view.settings);
        let before = self.peers.view.swap(Arc::new(view));
        if before.term != term {
            self.peers.lost.fetch_add(lost, SeqCst);
        }
        let own = WriteSettings::of(&self.shared.config.load());
        // No refusal, because a change of settings has to begin at some proxy.
        if let Some(theirs) = settings.filter(|theirs| *theirs != own && settings != before.settings) {
            tracing::error!(
                %own, leader = %theirs,
                "this proxy has other settings than the leader, so the nodes may diverge after a takeover: \
                 give all proxies the same settings"
            );
        }
        self.apply(&mut state);
    }

    /// Applies the last view, also after a change of [`ActiveNode`].
    pub(super) fn apply(&self, state: &mut State) {
        let view = self.peers.view.load();
        let new_table = self.new_table(state, &view);
        for (id, own) in &mut state.active {
            view.node(id).into_iter().for_each(|node| self.apply_to(own, node, view.term));
        }
        let showing = view.showing.and_then(|(shown, at)| {
            let own = state
                .active
                .values()
                .find(|own| view.nodes.get(at).is_some_and(|node| node.id == own.node_state.id.as_str()));
            Some((shown, own?.node_state.role.clone()))
        });
        self.shared.floor.follow(view.floor, view.answers, showing);
        // Last, so that no request sees a node without its role.
        new_table.into_iter().for_each(|table| self.shared.table.store(Arc::new(table)));
        self.shared.signals.progressed();
    }

    /// `None` if the list of nodes is the same.
    fn new_table(&self, state: &mut State, view: &View) -> Option<NodeTable> {
        let (before, tls) = (self.shared.table.load(), state.upstream_tls.borrow_and_update());
        let nodes = || view.nodes.iter().filter_map(|node| Some((node.node()?, node.draining)));
        let missing: Vec<Node> = view.missing.iter().filter_map(NodeView::node).collect();
        if !tls.has_changed()
            && missing == before.missing()
            && nodes().eq(before.entries().iter().map(|entry| (entry.node.clone(), entry.draining)))
        {
            return None;
        }
        // Under another name, an address may be that of another node, with other values and another position.
        let is_same = |node: &Node| before.get(&node.id).is_some_and(|entry| entry.node.name == node.name);
        let stays = |id: &NodeId| view.node(id).and_then(NodeView::node).filter(is_same);
        state.active.retain(|id, _| stays(id).is_some_and(|node| node.active));
        let mut entries = Vec::new();
        for (node, draining) in nodes() {
            let known = state.active.get(&node.id).map(|own| own.node_state.clone());
            let node_state = known.unwrap_or_else(|| Arc::new(NodeState::new(node.id.clone(), self.epoch)));
            node_state.set_tls(&tls, &node);
            if node.active {
                state
                    .active
                    .entry(node.id.clone())
                    .or_insert_with(|| self.begin_checks(&node_state, entries.len()));
            }
            entries.push(NodeEntry { node, node_state, draining });
        }
        let table = NodeTable::new(entries).with_missing(missing);
        self.shared.outdated.mark(&table);
        Some(table)
    }

    fn begin_checks(&self, node_state: &Arc<NodeState>, thread: usize) -> ActiveNode {
        let ((stop_checks, stopped), own) = (watch::channel(false), node_state.clone());
        let frontend = self.frontend.clone();
        self.spawner.run_on(thread, move |worker| {
            drop(tokio::task::spawn_local(health::check::watch(worker, own, stopped, move || {
                frontend.nodes_changed()
            })))
        });
        ActiveNode {
            node_state: node_state.clone(),
            reported_absences: 0,
            pairs: Default::default(),
            down_after_check: None,
            generation: 0,
            stop_checks,
        }
    }

    fn apply_to(&self, own: &mut ActiveNode, node: &NodeView, term: u64) {
        let (node_state, (version, covered_term, covered)) = (&own.node_state, own.pairs);
        // The node has ids that this proxy cannot translate yet, so here it has not got that far.
        let position = match version.includes(node.pairs) {
            true => {
                own.pairs = (version, term, node.position);
                node.position
            }
            false => {
                self.lacks_pairs.notify_one();
                if covered_term == term { covered } else { Position::default() }
            }
        };
        let lacks_table = version.is_empty() && !node.pairs.is_empty() && position.applied_before == 0;
        let access =
            if lacks_table && node.standing == Access::Trusted { Access::Unproven } else { node.standing };
        let assignment = Assignment {
            access,
            is_primary: node.primary,
            is_unchecked: node.unchecked,
            absences: self.shared.config.load().takes_out.then_some(own.reported_absences),
        };
        if node_state.role.set(assignment) {
            self.shared.signals.nodes_changed();
        }
        node_state.role.sent.store(node.sent, SeqCst);
        node_state.role.has_answers.store(position.has_answers, SeqCst);
        node_state.set_missing(node.dead_letters.iter().copied());
        if let Some(lag) = node.lag_ms.map(Duration::from_millis) {
            let oldest = (!lag.is_zero()).then(|| Instant::now().checked_sub(lag).unwrap_or(self.epoch));
            node_state.set_position(oldest, position.applied_before);
        }
        if node.down != own.down_after_check.is_some() {
            own.down_after_check = node.down.then(|| node_state.checks().borrow().number);
            node_state.ask_for_check();
        }
        node_state.set_permit(node.permit.clone());
        node_state.wrapper.set_resting(node.resting);
        node_state.set_parked(node.parked);
        node_state.set_waiting(node.waiting);
        node_state.set_limited_by_order(node.limited_by_order);
        if std::mem::replace(&mut own.generation, node.generation) != node.generation {
            node_state.refresh();
        }
        if self.peers.leads.load(SeqCst) {
            node_state
                .write_counts()
                .into_iter()
                .zip(node.writes)
                .for_each(|(count, now)| count.store(now, SeqCst));
        }
    }
}
