//! Exponential back-off.

use std::time::Duration;

/// Doubling pauses with jitter. The random number is an argument, so that simulations are reproducible.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Backoff {
    first: Duration,
    longest: Duration,
    failures: u32,
}

impl Backoff {
    /// Doubles from `first` up to `longest`.
    pub const fn new(first: Duration, longest: Duration) -> Self {
        Self { first, longest, failures: 0 }
    }

    /// Doubles from 1 s up to `longest`.
    pub const fn up_to(longest: Duration) -> Self {
        Self::new(Duration::from_secs(1), longest)
    }

    /// For restarting a child process: 1 s to 20 s, including jitter.
    pub const fn for_children() -> Self {
        Self::new(Duration::from_secs(2), Duration::from_secs(20))
    }

    /// The first pause, before jitter.
    pub const fn first(&self) -> Duration {
        self.first
    }

    /// The longest pause.
    pub const fn longest(&self) -> Duration {
        self.longest
    }

    /// The pause after `failures` earlier consecutive failures. Jitter (`chance`, 0 to 1) picks between half
    /// the step and all of it.
    pub fn pause(&self, failures: u32, chance: f64) -> Duration {
        // Bound the exponent first, because an overflow would make the pause zero.
        let step = self.first.saturating_mul(1 << failures.min(31)).min(self.longest);
        step.mul_f64(0.5 + chance.clamp(0.0, 1.0) / 2.0)
    }

    /// The next pause, counting one more failure.
    pub fn next(&mut self, chance: f64) -> Duration {
        let pause = self.pause(self.failures, chance);
        self.failures = self.failures.saturating_add(1);
        pause
    }

    /// The next pause after a run that lasted `lived`. A run at least as long as the longest pause resets the
    /// back-off.
    pub fn after(&mut self, lived: Duration, chance: f64) -> Duration {
        if lived >= self.longest {
            self.reset();
        }
        self.next(chance)
    }

    /// Starts again with the shortest pause.
    pub const fn reset(&mut self) {
        self.failures = 0;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pauses_double_up_to_the_longest_and_stay_there_for_ever() {
        let mut backoff = Backoff::for_children();
        let steps: Vec<u64> = (0..6).map(|_| backoff.next(1.0).as_secs()).collect();
        assert_eq!(steps, [2, 4, 8, 16, 20, 20]);
        for _ in 0..10_000 {
            assert_eq!(backoff.next(0.0), Duration::from_secs(10), "jitter takes half off, never more");
        }
        assert_eq!(backoff.pause(u32::MAX, 7.0), Duration::from_secs(20));
        backoff.reset();
        assert_eq!(backoff.next(0.0), Duration::from_secs(1));
    }

    #[test]
    fn a_long_life_starts_again_with_the_shortest_pause() {
        let mut backoff = Backoff::for_children();
        for _ in 0..5 {
            backoff.next(0.5);
        }
        assert_eq!(backoff.after(Duration::from_secs(19), 1.0), Duration::from_secs(20));
        assert_eq!(backoff.after(Duration::from_secs(20), 0.0), Duration::from_secs(1));
        assert_eq!(backoff.after(Duration::from_secs(1), 0.0), Duration::from_secs(2));
    }
}
