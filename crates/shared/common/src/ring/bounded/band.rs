//! Bands: the ring's points, grouped by nodes of similar weight.

use super::{PLACE_BITS, Probes, RANK_BITS};

/// The points of all nodes whose weights lie within one power of two.
///
/// With a single band, a lookup would have to walk past the points of all light nodes to rule out a heavy
/// node with a better score. Within a band, the next few points always decide.
#[derive(Debug)]
pub(super) struct Band {
    /// Position and rank of each point, sorted, followed by [`COMPARED_POINTS`] sentinels that no probe
    /// reaches.
    points: Box<[u64]>,
    /// For each bucket of the circle, the first point in or after it. The number of buckets is a power of
    /// two, with two to four points each on average.
    starts: Box<[u32]>,
    /// The shift that maps a position to its bucket.
    shift: u32,
    /// The smallest 1 / weight in the band.
    least_inverse: f64,
    /// Whether all weights in the band are equal, so that the next point is always the best.
    uniform: bool,
}

impl Band {
    /// Splits sorted `points` by the `configured` weights of their nodes, heaviest first. `weights` are the
    /// effective weights.
    pub(super) fn split(points: Vec<u64>, configured: &[f64], weights: &[f64]) -> Box<[Self]> {
        let mut classes: Vec<u64> = configured.iter().map(|&weight| class(weight)).collect();
        classes.sort_unstable();
        classes.dedup();
        if classes.len() == 1 {
            return Box::new([Self::new(points, weights.iter().copied())]);
        }
        let of = |selected: u64| {
            let own = |rank: usize| class(configured[rank]) == selected;
            let points = points.iter().copied().filter(|&point| own(rank(point))).collect();
            let weights =
                weights.iter().enumerate().filter(|&(rank, _)| own(rank)).map(|(_, &weight)| weight);
            Self::new(points, weights)
        };
        classes.into_iter().rev().map(of).collect()
    }

    fn new(mut points: Vec<u64>, weights: impl Iterator<Item = f64> + Clone) -> Self {
        let (least, greatest) =
            weights.fold((f64::INFINITY, 0.0), |(a, b): (f64, f64), w| (a.min(w), b.max(w)));
        let len = points.len();
        let bits = (len / 2).max(2).ilog2().min(PLACE_BITS);
        let shift = u64::BITS - bits;
        let mut starts = vec![len as u32; 1 << bits];
        for (index, point) in points.iter().enumerate().rev() {
            starts[(point >> shift) as usize] = index as u32;
        }
        // An empty bucket starts where the next one does.
        let mut next = len as u32;
        for start in starts.iter_mut().rev() {
            next = next.min(*start);
            *start = next;
        }
        points.extend([u64::MAX; COMPARED_POINTS]);
        Self {
            points: points.into(),
            starts: starts.into(),
            shift,
            least_inverse: 1.0 / greatest,
            uniform: least == greatest,
        }
    }

    pub(super) fn least_inverse(&self) -> f64 {
        self.least_inverse
    }

    pub(super) fn uniform(&self) -> bool {
        self.uniform
    }

    pub(super) fn memory(&self) -> usize {
        size_of::<Self>() + size_of_val(&*self.points) + size_of_val(&*self.starts)
    }

    /// Its points, sorted.
    pub(super) fn points(&self) -> &[u64] {
        &self.points[..self.len()]
    }

    /// The index of the first point at or after `probe`, which may be the number of points.
    fn first(&self, probe: u64) -> usize {
        self.first_from(self.start(probe), probe)
    }

    fn start(&self, probe: u64) -> usize {
        self.starts[(probe >> self.shift) as usize] as usize
    }

    fn first_from(&self, mut from: usize, probe: u64) -> usize {
        // Count instead of searching: the branch predictor cannot guess where a search ends, and nearly all
        // searches end within the few points counted.
        loop {
            let passed =
                self.points[from..from + COMPARED_POINTS].iter().filter(|&&point| point < probe).count();
            from += passed;
            if passed < COMPARED_POINTS {
                return from;
            }
        }
    }

    /// The shortest distance from any of `probes` to a point: the distance in the high bits, the node's rank
    /// in the low bits.
    pub(super) fn nearest(&self, probes: &Probes) -> u64 {
        // Look up all buckets first and then their points, so the CPU can overlap the memory loads.
        let starts = probes.map(|probe| self.start(probe));
        let nearest = |(&probe, from)| {
            let first = self.first_from(from, probe);
            self.points[if first == self.len() { 0 } else { first }].wrapping_sub(probe)
        };
        probes.iter().zip(starts).map(nearest).min().unwrap_or(u64::MAX)
    }

    /// Walks once around the band from `probe`, yielding each point's distance and its node's rank.
    pub(super) fn walk(&self, probe: u64) -> impl Iterator<Item = (f64, u32)> {
        let (before, after) = self.points().split_at(self.first(probe));
        after.iter().chain(before).map(move |&point| {
            // The low bits of a probe are zero, so that a rank never borrows from the distance.
            ((point.wrapping_sub(probe) >> RANK_BITS) as f64, rank(point) as u32)
        })
    }

    fn len(&self) -> usize {
        self.points.len() - COMPARED_POINTS
    }
}

/// Number of points compared with a probe at once. The array ends with this many sentinels, so a comparison
/// never runs past its end.
pub(super) const COMPARED_POINTS: usize = 6;

/// The binary exponent of a weight, which selects its band.
fn class(weight: f64) -> u64 {
    // Weights are finite and positive: the bits above the mantissa are the exponent.
    weight.to_bits() >> (f64::MANTISSA_DIGITS - 1)
}

/// The rank of the node that owns this point.
pub(super) fn rank(point: u64) -> usize {
    (point & ((1 << RANK_BITS) - 1)) as usize
}
