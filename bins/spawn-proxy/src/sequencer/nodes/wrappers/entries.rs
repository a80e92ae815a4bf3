//! Keeps each wrapped node's [`Entry`] in the log, as JSON, and lets requests see it.

use anyhow::Context;
use beside::Remote;
use beside::admission::{Entry, Era};
use beside::protocol::Id;
use common::node::NodeId;

use crate::sequencer::nodes::Nodes;
use crate::upstream::table::NodeTable;
use crate::upstream::wrapper::Permit;

impl Nodes {
    /// Whether the node is known to have a wrapper.
    pub fn is_wrapped(&self, id: &NodeId) -> bool {
        let has_entry = || self.upstream_tls.load().keys.is_some() && self.entry(id).is_some();
        self.wrappers.seen(id).is_some() || self.wrappers.refill_of(id).is_some() || has_entry()
    }

    /// A client for wrappers; `None` without a secret.
    pub(super) fn remote(&self) -> Option<Remote> {
        self.upstream_tls.load().keys.as_ref().map(Remote::new)
    }

    /// A node whose entry cannot be read has no valid ticket, like one that has none.
    pub(super) fn entry(&self, id: &NodeId) -> Option<Entry> {
        let stored = self.sequencer.log.ticket(id)?;
        let unreadable = |_| Entry { is_void: true, ..Entry::new(Era { number: 0, log: Id(0) }) };

        Some(serde_json::from_slice(&stored).unwrap_or_else(unreadable))
    }

    /// The entries of all nodes, also of those that are absent.
    pub(super) fn entries(&self) -> Vec<(NodeId, Entry)> {
        let with_entry = |id: NodeId| self.entry(&id).map(|entry| (id, entry));
        self.sequencer.log.known_nodes().into_iter().filter_map(with_entry).collect()
    }

    /// The present era. Until an entry is stored, each call makes up another name for the log.
    pub(super) fn era(&self) -> Era {
        let latest = self.entries().into_iter().map(|(_, entry)| entry.era).max();
        latest.unwrap_or_else(|| Era { number: 0, log: Id::random() })
    }

    /// Changes the entry of a node, or makes one. It is durable when this returns.
    pub(super) async fn change_entry(
        &self,
        id: &NodeId,
        change: impl FnOnce(&mut Entry),
    ) -> anyhow::Result<Entry> {
        let editor = self.editor.lock().await;
        let mut entry = self.entry(id).unwrap_or_else(|| Entry::new(self.era()));
        change(&mut entry);

        let encoded = serde_json::to_vec(&entry)?;
        self.wrappers.0.change(|_| self.sequencer.log.set_ticket(id, encoded.into()));
        self.publish_permits(&self.shared.table.load());
        self.sequencer.nodes_changed();
        drop(editor);

        self.sequencer.log.sync_records().await.context("cannot store the node's ticket")?;
        Ok(entry)
    }

    pub(in crate::sequencer::nodes) fn publish_permits(&self, table: &NodeTable) {
        let era = self.era();
        let permit = |entry: Entry| Permit {
            ticket: entry.valid_ticket(era),
            is_on_trial: entry.is_on_trial,
            unknown_writes: entry.unknown_writes,
        };

        for listed in table.entries() {
            listed.node_state.set_permit(self.entry(&listed.node.id).map(permit));
        }
    }
}
