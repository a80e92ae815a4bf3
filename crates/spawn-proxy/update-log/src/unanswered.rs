//! Causal ordering: the earlier writes that were unanswered when a write arrived, so that it cannot depend on
//! them. Pure.

use std::ops::Range;
use std::sync::Arc;

use common::queue::Sequence;

use crate::codec::{Corrupt, Decoded, Input, put_number};

/// Maximum number of ranges. Beyond it, older writes count as answered, which only makes a write wait for
/// more of them.
const MAX_RANGES: usize = 64;

/// The earlier writes that were still unanswered when a write arrived.
///
/// A request can only depend on a write if its client has seen that write's response or read its effect. So a
/// write may be delivered concurrently with those in this set.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Unanswered {
    /// All writes from this sequence on are in the set.
    since: u64,
    /// Earlier ranges in the set, newest first.
    before: Option<Arc<[Range<u64>]>>,
}

impl Unanswered {
    /// Every earlier write was answered, as far as is known.
    pub const NONE: Self = Self { since: u64::MAX, before: None };

    /// Whether `earlier` was unanswered. Meaningful only for writes that came earlier.
    pub fn contains(&self, earlier: Sequence) -> bool {
        let within = |ranges: &Arc<[Range<u64>]>| {
            let at = ranges.partition_point(|range| range.start > earlier.0);
            ranges.get(at).is_some_and(|range| range.contains(&earlier.0))
        };
        earlier.0 >= self.since || self.before.as_ref().is_some_and(within)
    }

    /// The sequence from which on all writes were unanswered.
    pub fn all_from(&self) -> Sequence {
        Sequence(self.since)
    }

    /// The set of `open`, which must be ascending, plus all writes from `next` on.
    pub fn new(open: impl DoubleEndedIterator<Item = u64>, next: u64) -> Self {
        let mut since = next;
        let mut ranges = Vec::<Range<u64>>::new();

        // Newest first, each write extends the range above it or begins a new one.
        for sequence in open.rev() {
            let count = ranges.len();
            match ranges.last_mut() {
                None if sequence + 1 == since => since = sequence,
                Some(range) if sequence + 1 == range.start => range.start = sequence,
                _ if count == MAX_RANGES => break,
                _ => ranges.push(sequence..sequence + 1),
            }
        }
        Self { since, before: (!ranges.is_empty()).then(|| ranges.into()) }
    }

    /// Whether the set has no write before `sequence`.
    pub(crate) fn is_empty_before(&self, sequence: u64) -> bool {
        self.since >= sequence && self.before.is_none()
    }

    /// Encodes the part before `sequence` as gaps and lengths, counting down from there.
    pub(crate) fn encode(&self, out: &mut Vec<u8>, sequence: u64) {
        let mut at = self.since.min(sequence);
        put_number(out, sequence - at);
        for range in self.before.iter().flat_map(|ranges| ranges.iter()) {
            put_number(out, at - range.end);
            put_number(out, range.end - range.start);
            at = range.start;
        }
    }

    /// Reads what [`encode`](Self::encode) wrote, to the end of `input`.
    pub(crate) fn decode(input: &mut Input<'_>, sequence: u64) -> Decoded<Self> {
        let since = step_down(input, sequence)?;

        let mut ranges = Vec::new();
        let mut start = since;
        while !input.is_empty() {
            let end = step_down(input, start)?;
            start = step_down(input, end)?;
            ranges.push(start..end);
        }
        Ok(Self { since, before: (!ranges.is_empty()).then(|| ranges.into()) })
    }
}

/// Reads a distance, and returns the sequence that is so far below `from`.
fn step_down(input: &mut Input<'_>, from: u64) -> Decoded<u64> {
    from.checked_sub(input.number()?).ok_or(Corrupt("the list of unanswered writes is out of range"))
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    proptest! {
        #[test]
        fn what_was_open_is_found_again(open in proptest::collection::btree_set(1u64..400, 0..60), next in 400u64..420, more in 0u64..9) {
            let known = Unanswered::new(open.iter().copied(), next);
            let sequence = next + more;
            let mut bytes = Vec::new();
            known.encode(&mut bytes, sequence);
            let read = Unanswered::decode(&mut Input(&bytes), sequence).unwrap();
            for earlier in 1..sequence {
                let expected = open.contains(&earlier) || earlier >= next;
                prop_assert_eq!(known.contains(Sequence(earlier)), expected, "{}", earlier);
                prop_assert_eq!(read.contains(Sequence(earlier)), expected, "{} read back", earlier);
            }
            prop_assert_eq!(known.is_empty_before(next), open.is_empty());
        }

        #[test]
        fn any_bytes_decode_or_err(bytes in proptest::collection::vec(any::<u8>(), 0..40)) {
            let _ = Unanswered::decode(&mut Input(&bytes), 100);
        }
    }

    #[test]
    fn too_many_gaps_count_as_answered_from_the_oldest_on() {
        let known = Unanswered::new((1..=200).map(|n| n * 2), 500);
        assert!(known.contains(Sequence(400)) && known.contains(Sequence(400 - 2 * (MAX_RANGES as u64 - 1))));
        assert!(!known.contains(Sequence(2)) && !known.contains(Sequence(399)));
    }

    #[test]
    fn empty_set_contains_nothing() {
        assert!(!Unanswered::NONE.contains(Sequence(1)));
        assert!(Unanswered::NONE.is_empty_before(9));
        let mut bytes = Vec::new();
        Unanswered::NONE.encode(&mut bytes, 9);
        assert!(Unanswered::decode(&mut Input(&bytes), 9).unwrap().is_empty_before(9));
    }
}
