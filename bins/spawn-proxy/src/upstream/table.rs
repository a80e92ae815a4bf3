//! The table of nodes for the data path. It is immutable, and replaced as a whole.

use std::sync::Arc;
use std::time::Duration;

use common::node::{Node, NodeId};
use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;

use super::state::NodeState;

/// The longest that a request waits for the checks of nodes that are down.
const RECHECK_TIMEOUT: Duration = Duration::from_secs(1);

/// One row of the table.
#[derive(Debug, Clone)]
pub struct NodeEntry {
    /// The desired configuration.
    pub node: Node,
    /// The observed state.
    pub node_state: Arc<NodeState>,
    /// Whether the node is being drained: it gets no more reads, and then goes into maintenance or is
    /// removed.
    pub draining: bool,
}

impl NodeEntry {
    /// Whether the node is meant to get reads: it is active, and neither drained, parked nor in maintenance.
    pub fn is_in_service(&self) -> bool {
        self.node.active && !self.node.maintenance && !self.draining && !self.node_state.is_parked()
    }

    /// Whether the node may get reads: it is in service, and not down.
    pub fn serves_reads(&self) -> bool {
        self.is_in_service() && self.node_state.is_usable()
    }

    /// Whether it may, and nothing says that it differs from the others.
    pub fn serves_clients(&self) -> bool {
        self.serves_reads() && self.node_state.role.is_trusted()
    }
}

/// All nodes, in configured order and by priority.
#[derive(Debug, Clone, Default)]
pub struct NodeTable {
    entries: Vec<NodeEntry>,
    by_priority: Vec<usize>,
    missing: Vec<Node>,
}

impl NodeTable {
    /// A table of these nodes, in this order.
    pub fn new(entries: Vec<NodeEntry>) -> Self {
        let mut by_priority: Vec<usize> = (0..entries.len()).collect();
        // A stable sort: nodes of equal priority keep the configured order.
        by_priority.sort_by_key(|&index| entries[index].node.priority);
        Self { entries, by_priority, missing: Vec::new() }
    }

    /// Adds the members of the group that have left the configuration.
    #[must_use]
    pub fn with_missing(self, missing: Vec<Node>) -> Self {
        Self { missing, ..self }
    }

    /// The members that have left the configuration, also those that a drain or a clone keeps among the entries.
    pub fn missing(&self) -> &[Node] {
        &self.missing
    }

    /// Whether a node is among the [`missing`](Self::missing).
    pub fn is_missing(&self, id: &NodeId) -> bool {
        self.missing.iter().any(|node| node.id == *id)
    }

    /// The missing nodes that have no entry.
    pub fn unlisted(&self) -> impl Iterator<Item = &Node> {
        self.missing.iter().filter(|node| self.get(&node.id).is_none())
    }

    /// In configured order.
    pub fn entries(&self) -> &[NodeEntry] {
        &self.entries
    }

    /// Indexes of the entries, best priority first.
    pub fn by_priority(&self) -> &[usize] {
        &self.by_priority
    }

    /// The row of a node.
    pub fn get(&self, id: &NodeId) -> Option<&NodeEntry> {
        self.entries.iter().find(|entry| entry.node.id == *id)
    }

    /// The table without these nodes; `None` if it has none of them.
    pub fn without(&self, ids: &[NodeId]) -> Option<Self> {
        let mut entries = self.entries.clone();
        entries.retain(|entry| !ids.contains(&entry.node.id));

        (entries.len() < self.entries.len()).then(|| Self::new(entries).with_missing(self.missing.clone()))
    }

    /// Whether a node is stopped for a moment only, so that a request which finds no other should wait.
    pub fn has_resting_node(&self) -> bool {
        self.entries.iter().any(|entry| entry.node_state.wrapper.is_resting())
    }

    /// For a request that has found no node: checks those that are down, because one may be back since its last
    /// check, as in a rolling restart. Returns whether one is. Nodes in `except` are left out.
    pub async fn has_node_returned(&self, except: &[NodeId]) -> bool {
        let could_serve = |entry: &&NodeEntry| {
            entry.is_in_service()
                && !entry.node_state.role.is_out_of_sync()
                && !except.contains(&entry.node.id)
        };
        let checks: FuturesUnordered<_> =
            self.entries.iter().filter(could_serve).map(|entry| is_usable_now(&entry.node_state)).collect();

        checks.any(std::future::ready).await
    }

    /// The nodes without their state, in configured order.
    pub fn nodes(&self) -> Vec<Node> {
        self.entries.iter().map(|entry| entry.node.clone()).collect()
    }
}

async fn is_usable_now(node_state: &NodeState) -> bool {
    if !node_state.is_usable() {
        node_state.check(RECHECK_TIMEOUT).await;
    }
    node_state.is_usable()
}
