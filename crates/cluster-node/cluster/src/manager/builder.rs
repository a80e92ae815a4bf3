//! Configures and starts a node.

use std::sync::Arc;
use std::time::Duration;

use zmq_link::{KeyPair, Link};

use super::{Manager, change};
use crate::core::Core;
use crate::driver::{Driver, Keys, Shared};
use crate::error::ClusterError;
use crate::identity::{Identity, Keyring};
use crate::node::{Node, check_name};
use crate::settings::Settings;
use crate::tags::Tags;

/// Configures a node before it starts.
#[derive(Debug)]
pub struct Builder {
    name: Arc<str>,
    settings: Settings,
    identity: Identity,
    nodes: Vec<Node>,
    tags: Tags,
    keeps_custody: bool,
}

impl Builder {
    pub(super) fn new(name: impl Into<Arc<str>>) -> Self {
        let (settings, identity) = (Settings::default(), Identity::default());
        Self {
            name: name.into(),
            settings,
            identity,
            nodes: Vec::new(),
            tags: Tags::default(),
            keeps_custody: false,
        }
    }

    /// Replaces the default settings.
    #[must_use]
    pub fn settings(mut self, settings: Settings) -> Self {
        self.settings = settings;
        self
    }

    /// Sets the secrets that all nodes share.
    #[must_use]
    pub fn keyring(mut self, keyring: Keyring) -> Self {
        self.identity.keyring = Some(keyring);
        self
    }

    /// Sets this node's own key.
    #[must_use]
    pub fn key(mut self, key: KeyPair) -> Self {
        self.identity.key = Some(key);
        self
    }

    /// Sets the tags with which this node describes itself.
    #[must_use]
    pub fn tags(mut self, tags: Tags) -> Self {
        self.tags = tags;
        self
    }

    /// For a program that passes messages on to others. It must call [`Manager::settle`] for each message and call.
    #[must_use]
    pub fn keep_custody(mut self) -> Self {
        self.keeps_custody = true;
        self
    }

    /// Adds a peer.
    #[must_use]
    pub fn node(mut self, node: Node) -> Self {
        self.nodes.push(node);
        self
    }

    /// Starts the node: it dials its peers, and listens when [`Manager::listen`] is called.
    ///
    /// # Errors
    ///
    /// When a name, address or setting is invalid, there is neither a secret nor a key, libzmq lacks CURVE,
    /// or the thread cannot be started.
    pub fn start(self) -> Result<Manager, ClusterError> {
        let Self { name, settings, identity, nodes, tags, keeps_custody } = self;
        check_name(&name)?;
        let problems = settings.problems();
        if !problems.is_empty() {
            return Err(ClusterError::Settings(problems));
        }
        if !identity.is_some() {
            return Err(ClusterError::NoIdentity(name));
        }
        let link = Link::prepare(&name)?;
        let mut core = Core::new(Arc::clone(&name), rand::random::<u64>().max(1), settings);
        core.set_tags(&tags, Duration::ZERO);
        if keeps_custody {
            core.keep_custody();
        }
        let keys = Keys::new(Arc::clone(&name), identity)?;
        let shared = Arc::new(Shared::new(name, core, keys));
        let manager = |commands| Manager { shared: Arc::clone(&shared), commands };
        change(&shared, None, &[], nodes)?;
        shared.core().start();
        Ok(manager(Driver::start(Arc::clone(&shared), link).map_err(ClusterError::Thread)?))
    }
}
