//! The latest known instances of all watched services.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use reception::Service;
use tokio::sync::watch;

/// The latest known instances of one service.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ServiceView {
    /// Its instances as last read, in the order of their creation.
    pub instances: Vec<Service>,
    /// The store confirms them: the last read succeeded, and was not stale.
    pub confirmed: bool,
}

impl ServiceView {
    /// A list that the store has just confirmed. Drops entries without an address, which cannot serve
    /// traffic: ZooKeeper lists candidates among the instances.
    pub fn confirmed(mut instances: Vec<Service>) -> Self {
        instances.retain(|instance| !instance.address.is_empty());
        Self { instances, confirmed: true }
    }

    /// The list, if the store confirms it.
    pub fn certain(&self) -> Option<&[Service]> {
        self.confirmed.then_some(self.instances.as_slice())
    }
}

/// The latest known instances of all watched services.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ServiceViews {
    /// All service names, if the store confirms them. Only watched while a file or proxy is configured.
    pub names: Option<Arc<BTreeSet<String>>>,
    /// Views by service name. Services that have not been read yet are absent.
    pub services: BTreeMap<String, Arc<ServiceView>>,
}

impl ServiceViews {
    /// The list of a service, if the store confirms it.
    pub fn certain(&self, name: &str) -> Option<&[Service]> {
        self.services.get(name).and_then(|view| view.certain())
    }
}

/// Receives the latest views. Each update replaces all of them.
pub type ServiceViewsReceiver = watch::Receiver<Arc<ServiceViews>>;

/// Which services to watch.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ServiceSelection {
    /// Every service in the store.
    All,
    /// The services with these names.
    Named(Vec<String>),
}
