//! Simulates runners, a store and a network. Each has its own clock; only the simulation knows the true time.

mod events;
mod faults;
mod first_release;
mod host;
mod report;
mod store;
mod world;

pub(crate) use report::{Report, Violation};
pub(super) use world::run;

use std::time::Duration;

use gone::lease::Timing;

pub(super) const MS: u64 = 1_000_000;

/// Settings of a run. Some break a rule, to show that the checks notice it.
#[derive(Clone, Debug)]
pub(super) struct Plan {
    pub(crate) seed: u64,
    pub(crate) runners: usize,
    pub(crate) faults: u64,
    pub(crate) timing: Timing,
    /// Maximum clock drift, in parts per million.
    pub(crate) skew_ppm: i64,
    /// Deadlines count from the arrival of the answer.
    pub(crate) count_from_reply: bool,
    /// A missing record, or one from another run of the store, is trusted.
    pub(crate) trust_store: bool,
    /// Guards do nothing while their runner is stopped.
    pub(crate) guard_asleep: bool,
    /// The lease of a killed runner is released without waiting for the end of its child.
    pub(crate) release_unproven: bool,
    /// Each response of the store takes this much longer, also after the last fault.
    pub(crate) store_delay: Duration,
    /// The store's clock is stepped at random.
    pub(crate) clock_steps: bool,
    /// Number of runners of the first release.
    pub(crate) released: usize,
    /// Keep the trace of what happened.
    pub(crate) trace: bool,
}

impl Plan {
    pub(super) fn of(seed: u64, faults: u64) -> Self {
        let expiry = [1000, 2000, 3000, 10_000, 30_000][(seed % 5) as usize];
        Self {
            seed,
            runners: 2 + (seed / 5 % 4) as usize,
            faults,
            timing: Timing::of(Duration::from_millis(expiry)),
            skew_ppm: 4975,
            count_from_reply: false,
            trust_store: false,
            guard_asleep: false,
            release_unproven: false,
            store_delay: Duration::ZERO,
            clock_steps: true,
            released: 0,
            trace: false,
        }
    }
}
