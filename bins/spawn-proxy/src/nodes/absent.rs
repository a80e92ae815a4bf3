//! Absent nodes: those that are inactive or have left the list. The log keeps their translation tables, and knows which
//! writes they missed. A table is removed only by [`Nodes::forget`], or replaced by a finished clone.

use common::node::NodeId;
use common::queue::Sequence;
use update_log::LogError;

use super::{Editor, Nodes};
use crate::upstream::dictionary;

/// Of the absent nodes that have no table and are not in the list, this many are remembered.
const MAX_REMEMBERED: usize = 1000;

impl Nodes {
    /// Removes what the log keeps of an absent node, including its table. Returns the number of removed pairs.
    ///
    /// # Errors
    /// [`LogError::Node`] if the node is not absent, or the log refuses.
    pub async fn forget(&self, id: &NodeId) -> Result<usize, LogError> {
        let _editor = self.editor.lock().await;
        let pairs = dictionary::count_pairs(&self.shared.log, id);
        self.shared.log.forget(id).await?;

        tracing::warn!(node = %id, pairs, "an operator removed what was kept of the absent node, including its translation table");
        Ok(pairs)
    }

    /// Forgets the longest absent nodes beyond [`MAX_REMEMBERED`]. Service discovery may bring new addresses forever.
    pub(super) async fn forget_oldest(&self, editor: &Editor) {
        let log = &self.shared.log;
        let mut removable = log.absent_nodes();
        if removable.len() <= MAX_REMEMBERED {
            return;
        }

        let is_listed = |id: &NodeId| editor.stored.nodes.iter().any(|node| node.id == *id);
        removable.retain(|id| !is_listed(id) && !dictionary::has_table(log, id));
        for id in removable.iter().rev().skip(MAX_REMEMBERED) {
            if let Err(error) = log.forget(id).await {
                return tracing::warn!(node = %id, %error, "cannot forget an absent node, retrying at the next change");
            }
        }
    }

    /// Creates the queue of a node. Where ids are translated, an unknown node counts as having missed every write:
    /// whatever data it has, the proxy does not know its ids.
    pub(super) async fn subscribe(&self, id: &NodeId) -> Result<(), LogError> {
        let log = &self.shared.log;
        let lacks_table = !log.knows(id) && !dictionary::nodes_with_tables(log).is_empty();
        log.subscribe(id).await?;

        if lacks_table {
            log.set_first_missed(id, Some(Sequence::FIRST));
            tracing::error!(node = %id, "the node is new and has no translation table: clone another node to it. When a known node gets a new address, set --moved-node OLD=NEW before that address appears in the list");
        }
        Ok(())
    }

    /// Says that the table of a node is kept, since it takes memory until somebody removes it.
    pub(super) fn log_kept_table(&self, id: &NodeId) {
        if dictionary::has_table(&self.shared.log, id) {
            tracing::info!(node = %id, "the node's translation table is kept until the node returns: see GET /absent-nodes");
        }
    }
}
