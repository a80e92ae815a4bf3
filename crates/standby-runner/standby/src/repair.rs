//! No repair destroys the last good copy: which copy a refill may overwrite, and whose version is damaged.

use crate::copy::{Integrity, Local};

/// What the primary risks by refilling a copy. The smallest risk is taken first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Risk {
    /// It is not in the set, so it could not lead anyway.
    Outsider,
    /// It is in the set, but could not lead.
    SpoiledMember,
    /// It could lead now, and cannot from the first change until the refill is done.
    IntactMember,
}

/// Rule 6: the risk of refilling a member that has reported this, or `None` if it has to wait.
pub(crate) fn risk_for_member(reported: Option<Local>, is_another_partial: bool) -> Option<Risk> {
    let local = reported?;
    if local.integrity != Integrity::Intact {
        return Some(Risk::SpoiledMember);
    }

    // Without room the refill may never end. And what stopped the other member's refill may stop this one too,
    // which would leave the primary's copy as the only one.
    (local.has_room && !is_another_partial).then_some(Risk::IntactMember)
}

/// How long a refill will probably take, the shortest first. Only the refill itself could measure it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Effort {
    /// A member has missed next to nothing, and its trail says where.
    LastChanges,
    /// Another copy with a trail needs what has changed since it left the set.
    MissedChanges,
    /// A member without a trail has all files, but they must be read.
    ReadingAll,
    /// Another copy without a trail may be empty.
    SendingAll,
}

impl Effort {
    pub(crate) fn of(is_member: bool, has_trail: bool) -> Self {
        match (is_member, has_trail) {
            (true, true) => Self::LastChanges,
            (false, true) => Self::MissedChanges,
            (true, false) => Self::ReadingAll,
            (false, false) => Self::SendingAll,
        }
    }
}

/// Whose version of a file the copies support.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Vote {
    /// A standby has the same as the primary, so those that differ are repaired.
    ForPrimary,
    /// None has, and two agree with each other. The primary hands over, and is repaired.
    AgainstPrimary,
    /// No two agree, so all copies are kept.
    Undecided,
}

/// Counts what the primary and its standbys have in one place.
pub fn vote<T: PartialEq>(primary: &T, standbys: &[T]) -> Vote {
    let has_second = |(index, version): (usize, &T)| standbys[index + 1..].contains(version);
    if standbys.contains(primary) {
        Vote::ForPrimary
    } else if standbys.iter().enumerate().any(has_second) {
        Vote::AgainstPrimary
    } else {
        Vote::Undecided
    }
}

/// A block in which a refill has found its target to differ. `None` is a version that cannot be read.
#[derive(Clone, Copy, Debug)]
pub struct Dispute<T> {
    /// The primary's version.
    pub primary: Option<T>,
    /// The version that would be overwritten.
    pub target: Option<T>,
    /// The version on a standby that has every change. Also `None` if there is no such standby.
    pub third_copy: Option<T>,
    /// The target has missed a change to this file, so it may just be behind.
    pub is_explained: bool,
}

/// What a refill does about a [`Dispute`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Repair {
    /// The target loses nothing of value.
    Overwrite,
    /// The target is outvoted. A majority can be wrong, since a refill copies damage, so the target keeps its
    /// version aside if it has room for it.
    OverwriteOutvoted,
    /// Either version may be the good one, so the refill goes on only once the target has kept its own aside.
    OverwriteOnceKept,
    /// The primary is damaged, and the target's version is the best there is. It stays, and the refill goes on.
    Leave,
    /// The primary is damaged, and must not refill this target.
    Stop,
}

impl<T: Copy + PartialEq> Dispute<T> {
    /// Tells damage from lag, and whose it is.
    pub fn repair(self) -> Repair {
        let Some(primary) = self.primary else {
            // Without a third copy there is no standby to hand over to, until a refill has made one.
            let is_best = self.target.is_some() && !self.is_explained && self.third_copy.is_none();
            return if is_best { Repair::Leave } else { Repair::Stop };
        };
        let Some(target) = self.target else { return Repair::Overwrite };

        match self.third_copy.map_or(Vote::Undecided, |third_copy| vote(&primary, &[target, third_copy])) {
            Vote::AgainstPrimary if self.is_explained => Repair::Stop,
            // The target may be damaged in another file, for which this primary's vote is needed.
            Vote::AgainstPrimary => Repair::Leave,
            _ if self.is_explained => Repair::Overwrite,
            Vote::ForPrimary => Repair::OverwriteOutvoted,
            Vote::Undecided => Repair::OverwriteOnceKept,
        }
    }
}
