//! Tracks `global` and `causal` dependencies between the writes of a group, regardless of their paths. Pure.
//!
//! If a write depends on an earlier one, so do all later writes of the group. So for each unfinished write it
//! is enough to know the first one that depends on it. All writes before the earliest of these may be sent.

use std::collections::{BTreeMap, BTreeSet, HashMap};

use common::queue::Sequence;
use smallvec::SmallVec;

use super::{Ordering, OrderingKey};

/// The unfinished writes of one node, by group.
#[derive(Debug, Default)]
pub struct OrderingGroups(foldhash::HashMap<u64, Group>);

#[derive(Debug, Default)]
struct Group {
    /// Writes on which no other depends yet.
    free: BTreeSet<Sequence>,
    /// For each other write, the first one that depends on it.
    first: HashMap<Sequence, Sequence>,
    /// For each value in `first`, the number of unfinished writes that map to it.
    needed_by: BTreeMap<Sequence, usize>,
    /// Writes that depend on an unfinished one.
    held: BTreeSet<Sequence>,
}

impl OrderingGroups {
    /// Adds a write, newer than all before it. Returns whether it depends on an unfinished one.
    pub fn insert(&mut self, sequence: Sequence, key: &OrderingKey) -> bool {
        if key.ordering == Ordering::Path {
            return false;
        }
        let group = self.0.entry(key.group).or_default();
        // Under load, most of the free ones are too new for this write to depend on them, and are skipped.
        let old = ..key.depends_before();
        for earlier in group.free.extract_if(old, |earlier| key.depends_on(*earlier)) {
            group.first.insert(earlier, sequence);
            *group.needed_by.entry(sequence).or_default() += 1;
        }
        group.free.insert(sequence);
        let depends = !group.needed_by.is_empty();
        if depends {
            group.held.insert(sequence);
        }
        depends
    }

    /// Removes a finished write. Returns the writes that no longer depend on any other.
    pub fn finish(&mut self, sequence: Sequence, key: &OrderingKey) -> SmallVec<Sequence, 4> {
        let mut released = SmallVec::new();
        let Some(group) = self.0.get_mut(&key.group) else { return released };
        group.free.remove(&sequence);
        group.held.remove(&sequence);
        let Some(needed_by) = group.first.remove(&sequence) else {
            // Clients choose the captures, and so the number of groups.
            if key.group != 0 && group.free.is_empty() && group.first.is_empty() {
                self.0.remove(&key.group);
            }
            return released;
        };
        if let Some(count) = group.needed_by.get_mut(&needed_by) {
            *count -= 1;
            if *count == 0 {
                group.needed_by.remove(&needed_by);
            }
        }
        let next = group.needed_by.first_key_value().map(|(first, _)| *first);
        while let Some(held) = group.held.first().copied().filter(|held| next.is_none_or(|next| *held < next))
        {
            group.held.remove(&held);
            released.push(held);
        }
        released
    }
}
