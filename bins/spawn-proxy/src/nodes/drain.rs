//! Drains nodes: they get no more reads, and go into maintenance or are removed once they have their pending
//! writes.

use std::convert::Infallible;

use common::node::{Node, NodeId};
use common::queue::Sequence;

use super::{ChangeError, Editor, NodeChange, Nodes};

/// A node that is being drained.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct DrainingNode {
    /// The node.
    pub id: NodeId,
    /// The last write that must be delivered before the drain ends.
    pub last: u64,
    /// Whether the node left the configuration. If so, it gets no write after `last`, and is removed at the
    /// end; any other node goes into maintenance.
    pub leaves: bool,
}

/// How a drain ended.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum DrainOutcome {
    /// It has its writes and goes into maintenance.
    Maintenance,
    /// It has its writes and is removed.
    Removed,
    /// It left the configuration and cannot be reached: it stays in maintenance until an operator decides.
    Stranded,
}

/// The outcome of a drain; `None` while it is in progress.
fn ended(draining: &DrainingNode, has_all: bool, is_usable: bool) -> Option<DrainOutcome> {
    match (has_all, draining.leaves) {
        (true, true) => Some(DrainOutcome::Removed),
        (true, false) => Some(DrainOutcome::Maintenance),
        (false, leaves) => (leaves && !is_usable).then_some(DrainOutcome::Stranded),
    }
}

/// The nodes that are still being drained after a change: not those that it removed, resumed or set to
/// maintenance.
pub(super) fn after(before: &[DrainingNode], change: &NodeChange) -> Vec<DrainingNode> {
    let renamed =
        |id: &NodeId| change.renamed.iter().find(|(old, _)| old == id).map_or(id, |(_, new)| new).clone();
    let now = before.iter().map(|one| DrainingNode { id: renamed(&one.id), ..one.clone() });
    let goes_on = |one: &DrainingNode| {
        let on = |node: &Node| node.id == one.id && node.active && !node.maintenance;
        change.nodes.iter().any(on) && !change.undrained.contains(&one.id)
    };
    let known = |id: &NodeId| before.iter().any(|one| renamed(&one.id) == *id);
    let new = change.leaving.iter().filter(|one| !known(&one.id)).cloned();
    now.chain(new).filter(goes_on).collect()
}

/// Whether an active node remains that gets new writes, so that leaving nodes do not have to.
pub(super) fn some_remain(nodes: &[Node], draining: &[DrainingNode]) -> bool {
    let leaves = |id: &NodeId| draining.iter().any(|one| one.leaves && one.id == *id);
    nodes.iter().any(|node| node.active && !leaves(&node.id))
}

impl Nodes {
    /// Starts to drain a node: it gets no more reads, and goes into maintenance once it has the writes that
    /// are pending now. False if the node is inactive; `None` if it is unknown. The drain is stored when this
    /// returns.
    ///
    /// # Errors
    /// If the drain cannot be stored.
    pub async fn drain<E>(&self, id: &NodeId) -> Result<Option<bool>, ChangeError<E>> {
        let mut editor = self.editor.lock().await;
        let Some(node) = self.shared.table.load().get(id).map(|entry| entry.node.clone()) else {
            return Ok(None);
        };
        if !node.active {
            return Ok(Some(false));
        }
        let mut stored = editor.stored.clone();
        if node.maintenance || stored.draining.iter().any(|one| one.id == *id) {
            return Ok(Some(true));
        }
        stored.draining.push(DrainingNode { id: id.clone(), last: self.last(), leaves: false });
        editor.publish(stored).await.map_err(ChangeError::Store)?;
        let nodes = self.shared.table.load().nodes();
        self.install(&mut editor, nodes, &[]);
        Ok(Some(true))
    }

    /// The sequence of the newest write.
    pub(super) fn last(&self) -> u64 {
        self.shared.log.tail().borrow().0.saturating_sub(1)
    }

    /// Handles a node that left the configuration while it has pending writes. It is drained if possible.
    /// Otherwise it goes into maintenance, as does a node whose removal was interrupted and never reported.
    pub(super) fn start_leaving(&self, editor: &Editor, id: &NodeId) -> (Node, Option<DrainingNode>) {
        let known = editor.stored.nodes.iter().find(|node| node.id == *id && node.active);
        if let Some(node) = known.filter(|node| !node.maintenance && self.is_usable(id)) {
            return (node.clone(), Some(DrainingNode { id: id.clone(), last: self.last(), leaves: true }));
        }
        let node = known.cloned().unwrap_or_else(|| Node::new(id.clone()));
        (Node { active: true, maintenance: true, ..node }, None)
    }

    /// Whether the node is healthy. An unknown one counts as healthy.
    fn is_usable(&self, id: &NodeId) -> bool {
        self.shared.table.load().get(id).is_none_or(|entry| entry.node_state.is_usable())
    }

    /// Deliveries go on while a drain is being stored. A node that leaves must finish those too, and all before them, or
    /// it could not catch up from one place in the log when it returns.
    fn extend_drains(&self, editor: &mut Editor) {
        let mut has_changed = false;
        for draining in editor.stored.draining.iter_mut().filter(|draining| draining.leaves) {
            if let Some(newest) =
                self.shared.log.newest_sent(&draining.id, Sequence(draining.last + 1), &|_| true)
            {
                draining.last = newest.0;
                has_changed = true;
            }
        }

        if has_changed {
            let nodes = self.shared.table.load().nodes();
            self.install(editor, nodes, &[]);
        }
    }

    /// Sets drained nodes to maintenance or removes them. If that fails, the next call tries again.
    pub async fn finish_drains(&self) {
        let mut editor = self.editor.lock().await;
        if editor.stored.draining.is_empty() {
            return;
        }

        self.extend_drains(&mut editor);
        for draining in editor.stored.draining.clone() {
            let id = &draining.id;

            let has_all = self.shared.log.queue(id).is_none_or(|queue| queue.cursor.low().0 > draining.last)
                || self.shared.log.is_parked(id);
            let Some(ended) = ended(&draining, has_all, self.is_usable(id)) else { continue };
            let mut nodes = editor.stored.nodes.clone();
            match ended {
                DrainOutcome::Removed => nodes.retain(|node| node.id != *id),
                DrainOutcome::Maintenance | DrainOutcome::Stranded => {
                    nodes.iter_mut().filter(|node| node.id == *id).for_each(|node| node.maintenance = true);
                }
            }
            // Writes after the last one are only for the remaining nodes.
            let discard = ended == DrainOutcome::Removed && some_remain(&nodes, &editor.stored.draining);
            let change = NodeChange { nodes, discard, ends_drain: true, ..NodeChange::default() };
            let configured = editor.stored.configured.clone();
            let done = self.apply::<Infallible>(&mut editor, change, configured).await;
            match (done, ended) {
                (Ok(_), DrainOutcome::Removed) => {
                    tracing::info!(node = %id, "the node is drained and removed, because it left the configuration");
                }
                (Ok(_), DrainOutcome::Maintenance) => {
                    tracing::info!(node = %id, "the node is drained and in maintenance")
                }
                (Ok(_), DrainOutcome::Stranded) => log_left(id, false),
                // There are new writes that no other node would get: the next call tries again.
                (Err(ChangeError::WouldDiscard(_)), _) => {}
                (Err(error), _) => {
                    tracing::error!(node = %id, %error, "cannot record that the node is drained, retrying");
                }
            }
        }
    }
}

/// Logs what happens to a node that left the configuration while it has pending writes.
pub(super) fn log_left(id: &NodeId, drains: bool) {
    if drains {
        tracing::info!(node = %id, "the node left the configuration: removing it once its pending writes are delivered");
    } else {
        tracing::error!(node = %id, "node left the configuration while writes wait for it, and cannot be drained: kept in maintenance; DELETE it with discard=true to drop them");
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn id(port: u16) -> NodeId {
        NodeId::new("h", port).unwrap()
    }

    fn draining(port: u16, leaves: bool) -> DrainingNode {
        DrainingNode { id: id(port), last: 7, leaves }
    }

    #[test]
    fn leaving_node_is_removed_once_caught_up_and_kept_if_unreachable() {
        for (leaves, has_all, healthy, expected) in [
            (true, true, false, Some(DrainOutcome::Removed)),
            (true, false, true, None),
            (true, false, false, Some(DrainOutcome::Stranded)),
            (false, true, true, Some(DrainOutcome::Maintenance)),
            (false, false, false, None),
        ] {
            assert_eq!(ended(&draining(1, leaves), has_all, healthy), expected);
        }
    }

    #[test]
    fn drain_ends_on_removal_or_resume_and_follows_a_rename() {
        let nodes: Vec<Node> = [1, 2, 3, 5].map(|port| Node::new(id(port))).into();
        assert!(some_remain(&nodes, &[draining(1, true)]));
        assert!(!some_remain(&nodes[..1], &[draining(1, true)]));
        let rests = Node { maintenance: true, ..Node::new(id(6)) };
        let change = NodeChange {
            nodes: [&*nodes, &[rests]].concat(),
            renamed: vec![(id(4), id(5))],
            undrained: vec![id(2)],
            leaving: vec![draining(3, true), draining(5, true)],
            ..NodeChange::default()
        };
        let before = [1, 2, 4, 6, 7].map(|port| draining(port, false));
        assert_eq!(after(&before, &change), [draining(1, false), draining(5, false), draining(3, true)]);
    }
}
