//! The lower envelope of scores: which node scores best at each position on the circle, and its score.

use super::CIRCLE;
use super::band::rank;
use super::{PLACE_BITS, RANK_BITS};

/// An arc of the circle on which one node has the best score.
#[derive(Debug, Clone, Copy)]
pub(super) struct Piece {
    pub(super) rank: u32,
    /// The lowest score on the arc.
    pub(super) low: f64,
    /// The highest score on the arc. The arc is (high - low) * weight positions long.
    pub(super) high: f64,
}

/// A point's score as the walk moves backwards from it: it grows by 1 / weight per position.
#[derive(Debug, Clone, Copy)]
struct Line {
    /// How far behind the start of the walk the point is.
    start: f64,
    weight: f64,
    rank: u32,
}

/// Cuts the circle into pieces. `points` are sorted, and `weights` are indexed by rank.
///
/// The walk goes backwards, because distance is measured forwards to a point. At each point its line starts
/// at 0, below all others, and replaces those that are no heavier, which can never drop below it again. What
/// remains is a stack of increasingly heavy, flat lines, each of which may drop below the lighter ones later
/// in the walk.
pub(super) fn pieces(points: &[u64], weights: &[f64]) -> Vec<Piece> {
    let mut pieces = Vec::with_capacity(points.len() + points.len() / 4);
    let mut stack: Vec<Line> = Vec::new();
    let behind = |point: u64, lap: f64| (lap + 1.0) * CIRCLE - (point >> RANK_BITS) as f64;
    // The first lap only fills the stack with the lines that wrap around the circle. The pieces run from the
    // last point of the first lap to the last point of the second: one full circle. No line extends past a
    // point of the greatest weight.
    let heaviest = weights.iter().copied().fold(0.0, f64::max);
    let last = points.iter().position(|&point| weights[rank(point)] == heaviest).map_or(0, |at| at + 1);
    let first_lap = points[..last].iter().rev().map(|&point| (point, 0.0));
    let mut reached = 0.0;
    for (point, lap) in first_lap.chain(points.iter().rev().map(|&point| (point, 1.0))) {
        let start = behind(point, lap);
        if lap > 0.0 {
            cover(&mut stack, reached, start, &mut pieces);
        }
        reached = start;
        let weight = weights[rank(point)];
        while stack.pop_if(|line| line.weight <= weight).is_some() {}
        stack.push(Line { start, weight, rank: rank(point) as u32 });
    }
    pieces
}

/// Adds the pieces between positions `from` and `to`, where no line starts.
fn cover(stack: &mut Vec<Line>, mut from: f64, to: f64, pieces: &mut Vec<Piece>) {
    while let Some((&top, below)) = stack.split_last() {
        let mut until = to;
        let mut next = None;
        for (index, line) in below.iter().enumerate() {
            // Where (x - top.start) / top.weight = (x - line.start) / line.weight, measured from `top.start`.
            let crossing = top.start + (top.start - line.start) * top.weight / (line.weight - top.weight);
            if crossing < until {
                (until, next) = (crossing.max(from), Some(index));
            }
        }
        let score = |place: f64| (place - top.start) / top.weight;
        if until > from {
            pieces.push(Piece { rank: top.rank, low: score(from), high: score(until) });
        }
        let Some(next) = next else { return };
        stack.truncate(next + 1);
        from = until;
    }
}

/// Positions must be exact as floating-point numbers, even in the second lap.
const _: () = assert!(PLACE_BITS + 1 < f64::MANTISSA_DIGITS);
