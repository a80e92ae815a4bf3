//! Decides which dead letters of a node a later write overtakes. Pure.

use std::collections::BTreeMap;

use common::queue::Sequence;
use smallvec::SmallVec;

use crate::config::ordering::OrderingKey;

/// A list of sequences, usually empty.
pub type SequenceList = SmallVec<Sequence, 2>;

/// The dead letters of one node that no later write has overtaken.
#[derive(Debug, Default)]
pub struct DeadLetterIndex(BTreeMap<Sequence, OrderingKey>);

impl DeadLetterIndex {
    /// Adds a dead letter.
    pub fn insert(&mut self, key: OrderingKey, sequence: Sequence) {
        self.0.insert(sequence, key);
    }

    /// The dead letters that should have come before this write: sending it now overtakes them.
    pub fn overtaken_by(&self, key: &OrderingKey, sequence: Sequence) -> SequenceList {
        let earlier = self.0.range(..sequence);
        earlier.filter(|(letter, of)| key.follows(**letter, of)).map(|(letter, _)| *letter).collect()
    }

    /// Removes dead letters that were overtaken, delivered or dropped.
    pub fn remove(&mut self, gone: &[Sequence]) {
        gone.iter().for_each(|letter| drop(self.0.remove(letter)));
    }
}

#[cfg(test)]
mod tests {
    use update_log::Unanswered;

    use super::*;
    use crate::config::ordering::{Ordering, OrderingRules};

    fn key(general: Ordering, target: &str) -> OrderingKey {
        OrderingRules { general, apart: Vec::new() }.key_of(target, Unanswered::NONE)
    }

    #[test]
    fn what_conflicts_and_came_later_overtakes_once() {
        let mut dead_letters = DeadLetterIndex::default();
        let of = |target| key(Ordering::Path, target);
        dead_letters.insert(of("/a/1"), Sequence(3));
        dead_letters.insert(of("/a"), Sequence(5));
        dead_letters.insert(of("/b"), Sequence(6));
        assert_eq!(dead_letters.overtaken_by(&of("/a/1"), Sequence(9)).to_vec(), [Sequence(3), Sequence(5)]);
        assert_eq!(dead_letters.overtaken_by(&of("/a"), Sequence(4)).to_vec(), [Sequence(3)]);
        assert!(dead_letters.overtaken_by(&of("/c"), Sequence(9)).is_empty());
        dead_letters.remove(&[Sequence(3), Sequence(5)]);
        assert!(dead_letters.overtaken_by(&of("/a/1"), Sequence(9)).is_empty());
        assert_eq!(dead_letters.overtaken_by(&of("/"), Sequence(9)).to_vec(), [Sequence(6)]);
    }

    #[test]
    fn in_one_order_whatever_comes_later_overtakes() {
        let mut dead_letters = DeadLetterIndex::default();
        let of = |target| key(Ordering::Global, target);
        dead_letters.insert(of("/a/1"), Sequence(3));
        assert_eq!(dead_letters.overtaken_by(&of("/c"), Sequence(9)).to_vec(), [Sequence(3)]);
    }
}
