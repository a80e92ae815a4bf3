//! The result of a lookup, and its reusable scratch memory.

use std::cmp::Ordering;

/// The nodes for one key, owner first, as indices into the set that the ring was built from.
///
/// Keep one per thread and pass it to every lookup; after the first few, lookups do not allocate. It does not
/// borrow a ring, so it can be reused with any of them.
#[derive(Debug, Default, Clone)]
pub struct Ranking {
    /// The nodes found.
    pub(super) nodes: Vec<u32>,
    /// The best so far, best first.
    pub(super) list: Shortlist,
    /// The best score found for each node, by rank. All infinite between lookups.
    pub(super) nearest: Vec<f64>,
    /// By rank, whether a walk around a circle has met the node. All false between lookups.
    pub(super) is_ranked: Vec<bool>,
    pub(super) spread: SpreadScratch,
}

impl Ranking {
    /// An empty ranking, which has allocated nothing.
    #[must_use]
    pub fn new() -> Self {
        Self::default()
    }

    /// The nodes of the last lookup, the owner first, all distinct.
    #[must_use]
    pub fn nodes(&self) -> &[u32] {
        &self.nodes
    }

    /// The owner, unless there was no node or none was requested.
    #[must_use]
    pub fn owner(&self) -> Option<u32> {
        self.nodes.first().copied()
    }

    /// Copies the shortlist into the result.
    pub(super) fn finish(&mut self) {
        self.nodes.extend(self.list.entries.iter().map(|entry| entry.rank));
    }
}

impl AsRef<[u32]> for Ranking {
    fn as_ref(&self) -> &[u32] {
        &self.nodes
    }
}

/// Scratch memory for spreading a ranking over hosts and zones.
#[derive(Debug, Default, Clone)]
pub(super) struct SpreadScratch {
    /// Round, position in the ring's ranking, and node index.
    pub(super) dealt: Vec<(u32, u32, u32)>,
    /// By host, whether it was met. All false between lookups.
    pub(super) met: Vec<bool>,
    /// By zone, how many of its hosts were met. All 0 between lookups.
    pub(super) hosts_met: Vec<u32>,
}

/// A scored node. The lowest score wins, then the lowest `tie`, then the name that sorts first.
#[derive(Debug, Clone, Copy)]
pub(super) struct Candidate {
    pub(super) score: f64,
    pub(super) tie: u64,
    pub(super) rank: u32,
}

impl Candidate {
    pub(super) fn order(&self, other: &Self) -> Ordering {
        self.score
            .total_cmp(&other.score)
            .then_with(|| self.tie.cmp(&other.tie))
            .then_with(|| self.rank.cmp(&other.rank))
    }

    pub(super) fn beats(&self, other: &Self) -> bool {
        // Scores are never NaN or -0, so this is a cheaper equivalent of `order`.
        self.score < other.score
            || (self.score == other.score && (self.tie, self.rank) < (other.tie, other.rank))
    }
}

/// The best few entries, best first.
#[derive(Debug, Default, Clone)]
pub(super) struct Shortlist {
    pub(super) entries: Vec<Candidate>,
    limit: usize,
}

impl Shortlist {
    /// Empties the list; it will hold `limit` entries, at least 1.
    pub(super) fn begin(&mut self, limit: usize) {
        self.entries.clear();
        self.limit = limit.max(1);
    }

    /// The score that the next entry must not exceed.
    pub(super) fn bound(&self) -> f64 {
        if self.entries.len() < self.limit { f64::INFINITY } else { self.entries[self.limit - 1].score }
    }

    /// Inserts `entry` if it is among the best.
    pub(super) fn offer(&mut self, entry: Candidate) {
        if self.entries.len() == self.limit {
            if !entry.beats(&self.entries[self.limit - 1]) {
                return;
            }
            self.entries.pop();
        }
        let place = self.entries.iter().rposition(|other| other.beats(&entry)).map_or(0, |index| index + 1);
        self.entries.insert(place, entry);
    }

    /// Inserts `entry` if it is among the best, replacing a worse entry for the same node.
    pub(super) fn offer_distinct(&mut self, entry: Candidate) {
        if let Some(index) = self.entries.iter().position(|other| other.rank == entry.rank) {
            if !entry.beats(&self.entries[index]) {
                return;
            }
            self.entries.remove(index);
        }
        self.offer(entry);
    }
}
