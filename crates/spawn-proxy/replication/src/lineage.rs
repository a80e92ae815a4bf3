//! Whose copy a node is.
//!
//! A clone copies whatever its source has lost, so one loss can hit both. When a clone begins, it is noted in the
//! record of its source, and the target gets that record with the data. So two nodes are copies of each other, or of the
//! same third node, if their records have the same clone.

use serde::{Deserialize, Serialize};

/// A record keeps the newest so many clones. With three nodes, only the last one matters.
const MAX_CLONES: usize = 32;

/// The moment at which a node's data was copied.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) struct CloneMark {
    /// Since the Unix epoch. It tells apart two clones with no write in between.
    pub(crate) time_ms: u64,
    /// The last write that the copy has.
    pub(crate) last_write: u64,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Lineage {
    /// The clones that this data has been through, or that it has been shown to equal. Oldest first.
    clones: Vec<CloneMark>,
    /// The clones of other nodes whose counters have equalled its own since.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    counted_alike: Vec<CloneMark>,
}

impl Lineage {
    pub(crate) fn is_empty(&self) -> bool {
        *self == Self::default()
    }

    pub(crate) fn note_clone(&mut self, clone: CloneMark) {
        insert_bounded(&mut self.clones, clone);
    }

    /// Its counter has equalled those of both nodes of this clone, which has therefore copied no loss of rows.
    pub(crate) fn note_equal_counters(&mut self, clone: CloneMark) {
        if !self.clones.contains(&clone) {
            insert_bounded(&mut self.counted_alike, clone);
        }
    }

    /// The clones of which both ends are among these. A source has its clone before the data is copied, so what it has
    /// agreed on without the copy says nothing about that clone.
    pub(crate) fn clones_among(lineages: &[&Self]) -> Vec<CloneMark> {
        let mut all: Vec<CloneMark> = lineages.iter().flat_map(|lineage| &lineage.clones).copied().collect();
        all.sort_unstable();

        all.chunk_by(PartialEq::eq).filter(|holders| holders.len() > 1).map(|holders| holders[0]).collect()
    }

    pub(crate) fn has_counted_alike_since(&self, clone: CloneMark) -> bool {
        self.counted_alike.contains(&clone)
    }

    /// Whether this data was copied when it had this write.
    pub(crate) fn was_copied_with(&self, sequence: u64) -> bool {
        self.clones.iter().any(|clone| sequence <= clone.last_write)
    }

    /// The clones that may have passed one loss to both nodes of the pair, and not to this node.
    pub(crate) fn clones_apart_from(&self, pair: [&Self; 2]) -> impl Iterator<Item = CloneMark> {
        let shared = pair[0].clones.iter().filter(move |clone| pair[1].clones.contains(clone));
        shared.filter(|clone| !self.clones.contains(clone)).copied()
    }
}

fn insert_bounded(clones: &mut Vec<CloneMark>, clone: CloneMark) {
    if let Err(index) = clones.binary_search(&clone) {
        clones.insert(index, clone);
    }
    if clones.len() > MAX_CLONES {
        clones.remove(0);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn clone_of(source: &mut Lineage, time_ms: u64) -> Lineage {
        source.note_clone(CloneMark { time_ms, last_write: 7 });
        source.clone()
    }

    fn are_one_voice(pair: [&Lineage; 2], against: &Lineage) -> bool {
        against.clones_apart_from(pair).next().is_some()
    }

    #[test]
    fn only_the_two_nodes_of_the_last_clone_are_one_voice_against_the_third() {
        let mut a = Lineage::default();
        let mut b = clone_of(&mut a, 1);
        let c = clone_of(&mut b, 2);

        assert!(are_one_voice([&b, &c], &a));
        assert!(!are_one_voice([&a, &b], &c) && !are_one_voice([&a, &c], &b));
        assert_eq!(Lineage::clones_among(&[&a, &b]).len(), 1, "B alone does not speak for its last clone");

        Lineage::clones_among(&[&a, &b, &c]).into_iter().for_each(|clone| a.note_clone(clone));
        assert!(!are_one_voice([&b, &c], &a));
    }

    #[test]
    fn a_record_stays_small_and_keeps_the_newest_clone() {
        let mut source = Lineage::default();
        let third = clone_of(&mut source, 0);
        let copy = (1..1000).map(|time_ms| clone_of(&mut source, time_ms)).last().unwrap();

        assert_eq!(source.clones.len(), MAX_CLONES);
        assert!(are_one_voice([&source, &copy], &third));
    }
}
