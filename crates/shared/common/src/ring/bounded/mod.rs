//! The `ring` algorithm: multi-probe consistent hashing with bounded loads.
//!
//! Every node has [`POINTS`] points on a circle of 2^48 positions. A key hashes to [`PROBES`] positions and
//! walks forward from each. A node's score is the shortest distance from any probe to any of its points,
//! divided by its weight. The node with the lowest score owns the key. The others follow by score: they are
//! the next distinct nodes that the key meets.
//!
//! Sources: the ring of Karger et al. (STOC 1997); several probes per key, Appleton and O'Reilly,
//! "Multi-probe consistent hashing" (arXiv:1505.00062, 2015); distance divided by weight, the Linear Method
//! of Schindelhauer and Schomaker, "Weighted distributed hash tables" (SPAA 2005); a guaranteed bound on
//! loads, Mirrokni, Thorup and Zadimoghaddam, "Consistent hashing with bounded loads" (2016), enforced here
//! by [lowering](balance) the weight of an overloaded node.

mod balance;
mod band;
mod envelope;

use self::band::Band;
use super::hash::{self, NameDigest};
use super::ranking::{Candidate, Ranking};
use super::roster::Roster;

/// Points of each node on the circle.
///
/// Together with [`PROBES`] it determines the balance: the standard deviation of a node's load is about 1 /
/// sqrt(`POINTS` * (2 * `PROBES` - 1)), or 3.2 % of its share.
const POINTS: u32 = 64;

/// Positions of each key on the circle. Also determines how evenly a dead node's keys spread: all but one in
/// `PROBES` go to a node chosen independently for each key.
const PROBES: usize = 8;

/// Bits in a position on the circle, for both points and probes.
const PLACE_BITS: u32 = 48;

/// The low bits of a point hold its node's rank.
const RANK_BITS: u32 = u64::BITS - PLACE_BITS;

/// Lookups of up to this many nodes keep the best in a list; larger ones use a table of all nodes.
const SHORT: usize = 32;

type Probes = [u64; PROBES];

/// The ring. It uses only integer and basic IEEE 754 operations, so results are the same on every machine.
#[derive(Debug)]
pub(super) struct BoundedRing {
    /// Nodes grouped by similar weight, heaviest first.
    bands: Box<[Band]>,
    /// 1 / effective weight, by rank.
    inverse: Box<[f64]>,
    /// The score within which a key meets one node on average.
    stride: f64,
    held_back: usize,
}

impl BoundedRing {
    pub(super) fn new(roster: &Roster) -> Self {
        Self::with_points(roster, POINTS)
    }

    fn with_points(roster: &Roster, per_node: u32) -> Self {
        let mut points = Vec::with_capacity(roster.len() * per_node as usize + band::COMPARED_POINTS);
        for (rank, name) in (0..).zip(roster.ranked_names()) {
            points.extend(points_of(name, rank, per_node));
        }
        points.sort_unstable();
        Self::of(roster, points)
    }

    /// Same result as [`Self::new`], but faster: reuses this ring's points instead of hashing and sorting
    /// them again. `own` is the roster that this ring was built from.
    pub(super) fn rebuild(&self, own: &Roster, roster: &Roster) -> Self {
        let mut points = Vec::new();
        // Maps old ranks to new ones. Both follow name order, so sorted points stay sorted.
        let mut ranks = Vec::with_capacity(own.len());
        let mut own_names = own.ranked_names().peekable();
        for (rank, name) in (0..).zip(roster.ranked_names()) {
            while own_names.next_if(|own| *own < name).is_some() {
                ranks.push(GONE);
            }
            if own_names.next_if_eq(&name).is_some() {
                ranks.push(rank);
            } else {
                points.extend(points_of(name, rank, POINTS));
            }
        }
        ranks.resize(own.len(), GONE);
        points.reserve_exact(
            self.bands.iter().map(|band| band.points().len()).sum::<usize>() + band::COMPARED_POINTS,
        );
        for band in &self.bands {
            points.extend(band.points().iter().map(|&point| at(point) | ranks[band::rank(point)]));
        }
        points.retain(|&point| point != GONE);
        // The stable sort detects sorted runs and merges them.
        points.sort();
        Self::of(roster, points)
    }

    /// Builds the ring from sorted `points`.
    fn of(roster: &Roster, points: Vec<u64>) -> Self {
        let configured: Vec<f64> = roster.ranked_weights().collect();
        let weights = balance::hold_back(&points, &configured);
        let held_back = configured.iter().zip(&weights).filter(|(before, after)| before != after).count();
        let per_node = points.len() as f64 / weights.len() as f64;
        let rate: f64 = weights.iter().sum::<f64>() * per_node * PROBES as f64;
        Self {
            bands: Band::split(points, &configured, &weights),
            inverse: weights.iter().map(|weight| 1.0 / weight).collect(),
            stride: CIRCLE / rate,
            held_back,
        }
    }

    pub(super) fn held_back(&self) -> usize {
        self.held_back
    }

    pub(super) fn memory(&self) -> usize {
        size_of_val(&*self.inverse) + self.bands.iter().map(Band::memory).sum::<usize>()
    }

    /// Writes the ranks of the best `max` nodes to `ranking`. `max` must be between 1 and the number of
    /// nodes.
    pub(super) fn rank(&self, key: &[u8], max: usize, ranking: &mut Ranking) {
        let key = hash::key(key);
        let probes: Probes = std::array::from_fn(|index| at(hash::derive(key, index as u64)));
        if max == 1 {
            ranking.nodes.push(self.owner(&probes));
        } else if max <= SHORT {
            self.few(&probes, max, ranking);
            ranking.finish();
        } else {
            self.many(&probes, max, ranking);
            ranking.finish();
        }
    }

    fn owner(&self, probes: &Probes) -> u32 {
        let (mut score, mut owner) = (f64::INFINITY, u32::MAX);
        let mut offer = |found: f64, rank: u32| {
            if found < score || (found == score && rank < owner) {
                (score, owner) = (found, rank);
            }
            score
        };
        for band in &self.bands {
            if band.uniform() {
                let nearest = band.nearest(probes);
                let rank = band::rank(nearest);
                offer((nearest >> RANK_BITS) as f64 * self.inverse[rank], rank as u32);
                continue;
            }
            for &probe in probes {
                for (distance, rank) in band.walk(probe) {
                    let found = distance * self.inverse[rank as usize];
                    if distance * band.least_inverse() > offer(found, rank) {
                        break;
                    }
                }
            }
        }
        owner
    }

    fn few(&self, probes: &Probes, max: usize, ranking: &mut Ranking) {
        ranking.list.begin(max);
        let list = &mut ranking.list;
        for band in &self.bands {
            let mut walks = probes.map(|probe| band.walk(probe));
            let mut step = |walk: &mut _| {
                let Some((distance, rank)) = Iterator::next(walk) else { return false };
                let (distance, rank): (f64, u32) = (distance, rank);
                if distance * band.least_inverse() > list.bound() {
                    return false;
                }
                list.offer_distinct(Candidate {
                    score: distance * self.inverse[rank as usize],
                    tie: 0,
                    rank,
                });
                true
            };
            // Take one step from each probe first, which tightens the bound and saves later steps.
            let going = walks.each_mut().map(&mut step);
            for (walk, going) in walks.iter_mut().zip(going) {
                while going && step(walk) {}
            }
        }
    }

    /// Scans all points up to a score limit, and doubles the limit until it finds enough nodes.
    fn many(&self, probes: &Probes, max: usize, ranking: &mut Ranking) {
        ranking.nearest.resize(ranking.nearest.len().max(self.inverse.len()), f64::INFINITY);
        ranking.list.begin(max);
        // Start a little above the score that yields `max` nodes on average. This only affects speed, so the
        // platform's logarithm is fine here.
        let nodes = self.inverse.len() as f64;
        let mut within = self.stride * nodes * (nodes / (nodes - max as f64 + 0.3)).ln() * 1.1;
        loop {
            self.meet(probes, within, ranking);
            let enough = ranking.list.entries.len() >= max;
            for entry in &mut ranking.list.entries {
                let nearest = &mut ranking.nearest[entry.rank as usize];
                entry.score = std::mem::replace(nearest, f64::INFINITY);
            }
            if enough {
                break;
            }
            ranking.list.entries.clear();
            within *= 2.0;
        }
        ranking.list.entries.sort_unstable_by(Candidate::order);
        ranking.list.entries.truncate(max);
    }

    /// Lists each node whose score is at most `within`, and notes the score in `nearest`.
    fn meet(&self, probes: &Probes, within: f64, ranking: &mut Ranking) {
        for band in &self.bands {
            for &probe in probes {
                for (distance, rank) in band.walk(probe) {
                    if distance * band.least_inverse() > within {
                        break;
                    }
                    let score = distance * self.inverse[rank as usize];
                    let nearest = &mut ranking.nearest[rank as usize];
                    if score > within || score >= *nearest {
                        continue;
                    }
                    if nearest.is_infinite() {
                        ranking.list.entries.push(Candidate { score, tie: 0, rank });
                    }
                    *nearest = score;
                }
            }
        }
    }
}

/// Number of positions on the circle.
const CIRCLE: f64 = (1u64 << PLACE_BITS) as f64;

/// Marks a point of a removed node; no real rank is this high.
const GONE: u64 = u64::MAX;

/// The points of one node.
fn points_of(name: &str, rank: u64, per_node: u32) -> impl Iterator<Item = u64> {
    let digest = NameDigest::new(name);
    (0..per_node).map(move |number| at(digest.numbered(number)) | rank)
}

/// The position of a hash, in the high bits; the low bits are free for a rank.
const fn at(hash: u64) -> u64 {
    hash >> RANK_BITS << RANK_BITS
}

#[cfg(test)]
mod tests;
