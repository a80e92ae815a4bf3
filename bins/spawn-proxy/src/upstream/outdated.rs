//! The nodes whose addresses a reload has changed, while the change cannot be stored.
//!
//! Another node may be at such an address by now. It would get the writes and ids of the first, and show its own ids to
//! clients. So nothing is sent there.

use std::sync::Arc;

use arc_swap::ArcSwap;
use common::node::Node;

use super::table::NodeTable;

/// Nodes, each with its name and its outdated address.
#[derive(Debug, Default)]
pub struct OutdatedNodes(ArcSwap<Vec<Node>>);

impl OutdatedNodes {
    /// Replaces the nodes, and returns the previous ones. It takes effect with [`mark`](Self::mark).
    pub fn replace(&self, nodes: Vec<Node>) -> Vec<Node> {
        Arc::unwrap_or_clone(self.0.swap(Arc::new(nodes)))
    }

    /// Tells each node of a table whether its address is outdated. Call it before a new table is used.
    pub fn mark(&self, table: &NodeTable) {
        let outdated = self.0.load();
        for entry in table.entries() {
            let is_entry = |node: &Node| node.id == entry.node.id && node.name == entry.node.name;
            entry.node_state.set_address_outdated(outdated.iter().any(is_entry));
        }
    }
}
