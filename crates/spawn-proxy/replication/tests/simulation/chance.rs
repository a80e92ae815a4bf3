//! What decides the delays in a history, and the node that serves a read.

use std::ops::Range;
use std::time::Duration;

use rand::RngExt;
use rand::rngs::SmallRng;
use rand::seq::IndexedRandom;

pub(crate) enum Chance {
    Random(SmallRng),
}

impl Chance {
    pub(crate) fn rng(&mut self) -> &mut SmallRng {
        match self {
            Self::Random(rng) => rng,
        }
    }

    pub(crate) fn delay(&mut self, millis: Range<u64>) -> Duration {
        let micros = millis.start * 1000..millis.end * 1000;
        Duration::from_micros(match self {
            Self::Random(rng) => rng.random_range(micros),
        })
    }

    /// Orders the actions that are due at the same time.
    pub(crate) fn tie_breaker(&mut self) -> u64 {
        match self {
            Self::Random(rng) => rng.random(),
        }
    }

    pub(crate) fn choose(&mut self, nodes: &[usize]) -> Option<usize> {
        match self {
            Self::Random(rng) => nodes.choose(rng).copied(),
        }
    }
}
