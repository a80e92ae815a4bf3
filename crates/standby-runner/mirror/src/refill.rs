//! Makes another copy equal to the primary's, whatever it holds, while the service works.
//!
//! The first round copies what a comparison finds, and each further round what changed during the one before. The
//! comparison looks only where the trails of the two copies say that they may differ.
//! The last round is read into memory while changes are blocked, so the service never waits for the network.

use std::io;
use std::time::{Duration, Instant};

use standby::{Pace, Position, Urgency};

use crate::change::Change;
use crate::copy::{Copier, Sink, UNKNOWN_NAMES};
use crate::damage::{Findings, differences};
use crate::dirty::Dirty;
use crate::journal::Reader;
use crate::path::RelativePath;
use crate::resume::{Milestones, scope_of_differences, scope_of_own_changes};
use crate::scan::Links;
use crate::scope::{Region, Scope};
use crate::source::{Damage, Frozen, Source, Tracker};
use crate::target::Target;

/// A round is the last one if it stays within these.
const LAST_ROUND_BYTES: usize = 8 << 20;
const LAST_ROUND_TIME: Duration = Duration::from_millis(100);
/// The pause between rounds that must not try to be the last one.
const LONGEST_PAUSE: Duration = Duration::from_millis(100);

/// Refills the target. Once it has applied what was sent, it is at the position of the reader.
pub fn refill(source: &Source, target: &mut impl Target) -> io::Result<Reader> {
    let mut refill = Refill {
        source,
        may_have_more: target.may_have_more(),
        target,
        tracker: source.track(),
        pace: Pace::default(),
        began: Instant::now(),
        needs_all_names: false,
    };

    loop {
        match refill.attempt() {
            Ok(Some(reader)) => return Ok(reader),
            Ok(None) => {}
            Err(error) if error.kind() == UNKNOWN_NAMES && !refill.needs_all_names => {
                refill.needs_all_names = true
            }
            Err(error) => return Err(error),
        }

        if !refill.tracker.freeze()?.is_complete() {
            refill.pace.restarted();
            refill.adjust_brake()?;
        }
    }
}

struct Refill<'a, T> {
    source: &'a Source,
    target: &'a mut T,
    tracker: Tracker<'a>,
    pace: Pace,
    began: Instant,
    /// An attempt has met a hard link.
    needs_all_names: bool,
    /// The target may have changes that the source has lost, and has not rescued them all yet.
    may_have_more: bool,
}

/// What a comparison has learnt of the hard links.
struct KnownLinks {
    links: Links,
    /// It has seen every path.
    are_all: bool,
}

/// How a round has ended.
enum Round {
    Last(Reader),
    /// It has blocked changes for this long.
    TooLarge(Duration),
}

impl<T: Target> Refill<'_, T> {
    /// `None` if more has differed or changed than can be noted.
    fn attempt(&mut self) -> io::Result<Option<Reader>> {
        match self.first_round()? {
            Some(mut links) => self.further_rounds(&mut links),
            None => Ok(None),
        }
    }

    /// Compares, and copies what differs. `None` if that was more than can be noted, so that some is left.
    fn first_round(&mut self) -> io::Result<Option<KnownLinks>> {
        let since = self.restart_tracking()?;
        let mut scope = scope_of_differences(self.source, self.target)?;
        if self.needs_all_names {
            scope.add(Region::AllNames);
        }

        let are_all = scope.has_all_names();
        let rest_begins = scope.rest_begins();
        let at_stake = if self.may_have_more {
            scope_of_own_changes(self.source, self.target)?
        } else {
            Scope::default()
        };
        let Findings { differences, links, to_rescue } =
            differences(self.source, &self.tracker, self.target, scope, &at_stake)?;
        if !are_all && !links.is_empty() {
            return Err(UNKNOWN_NAMES.into());
        }

        let found_all = differences.is_complete();
        if self.may_have_more || to_rescue.size() > 0 {
            self.target.rescue(&to_rescue, found_all)?;
            self.may_have_more &= !found_all;
        }

        let mut links = KnownLinks { links, are_all };
        let mut sink = Milestones::new(self.target, self.source.epoch, since, rest_begins);
        copy(self.source, differences, &mut links, &mut sink)?;
        if found_all {
            sink.pass(Vec::new())?;
        }

        self.target.flush()?;
        Ok(found_all.then_some(links))
    }

    /// Returns the position from which the tracker notes changes.
    fn restart_tracking(&self) -> io::Result<Position> {
        let mut changed = self.tracker.freeze()?;
        *changed = Dirty::default();

        let head = self.source.journal.head();
        self.source.trail.mark(head)?;
        Ok(head)
    }

    /// Copies what changes meanwhile, until a round is the last. `None` if more has changed than can be noted.
    fn further_rounds(&mut self, links: &mut KnownLinks) -> io::Result<Option<Reader>> {
        loop {
            let urgency = self.target.urgency();
            let until_attempt = self.pace.until_attempt(self.began.elapsed(), urgency);
            std::thread::sleep(until_attempt.min(LONGEST_PAUSE));
            let is_attempt = until_attempt <= LONGEST_PAUSE;

            let mut changed = self.tracker.freeze()?;
            if !changed.is_complete() {
                return Ok(None);
            }
            let dirty = std::mem::take(&mut *changed);
            let frozen = is_attempt.then_some(changed);

            let round_began = Instant::now();
            let blocked = match self.round(dirty, frozen, links, urgency)? {
                Round::Last(reader) => return Ok(Some(reader)),
                Round::TooLarge(blocked) => blocked,
            };
            self.target.flush()?;

            if is_attempt {
                self.pace.attempt_failed(self.began.elapsed(), round_began.elapsed(), blocked);
                self.adjust_brake()?;
            }
        }
    }

    /// Copies what has changed. If the source is `frozen`, the round begins as if it were the last, and lets the
    /// service go on as soon as it turns out too large for that.
    fn round(
        &mut self,
        dirty: Dirty,
        mut frozen: Option<Frozen<'_>>,
        links: &mut KnownLinks,
        urgency: Urgency,
    ) -> io::Result<Round> {
        let mut held = Vec::new();
        let mut bytes = 0;
        let mut began = None;
        let mut blocked = Duration::ZERO;
        let send = &mut |change: &Change<'_>| {
            let change = change.encode();
            bytes += change.len();
            held.push(change);

            let elapsed = began.get_or_insert_with(Instant::now).elapsed();
            if frozen.is_some() && (bytes > LAST_ROUND_BYTES || elapsed > LAST_ROUND_TIME) {
                frozen = None;
                blocked = elapsed;
            }
            if frozen.is_none() {
                held.drain(..).try_for_each(|change| self.target.send(change))?;
            }
            Ok(())
        };
        copy(self.source, dirty, links, send)?;

        let reader = frozen.map(|_frozen| self.source.journal.reader_after_refill(urgency));
        held.into_iter().try_for_each(|change| self.target.send(change))?;
        Ok(reader.map_or(Round::TooLarge(blocked), Round::Last))
    }

    fn adjust_brake(&mut self) -> io::Result<()> {
        self.tracker.set_brake(self.pace.brake(self.target.urgency()));
        if self.pace.is_losing(self.began.elapsed()) { self.target.falls_behind() } else { Ok(()) }
    }
}

fn copy(source: &Source, dirty: Dirty, known: &mut KnownLinks, sink: &mut dyn Sink) -> io::Result<()> {
    let on_unreadable = &|path: &RelativePath| drop(source.found(Damage::Unreadable(path.clone())));
    Copier::new(&source.tree, &mut known.links, sink).for_refill(known.are_all, on_unreadable).copy(dirty)
}
