//! The latest known instances of all watched services.

use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use reception::backend::Leader;
use reception::{Service, Tag};
use serde::{Deserialize, Serialize};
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

    /// An election as a list: it has the leader, or is empty. A leader need not have an address.
    pub fn of_leader(leader: Option<Leader>, confirmed: bool) -> Self {
        Self { instances: leader.into_iter().map(|leader| leader.service).collect(), confirmed }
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
    /// Views by the name of an election.
    pub leaders: BTreeMap<String, ServiceView>,
    /// How often the store has become unreachable.
    pub outages: u64,
}

impl ServiceViews {
    /// The list of a service, if the store confirms it.
    pub fn certain(&self, name: &str) -> Option<&[Service]> {
        self.services.get(name).and_then(|view| view.certain())
    }

    /// Only the instances that have all of `tags`. A service that has none of those is no longer named.
    pub fn with_tags(&self, tags: &[Tag]) -> Cow<'_, Self> {
        if tags.is_empty() {
            return Cow::Borrowed(self);
        }

        let mut selected = self.clone();
        for view in selected.services.values_mut() {
            let instances =
                view.instances.iter().filter(|instance| instance.has_tags(tags)).cloned().collect();
            *view = Arc::new(ServiceView { instances, confirmed: view.confirmed });
        }

        let may_have_some = |name: &&String| selected.certain(name).is_none_or(|list| !list.is_empty());
        let names =
            self.names.as_ref().map(|names| Arc::new(names.iter().filter(may_have_some).cloned().collect()));
        Cow::Owned(Self { names, ..selected })
    }
}

/// Receives the latest views. Each update replaces all of them.
pub type ServiceViewsReceiver = watch::Receiver<Arc<ServiceViews>>;

/// Which services to watch.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ServiceSelection {
    /// Every service in the store.
    All,
    /// The services with these names.
    Named(Vec<String>),
}
