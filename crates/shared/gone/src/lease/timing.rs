//! Derives the times of a lease from its expiry, and rejects combinations that are not safe.
//!
//! ```text
//! renewal sent     next renewal           SIGTERM     SIGKILL     others may take over
//! ├────────────────┼──────────────────────┼───────────┼───────────┼──▶ time
//! 0                extend_every           stop_after  kill_after  expiry
//!                                         ╰── grace ──┴── margin ─╯
//! ```
//!
//! **In a timing without [problems](Timing::problems), these come in this order, and a renewal that fails can be
//! retried before SIGTERM.**

use std::time::Duration;

/// Below this expiry, ordinary scheduling delays are as long as the lease.
const MIN_EXPIRY: Duration = Duration::from_secs(1);
/// Up to this expiry, every store can represent a lease's end in microseconds exactly.
const MAX_EXPIRY: Duration = Duration::from_secs(24 * 3600);
const MIN_RENEWAL_INTERVAL: Duration = Duration::from_millis(10);
const MAX_DEFAULT_GRACE: Duration = Duration::from_secs(5);

/// The fixed part of the margin: the time that a killed process takes to exit.
const EXIT_MARGIN: Duration = Duration::from_millis(50);
/// The other part of the margin is the expiry divided by this, and covers clock drift.
const DRIFT_MARGIN_DIVISOR: u32 = 100;

const MIN_REQUEST_TIMEOUT: Duration = Duration::from_millis(100);
/// Without a limit, a lease of an hour would wait for a quarter of an hour on a connection that is dead.
const MAX_REQUEST_TIMEOUT: Duration = Duration::from_secs(30);
/// No timing has to leave more than this for one request.
const MAX_RESERVED_REQUEST_TIME: Duration = Duration::from_secs(2);

/// Timing of one lease. All durations are on the runner's own clock.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Timing {
    /// How long the lease lasts in the store after each renewal.
    pub expiry: Duration,
    /// Interval between two renewals.
    pub extend_every: Duration,
    /// Time between SIGTERM and SIGKILL.
    pub grace: Duration,
    /// How long before the expiry the deadline comes: 1% of the expiry for clock drift, plus 50 ms for a
    /// killed process to exit.
    pub margin: Duration,
}

/// Why a timing is rejected.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Unsafe {
    /// The expiry is out of range.
    #[error("expiry {0:?} is not between {MIN_EXPIRY:?} and {MAX_EXPIRY:?}")]
    Expiry(Duration),
    /// The store does not support this expiry.
    #[error("expiry {expiry:?} is not supported by this lock store: {why}")]
    Store {
        /// As configured.
        expiry: Duration,
        /// What the store needs.
        why: &'static str,
    },
    /// The lock cannot be used, whatever the timing.
    #[error("{why}")]
    Place {
        /// Why, and what to do.
        why: &'static str,
    },
    /// The grace period does not fit within the lease.
    #[error("grace {grace:?} must be shorter than expiry {expiry:?} minus the margin {margin:?}")]
    Grace {
        /// As configured.
        grace: Duration,
        /// As configured.
        expiry: Duration,
        /// As derived from the expiry.
        margin: Duration,
    },
    /// The child would be stopped before a failed renewal could be retried.
    #[error(
        "extend-every {extend_every:?} is too long: the holder stops {stop_after:?} after its last renewal, \
         and needs time to retry a failed one; at most {most:?} is safe"
    )]
    ExtendEvery {
        /// As configured.
        extend_every: Duration,
        /// Time from a renewal to SIGTERM.
        stop_after: Duration,
        /// The longest interval that leaves time for a retry.
        most: Duration,
    },
    /// The renewal interval is below 10 ms.
    #[error("extend-every must be at least 10ms")]
    NoPause,
}

impl Timing {
    /// Default timing for an expiry: the renewal interval is a third of it, and the grace period a quarter,
    /// up to 5 s.
    pub fn of(expiry: Duration) -> Self {
        Self {
            expiry,
            extend_every: whole_milliseconds(expiry / 3),
            grace: (expiry / 4).min(MAX_DEFAULT_GRACE),
            margin: expiry / DRIFT_MARGIN_DIVISOR + EXIT_MARGIN,
        }
    }

    /// Overrides the renewal interval.
    pub fn extend_every(self, extend_every: Duration) -> Self {
        Self { extend_every, ..self }
    }

    /// Overrides the grace period.
    pub fn grace(self, grace: Duration) -> Self {
        Self { grace, ..self }
    }

    /// Time from sending a renewal until the child must be dead.
    pub fn kill_after(&self) -> Duration {
        self.expiry.saturating_sub(self.margin)
    }

    /// Time from sending a renewal until the child gets SIGTERM.
    pub fn stop_after(&self) -> Duration {
        self.kill_after().saturating_sub(self.grace)
    }

    /// Timeout for one request or one connection attempt, unless the store has been slow: a quarter of the time
    /// between a renewal that is due and SIGTERM, which leaves time to connect and ask again twice.
    pub fn request_timeout(&self) -> Duration {
        let spare = self.stop_after().saturating_sub(self.extend_every + self.longest_redial());
        whole_milliseconds(spare / 4).min(MAX_REQUEST_TIMEOUT).max(self.reserved_request_time())
    }

    /// Timeout for a request to a slow store. A lease that is granted later would have to end at once.
    pub fn longest_request_timeout(&self) -> Duration {
        whole_milliseconds(self.stop_after()).min(MAX_REQUEST_TIMEOUT)
    }

    /// The time that a timing must leave for one request.
    fn reserved_request_time(&self) -> Duration {
        (self.extend_every / 4).clamp(MIN_REQUEST_TIMEOUT, MAX_RESERVED_REQUEST_TIME)
    }

    /// Maximum reconnect back-off: a sixtieth of the expiry, from 50 to 500 ms.
    pub fn longest_redial(&self) -> Duration {
        (self.expiry / 60).clamp(Duration::from_millis(50), Duration::from_millis(500))
    }

    /// Maximum interval at which a waiting runner reads the record.
    pub fn longest_look(&self) -> Duration {
        self.expiry / 6
    }

    /// All problems that make this timing unsafe; empty when it can be used.
    pub fn problems(&self) -> Vec<Unsafe> {
        let Self { expiry, extend_every, grace, margin } = *self;

        if !(MIN_EXPIRY..=MAX_EXPIRY).contains(&expiry) {
            return vec![Unsafe::Expiry(expiry)];
        }
        if grace >= self.kill_after() {
            return vec![Unsafe::Grace { grace, expiry, margin }];
        }
        if extend_every < MIN_RENEWAL_INTERVAL {
            return vec![Unsafe::NoPause];
        }
        if !self.can_retry_renewal() {
            let stop_after = self.stop_after();
            let most = self.longest_safe_renewal_interval();
            return vec![Unsafe::ExtendEvery { extend_every, stop_after, most }];
        }

        Vec::new()
    }

    /// Whether there is time before SIGTERM for a renewal that times out, the pause before a reconnect, and a second
    /// attempt. Otherwise a single lost packet would stop the child.
    fn can_retry_renewal(&self) -> bool {
        let two_attempts = self.reserved_request_time() * 2 + self.longest_redial();
        self.extend_every + two_attempts <= self.stop_after()
    }

    /// A renewal interval for which [`Timing::can_retry_renewal`] holds, to suggest to the user.
    fn longest_safe_renewal_interval(&self) -> Duration {
        let available = self.stop_after().saturating_sub(self.longest_redial());

        // Each attempt needs a quarter of the interval, so the interval can have two thirds of the time.
        let with_proportional_attempts = available * 2 / 3;
        // With a short interval, each attempt needs the minimum timeout instead.
        let with_shortest_attempts = available.saturating_sub(MIN_REQUEST_TIMEOUT * 2);

        whole_milliseconds(with_proportional_attempts.min(with_shortest_attempts))
    }
}

/// Rounds down a time that messages show, which would otherwise read `1.666666666s`.
fn whole_milliseconds(time: Duration) -> Duration {
    Duration::new(time.as_secs(), time.subsec_millis() * 1_000_000)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::lease::Failover;

    const fn ms(ms: u64) -> Duration {
        Duration::from_millis(ms)
    }

    #[test]
    fn the_default_of_thirty_seconds_is_what_the_docs_say() {
        let timing = Timing::of(ms(30_000));
        assert_eq!(timing.problems(), []);
        let times =
            [timing.extend_every, timing.grace, timing.margin, timing.stop_after(), timing.kill_after()];
        assert_eq!(times, [ms(10_000), ms(5_000), ms(350), ms(24_650), ms(29_650)]);
        let table = Failover::timed("redis", &timing).table(&timing);
        for line in
            ["margin                        0.350s", "deadline                     29.650s", "30.100s"]
        {
            assert!(table.contains(line), "{line:?} is missing in\n{table}");
        }
        assert!(!table.contains("nobody waited"));
        let table = Failover::observed("etcd", &timing).table(&timing);
        assert!(
            table.contains("failover, nobody waited      30.100s")
                || table.contains("nobody waited    30.100s"),
            "{table}"
        );
    }

    #[test]
    fn a_longer_lease_waits_longer_for_the_store() {
        let timeouts =
            [1, 30, 60, 300].map(|seconds| Timing::of(ms(seconds * 1000)).request_timeout().as_millis());
        assert_eq!(timeouts, [100, 3537, 8462, 30_000]);
    }

    #[test]
    fn defaults_are_safe_for_every_expiry() {
        for expiry in [1000, 1500, 2000, 3000, 10_000, 60_000, 86_400_000] {
            assert_eq!(Timing::of(ms(expiry)).problems(), [], "expiry {expiry} ms");
        }
    }

    #[test]
    fn what_cannot_be_safe_is_refused_and_the_advice_is_right() {
        let timing = Timing::of(ms(3000));
        assert!(matches!(timing.grace(ms(3000)).problems()[..], [Unsafe::Grace { .. }]));
        assert!(matches!(timing.grace(ms(2920)).problems()[..], [Unsafe::Grace { .. }]));
        assert!(matches!(timing.extend_every(ms(0)).problems()[..], [Unsafe::NoPause]));
        assert!(matches!(Timing::of(ms(100)).problems()[..], [Unsafe::Expiry(_)]));
        for expiry in [1000, 3000, 30_000, 600_000] {
            let timing = Timing::of(ms(expiry));
            let too_long = timing.extend_every(timing.stop_after()).problems();
            let [Unsafe::ExtendEvery { most, .. }] = too_long[..] else { panic!("{too_long:?}") };
            assert_eq!(timing.extend_every(most).problems(), [], "the advice {most:?} for {expiry} ms");
        }
    }
}
