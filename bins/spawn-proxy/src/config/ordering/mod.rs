//! Write ordering: decides which earlier writes a write must wait for at a node. Pure.

pub mod groups;
pub mod path;

use std::hash::BuildHasher;

use common::queue::Sequence;
use update_log::{Unanswered, Write};

use crate::config::rules::{Class, Patterns};
use path::ConflictPath;

/// Which writes keep their order.
#[derive(Debug, Clone, Copy, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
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
#[derive(Debug, Clone, PartialEq)]
pub struct OrderingRules {
    /// The order of writes that match no rule in `apart`.
    pub general: Ordering,
    /// Writes that are ordered only among themselves. The first match wins.
    pub apart: Vec<OrderRule>,
}

/// One row of `updates.order`.
#[derive(Debug, Clone, PartialEq)]
pub struct OrderRule {
    /// It applies to this path and those below it.
    pub path: ConflictPath,
    /// Further tests. Each value of the captures is a group of its own.
    pub patterns: Patterns,
    /// The order within a group.
    pub ordering: Ordering,
}

impl OrderRule {
    /// One group for a path and those below it.
    pub fn below(path: &str, ordering: Ordering) -> Self {
        Self { path: ConflictPath::of(path), patterns: Patterns::default(), ordering }
    }
}

impl OrderingRules {
    /// Whether every write waits for all earlier ones.
    pub fn is_one_order(&self) -> bool {
        self.general == Ordering::Global && self.apart.is_empty()
    }

    /// Whether `updates.order` has a row.
    pub fn has_separate_orders(&self) -> bool {
        !self.apart.is_empty()
    }

    /// The ordering key of a write.
    pub fn key(&self, write: &Write) -> OrderingKey {
        let mut key = self.key_of(&write.target, write.unanswered.clone());
        if let Some(path) = &mut key.path
            && matches!(write.method.as_str(), "MOVE" | "COPY")
            && let Some(destination) = write.headers.get("destination")
        {
            let destination = String::from_utf8_lossy(translate::without_origin(destination));
            *path = path.above(&ConflictPath::of(&destination));
        }
        key
    }

    /// The ordering key of a write with this target.
    pub fn key_of(&self, target: &str, unanswered: Unanswered) -> OrderingKey {
        if self.is_one_order() {
            return OrderingKey { path: None, group: 0, ordering: Ordering::Global, unanswered };
        }
        let path = ConflictPath::of(target);
        let mut rules = self.apart.iter().enumerate().filter(|(_, rule)| rule.path.contains(&path));
        let own = rules.find_map(|(row, rule)| {
            let group = (row, rule.patterns.captures(target, Class::Write)?);
            Some((foldhash::quality::FixedState::default().hash_one(group), rule.ordering))
        });
        let (group, ordering) = own.unwrap_or((0, self.general));
        OrderingKey { path: Some(path), group, ordering, unanswered }
    }
}

/// Determines which earlier writes a write must wait for.
#[derive(Debug, Clone)]
pub struct OrderingKey {
    /// The path that it changes; `None` if all writes of the group are in one order.
    pub path: Option<ConflictPath>,
    /// The group of writes within which it is ordered.
    pub group: u64,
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
        let pattern = crate::config::rules::Pattern::new("/repos/([^/]+)/.*").ok();
        let each = OrderRule {
            patterns: Patterns { path: pattern, ..Patterns::default() },
            ..OrderRule::below("/", Ordering::Global)
        };
        let orders = OrderingRules {
            general: Ordering::Global,
            apart: vec![
                OrderRule::below("/logs", Ordering::Path),
                OrderRule::below("/a", Ordering::Global),
                each,
            ],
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
        assert!(follows("/repos/a/x", "/repos/%61/y") && !follows("/repos/a/x", "/repos/b/x"));
        assert_eq!(key("/logs-old").group, 0);
    }
}
