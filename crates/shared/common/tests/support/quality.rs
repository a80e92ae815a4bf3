//! Balance, movement and spread, measured by looking keys up.

use common::ring::{Algorithm, Ranking, Rings, Router};

use super::random::Random;

/// Measurements of one random set of nodes.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Sample {
    /// Keys that moved when a node was added, relative to the ideal.
    pub(crate) added: f64,
    /// Keys that moved when a node was removed, relative to the ideal.
    pub(crate) removed: f64,
    /// Fraction of all keys that moved between two unchanged nodes.
    pub(crate) stray: f64,
    /// Highest load, relative to the mean.
    pub(crate) peak: f64,
    /// Lowest load, relative to the mean.
    pub(crate) trough: f64,
    /// The most keys that one node inherits from a dead node, relative to the mean of the n - 1 others. The
    /// successor is the second node in each ranking.
    pub(crate) successor_peak: f64,
    /// How many others get any of a dead node's keys.
    pub(crate) successors: f64,
    /// `successor_peak` and `successors` again, but the successor is the owner in a ring rebuilt without the node.
    pub(crate) rebuilt_peak: f64,
    pub(crate) rebuilt_successors: f64,
}

impl Sample {
    pub(crate) fn all(&self) -> [f64; 9] {
        [
            self.added,
            self.removed,
            self.stray,
            self.peak,
            self.trough,
            self.successor_peak,
            self.successors,
            self.rebuilt_peak,
            self.rebuilt_successors,
        ]
    }
}

/// The mean of each number over `sets` random sets of `n` nodes, and the worst of each.
pub(crate) fn sets(
    algorithm: Algorithm,
    n: usize,
    sets: usize,
    keys_per_node: usize,
    random: &mut Random,
) -> Spread {
    let samples: Vec<_> = (0..sets).map(|_| set(algorithm, n, keys_per_node, random).all()).collect();
    let column = |i: usize| samples.iter().map(move |sample| sample[i]);
    Spread {
        mean: std::array::from_fn(|i| column(i).sum::<f64>() / sets as f64),
        least: std::array::from_fn(|i| column(i).fold(f64::INFINITY, f64::min)),
        most: std::array::from_fn(|i| column(i).fold(0.0, f64::max)),
    }
}

/// Statistics over many sets, indexed like [`Sample::all`].
#[derive(Debug, Clone, Copy)]
pub(crate) struct Spread {
    pub(crate) mean: [f64; 9],
    pub(crate) least: [f64; 9],
    pub(crate) most: [f64; 9],
}

pub(crate) const ADDED: usize = 0;
pub(crate) const REMOVED: usize = 1;
pub(crate) const STRAY: usize = 2;
pub(crate) const PEAK: usize = 3;
pub(crate) const TROUGH: usize = 4;
pub(crate) const SUCCESSOR_PEAK: usize = 5;
pub(crate) const SUCCESSORS: usize = 6;
pub(crate) const REBUILT_PEAK: usize = 7;
pub(crate) const REBUILT_SUCCESSORS: usize = 8;

pub(crate) fn build(algorithm: Algorithm, nodes: &[(String, f64)]) -> Rings {
    Rings::build(algorithm, nodes).expect("a good set")
}

/// Measures one random set, with one node added and another removed.
pub(crate) fn set(algorithm: Algorithm, n: usize, keys_per_node: usize, random: &mut Random) -> Sample {
    let mut nodes = random.nodes(n + 1);
    let more = build(algorithm, &nodes);
    nodes.pop();
    let rings = build(algorithm, &nodes);
    // Pick the dead node at random, so it is not always last by name or by index.
    let dead = random.below(n);
    nodes.remove(dead);
    let fewer = build(algorithm, &nodes);
    let unshift = |index: u32| index + u32::from(index as usize >= dead);

    let keys = n * keys_per_node;
    let salt = random.next();
    let (mut loads, mut successors, mut rebuilt) = (vec![0.0; n], vec![0.0; n], vec![0.0; n]);
    let (mut added, mut removed, mut stray) = (0.0, 0.0, 0.0);
    let mut ranking = Ranking::new();
    for key in 0..keys as u64 {
        let key = [salt.to_le_bytes(), key.to_le_bytes()].concat();
        let mut first = |rings: &Rings| {
            rings.route(&key, 1, &mut ranking);
            ranking.owner().expect("an owner")
        };
        let (after, without) = (first(&more), unshift(first(&fewer)));
        rings.route(&key, 2, &mut ranking);
        let &[owner, second] = ranking.nodes() else { panic!("two nodes") };
        loads[owner as usize] += 1.0;
        added += f64::from(u8::from(after != owner));
        removed += f64::from(u8::from(without != owner));
        stray += f64::from(u8::from(after != owner && after as usize != n));
        if owner as usize == dead {
            successors[second as usize] += 1.0;
            rebuilt[without as usize] += 1.0;
        } else {
            stray += f64::from(u8::from(without != owner));
        }
    }
    let keys = keys as f64;
    let [successor_peak, rebuilt_peak] = [&successors, &rebuilt]
        .map(|successors| most(successors) / (successors.iter().sum::<f64>() / (n as f64 - 1.0)));
    let count = |successors: &[f64]| successors.iter().filter(|&&keys| keys > 0.0).count() as f64;
    Sample {
        added: added / (keys / (n as f64 + 1.0)),
        removed: removed / (keys / n as f64),
        stray: stray / keys,
        peak: most(&loads) * n as f64 / keys,
        trough: least(&loads) * n as f64 / keys,
        successor_peak,
        successors: count(&successors),
        rebuilt_peak,
        rebuilt_successors: count(&rebuilt),
    }
}

pub(crate) fn most(values: &[f64]) -> f64 {
    values.iter().copied().fold(0.0, f64::max)
}

pub(crate) fn least(values: &[f64]) -> f64 {
    values.iter().copied().fold(f64::INFINITY, f64::min)
}

/// With random weights from `choices`, returns the lowest and highest ratio of load to share, and the number
/// of nodes held back. `keys` is the mean number of keys per node.
pub(crate) fn weighted(
    algorithm: Algorithm,
    n: usize,
    choices: &[f64],
    keys: usize,
    random: &mut Random,
) -> (f64, f64, usize) {
    let mut nodes = random.nodes(n);
    for (_, weight) in &mut nodes {
        *weight = choices[random.below(choices.len())];
    }
    let rings = build(algorithm, &nodes);
    let total: f64 = nodes.iter().map(|(_, weight)| weight).sum();
    let mut loads = vec![0.0; n];
    let mut ranking = Ranking::new();
    let salt = random.next();
    for key in 0..(n * keys) as u64 {
        rings.route(&[salt.to_le_bytes(), key.to_le_bytes()].concat(), 1, &mut ranking);
        loads[ranking.owner().expect("an owner") as usize] += 1.0;
    }
    let by_share: Vec<f64> = loads
        .iter()
        .zip(&nodes)
        .map(|(load, (_, weight))| load / (n * keys) as f64 / (weight / total))
        .collect();
    (least(&by_share), most(&by_share), rings.held_back())
}
