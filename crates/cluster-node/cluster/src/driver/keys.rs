//! The keys of this node and of each peer.

use std::collections::{HashMap, HashSet};
use std::sync::Arc;

use zmq_link::{Authenticator, KeyPair, PublicKey};

use crate::error::NodeError;
use crate::identity::{Attempt, Identity};
use crate::node::Node;

/// The keys of a node and its peers.
#[derive(Debug)]
pub(crate) struct Keys {
    name: Arc<str>,
    identity: Identity,
    peers: HashMap<Arc<str>, PeerKeys>,
    allowed: Authenticator,
    /// Grows with each change.
    version: u64,
}

#[derive(Debug)]
struct PeerKeys {
    node: Node,
    accepts: Vec<PublicKey>,
    attempts: Vec<Attempt>,
    /// The attempt that comes next, or that led to the current link.
    at: usize,
}

impl PeerKeys {
    fn new(own: &str, identity: &Identity, node: Node) -> Result<Self, NodeError> {
        node.check()?;
        if &*node.name == own {
            return Err(NodeError::Own(node.name));
        }
        let (accepts, attempts) = (identity.accepts(&node)?, identity.attempts(own, &node)?);
        Ok(Self { node, accepts, attempts, at: 0 })
    }
}

/// The owner of each key. With one key for two nodes, a link could belong to either.
struct KeyOwners(HashMap<PublicKey, Arc<str>>);

impl KeyOwners {
    fn new(own: &str, identity: &Identity) -> Result<Self, NodeError> {
        let own: Arc<str> = own.into();
        Ok(Self(identity.owns(&own)?.into_iter().map(|key| (key, Arc::clone(&own))).collect()))
    }

    fn claim(&mut self, peer: &PeerKeys) -> Result<(), NodeError> {
        let name = &peer.node.name;
        for key in &peer.accepts {
            let other = self.0.insert(*key, Arc::clone(name)).filter(|other| other != name);
            let Some(other) = other else { continue };
            // Blame the configured key, not the derived one.
            let (name, other) =
                if peer.node.key.is_some() { (Arc::clone(name), other) } else { (other, Arc::clone(name)) };
            return Err(NodeError::KeyTwice { name, other });
        }
        Ok(())
    }
}

impl Identity {
    /// Validates `nodes` as the complete peer list of the node `own`. Returns the index and error of each
    /// invalid one.
    pub fn problems(&self, own: &str, nodes: &[Node]) -> Vec<(usize, NodeError)> {
        let mut names = HashSet::new();
        let mut owners = match KeyOwners::new(own, self) {
            Ok(owners) => owners,
            Err(error) => return vec![(0, error)],
        };
        let mut check = |node: &Node| {
            let keys = PeerKeys::new(own, self, node.clone())?;
            if !names.insert(Arc::clone(&node.name)) {
                return Err(NodeError::Twice(Arc::clone(&node.name)));
            }
            owners.claim(&keys)
        };
        nodes.iter().enumerate().filter_map(|(at, node)| Some((at, check(node).err()?))).collect()
    }
}

impl Keys {
    pub(crate) fn new(name: Arc<str>, identity: Identity) -> Result<Self, zmq_link::KeyError> {
        let allowed = Authenticator::new(std::iter::empty::<(PublicKey, String)>())?;
        Ok(Self { name, identity, peers: HashMap::new(), allowed, version: 0 })
    }

    /// The authenticator for incoming connections; it follows all later changes.
    pub(crate) fn allowed(&self) -> Authenticator {
        self.allowed.clone()
    }

    /// The listener's key pair.
    pub(crate) fn server_key(&self) -> Result<KeyPair, NodeError> {
        self.identity.server_key(&self.name)
    }

    /// Atomically replaces the identity (if given), removes peers, and adds or changes others. Returns the
    /// names of the peers whose keys changed.
    pub(crate) fn change(
        &mut self,
        identity: Option<Identity>,
        removed: &[Arc<str>],
        nodes: Vec<Node>,
    ) -> Result<Vec<Arc<str>>, NodeError> {
        let with = identity.as_ref().unwrap_or(&self.identity);
        let named: HashSet<_> = removed.iter().chain(nodes.iter().map(|node| &node.name)).cloned().collect();
        let mut unchanged: Vec<_> =
            self.peers.values().filter(|peer| !named.contains(&peer.node.name)).collect();
        // A new identity also changes the keys of the unchanged peers.
        let again = if identity.is_some() { std::mem::take(&mut unchanged) } else { Vec::new() };
        let nodes = nodes.into_iter().chain(again.into_iter().map(|peer| peer.node.clone()));
        let peers = nodes.map(|node| PeerKeys::new(&self.name, with, node)).collect::<Result<Vec<_>, _>>()?;
        let mut owners = KeyOwners::new(&self.name, with)?;
        unchanged.into_iter().chain(&peers).try_for_each(|peer| owners.claim(peer))?;
        removed.iter().for_each(|name| drop(self.peers.remove(name)));
        let mut rekeyed = Vec::new();
        for peer in peers {
            let name = Arc::clone(&peer.node.name);
            let accepts = peer.accepts.clone();
            if self.peers.insert(Arc::clone(&name), peer).is_some_and(|before| before.accepts != accepts) {
                rekeyed.push(name);
            }
        }
        if let Some(identity) = identity {
            self.identity = identity;
        }
        self.publish()?;
        Ok(rekeyed)
    }

    pub(crate) fn identity(&self) -> &Identity {
        &self.identity
    }

    /// Changes when keys may have been withdrawn.
    pub(crate) fn version(&self) -> u64 {
        self.version
    }

    /// Whether these keys are still allowed for dialing this peer.
    pub(crate) fn may_dial(&self, name: &str, with: &Attempt) -> bool {
        let same =
            |attempt: &Attempt| (attempt.own.public(), attempt.server) == (with.own.public(), with.server);
        self.peers.get(name).is_some_and(|peer| peer.attempts.iter().any(same))
    }

    /// Whether this peer may connect with this key.
    pub(crate) fn may_come(&self, name: &str, key: &PublicKey) -> bool {
        self.peers.get(name).is_some_and(|peer| peer.accepts.contains(key))
    }

    fn publish(&mut self) -> Result<(), NodeError> {
        self.version += 1;
        let keys = self.peers.values();
        let keys = keys.flat_map(|peer| peer.accepts.iter().map(|key| (*key, peer.node.name.to_string())));
        self.allowed.replace(keys).map_err(|error| NodeError::Name(error.to_string()))
    }

    /// The keys for the next attempt to dial this peer.
    pub(crate) fn attempt(&self, name: &str) -> Option<Attempt> {
        let peer = self.peers.get(name)?;
        peer.attempts.get(peer.at).cloned()
    }

    /// Whether no other keys remain after those of the next attempt.
    pub(crate) fn is_last_attempt(&self, name: &str) -> bool {
        self.peers.get(name).is_none_or(|peer| peer.at + 1 >= peer.attempts.len())
    }

    /// Moves to the next keys after a mismatch. Returns false when all were tried and it starts over.
    pub(crate) fn try_next(&mut self, name: &str) -> bool {
        let Some(peer) = self.peers.get_mut(name) else { return false };
        peer.at = (peer.at + 1) % peer.attempts.len().max(1);
        peer.at != 0
    }
}
