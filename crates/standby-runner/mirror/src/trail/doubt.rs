//! What a power cut explains. A disk can keep a file's new mtime with its old bytes, which looks like damage.

use std::ops::Range;

use serde::{Deserialize, Serialize};

use crate::change::Time;
use crate::path::RelativePath;
use crate::scope::{Region, Scope};

/// A file's mtime is that of the primary's clock, and a checkpoint has that of its own machine.
const CLOCKS_DIFFER_BY_SECONDS: i64 = 300;

/// An area that was in use when a copy lost power. It belongs to the wire format, and to that of the trail.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Doubt {
    pub(super) area: Region,
    /// What was written before this time is on the disk. `None` if the mtimes do not say when that was, because a
    /// refill was setting them.
    pub synced: Option<Time>,
}

/// The doubts of one copy.
#[derive(Debug, Default)]
pub struct Doubts {
    areas: Scope,
    /// The earliest of their times. It means nothing while there are no areas.
    synced: Option<Time>,
}

impl Doubts {
    /// Doubts that make up this set.
    pub fn iter(&self) -> impl Iterator<Item = Doubt> {
        self.areas.regions().map(|area| Doubt { area, synced: self.synced })
    }

    /// Whether a power cut may have taken a write to these bytes. Areas are coarse, so the mtime has to fit too, or
    /// rot in an old file would be excused by its busy neighbours.
    pub(crate) fn explain(&self, path: &RelativePath, range: &Range<u64>, mtime: Time) -> bool {
        let is_recent =
            self.synced.is_none_or(|synced| mtime.0.saturating_add(CLOCKS_DIFFER_BY_SECONDS) >= synced.0);
        is_recent && self.areas.has_bytes(path, range)
    }
}

impl Extend<Doubt> for Doubts {
    fn extend<T: IntoIterator<Item = Doubt>>(&mut self, doubts: T) {
        for Doubt { area, synced } in doubts {
            self.synced = if self.areas.size() == 0 { synced } else { self.synced.min(synced) };
            self.areas.add(area);
        }
    }
}
