//! Spreads the nodes of a key over hosts and zones, so that its copies do not fail together.
//!
//! It reorders the ring's ranking and never changes the owner. Of several nodes on one host only the best
//! stays. The rest are dealt in rounds: first the best host of each zone, then the second best of each, and
//! so on, each round in the ring's order.

use std::collections::HashMap;
use std::hash::Hash;

use super::ranking::{Ranking, SpreadScratch};
use super::rings::{Rings, Router as _};

/// The hosts and zones of a ring's nodes.
#[derive(Debug)]
pub struct Spread {
    /// By node index, the numbers of its host and its zone.
    places: Box<[(usize, usize)]>,
    /// The round of each position in a complete ranking, which is the same for every key. One per host.
    rounds: Box<[u32]>,
}

impl Spread {
    /// Takes the host and zone of each node, in the order that the ring was built from. A host is in the zone
    /// of its first node.
    ///
    /// Returns `None` if spreading would change no ranking.
    pub fn new<H: Hash + Eq, Z: Hash + Eq>(nodes: impl IntoIterator<Item = (H, Z)>) -> Option<Self> {
        let (mut hosts, mut zones, mut rounds) = (HashMap::new(), HashMap::new(), Vec::new());
        let place = |(host, zone)| {
            *hosts.entry(host).or_insert_with(|| {
                let next = zones.len();
                let (zone, size) = zones.entry(zone).or_insert((next, 0));
                rounds.push(*size);
                *size += 1;
                (rounds.len() - 1, *zone)
            })
        };
        let places: Box<[_]> = nodes.into_iter().map(place).collect();
        rounds.sort_unstable();
        let reorders = zones.len() > 1 && zones.len() < hosts.len();
        (reorders || hosts.len() < places.len()).then(|| Self { places, rounds: rounds.into() })
    }

    /// The number of hosts, which is the length of a complete ranking.
    #[must_use]
    pub fn hosts(&self) -> usize {
        self.rounds.len()
    }

    /// Overwrites `ranking` with the first `max` nodes of `rings` for `key`, spread over hosts and zones.
    ///
    /// Returns how many nodes it had to rank, as a measure of its work: a few times `max`, but up to all
    /// nodes if one zone has a very small share.
    ///
    /// # Panics
    /// If `rings` has more nodes than this was made for.
    pub fn route(&self, rings: &Rings, key: &[u8], max: usize, ranking: &mut Ranking) -> usize {
        let max = max.min(self.hosts());
        if max <= 1 {
            rings.route(key, max, ranking);
            return max;
        }
        let (mut depth, mut ranked) = (2 * max, 0);
        loop {
            rings.route(key, depth, ranking);
            ranked += ranking.nodes.len();
            self.deal(ranking);
            // A host beyond `depth` comes last in its round. So it changes the first `max` only if its round
            // is incomplete here, and then a later round has taken one of that round's positions.
            let dealt = &ranking.spread.dealt;
            let rounds = dealt.iter().map(|&(round, ..)| round).take(max);
            if depth >= rings.len() || rounds.eq(self.rounds[..max].iter().copied()) {
                ranking.nodes.clear();
                ranking.nodes.extend(dealt.iter().take(max).map(|&(.., node)| node));
                return ranked;
            }
            depth *= 4;
        }
    }

    /// Sorts the best node of each host in `ranking` into rounds.
    fn deal(&self, ranking: &mut Ranking) {
        let SpreadScratch { dealt, met, hosts_met } = &mut ranking.spread;
        dealt.clear();
        met.resize(met.len().max(self.hosts()), false);
        // There are no more zones than hosts.
        hosts_met.resize(met.len(), 0);
        for (position, &node) in (0..).zip(&ranking.nodes) {
            let (host, zone) = self.places[node as usize];
            if !std::mem::replace(&mut met[host], true) {
                dealt.push((hosts_met[zone], position, node));
                hosts_met[zone] += 1;
            }
        }
        for &(.., node) in &*dealt {
            let (host, zone) = self.places[node as usize];
            (met[host], hosts_met[zone]) = (false, 0);
        }
        dealt.sort_unstable();
    }
}
