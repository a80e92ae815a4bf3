//! Lets a refill begin with what is known of its target, and leave such knowledge behind for the next one.

use std::io;

use standby::{Position, last_common_position};

use crate::change::Change;
use crate::copy::Sink;
use crate::path::RelativePath;
use crate::scope::{Region, Scope};
use crate::source::Source;
use crate::target::Target;
use crate::trail::{Doubts, Milestone, Point};

/// An interrupted refill repeats no more than this.
const BYTES_BETWEEN_MILESTONES: u64 = 2 << 20;

/// The regions outside of which the target equals the source. What the source changes from now on is not included.
pub(crate) fn scope_of_differences(source: &Source, target: &mut impl Target) -> io::Result<Scope> {
    let Some(theirs) = target.history()? else { return Ok(Scope::everything()) };

    let milestone = theirs.milestone.filter(|milestone| milestone.epoch == source.epoch);
    // A directory that a crash has dropped shows as a loss only by the entries below it, which no area has.
    let may_have_lost_files = milestone.is_none() && target.is_only_other_copy();
    if may_have_lost_files && doubts_of_source(source, target)?.iter().next().is_some() {
        return Ok(Scope::everything());
    }

    let parting = last_common_position(&source.trail.history().spans, &theirs.spans);
    let (our_position, their_point, rest) = match (milestone, parting) {
        (Some(milestone), _) => (milestone.since, Point::Milestone, milestone.rest),
        (None, Some(parting)) => (parting, Point::Position(parting), Vec::new()),
        (None, None) => return Ok(Scope::everything()),
    };

    let mut scope = source.trail.since(Point::Position(our_position));
    scope.extend(rest);
    // Also after a milestone: a refill that meets a hard link replaces files that the source has not changed.
    if !scope.is_everything() {
        scope.extend(target.changed_since(their_point)?.regions());
    }
    Ok(scope)
}

/// Where the target has changes that the source may never have got. Elsewhere it is only behind.
pub(crate) fn scope_of_own_changes(source: &Source, target: &mut impl Target) -> io::Result<Scope> {
    let theirs = target.history()?.unwrap_or_default();
    match last_common_position(&source.trail.history().spans, &theirs.spans) {
        Some(parting) => target.changed_since(Point::Position(parting)),
        None => Ok(Scope::everything()),
    }
}

/// What power cuts have left in doubt on the source since the target last followed a primary.
pub(crate) fn doubts_of_source(source: &Source, target: &mut impl Target) -> io::Result<Doubts> {
    let theirs = target.history()?.unwrap_or_default();
    let last_epoch =
        theirs.spans.last().map(|span| span.epoch).or(theirs.milestone.map(|passed| passed.epoch));

    Ok(last_epoch.map(|epoch| source.trail.doubts_after(epoch)).unwrap_or_default())
}

/// Sends the changes of a first round, and tells the target now and then how far they have brought it.
pub(crate) struct Milestones<'a, T> {
    target: &'a mut T,
    epoch: u64,
    since: Position,
    /// A milestone leaves all later paths to compare. So before this one, it would say less than is known already.
    rest_begins: Option<RelativePath>,
    bytes_since_last: u64,
}

impl<'a, T: Target> Milestones<'a, T> {
    /// The round's comparison has begun at the position `since`.
    pub(crate) fn new(
        target: &'a mut T,
        epoch: u64,
        since: Position,
        rest_begins: Option<RelativePath>,
    ) -> Self {
        Self { target, epoch, since, rest_begins, bytes_since_last: 0 }
    }

    pub(crate) fn pass(&mut self, rest: Vec<Region>) -> io::Result<()> {
        self.bytes_since_last = 0;
        self.target.pass(Milestone { epoch: self.epoch, since: self.since, rest })
    }
}

impl<T: Target> Sink for Milestones<'_, T> {
    fn send(&mut self, change: &Change<'_>) -> io::Result<()> {
        self.bytes_since_last += change.most_bytes();
        self.target.send(change.encode())
    }

    fn reached(&mut self, path: &RelativePath, offset: u64) -> io::Result<()> {
        let is_due = self.bytes_since_last >= BYTES_BETWEEN_MILESTONES;
        if !is_due || self.rest_begins.as_ref().is_none_or(|first| path < first) {
            return Ok(());
        }
        self.pass(vec![Region::Bytes(path.clone(), offset..u64::MAX), Region::After(path.clone())])
    }
}
