//! Compares the primary's files with another copy's checksums, while both change.

use std::cmp::Ordering;
use std::io;
use std::ops::Range;

use crate::path::RelativePath;
use crate::scan::{BLOCK, Checksum, Checksums, INODE_COST, Scan};
use crate::source::Source;
use crate::tree::InodeId;

/// A place where the copies differ.
#[derive(Debug)]
pub(crate) enum Difference {
    /// The path is missing in one copy, or is not the same kind of thing. With the files that it is a link to.
    Replaced(RelativePath, [Option<RelativePath>; 2]),
    /// These bytes differ; with an empty range, the attributes.
    Edited(RelativePath, InodeId, Range<u64>),
}

/// Merges two scans. `visit` gets the bytes read and the difference, if any, of each step, and returns whether
/// to go on.
pub(crate) fn compare(
    ours: &mut Scan,
    mut theirs: Checksums,
    mut visit: impl FnMut(u64, Option<Difference>) -> io::Result<bool>,
) -> io::Result<()> {
    let (mut our, mut their) = (ours.advance()?, theirs.next().transpose()?);
    // Our inode that was described last, to which the blocks of both sides belong.
    let mut inode = None;
    loop {
        let order = match (&our, &their) {
            (Some((our, _)), Some(their)) => (&our.path, our.block).cmp(&(&their.path, their.block)),
            (Some(_), None) => Ordering::Less,
            (None, _) => Ordering::Greater,
        };
        let (here, id) = our.take_if(|_| order.is_le()).unzip();
        let there = their.take_if(|_| order.is_ge());
        let Some(Checksum { path, block, .. }) = here.as_ref().or(there.as_ref()) else { return Ok(()) };
        inode = id.or(inode);
        let both = [here.as_ref(), there.as_ref()];
        let [our_shape, their_shape] = both.map(|side| side.map(|side| (side.shape, &side.same_as)));
        let [our_value, their_value] = both.map(|side| side.map_or(0, |side| side.value));
        let is_replaced = block.is_none() && our_shape != their_shape;
        let difference = if is_replaced {
            Some(Difference::Replaced(path.clone(), both.map(|side| side?.same_as.clone())))
        } else {
            let start = block.map(|block| block.saturating_mul(BLOCK));
            let range = start.map_or(0..0, |start| start..start.saturating_add(BLOCK));
            inode.filter(|_| our_value != their_value).map(|id| Difference::Edited(path.clone(), id, range))
        };
        if !visit(if block.is_some() { BLOCK } else { INODE_COST }, difference)? {
            return Ok(());
        }
        if here.is_some() {
            if is_replaced {
                ours.skip_content(path);
            }
            our = ours.advance()?;
        }
        if there.is_some() {
            let is_skipped = |next: &Checksum| is_replaced && next.path.is_within(path);
            their = theirs.find(|next| !next.as_ref().is_ok_and(is_skipped)).transpose()?;
        }
    }
}

/// Returns the first path at which a copy that follows the journal differs. What the service changes meanwhile
/// is not compared.
///
/// `scan` waits until the copy has every change so far, and then starts its [`Scan`]. `pace` is told of the
/// bytes read, and may sleep or fail.
pub fn verify(
    source: &Source,
    mut scan: impl FnMut(Option<RelativePath>) -> io::Result<Checksums>,
    mut pace: impl FnMut(u64) -> io::Result<()>,
) -> io::Result<Option<RelativePath>> {
    let (mut after, mut differs) = (None, None);
    loop {
        let tracker = source.track();
        let mut ours = Scan::new(&source.tree, after.clone());
        compare(&mut ours, scan(after.take())?, |bytes, difference| {
            pace(bytes)?;
            let Some(difference) = difference else { return Ok(true) };
            let changed = tracker.freeze()?;
            let (is_explained, path) = match difference {
                Difference::Replaced(path, links) => {
                    (links.iter().flatten().any(|link| changed.covers(link)), path)
                }
                Difference::Edited(path, id, range) => (changed.touches(id, &range), path),
            };
            if is_explained || changed.covers(&path) {
                return Ok(true);
            }
            // If too much has changed to tell, go on behind this path with fresh notes.
            *(if changed.is_complete() { &mut differs } else { &mut after }) = Some(path);
            Ok(false)
        })?;
        if after.is_none() {
            return Ok(differs);
        }
    }
}
