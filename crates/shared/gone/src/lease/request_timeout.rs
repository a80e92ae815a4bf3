//! Adapts the timeout for requests to the speed of the store.
//!
//! It affects only whether a runner gets and keeps the lease. No deadline depends on it.

use std::time::Duration;

/// A timeout that follows the store's speed.
///
/// A short one leaves time to replace a dead connection before the lease ends. But a store that always needs longer
/// would never complete a request. So it doubles whenever it runs out, and stays long while the store is slow.
#[derive(Clone, Debug)]
pub struct RequestTimeout {
    shortest: Duration,
    longest: Duration,
    current: Duration,
    /// When a request last took long enough to count as slow.
    last_slow_at: Duration,
}

impl RequestTimeout {
    /// Begins with `shortest`.
    pub fn new(shortest: Duration, longest: Duration) -> Self {
        Self { shortest, longest: longest.max(shortest), current: shortest, last_slow_at: Duration::ZERO }
    }

    /// The timeout for the next request.
    pub fn current(&self) -> Duration {
        self.current
    }

    /// A request that was sent at `sent` has failed. A quick failure, such as a refused connection, changes nothing.
    pub fn failed(&mut self, sent: Duration, now: Duration) {
        let was_slow = now.saturating_sub(sent) >= self.current / 2;

        if was_slow {
            self.current = self.longest.min(self.current * 2);
            self.last_slow_at = now;
        }
    }

    /// A request that was sent at `sent` has got its response.
    pub fn succeeded(&mut self, sent: Duration, now: Duration) {
        let was_slow = now.saturating_sub(sent) >= self.shortest / 2;
        // One quick response proves little: a store with a slow disk reads quickly, between two slow writes.
        let has_recovered = now >= self.last_slow_at + self.longest * 2;

        if was_slow {
            self.last_slow_at = now;
        } else if has_recovered {
            self.current = self.shortest;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const fn ms(ms: u64) -> Duration {
        Duration::from_millis(ms)
    }

    #[test]
    fn it_grows_while_the_store_is_slow_and_returns_when_that_is_over() {
        let mut timeout = RequestTimeout::new(ms(500), ms(3000));
        timeout.failed(ms(0), ms(10));
        assert_eq!(timeout.current(), ms(500), "a refusal");

        for expected in [1000, 2000, 3000, 3000] {
            timeout.failed(ms(0), timeout.current());
            assert_eq!(timeout.current(), ms(expected));
        }

        timeout.succeeded(ms(4000), ms(4001));
        timeout.succeeded(ms(20_000), ms(21_000));
        timeout.succeeded(ms(26_000), ms(26_001));
        assert_eq!(timeout.current(), ms(3000), "quick responses among slow ones");

        timeout.succeeded(ms(27_000), ms(27_001));
        assert_eq!(timeout.current(), ms(500));
    }
}
