//! Persists which nodes this agent added, because spawn-proxy does not record a node's owner.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use common::node::NodeId;
use daemon::state_dir::{StateDir, StateDirError};
use serde::{Deserialize, Serialize};
use sha2::{Digest, Sha256};

use super::plan::{NodeStatus, OwnedNode};

/// Version of the file format.
const FORMAT: u32 = 1;

/// The state file that lists our nodes for one service at one proxy.
#[derive(Clone, Debug)]
pub struct OwnedNodesFile {
    dir: Arc<StateDir>,
    name: String,
    service: String,
    api: String,
}

/// The file's content. Times are wall-clock times, so that a node's absence can be measured across restarts.
/// A wrong clock removes a departed node too early or too late.
#[derive(Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct Content {
    service: String,
    api: String,
    nodes: Vec<NodeEntry>,
}

#[derive(Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct NodeEntry {
    node: String,
    state: NodeState,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    left_at_seconds: Option<u64>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    priority: Option<i64>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
enum NodeState {
    Changing,
    Here,
    Left,
}

/// Checks the state directory's format for [`OwnedNodesFile`], and makes its files private. Call it once,
/// before first use.
///
/// # Errors
/// When a later version wrote it, or it cannot be read.
pub fn check_format(dir: &StateDir) -> Result<(), StateDirError> {
    dir.check_format("spawn", FORMAT)?;
    dir.restrict(|name| name.starts_with("spawn-") && name.ends_with(".json"));
    Ok(())
}

impl OwnedNodesFile {
    /// The file for one `[[spawn]]`.
    pub fn new(dir: Arc<StateDir>, service: &str, api: &str) -> Self {
        let digest = Sha256::digest(format!("{service}\n{api}"));
        let hash: String = digest[..8].iter().map(|byte| format!("{byte:02x}")).collect();
        Self { dir, name: format!("spawn-{hash}.json"), service: service.to_owned(), api: api.to_owned() }
    }

    /// Loads our nodes. `now` is the current plan time, whose origin must lie far in the past.
    ///
    /// # Errors
    /// A message that names the file and says what to do.
    pub fn load(&self, now: Duration) -> Result<BTreeMap<NodeId, OwnedNode>, String> {
        let path = self.dir.file(&self.name);
        let shown = path.display();
        let damaged = |what: String| {
            format!(
                "{shown} is damaged ({what}): restore it, or delete it and manually remove the nodes that \
                 this agent added"
            )
        };
        let bytes = self.dir.read(&self.name).map_err(|error| format!("cannot read {shown}: {error}"))?;
        let Some(bytes) = bytes else { return Ok(BTreeMap::new()) };
        let content: Content = serde_json::from_slice(&bytes).map_err(|error| damaged(error.to_string()))?;
        let wall = wall();
        let nodes = content.nodes.into_iter().map(|entry| {
            let id: NodeId = entry.node.parse().map_err(|error| damaged(format!("{error}")))?;
            let owned = match entry.state {
                NodeState::Changing => OwnedNode::changing(entry.priority, now),
                NodeState::Here => OwnedNode::new(NodeStatus::Here, entry.priority),
                NodeState::Left => {
                    let gone = wall.saturating_sub(entry.left_at_seconds.unwrap_or(wall));
                    let since = now.saturating_sub(Duration::from_secs(gone));
                    OwnedNode::new(NodeStatus::Left { since }, entry.priority)
                }
            };
            Ok((id, owned))
        });
        nodes.collect()
    }

    /// Saves our nodes atomically.
    ///
    /// # Errors
    /// A message that names the file.
    pub fn save(&self, owned: &BTreeMap<NodeId, OwnedNode>, now: Duration) -> Result<(), String> {
        let wall = wall();
        let entries = owned.iter().map(|(id, owned)| {
            let (state, left_at_seconds) = match owned.status {
                NodeStatus::Changing => (NodeState::Changing, None),
                NodeStatus::Here => (NodeState::Here, None),
                NodeStatus::Left { since } => {
                    (NodeState::Left, Some(wall.saturating_sub(now.saturating_sub(since).as_secs())))
                }
            };
            NodeEntry { node: id.to_string(), state, left_at_seconds, priority: owned.priority }
        });
        let content =
            Content { service: self.service.clone(), api: self.api.clone(), nodes: entries.collect() };
        let written = serde_json::to_vec_pretty(&content)
            .map_err(std::io::Error::other)
            .and_then(|bytes| self.dir.write_atomic(&self.name, &bytes));
        written.map_err(|error| format!("cannot write {}: {error}", self.dir.file(&self.name).display()))
    }
}

fn wall() -> u64 {
    SystemTime::now().duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default().as_secs()
}

#[cfg(test)]
mod tests {
    use super::super::clock::PlanClock;
    use super::*;

    fn at(seconds: u64) -> Duration {
        Duration::from_secs(seconds)
    }

    #[test]
    fn owned_nodes_are_restored() {
        let temp = tempfile::tempdir().unwrap();
        let dir = Arc::new(StateDir::open(temp.path()).unwrap());
        check_format(&dir).unwrap();
        let owned_file = OwnedNodesFile::new(dir.clone(), "web", "http://h:1");
        assert!(owned_file.load(at(0)).unwrap().is_empty());
        let id = |port| NodeId::new("::1", port).unwrap();
        let owned = BTreeMap::from([
            (id(1), OwnedNode::new(NodeStatus::Changing, None)),
            (id(2), OwnedNode::new(NodeStatus::Here, Some(-3))),
            (id(3), OwnedNode::new(NodeStatus::Left { since: at(40) }, None)),
        ]);
        owned_file.save(&owned, at(100)).unwrap();
        let found = owned_file.load(at(1000)).unwrap();
        assert_eq!(found.keys().collect::<Vec<_>>(), owned.keys().collect::<Vec<_>>());
        assert_eq!((found[&id(1)].status, found[&id(2)].status), (NodeStatus::Changing, NodeStatus::Here));
        assert_eq!(found[&id(2)].priority, Some(-3));
        let NodeStatus::Left { since } = found[&id(3)].status else { panic!() };
        assert!(since <= at(940) && since > at(900), "{since:?}");
        // A different service or proxy has its own file.
        assert!(OwnedNodesFile::new(dir.clone(), "api", "http://h:1").load(at(0)).unwrap().is_empty());
        assert!(OwnedNodesFile::new(dir, "web", "http://h:2").load(at(0)).unwrap().is_empty());
    }

    #[test]
    fn departure_time_survives_restarts() {
        let temp = tempfile::tempdir().unwrap();
        let owned_file =
            OwnedNodesFile::new(Arc::new(StateDir::open(temp.path()).unwrap()), "web", "http://h:1");
        let id = NodeId::new("::1", 1).unwrap();
        let earlier = PlanClock::start().now();
        let gone = NodeStatus::Left { since: earlier - at(3600) };
        owned_file.save(&BTreeMap::from([(id.clone(), OwnedNode::new(gone, None))]), earlier).unwrap();
        // Across two restarts, each with a fresh clock.
        for _ in 0..2 {
            let now = PlanClock::start().now();
            let found = owned_file.load(now).unwrap();
            let NodeStatus::Left { since } = found[&id].status else { panic!() };
            assert!(now - since >= at(3600), "{:?}", now - since);
            owned_file.save(&found, now).unwrap();
        }
        let long_ago = Content {
            service: "web".to_owned(),
            api: "http://h:1".to_owned(),
            nodes: vec![NodeEntry {
                node: id.to_string(),
                state: NodeState::Left,
                left_at_seconds: Some(0),
                priority: None,
            }],
        };
        owned_file.dir.write_atomic(&owned_file.name, &serde_json::to_vec(&long_ago).unwrap()).unwrap();
        let now = PlanClock::start().now();
        let NodeStatus::Left { since } = owned_file.load(now).unwrap()[&id].status else { panic!() };
        assert!(now - since >= at(wall() - 1), "as long as a wall clock can tell");
    }

    #[test]
    fn a_damaged_file_is_named_and_not_taken_for_nothing() {
        let temp = tempfile::tempdir().unwrap();
        let dir = Arc::new(StateDir::open(temp.path()).unwrap());
        let owned_file = OwnedNodesFile::new(dir.clone(), "web", "http://h:1");
        dir.write_atomic(&owned_file.name, b"{\"service\":").unwrap();
        let error = owned_file.load(at(0)).unwrap_err();
        assert!(error.contains(&owned_file.name) && error.contains("is damaged"), "{error}");
    }
}
