//! Measures lookups per second on one core. Prints one JSON line per ring, which `scripts/bench` turns into a
//! table.
//!
//! `cargo run --release -p common --example lookup_rate [MILLISECONDS]`; the default is 500 per ring.

#![expect(clippy::print_stdout, reason = "the lines are this program's data")]

use std::hint::black_box;
use std::time::{Duration, Instant};

use common::ring::{Algorithm, Ranking, Rings, Router};

const SIZES: [usize; 4] = [3, 100, 1000, 10_000];
/// Nodes requested per lookup.
const MAX: usize = 3;
/// Lookups between two clock reads.
const STRIDE: u64 = 256;

fn main() {
    let millis = std::env::args().nth(1).map(|text| text.parse().expect("MILLISECONDS is a number"));
    let limit = Duration::from_millis(millis.unwrap_or(500));
    for algorithm in Algorithm::KINDS {
        for count in SIZES {
            let nodes: Vec<_> =
                (0..count).map(|i| (format!("10.0.{}.{}:8080", i / 250, i % 250), 1.0)).collect();
            let start = Instant::now();
            let rings = Rings::build(algorithm, &nodes).expect("names are distinct and weights are 1");
            let build_ms = start.elapsed().as_secs_f64() * 1e3;
            let rate = rate(&rings, limit);
            println!(
                r#"{{"algorithm":"{algorithm}","nodes":{count},"build_ms":{build_ms:.3},"lookups_per_second":{rate:.0}}}"#
            );
        }
    }
}

fn rate(rings: &Rings, limit: Duration) -> f64 {
    let mut ranking = Ranking::new();
    // Warm up the caches.
    (0..STRIDE).for_each(|number| look_up(rings, number, &mut ranking));
    let (start, before) = (Instant::now(), on_processor());
    let mut done = 0;
    while start.elapsed() < limit {
        (done..done + STRIDE).for_each(|number| look_up(rings, number, &mut ranking));
        done += STRIDE;
    }
    // Use this thread's CPU time if available, to exclude other load on the machine.
    let took = match (before, on_processor()) {
        (Some(before), Some(after)) => after.saturating_sub(before),
        _ => start.elapsed(),
    };
    done as f64 / took.as_secs_f64()
}

fn look_up(rings: &Rings, number: u64, ranking: &mut Ranking) {
    let key = u128::from(number.wrapping_mul(0x9E37_79B9_7F4A_7C15)).to_le_bytes();
    rings.route(black_box(&key), MAX, ranking);
    black_box(ranking.nodes());
}

/// This thread's CPU time.
fn on_processor() -> Option<Duration> {
    let text = std::fs::read_to_string("/proc/thread-self/schedstat").ok()?;
    text.split(' ').next()?.parse().ok().map(Duration::from_nanos)
}
