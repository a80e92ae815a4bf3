//! Notices early that the standbys get no more changes.
//!
//! The gate sees only what goes to clients. A service that tells others of an unsynced write would go on until its
//! lease ends, and a failover would lose all that it did meanwhile.

use std::time::Duration;

/// Changes that nobody waits for are collected for some milliseconds before they are sent.
const LEAST_PATIENCE: Duration = Duration::from_millis(10);
/// The usual round trip falls at once, and rises by this share of each difference.
const RISE: u32 = 64;

#[derive(Clone, Copy, Debug)]
struct Made {
    number: u64,
    at: Duration,
}

/// Follows one change at a time on its way to the standbys.
#[derive(Debug, Default)]
pub(crate) struct Lag {
    followed: Option<Made>,
    latest: Option<Made>,
    usual_round_trip: Duration,
}

impl Lag {
    /// The service has made a change. Returns an earlier one that is overdue.
    pub(crate) fn changed(&mut self, now: Duration, number: u64) -> Option<u64> {
        let made = Made { number, at: now };
        self.latest = Some(made);
        let followed = *self.followed.get_or_insert(made);

        let patience = LEAST_PATIENCE.max(self.usual_round_trip * 2);
        (now > followed.at + patience).then_some(followed.number)
    }

    /// `is_mirrored` tells whether all standbys that count have a change.
    pub(crate) fn observe(&mut self, now: Duration, is_mirrored: impl Fn(u64) -> bool) {
        let Some(arrived) = self.followed.filter(|made| is_mirrored(made.number)) else { return };
        self.followed = self.latest.filter(|made| !is_mirrored(made.number));

        let took = now.saturating_sub(arrived.at);
        let usual = self.usual_round_trip;
        self.usual_round_trip = took.min(usual + took.saturating_sub(usual) / RISE);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const fn ms(milliseconds: u64) -> Duration {
        Duration::from_millis(milliseconds)
    }

    /// The last change is made at 100 s, and gets to no standby.
    fn after_round_trips_of(round_trip: Duration) -> Lag {
        let mut lag = Lag::default();
        for number in 0..500 {
            let now = ms(number * 200);
            assert_eq!(lag.changed(now, number), None);
            lag.observe(now + round_trip, |_| true);
        }
        lag.changed(ms(100_000), 500);
        lag
    }

    #[test]
    fn the_patience_follows_the_distance_of_the_standbys() {
        let mut near = after_round_trips_of(ms(1));
        assert_eq!(near.changed(ms(100_009), 501), None);
        assert_eq!(near.changed(ms(100_011), 502), Some(500));

        let mut far = after_round_trips_of(ms(40));
        assert_eq!(far.changed(ms(100_070), 501), None);
        assert_eq!(far.changed(ms(100_090), 502), Some(500));
    }

    #[test]
    fn a_change_behind_the_followed_one_is_not_forgotten() {
        let mut lag = Lag::default();
        lag.changed(ms(0), 1);
        lag.changed(ms(1), 2);
        lag.observe(ms(2), |number| number <= 1);
        assert_eq!(lag.changed(ms(20), 3), Some(2));
    }
}
