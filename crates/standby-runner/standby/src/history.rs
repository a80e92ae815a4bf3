//! Finds the last position that two copies have both been at. Only what has changed since then can differ.

use serde::{Deserialize, Serialize};

use crate::ring::Position;

/// Positions of one epoch that a copy has gone through, change by change.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Span {
    /// The epoch of all of them.
    pub epoch: u64,
    /// The number of the first.
    pub first: u64,
    /// The number of the last.
    pub last: u64,
}

impl Span {
    /// The span of this position alone.
    pub fn at(position: Position) -> Self {
        Self { epoch: position.epoch, first: position.number, last: position.number }
    }

    /// Whether the copy has been at this position.
    pub fn contains(&self, position: Position) -> bool {
        self.epoch == position.epoch && (self.first..=self.last).contains(&position.number)
    }

    /// Whether both are the same span, as it was at two moments.
    pub fn begins_like(&self, other: &Self) -> bool {
        (self.epoch, self.first) == (other.epoch, other.first)
    }
}

/// The latest position that lies in a span of each copy.
pub fn last_common_position(ours: &[Span], theirs: &[Span]) -> Option<Position> {
    let last_in_both = |our: &Span, their: &Span| {
        let position = Position { epoch: our.epoch, number: our.last.min(their.last) };
        (our.contains(position) && their.contains(position)).then_some(position)
    };
    ours.iter().flat_map(|our| theirs.iter().filter_map(move |their| last_in_both(our, their))).max()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn common(ours: &[[u64; 3]], theirs: &[[u64; 3]]) -> Option<[u64; 2]> {
        let span = |&[epoch, first, last]: &[u64; 3]| Span { epoch, first, last };
        let [ours, theirs] = [ours, theirs].map(|spans| spans.iter().map(span).collect::<Vec<_>>());
        last_common_position(&ours, &theirs).map(|position| [position.epoch, position.number])
    }

    #[test]
    fn a_copy_that_is_behind_parts_where_it_stopped() {
        assert_eq!(common(&[[1, 0, 90], [2, 91, 200]], &[[1, 10, 50]]), Some([1, 50]));
    }

    #[test]
    fn a_former_primary_parts_where_its_successor_took_over() {
        assert_eq!(common(&[[1, 0, 90], [2, 91, 200]], &[[1, 0, 95]]), Some([1, 90]));
    }

    #[test]
    fn positions_that_a_refill_has_skipped_do_not_count() {
        assert_eq!(common(&[[1, 0, 20], [1, 80, 200]], &[[1, 0, 50]]), Some([1, 20]));
        assert_eq!(common(&[[1, 80, 200]], &[[1, 0, 50]]), None);
    }

    #[test]
    fn equal_numbers_of_different_epochs_are_different_histories() {
        assert_eq!(common(&[[2, 0, 90]], &[[1, 0, 90]]), None);
    }
}
