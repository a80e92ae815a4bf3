//! A set of offsets in a file.

use std::collections::BTreeMap;
use std::ops::Range;

/// The unit in which content is compared.
pub(crate) const BLOCK: u64 = 64 << 10;

/// The end of each range, by its start. No two touch.
#[derive(Clone, Debug, Default)]
pub(crate) struct Ranges(BTreeMap<u64, u64>);

impl Ranges {
    pub(crate) fn len(&self) -> usize {
        self.0.len()
    }

    pub(crate) fn insert(&mut self, mut range: Range<u64>) {
        if range.is_empty() {
            return;
        }

        while let Some((&start, &end)) = self.0.range(..=range.end).next_back()
            && end >= range.start
        {
            range = start.min(range.start)..end.max(range.end);
            self.0.remove(&start);
        }
        self.0.insert(range.start, range.end);
    }

    pub(crate) fn contains(&self, range: &Range<u64>) -> bool {
        range.is_empty() || self.0.range(..=range.start).next_back().is_some_and(|(_, end)| *end >= range.end)
    }

    pub(crate) fn overlaps(&self, range: &Range<u64>) -> bool {
        self.0.range(..range.end).next_back().is_some_and(|(_, end)| *end > range.start)
    }

    /// The parts that lie in a file of this size, in order.
    pub(crate) fn below(&self, size: u64) -> impl Iterator<Item = Range<u64>> {
        self.0.range(..size).map(move |(start, end)| *start..size.min(*end))
    }
}

/// Widens a range to multiples of `unit`. An empty one stays empty.
pub(crate) fn rounded(range: Range<u64>, unit: u64) -> Range<u64> {
    if range.is_empty() {
        return 0..0;
    }
    range.start / unit * unit..range.end.div_ceil(unit).saturating_mul(unit)
}
