//! Merges the nodes of the configuration into the stored list.

use common::node::{Node, NodeId};

use super::store::StoredNodes;
use super::{ChangeError, Editor, NodeChange, Nodes, addresses};
use crate::config::Move;

/// Why the nodes of a configuration are not in use.
#[derive(Debug, thiserror::Error)]
pub enum LoadError {
    /// Something is wrong with their addresses. Another try would not help.
    #[error("{0}")]
    Refused(String),
    /// The disk, the log or the leader has failed.
    #[error("{0}")]
    Failed(String),
}

impl From<ChangeError<std::convert::Infallible>> for LoadError {
    fn from(error: ChangeError<std::convert::Infallible>) -> Self {
        match error {
            ChangeError::Address(error) => Self::Refused(error.to_string()),
            error => Self::Failed(error.to_string()),
        }
    }
}

impl Editor {
    /// The configured nodes that were being drained because they had left, perhaps under their old address.
    fn returning(&self, configured: &[Node], moves: &[Move]) -> Vec<NodeId> {
        let same_address = configured.iter().map(|node| &node.id).filter(|id| self.leaves(id));
        let new_address = moves.iter().filter(|(old, _)| self.leaves(old)).map(|(_, new)| new);
        same_address.chain(new_address).cloned().collect()
    }
}

impl Nodes {
    /// Merges the configured nodes into the current ones, at start and at each reload. Changes through the
    /// API win over the configuration. A node that left the configuration while it has pending writes is
    /// [drained](super::drain). `moves` has the old and the new address of nodes that have moved.
    ///
    /// # Errors
    /// If the addresses, the log or the disk prevent it; the nodes stay as they were.
    pub async fn load(
        &self,
        configured: &[Node],
        moves: &[Move],
    ) -> Result<(), ChangeError<std::convert::Infallible>> {
        self.merge(&mut *self.editor.lock().await, configured, moves).await
    }

    /// Like [`Self::load`], for one of several proxies, each with a configuration of its own. `before` is what
    /// that proxy stored when it last did this. Returns the new list.
    ///
    /// # Errors
    /// As [`load`](Self::load).
    pub async fn adopt(
        &self,
        before: Option<StoredNodes>,
        configured: &[Node],
        moves: &[Move],
    ) -> Result<StoredNodes, ChangeError<std::convert::Infallible>> {
        let mut editor = self.editor.lock().await;
        if editor.has_list {
            // A proxy that joins must not override the shared list with its own configuration.
            editor.stored.configured = before.map_or_else(|| configured.to_vec(), |before| before.configured);
        } else {
            editor.stored = before.unwrap_or_default();
        }
        self.merge(&mut editor, configured, moves).await.map(|()| editor.stored.clone())
    }

    /// Merges a configuration. If that cannot be stored, nothing is sent to the addresses that it has changed.
    async fn merge(
        &self,
        editor: &mut Editor,
        configured: &[Node],
        moves: &[Move],
    ) -> Result<(), ChangeError<std::convert::Infallible>> {
        // Before the try, because one that fails restarts the deliveries to the old addresses.
        let outdated = addresses::outdated(&editor.stored, configured, moves);
        let outdated_before = self.shared.outdated.replace(outdated.clone());

        let merged = async {
            if !outdated_before.is_empty() {
                // Each try takes the nodes out of the table and back, so first see whether anything can be stored.
                editor.store.write(&editor.stored).await.map_err(ChangeError::Store)?;
            }
            self.try_merge(editor, configured, moves).await
        };
        let merged = merged.await;

        let still_outdated = match &merged {
            Ok(()) => Vec::new(),
            Err(ChangeError::Address(_)) => outdated_before,
            Err(_) => outdated,
        };
        self.shared.set_outdated(still_outdated);
        self.sequencer.nodes_changed();
        merged
    }

    async fn try_merge(
        &self,
        editor: &mut Editor,
        configured: &[Node],
        moves: &[Move],
    ) -> Result<(), ChangeError<std::convert::Infallible>> {
        let moves = self.due_moves(configured, moves)?;
        let merged = addresses::after_moves(&editor.stored, &moves).merge(configured);
        // A crash may have left renames that are stored, and that the log has not made yet.
        let mut renamed = editor.stored.renamed.clone();
        renamed.retain(|(old, _)| self.sequencer.log.knows(old));
        renamed.retain(|stored| !moves.contains(stored));
        renamed.extend(moves.iter().cloned());
        // A new leader loads the stored list without a configuration, and must always be able to.
        if !configured.is_empty() {
            self.check_some_node_is_known(editor, &merged, &renamed)?;
        }

        let moved_by_name = self.follow_names(editor, &merged, &renamed).await?;
        let mut change = NodeChange { nodes: merged, renamed, filled: true, ..NodeChange::default() };
        self.keep_members(&addresses::after_moves(&editor.stored, &moves), configured, &mut change);
        let applied = self.apply_draining(editor, change, configured, &moves).await;
        if applied.is_err() {
            self.undo_moves(editor, &moved_by_name).await;
        }
        applied
    }

    /// Applies a merged list, and drains the nodes that it lacks while they have pending writes.
    async fn apply_draining(
        &self,
        editor: &mut Editor,
        merged: NodeChange,
        configured: &[Node],
        moves: &[Move],
    ) -> Result<(), ChangeError<std::convert::Infallible>> {
        // If the log was recreated, it may never reach the last write of a drain.
        let last = self.last();
        editor.stored.draining.iter_mut().for_each(|draining| draining.last = draining.last.min(last));
        // Removed nodes with pending writes. Clients keep writing, so each try may find another one.
        let mut waited_for: Vec<NodeId> = Vec::new();
        loop {
            let mut change = NodeChange { undrained: editor.returning(configured, moves), ..merged.clone() };
            self.keep_clones_inactive(editor, &mut change.nodes);
            for id in &waited_for {
                // A node that moves and becomes inactive at once keeps its queue too, at its new address.
                let id = moves.iter().find(|(old, _)| old == id).map_or(id, |(_, new)| new);
                let (node, leaving) = self.start_leaving(editor, id);
                change.nodes.retain(|node| node.id != *id);
                change.nodes.push(node);
                change.leaving.push(leaving);
            }

            match self.apply(editor, change, configured.to_vec()).await {
                Err(ChangeError::WouldDiscard(waiting))
                    if waiting.iter().any(|(id, _)| !waited_for.contains(id)) =>
                {
                    waited_for.extend(waiting.into_iter().map(|(id, _)| id));
                }
                Ok(_) => {
                    for (old, new) in moves {
                        tracing::info!(node = %new, %old, "the node has moved, and keeps its queue and its translation table");
                    }
                    for id in &waited_for {
                        tracing::info!(node = %id, "the node left the configuration while it has pending writes: draining it");
                    }
                    editor.stored.removed().for_each(|node| {
                        tracing::warn!(
                            %node,
                            "node is configured, but the stored list lacks it because of a change through \
                             the API or at another proxy: add it with PUT /nodes/HOST/PORT, or remove it \
                             from the configuration"
                        );
                    });
                    return Ok(());
                }
                Err(error) => return Err(error),
            }
        }
    }
}
