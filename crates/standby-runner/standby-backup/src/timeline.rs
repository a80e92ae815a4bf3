//! Which seconds a backup has, and where the files of each one are.

use std::ops::{Range, RangeInclusive};

use anyhow::{anyhow, bail};

use crate::archive::{Archive, Copy};
use crate::log::{self, Cursor, Damage, Entry, Reader};
use crate::mark::{Mark, SECOND};
use crate::moment::{Clock, Wanted};

/// A state that can be restored: a copy, and the changes from there up to a mark.
#[derive(Clone, Debug)]
pub struct State {
    pub(crate) copy: Copy,
    /// The place after the mark.
    pub(crate) end: Cursor,
    pub(crate) mark: Mark,
    pub(crate) description: Option<String>,
}

impl State {
    pub(crate) fn of(copy: Copy) -> Self {
        Self {
            end: copy.point.next_change,
            mark: copy.point.mark,
            description: copy.point.description.clone(),
            copy,
        }
    }

    /// Its time and its position.
    pub fn mark(&self) -> Mark {
        self.mark
    }

    /// The copy from which it is made.
    pub fn copy(&self) -> &Copy {
        &self.copy
    }

    /// What a machine needed to run the service at that time.
    pub fn description(&self) -> Option<&str> {
        self.description.as_deref()
    }
}

/// How a walk over the states of one copy has ended.
pub(crate) struct Ending {
    pub(crate) last: State,
    pub(crate) damage: Option<Damage>,
    /// Nothing comes after it, so a follower can go on from there.
    pub(crate) is_end_of_log: bool,
}

/// All that a backup can restore.
#[derive(Debug, Default)]
pub struct Timeline {
    /// In the order of the history. Every time within each can be restored.
    periods: Vec<Range<i64>>,
    /// The time of the last mark before each damage, and a sentence about it.
    damage: Vec<(i64, String)>,
    unreadable_copies: Vec<String>,
    newest: Option<State>,
    /// Damage may hide later states than `newest`.
    hidden_by: Option<String>,
}

impl Timeline {
    fn add(&mut self, period: Range<i64>) {
        match self.periods.last_mut() {
            Some(last) if (last.start..=last.end).contains(&period.start) => last.end = period.end,
            _ => self.periods.push(period),
        }
    }

    /// The first and the last second of each time in which nothing is missing.
    pub fn seconds(&self) -> impl Iterator<Item = RangeInclusive<i64>> {
        let full_seconds = |period: &Range<i64>| {
            (period.start + SECOND - 1).div_euclid(SECOND) * SECOND
                ..=(period.end - 1).div_euclid(SECOND) * SECOND
        };
        self.periods.iter().map(full_seconds).filter(|seconds| !seconds.is_empty())
    }

    /// The last state that can be read.
    pub fn newest(&self) -> Option<&State> {
        self.newest.as_ref()
    }

    /// A sentence for each damage that has been found.
    pub fn damage(&self, clock: &Clock) -> Vec<String> {
        let in_changes = self
            .damage
            .iter()
            .map(|(time, what)| format!("{what}; the last good time before it is {}", clock.show(*time)));
        self.unreadable_copies.iter().cloned().chain(in_changes).collect()
    }

    /// Why this time cannot be restored, and which can.
    fn explain_gap(&self, time: i64, clock: &Clock) -> anyhow::Error {
        let before = self.seconds().map(|seconds| *seconds.end()).filter(|end| *end <= time).max();
        let after = self.seconds().map(|seconds| *seconds.start()).filter(|start| *start > time).min();
        let is_just_before =
            |(good, _): &&(i64, String)| before.is_some_and(|before| (before - good).abs() <= 2 * SECOND);

        let reason = match (self.damage.iter().find(is_just_before), before, after) {
            (Some((_, what)), ..) => what.as_str(),
            (None, Some(_), Some(_)) => "the backup was not following then, or no longer keeps those changes",
            (None, Some(_), None) => "the backup ends earlier",
            (None, None, _) => "the backup begins later",
        };
        let choices = [("the last good time before it is", before), ("the first after it is", after)];
        let choices =
            choices.iter().filter_map(|(words, time)| Some(format!("; {words} '{}'", clock.show((*time)?))));
        anyhow!("cannot restore {}, because {reason}{}", clock.show(time), choices.collect::<String>())
    }
}

impl Archive {
    /// Calls `visit` with each state from a copy on, and the time before which it holds. It stops at the place `limit`.
    pub(crate) fn walk(
        &self,
        copy: &Copy,
        limit: Option<Cursor>,
        mut visit: impl FnMut(&State, i64),
    ) -> Ending {
        let mut state = State::of(copy.clone());
        let mut description = None;

        let mut read = || {
            let mut reader = Reader::open(&self.changes(), state.end)?.skimming();
            while limit.is_none_or(|limit| reader.cursor() < limit) {
                match reader.next()? {
                    None => return Ok(reader.is_in_last_file()),
                    Some(Entry::Changes(_)) => {}
                    Some(Entry::Description(text)) => description = Some(text),
                    Some(Entry::Mark(mark)) => {
                        visit(&state, state.mark.holds_until(Some(mark)));
                        state.mark = mark;
                        state.end = reader.cursor();
                        state.description = description.take().or(state.description.take());
                    }
                }
            }
            Ok(false)
        };
        let ended: Result<bool, Damage> = read();

        visit(&state, state.mark.holds_until(None));
        Ending { last: state, is_end_of_log: matches!(ended, Ok(true)), damage: ended.err() }
    }

    /// Reads all marks. `visit` is as in [`Self::walk`].
    fn survey(&self, mut visit: impl FnMut(&State, i64)) -> anyhow::Result<Timeline> {
        let copies = self.copies()?;
        let first_file = log::numbers(&self.changes())?.first().copied();
        let mut timeline = Timeline { hidden_by: copies.unreadable.first().cloned(), ..Timeline::default() };

        for (index, copy) in copies.usable.iter().enumerate() {
            let next = copies.usable.get(index + 1).map(|next| next.point.next_change);
            let ending = self.walk(copy, next, |state, until| {
                timeline.add(state.mark.time..until);
                visit(state, until);
            });

            let has_expired =
                next.is_some() && first_file.is_none_or(|first| copy.point.next_change.file < first);
            if let Some(damage) = ending.damage.filter(|damage| !(damage.is_missing && has_expired)) {
                timeline.damage.push((ending.last.mark.second(), damage.to_string()));
                if next.is_none() {
                    timeline.hidden_by = Some(damage.to_string());
                }
            }
            timeline.newest = Some(ending.last);
        }
        Ok(Timeline { unreadable_copies: copies.unreadable, ..timeline })
    }

    /// It reads the marks, and not the changes between them, so a restore can still find damage in those.
    ///
    /// # Errors
    /// If the directory cannot be read.
    pub fn timeline(&self) -> anyhow::Result<Timeline> {
        self.survey(|_, _| {})
    }

    /// # Errors
    /// If the backup does not have that state. The message names the nearest times that it has.
    pub fn find(&self, wanted: &Wanted, clock: &Clock) -> anyhow::Result<State> {
        let mut found = None;
        let timeline = self.survey(|state, until| {
            let holds = state.mark.time..until;
            let fits = match wanted {
                Wanted::Newest => false,
                // A later copy with the same state saves replaying.
                Wanted::At(time) => holds.contains(time),
                Wanted::FirstWithin(day) => found.is_none() && holds.start < day.end && day.start < holds.end,
            };
            if fits {
                found = Some(state.clone());
            }
        })?;

        match (wanted, found, &timeline.newest, &timeline.hidden_by) {
            (_, Some(state), ..) => Ok(state),
            (_, None, None, hidden_by) => {
                bail!("{}", hidden_by.as_deref().unwrap_or("the backup has no copy"))
            }
            (Wanted::Newest, None, Some(newest), None) => Ok(newest.clone()),
            (Wanted::Newest, None, Some(newest), Some(damage)) => {
                bail!(
                    "{damage}; the last good time is '{}', which --at restores",
                    clock.show(newest.mark.second())
                )
            }
            (Wanted::At(time) | Wanted::FirstWithin(Range { start: time, .. }), ..) => {
                Err(timeline.explain_gap(*time, clock))
            }
        }
    }
}
