//! What watches make of the keys under a prefix. Each takes one key at a time, so that a change costs only that change.

use std::collections::BTreeSet;
use std::collections::btree_map::{BTreeMap, Entry};
use std::sync::Arc;

use super::id;
use super::prefix_watch::Content;
use crate::backend::unreadable::UnreadableRecords;
use crate::backend::{Names, indexed_list};
use crate::instances::{Instances, Snapshot};
use crate::service::{Instance, Name};

/// The instances of one service.
#[derive(Clone)]
pub(super) struct ListContent {
    name: Name,
    /// The prefix of their keys.
    folder: String,
    instances: Instances,
    unreadable_ids: BTreeSet<String>,
    /// Is told of those.
    report: UnreadableRecords,
}

impl ListContent {
    pub(super) fn new(name: Name, folder: String, report: UnreadableRecords) -> Self {
        Self { name, folder, instances: Instances::default(), unreadable_ids: BTreeSet::new(), report }
    }
}

impl Content for ListContent {
    type Value = Arc<Instance>;
    type Result = Snapshot;

    fn parse(&self, entry: etcd_gateway::Entry) -> Option<Self::Value> {
        super::instance(&self.name, &self.folder, entry).map(Arc::new)
    }

    fn add(&mut self, key: &[u8], value: Option<&Self::Value>) {
        match value {
            Some(instance) => self.instances.insert(instance.clone()),
            None => self.unreadable_ids.extend(id(&self.folder, key).map(str::to_owned)),
        }
    }

    fn remove(&mut self, key: &[u8], value: Option<&Self::Value>) {
        if let Some(instance) = value {
            self.instances.remove(instance);
        } else if let Some(id) = id(&self.folder, key) {
            self.unreadable_ids.remove(id);
        }
    }

    fn result(&self) -> Snapshot {
        self.report.set(&self.name, &Vec::from_iter(self.unreadable_ids.iter().cloned()));
        self.instances.clone().into()
    }
}

/// The names of all services that have instances.
#[derive(Clone)]
pub(super) struct NamesContent {
    /// The prefix of all keys.
    root: String,
    record_counts: BTreeMap<Name, usize>,
}

impl NamesContent {
    pub(super) fn new(root: String) -> Self {
        Self { root, record_counts: BTreeMap::new() }
    }
}

impl Content for NamesContent {
    type Value = Name;
    type Result = Names;

    const NEEDS_VALUES: bool = false;

    fn parse(&self, entry: etcd_gateway::Entry) -> Option<Name> {
        super::name(&self.root, &entry)
    }

    fn add(&mut self, _: &[u8], name: Option<&Name>) {
        if let Some(name) = name {
            *self.record_counts.entry(name.clone()).or_default() += 1;
        }
    }

    fn remove(&mut self, _: &[u8], name: Option<&Name>) {
        if let Some(Entry::Occupied(mut count)) = name.map(|name| self.record_counts.entry(name.clone())) {
            *count.get_mut() -= 1;
            if *count.get() == 0 {
                count.remove();
            }
        }
    }

    fn result(&self) -> Names {
        indexed_list::names(self.record_counts.keys().cloned())
    }
}
