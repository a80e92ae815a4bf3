//! Which state the files had at a time. No I/O.
//!
//! The order of the states is that in which they were stored. Their times come from a clock that may have jumped, so
//! they only label them: one time can belong to several states, and then nobody guesses.

use std::ops::{Range, RangeInclusive};

use crate::mark::{Mark, SECOND};

/// A mark stands for the time until the next, if that is no longer than this. They come every second, and one may be late.
const REACH: i64 = 2 * SECOND;

/// One state of a history.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Sighting {
    pub(crate) mark: Mark,
    /// Equal for states between which the backup has all changes.
    pub(crate) chain: usize,
}

/// A time during which the files were in the state with this index.
#[derive(Debug)]
struct Period {
    state: usize,
    times: Range<i64>,
}

/// The times of all states of a history.
#[derive(Debug, Default)]
pub(crate) struct Chronology {
    sightings: Vec<Sighting>,
    /// In the order of the history.
    periods: Vec<Period>,
}

impl Chronology {
    pub(crate) fn of(sightings: Vec<Sighting>) -> Self {
        let earliest_from = earliest_times_from(&sightings);
        let mut latest_so_far = i64::MIN;
        let mut periods = Vec::new();

        for (state, sighting) in sightings.iter().enumerate() {
            let mark = sighting.mark;
            let next = sightings.get(state + 1).filter(|next| next.chain == sighting.chain);
            let seen = mark.time..seen_until(mark, next.map(|next| next.mark));
            latest_so_far = latest_so_far.max(seen.end);
            periods.push(Period { state, times: seen });

            // If nothing has changed until the next mark, it does not matter whether the backup was following. But a
            // jump of the clock looks the same. So this claims no time that the clock had passed, or had yet to reach.
            if next.is_some_and(|next| next.mark.position == mark.position) {
                let unchanged = latest_so_far..earliest_from[state + 1];
                periods.extend((!unchanged.is_empty()).then_some(Period { state, times: unchanged }));
            }
        }
        Self { sightings, periods }
    }

    pub(crate) fn mark(&self, state: usize) -> Mark {
        self.sightings[state].mark
    }

    /// The different states that the files had while the clock showed this time, the earliest first.
    pub(crate) fn states_at(&self, time: i64) -> Vec<usize> {
        let periods = self.periods.iter().filter(|period| period.times.contains(&time));
        let mut states: Vec<usize> = periods.map(|period| period.state).collect();

        states.dedup_by_key(|state| (self.sightings[*state].chain, self.mark(*state).position));
        states
    }

    /// The earliest of these times that has a state.
    pub(crate) fn first_time_within(&self, wanted: &Range<i64>) -> Option<i64> {
        let first_common = |period: &Period| {
            let first = period.times.start.max(wanted.start);
            (first < period.times.end.min(wanted.end)).then_some(first)
        };
        self.periods.iter().filter_map(first_common).min()
    }

    /// The first and the last second of each time in which nothing is missing, in the order of the history.
    pub(crate) fn seconds(&self) -> Vec<RangeInclusive<i64>> {
        let mut joined: Vec<Range<i64>> = Vec::new();
        for period in &self.periods {
            match joined.last_mut() {
                Some(last) if last.end == period.times.start => last.end = period.times.end,
                _ => joined.push(period.times.clone()),
            }
        }

        let full_seconds = |times: &Range<i64>| {
            let first = (times.start + SECOND - 1).div_euclid(SECOND) * SECOND;
            first..=(times.end - 1).div_euclid(SECOND) * SECOND
        };
        joined.iter().map(full_seconds).filter(|seconds| !seconds.is_empty()).collect()
    }
}

fn seen_until(mark: Mark, next: Option<Mark>) -> i64 {
    match next {
        Some(next) if (1..=REACH).contains(&(next.time - mark.time)) => next.time,
        _ => mark.second() + 1,
    }
}

/// For each state, the earliest time of it and all later ones.
fn earliest_times_from(sightings: &[Sighting]) -> Vec<i64> {
    let mut times: Vec<i64> = sightings.iter().map(|sighting| sighting.mark.time).collect();
    for index in (1..times.len()).rev() {
        times[index - 1] = times[index - 1].min(times[index]);
    }
    times
}

#[cfg(test)]
mod tests {
    use standby::Position;

    use super::*;

    /// Each mark as its full second and the number of its last change.
    fn history(marks: &[(i64, u64)]) -> Chronology {
        let sighting = |&(second, number): &(i64, u64)| Sighting {
            mark: Mark { position: Position { epoch: 1, number }, time: second * SECOND - 30 },
            chain: 0,
        };
        Chronology::of(marks.iter().map(sighting).collect())
    }

    fn changes_at(history: &Chronology, second: i64) -> Vec<u64> {
        let states = history.states_at(second * SECOND);
        states.into_iter().map(|state| history.mark(state).position.number).collect()
    }

    #[test]
    fn a_gap_has_a_state_only_if_nothing_has_changed() {
        let history = history(&[(1, 5), (3, 6), (60, 6), (120, 7)]);

        assert_eq!(changes_at(&history, 2), [5], "the next mark was late");
        assert_eq!(changes_at(&history, 30), [6]);
        assert!(changes_at(&history, 90).is_empty());
        assert_eq!(history.seconds(), [SECOND..=60 * SECOND, 120 * SECOND..=120 * SECOND]);
    }

    #[test]
    fn a_clock_that_was_behind_for_a_moment_hides_no_second_and_invents_none() {
        let history = history(&[(5000, 1), (5001, 2), (1402, 2), (1403, 2), (5004, 2)]);

        assert_eq!(changes_at(&history, 5000), [1]);
        assert_eq!(changes_at(&history, 5002), [2]);
        assert!(changes_at(&history, 3000).is_empty());
    }

    #[test]
    fn a_clock_that_was_ahead_for_a_moment_claims_no_later_second() {
        let history = history(&[(10, 1), (9011, 1), (12, 1), (13, 2)]);
        assert_eq!(changes_at(&history, 13), [2]);
    }

    #[test]
    fn a_time_that_the_clock_has_shown_twice_has_both_states() {
        let history = history(&[(10, 1), (11, 1), (12, 2), (11, 3), (12, 3)]);

        assert_eq!(changes_at(&history, 10), [1]);
        assert_eq!(changes_at(&history, 11), [1, 3]);
        assert_eq!(history.first_time_within(&(10_500..99_000)), Some(10_500));
    }
}
