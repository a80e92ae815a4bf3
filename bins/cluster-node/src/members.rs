//! Persists the cluster's members. Changes made through the API survive a restart, but later changes to flags
//! or the file override them.

use std::path::{Path, PathBuf};

use cluster::{Node, PublicKey};
use daemon::Failure;
use daemon::state_dir::{StateDir, StateDirError};
use serde::{Deserialize, Serialize};

/// Version of the file format. Later versions must still read earlier ones.
const FORMAT: u32 = 1;
const FILE: &str = "members.json";

/// The peers of this node, and the expected size of the cluster if it is set.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Members {
    /// The peers.
    pub peers: Vec<Node>,
    /// `--expect`.
    pub expect: Option<usize>,
}

impl Members {
    fn get(&self, name: &str) -> Option<&Node> {
        self.peers.iter().find(|peer| *peer.name == *name)
    }

    /// Logs how these members differ from the configured ones.
    pub fn log_changes(&self, configured: &Self) {
        if self == configured {
            return;
        }
        let names = |of: &Self, without: &dyn Fn(&Node) -> bool| {
            let names = of.peers.iter().filter(|peer| !without(peer)).map(|peer| &*peer.name);
            names.collect::<Vec<_>>().join(", ")
        };
        let added = names(self, &|peer| configured.peers.contains(peer));
        let removed = names(configured, &|peer| self.get(&peer.name).is_some());
        let expect = self.expect;
        tracing::info!(added, removed, expect, "using the members that the API set in an earlier run");
    }
}

/// Parses and validates a peer.
///
/// # Errors
/// A message that says which part is invalid.
pub fn node(name: &str, addr: &str, key: Option<&str>) -> Result<Node, String> {
    let node = Node::new(name, addr);
    node.check().map_err(|error| error.to_string())?;
    match key {
        None => Ok(node),
        Some(text) => {
            let key: PublicKey = text.parse().map_err(|_| {
                format!(
                    "'{text}' is not a public key: expected the 40 characters that \
                     `cluster-node keygen --public-of FILE` prints"
                )
            })?;
            Ok(node.with_key(key))
        }
    }
}

/// Adds a peer, or replaces the one with the same name.
pub fn put(peers: &mut Vec<Node>, node: Node) {
    match peers.iter_mut().find(|peer| peer.name == node.name) {
        Some(peer) => *peer = node,
        None => peers.push(node),
    }
}

/// The contents of `members.json`.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Stored {
    /// The configured members when flags and file were last read.
    pub configured: Members,
    /// The members that were in effect.
    pub current: Members,
}

impl Stored {
    /// Merges a new configuration with the API's changes, which stay unless the configuration has since
    /// changed the same item.
    pub fn merge(&self, configured: &Members) -> Members {
        let mut merged = self.current.clone();
        for gone in self.configured.peers.iter().filter(|peer| configured.get(&peer.name).is_none()) {
            merged.peers.retain(|peer| peer.name != gone.name);
        }
        for node in configured.peers.iter().filter(|node| !self.configured.peers.contains(node)) {
            put(&mut merged.peers, node.clone());
        }
        if configured.expect != self.configured.expect {
            merged.expect = configured.expect;
        }
        merged
    }

    fn to_json(&self) -> Vec<u8> {
        let (configured, current) = (Record::of(&self.configured), Record::of(&self.current));
        let document = Document { format: FORMAT, configured, current };
        serde_json::to_vec_pretty(&document).unwrap_or_default()
    }

    fn from_json(path: &Path, text: &[u8]) -> Result<Self, Failure> {
        let damaged = |why: String| {
            let path = path.display();
            Failure::running(format!(
                "{path} is damaged ({why}): restore it, or delete it and repeat the peer changes that were \
                 made through the API"
            ))
        };
        let Head { format } = serde_json::from_slice(text).map_err(|error| damaged(error.to_string()))?;
        if format > FORMAT {
            return Err(failure(&StateDirError::Newer { path: path.into(), found: format, known: FORMAT }));
        }
        let document: Document = serde_json::from_slice(text).map_err(|error| damaged(error.to_string()))?;
        let members = |record: Record| record.members().map_err(damaged);
        Ok(Self { configured: members(document.configured)?, current: members(document.current)? })
    }
}

#[derive(Deserialize)]
struct Head {
    format: u32,
}

#[derive(Serialize, Deserialize)]
struct Document {
    format: u32,
    configured: Record,
    current: Record,
}

#[derive(Serialize, Deserialize)]
struct Record {
    peers: Vec<Peer>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    expect: Option<usize>,
}

#[derive(Serialize, Deserialize)]
struct Peer {
    name: String,
    addr: String,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    key: Option<String>,
}

impl Record {
    fn of(members: &Members) -> Self {
        let peer = |node: &Node| Peer {
            name: node.name.to_string(),
            addr: node.addr.clone(),
            key: node.key.map(|key| key.to_string()),
        };
        Self { peers: members.peers.iter().map(peer).collect(), expect: members.expect }
    }

    fn members(self) -> Result<Members, String> {
        let peers = self.peers.iter().map(|peer| node(&peer.name, &peer.addr, peer.key.as_deref()));
        Ok(Members { peers: peers.collect::<Result<_, _>>()?, expect: self.expect })
    }
}

/// Where a node's members are stored.
pub fn directory(data_dir: &Path, node: &str) -> PathBuf {
    data_dir.join(format!("node-{node}"))
}

fn failure(error: &StateDirError) -> Failure {
    Failure::code(error.exit_code(), error.to_string())
}

/// The on-disk store of a node's members.
#[derive(Debug)]
pub struct Store {
    dir: PathBuf,
    /// Opened on the first write, so that nothing is created for a node whose members never changed.
    held: Option<StateDir>,
    stored: Option<Stored>,
}

impl Store {
    /// Reads the named node's stored members from the data directory, if there are any, and makes them private.
    ///
    /// # Errors
    /// When the file is unreadable or from a later version: with the wrong members, a node could see a false
    /// quorum.
    pub fn read(data_dir: &Path, node: &str) -> Result<Self, Failure> {
        let dir = directory(data_dir, node);
        daemon::private::restrict(&dir, |_| true);
        let path = dir.join(FILE);
        let stored = match std::fs::read(&path) {
            Ok(text) => Some(Stored::from_json(&path, &text)?),
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => None,
            Err(error) => {
                let advice = "pass a --data-dir that this user can read and write";
                return Err(Failure::running(format!("cannot read {}: {error}; {advice}", path.display())));
            }
        };
        Ok(Self { dir, held: None, stored })
    }

    /// The members at start: the configured ones, with the changes that the API made in earlier runs.
    pub fn members(&self, configured: &Members) -> Members {
        self.stored.as_ref().map_or_else(|| configured.clone(), |stored| stored.merge(configured))
    }

    /// Saves the current members. Creates no file while they equal the configured ones.
    ///
    /// # Errors
    /// Why they could not be saved.
    pub fn save(&mut self, configured: &Members, current: &Members) -> Result<(), String> {
        let new = Stored { configured: configured.clone(), current: current.clone() };
        if self.stored.as_ref() == Some(&new) || self.stored.is_none() && configured == current {
            return Ok(());
        }
        let dir = match self.held.take() {
            Some(dir) => dir,
            None => StateDir::open(&self.dir).map_err(|error| error.to_string())?,
        };
        let written = dir.write_atomic(FILE, &new.to_json());
        self.held = Some(dir);
        written.map_err(|error| format!("cannot write {}: {error}", self.dir.join(FILE).display()))?;
        self.stored = Some(new);
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn members(peers: &[(&str, u16)], expect: Option<usize>) -> Members {
        let node = |(name, port): &(&str, u16)| Node::new(*name, format!("tcp://h:{port}"));
        Members { peers: peers.iter().map(node).collect(), expect }
    }

    #[test]
    fn changes_by_the_api_persist_until_the_configuration_changes_the_same() {
        let configured = members(&[("a", 1), ("b", 1), ("c", 1)], None);
        // a was removed, b moved, d added.
        let current = members(&[("b", 2), ("c", 1), ("d", 1)], Some(5));
        let stored = Stored { configured: configured.clone(), current: current.clone() };
        assert_eq!(stored.merge(&configured), current);
        let changed = members(&[("a", 3), ("b", 1), ("e", 1)], Some(3));
        let merged = members(&[("b", 2), ("d", 1), ("a", 3), ("e", 1)], Some(3));
        assert_eq!(stored.merge(&changed), merged, "a is back with its new address, c is gone, e is new");
    }

    /// A file of the first version, which every later one has to read.
    const FORMAT_1: &str = r#"{
  "format": 1,
  "configured": {
    "peers": [
      { "name": "n2", "addr": "tcp://10.0.0.2:9654" }
    ],
    "expect": 2
  },
  "current": {
    "peers": [
      { "name": "n2", "addr": "tcp://10.0.0.2:9654" },
      { "name": "n3", "addr": "tcp://10.0.0.3:9654", "key": "EnT:/rUPeL1oVB<D6WQLcKStG{2^ky(qn2&-Sh+>" }
    ]
  }
}"#;

    #[test]
    fn files_of_all_versions_are_read() {
        let stored = Stored::from_json(Path::new("x"), FORMAT_1.as_bytes()).unwrap();
        let names = |members: &Members| -> Vec<String> {
            members.peers.iter().map(|peer| peer.name.to_string()).collect()
        };
        assert_eq!((names(&stored.configured), stored.configured.expect), (vec!["n2".into()], Some(2)));
        assert_eq!((names(&stored.current), stored.current.expect), (vec!["n2".into(), "n3".into()], None));
        assert!(stored.current.peers[1].key.is_some());
        assert_eq!(Stored::from_json(Path::new("x"), &stored.to_json()).unwrap(), stored);
    }

    #[test]
    fn unreadable_members_file_is_an_error() {
        let newer = Stored::from_json(Path::new("x"), br#"{"format":2,"members":{}}"#).unwrap_err();
        assert!(newer.to_string().contains("use a newer version"), "{newer}");
        let cut = Stored::from_json(Path::new("x"), &FORMAT_1.as_bytes()[..80]).unwrap_err();
        assert!(cut.to_string().contains("damaged"), "{cut}");
    }

    #[test]
    fn nothing_is_made_until_something_is_changed() {
        let dir = testkit::TempDir::new();
        let read = || Store::read(&dir, "n1").unwrap();
        let configured = members(&[("a", 1)], None);
        let mut store = read();
        store.save(&configured, &configured).unwrap();
        assert!(std::fs::read_dir(&*dir).unwrap().next().is_none());
        let current = members(&[("a", 1), ("b", 1)], None);
        store.save(&configured, &current).unwrap();
        let mut second = read();
        assert_eq!(second.members(&configured), current);
        let refused = second.save(&configured, &configured).unwrap_err();
        assert!(refused.contains("in use by process"), "{refused}");
        assert!(Store::read(&dir.write("file", ""), "n1").is_err());
        drop(store);
        second.save(&configured, &configured).unwrap();
        assert_eq!(read().members(&configured), configured);
    }
}
