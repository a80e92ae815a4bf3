//! A model service whose state is computed from its writes: items that refer to others, and unique names.

use std::collections::{BTreeMap, BTreeSet, HashSet};

use testkit::Entry;

/// The request target of a write that depends on the keys in `on` and may claim a name.
pub(super) fn target(path: &str, on: &[String], name: Option<&str>) -> String {
    format!("{path}?on={}&name={}", on.join(","), name.unwrap_or_default())
}

/// The keys that a write refers to, and the name that it claims.
fn parts(write: &Entry) -> (impl Iterator<Item = &str>, Option<&str>) {
    let query = write.target.split_once("?on=").map_or("", |(_, query)| query);
    let (on, name) = query.split_once("&name=").unwrap_or_default();
    (on.split(',').filter(|key| !key.is_empty()), Some(name).filter(|name| !name.is_empty()))
}

/// A service that rejects references to missing items, and names that are already taken.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct Shop {
    things: BTreeSet<String>,
    owners: BTreeMap<String, String>,
}

impl Shop {
    /// The state after these writes, in this order.
    pub(super) fn after<'a>(writes: impl IntoIterator<Item = &'a Entry>) -> Self {
        let mut shop = Self::default();
        first_arrivals(writes).into_iter().for_each(|write| shop.take(write));
        shop
    }

    fn take(&mut self, write: &Entry) {
        let (mut on, name) = parts(write);
        let free = name.is_none_or(|name| !self.owners.contains_key(name));
        if free && on.all(|key| self.things.contains(key)) {
            self.things.insert(write.key.clone());
            name.map(|name| self.owners.insert(name.to_owned(), write.key.clone()));
        }
    }

    /// Whether the write with this key took effect.
    pub(super) fn has(&self, key: &str) -> bool {
        self.things.contains(key)
    }

    /// The number of writes that took effect.
    pub(super) fn len(&self) -> usize {
        self.things.len()
    }
}

/// The applied writes, keeping only the first arrival of each: a crash may repeat some.
pub(super) fn first_arrivals<'a>(writes: impl IntoIterator<Item = &'a Entry>) -> Vec<&'a Entry> {
    let mut known = HashSet::new();
    writes.into_iter().filter(|write| write.applied && known.insert(&write.key)).collect()
}

/// The keys of writes that arrived before a write that they refer to.
pub(super) fn too_early(writes: &[Entry]) -> Vec<&str> {
    let mut there = HashSet::new();
    let mut early = Vec::new();
    for write in first_arrivals(writes) {
        if !parts(write).0.all(|key| there.contains(key)) {
            early.push(write.key.as_str());
        }
        there.insert(write.key.as_str());
    }
    early
}
