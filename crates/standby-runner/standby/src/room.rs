//! Free space, and when the primary refuses a change for the sake of its standbys.

use serde::{Deserialize, Serialize};

/// Space that a disk has left, or that a change takes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Room {
    /// For content.
    pub bytes: u64,
    /// Inodes.
    pub files: u64,
}

impl Room {
    /// Stands for a standby that has not said how much it has.
    pub const UNLIMITED: Self = Self { bytes: u64::MAX, files: u64::MAX };

    /// Whether a change of this cost fits.
    pub fn holds(self, cost: Self) -> bool {
        self.bytes >= cost.bytes && self.files >= cost.files
    }

    /// The sum of both.
    pub fn plus(self, more: Self) -> Self {
        Self { bytes: self.bytes.saturating_add(more.bytes), files: self.files.saturating_add(more.files) }
    }

    /// What is left after a change of this cost.
    pub fn less(self, cost: Self) -> Self {
        Self { bytes: self.bytes.saturating_sub(cost.bytes), files: self.files.saturating_sub(cost.files) }
    }
}

/// Whether the primary may make a change of this cost, given the room of the standbys that the gate waits for.
///
/// A full standby is dropped if the others make up `min_copies` (rule 3). If they do not, it would hold the gate
/// for reads too, and could not get past this change to apply a deletion. So the service gets the error instead.
pub fn may_grow(cost: Room, standbys: impl IntoIterator<Item = Room>, min_copies: usize) -> bool {
    let mut copies_with_room = 1;
    let mut is_any_full = false;
    for room in standbys {
        if room.holds(cost) {
            copies_with_room += 1;
        } else {
            is_any_full = true;
        }
    }

    !is_any_full || copies_with_room >= min_copies
}
