//! Which states a backup has, and where the files of each one are.

use std::ops::RangeInclusive;

use anyhow::{Context, anyhow, bail};

use crate::archive::Archive;
use crate::chronology::{Chronology, Sighting};
use crate::copy::Copy;
use crate::description::Description;
use crate::log::{Cursor, Damage, Depth, Entry, Reader};
use crate::mark::{Mark, SECOND};
use crate::moment::{Clock, StateName, Wanted};

/// A state that can be restored: a copy, and the changes from there up to a mark.
#[derive(Clone, Debug)]
pub struct State {
    pub(crate) copy: Copy,
    /// The place after the mark.
    pub(crate) end: Cursor,
    pub(crate) mark: Mark,
    /// The place of the last description among its changes. Without one, that of the copy holds.
    pub(crate) described_at: Option<Cursor>,
}

impl State {
    pub(crate) fn of(copy: Copy) -> Self {
        Self { end: copy.point.next_change, mark: copy.point.mark, described_at: None, copy }
    }

    /// Its time and its position.
    pub fn mark(&self) -> Mark {
        self.mark
    }

    /// What finds exactly this state again.
    pub fn name(&self) -> StateName {
        StateName(self.end)
    }

    /// The copy from which it is made.
    pub fn copy(&self) -> &Copy {
        &self.copy
    }
}

/// How a walk over the states of one copy has ended.
pub(crate) struct Ending {
    pub(crate) last: State,
    pub(crate) damage: Option<Damage>,
    /// Nothing comes after it, so a follower can go on from there.
    pub(crate) is_end_of_log: bool,
}

/// Where one state is.
#[derive(Debug)]
struct Place {
    copy: usize,
    end: Cursor,
    described_at: Option<Cursor>,
}

/// A damage that cuts the changes after a copy short.
#[derive(Debug)]
struct Break {
    copy: usize,
    /// The time of the last mark before it.
    last_good: i64,
    what: String,
}

/// All that a backup can restore.
#[derive(Debug, Default)]
pub struct Timeline {
    copies: Vec<Copy>,
    /// Where each state of the chronology is in the files of changes.
    places: Vec<Place>,
    chronology: Chronology,
    breaks: Vec<Break>,
    /// Damage that may hide later states than the last one here.
    hidden_by: Option<String>,
}

impl Timeline {
    fn state(&self, index: usize) -> State {
        let Place { copy, end, described_at } = self.places[index];
        State { copy: self.copies[copy].clone(), end, mark: self.chronology.mark(index), described_at }
    }

    /// The first and the last second of each time in which nothing is missing, in the order of the history.
    pub fn seconds(&self) -> Vec<RangeInclusive<i64>> {
        self.chronology.seconds()
    }

    /// The last state that can be read.
    pub fn newest(&self) -> Option<State> {
        Some(self.state(self.places.len().checked_sub(1)?))
    }

    /// The plain copies, the oldest first.
    pub fn copies(&self) -> &[Copy] {
        &self.copies
    }

    /// Each copy whose changes are cut short by damage, and the next one.
    pub(crate) fn copies_with_damaged_changes(&self) -> impl Iterator<Item = (&Copy, Option<&Copy>)> {
        self.breaks.iter().map(|found| (&self.copies[found.copy], self.copies.get(found.copy + 1)))
    }

    /// # Errors
    /// Unless the backup has exactly one such state. The message names the nearest times, or the candidates.
    pub fn find(&self, wanted: &Wanted, clock: &Clock) -> anyhow::Result<State> {
        let Some(newest) = self.newest() else {
            bail!("{}", self.hidden_by.as_deref().unwrap_or("the backup has no copy"))
        };

        match (wanted, &self.hidden_by) {
            (Wanted::Newest, None) => Ok(newest),
            (Wanted::Newest, Some(damage)) => {
                bail!(
                    "{damage}; the last good time is '{}', which --at restores",
                    clock.show(newest.mark.second())
                )
            }
            (Wanted::At(time), _) => self.find_at(*time, clock),
            (Wanted::FirstWithin(day), _) => {
                self.find_at(self.chronology.first_time_within(day).unwrap_or(day.start), clock)
            }
            (Wanted::Named(name), _) => {
                let index = self.places.iter().rposition(|place| place.end == name.0);
                Ok(self.state(index.with_context(|| format!("the backup has no {name}: name a time"))?))
            }
        }
    }

    fn find_at(&self, time: i64, clock: &Clock) -> anyhow::Result<State> {
        match self.chronology.states_at(time)[..] {
            [] => Err(self.explain_gap(time, clock)),
            [only] => Ok(self.state(only)),
            ref several => {
                let flags: Vec<String> =
                    several.iter().map(|index| format!("`--at {}`", self.state(*index).name())).collect();
                bail!(
                    "the server's clock has shown {} more than once, with other files each time: choose among {}, of \
                     which the first is the oldest",
                    clock.show(time),
                    flags.join(" and ")
                )
            }
        }
    }

    /// Why this time cannot be restored, and which can.
    fn explain_gap(&self, time: i64, clock: &Clock) -> anyhow::Error {
        let seconds = self.seconds();
        let before = seconds.iter().map(|seconds| *seconds.end()).filter(|end| *end <= time).max();
        let after = seconds.iter().map(|seconds| *seconds.start()).filter(|start| *start > time).min();
        let is_just_before =
            |found: &&Break| before.is_some_and(|before| (before - found.last_good).abs() <= 2 * SECOND);

        let reason = match (self.breaks.iter().find(is_just_before), before, after) {
            (Some(found), ..) => found.what.as_str(),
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
    /// Calls `visit` with each state from a copy on. It stops at the place `limit`.
    pub(crate) fn walk(
        &self,
        copy: &Copy,
        limit: Option<Cursor>,
        depth: Depth,
        mut visit: impl FnMut(&State),
    ) -> Ending {
        let mut state = State::of(copy.clone());
        let mut described_at = None;
        visit(&state);

        let mut read = || {
            let mut reader = Reader::open(&self.changes(), state.end, depth)?;
            while limit.is_none_or(|limit| reader.cursor() < limit) {
                let place = reader.cursor();
                match reader.next()? {
                    None => return Ok(reader.is_in_last_file()),
                    Some(Entry::Changes(_)) => {}
                    Some(Entry::Description(_)) => described_at = Some(place),
                    Some(Entry::Mark(mark)) => {
                        state.mark = mark;
                        state.end = reader.cursor();
                        state.described_at = described_at;
                        visit(&state);
                    }
                }
            }
            Ok(false)
        };
        let ended: Result<bool, Damage> = read();

        Ending { last: state, is_end_of_log: matches!(ended, Ok(true)), damage: ended.err() }
    }

    /// It reads the marks, and not the changes between them, so a restore can still find damage in those.
    ///
    /// # Errors
    /// If the directory cannot be read.
    pub fn timeline(&self) -> anyhow::Result<Timeline> {
        let copies = self.copies()?;
        let mut timeline = Timeline { hidden_by: copies.unreadable.first().cloned(), ..Timeline::default() };
        let mut sightings: Vec<Sighting> = Vec::new();
        let mut chain = 0;

        for (index, copy) in copies.usable.iter().enumerate() {
            // The copy has the last state of the changes before it, and saves replaying them.
            match timeline.places.pop_if(|place| place.end == copy.point.next_change) {
                Some(_) => _ = sightings.pop(),
                None => chain += 1,
            }

            let next = copies.usable.get(index + 1).map(|next| next.point.next_change);
            let ending = self.walk(copy, next, Depth::Marks, |state| {
                sightings.push(Sighting { mark: state.mark, chain });
                timeline.places.push(Place { copy: index, end: state.end, described_at: state.described_at });
            });

            if ending.is_end_of_log {
                timeline.hidden_by = None;
            }
            if let Some(damage) = ending.damage
                && !self.have_changes_expired(copy, next.is_none())?
            {
                let last_good = ending.last.mark.second();
                timeline.breaks.push(Break { copy: index, last_good, what: damage.to_string() });
                if next.is_none() {
                    timeline.hidden_by = Some(damage.to_string());
                }
            }
        }

        Ok(Timeline { copies: copies.usable, chronology: Chronology::of(sightings), ..timeline })
    }

    /// The time of the last state, which this finds without reading the earlier days.
    ///
    /// # Errors
    /// If the directory cannot be read.
    pub fn newest_mark(&self) -> anyhow::Result<Option<Mark>> {
        Ok(self.newest_copy()?.map(|copy| self.walk(&copy, None, Depth::Marks, |_| {}).last.mark))
    }

    /// What a machine needed to run the service in this state. Of a group that was set up by hand, it says
    /// next to nothing.
    ///
    /// # Errors
    /// If it is damaged.
    pub fn description(&self, state: &State) -> anyhow::Result<Option<Description>> {
        Ok(self.text_of_description(state)?.map(Description::parse))
    }

    pub(crate) fn text_of_description(&self, state: &State) -> anyhow::Result<Option<String>> {
        let Some(place) = state.described_at else { return state.copy.description() };

        match Reader::open(&self.changes(), place, Depth::Content)?.next()? {
            Some(Entry::Description(text)) => Ok(Some(text)),
            _ => bail!("{} has lost a description of the service", self.changes().display()),
        }
    }
}
