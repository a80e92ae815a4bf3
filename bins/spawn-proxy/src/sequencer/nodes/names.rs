//! Named nodes: keeps the log's addresses and names in line with the list.
//!
//! The moves are never stored. They follow from the names in the list and those in the log, so whatever a crash has
//! interrupted is worked out again at the next load.

use std::sync::Arc;
use std::time::Duration;

use common::node::{Node, NodeId, NodeName};
use update_log::LogError;

use super::identity::{self, KnownNode, Relocation};
use super::{Editor, Nodes};
use crate::config::Move;

/// How long a move waits for the responses from the old address. Without one, the write is in doubt.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(2);

impl Nodes {
    /// Moves each known name to its address in `listed`, and other nodes out of its way. Nodes that an operator has
    /// `renamed` are left to that rename. Returns what was done, for [`undo_moves`](Self::undo_moves).
    pub(super) async fn follow_names(
        &self,
        editor: &mut Editor,
        listed: &[Node],
        renamed: &[Move],
    ) -> Result<Vec<Relocation>, LogError> {
        let mut named = listed.to_vec();
        named.retain(|node| node.name.is_some() && !renamed.iter().any(|(_, new)| *new == node.id));
        if named.is_empty() {
            return Ok(Vec::new());
        }

        let log = &self.sequencer.log;
        let known = log.known_nodes().into_iter().map(|id| KnownNode { name: log.name(&id), id }).collect();
        let relocations = identity::relocations(known, &named);
        self.relocate(editor, &relocations).await?;
        Ok(relocations)
    }

    /// Takes moves back, because the rest of their change has failed.
    pub(super) async fn undo_moves(&self, editor: &mut Editor, done: &[Relocation]) {
        let reversed: Vec<Relocation> = done.iter().rev().map(Relocation::reversed).collect();
        if let Err(error) = self.relocate(editor, &reversed).await {
            tracing::error!(%error, "cannot move named nodes back after a failed change: reload the configuration");
        }
    }

    /// Whether the log knows a node by this one's name, at any address.
    pub(super) fn is_known_by_name(&self, node: &Node) -> bool {
        let log = &self.sequencer.log;
        node.name.is_some() && log.known_nodes().iter().any(|id| log.name(id) == node.name)
    }

    /// Changes the addresses in the log and in the list together, so that the two agree even if the log refuses one.
    async fn relocate(&self, editor: &mut Editor, relocations: &[Relocation]) -> Result<(), LogError> {
        let old_addresses: Vec<NodeId> =
            relocations.iter().map(|relocation| relocation.from.clone()).collect();
        self.cancel_clones_of(editor, &old_addresses).await?;

        // Deliverers and the state machine go by the address, so they must not see the log in between.
        editor.tasks.stop_or_abandon(&old_addresses, RESPONSE_TIMEOUT).await;
        let unaffected = self.shared.table.load().without(&old_addresses);
        if let Some(table) = &unaffected {
            self.sequencer.driver.set_nodes(table);
        }

        let renamed = self.rename_each(editor, relocations).await;

        if let Some(table) = unaffected {
            // No node may get the state of the one that had its address.
            self.shared.table.store(Arc::new(table));
            let nodes = editor.stored.nodes.clone();
            self.install(editor, nodes, &[]).await;
        }
        renamed
    }

    async fn rename_each(&self, editor: &mut Editor, relocations: &[Relocation]) -> Result<(), LogError> {
        for relocation in relocations {
            let Relocation { name, from, to } = relocation;
            self.sequencer.log.rename(from, to).await?;
            editor.stored.relocate(relocation);

            let name = name.as_ref().map(NodeName::as_str);
            tracing::info!(node = %to, old = %from, name, "the node has moved, and keeps its queue and its translation table");
        }
        Ok(())
    }

    /// Gives the log the names of the listed nodes.
    pub(super) async fn record_names(&self, listed: &[Node]) {
        let log = &self.sequencer.log;
        let mut has_changed = false;
        for node in listed.iter().filter(|node| log.knows(&node.id) && log.name(&node.id) != node.name) {
            log.set_name(&node.id, node.name.as_ref());
            has_changed = true;
        }

        if has_changed && let Err(error) = log.sync_records().await {
            tracing::warn!(%error, "cannot store the names of the nodes yet: the log stores them with its next write");
        }
    }
}
