//! Timing of a lease, derived from its expiry, and checks for unsafe combinations.

use std::fmt;
use std::time::Duration;

/// The shortest expiry. Below it, normal delays of a machine are as long as the lease.
const SHORTEST: Duration = Duration::from_secs(1);
/// The longest expiry. The end of a lease in microseconds is still an exact number in every store.
const LONGEST: Duration = Duration::from_secs(24 * 3600);
/// Fixed part of the margin: the time that a killed process takes to end.
const MARGIN_BASE: Duration = Duration::from_millis(50);
/// The margin also has 1/100 of the expiry, because clocks may differ in rate by that much.
const MARGIN_SHARE: u32 = 100;
/// Time from the release or end of a lease to a new holder.
const HANDOVER: Duration = Duration::from_millis(100);

/// Timing of one lease. All durations are on the runner's own clock.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Timing {
    /// How long the lease lasts in the store after each renewal.
    pub expiry: Duration,
    /// Interval between two renewals.
    pub extend_every: Duration,
    /// From SIGTERM to SIGKILL.
    pub grace: Duration,
    /// By how much the deadline comes before the expiry: 1 % of it and 50 ms, for clocks that differ in
    /// rate, and the time a killed process takes to end.
    pub margin: Duration,
}

/// Why the timing is refused.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Unsafe {
    /// Too short or too long.
    #[error("expiry {0:?} is not between {SHORTEST:?} and {LONGEST:?}")]
    Expiry(Duration),
    /// The store cannot do it.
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
    /// The child could not be given its grace within the lease.
    #[error("grace {grace:?} must be shorter than expiry {expiry:?} minus the margin {margin:?}")]
    Grace {
        /// As configured.
        grace: Duration,
        /// As configured.
        expiry: Duration,
        /// As derived from the expiry.
        margin: Duration,
    },
    /// The child would be stopped before a renewal could have been repeated once.
    #[error(
        "extend-every {extend_every:?} is too long: the holder stops {stop_after:?} after its last renewal, \
         and needs time to retry a failed one; at most {most:?} is safe"
    )]
    ExtendEvery {
        /// As configured.
        extend_every: Duration,
        /// When SIGTERM comes.
        stop_after: Duration,
        /// The longest that leaves time for a second attempt.
        most: Duration,
    },
    /// Nothing would ever be renewed.
    #[error("extend-every must be at least 10ms")]
    NoPause,
}

impl Timing {
    /// The times for an expiry: renewed at a third of it, grace a quarter of it but at most 5 s.
    pub fn of(expiry: Duration) -> Self {
        Self {
            expiry,
            extend_every: expiry / 3,
            grace: (expiry / 4).min(Duration::from_secs(5)),
            margin: expiry / MARGIN_SHARE + MARGIN_BASE,
        }
    }

    /// With another renewal interval.
    pub fn extend_every(self, extend_every: Duration) -> Self {
        Self { extend_every, ..self }
    }

    /// With another grace.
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

    /// Timeout for one request to the store or one connection attempt: a quarter of the renewal interval, from 100 ms
    /// to 2 s.
    pub fn request_timeout(&self) -> Duration {
        (self.extend_every / 4).clamp(Duration::from_millis(100), Duration::from_secs(2))
    }

    /// The same as [`request_timeout`](Self::request_timeout).
    #[deprecated(note = "renamed to `request_timeout`")]
    pub fn patience(&self) -> Duration {
        self.request_timeout()
    }

    /// The longest pause between two connection attempts: a sixtieth of the expiry, from 50 to 500 ms.
    pub fn longest_redial(&self) -> Duration {
        (self.expiry / 60).clamp(Duration::from_millis(50), Duration::from_millis(500))
    }

    /// The longest time between two reads of a waiting runner.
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
        let second_try = self.request_timeout() * 2 + self.longest_redial();
        if extend_every + second_try <= stop_after {
            return Vec::new();
        }
        // request_timeout() is a quarter of the interval, or its bounds.
        let most = [
            (stop_after.saturating_sub(self.longest_redial())) * 2 / 3,
            stop_after.saturating_sub(self.longest_redial() + Duration::from_millis(200)),
        ];
        let most = most[0].min(most[1]);
        vec![Unsafe::ExtendEvery { extend_every, stop_after, most }]
    }
}

/// How long a fail-over takes with a kind of lock.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Failover {
    /// The lock's kind, as in its URL.
    pub kind: &'static str,
    /// After the holder was killed.
    pub after_death: Duration,
    /// After the holder stopped in order, or its child ended.
    pub after_release: Duration,
    /// After the store lost its data or restarted, with the holder dead.
    pub after_store_loss: Duration,
    /// After the start of a runner, if none was waiting when the holder died; `None`: at once.
    pub after_start: Option<Duration>,
}

impl Failover {
    /// For a store whose leases end by its own clock. No current driver uses one.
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

    /// For a lock of the kernel, which ends with the process that holds it.
    pub fn by_kernel(kind: &'static str) -> Self {
        let (after_death, after_release, after_store_loss) = (HANDOVER, HANDOVER, HANDOVER);
        Self { kind, after_death, after_release, after_store_loss, after_start: None }
    }

    /// The table that `--check-config` prints: one line a time, with how it comes about.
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
            ("fail-over, holder killed", self.after_death, "at most, from its death"),
            ("fail-over, holder stops", self.after_release, "at most, from its child's exit"),
            (
                "fail-over, store lost",
                self.after_store_loss,
                "at most, from the store's return, if no holder survived",
            ),
        ];
        let mut table = format!("lock: {}\n", self.kind);
        let late = self.after_start.map(|time| {
            ("fail-over, nobody waited", time, "at most, from the start of a runner after the holder's death")
        });
        for (name, time, how) in rows.into_iter().chain(late) {
            table.push_str(&format!("{name:<26}{:>10}  {how}\n", Seconds(time).to_string()));
        }
        table
    }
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
            table.contains("fail-over, nobody waited     30.100s")
                || table.contains("nobody waited    30.100s"),
            "{table}"
        );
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
