//! The `ketama` algorithm: gives each key the owner that twemproxy and libmemcached give it.
//!
//! Nodes have points on a circle of 2^32 positions, and a key belongs to the first point at or after its
//! hash. The scheme is Richard Jones's (Last.fm, 2007). Its roundings are part of the mapping, and are kept.

mod key_hash;

use md5::{Digest as _, Md5};

pub use self::key_hash::KetamaHash;
use super::ranking::Ranking;
use super::roster::Roster;

/// Points of a node with an average weight.
const POINTS_PER_NODE: f32 = 160.0;

/// One MD5 digest is cut into this many points.
const POINTS_PER_DIGEST: f32 = 4.0;

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Point {
    position: u32,
    rank: u32,
}

/// The circle, and the hash that puts keys on it.
#[derive(Debug)]
pub(super) struct Ketama {
    pub(super) key_hash: KetamaHash,
    /// Sorted. Of two at the same position, that of the name that sorts first counts.
    points: Box<[Point]>,
    /// Ranks of the nodes that are too light for a single point. They own no keys, and end every ranking.
    without_points: Box<[u32]>,
    node_count: usize,
}

impl Ketama {
    pub(super) fn new(roster: &Roster, key_hash: KetamaHash) -> Self {
        let node_count = roster.len();
        let total_weight: f64 = roster.ranked_weights().sum();
        let mut points = Vec::new();
        let mut without_points = Vec::new();

        for (rank, (name, weight)) in (0..).zip(roster.ranked_names().zip(roster.ranked_weights())) {
            let digests = digest_count(weight, total_weight, node_count);
            if digests == 0 {
                without_points.push(rank);
            }
            for number in 0..digests {
                points.extend(
                    positions(format!("{name}-{number}").as_bytes()).map(|position| Point { position, rank }),
                );
            }
        }
        points.sort_unstable();

        Self { key_hash, points: points.into(), without_points: without_points.into(), node_count }
    }

    /// Writes the ranks of the first `max` nodes to `ranking`: the owner, then the others in the order in
    /// which the circle meets them. `max` must be between 1 and the number of nodes.
    pub(super) fn rank(&self, key: &[u8], max: usize, ranking: &mut Ranking) {
        let Ranking { nodes, is_ranked, .. } = ranking;
        is_ranked.resize(is_ranked.len().max(self.node_count), false);

        let hash = self.key_hash.of(key);
        let (before, after) =
            self.points.split_at(self.points.partition_point(|point| point.position < hash));
        let wanted_from_circle = max.min(self.node_count - self.without_points.len());
        for point in after.iter().chain(before) {
            if !std::mem::replace(&mut is_ranked[point.rank as usize], true) {
                nodes.push(point.rank);
            }
            if nodes.len() == wanted_from_circle {
                break;
            }
        }

        for &rank in &*nodes {
            is_ranked[rank as usize] = false;
        }
        nodes.extend(&self.without_points[..max - wanted_from_circle]);
    }

    pub(super) fn memory(&self) -> usize {
        size_of_val(&*self.points) + size_of_val(&*self.without_points)
    }
}

/// How many digests give a node its points.
///
/// The other programs compute this in single precision and in this order. Equal weights therefore sometimes
/// give 39 and not 40, for example with 25 nodes, and exact arithmetic would move keys.
fn digest_count(weight: f64, total_weight: f64, node_count: usize) -> u32 {
    let share = weight as f32 / total_weight as f32;
    (share * POINTS_PER_NODE / POINTS_PER_DIGEST * node_count as f32).floor() as u32
}

/// The four positions in the MD5 digest of `bytes`.
fn positions(bytes: &[u8]) -> [u32; 4] {
    let digest = u128::from_le_bytes(Md5::digest(bytes).into());
    [0, 32, 64, 96].map(|shift| (digest >> shift) as u32)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::ring::{Algorithm, Rings, Router as _};

    #[test]
    fn equal_weights_give_one_digest_less_for_some_numbers_of_nodes() {
        let digests = |nodes: usize| digest_count(1.0, nodes as f64, nodes);
        assert_eq!([24, 25, 26].map(digests), [40, 39, 40]);
    }

    #[test]
    fn a_node_that_is_too_light_for_a_point_comes_last() {
        let nodes = [("a", 1.0), ("b", 1000.0), ("c", 1000.0)];
        let rings = Rings::build(Algorithm::Ketama(KetamaHash::Md5), &nodes).unwrap();
        let mut ranking = Ranking::new();

        for key in 0..1000 {
            rings.route(format!("key-{key}").as_bytes(), 3, &mut ranking);
            assert!(matches!(ranking.nodes(), [1, 2, 0] | [2, 1, 0]), "{:?}", ranking.nodes());
        }
    }
}
