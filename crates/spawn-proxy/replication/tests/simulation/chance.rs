//! What decides the delays in a history, and the node that serves a read.

use std::ops::Range;
use std::time::Duration;

use rand::RngExt;
use rand::rngs::SmallRng;
use rand::seq::IndexedRandom;

pub(crate) enum Chance {
    Random(SmallRng),
    /// Each delay is the middle of its range, ties go to the action that was scheduled first, and reads to the first
    /// node that may serve them.
    Scripted {
        scheduled: u64,
    },
}

impl Chance {
    pub(crate) fn rng(&mut self) -> &mut SmallRng {
        match self {
            Self::Random(rng) => rng,
            Self::Scripted { .. } => panic!("a scripted history leaves nothing to chance"),
        }
    }

    pub(crate) fn delay(&mut self, millis: Range<u64>) -> Duration {
        let micros = millis.start * 1000..millis.end * 1000;
        Duration::from_micros(match self {
            Self::Random(rng) => rng.random_range(micros),
            Self::Scripted { .. } => micros.start.midpoint(micros.end),
        })
    }

    /// Orders the actions that are due at the same time.
    pub(crate) fn tie_breaker(&mut self) -> u64 {
        match self {
            Self::Random(rng) => rng.random(),
            Self::Scripted { scheduled } => {
                *scheduled += 1;
                *scheduled
            }
        }
    }

    pub(crate) fn choose(&mut self, nodes: &[usize]) -> Option<usize> {
        match self {
            Self::Random(rng) => nodes.choose(rng).copied(),
            Self::Scripted { .. } => nodes.first().copied(),
        }
    }
}
