//! Years of a backup, with absences, wrong clocks, damage and full disks. It runs the real [`Retention`] and
//! [`Chronology`], and checks them against the true time, which neither of them knows.
//!
//! `SEED=N MUSTER_HISTORIES=1` repeats one history.

use std::collections::BTreeSet;
use std::time::Duration;

use standby::Position;
use testkit::Rng;

use crate::chronology::{Chronology, Sighting};
use crate::mark::{Mark, SECOND};
use crate::retention::{Candidate, DAY, Retention, Times};

const HOUR: i64 = 3600 * SECOND;
const YEARS: i64 = 3;
/// The backup gets a few marks in a row this often. That has the effects of a mark each second, at a small cost.
const STEP: i64 = 6 * HOUR;
const MARKS_IN_A_ROW: i64 = 3;
const JUMPS: [i64; 5] = [SECOND, HOUR, STEP, 7 * DAY, 365 * DAY];

#[derive(Clone, Copy)]
struct State {
    mark: Mark,
    true_time: i64,
}

struct Copy {
    candidate: Candidate,
    /// Its own state, and those up to the next copy.
    states: Vec<State>,
    has_changes: bool,
    /// It does not continue the changes of the copy before it.
    begins_chain: bool,
}

/// Whose clock jumps.
#[derive(Clone, Copy, PartialEq)]
enum Unreliable {
    Primary,
    Follower,
    /// If they jump ahead together, nothing tells that from a day that has really passed.
    Both,
}

struct World {
    rng: Rng,
    retention: Retention,
    true_time: i64,
    /// How far each clock is ahead.
    errors: Times,
    unreliable: Unreliable,
    changes: u64,
    /// When the service has changed its files, in true time.
    changed_at: Vec<i64>,
    away_until: i64,
    full_until: i64,
    /// When a clock was last wrong, or a copy was damaged or not made.
    last_trouble: i64,
    copies: Vec<Copy>,
}

impl World {
    fn new(seed: u64) -> Self {
        let mut rng = Rng::new(seed);
        let retention = Retention {
            copy_every: Duration::from_millis(*rng.pick(&[STEP, DAY, DAY]) as u64),
            changes: Duration::from_millis(*rng.pick(&[STEP, 2 * DAY]) as u64),
            days: *rng.pick(&[0, 3, 30]),
        };
        let unreliable = *rng.pick(&[Unreliable::Primary, Unreliable::Follower, Unreliable::Both]);
        Self {
            rng,
            retention,
            true_time: 20_000 * DAY - 30,
            errors: Times { of_primary: 0, of_follower: 0 },
            unreliable,
            changes: 0,
            changed_at: Vec::new(),
            away_until: 0,
            full_until: 0,
            last_trouble: 0,
            copies: Vec::new(),
        }
    }

    fn happens_once_in(&mut self, days: i64) -> bool {
        self.rng.within(0..(days * DAY / STEP) as u64) == 0
    }

    fn up_to(&mut self, days: i64) -> i64 {
        self.rng.within(0..(days * DAY) as u64) as i64
    }

    fn now(&self) -> Times {
        Times {
            of_primary: self.true_time + self.errors.of_primary,
            of_follower: self.true_time + self.errors.of_follower,
        }
    }

    fn suffer(&mut self) {
        if self.happens_once_in(60) {
            let error = *self.rng.pick(&JUMPS) * *self.rng.pick(&[-1, 1]);
            let (of_primary, of_follower) = match self.unreliable {
                Unreliable::Primary => (error, 0),
                Unreliable::Follower => (0, error),
                Unreliable::Both => *self.rng.pick(&[(error, 0), (0, error), (error, error)]),
            };
            self.errors = Times { of_primary, of_follower };
        } else if self.happens_once_in(2) {
            self.errors = Times { of_primary: 0, of_follower: 0 };
        }

        if self.happens_once_in(200) {
            self.away_until = self.true_time + self.up_to(90);
        }
        if self.happens_once_in(300) {
            self.full_until = self.true_time + self.up_to(40);
        }
        if self.happens_once_in(100) && !self.copies.is_empty() {
            let first = self.rng.within(0..self.copies.len() as u64) as usize;
            self.copies[first..].iter_mut().for_each(|copy| copy.candidate.is_damaged = true);
            self.last_trouble = self.true_time;
        }

        let has_wrong_clock = self.errors.of_primary != 0 || self.errors.of_follower != 0;
        if has_wrong_clock || self.true_time < self.away_until.max(self.full_until) {
            self.last_trouble = self.true_time;
        }
    }

    fn step(&mut self) {
        self.suffer();
        for _ in 0..MARKS_IN_A_ROW {
            if self.rng.percent(25) {
                self.changes += 1;
                self.changed_at.push(self.true_time);
            }
            if self.true_time >= self.away_until {
                self.receive_mark();
            }
            self.true_time += SECOND;
        }
        self.true_time += STEP - MARKS_IN_A_ROW * SECOND;
    }

    fn receive_mark(&mut self) {
        let now = self.now();
        let mark = Mark { position: Position { epoch: 1, number: self.changes }, time: now.of_primary };
        let state = State { mark, true_time: self.true_time };

        let newest = self.copies.last().map(|copy| copy.candidate);
        let begins_chain = newest.is_none_or(|newest| newest.is_damaged);
        let is_due =
            newest.is_some_and(|newest| self.retention.is_copy_due(newest.times.of_primary, mark.second()));
        let has_room = self.true_time >= self.full_until;

        match self.copies.last_mut() {
            _ if has_room && (begins_chain || is_due) => {
                let candidate =
                    Candidate { times: Times { of_primary: mark.second(), ..now }, is_damaged: false };
                self.copies.push(Copy { candidate, states: vec![state], has_changes: true, begins_chain });
            }
            Some(newest) if !begins_chain => newest.states.push(state),
            _ => return,
        }
        self.tidy(now);
    }

    fn tidy(&mut self, now: Times) {
        let candidates: Vec<Candidate> = self.copies.iter().map(|copy| copy.candidate).collect();
        let expiry = self.retention.expiry(&candidates, now);

        let (older, newer) = self.copies.split_at_mut(expiry.first_with_changes);
        if older.iter().any(|copy| copy.has_changes) && self.unreliable != Unreliable::Both {
            let reach = self.true_time + SECOND - newer[0].states[0].true_time;
            assert!(reach >= self.retention.changes.as_millis() as i64, "recent changes were deleted");
        }
        for copy in older {
            copy.has_changes = false;
            copy.states.truncate(1);
        }

        let days_before = self.days_with_sound_copy();
        for index in expiry.copies.into_iter().rev() {
            self.copies.remove(index);
        }
        let wanted = days_before.min(self.retention.days as usize + 1);
        assert!(self.days_with_sound_copy() >= wanted, "good history was deleted");
    }

    /// By the times that the list shows.
    fn days_with_sound_copy(&self) -> usize {
        let sound = self.copies.iter().filter(|copy| !copy.candidate.is_damaged);
        let mut days: Vec<i64> = sound.map(|copy| copy.candidate.times.of_primary.div_euclid(DAY)).collect();
        days.dedup();
        days.len()
    }

    fn chronology(&self) -> (Chronology, Vec<State>) {
        let mut sightings = Vec::new();
        let mut chain = 0;
        let mut has_changes_before = false;

        for copy in &self.copies {
            chain += usize::from(copy.begins_chain || !has_changes_before);
            sightings.extend(copy.states.iter().map(|state| Sighting { mark: state.mark, chain }));
            has_changes_before = copy.has_changes;
        }
        (Chronology::of(sightings), self.copies.iter().flat_map(|copy| copy.states.clone()).collect())
    }

    fn changes_until(&self, true_time: i64) -> u64 {
        self.changed_at.partition_point(|changed| *changed <= true_time) as u64
    }

    fn check_each_state_can_be_named(&self) {
        let (chronology, states) = self.chronology();
        for state in &states {
            let found = chronology.states_at(state.mark.second());
            assert!(found.iter().any(|index| chronology.mark(*index).position == state.mark.position));
        }

        for seconds in chronology.seconds() {
            for second in [seconds.start(), seconds.end()] {
                assert!(!chronology.states_at(*second).is_empty(), "the list has a time without a state");
            }
        }
    }

    /// A time between two marks is asked for. It may get a state whose own time was wrong, since that is what the
    /// clock has shown. But a time that lies between two right ones must never get the files of another time.
    fn check_no_time_gets_a_wrong_state(&self) {
        let (chronology, states) = self.chronology();
        let right: Vec<i64> = states
            .iter()
            .filter(|state| state.mark.time == state.true_time)
            .map(|state| state.true_time)
            .collect();

        for pair in right.windows(2).filter(|pair| pair[1] - pair[0] > HOUR) {
            let time = pair[0] + HOUR / 2;
            for index in chronology.states_at(time) {
                let is_between = (pair[0]..=pair[1]).contains(&states[index].true_time);
                assert!(is_between, "the time {time} gets the state of {}", states[index].true_time);

                let are_all_right =
                    states[index].true_time == pair[0] && states[index + 1].true_time == pair[1];
                assert!(!are_all_right || states[index].mark.position.number == self.changes_until(time));
            }
        }
    }

    /// Once all has been well for long, no more is kept than the settings say.
    fn check_old_history_has_expired(&self) {
        let span = (i64::from(self.retention.days) + 4) * DAY;
        if self.true_time - self.last_trouble > span {
            let days: BTreeSet<i64> = self.copies.iter().map(|copy| copy.states[0].true_time / DAY).collect();
            assert!(days.len() as i64 <= span / DAY + 1, "{} days are kept", days.len());
        }
    }
}

#[test]
fn no_absence_and_no_clock_deletes_or_hides_good_history() {
    for seed in testkit::seeds(20) {
        let history = || {
            let mut world = World::new(seed);
            for _ in 0..YEARS * 365 * DAY / STEP {
                world.step();
                world.check_each_state_can_be_named();
                world.check_no_time_gets_a_wrong_state();
                world.check_old_history_has_expired();
            }
        };
        assert!(std::panic::catch_unwind(history).is_ok(), "SEED={seed} MUSTER_HISTORIES=1 repeats this");
    }
}
