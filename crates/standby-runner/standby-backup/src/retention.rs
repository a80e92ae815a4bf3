//! When a copy is made, and what a backup no longer keeps. No I/O.

use std::time::Duration;

use crate::mark::SECOND;

const DAY: i64 = 86_400 * SECOND;

/// How much of its history a backup keeps.
#[derive(Clone, Copy, Debug)]
pub struct Retention {
    /// A copy is made at each multiple of this since 1970, so a daily one at midnight in UTC.
    pub copy_every: Duration,
    /// Every second of this time can be restored.
    pub changes: Duration,
    /// One copy of each of so many days is kept.
    pub days: u32,
}

/// A time by both clocks.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Times {
    pub(crate) of_primary: i64,
    pub(crate) of_follower: i64,
}

#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Expiry {
    /// The changes before the copy with this index go.
    pub(crate) first_with_changes: usize,
    /// The indexes of the copies that go.
    pub(crate) copies: Vec<usize>,
}

impl Retention {
    pub(crate) fn is_copy_due(&self, last_copy: i64, newest_mark: i64) -> bool {
        let period = (self.copy_every.as_millis() as i64).max(1);
        last_copy.div_euclid(period) != newest_mark.div_euclid(period)
    }

    /// `copies` are in the order of the history, and `now` has the time of the newest mark.
    ///
    /// Both clocks must agree that a copy is old. So one wrong clock deletes nothing, and nothing goes while the
    /// service is away.
    pub(crate) fn expiry(&self, copies: &[Times], now: Times) -> Expiry {
        let age =
            |copy: &Times| (now.of_primary - copy.of_primary).abs().min(now.of_follower - copy.of_follower);

        let old_enough =
            copies.iter().take_while(|copy| age(copy) >= self.changes.as_millis() as i64).count();
        let first_with_changes = old_enough.saturating_sub(1);

        let day_of = |index: usize| copies[index].of_primary.div_euclid(DAY);
        let is_first_of_its_day = |index: usize| index == 0 || day_of(index - 1) != day_of(index);
        let is_kept = |index: usize| {
            is_first_of_its_day(index) && age(&copies[index]) < (i64::from(self.days) + 1) * DAY
        };
        Expiry {
            first_with_changes,
            copies: (0..first_with_changes).filter(|index| !is_kept(*index)).collect(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const USUAL: Retention = Retention {
        copy_every: Duration::from_secs(86_400),
        changes: Duration::from_secs(2 * 86_400),
        days: 30,
    };

    fn at(time: i64) -> Times {
        Times { of_primary: time, of_follower: time }
    }

    fn daily(days: i64) -> Vec<Times> {
        (0..days).map(|day| at(day * DAY)).collect()
    }

    #[test]
    fn two_days_of_changes_and_thirty_of_copies_stay() {
        let expiry = USUAL.expiry(&daily(40), at(39 * DAY + DAY / 2));
        assert_eq!(expiry, Expiry { first_with_changes: 37, copies: (0..9).collect() });
    }

    #[test]
    fn of_older_days_only_the_first_copy_stays() {
        let copies = [0, DAY / 2, DAY, DAY + 1, 3 * DAY, 5 * DAY].map(at);
        assert_eq!(USUAL.expiry(&copies, at(5 * DAY)), Expiry { first_with_changes: 4, copies: vec![1, 3] });
    }

    #[test]
    fn one_clock_alone_makes_nothing_old() {
        let nothing = Expiry { first_with_changes: 0, copies: Vec::new() };
        assert_eq!(USUAL.expiry(&daily(2), Times { of_primary: DAY, of_follower: 900 * DAY }), nothing);
        assert_eq!(USUAL.expiry(&daily(2), Times { of_primary: 900 * DAY, of_follower: DAY }), nothing);
    }

    #[test]
    fn the_last_copy_stays_however_old() {
        assert_eq!(USUAL.expiry(&daily(2), at(900 * DAY)), Expiry { first_with_changes: 1, copies: vec![0] });
    }

    #[test]
    fn a_copy_is_due_with_each_new_day() {
        assert!(!USUAL.is_copy_due(DAY, 2 * DAY - 1));
        assert!(USUAL.is_copy_due(2 * DAY - 1, 2 * DAY));
    }
}
