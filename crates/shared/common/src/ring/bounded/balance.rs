//! Load bounding: computes each node's share of the keys, and lowers the weight of overloaded nodes.

use super::band::rank;
use super::envelope::{Piece, pieces};
use super::{CIRCLE, PROBES, RANK_BITS};

/// No node owns more than this many times its share of all keys.
const BOUND: f64 = 1.25;

/// An overloaded node is reduced to this multiple of its share, so it stays below the bound when other nodes
/// are reduced later.
const TARGET: f64 = 1.2;

/// Maximum number of rounds of computing loads and lowering weights.
///
/// No measured set with 64 points per node needed any correction. The limit is for the test sets, which have
/// one to three points per node and weight ratios up to a million. All 300,000 of those ended below the
/// bound.
const ROUNDS: u32 = 1000;

/// Size of the score table. It has `FINENESS` cells per score range in which a position meets one node on
/// average.
const CELLS: usize = 4096;
const FINENESS: f64 = 512.0;

/// With at least this many points, it pays to run the [quick balance check](is_plainly_even) first.
const LARGE: usize = 1 << 14;

/// The effective weights: the configured ones, except that a node that would own more than [`BOUND`] times
/// its share is lowered just enough.
///
/// A node's load falls continuously with its weight, and only other nodes gain. So repeatedly lowering the
/// weights of all overloaded nodes ends with none overloaded, and moves only the keys above the bound. The
/// result depends only on names and weights.
pub(super) fn hold_back(points: &[u64], configured: &[f64]) -> Vec<f64> {
    let total: f64 = configured.iter().sum();
    let mut weights = configured.to_vec();
    let equal = configured.windows(2).all(|pair| pair[0] == pair[1]);
    if equal && points.len() >= LARGE && is_plainly_even(points, weights.len()) {
        return weights;
    }
    for round in 0..ROUNDS {
        let loads = loads(points, &weights);
        let mut within = true;
        // Take nearly full steps first, then ever smaller ones (with an infinite sum), so nodes whose loads
        // depend on each other's weights do not oscillate around the bound.
        let step = 16.0 / f64::from(16 + round);
        for ((weight, load), configured) in weights.iter_mut().zip(loads).zip(configured) {
            let share = configured / total;
            if load > BOUND * share {
                *weight *= 1.0 - step * (1.0 - TARGET * share / load);
                within = false;
            }
        }
        if within {
            break;
        }
    }
    weights
}

/// An upper bound on each node's fraction of all keys, by rank; at most about 1 % too high.
///
/// The lowest of [`PROBES`] independent scores decides a key's owner. Let S(h) be the fraction of the circle
/// where the score is above h. Then the key's score is above h with probability S(h)^PROBES, and a piece of
/// the circle that belongs to a node of weight w from score a to b contributes w * (Q(b) - Q(a)) of a circle,
/// where Q(h) is the integral of PROBES * S(x)^(PROBES - 1) from 0 to h. S never increases, so sampling it at
/// the lower edge of each cell gives an upper bound.
pub(super) fn loads(points: &[u64], weights: &[f64]) -> Vec<f64> {
    let per_node = points.len() as f64 / weights.len() as f64;
    if weights.is_empty() {
        return Vec::new();
    }
    let pieces = pieces(points, weights);
    let mut loads = vec![0.0; weights.len()];
    let cell = CIRCLE / (weights.iter().sum::<f64>() * per_node * FINENESS);
    let scores = Scores::new(&pieces, weights, cell);
    for piece in &pieces {
        let rank = piece.rank as usize;
        loads[rank] += (scores.integral(piece.high) - scores.integral(piece.low)) * weights[rank] / CIRCLE;
    }
    loads
}

/// Whether all nodes are well below the [`BOUND`], given equal weights. Much faster than [`loads`].
fn is_plainly_even(points: &[u64], nodes: usize) -> bool {
    // Leave a margin, so that `loads`, which may be 1 % too high, would find no overloaded node either.
    const PLAINLY: f64 = BOUND * 0.97;
    let loads = equal_loads(points, nodes);
    loads.iter().all(|load| load * nodes as f64 <= PLAINLY)
}

/// Approximates [`loads`] for equal weights, a few percent too high. Uses larger cells whose size is a power
/// of two.
pub(super) fn equal_loads(points: &[u64], nodes: usize) -> Vec<f64> {
    // Each point owns the gap from the previous point.
    let before = points.last().into_iter().chain(points);
    let places = CIRCLE as u64;
    let way = move |(from, to): (&u64, &u64)| (to >> RANK_BITS).wrapping_sub(from >> RANK_BITS) % places;
    let ways = || before.clone().zip(points).map(way);
    // The mean gap spans 128 to 256 cells; the longest gaps are about 15 times the mean.
    let shift = (places / points.len() as u64 / 128).max(1).ilog2();
    let cell = |way: u64| ((way >> shift) as usize).min(CELLS - 1);
    let mut inside = vec![(0u64, 0u64); CELLS];
    for way in ways() {
        let (count, sum) = &mut inside[cell(way)];
        (*count, *sum) = (*count + 1, *sum + way);
    }
    // For each cell, last to first: how many positions are further from their next point than the cell's
    // lower edge.
    let (mut count, mut sum) = (0, 0);
    let mut edges = vec![(0.0, 0.0); CELLS];
    for (at, inside) in inside.iter().enumerate().rev() {
        (count, sum) = (count + inside.0, sum + inside.1);
        let above = (sum - count * ((at as u64) << shift)) as f64 / CIRCLE;
        edges[at].1 = (1..PROBES).fold(PROBES as f64, |product, _| product * above);
    }
    let mut integral = 0.0;
    for (begin, slope) in &mut edges {
        *begin = integral;
        integral += *slope * (1u64 << shift) as f64;
    }
    let mut loads = vec![0.0; nodes];
    for (way, &point) in ways().zip(points) {
        let at = cell(way);
        let (begin, slope) = edges[at];
        loads[rank(point)] += (begin + slope * (way - ((at as u64) << shift)) as f64) / CIRCLE;
    }
    loads
}

/// Q of [`loads`], cell by cell.
struct Scores {
    cell: f64,
    /// Q at the lower edge of each cell, and its slope from there on. The last cell has no upper edge.
    edges: Vec<(f64, f64)>,
}

impl Scores {
    fn new(pieces: &[Piece], weights: &[f64], cell: f64) -> Self {
        let above = above(pieces, weights, cell);
        let mut edges = Vec::with_capacity(CELLS);
        let mut integral = 0.0;
        for above in above {
            let above = (above / CIRCLE).clamp(0.0, 1.0);
            // Not `powi`, whose last bit may differ between machines.
            let slope = (1..PROBES).fold(PROBES as f64, |product, _| product * above);
            edges.push((integral, slope));
            integral += slope * cell;
        }
        Self { cell, edges }
    }

    fn integral(&self, score: f64) -> f64 {
        let (index, into) = locate(score, self.cell);
        let (integral, slope) = self.edges[index];
        integral + slope * into
    }
}

/// The cell of a score, and how far into the cell it is.
fn locate(score: f64, cell: f64) -> (usize, f64) {
    // Most pieces begin at a point, and division is slow.
    if score == 0.0 {
        return (0, 0.0);
    }
    // The cast saturates, so scores beyond the table fall into its last cell.
    let index = ((score / cell) as usize).min(CELLS - 1);
    (index, (score - index as f64 * cell).max(0.0))
}

/// For the lower edge of each cell, how many positions on the circle have a higher score.
fn above(pieces: &[Piece], weights: &[f64], cell: f64) -> Vec<f64> {
    // Positions per cell, from pieces that end in it and from pieces that pass through it (stored as
    // differences).
    let mut ends = vec![0.0; CELLS];
    let mut through = vec![0.0; CELLS + 1];
    for piece in pieces {
        let weight = weights[piece.rank as usize];
        let ((first, from), (last, to)) = (locate(piece.low, cell), locate(piece.high, cell));
        // Count the piece as if it began at the edge of its first cell and covered all but its last ...
        through[first] += weight * cell;
        through[last] -= weight * cell;
        ends[last] += weight * to;
        // ... then subtract the part before its real start.
        ends[first] -= weight * from;
    }
    let mut crossing = 0.0;
    for (end, through) in ends.iter_mut().zip(through) {
        crossing += through;
        *end += crossing;
    }
    let mut sum = 0.0;
    for places in ends.iter_mut().rev() {
        sum += *places;
        *places = sum;
    }
    ends
}
