//! Timing of a lease, derived from its expiry, and checks for unsafe combinations.

use std::fmt;
use std::time::Duration;

/// Minimum expiry. Below it, ordinary scheduling delays are as long as the lease.
const SHORTEST: Duration = Duration::from_secs(1);
/// Maximum expiry. Up to it, every store can represent a lease's end in microseconds exactly.
const LONGEST: Duration = Duration::from_secs(24 * 3600);
/// Fixed part of the margin: the time that a killed process takes to exit.
const MARGIN_BASE: Duration = Duration::from_millis(50);
/// The margin also includes 1/100 of the expiry, to cover clock drift.
const MARGIN_SHARE: u32 = 100;
/// Without a limit, a lease of an hour would wait for a quarter of one on a connection that is dead.
const LONGEST_REQUEST: Duration = Duration::from_secs(30);
/// Time from the release or end of a lease to a new holder.
const HANDOVER: Duration = Duration::from_millis(100);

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
    #[error("expiry {0:?} is not between {SHORTEST:?} and {LONGEST:?}")]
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
            grace: (expiry / 4).min(Duration::from_secs(5)),
            margin: expiry / MARGIN_SHARE + MARGIN_BASE,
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
        whole_milliseconds(spare / 4).min(LONGEST_REQUEST).max(self.least_request_timeout())
    }

    /// Timeout for a request to a slow store. A lease that is granted later would have to end at once.
    pub fn longest_request_timeout(&self) -> Duration {
        whole_milliseconds(self.stop_after()).min(LONGEST_REQUEST)
    }

    /// What a timing has to leave for a request at least.
    fn least_request_timeout(&self) -> Duration {
        (self.extend_every / 4).clamp(Duration::from_millis(100), Duration::from_secs(2))
    }

    /// The same as [`request_timeout`](Self::request_timeout).
    #[deprecated(note = "renamed to `request_timeout`")]
    pub fn patience(&self) -> Duration {
        self.request_timeout()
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
        if !(SHORTEST..=LONGEST).contains(&expiry) {
            return vec![Unsafe::Expiry(expiry)];
        }
        if grace >= self.kill_after() {
            return vec![Unsafe::Grace { grace, expiry, margin }];
        }
        if extend_every < Duration::from_millis(10) {
            return vec![Unsafe::NoPause];
        }
        let stop_after = self.stop_after();
        // One attempt that times out, the pause, and a second attempt.
        let second_try = self.least_request_timeout() * 2 + self.longest_redial();
        if extend_every + second_try <= stop_after {
            return Vec::new();
        }
        // That timeout is a quarter of the interval, unless it is clamped.
        let most = [
            (stop_after.saturating_sub(self.longest_redial())) * 2 / 3,
            stop_after.saturating_sub(self.longest_redial() + Duration::from_millis(200)),
        ];
        let most = whole_milliseconds(most[0].min(most[1]));
        vec![Unsafe::ExtendEvery { extend_every, stop_after, most }]
    }
}

/// How long a failover takes with a kind of lock.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Failover {
    /// The lock's URL scheme.
    pub kind: &'static str,
    /// After the holder was killed.
    pub after_death: Duration,
    /// After the holder shut down gracefully, or its child exited.
    pub after_release: Duration,
    /// After the store lost its data or restarted, with the holder dead.
    pub after_store_loss: Duration,
    /// After the start of a runner, if none was waiting when the holder died; `None` if there is no delay.
    pub after_start: Option<Duration>,
}

impl Failover {
    /// For a store whose leases end by its own clock. No driver is of this kind; [`Failover::observed`]
    /// builds on it.
    pub fn timed(kind: &'static str, timing: &Timing) -> Self {
        let after_death = timing.expiry + HANDOVER;
        let after_store_loss = after_death + timing.longest_redial();
        Self { kind, after_death, after_release: HANDOVER, after_store_loss, after_start: None }
    }

    /// For a store in which a new holder first watches an unreleased lease for one expiry, on its own clock: Redis,
    /// Consul, etcd.
    pub fn observed(kind: &'static str, timing: &Timing) -> Self {
        let timed = Self::timed(kind, timing);
        Self { after_start: Some(timed.after_death), ..timed }
    }

    /// For a kernel lock, which is released when the process that holds it exits.
    pub fn by_kernel(kind: &'static str) -> Self {
        let (after_death, after_release, after_store_loss) = (HANDOVER, HANDOVER, HANDOVER);
        Self { kind, after_death, after_release, after_store_loss, after_start: None }
    }

    /// The table that `--check-config` prints: one line per duration, with an explanation.
    pub fn table(&self, timing: &Timing) -> String {
        let rows: [(&str, Duration, &str); 9] = [
            ("expiry", timing.expiry, "the lease ends this long after a renewal reached the store"),
            ("renewal", timing.extend_every, "interval between renewal requests"),
            (
                "margin",
                timing.margin,
                "1 % of the expiry + 50ms: clock drift, and time for killed processes to exit",
            ),
            (
                "SIGTERM after",
                timing.stop_after(),
                "after the last successful renewal was sent: expiry - margin - grace",
            ),
            ("grace", timing.grace, "from SIGTERM to SIGKILL"),
            ("deadline", timing.kill_after(), "without a renewal: SIGKILL, expiry - margin"),
            ("failover, holder killed", self.after_death, "at most, from its death"),
            ("failover, holder stops", self.after_release, "at most, from its child's exit"),
            (
                "failover, store lost",
                self.after_store_loss,
                "at most, from the store's return, if no holder survived",
            ),
        ];
        let mut table = format!("lock: {}\n", self.kind);
        let late = self.after_start.map(|time| {
            ("failover, nobody waited", time, "at most, from the start of a runner after the holder's death")
        });
        for (name, time, how) in rows.into_iter().chain(late) {
            table.push_str(&format!("{name:<26}{:>10}  {how}\n", Seconds(time).to_string()));
        }
        table
    }
}

/// Rounds down a time that messages show, which would otherwise read `1.666666666s`.
fn whole_milliseconds(time: Duration) -> Duration {
    Duration::new(time.as_secs(), time.subsec_millis() * 1_000_000)
}

/// Displays a duration in seconds, to the millisecond.
struct Seconds(Duration);

impl fmt::Display for Seconds {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:.3}s", self.0.as_secs_f64())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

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
