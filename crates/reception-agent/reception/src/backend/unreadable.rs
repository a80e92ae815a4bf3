//! Tracks records that lists omit because they cannot be parsed as instances.

use std::collections::HashMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use supervise::Boottime;

use super::{BackendFuture, Source};
use crate::error::Error;
use crate::instances::Snapshot;
use crate::service::Name;

/// Maximum number of ids in a message.
const NAMED: usize = 5;
/// Maximum number of services tracked.
const KEPT: usize = 10_000;

/// Per service: the number of unreadable records, and a message about them, which is logged once.
#[derive(Clone, Debug, Default)]
pub(super) struct UnreadableRecords(Arc<Mutex<HashMap<Name, (usize, String)>>>);

impl UnreadableRecords {
    /// Sets the ids that the latest list of a name omitted.
    pub(super) fn set(&self, name: &Name, ids: &[String]) {
        let mut all = self.all();
        if ids.is_empty() {
            all.remove(name);
            return;
        }
        let named: Vec<_> = ids.iter().take(NAMED).map(|id| id.escape_debug().to_string()).collect();
        let what = format!(
            "{} records of {name} are left out because they have no readable address and port: {}{}",
            ids.len(),
            named.join(", "),
            if ids.len() > NAMED { ", .." } else { "" }
        );
        let has_capacity = all.contains_key(name) || all.len() < KEPT;
        if has_capacity && all.insert(name.clone(), (ids.len(), what.clone())).is_none() {
            tracing::warn!("{what}");
        }
    }

    /// Wraps a name's watch so that dropping it clears the name's entry.
    pub(super) fn clear_on_drop(
        &self,
        name: &Name,
        lists: Box<dyn Source<Snapshot>>,
    ) -> Box<dyn Source<Snapshot>> {
        Box::new(TrackedLists { lists, unreadable: self.clone(), name: name.clone() })
    }

    /// The message about a name's unreadable records, if it has any.
    pub(super) fn of(&self, name: &Name) -> Option<String> {
        self.all().get(name).map(|(_, what)| what.clone())
    }

    /// Total number of unreadable records.
    pub(super) fn count(&self) -> usize {
        self.all().values().map(|(count, _)| count).sum()
    }

    fn all(&self) -> MutexGuard<'_, HashMap<Name, (usize, String)>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

struct TrackedLists {
    lists: Box<dyn Source<Snapshot>>,
    unreadable: UnreadableRecords,
    name: Name,
}

impl Source<Snapshot> for TrackedLists {
    fn next(&mut self) -> BackendFuture<'_, Result<Snapshot, Error>> {
        self.lists.next()
    }

    fn confirmed_at(&self) -> Option<Boottime> {
        self.lists.confirmed_at()
    }
}

impl Drop for TrackedLists {
    fn drop(&mut self) {
        self.unreadable.set(&self.name, &[]);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn unreadable_records_are_counted_and_the_first_are_named() {
        let (unreadable, web) = (UnreadableRecords::default(), Name::new("web").unwrap());
        let ids: Vec<String> = (0..7).map(|number| format!("x{number}")).collect();
        unreadable.set(&web, &ids);
        let what = unreadable.of(&web).unwrap();
        assert!(what.starts_with("7 records of web") && what.ends_with("x3, x4, .."), "{what}");
        assert_eq!(unreadable.count(), 7);
        unreadable.set(&web, &[]);
        assert_eq!((unreadable.of(&web), unreadable.count()), (None, 0));
    }
}
