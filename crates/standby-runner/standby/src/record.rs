//! The group's record in the store.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use crate::amendments::Amendments;
use crate::ring::Position;

/// The random id of a group or of a copy. It has 53 bits, so that every JSON tool keeps it exact.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Id(pub u64);

impl Id {
    /// Makes an id of a random number.
    pub fn of(random: u64) -> Self {
        Self(random >> 11)
    }
}

/// The group has gone on from a copy that may lack changes which clients have seen: after a power cut, by a
/// promotion, or from a disk that could be a snapshot. Other copies may still have them (rule 11).
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Setback {
    /// The first epoch after it.
    pub epoch: u64,
    /// The copies that are known to have nothing to rescue.
    #[serde(rename = "also_hit")]
    pub exempt: BTreeSet<Id>,
}

impl Setback {
    /// Any other copy may have more than the primary of this epoch.
    pub fn for_all(epoch: u64) -> Self {
        Self { epoch, exempt: BTreeSet::new() }
    }

    /// Only members may have more than the primary of this epoch, and the copies that an earlier setback still concerns.
    pub(crate) fn for_members(epoch: u64, record: &Record) -> Self {
        let is_settled = |copy: &Id| record.setback.as_ref().is_none_or(|last| last.exempt.contains(copy));
        let outsiders = record.copies.keys().copied().filter(|copy| !record.in_sync.contains(copy));
        Self { epoch, exempt: outsiders.filter(is_settled).collect() }
    }
}

/// Proves that the amendments come from someone with the group's secret.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Signature {
    /// Each change of the amendments raises it.
    pub revision: u64,
    /// It covers the group's id, the revision and the amendments.
    pub value: String,
}

/// Changed only by compare-and-set.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Record {
    /// Tells this group from an earlier one of the same name.
    pub group: Id,
    /// Every write raises it, so a store that was restored from a backup is noticed. A write that only raises the
    /// floor does not: such writes are frequent, and a store may lose one without harm.
    pub counter: u64,
    /// The fencing token of the last primary.
    pub epoch: u64,
    /// The last copy that led. It may be gone.
    pub primary: Id,
    /// How many copies must have a change before a client may see it.
    pub min_copies: usize,
    /// The address of each known copy.
    pub copies: BTreeMap<Id, String>,
    /// The copies that the gate waits for, with the primary.
    pub in_sync: BTreeSet<Id>,
    /// A position that clients may have seen, so every intact member has reached it. Version 0.3 writes none.
    #[serde(default)]
    pub floor: Option<Position>,
    /// The copy that should lead next: the target of a switchover, or a standby that cannot reach the primary.
    pub successor: Option<Id>,
    /// An operator has stopped the service.
    #[serde(default)]
    pub paused: bool,
    /// The last one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub setback: Option<Setback>,
    /// Anyone who can write to the store can change these, so use only those that are [`crate::Accepted`].
    #[serde(default, skip_serializing_if = "Amendments::is_empty")]
    pub amendments: Amendments,
    /// Versions up to 0.5 have stored none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub signature: Option<Signature>,
    /// The backups that follow the group, by name, and how far each had come some minutes ago, in seconds since 1970.
    /// They decide nothing.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub backups: BTreeMap<String, Option<u64>>,
}

impl Record {
    /// A group whose data is on one copy.
    pub fn new(group: Id, first: Id, min_copies: usize) -> Self {
        Self {
            group,
            counter: 0,
            epoch: 0,
            primary: first,
            min_copies,
            copies: BTreeMap::new(),
            in_sync: BTreeSet::from([first]),
            floor: None,
            successor: None,
            paused: false,
            setback: None,
            amendments: Amendments::default(),
            signature: None,
            backups: BTreeMap::new(),
        }
    }

    /// Unknown until the first primary has run.
    pub fn primary_address(&self) -> Option<&str> {
        self.copies.get(&self.primary).map(String::as_str)
    }

    /// Whether a member of the in-sync set has this address.
    pub fn is_in_sync_at(&self, address: &str) -> bool {
        self.in_sync.iter().any(|copy| self.copies.get(copy).is_some_and(|known| known == address))
    }

    /// Whether the two are equal, apart from their floors.
    pub fn equals_but_for_floor(&self, other: &Self) -> bool {
        *self == Self { floor: self.floor, ..other.clone() }
    }

    /// A copy of this record, to be changed and written in its place.
    pub fn next(&self) -> Self {
        Self { counter: self.counter + 1, ..self.clone() }
    }
}
