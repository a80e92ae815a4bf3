//! The latest known instances of all watched services.

use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use reception::backend::Leader;
use reception::{Filter, Service, ServiceList, Tag};
use serde::{Deserialize, Serialize};
use tokio::sync::watch;

/// The latest known instances of one service.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ServiceView {
    /// Its instances as last read, in the order of their creation.
    pub instances: ServiceList,
    /// The store confirms them: the last read succeeded, and was not stale.
    pub confirmed: bool,
}

/// Entries without an address cannot serve traffic: ZooKeeper lists candidates among the instances.
pub fn has_address(instance: &Service) -> bool {
    !instance.address.is_empty()
}

impl ServiceView {
    /// A list that the store has just confirmed, as far as its instances [have an address](has_address).
    pub fn confirmed(instances: Vec<Service>) -> Self {
        Self { instances: instances.into_iter().filter(has_address).collect(), confirmed: true }
    }

    /// An election as a list: it has the leader, or is empty. A leader need not have an address.
    pub fn of_leader(leader: Option<Leader>, confirmed: bool) -> Self {
        Self { instances: leader.into_iter().map(|leader| leader.service).collect(), confirmed }
    }

    /// The list, if the store confirms it.
    pub fn certain(&self) -> Option<&ServiceList> {
        self.confirmed.then_some(&self.instances)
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
    pub fn certain(&self, name: &str) -> Option<&ServiceList> {
        self.services.get(name).and_then(|view| view.certain())
    }
}

/// Selects by tags from one version of the views after another.
#[derive(Debug, Default)]
pub struct TagFilter {
    tags: Vec<Tag>,
    by_service: BTreeMap<String, Filter>,
}

impl TagFilter {
    /// A filter for these tags.
    pub fn new(tags: &[Tag]) -> Self {
        Self { tags: tags.to_vec(), by_service: BTreeMap::new() }
    }

    /// Only the instances that have all of the tags. A service that has none of those is no longer named.
    pub fn apply<'a>(&mut self, views: &'a ServiceViews) -> Cow<'a, ServiceViews> {
        if self.tags.is_empty() {
            return Cow::Borrowed(views);
        }

        let mut selected = views.clone();
        self.by_service.retain(|name, _| views.services.contains_key(name));
        for (name, view) in &mut selected.services {
            let filter = self.by_service.entry(name.clone()).or_default();
            let instances = filter.apply(view.instances.as_ref(), |instance| instance.has_tags(&self.tags));
            *view = Arc::new(ServiceView { instances: instances.into(), confirmed: view.confirmed });
        }

        let may_have_some = |name: &&String| selected.certain(name).is_none_or(|list| !list.is_empty());
        let names =
            views.names.as_ref().map(|names| Arc::new(names.iter().filter(may_have_some).cloned().collect()));
        Cow::Owned(ServiceViews { names, ..selected })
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
