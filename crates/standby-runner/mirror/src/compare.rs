//! Compares the primary's files with another copy's checksums, while both change.

use std::cmp::Ordering;
use std::ops::Range;
use std::{fmt, io};

use crate::path::RelativePath;
use crate::ranges::BLOCK;
use crate::scan::{Checksum, Checksums, INODE_COST, Scan, value_of};
use crate::source::{Damage, Source};
use crate::tree::InodeId;

/// A place where the copies differ.
#[derive(Debug)]
pub(crate) enum Difference {
    /// The path is missing in one copy, or is not the same kind of thing. With the files that it is a link to.
    Replaced(RelativePath, [Option<RelativePath>; 2]),
    /// These bytes differ; with an empty range, the attributes.
    Edited(RelativePath, InodeId, Range<u64>),
}

/// A comparison ends after so many mismatches.
pub(crate) const MOST_MISMATCHES: usize = 1000;

/// A place at which a standby differs from the primary.
#[derive(Clone, Debug)]
pub struct Mismatch {
    /// The path of the file or directory.
    pub path: RelativePath,
    /// `None` if not its content differs, but its attributes or its existence.
    pub block: Option<u64>,
    /// The primary has a directory there.
    is_directory: bool,
    /// One copy has nothing there, or another kind of thing, so the content was not compared.
    is_replaced: bool,
    theirs: Option<Checksum>,
}

impl Mismatch {
    /// Sorts in the order of a comparison.
    pub(crate) fn place(&self) -> (&RelativePath, Option<u64>) {
        (&self.path, self.block)
    }

    /// Whether a repair of the primary at this place could delete files.
    pub(crate) fn puts_files_at_stake(&self) -> bool {
        let standby_lacks_it = self.is_replaced && self.theirs.is_none();
        self.is_directory || standby_lacks_it
    }

    /// Whether this standby differs from the primary at the place of another's mismatch.
    pub fn covers(&self, other: &Self) -> bool {
        self.place() == other.place() || self.is_replaced && other.path.is_within(&self.path)
    }
}

impl PartialEq for Mismatch {
    /// Whether two standbys have the same there. Failing to read it is no agreement.
    fn eq(&self, other: &Self) -> bool {
        // One may have a hole where the other has zeros.
        let is_same_block =
            self.block.is_some() && value_of(self.theirs.as_ref()) == value_of(other.theirs.as_ref());
        (&self.path, self.block) == (&other.path, other.block)
            && value_of(self.theirs.as_ref()).is_some()
            && (is_same_block || self.theirs == other.theirs)
    }
}

impl fmt::Display for Mismatch {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.path.fmt(f)
    }
}

/// Merges two scans. For each step, `visit` gets the bytes read, the difference if there is one, and our and their
/// checksum. It returns whether to go on. What they have below a replaced path is no further difference.
pub(crate) fn compare(
    ours: &mut Scan,
    mut theirs: Checksums,
    mut visit: impl FnMut(u64, Option<Difference>, [Option<&Checksum>; 2]) -> io::Result<bool>,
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
        let [our_value, their_value] = both.map(value_of);
        let is_equal = our_value.is_some() && our_value == their_value;
        let is_replaced = block.is_none() && our_shape != their_shape;
        let difference = if is_replaced {
            Some(Difference::Replaced(path.clone(), both.map(|side| side?.same_as.clone())))
        } else {
            let start = block.map(|block| block.saturating_mul(BLOCK));
            let range = start.map_or(0..0, |start| start..start.saturating_add(BLOCK));
            inode.filter(|_| !is_equal).map(|id| Difference::Edited(path.clone(), id, range))
        };
        if !visit(if block.is_some() { BLOCK } else { INODE_COST }, difference, both)? {
            return Ok(());
        }
        if here.is_some() {
            if is_replaced {
                ours.skip_content(path);
            }
            our = ours.advance()?;
        }
        if there.is_some() {
            their = theirs.next().transpose()?;
            while let Some(skipped) = their.take_if(|next| is_replaced && next.path.is_within(path)) {
                visit(0, None, [None, Some(&skipped)])?;
                their = theirs.next().transpose()?;
            }
        }
    }
}

/// Returns the first places at which a copy that follows the journal differs. What the service changes meanwhile
/// is not compared.
///
/// `scan` waits until the copy has every change so far, and then starts its [`Scan`]. `pace` is told of the
/// bytes read, and may sleep or fail. It also fails at a block that the primary cannot read.
pub fn verify(
    source: &Source,
    mut scan: impl FnMut(Option<RelativePath>) -> io::Result<Checksums>,
    mut pace: impl FnMut(u64) -> io::Result<()>,
) -> io::Result<Vec<Mismatch>> {
    let mut after = None;
    let mut mismatches = Vec::new();
    loop {
        let tracker = source.track();
        let mut ours = Scan::new(&source.tree, after.clone());
        compare(&mut ours, scan(after.take())?, |bytes, difference, [here, there]| {
            pace(bytes)?;
            let Some(difference) = difference else { return Ok(true) };
            if let Some(here) = here.filter(|_| value_of(here).is_none()) {
                return Err(source.found(Damage::Unreadable(here.path.clone())));
            }

            let is_replaced = matches!(difference, Difference::Replaced(..));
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

            if !changed.is_complete() {
                // Too much has changed to tell, so go on behind this path with fresh notes.
                after = Some(path);
                return Ok(false);
            }

            let block = here.or(there).and_then(|checksum| checksum.block);
            let is_directory = source.tree.is_directory(&path)?;
            mismatches.push(Mismatch { path, block, is_directory, is_replaced, theirs: there.cloned() });
            Ok(mismatches.len() < MOST_MISMATCHES)
        })?;
        if after.is_none() {
            return Ok(mismatches);
        }
    }
}
