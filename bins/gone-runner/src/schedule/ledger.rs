//! Which times of a schedule have had their run. No I/O.
//!
//! The note `ID:schedule` keeps this as `HANDLED LAST_SUCCESS SUCCESS_DUE SCHEDULE`, with the times in Unix seconds.

use gone::lease::rules::{Standing, View};
use jiff::Timestamp;

use super::Schedule;

/// The state of a scheduled job.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Ledger {
    /// No time up to this one is run any more.
    pub handled: Timestamp,
    /// When a run last ended with success; the epoch if none has.
    pub last_success: Timestamp,
    /// From this time on, the job lacks a success.
    pub success_due: Timestamp,
    /// The [name](Schedule::name) of the schedule.
    schedule: String,
}

impl Ledger {
    /// The ledger of a runner that has just acquired the lease, and has read this note.
    ///
    /// A missed time is caught up only if the note proves that it was missed. It does not if the store may have lost
    /// its last writes, or if it was kept for another schedule.
    pub fn take_over(note: &View, schedule: &Schedule, now: Timestamp) -> Self {
        let anew = Self {
            handled: now,
            last_success: Timestamp::UNIX_EPOCH,
            success_due: end_of_next_interval(schedule, now),
            schedule: schedule.name(),
        };
        let Some(stored) = Self::parse(&note.address) else { return anew };

        let handled = stored.handled.max(now);
        if stored.schedule != anew.schedule {
            Self { handled, last_success: stored.last_success, ..anew }
        } else if note.standing == Standing::Quarantine {
            Self { handled, ..stored }
        } else {
            stored
        }
    }

    /// What is stored before the run for `time` starts. It counts as failed until its success is stored, because its
    /// host may die.
    #[must_use]
    pub fn claiming(&self, time: Timestamp) -> Self {
        Self { handled: time, success_due: self.success_due.min(time), ..self.clone() }
    }

    /// After the claimed run has succeeded.
    #[must_use]
    pub fn succeeded(&self, schedule: &Schedule, now: Timestamp) -> Self {
        Self { last_success: now, success_due: end_of_next_interval(schedule, now), ..self.clone() }
    }

    /// The text of the note.
    pub fn text(&self) -> String {
        let times = [self.handled, self.last_success, self.success_due];
        let [handled, last_success, success_due] = times.map(Timestamp::as_second);
        format!("{handled} {last_success} {success_due} {}", self.schedule)
    }

    fn parse(text: &str) -> Option<Self> {
        let mut words = text.splitn(4, ' ');
        let mut time = || Timestamp::from_second(words.next()?.parse().ok()?).ok();

        let [handled, last_success, success_due] = [time()?, time()?, time()?];
        Some(Self { handled, last_success, success_due, schedule: words.next()?.to_owned() })
    }
}

/// The next run has to succeed before the one after it is due.
pub fn end_of_next_interval(schedule: &Schedule, now: Timestamp) -> Timestamp {
    schedule.next_after(schedule.next_after(now))
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use gone::lease::rules::Seen;

    use super::super::tests::{in_berlin, time};
    use super::*;

    /// The run of 2027-01-05 at 03:00 in Berlin has succeeded.
    const STORED: &str = "1799114400 1799114412 1799287200 0 3 * * * local";

    fn take_over(standing: Standing, text: &str, expression: &str, now: &str) -> Ledger {
        let note = View {
            standing,
            token: 1,
            owner: String::new(),
            address: text.to_owned(),
            expiry: Duration::ZERO,
            remaining: Duration::ZERO,
            seen: Seen(String::new()),
        };
        Ledger::take_over(&note, &in_berlin(expression), time(now))
    }

    #[test]
    fn only_a_time_that_is_known_to_be_missed_is_caught_up() {
        let now = "2027-01-06T09:00Z";
        assert_eq!(take_over(Standing::Free, STORED, "0 3 * * *", now).text(), STORED);

        assert_eq!(take_over(Standing::Unknown, "", "0 3 * * *", now).handled, time(now));
        assert_eq!(take_over(Standing::Quarantine, STORED, "0 3 * * *", now).handled, time(now));
        assert_eq!(take_over(Standing::Free, STORED, "0 4 * * *", now).handled, time(now));
    }

    #[test]
    fn a_host_whose_clock_is_behind_repeats_nothing() {
        for standing in [Standing::Free, Standing::Quarantine] {
            let ledger = take_over(standing, STORED, "0 3 * * *", "2027-01-05T02:55+01:00");
            assert_eq!(ledger.handled, time("2027-01-05T03:00+01:00"));
        }
    }

    #[test]
    fn a_success_is_due_from_the_first_run_that_had_none() {
        let ledger = take_over(Standing::Free, STORED, "0 3 * * *", "2027-01-05T09:00Z");

        let failed_twice = ledger.claiming(time("2027-01-06T02:00Z")).claiming(time("2027-01-07T02:00Z"));
        assert_eq!(failed_twice.success_due, time("2027-01-06T02:00Z"));

        let recovered = failed_twice.succeeded(&in_berlin("0 3 * * *"), time("2027-01-07T02:10Z"));
        assert_eq!(recovered.success_due, time("2027-01-09T02:00Z"));
    }
}
