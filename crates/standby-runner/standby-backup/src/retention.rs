//! When a copy is made, and what a backup no longer keeps. No I/O.
//!
//! Nothing expires by its date. A copy grows old only as later copies are made, so neither an absence nor a wrong
//! clock can make many of them old at once.

use std::time::Duration;

use crate::mark::SECOND;

pub(crate) const DAY: i64 = 86_400 * SECOND;

/// How much of its history a backup keeps.
#[derive(Clone, Copy, Debug)]
pub struct Retention {
    /// A copy is made at each multiple of this since 1970, so a daily one at midnight in UTC.
    pub copy_every: Duration,
    /// Every second of this time can be restored.
    pub changes: Duration,
    /// One copy of each of so many earlier days is kept. A day without a copy does not count.
    pub days: u32,
}

/// A time by both clocks.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Times {
    pub(crate) of_primary: i64,
    pub(crate) of_follower: i64,
}

/// What counts of a copy.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Candidate {
    pub(crate) times: Times,
    pub(crate) is_damaged: bool,
}

#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Expiry {
    /// The changes before the copy with this index go.
    pub(crate) first_with_changes: usize,
    /// The indexes of the copies that go.
    pub(crate) copies: Vec<usize>,
}

impl Retention {
    fn period(&self) -> i64 {
        (self.copy_every.as_millis() as i64).max(1)
    }

    pub(crate) fn is_copy_due(&self, last_copy: i64, newest_mark: i64) -> bool {
        last_copy.div_euclid(self.period()) != newest_mark.div_euclid(self.period())
    }

    /// `copies` are in the order of the history, and `now` has the time of the newest mark.
    ///
    /// Only sound copies count, so a damaged one never takes the place of a good one. It stays until the sound daily
    /// copy after it goes.
    pub(crate) fn expiry(&self, copies: &[Candidate], now: Times) -> Expiry {
        let sound: Vec<usize> = (0..copies.len()).filter(|index| !copies[*index].is_damaged).collect();
        let times_of =
            |indexes: &[usize]| indexes.iter().map(|index| copies[*index].times).collect::<Vec<_>>();

        let old_enough =
            count_as_old_as(self.changes.as_millis() as i64, &times_of(&sound), now, self.period());
        let first_with_changes = sound[..old_enough].last().copied().unwrap_or(0);

        let mut daily = sound.clone();
        daily.dedup_by_key(|index| copies[*index].times.of_primary.div_euclid(DAY));
        // No step is longer than a day, so the newest copy and those of so many days before it never reach this age.
        let beyond_last_day = (i64::from(self.days) + 1) * DAY + 1;
        let too_old = count_as_old_as(beyond_last_day, &times_of(&daily), now, DAY);

        let last_too_old = daily[..too_old].last().copied();
        let is_kept = |index: usize| {
            let is_recent = last_too_old.is_none_or(|last| index > last);
            is_recent && (copies[index].is_damaged || daily.binary_search(&index).is_ok())
        };
        Expiry {
            first_with_changes,
            copies: (0..first_with_changes).filter(|index| !is_kept(*index)).collect(),
        }
    }
}

/// How many of the first copies have reached this age. An age is the sum of the steps from copy to copy.
fn count_as_old_as(age: i64, copies: &[Times], now: Times, longest_step: i64) -> usize {
    let mut later = now;
    let mut sum = 0;

    for (index, copy) in copies.iter().enumerate().rev() {
        sum += step_between(*copy, later, longest_step);
        if sum >= age {
            return index + 1;
        }
        later = *copy;
    }
    0
}

/// The time that has passed by both clocks. What exceeds the usual step was an absence, and does not count.
fn step_between(earlier: Times, later: Times, longest: i64) -> i64 {
    let by_primary = later.of_primary - earlier.of_primary;
    let by_follower = later.of_follower - earlier.of_follower;
    by_primary.min(by_follower).clamp(0, longest)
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

    fn copy_at(time: i64) -> Candidate {
        Candidate { times: at(time), is_damaged: false }
    }

    fn daily(days: i64) -> Vec<Candidate> {
        (0..days).map(|day| copy_at(day * DAY)).collect()
    }

    #[test]
    fn two_days_of_changes_and_thirty_of_copies_stay() {
        let expiry = USUAL.expiry(&daily(40), at(39 * DAY + DAY / 2));
        assert_eq!(expiry, Expiry { first_with_changes: 37, copies: (0..9).collect() });
    }

    #[test]
    fn of_older_days_only_the_first_copy_stays() {
        let copies = [0, DAY / 2, DAY, DAY + 1, 2 * DAY, 3 * DAY, 4 * DAY].map(copy_at);
        assert_eq!(USUAL.expiry(&copies, at(4 * DAY)), Expiry { first_with_changes: 4, copies: vec![1, 3] });
    }

    #[test]
    fn one_clock_alone_makes_nothing_old() {
        let nothing = Expiry { first_with_changes: 0, copies: Vec::new() };
        assert_eq!(USUAL.expiry(&daily(2), Times { of_primary: DAY, of_follower: 900 * DAY }), nothing);
        assert_eq!(USUAL.expiry(&daily(2), Times { of_primary: 900 * DAY, of_follower: DAY }), nothing);
    }

    #[test]
    fn an_absence_counts_as_one_day() {
        let mut copies = daily(31);
        copies.push(copy_at(900 * DAY));
        let expiry = USUAL.expiry(&copies, at(900 * DAY + SECOND));
        assert_eq!(expiry, Expiry { first_with_changes: 29, copies: vec![0] });
    }

    #[test]
    fn damaged_copies_take_the_place_of_no_good_one() {
        let mut copies = daily(90);
        copies[10..].iter_mut().for_each(|copy| copy.is_damaged = true);
        assert!(USUAL.expiry(&copies, at(89 * DAY)).copies.is_empty());
    }

    #[test]
    fn a_copy_is_due_with_each_new_day() {
        assert!(!USUAL.is_copy_due(DAY, 2 * DAY - 1));
        assert!(USUAL.is_copy_due(2 * DAY - 1, 2 * DAY));
    }
}
