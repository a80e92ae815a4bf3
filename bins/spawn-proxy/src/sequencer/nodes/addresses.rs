//! Nodes whose address changes. The log knows a node by its address, and only an operator can say that two addresses
//! are the same node, with `moved-nodes` or with a name. A wrong guess would give clients the data of
//! other ids.

use common::node::{Node, NodeId};

use super::identity::{self, KnownNode};
use super::store::StoredNodes;
use super::{Editor, Nodes};
use crate::config::Move;
use crate::upstream::dictionary;

/// Why nodes are not accepted at these addresses. Nothing was changed.
#[derive(Debug, thiserror::Error)]
pub enum AddressError {
    /// No node would remain that the log knows, and the new ones would lack something.
    #[error(
        "the log has {kept}, but knows none of the active nodes ({}), only {}: add --moved-node OLD=NEW for each \
         node that has a new address. If these are different nodes with different data, use a new log",
        join(unknown),
        join(known)
    )]
    Unmapped {
        /// What the new nodes would lack.
        kept: &'static str,
        /// The nodes in the log.
        known: Vec<NodeId>,
        /// The active nodes in the list.
        unknown: Vec<NodeId>,
    },
    /// `moved-nodes` names two addresses that are both nodes in the log.
    #[error(
        "cannot move {0} to {1}, because the log has a node at each address: remove this entry from moved-nodes, or \
         first remove {1} from the list and DELETE /absent-nodes/{1}"
    )]
    BothKnown(NodeId, NodeId),
    /// A rename would replace a node that has a table.
    #[error(
        "the rename would remove the translation table of {0}: if it is no longer needed, remove that node from the \
         list, DELETE /absent-nodes/{0}, and rename again"
    )]
    HasTable(NodeId),
    /// A node that would become active is the server of another one.
    #[error(
        "{0} and {1} are the same server, which would get every write twice: list it once. To change its address, \
         replace the old one, and add --moved-node OLD=NEW"
    )]
    Twins(NodeId, NodeId),
}

fn join(ids: &[NodeId]) -> String {
    ids.iter().map(NodeId::as_str).collect::<Vec<_>>().join(", ")
}

fn is_listed(nodes: &[Node], id: &NodeId) -> bool {
    nodes.iter().any(|node| node.id == *id)
}

/// The stored nodes at their new addresses, so that they keep what was changed through the API.
pub(super) fn after_moves(stored: &StoredNodes, moves: &[Move]) -> StoredNodes {
    let mut moved = stored.clone();
    for (old, new) in moves {
        for nodes in [&mut moved.configured, &mut moved.nodes, &mut moved.missing] {
            if is_listed(nodes, new) {
                nodes.retain(|node| node.id != *old);
            }
            nodes.iter_mut().filter(|node| node.id == *old).for_each(|node| node.id = new.clone());
        }
    }
    moved
}

/// The nodes in use that `configured` and `moves` take from their addresses.
pub fn outdated(stored: &StoredNodes, configured: &[Node], moves: &[Move]) -> Vec<Node> {
    let known = stored.nodes.iter().map(|node| KnownNode { id: node.id.clone(), name: node.name.clone() });
    let by_name = identity::relocations(known.collect(), &stored.merge(configured));
    let leaves_by_name = |node: &Node| by_name.iter().any(|one| one.from == node.id && one.name == node.name);
    let leaves_by_setting =
        |node: &Node| moves.iter().any(|one| one.0 == node.id && is_made(one, configured));

    stored.nodes.iter().filter(|node| leaves_by_name(node) || leaves_by_setting(node)).cloned().collect()
}

/// Whether the configuration has the new address of a move instead of the old one.
fn is_made((old, new): &Move, configured: &[Node]) -> bool {
    is_listed(configured, new) && !is_listed(configured, old)
}

impl Nodes {
    /// The moves that are due: the configuration has the new address instead of the old one, which the log still knows.
    /// So the setting does no harm before the list changes, nor afterwards.
    pub(super) fn due_moves(&self, configured: &[Node], moves: &[Move]) -> Result<Vec<Move>, AddressError> {
        let log = &self.sequencer.log;
        let is_due = |one: &&Move| is_made(one, configured) && log.knows(&one.0);
        let due: Vec<Move> = moves.iter().filter(is_due).cloned().collect();

        match due.iter().find(|(_, new)| log.knows(new)) {
            Some((old, new)) => Err(AddressError::BothKnown(old.clone(), new.clone())),
            None => Ok(due),
        }
    }

    /// Refuses a list whose active nodes are all unknown, if they would lack tables or the writes of a restored log.
    /// As long as one known node is active, it serves, and the others can be cloned from it.
    pub(super) fn check_some_node_is_known(
        &self,
        editor: &Editor,
        nodes: &[Node],
        moves: &[Move],
    ) -> Result<(), AddressError> {
        let log = &self.sequencer.log;
        let active: Vec<NodeId> =
            nodes.iter().filter(|node| node.active).map(|node| node.id.clone()).collect();
        let is_known = |id: &NodeId| log.knows(id) || moves.iter().any(|(_, new)| new == id);
        let has_known_name = || nodes.iter().any(|node| node.active && self.is_known_by_name(node));
        if active.is_empty() || active.iter().any(is_known) || has_known_name() {
            return Ok(());
        }

        // A log that has nodes before any list was stored comes from a backup.
        let is_restored = !editor.has_list;
        let kept = if !dictionary::nodes_with_tables(log).is_empty() {
            "translation tables"
        } else if is_restored && log.usage().pending_bytes > 0 {
            "pending writes"
        } else {
            return Ok(());
        };

        let known = [log.nodes(), log.absent_nodes()].concat();
        Err(AddressError::Unmapped { kept, known, unknown: active })
    }

    /// Refuses a rename onto the address of a node that has a table, because a rename replaces that node.
    pub(super) fn check_no_table_is_replaced(&self, renamed: &[Move]) -> Result<(), AddressError> {
        match renamed.iter().find(|(_, new)| self.sequencer.log.has_pairs(new)) {
            Some((_, new)) => Err(AddressError::HasTable(new.clone())),
            None => Ok(()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::identity::tests::nodes;
    use super::*;

    #[test]
    fn an_address_is_outdated_once_its_node_has_left_it_or_another_has_come() {
        let stored =
            |text| StoredNodes { configured: nodes(text), nodes: nodes(text), ..StoredNodes::default() };
        for (before, configured, expected) in [
            ("a@x b@y c@z", "a@x b@z c@y", "b@y c@z"),
            ("a@x b@y", "a@x b@z", "b@y"),
            ("a@x b@y", "a@x c@y", "b@y"),
            ("a@x @y", "a@y", "a@x @y"),
            ("@x @y", "a@x b@y", ""),
            ("a@x b@y", "a@x c@z", ""),
        ] {
            assert_eq!(outdated(&stored(before), &nodes(configured), &[]), nodes(expected), "{configured}");
        }

        let moves = [("y:80".parse().unwrap(), "z:80".parse().unwrap())];
        assert_eq!(outdated(&stored("@x @y"), &nodes("@x @z"), &moves), nodes("@y"));
        assert_eq!(outdated(&stored("@x @y"), &nodes("@x @y"), &moves), []);
    }
}
