//! Plans the steps that leave the log with a queue for each active node and no others. Pure.

use std::collections::HashSet;

use common::node::{Node, NodeId};

use super::NodeChange;

/// One step for the log.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Step {
    /// Hand a queue, or what is kept of an absent node, over to a new address.
    Rename(NodeId, NodeId),
    /// Remove a queue.
    Unsubscribe(NodeId),
    /// Create a queue.
    Subscribe(NodeId),
}

/// The steps that turn the log's current queues into those needed after the change.
pub fn steps(subscribed: &[NodeId], absent: &[NodeId], change: &NodeChange) -> Vec<Step> {
    let active: HashSet<&NodeId> =
        change.nodes.iter().filter(|node| node.active).map(|node| &node.id).collect();
    let mut kept: HashSet<&NodeId> = subscribed.iter().collect();
    let mut steps = Vec::new();
    for (old, new) in &change.renamed {
        if !kept.contains(old) && !absent.contains(old) {
            continue;
        }

        // The node that had this address before is replaced.
        if kept.remove(new) {
            steps.push(Step::Unsubscribe(new.clone()));
        }

        let has_queue = kept.remove(old);
        if has_queue && active.contains(new) {
            kept.insert(new);
        } else if has_queue {
            steps.push(Step::Unsubscribe(old.clone()));
        }
        steps.push(Step::Rename(old.clone(), new.clone()));
    }
    let mut leaving: Vec<&NodeId> = kept.iter().copied().filter(|id| !active.contains(id)).collect();
    leaving.sort();
    steps.extend(leaving.into_iter().cloned().map(Step::Unsubscribe));
    let joining = change.nodes.iter().filter(|node| node.active && !kept.contains(&node.id));
    steps.extend(joining.map(|node| Step::Subscribe(node.id.clone())));
    steps
}

/// The nodes whose queues are removed.
pub fn leaving(steps: &[Step]) -> impl Iterator<Item = &NodeId> {
    steps.iter().filter_map(|step| match step {
        Step::Unsubscribe(id) => Some(id),
        Step::Rename(..) | Step::Subscribe(_) => None,
    })
}

/// Whether a node whose queue is removed is to catch up when it returns: it only leaves the list. An operator who
/// deactivates it, or gives its writes up, may be about to change its data.
pub fn is_awaited(id: &NodeId, before: &[Node], change: &NodeChange) -> bool {
    let is_among = |nodes: &[Node]| nodes.iter().any(|node| node.id == *id);
    let is_renamed = change.renamed.iter().any(|(old, _)| old == id);
    let leaves_list = is_among(before) && !is_among(&change.nodes) && !is_renamed;

    leaves_list && (change.ends_drain || !change.discard)
}

/// The nodes that get a queue, other than those that a rename brings to their address.
pub fn newly_subscribed(steps: &[Step]) -> impl Iterator<Item = &NodeId> {
    let is_renamed = |id: &NodeId| steps.iter().any(|step| matches!(step, Step::Rename(_, new) if new == id));
    steps.iter().filter_map(move |step| match step {
        Step::Subscribe(id) if !is_renamed(id) => Some(id),
        _ => None,
    })
}

/// The old and new addresses of the nodes that the log renames.
pub fn renames(steps: &[Step]) -> Vec<(NodeId, NodeId)> {
    let pair = |step: &Step| match step {
        Step::Rename(old, new) => Some((old.clone(), new.clone())),
        Step::Unsubscribe(_) | Step::Subscribe(_) => None,
    };
    steps.iter().filter_map(pair).collect()
}

/// The nodes after a change failed half-way: as `before`, except for nodes whose queues were removed. These
/// stay as requested, because they may have missed writes since.
pub fn after_failure(before: &[Node], requested: &[Node], ended: &[&NodeId]) -> Vec<Node> {
    let left = |node: &Node| {
        if !ended.contains(&&node.id) {
            return Some(node.clone());
        }
        requested.iter().find(|other| other.id == node.id && !other.active).cloned()
    };
    before.iter().filter_map(left).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn id(port: u16) -> NodeId {
        NodeId::new("h", port).unwrap()
    }

    fn change(nodes: &[(u16, bool)], renamed: &[(u16, u16)]) -> NodeChange {
        let node = |&(port, active): &(u16, bool)| Node { active, ..Node::new(id(port)) };
        NodeChange {
            nodes: nodes.iter().map(node).collect(),
            renamed: renamed.iter().map(|&(old, new)| (id(old), id(new))).collect(),
            ..NodeChange::default()
        }
    }

    #[test]
    fn queues_follow_activity() {
        let steps =
            steps(&[id(1), id(2), id(3)], &[], &change(&[(1, true), (2, false), (4, true), (5, false)], &[]));
        assert_eq!(steps, [Step::Unsubscribe(id(2)), Step::Unsubscribe(id(3)), Step::Subscribe(id(4))]);
    }

    #[test]
    fn only_a_node_that_just_leaves_the_list_is_awaited() {
        let before = change(&[(1, true), (2, true)], &[]).nodes;
        let removal = || change(&[(2, true)], &[]);
        assert!(is_awaited(&id(1), &before, &removal()));
        assert!(is_awaited(&id(1), &before, &NodeChange { discard: true, ends_drain: true, ..removal() }));

        assert!(!is_awaited(&id(1), &before, &NodeChange { discard: true, ..removal() }));
        assert!(!is_awaited(&id(1), &before, &change(&[(1, false), (2, true)], &[])));
        assert!(!is_awaited(&id(1), &before, &change(&[(3, false), (2, true)], &[(1, 3)])));
        assert!(!is_awaited(&id(1), &[], &removal()), "the log is from a backup");
    }

    #[test]
    fn rename_keeps_the_queue_and_replaces_the_target_node() {
        let steps = steps(&[id(1), id(2)], &[], &change(&[(2, true)], &[(1, 2)]));
        assert_eq!(steps, [Step::Unsubscribe(id(2)), Step::Rename(id(1), id(2))]);
        assert_eq!(leaving(&steps).collect::<Vec<_>>(), [&id(2)]);
    }

    #[test]
    fn renaming_an_inactive_node_or_renaming_while_deactivating_moves_no_queue() {
        let rename = Step::Rename(id(1), id(2));
        let activating = change(&[(2, true)], &[(1, 2)]);
        assert_eq!(steps(&[], &[], &activating), [Step::Subscribe(id(2))]);
        assert_eq!(steps(&[], &[id(1)], &activating), [rename.clone(), Step::Subscribe(id(2))]);

        let deactivating = change(&[(2, false)], &[(1, 2)]);
        assert_eq!(steps(&[id(1)], &[], &deactivating), [Step::Unsubscribe(id(1)), rename]);
    }

    #[test]
    fn a_node_whose_queue_has_ended_is_not_taken_back() {
        let before = change(&[(1, true), (2, true), (3, true)], &[]).nodes;
        let requested = change(&[(1, false)], &[]).nodes;
        let left = after_failure(&before, &requested, &[&id(1), &id(2)]);
        assert_eq!(left, change(&[(1, false), (3, true)], &[]).nodes);
        // After a failed rename: the node that had the new address is removed, and the renamed one has its
        // old address.
        let requested = change(&[(2, true)], &[(1, 2)]).nodes;
        assert_eq!(after_failure(&before[..2], &requested, &[&id(2)]), before[..1]);
    }
}
