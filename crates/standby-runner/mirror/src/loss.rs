//! Notices during a refill that the source has lost files which the target still has.
//!
//! The repair of a file system after a crash can drop or cut any file, and changes no time that would give it away. But
//! the trail names each place that the service may have changed, so a file that is gone elsewhere was lost.

use std::io;

use standby::Position;

use crate::compare::Difference;
use crate::scan::Checksum;
use crate::scope::Scope;
use crate::source::{Source, Tracker};
use crate::target::Target;
use crate::trail::Point;

pub(crate) struct LossWatch {
    /// Where either side may have changed by itself, up to the beginning of the comparison.
    explained: Scope,
}

impl LossWatch {
    /// `None` if the target does not care, or the trail does not reach back to it. Call it when changes are tracked.
    pub(crate) fn begin(source: &Source, target: &mut impl Target) -> io::Result<Option<Self>> {
        if !target.is_only_other_copy() {
            return Ok(None);
        }
        let Some(span) = target.history()?.and_then(|mut theirs| theirs.spans.pop()) else { return Ok(None) };
        let theirs = Position { epoch: span.epoch, number: span.last };
        let Some(ours) = last_position_up_to(source, theirs) else { return Ok(None) };

        let mut explained = source.trail.since(Point::Position(ours));
        explained.extend(target.changed_since(Point::Position(theirs))?.regions());
        Ok(Some(Self { explained }))
    }

    /// Whether this step of the comparison shows a loss.
    pub(crate) fn is_loss(
        &self,
        tracker: &Tracker<'_>,
        difference: Option<&Difference>,
        both: [Option<&Checksum>; 2],
    ) -> io::Result<bool> {
        let (path, edited) = match (difference, both) {
            (_, [None, Some(theirs)]) if theirs.block.is_none() => (&theirs.path, None),
            // Its size or its time differs. Those of a directory change with its entries.
            (Some(Difference::Edited(path, id, range)), _) if range.is_empty() && !id.is_directory() => {
                (path, Some(*id))
            }
            _ => return Ok(false),
        };
        if self.explained.has_path(path) {
            return Ok(false);
        }

        let changed = tracker.freeze()?;
        let has_just_changed = changed.covers(path) || edited.is_some_and(|id| changed.touches(id, &(0..0)));
        Ok(changed.is_complete() && !has_just_changed)
    }
}

/// A power cut takes the last marks from the trail, and leaves the areas of their changes in their place.
fn last_position_up_to(source: &Source, limit: Position) -> Option<Position> {
    let spans = source.trail.history().spans;
    let begun = spans.iter().filter(|span| Position { epoch: span.epoch, number: span.first } <= limit);
    begun.map(|span| Position { epoch: span.epoch, number: span.last }.min(limit)).max()
}
