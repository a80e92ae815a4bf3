//! Counts the keys whose second node changes. Zones never change a key's owner, but they decide where its copies go.

use common::ring::{Comparison, Ranking};

use crate::services::Service;

/// The second nodes of one service, in the old and the new file.
pub(super) struct SecondNodes<'a> {
    sides: [&'a Service; 2],
    ranking: Ranking,
    /// The number of keys whose second node changes.
    pub(super) moved: u64,
}

impl<'a> SecondNodes<'a> {
    pub(super) fn if_zones_differ(old: &'a Service, new: &'a Service) -> Option<Self> {
        (old.spec.zones != new.spec.zones).then(|| Self {
            sides: [old, new],
            ranking: Ranking::new(),
            moved: 0,
        })
    }

    /// Counts a key. `owners` tells which nodes of the two files are the same.
    pub(super) fn add(&mut self, key: &[u8], owners: &Comparison<'_>) {
        let [before, after] = [0, 1].map(|side| {
            self.sides[side].route(key, 2, &mut self.ranking);
            self.ranking.nodes().get(1).map(|&node| owners.places(side)[node as usize])
        });

        self.moved += u64::from(before != after);
    }
}
