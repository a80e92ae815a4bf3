//! Stores the nodes in the data directory, so that changes through the API survive a restart, and merges the
//! configuration into them.

use std::sync::Arc;

use common::node::{Node, NodeId, NodeName, Priority};
use daemon::state_dir::StateDir;
use serde::{Deserialize, Serialize};
use update_log::Term;

use super::drain::DrainingNode;
use super::identity::{Relocation, counterpart};

/// The name of the file in the data directory.
pub const FILE: &str = "nodes.json";

/// Where the list of nodes is stored.
#[derive(Debug, Clone)]
pub enum ListStore {
    /// In the data directory.
    Dir(Arc<StateDir>),
    /// With the log in Redis.
    Term(Arc<Term>),
}

impl ListStore {
    pub(super) async fn write(&self, stored: &StoredNodes) -> std::io::Result<()> {
        let (store, stored) = (self.clone(), stored.clone());
        threads::blocking(move || match store {
            Self::Dir(state) => state.write_atomic(FILE, &stored.to_json()),
            Self::Term(term) => term.store_nodes(&stored.shared()),
        })
        .await
    }
}

/// A node in the file.
#[derive(Serialize, Deserialize)]
struct NodeRecord {
    /// IPv6 without brackets.
    host: String,
    port: u16,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    name: Option<String>,
    priority: i64,
    active: bool,
    maintenance: bool,
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    tls: bool,
}

impl From<&Node> for NodeRecord {
    fn from(node: &Node) -> Self {
        Self {
            host: node.id.host().to_owned(),
            port: node.id.port(),
            name: node.name.as_ref().map(NodeName::to_string),
            priority: node.priority.0,
            active: node.active,
            maintenance: node.maintenance,
            tls: node.tls,
        }
    }
}

impl NodeRecord {
    fn node(&self) -> Result<Node, String> {
        let name = self.name.as_deref().map(str::parse::<NodeName>).transpose();
        Ok(Node {
            id: NodeId::new(&self.host, self.port).map_err(|error| error.to_string())?,
            name: name.map_err(|error| error.to_string())?,
            priority: Priority(self.priority),
            active: self.active,
            maintenance: self.maintenance,
            tls: self.tls,
        })
    }
}

/// The nodes in use, and the configured ones when they were last loaded.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct StoredNodes {
    /// The nodes from the flags and the file when they were last loaded.
    pub configured: Vec<Node>,
    /// The nodes in use.
    pub nodes: Vec<Node>,
    /// Old and new address of nodes whose queue the log may still have to hand over.
    pub renamed: Vec<(NodeId, NodeId)>,
    /// Nodes that are being drained.
    pub draining: Vec<DrainingNode>,
    /// Whether an operator has paused the writes.
    pub is_paused: bool,
    /// Named or wrapped nodes that have left the configuration, the longest gone first. Their drain or their clone may
    /// keep them among `nodes` too.
    pub missing: Vec<Node>,
}

#[derive(Serialize, Deserialize)]
struct StoredDocument {
    configured: Vec<NodeRecord>,
    nodes: Vec<NodeRecord>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    renamed: Vec<(String, String)>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    draining: Vec<(String, u64)>,
    /// The draining nodes that left the configuration.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    leaving: Vec<String>,
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    paused: bool,
    /// Release 0.6.0 ignores this key, and so takes these nodes for removed.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    missing: Vec<NodeRecord>,
}

impl StoredNodes {
    /// Serializes to the content of the file.
    pub fn to_json(&self) -> Vec<u8> {
        let records = |nodes: &[Node]| nodes.iter().map(NodeRecord::from).collect();
        let renamed = self.renamed.iter().map(|(old, new)| (old.to_string(), new.to_string())).collect();
        let draining = self.draining.iter().map(|one| (one.id.to_string(), one.last)).collect();
        let leaving = self.draining.iter().filter(|one| one.leaves).map(|one| one.id.to_string()).collect();
        let (configured, nodes) = (records(&self.configured), records(&self.nodes));
        let missing = records(&self.missing);
        let document =
            StoredDocument { configured, nodes, renamed, draining, leaving, missing, paused: self.is_paused };
        serde_json::to_vec_pretty(&document).unwrap_or_default()
    }

    /// The part that proxies share. The configured nodes differ from proxy to proxy.
    pub fn shared(&self) -> Vec<u8> {
        Self { configured: Vec::new(), ..self.clone() }.to_json()
    }

    /// Parses the content of the file.
    ///
    /// # Errors
    /// What is wrong with the content.
    pub fn from_json(content: &[u8]) -> Result<Self, String> {
        let document: StoredDocument = serde_json::from_slice(content).map_err(|error| error.to_string())?;
        let nodes = |records: &[NodeRecord]| records.iter().map(NodeRecord::node).collect::<Result<_, _>>();
        let id = |text: &String| text.parse::<NodeId>().map_err(|error| error.to_string());
        let renamed = document.renamed.iter().map(|(old, new)| Ok((id(old)?, id(new)?)));
        let draining = document.draining.iter().map(|(text, last)| {
            Ok(DrainingNode { id: id(text)?, last: *last, leaves: document.leaving.contains(text) })
        });
        Ok(Self {
            configured: nodes(&document.configured)?,
            nodes: nodes(&document.nodes)?,
            renamed: renamed.collect::<Result<_, String>>()?,
            draining: draining.collect::<Result<_, String>>()?,
            is_paused: document.paused,
            missing: nodes(&document.missing)?,
        })
    }

    /// The configured nodes that are not in use, because they were removed through the API.
    pub fn removed(&self) -> impl Iterator<Item = &NodeId> {
        let is_removed = |node: &&Node| counterpart(node, &self.configured, &self.nodes).is_none();
        self.configured.iter().filter(is_removed).map(|node| &node.id)
    }

    /// The nodes after `configured` is loaded. Changes through the API win over the configuration, except
    /// where the configuration itself has changed since it was last loaded.
    pub fn merge(&self, configured: &[Node]) -> Vec<Node> {
        let mut nodes = Vec::new();
        // The configuration has just given these addresses away.
        let mut claimed = Vec::new();
        for current in &self.nodes {
            let Some(node) = self.updated(current, configured) else { continue };
            if node.id != current.id {
                claimed.push(node.clone());
            }
            nodes.push(node);
        }

        for added in configured.iter().filter(|node| self.is_added(node, configured)) {
            claimed.push(added.clone());
            nodes.push(added.clone());
        }

        nodes.retain(|node| claimed.iter().all(|owner| owner.id != node.id || owner == node));
        nodes
    }

    /// What `configured` makes of a node in use; `None` if it removes the node.
    fn updated(&self, current: &Node, configured: &[Node]) -> Option<Node> {
        let old = counterpart(current, &self.nodes, &self.configured);
        let new = counterpart(current, &self.nodes, configured);
        match (old, new) {
            (Some(_), None) => None,
            (None, None) => Some(current.clone()),
            (None, Some(new)) => Some(new.clone()),
            (Some(old), Some(new)) => Some(apply_difference(old, new, current)),
        }
    }

    /// Whether a configured node is not in use, and was not configured at this address before.
    fn is_added(&self, node: &Node, configured: &[Node]) -> bool {
        counterpart(node, configured, &self.nodes).is_none()
            && counterpart(node, configured, &self.configured).is_none_or(|old| old.id != node.id)
    }

    /// Gives a node another address, with all that is stored of it.
    pub(super) fn relocate(&mut self, relocation: &Relocation) {
        relocation.apply(&mut self.configured);
        relocation.apply(&mut self.missing);
        if relocation.apply(&mut self.nodes) {
            let drains = self.draining.iter_mut().filter(|draining| draining.id == relocation.from);
            drains.for_each(|draining| draining.id = relocation.to.clone());
        }
    }
}

fn apply_difference(old: &Node, new: &Node, current: &Node) -> Node {
    Node {
        id: if old.id == new.id { current.id.clone() } else { new.id.clone() },
        name: if old.name == new.name { current.name.clone() } else { new.name.clone() },
        priority: if old.priority == new.priority { current.priority } else { new.priority },
        active: if old.active == new.active { current.active } else { new.active },
        maintenance: if old.maintenance == new.maintenance { current.maintenance } else { new.maintenance },
        tls: if old.tls == new.tls { current.tls } else { new.tls },
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::sequencer::nodes::identity::tests::nodes;

    fn node(port: u16, priority: i64) -> Node {
        Node { priority: Priority(priority), ..Node::new(NodeId::new("h", port).unwrap()) }
    }

    #[test]
    fn an_unchanged_configuration_leaves_what_the_api_made() {
        let nodes = vec![node(2, 7), node(3, 0)];
        let stored =
            StoredNodes { configured: vec![node(1, 0), node(2, 0)], nodes, ..StoredNodes::default() };
        assert_eq!(stored.merge(&[node(1, 0), node(2, 0)]), stored.nodes);
        assert_eq!(stored.removed().collect::<Vec<_>>(), [&node(1, 0).id]);
    }

    #[test]
    fn only_what_differs_from_the_configuration_as_last_loaded_is_applied() {
        let rested = Node { maintenance: true, ..node(2, 0) };
        let nodes = vec![rested, node(3, 0), node(4, 0)];
        let stored = StoredNodes {
            configured: vec![node(1, 0), node(2, 0), node(4, 0)],
            nodes,
            ..StoredNodes::default()
        };
        let merged = stored.merge(&[node(1, 0), Node { tls: true, ..node(2, 5) }, node(5, 0)]);
        // 1 stays deleted, 2 gets the file's changes, 3 stays, 4 left the file, 5 is new in it.
        let changed = Node { maintenance: true, tls: true, ..node(2, 5) };
        assert_eq!(merged, vec![changed, node(3, 0), node(5, 0)]);
    }

    #[test]
    fn names_decide_which_node_a_change_of_the_configuration_is_about() {
        for (why, before, in_use, configured, expected) in [
            ("a move", "a@x b@y", "a@x b@y", "a@z b@y", "a@z b@y"),
            ("a swap", "a@x b@y", "a@x b@y", "a@y b@x", "a@y b@x"),
            ("another proxy has made the swap", "a@x b@y", "a@y b@x", "a@y b@x", "a@y b@x"),
            ("this proxy has yet to learn of the move", "a@x", "a@y", "a@x", "a@y"),
            ("another proxy has removed it meanwhile", "a@x", "", "a@y", "a@y"),
            ("a stranger", "a@x", "a@x", "b@x", "b@x"),
            ("a first name", "@x", "@x", "a@x", "a@x"),
            ("no more name", "a@x", "a@x", "@x", "@x"),
            ("the address of a node from the API", "a@x", "a@x @y", "a@y", "a@y"),
            ("a stranger at such an address", "", "a@x", "b@x", "b@x"),
        ] {
            let stored =
                StoredNodes { configured: nodes(before), nodes: nodes(in_use), ..StoredNodes::default() };
            assert_eq!(stored.merge(&nodes(configured)), nodes(expected), "{why}");
        }
    }

    #[test]
    fn a_list_of_release_0_5_opens_and_stays_the_same_without_names() {
        let record = r#"{"host":"x","port":80,"priority":0,"active":true,"maintenance":false}"#;
        let old = format!(r#"{{"configured":[{record}],"nodes":[{record}]}}"#);
        let mut stored = StoredNodes::from_json(old.as_bytes()).unwrap();
        assert_eq!(stored.nodes, nodes("@x"));
        assert_eq!(String::from_utf8(stored.to_json()).unwrap().replace([' ', '\n'], ""), old);

        stored.nodes = nodes("a@x");
        assert_eq!(StoredNodes::from_json(&stored.to_json()).unwrap(), stored);
    }

    #[test]
    fn what_is_stored_reads_back() {
        let v6 = Node { id: "[::1]:80".parse().unwrap(), tls: true, ..node(1, -2) };
        let renamed = vec![(node(7, 0).id, v6.id.clone())];
        let draining = [(1, false), (2, true)];
        let draining =
            draining.map(|(port, leaves)| DrainingNode { id: node(port, 0).id, last: 7, leaves }).into();
        let missing = nodes("a@x");
        let stored = StoredNodes {
            configured: vec![node(1, 0)],
            nodes: vec![v6],
            renamed,
            draining,
            missing,
            is_paused: true,
        };
        let record = r#"{"host":"::1","port":80,"priority":-2,"active":true,"maintenance":false,"tls":true}"#;
        let text: String = String::from_utf8(stored.to_json()).unwrap().split_ascii_whitespace().collect();
        assert!(text.contains(record), "{text}");
        assert_eq!(StoredNodes::from_json(&stored.to_json()).unwrap(), stored);
        assert!(StoredNodes::from_json(b"{").is_err());
        let without = br#"{"configured":[],"nodes":[]}"#;
        assert_eq!(StoredNodes::from_json(without).unwrap(), StoredNodes::default());
    }
}
