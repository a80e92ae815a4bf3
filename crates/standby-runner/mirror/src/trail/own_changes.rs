//! Tells the changes that a runner has made from those of other programs, by the ctimes of the files.

use std::fs::Metadata;
use std::io;
use std::os::unix::fs::MetadataExt;
use std::time::{Duration, Instant, SystemTime};

use standby::Position;

use super::{Point, Trail};
use crate::path::RelativePath;
use crate::scope::Scope;
use crate::tree::{Tree, ctime};

const OWNER_MAY_LIST: u32 = 0o500;

/// What a runner has changed.
#[derive(Debug)]
pub struct OwnChanges {
    pub(super) until: SystemTime,
    /// Where the runner may have changed files later than that.
    pub(super) later: Scope,
}

/// A change that the trail does not explain.
#[derive(Debug)]
pub struct OtherChange {
    /// For a file that was added or removed, its directory.
    pub path: RelativePath,
    /// It cannot be a side effect of what the runner has done.
    pub is_certain: bool,
}

impl OwnChanges {
    /// The runner has changed nothing after this moment.
    pub fn until(moment: SystemTime) -> Self {
        Self { until: moment, later: Scope::default() }
    }

    /// What the trail has noted so far, of a copy that had passed this position at this moment.
    pub fn noted(trail: &Trail, passed: Position, moment: SystemTime) -> Self {
        Self { until: moment, later: trail.since(Point::Position(passed)) }
    }

    /// A change that was made before `now`, if one is found within the time limit. A certain one is preferred.
    pub fn find_other(
        &self,
        tree: &Tree,
        now: SystemTime,
        limit: Duration,
    ) -> io::Result<Option<OtherChange>> {
        let began = Instant::now();
        let mut uncertain = None;

        let mut walk = tree.walk(RelativePath::root());
        while let Some((path, inode)) = walk.next()?.filter(|_| began.elapsed() < limit) {
            let found = inode.metadata()?;
            let changed = ctime(&found);
            if self.until < changed && changed < now && !self.later.has_path(&path) {
                let other = OtherChange { path, is_certain: !may_be_side_effect(&found) };
                if other.is_certain {
                    return Ok(Some(other));
                }
                uncertain.get_or_insert(other);
            }
        }
        Ok(uncertain)
    }
}

/// The runner changes a ctime without a note when it adds or removes another name of a file, and when it has to grant
/// itself the right to read. A write sets the mtime to the same instant.
fn may_be_side_effect(found: &Metadata) -> bool {
    let was_written = (found.mtime(), found.mtime_nsec()) == (found.ctime(), found.ctime_nsec());
    let is_readable_directory = found.is_dir() && found.mode() & OWNER_MAY_LIST == OWNER_MAY_LIST;
    !was_written && !is_readable_directory
}
