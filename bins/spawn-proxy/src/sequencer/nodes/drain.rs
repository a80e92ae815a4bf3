//! Drains nodes: they get no more reads, and go into maintenance or are removed once they have their pending
//! writes.
//!
//! A node that has left the configuration and cannot take its writes is removed without them, and is then absent like
//! any other. **No queue is removed while it has the last copy of a write.**

use std::convert::Infallible;

use common::node::{Node, NodeId};
use common::queue::Sequence;

use super::{ChangeError, Editor, NodeChange, Nodes};

type DrainResult = Result<(), ChangeError<Infallible>>;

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

/// The nodes that are still being drained after a change: not those that it removed or resumed. Maintenance
/// ends a drain too, unless the node leaves.
pub(super) fn after(before: &[DrainingNode], change: &NodeChange) -> Vec<DrainingNode> {
    let renamed =
        |id: &NodeId| change.renamed.iter().find(|(old, _)| old == id).map_or(id, |(_, new)| new).clone();
    let now = before.iter().map(|one| DrainingNode { id: renamed(&one.id), ..one.clone() });
    let goes_on = |one: &DrainingNode| {
        let on = |node: &Node| node.id == one.id && node.active && (one.leaves || !node.maintenance);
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

impl Editor {
    /// Whether this node left the configuration and is being drained.
    pub(super) fn leaves(&self, id: &NodeId) -> bool {
        self.stored.draining.iter().any(|draining| draining.leaves && draining.id == *id)
    }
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
        self.install(&mut editor, nodes, &[]).await;
        Ok(Some(true))
    }

    /// The sequence of the newest write.
    pub(super) fn last(&self) -> u64 {
        self.sequencer.log.tail().borrow().0.saturating_sub(1)
    }

    /// Begins the drain of a node that left the configuration while it has pending writes. One that is not in the stored
    /// list goes into maintenance: the log may be from a backup, whose writes must not reach the original nodes.
    pub(super) fn start_leaving(&self, editor: &Editor, id: &NodeId) -> (Node, DrainingNode) {
        let stored = editor.stored.nodes.iter().find(|node| node.id == *id && node.active);
        let node = stored.cloned().unwrap_or_else(|| Node { maintenance: true, ..Node::new(id.clone()) });

        (node, DrainingNode { id: id.clone(), last: self.last(), leaves: true })
    }

    /// Takes a node out of the list that has stayed there after it left the configuration.
    pub(super) async fn let_leave(&self, editor: &mut Editor, id: &NodeId) -> DrainResult {
        let mut stored = editor.stored.clone();
        if stored.nodes.iter().any(|node| node.id == *id && !node.active) {
            stored.nodes.retain(|node| node.id != *id);
            return self.end_drain(editor, stored.nodes).await;
        }

        stored.draining.retain(|draining| draining.id != *id);
        stored.draining.push(DrainingNode { id: id.clone(), last: self.last(), leaves: true });
        editor.publish(stored).await.map_err(ChangeError::Store)?;

        let nodes = self.shared.table.load().nodes();
        self.install(editor, nodes, &[]).await;
        Ok(())
    }

    /// Whether the node is neither down nor in maintenance.
    pub(super) fn takes_writes(&self, id: &NodeId) -> bool {
        let table = self.shared.table.load();
        table.get(id).is_some_and(|entry| entry.node_state.is_usable() && !entry.node.maintenance)
    }

    /// The nodes in whose hands a write is safe: they stay, and are not out of sync.
    pub(super) fn keepers(&self, editor: &Editor) -> Vec<NodeId> {
        let table = self.shared.table.load();
        let in_sync = table.entries().iter().filter(|entry| !entry.node_state.role.is_out_of_sync());
        let active = in_sync.map(|entry| &entry.node).filter(|node| node.active);

        active.map(|node| node.id.clone()).filter(|id| !editor.leaves(id)).collect()
    }

    /// Whether a node has the writes that its drain waits for.
    fn is_drained(&self, draining: &DrainingNode) -> bool {
        let log = &self.sequencer.log;
        log.queue(&draining.id).is_none_or(|queue| queue.cursor.low().0 > draining.last)
            || log.is_parked(&draining.id)
    }

    /// The last write that a leaving node must get, if that is later than planned.
    fn later_end(&self, draining: &DrainingNode, keepers: &[NodeId]) -> Option<u64> {
        let log = &self.sequencer.log;
        if self.is_drained(draining) && log.first_sole_write(&draining.id, keepers).is_some() {
            return Some(self.last());
        }

        // Deliveries go on while a drain is being stored, and those that have begun should finish.
        let newest_sent = log.newest_sent(&draining.id, Sequence(draining.last + 1), &|_| true)?;
        Some(newest_sent.0)
    }

    async fn extend_drains(&self, editor: &mut Editor) {
        let keepers = self.keepers(editor);
        let mut has_changed = false;
        for draining in editor.stored.draining.iter_mut().filter(|draining| draining.leaves) {
            if let Some(last) = self.later_end(draining, &keepers) {
                draining.last = last;
                has_changed = true;
            }
        }

        if has_changed {
            let nodes = self.shared.table.load().nodes();
            self.install(editor, nodes, &[]).await;
        }
    }

    /// Sets drained nodes to maintenance or removes them. If that fails, the next call tries again.
    pub async fn finish_drains(&self) {
        let editor = &mut *self.editor.lock().await;
        editor.kept_for_writes.retain(|id| editor.stored.draining.iter().any(|one| one.id == *id));
        if editor.stored.draining.is_empty() {
            return;
        }

        self.extend_drains(editor).await;
        for draining in editor.stored.draining.clone() {
            let finished = if draining.leaves {
                self.remove_when_due(editor, &draining).await
            } else {
                self.rest_when_due(editor, &draining).await
            };

            match finished {
                // A write has just arrived that no other node will get.
                Ok(()) | Err(ChangeError::WouldDiscard(_)) => {}
                Err(error) => {
                    tracing::error!(node = %draining.id, %error, "cannot record that the node is drained, retrying");
                }
            }
        }
    }

    async fn rest_when_due(&self, editor: &mut Editor, draining: &DrainingNode) -> DrainResult {
        if !self.is_drained(draining) {
            return Ok(());
        }

        let mut nodes = editor.stored.nodes.clone();
        nodes.iter_mut().filter(|node| node.id == draining.id).for_each(|node| node.maintenance = true);
        self.end_drain(editor, nodes).await?;

        tracing::info!(node = %draining.id, "the node is drained and in maintenance");
        Ok(())
    }

    async fn remove_when_due(&self, editor: &mut Editor, draining: &DrainingNode) -> DrainResult {
        let id = &draining.id;
        let is_drained = self.is_drained(draining);
        let takes_writes = self.takes_writes(id);
        if takes_writes && !is_drained {
            return Ok(());
        }

        if let Some(sole_write) = self.sequencer.log.first_sole_write(id, &self.keepers(editor)) {
            if !takes_writes && editor.kept_for_writes.insert(id.clone()) {
                log_kept(id, sole_write);
            }
            return Ok(());
        }

        let nodes = without(id, &editor.stored.nodes, &editor.stored.configured);
        self.end_drain(editor, nodes).await?;

        if is_drained {
            tracing::info!(node = %id, "the node is drained and removed, because it left the configuration");
        } else {
            tracing::info!(node = %id, "the node left the configuration and cannot take its pending writes: removed; it catches up if it returns within updates.retain");
        }
        Ok(())
    }

    async fn end_drain(&self, editor: &mut Editor, nodes: Vec<Node>) -> DrainResult {
        let change = NodeChange { nodes, discard: true, ends_drain: true, ..NodeChange::default() };
        let configured = editor.stored.configured.clone();
        self.apply(editor, change, configured).await.map(drop)
    }
}

/// The list once a leaving node has lost its queue. If the configuration has only deactivated it, it stays listed.
fn without(id: &NodeId, nodes: &[Node], configured: &[Node]) -> Vec<Node> {
    let deactivated = configured.iter().find(|node| node.id == *id && !node.active);
    let remaining = |node: &Node| if node.id == *id { deactivated.cloned() } else { Some(node.clone()) };

    nodes.iter().filter_map(remaining).collect()
}

fn log_kept(id: &NodeId, sole_write: Sequence) {
    tracing::error!(
        node = %id, sequence = sole_write.0,
        "the node left the configuration and cannot take its pending writes, but no node in sync has this one: keeping \
         its queue. Bring a node back that has the earlier data, or drop the writes with DELETE \
         /nodes/HOST/PORT?discard=true"
    );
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
    fn a_node_that_the_configuration_deactivates_stays_listed() {
        let inactive = Node { active: false, ..Node::new(id(1)) };
        let nodes = [Node::new(id(1)), Node::new(id(2))];
        let configured = [inactive.clone()];

        assert_eq!(without(&id(1), &nodes, &configured), [inactive, Node::new(id(2))]);
        assert_eq!(without(&id(2), &nodes, &configured), [Node::new(id(1))]);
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
