//! Stores the nodes in the data directory, so that changes through the API survive a restart, and merges the
//! configuration into them.

use std::collections::HashMap;
use std::sync::Arc;

use common::node::{Node, NodeId, Priority};
use daemon::state_dir::StateDir;
use serde::{Deserialize, Serialize};
use update_log::Term;

use super::drain::DrainingNode;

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
            priority: node.priority.0,
            active: node.active,
            maintenance: node.maintenance,
            tls: node.tls,
        }
    }
}

impl NodeRecord {
    fn node(&self) -> Result<Node, String> {
        Ok(Node {
            id: NodeId::new(&self.host, self.port).map_err(|error| error.to_string())?,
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
}

impl StoredNodes {
    /// Serializes to the content of the file.
    pub fn to_json(&self) -> Vec<u8> {
        let records = |nodes: &[Node]| nodes.iter().map(NodeRecord::from).collect();
        let renamed = self.renamed.iter().map(|(old, new)| (old.to_string(), new.to_string())).collect();
        let draining = self.draining.iter().map(|one| (one.id.to_string(), one.last)).collect();
        let leaving = self.draining.iter().filter(|one| one.leaves).map(|one| one.id.to_string()).collect();
        let (configured, nodes) = (records(&self.configured), records(&self.nodes));
        let document = StoredDocument { configured, nodes, renamed, draining, leaving };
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
        })
    }

    /// The configured nodes that are not in use, because they were removed through the API.
    pub fn removed(&self) -> impl Iterator<Item = &NodeId> {
        let in_force = |id: &NodeId| self.nodes.iter().any(|node| node.id == *id);
        self.configured.iter().map(|node| &node.id).filter(move |id| !in_force(id))
    }

    /// The nodes after `configured` is loaded. Changes through the API win over the configuration, except
    /// where the configuration itself has changed since it was last loaded.
    pub fn merge(&self, configured: &[Node]) -> Vec<Node> {
        let before: HashMap<&NodeId, &Node> = self.configured.iter().map(|node| (&node.id, node)).collect();
        let after: HashMap<&NodeId, &Node> = configured.iter().map(|node| (&node.id, node)).collect();
        let kept =
            self.nodes.iter().filter_map(|current| match (before.get(&current.id), after.get(&current.id)) {
                (Some(_), None) => None,
                (None, None) => Some(current.clone()),
                (None, Some(new)) => Some((*new).clone()),
                (Some(old), Some(new)) => Some(apply_difference(old, new, current)),
            });
        let mut nodes: Vec<Node> = kept.collect();
        let known = |id: &NodeId| before.contains_key(id) || self.nodes.iter().any(|node| node.id == *id);
        nodes.extend(configured.iter().filter(|node| !known(&node.id)).cloned());
        nodes
    }
}

fn apply_difference(old: &Node, new: &Node, current: &Node) -> Node {
    Node {
        id: current.id.clone(),
        priority: if old.priority == new.priority { current.priority } else { new.priority },
        active: if old.active == new.active { current.active } else { new.active },
        maintenance: if old.maintenance == new.maintenance { current.maintenance } else { new.maintenance },
        tls: if old.tls == new.tls { current.tls } else { new.tls },
    }
}

#[cfg(test)]
mod tests {
    use super::*;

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
    fn what_is_stored_reads_back() {
        let v6 = Node { id: "[::1]:80".parse().unwrap(), tls: true, ..node(1, -2) };
        let renamed = vec![(node(7, 0).id, v6.id.clone())];
        let draining = [(1, false), (2, true)];
        let draining =
            draining.map(|(port, leaves)| DrainingNode { id: node(port, 0).id, last: 7, leaves }).into();
        let stored = StoredNodes { configured: vec![node(1, 0)], nodes: vec![v6], renamed, draining };
        let record = r#"{"host":"::1","port":80,"priority":-2,"active":true,"maintenance":false,"tls":true}"#;
        let text: String = String::from_utf8(stored.to_json()).unwrap().split_ascii_whitespace().collect();
        assert!(text.contains(record), "{text}");
        assert_eq!(StoredNodes::from_json(&stored.to_json()).unwrap(), stored);
        assert!(StoredNodes::from_json(b"{").is_err());
        let without = br#"{"configured":[],"nodes":[]}"#;
        assert_eq!(StoredNodes::from_json(without).unwrap(), StoredNodes::default());
    }
}
