//! No repair destroys the last good copy: which copy a refill may overwrite, and when.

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
