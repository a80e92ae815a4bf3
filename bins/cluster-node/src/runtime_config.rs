//! Settings and peers that the API and reloads change while the node runs.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use cluster::{ClusterError, Manager, Node, NodeError};
use serde_json::{Map, Value};
use tokio::task::block_in_place;

use crate::config::NodeConfig;
use crate::members::{Members, Store, put};
use crate::tunables::Tunables;

/// The configuration in effect, and the one that was last read.
#[derive(Debug)]
pub struct RuntimeConfig {
    manager: Arc<Manager>,
    /// Serializes changes of the members, which may take a while.
    change_lock: tokio::sync::Mutex<()>,
    state: Mutex<RuntimeState>,
}

#[derive(Debug)]
struct RuntimeState {
    token_duration: Duration,
    file: Tunables,
    /// The configured peers when flags and file were last read.
    configured: Vec<Node>,
    /// The peers in effect.
    peers: Vec<Node>,
    store: Store,
    keyring_digest: [u8; 32],
}

/// Why a call to the API has changed nothing.
#[derive(Debug)]
pub enum NotChanged {
    /// The settings are invalid. The text lists every problem.
    Settings(String),
    /// The peer is invalid or unknown.
    Node(NodeError),
    /// A restart would have forgotten the change, and might then have found a false quorum.
    Unsaved(String),
}

impl RuntimeState {
    fn save(&mut self, members: &Members) -> Result<(), String> {
        let configured = Members { peers: self.configured.clone(), expect: self.file.cluster.expect };
        block_in_place(|| self.store.save(&configured, members))
    }

    /// Saves the members in effect, after the configuration has changed. The next start can do without that, because it
    /// compares the configuration itself.
    fn save_if_possible(&mut self, expect: Option<usize>) {
        if let Err(why) = self.save(&Members { peers: self.peers.clone(), expect }) {
            tracing::warn!("cannot save the members: {why}");
        }
    }
}

impl RuntimeConfig {
    /// Starts from the initial configuration, with these peers in effect.
    pub fn new(manager: Arc<Manager>, config: &NodeConfig, peers: Vec<Node>, store: Store) -> Self {
        let mut state = RuntimeState {
            token_duration: config.tunables.token_duration,
            file: config.tunables.clone(),
            configured: config.nodes.clone(),
            peers,
            store,
            keyring_digest: config.keyring_digest,
        };
        // The configuration may have changed since the last run.
        state.save_if_possible(manager.settings().expect);
        Self { manager, change_lock: tokio::sync::Mutex::default(), state: Mutex::new(state) }
    }

    fn lock(&self) -> MutexGuard<'_, RuntimeState> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// The current settings.
    pub fn tunables(&self) -> Tunables {
        self.in_force(&self.lock())
    }

    fn in_force(&self, state: &RuntimeState) -> Tunables {
        Tunables { cluster: self.manager.settings(), token_duration: state.token_duration }
    }

    /// Applies changes atomically, and returns the resulting settings.
    ///
    /// # Errors
    /// Why nothing was changed.
    pub fn change(&self, changes: &Map<String, Value>) -> Result<Tunables, NotChanged> {
        let mut state = self.lock();
        let tunables = self.in_force(&state).changed(changes).map_err(NotChanged::Settings)?;

        let members = Members { peers: state.peers.clone(), expect: tunables.cluster.expect };
        state.save(&members).map_err(NotChanged::Unsaved)?;
        self.put(&mut state, &tunables).map_err(NotChanged::Settings)?;
        Ok(tunables)
    }

    /// Adds or changes a peer.
    ///
    /// # Errors
    /// Why nothing was changed.
    pub async fn put_node(&self, node: Node) -> Result<(), NotChanged> {
        self.change_peers(|peers| put(peers, node.clone()), || self.manager.add_node(node.clone())).await
    }

    /// Removes a peer.
    ///
    /// # Errors
    /// Why nothing was changed.
    pub async fn remove_node(&self, name: &str) -> Result<(), NotChanged> {
        self.change_peers(|peers| peers.retain(|peer| *peer.name != *name), || self.manager.remove_node(name))
            .await
    }

    /// Saves the edited list before the cluster acts on it, because a peer that has left cannot be taken back.
    async fn change_peers(
        &self,
        edit: impl FnOnce(&mut Vec<Node>),
        apply: impl FnOnce() -> Result<(), NodeError>,
    ) -> Result<(), NotChanged> {
        let _guard = self.change_lock.lock().await;
        let mut state = self.lock();

        let mut members = Members { peers: state.peers.clone(), expect: self.manager.settings().expect };
        edit(&mut members.peers);
        state.save(&members).map_err(NotChanged::Unsaved)?;

        if let Err(error) = apply() {
            state.save_if_possible(members.expect);
            return Err(NotChanged::Node(error));
        }
        state.peers = members.peers;
        Ok(())
    }

    fn put(&self, state: &mut RuntimeState, tunables: &Tunables) -> Result<(), String> {
        self.manager.update_settings(tunables.cluster.clone()).map_err(|error| error.to_string())?;
        state.token_duration = tunables.token_duration;
        Ok(())
    }

    /// Applies the differences from the configuration as it was last read; other changes made through the API
    /// stay.
    ///
    /// # Errors
    /// When the new configuration cannot be applied. Everything is checked before anything is changed.
    pub async fn reload(&self, config: &NodeConfig) -> Result<(), String> {
        let _guard = self.change_lock.lock().await;
        let tunables = {
            let state = self.lock();
            self.in_force(&state).reloaded(&state.file, &config.tunables)
        };
        let problems = tunables.problems();
        if !problems.is_empty() {
            return Err(format!(
                "the configuration conflicts with settings changed through the API: {}",
                problems.join("; ")
            ));
        }
        let (names, nodes, other_secrets) = {
            let state = self.lock();
            let (new, gone): (Vec<_>, Vec<_>) =
                differing(&state.configured, &config.nodes).partition(|(_, is_new)| *is_new);
            let names: Vec<_> = gone.iter().map(|(node, _)| Arc::clone(&node.name)).collect();
            let nodes: Vec<_> = new.iter().map(|(node, _)| (*node).clone()).collect();
            (names, nodes, state.keyring_digest != config.keyring_digest)
        };
        if other_secrets {
            let Some(ring) = config.keyring.clone() else {
                return Err("secret-file: cannot be removed by a reload; restart the node".to_owned());
            };
            match self.manager.reconfigure(ring, &names, nodes.clone()).await {
                // Everything is applied except the rebind, which the cluster logs and retries until it
                // succeeds.
                Err(ClusterError::Link(_)) => {}
                other => other.map_err(|error| error.to_string())?,
            }
            tracing::info!("the secrets changed");
        } else {
            self.manager.change_nodes(&names, nodes.clone()).map_err(|error| error.to_string())?;
        }
        self.manager.set_tags(&config.tags);

        let mut state = self.lock();
        for name in names {
            tracing::info!(peer = &*name, "a peer was removed");
            state.peers.retain(|peer| peer.name != name);
        }
        for node in nodes {
            tracing::info!(peer = &*node.name, addr = node.addr, "a peer was added");
            put(&mut state.peers, node);
        }
        state.keyring_digest = config.keyring_digest;
        state.configured.clone_from(&config.nodes);
        // Recompute, since an API caller may have changed something meanwhile.
        let tunables = self.in_force(&state).reloaded(&state.file, &config.tunables);
        self.put(&mut state, &tunables)?;
        state.file = config.tunables.clone();
        state.save_if_possible(tunables.cluster.expect);
        Ok(())
    }
}

/// The peers that were removed (false), and those that were added or changed (true).
fn differing<'a>(before: &'a [Node], now: &'a [Node]) -> impl Iterator<Item = (&'a Node, bool)> {
    let gone = before.iter().filter(|node| now.iter().all(|other| other.name != node.name));
    let new = now.iter().filter(|node| !before.contains(node));
    gone.map(|node| (node, false)).chain(new.map(|node| (node, true)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_what_differs_is_touched() {
        let node = |name: &str, port: u16| Node::new(name, format!("tcp://h:{port}"));
        let (before, now) =
            ([node("a", 1), node("b", 1), node("c", 1)], [node("b", 1), node("c", 2), node("d", 1)]);
        let names: Vec<(&str, bool)> = differing(&before, &now).map(|(node, is)| (&*node.name, is)).collect();
        assert_eq!(names, [("a", false), ("c", true), ("d", true)]);
    }
}
