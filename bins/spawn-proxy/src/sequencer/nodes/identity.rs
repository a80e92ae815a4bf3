//! Says which entries stand for the same node, and plans the moves that follow from names. Pure.
//!
//! 1. The same name is the same node, at any address.
//! 2. Different names are different nodes, even at one address.
//! 3. Otherwise the address decides. So a node can get a name, or lose it, and stay the same.

use common::node::{Node, NodeId, NodeName};

use crate::upstream::address::placeholder;

/// The entry of `others` that stands for `node`, which is an entry of `own_list`.
pub(super) fn counterpart<'a>(node: &Node, own_list: &[Node], others: &'a [Node]) -> Option<&'a Node> {
    let is_claimed = |other: &Node| other.name.is_some() && with_name_of(other, own_list).is_some();
    let at_address = || {
        let other = others.iter().find(|other| other.id == node.id)?;
        let has_other_name = node.name.is_some() && other.name.is_some();
        (!has_other_name && !is_claimed(other)).then_some(other)
    };

    with_name_of(node, others).or_else(at_address)
}

fn with_name_of<'a>(node: &Node, others: &'a [Node]) -> Option<&'a Node> {
    others.iter().find(|other| node.name.is_some() && other.name == node.name)
}

/// A node as the log knows it.
#[derive(Debug, Clone)]
pub(super) struct KnownNode {
    pub(super) id: NodeId,
    pub(super) name: Option<NodeName>,
}

/// A node gets another address, at which the log knows no node.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Relocation {
    pub(super) name: Option<NodeName>,
    pub(super) from: NodeId,
    pub(super) to: NodeId,
}

impl Relocation {
    pub(super) fn reversed(&self) -> Self {
        Self { name: self.name.clone(), from: self.to.clone(), to: self.from.clone() }
    }

    /// Moves the node's entry in a list. Returns whether the list has one.
    pub(super) fn apply(&self, nodes: &mut Vec<Node>) -> bool {
        let is_moved = |node: &Node| node.id == self.from && node.name == self.name;
        if !nodes.iter().any(is_moved) {
            return false;
        }

        nodes.retain(|node| node.id != self.to);
        nodes.iter_mut().filter(|node| is_moved(node)).for_each(|node| node.id = self.to.clone());
        true
    }
}

/// The relocations, in order, that bring each known name to its listed address. A different node that is at such an
/// address gives way first, to a placeholder. If it is listed too, it moves on from there, as in a swap.
pub(super) fn relocations(mut known: Vec<KnownNode>, listed: &[Node]) -> Vec<Relocation> {
    let mut relocations = Vec::new();
    let mut relocate = |node: &mut KnownNode, to: NodeId| {
        let from = std::mem::replace(&mut node.id, to.clone());
        relocations.push(Relocation { name: node.name.clone(), from, to });
    };

    for node in listed.iter().filter(|node| node.name.is_some()) {
        let occupant = known.iter().position(|other| other.id == node.id);
        if occupant.is_some_and(|occupant| known[occupant].name == node.name) {
            continue;
        }

        let owner = known.iter().position(|other| other.name == node.name);
        if let Some(occupant) = occupant.filter(|occupant| owner.is_some() || known[*occupant].name.is_some())
        {
            let free = placeholder(&node.id, |id| known.iter().any(|other| other.id == *id));
            relocate(&mut known[occupant], free);
        }
        if let Some(owner) = owner {
            relocate(&mut known[owner], node.id.clone());
        }
    }
    relocations
}

#[cfg(test)]
pub(super) mod tests {
    use super::*;

    /// `a@x` is the node `a` at the host `x`, and `@x` has no name.
    pub(in crate::sequencer::nodes) fn nodes(text: &str) -> Vec<Node> {
        let node = |word: &str| {
            let (name, host) = word.split_once('@').unwrap();
            Node { name: name.parse().ok(), ..Node::new(NodeId::new(host, 80).unwrap()) }
        };
        text.split_whitespace().map(node).collect()
    }

    fn known(nodes: &[Node]) -> Vec<KnownNode> {
        nodes.iter().map(|node| KnownNode { id: node.id.clone(), name: node.name.clone() }).collect()
    }

    #[test]
    fn names_reach_their_addresses_from_any_point_of_an_interrupted_move() {
        for (before, listed, after) in [
            ("a@x b@y", "a@z", "a@z b@y"),
            ("a@x b@y", "a@y b@x", "a@y b@x"),
            ("a@x b@y c@z", "a@y b@z c@x", "a@y b@z c@x"),
            ("a@x", "b@x", "a@1.displaced.invalid"),
            ("a@x", "b@x a@y", "a@y"),
            ("a@x @y", "a@y", "a@y @1.displaced.invalid"),
            ("@x a@y", "b@x @y", "@x a@y"),
        ] {
            let listed = nodes(listed);
            let mut current = nodes(before);
            while let Some(next) = relocations(known(&current), &listed).first() {
                assert!(current.iter().all(|node| node.id != next.to), "{next:?} replaces a node");
                assert!(next.apply(&mut current));
            }
            assert_eq!(current, nodes(after), "{before}");
        }
    }
}
