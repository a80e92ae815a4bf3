//! After Redis has lost commits: carries over what the last view before the loss knew of the nodes.

use common::queue::Sequence;
use replication::{Access, LostNode};
use update_log::UpdateLog;

use crate::leader_client::view::{NodeView, View};

/// Finishes the writes that a node had applied, although the log has them as pending again. The node may have later
/// ones, which a repeat would undo.
pub(super) fn restore_progress(log: &UpdateLog, view: &View, first_lost: u64) -> Vec<LostNode> {
    let restore = |node: &NodeView| {
        let (id, applied_before) = (node.id.parse().ok()?, node.position.applied_before);
        let has_lost_records =
            log.assume_delivered(&id, Sequence(applied_before)) > 0 || applied_before > first_lost;
        // What it calls the ids of those writes is lost with them.
        let lacks_pairs = has_lost_records && !node.primary && !node.pairs.is_empty();
        Some(LostNode {
            id,
            applied_before,
            is_out_of_sync: node.standing == Access::OutOfSync || lacks_pairs,
        })
    };
    view.nodes.iter().filter(|node| node.active).filter_map(restore).collect()
}
