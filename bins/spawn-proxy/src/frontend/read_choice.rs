//! Which nodes may serve one read, and whether its client may get what one of them has answered.

use std::sync::Arc;
use std::sync::atomic::Ordering::SeqCst;
use std::time::Duration;

use common::node::NodeId;
use common::queue::Sequence;
use replication::{Level, Role};
use tokio::time::{Instant, timeout_at};

use super::min_sequence;
use crate::config::{Mode, ReloadableConfig};
use crate::frontend::Frontend;
use crate::leader_client::LeaderClient;
use crate::refusal::Refusal;
use crate::upstream::route::{self, Choices};
use crate::upstream::state::NodeState;
use crate::upstream::table::{NodeEntry, NodeTable};

/// How long an answer is held for a write to be answered, if the read could be repeated at another node instead.
const BRIEFLY: Duration = Duration::from_millis(20);

/// The demands of one read.
pub(super) struct ReadChoice<'a> {
    frontend: &'a Frontend,
    config: &'a ReloadableConfig,
    /// `None` with eventual consistency.
    level: Option<Level>,
    /// The leader's term, within which the numbers of the level count.
    term: u64,
    /// With eventual consistency: whether the leader's view is not to be had.
    pub(super) is_stale: bool,
    min_sequence: Option<Sequence>,
    failed: Vec<NodeId>,
    /// The checked nodes have kept the read waiting for too long.
    takes_unchecked: bool,
    /// Set when the read first has to wait.
    deadline: Option<Instant>,
}

impl<'a> ReadChoice<'a> {
    pub(super) fn new(
        frontend: &'a Frontend,
        config: &'a ReloadableConfig,
        min_sequence: Option<Sequence>,
    ) -> Self {
        let level = config.strong_reads.then(|| frontend.shared.floor.level());
        Self {
            frontend,
            config,
            level,
            term: 0,
            is_stale: false,
            min_sequence,
            failed: Vec::new(),
            takes_unchecked: false,
            deadline: None,
        }
    }

    /// With several proxies: learns what clients have been shown at any of them. Call it before the read.
    ///
    /// # Errors
    /// 503 if there is no leader to say that.
    pub(super) async fn begin_with(&mut self, peers: &LeaderClient) -> Result<(), Refusal> {
        self.catch_up(peers, true).await?;
        self.term = peers.view.load().term;
        self.level = self.level.map(|_| self.frontend.shared.floor.level());
        Ok(())
    }

    /// With several proxies: learns which writes the node may have shown. Call it after the read.
    ///
    /// # Errors
    /// As [`Self::begin_with`].
    pub(super) async fn end_with(&mut self, peers: &LeaderClient) -> Result<(), Refusal> {
        self.catch_up(peers, self.config.writes.ordering_rules.is_one_order()).await
    }

    /// Waits for a view that can be relied on, and for one from after this call if it `needs_new_view`.
    async fn catch_up(&mut self, peers: &LeaderClient, needs_new_view: bool) -> Result<(), Refusal> {
        if self.level.is_none() {
            self.is_stale |= !peers.is_current();
            return Ok(());
        }
        if !needs_new_view && peers.is_current() || peers.catch_up().await {
            return Ok(());
        }

        let patience = peers.patience(self.config.timeout);
        let deadline = *self.deadline.get_or_insert_with(|| Instant::now() + patience);
        timeout_at(deadline, peers.await_leader()).await.map_err(|_| {
            Refusal::unavailable(
                "It is not known which nodes are current",
                "This proxy has no contact with the leader of the proxies: try again, or at another proxy",
            )
        })
    }

    /// The nodes that may serve it now, best first. Each call that finds any turns the round robin.
    pub(super) fn nodes<'t>(&mut self, table: &'t NodeTable) -> Choices<'t> {
        if let Some(term) =
            self.frontend.leader().map(|peers| peers.view.load().term).filter(|term| *term != self.term)
        {
            (self.term, self.level) = (term, self.level.map(|_| self.frontend.shared.floor.level()));
        }
        let max_lag = if self.level.is_some() { Duration::MAX } else { self.config.max_lag };
        route::candidates(table, self.config.query_mode, &self.frontend.ring, max_lag, self.fits(table))
    }

    fn fits(&self, table: &NodeTable) -> impl Fn(&NodeEntry) -> bool {
        let (floor, mut level) = (&self.frontend.shared.floor, self.level);
        let showing = level.as_mut().and_then(|level| {
            // A later write that the node is showing is no reason to fail with that node.
            let showing = floor.showing();
            let is_settled = level.settle(floor);
            let is_usable =
                |entry: &&NodeEntry| entry.node_state.is_usable() && !self.failed.contains(&entry.node.id);
            showing.filter(|role| {
                !is_settled
                    || table
                        .entries()
                        .iter()
                        .filter(is_usable)
                        .any(|entry| Arc::ptr_eq(&entry.node_state.role, role))
            })
        });
        let only = showing.or_else(|| self.primary(table));
        move |entry| {
            entry.node_state.role.is_trusted()
                && !self.failed.contains(&entry.node.id)
                && match &only {
                    Some(only) => Arc::ptr_eq(only, &entry.node_state.role),
                    None => !entry.node_state.role.is_unchecked() || !self.prefers_checked(table),
                }
                && level.is_none_or(|level| level.is_reached_by(&entry.node_state.role))
                && self
                    .min_sequence
                    .is_none_or(|least| min_sequence::has_applied(&self.frontend.sequencer, entry, least))
        }
    }

    /// Whether unchecked nodes are passed over. Such a node may have returned empty, so a checked one that keeps up
    /// is worth a short wait.
    fn prefers_checked(&self, table: &NodeTable) -> bool {
        let is_better = |entry: &NodeEntry| {
            entry.serves_clients()
                && !entry.node_state.role.is_unchecked()
                && entry.node_state.lag() <= self.config.max_lag
                && !self.failed.contains(&entry.node.id)
        };
        !self.takes_unchecked && table.entries().iter().any(is_better)
    }

    /// The primary, if the read should go there and nowhere else.
    fn primary(&self, table: &NodeTable) -> Option<Arc<Role>> {
        if self.config.mode == Mode::Broadcast || self.config.query_mode.round_robin {
            return None;
        }
        let primary = table.entries().iter().find(|entry| entry.node_state.role.is_primary())?;
        (primary.serves_clients() && !self.failed.contains(&primary.node.id))
            .then(|| primary.node_state.role.clone())
    }

    /// The node is not tried again.
    pub(super) fn exclude(&mut self, node: &NodeId) {
        self.failed.push(node.clone());
    }

    /// Waits until `is_over`, or the deadline.
    async fn wait_until(&self, deadline: Instant, is_over: impl Fn() -> bool) {
        self.frontend.leader().into_iter().for_each(LeaderClient::want_look);
        self.frontend.shared.signals.wait(deadline, is_over).await;
    }

    fn deadline(&mut self) -> Instant {
        *self.deadline.get_or_insert_with(|| Instant::now() + self.config.timeout)
    }

    /// Waits until a node may serve the read.
    ///
    /// # Errors
    /// `last`, or else 503: after one more check if there is no node to wait for, and otherwise after `--timeout`.
    pub(super) async fn wait(&mut self, last: &mut Option<Refusal>) -> Result<(), Refusal> {
        let deadline = self.deadline();
        // A source has refused the read only because it was being stopped.
        if self.frontend.shared.table.load().has_resting_node() {
            self.failed.clear();
        }

        let any = |test: &dyn Fn(&NodeTable, &NodeEntry) -> bool| {
            let table = self.frontend.shared.table.load();
            table.entries().iter().any(|entry| entry.serves_reads() && test(&table, entry))
        };
        let is_ready = || any(&|table, entry| self.fits(table)(entry));
        let has_hope = || {
            self.min_sequence.is_some() && self.failed.is_empty()
                || self.frontend.shared.table.load().has_resting_node()
                || any(&|_, entry| {
                    !entry.node_state.role.is_out_of_sync() && !self.failed.contains(&entry.node.id)
                })
        };
        if !self.takes_unchecked && any(&|_, entry| entry.node_state.role.is_unchecked()) {
            let patience = self.config.max_lag.min(self.config.timeout / 2);
            self.wait_until(deadline.min(Instant::now() + patience), || is_ready() || !has_hope()).await;
            self.takes_unchecked = !is_ready();
            return Ok(());
        }
        self.wait_until(deadline, || is_ready() || !has_hope()).await;
        if has_hope() && Instant::now() < deadline {
            return Ok(());
        }
        if Instant::now() < deadline
            && self.frontend.shared.table.load_full().has_node_returned(&self.failed).await
        {
            return Ok(());
        }
        Err(last.take().unwrap_or_else(|| self.unavailable(has_hope())))
    }

    fn unavailable(&self, has_waited: bool) -> Refusal {
        match self.min_sequence {
            Some(least) => Refusal::unavailable(
                format!("No usable node has applied write {least}"),
                "Try again, or read without Spawn-Min-Sequence; /queues in the API shows each node's progress",
            ),
            None if has_waited => Refusal::unavailable(
                "No usable node has all acknowledged writes",
                "Try again; /queues in the API shows each node's progress",
            ),
            None => Refusal::unavailable(
                "No node can serve this read",
                "There is no node, or every node is inactive, in maintenance, out of sync or down",
            ),
        }
    }

    /// Whether the client may get at once what this node has just answered.
    pub(super) fn may_show(&self, node_state: &Arc<NodeState>) -> bool {
        let floor = &self.frontend.shared.floor;
        let may_show = || {
            if self.frontend.leader().is_some() {
                floor.is_let_show(&node_state.role)
            } else {
                floor.may_show(&node_state.role)
            }
        };
        node_state.role.is_trusted() && (self.level.is_none() || may_show())
    }

    /// Holds an answer that may show more than later reads would see. False if the read should be repeated.
    ///
    /// # Errors
    /// 503 after `--timeout`.
    pub(super) async fn hold(
        &mut self,
        node_state: &Arc<NodeState>,
        can_repeat: bool,
    ) -> Result<bool, Refusal> {
        let (deadline, sent) = (self.deadline(), node_state.role.sent.load(SeqCst));
        let until = if can_repeat { deadline.min(Instant::now() + BRIEFLY) } else { deadline };
        let is_free = || {
            node_state.role.is_trusted() && self.frontend.shared.floor.sequence() >= sent
                || self.may_show(node_state)
        };
        self.wait_until(until, is_free).await;
        match is_free() {
            false if Instant::now() >= deadline => Err(self.unavailable(true)),
            is_free => Ok(is_free),
        }
    }
}
