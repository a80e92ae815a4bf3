//! Absent nodes: those that are inactive or have left the list. The log keeps their translation tables, and knows which
//! writes they missed. One that has only left the list is *awaited*: it gets those writes when it returns, if the log
//! still has them. The nodes that have been absent longest are forgotten when there are too many.

use common::node::NodeId;
use common::queue::Sequence;
use update_log::{Arrival, LogError, UnsubscribeError};

use super::{Editor, NodeChange, Nodes};
use crate::upstream::dictionary;
use crate::upstream::table::NodeEntry;

/// Of the absent nodes that have no table and are not in the list, this many are remembered.
const MAX_REMEMBERED: usize = 1000;
/// This many absent nodes with a table are remembered. A table takes far more memory than the rest.
const MAX_KEPT_TABLES: usize = 32;

fn oldest_beyond(longest_absent_first: &[NodeId], limit: usize) -> &[NodeId] {
    &longest_absent_first[..longest_absent_first.len().saturating_sub(limit)]
}

impl Nodes {
    /// Removes what the log keeps of an absent node, including its table. Returns the number of removed pairs.
    ///
    /// # Errors
    /// [`LogError::Node`] if the node is not absent, or the log refuses.
    pub async fn forget(&self, id: &NodeId) -> Result<usize, LogError> {
        let _editor = self.editor.lock().await;
        let pairs = self.sequencer.log.count_pairs(id);
        self.sequencer.log.forget(id).await?;

        tracing::warn!(node = %id, pairs, "an operator removed what was kept of the absent node, including its translation table");
        Ok(pairs)
    }

    /// Forgets the longest absent nodes beyond the limits. Service discovery may bring new addresses forever.
    pub(super) async fn forget_oldest(&self, editor: &Editor) {
        let log = &self.sequencer.log;
        let mut unlisted = log.absent_nodes();
        unlisted.retain(|id| !editor.stored.nodes.iter().any(|node| node.id == *id));

        let with_table = unlisted.extract_if(.., |id| log.has_pairs(id)).collect::<Vec<_>>();
        let mut surplus = oldest_beyond(&unlisted, MAX_REMEMBERED).to_vec();
        // Without a node that serves, any of the tables may be the one that clients' ids depend on. Nor do new ones arise.
        if self.shared.table.load().entries().iter().any(NodeEntry::serves_clients) {
            surplus.extend_from_slice(oldest_beyond(&with_table, MAX_KEPT_TABLES));
        }

        for id in &surplus {
            if let Err(error) = log.forget(id).await {
                return tracing::warn!(node = %id, %error, "cannot forget an absent node, retrying at the next change");
            }
            tracing::info!(node = %id, "forgot the node that has been absent longest: it counts as new if it returns");
        }
    }

    /// Whether the log has had neither a node nor a write. Only the nodes that it gets now count as having all data.
    pub(super) fn is_log_unused(&self) -> bool {
        let log = &self.sequencer.log;
        self.last() == 0 && log.nodes().is_empty() && log.absent_nodes().is_empty()
    }

    /// A node that is listed as inactive is in an operator's hands, and may get its data in another way.
    pub(super) async fn stop_awaiting_inactive(&self, change: &NodeChange) -> Result<(), LogError> {
        let log = &self.sequencer.log;
        for node in change.nodes.iter().filter(|node| !node.active) {
            let renamed = change.renamed.iter().find(|(_, new)| *new == node.id);
            let known_as = renamed.map_or(&node.id, |(old, _)| old);
            if log.is_awaited(known_as) {
                log.stop_awaiting(known_as, false).await?;
            }
        }
        Ok(())
    }

    /// Ends a queue that nothing has been delivered from. A node that was awaited still is.
    pub(super) async fn undo_subscription(&self, id: &NodeId) -> Result<u64, UnsubscribeError> {
        let log = &self.sequencer.log;
        if log.arrival(id) == Some(Arrival::Resumed) {
            log.suspend(id, true).await
        } else {
            log.unsubscribe(id, true).await
        }
    }

    /// Creates the queue of a node that is not among the log's first. Where ids are translated, an unknown node counts
    /// as having missed every write: whatever data it has, the proxy does not know its ids.
    pub(super) async fn subscribe_late(&self, id: &NodeId) -> Result<(), LogError> {
        let log = &self.sequencer.log;
        let lacks_table = !log.knows(id) && !dictionary::nodes_with_tables(log).is_empty();
        let catches_up = log.would_catch_up(id);
        log.subscribe_late(id).await?;

        if catches_up && let Some(queue) = log.queue(id) {
            tracing::info!(node = %id, pending = queue.pending, "the node is back in the list, and gets the writes that it has missed");
        }
        if lacks_table {
            log.set_first_missed(id, Some(Sequence::FIRST));
            tracing::error!(node = %id, "the node is new and has no translation table: clone another node to it. A known node keeps its table at a new address if it has the same name, or if --moved-node OLD=NEW is set before that address appears in the list");
        }
        Ok(())
    }

    /// Says that the table of a node is kept, since it takes memory.
    pub(super) fn log_kept_table(&self, id: &NodeId) {
        if self.sequencer.log.has_pairs(id) {
            tracing::info!(node = %id, "the node's translation table is kept until the node returns: see GET /absent-nodes");
        }
    }
}
