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

impl RuntimeState {
    /// Saves the members. On failure, logs and returns the reason.
    fn save_members(&mut self, expect: Option<usize>) -> Result<(), String> {
        let configured = Members { peers: self.configured.clone(), expect: self.file.cluster.expect };
        let current = Members { peers: self.peers.clone(), expect };
        let saved = block_in_place(|| self.store.save(&configured, &current));
        saved.inspect_err(|why| {
            tracing::warn!("cannot save the membership change; it will be lost on restart: {why}")
        })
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
        // The configuration may have changed since the last run. A failure is logged.
        let _ = state.save_members(manager.settings().expect);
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
    /// A message that lists every problem.
    pub fn change(&self, changes: &Map<String, Value>) -> Result<Tunables, String> {
        let mut state = self.lock();
        let tunables = self.in_force(&state).changed(changes)?;
        self.put(&mut state, &tunables)?;
        // A failure is logged.
        let _ = state.save_members(tunables.cluster.expect);
        Ok(tunables)
    }

    /// Adds or changes a peer. The inner result says whether the change was saved for a restart, and if not,
    /// why.
    ///
    /// # Errors
    /// As [`Manager::add_node`].
    pub async fn put_node(&self, node: Node) -> Result<Result<(), String>, NodeError> {
        let _guard = self.change_lock.lock().await;
        self.manager.add_node(node.clone())?;
        let mut state = self.lock();
        put(&mut state.peers, node);
        Ok(state.save_members(self.manager.settings().expect))
    }

    /// Removes a peer. The inner result says whether the change was saved for a restart, and if not, why.
    ///
    /// # Errors
    /// As [`Manager::remove_node`].
    pub async fn remove_node(&self, name: &str) -> Result<Result<(), String>, NodeError> {
        let _guard = self.change_lock.lock().await;
        self.manager.remove_node(name)?;
        let mut state = self.lock();
        state.peers.retain(|peer| *peer.name != *name);
        Ok(state.save_members(self.manager.settings().expect))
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
        // A failure is logged.
        let _ = state.save_members(tunables.cluster.expect);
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
