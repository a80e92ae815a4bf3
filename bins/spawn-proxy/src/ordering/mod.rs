//! Write ordering: decides which earlier writes a write must wait for at a node. Pure.

pub mod groups;
pub mod path;

use common::queue::Sequence;
use update_log::{Unanswered, Write};

use path::ConflictPath;

/// Which writes keep their order.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Ordering {
    /// All writes.
    Global,
    /// A write comes after all writes that had been answered when it arrived, and after those whose paths
    /// conflict with its own.
    Causal,
    /// Only writes whose paths conflict.
    Path,
}

/// The configured orderings: a general one, and one for each path that is ordered separately.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct OrderingRules {
    /// The order of writes that match no path in `apart`.
    pub general: Ordering,
    /// Paths whose writes are ordered only among themselves. The first match wins.
    pub apart: Vec<(ConflictPath, Ordering)>,
}

impl OrderingRules {
    /// The ordering key of a write.
    pub fn key(&self, write: &Write) -> OrderingKey {
        self.key_of(&write.target, write.unanswered.clone())
    }

    /// The ordering key of a write with this target.
    pub fn key_of(&self, target: &str, unanswered: Unanswered) -> OrderingKey {
        if self.general == Ordering::Global && self.apart.is_empty() {
            return OrderingKey { path: None, group: 0, ordering: Ordering::Global, unanswered };
        }
        let path = ConflictPath::of(target);
        let row = self.apart.iter().position(|(prefix, _)| prefix.contains(&path));
        let ordering = row.map_or(self.general, |row| self.apart[row].1);
        OrderingKey { path: Some(path), group: row.map_or(0, |row| row + 1), ordering, unanswered }
    }
}

/// Determines which earlier writes a write must wait for.
#[derive(Debug, Clone)]
pub struct OrderingKey {
    /// The path that it changes; `None` if all writes of the group are in one order.
    pub path: Option<ConflictPath>,
    /// The group of writes within which it is ordered.
    pub group: usize,
    /// The order within the group.
    pub ordering: Ordering,
    unanswered: Unanswered,
}

impl OrderingKey {
    /// Whether this write must come after an earlier one of its group, regardless of their paths.
    pub fn depends_on(&self, earlier: Sequence) -> bool {
        match self.ordering {
            Ordering::Global => true,
            Ordering::Causal => !self.unanswered.contains(earlier),
            Ordering::Path => false,
        }
    }

    /// This write does not wait for writes from this sequence onwards, unless their paths conflict.
    pub fn depends_before(&self) -> Sequence {
        match self.ordering {
            Ordering::Global => Sequence(u64::MAX),
            Ordering::Causal => self.unanswered.all_from(),
            Ordering::Path => Sequence(0),
        }
    }

    /// Whether this write must come after an earlier one.
    pub fn follows(&self, earlier: Sequence, key: &Self) -> bool {
        let same = self.path.as_ref().zip(key.path.as_ref());
        self.group == key.group && self.depends_on(earlier)
            || same.is_some_and(|(own, path)| own.conflicts_with(path))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_path_may_have_an_order_of_its_own() {
        let of = ConflictPath::of;
        let orders = OrderingRules {
            general: Ordering::Global,
            apart: vec![(of("/logs"), Ordering::Path), (of("/a"), Ordering::Global)],
        };
        let key = |target| orders.key_of(target, Unanswered::NONE);
        let follows = |later, earlier| key(later).follows(Sequence(1), &key(earlier));
        assert!(follows("/users/1", "/orders/1") && follows("/a/1", "/a/2"));
        assert!(!follows("/logs/1", "/logs/2") && follows("/logs/1", "/logs/1"));
        for (later, earlier) in [("/users/1", "/logs/1"), ("/logs/1", "/users/1"), ("/a/1", "/users/1")] {
            assert!(!follows(later, earlier), "{later} after {earlier}");
        }
        // Every path is below the root, so a write to the root conflicts with all.
        assert!(follows("/", "/logs/1") && follows("/logs/1", "/"));
        assert_eq!(key("/logs-old").group, 0);
    }
}
