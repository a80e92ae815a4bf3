//! Compares the primary's files with a copy that has stayed at an earlier position, such as a backup.

use std::io;

use standby::Position;

use crate::change::Change;
use crate::compare::{Difference, compare};
use crate::parts::copy_part;
use crate::path::RelativePath;
use crate::scan::{Checksums, Scan};
use crate::scope::{Region, Scope};
use crate::source::Source;
use crate::trail::Point;

/// With this many differences that seem unexplained, the trail is read again.
const MOST_SUSPECTS: usize = 10_000;

/// Returns a path at which the copy differs, although the service has not changed it since `position`. It finds none
/// if the trail does not reach that far.
///
/// `scan` starts the copy's [`Scan`]. `pace` is told of the bytes read, and may sleep or fail.
pub fn audit(
    source: &Source,
    position: Position,
    scan: impl FnOnce() -> io::Result<Checksums>,
    mut pace: impl FnMut(u64) -> io::Result<()>,
) -> io::Result<Option<RelativePath>> {
    let read_trail = || source.mark_position().map(|_| source.trail.since(Point::Position(position)));
    let mut changed = read_trail()?;
    if changed.is_everything() {
        return Ok(None);
    }

    // The trail notes a place before it is changed, so a later look at it explains all that was seen before.
    let mut suspects = Vec::new();
    compare(&mut Scan::new(&source.tree, None), scan()?, |bytes, difference, _| {
        pace(bytes)?;
        suspects.extend(difference.filter(|difference| !explains(&changed, difference)));
        if suspects.len() < MOST_SUSPECTS {
            return Ok(true);
        }

        changed = read_trail()?;
        suspects.retain(|difference| !explains(&changed, difference));
        Ok(suspects.is_empty())
    })?;

    let changed = read_trail()?;
    suspects.retain(|difference| !explains(&changed, difference));
    let gravest = suspects.into_iter().min_by_key(is_of_attributes);
    Ok(gravest.map(|(Difference::Replaced(path, _) | Difference::Edited(path, ..))| path))
}

/// A lost file also changes the mtime of its directory, which would be named first and say little.
fn is_of_attributes(difference: &Difference) -> bool {
    matches!(difference, Difference::Edited(_, _, range) if range.is_empty())
}

/// Passes on the changes that create the primary's version of this path in an empty directory. Of a directory, they
/// leave out the content.
pub fn send_version(
    source: &Source,
    path: &RelativePath,
    send: impl FnMut(&Change<'_>) -> io::Result<()>,
) -> io::Result<()> {
    let scope = Scope::from_iter([Region::Bytes(path.clone(), 0..0)]);
    match copy_part(&source.tree, scope, send)?.first() {
        None => Ok(()),
        Some(unreadable) => Err(unreadable.blame(io::Error::other("the disk cannot read it"))),
    }
}

fn explains(changed: &Scope, difference: &Difference) -> bool {
    match difference {
        Difference::Replaced(path, links) => {
            links.iter().flatten().chain([path]).any(|name| changed.has_path(name))
        }
        Difference::Edited(path, _, range) if range.is_empty() => changed.has_path(path),
        Difference::Edited(path, _, range) => changed.has_bytes(path, range),
    }
}
