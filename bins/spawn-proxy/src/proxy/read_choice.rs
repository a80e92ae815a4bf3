//! Which nodes may serve one read, and whether its client may get what one of them has answered.

use std::sync::Arc;
use std::sync::atomic::Ordering::SeqCst;
use std::time::Duration;

use common::node::NodeId;
use common::queue::Sequence;
use http::StatusCode;
use tokio::time::Instant;

use super::min_sequence;
use crate::config::{Mode, ReloadableConfig};
use crate::floor::Level;
use crate::refusal::Refusal;
use crate::route::{self, Choices};
use crate::shared::Shared;
use crate::upstream::state::NodeState;
use crate::upstream::table::{NodeEntry, NodeTable};

/// How long an answer is held for a write to be answered, if the read could be repeated at another node instead.
const BRIEFLY: Duration = Duration::from_millis(20);

/// The demands of one read.
pub(super) struct ReadChoice<'a> {
    shared: &'a Shared,
    config: &'a ReloadableConfig,
    /// `None` with eventual consistency.
    level: Option<Level>,
    min_sequence: Option<Sequence>,
    failed: Vec<NodeId>,
    /// Set when the read first has to wait.
    deadline: Option<Instant>,
}

impl<'a> ReadChoice<'a> {
    pub(super) fn new(
        shared: &'a Shared,
        config: &'a ReloadableConfig,
        min_sequence: Option<Sequence>,
    ) -> Self {
        let level = (config.strong_reads && shared.judge.is_some()).then(|| shared.floor.level());
        Self { shared, config, level, min_sequence, failed: Vec::new(), deadline: None }
    }

    /// The nodes that may serve it now, best first. Each call that finds any turns the round robin.
    pub(super) fn nodes<'t>(&self, table: &'t NodeTable) -> Choices<'t> {
        let max_lag = if self.level.is_some() { Duration::MAX } else { self.config.max_lag };
        route::candidates(table, self.config.query_mode, &self.shared.ring, max_lag, self.fits(table))
    }

    fn fits(&self, table: &NodeTable) -> impl Fn(&NodeEntry) -> bool {
        let only = self.level.and_then(|_| self.shared.floor.showing()).or_else(|| self.primary(table));
        move |entry| {
            entry.live.role.is_trusted()
                && !self.failed.contains(&entry.node.id)
                && only.as_ref().is_none_or(|only| Arc::ptr_eq(only, &entry.live))
                && self.level.is_none_or(|level| level.is_reached_by(&entry.live))
                && self.min_sequence.is_none_or(|least| min_sequence::has_applied(self.shared, entry, least))
        }
    }

    /// The primary, if the read should go there and nowhere else.
    fn primary(&self, table: &NodeTable) -> Option<Arc<NodeState>> {
        if self.config.mode == Mode::Broadcast || self.config.query_mode.round_robin {
            return None;
        }
        let primary = table.entries().iter().find(|entry| entry.live.role.is_primary())?;
        (primary.serves_clients() && !self.failed.contains(&primary.node.id)).then(|| primary.live.clone())
    }

    /// The node is not tried again.
    pub(super) fn exclude(&mut self, node: &NodeId) {
        self.failed.push(node.clone());
    }

    /// Whether another node should be asked, because this one lacks a target that was there. It may have returned
    /// empty between two health checks.
    pub(super) fn doubts(&mut self, live: &NodeState, target: &str, status: StatusCode) -> bool {
        let was_there = || self.shared.judge.as_ref().is_some_and(|judge| judge.recent.has(target));
        if !(matches!(status.as_u16(), 401 | 403 | 404 | 410)
            && self.config.takes_out
            && self.failed.is_empty()
            && was_there())
        {
            return false;
        }
        self.exclude(&live.id);
        let table = self.shared.table.load();
        let has_another =
            table.entries().iter().any(|entry| entry.serves_reads() && self.fits(&table)(entry));
        self.failed.truncate(has_another.into());
        has_another
    }

    /// Acts on the other node's answer.
    pub(super) fn second_opinion(&mut self, first: &NodeState, target: &str, status: StatusCode) {
        match (&self.shared.judge, status) {
            (Some(judge), _) if status.is_success() => judge.court(self.config).suspect(first, true),
            (Some(judge), StatusCode::NOT_FOUND | StatusCode::GONE) => judge.recent.remove(target),
            _ => {}
        }
    }

    fn deadline(&mut self) -> Instant {
        *self.deadline.get_or_insert_with(|| Instant::now() + self.config.timeout)
    }

    /// Waits until a node may serve the read.
    ///
    /// # Errors
    /// `last`, or else 503: at once if there is no node to wait for, and otherwise after `--timeout`.
    pub(super) async fn wait(&mut self, last: &mut Option<Refusal>) -> Result<(), Refusal> {
        let deadline = self.deadline();
        let any = |test: &dyn Fn(&NodeTable, &NodeEntry) -> bool| {
            let table = self.shared.table.load();
            table.entries().iter().any(|entry| entry.serves_reads() && test(&table, entry))
        };
        let is_ready = || any(&|table, entry| self.fits(table)(entry));
        let has_hope = || {
            self.min_sequence.is_some() && self.failed.is_empty()
                || any(&|_, entry| !entry.live.role.is_out_of_sync() && !self.failed.contains(&entry.node.id))
        };
        if self.shared.floor.wait(deadline, || is_ready() || !has_hope()).await
            && has_hope()
            && Instant::now() < deadline
        {
            return Ok(());
        }
        Err(last.take().unwrap_or_else(|| self.unavailable(has_hope())))
    }

    fn unavailable(&self, has_waited: bool) -> Refusal {
        match self.min_sequence {
            Some(least) => Refusal::unavailable(
                format!("No usable node has applied update {least}"),
                "Try again, or read without Spawn-Min-Sequence; /queues in the API shows each node's progress",
            ),
            None if has_waited => Refusal::unavailable(
                "No usable node has all writes that were answered",
                "Try again; /queues in the API shows each node's progress",
            ),
            None => Refusal::unavailable(
                "No node can serve this read",
                "There is no node, or every node is inactive, in maintenance, out of sync or failing its health check",
            ),
        }
    }

    /// Whether the client may get at once what this node has just answered.
    pub(super) fn may_show(&self, live: &Arc<NodeState>) -> bool {
        live.role.is_trusted() && (self.level.is_none() || self.shared.floor.may_show(live))
    }

    /// Holds an answer that may show more than later reads would see. False if the read should be repeated.
    ///
    /// # Errors
    /// 503 after `--timeout`.
    pub(super) async fn hold(&mut self, live: &Arc<NodeState>, can_repeat: bool) -> Result<bool, Refusal> {
        let (deadline, sent) = (self.deadline(), live.role.sent.load(SeqCst));
        let until = if can_repeat { deadline.min(Instant::now() + BRIEFLY) } else { deadline };
        let is_free =
            || live.role.is_trusted() && self.shared.floor.sequence() >= sent || self.may_show(live);
        match self.shared.floor.wait(until, is_free).await {
            false if Instant::now() >= deadline => Err(self.unavailable(true)),
            is_free => Ok(is_free),
        }
    }
}
