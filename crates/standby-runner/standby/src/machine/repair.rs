//! The primary's decisions about copies that are behind, full or damaged.

use super::{Machine, Resignation};
use crate::record::Id;
use crate::term::LinkId;

impl Machine {
    /// Whether responses wait for the standby on this link: it is in the set or about to join, or the set is too
    /// small without it. Only then does the service have to keep to its pace and to its free space.
    pub fn needs(&self, link: LinkId) -> bool {
        self.term().is_some_and(|term| term.waits_for(link)) || !self.has_quorum()
    }

    /// Whether a standby should be refilled although the ring reaches it. `has_shrunk` says that the service has
    /// deleted more than it has written since that standby's position.
    ///
    /// A full standby cannot get past the change that does not fit to the deletions after it. A refill deletes
    /// first. A member is not put at that risk (rule 6).
    pub fn is_stuck_before_deletions(&self, copy: Id, has_shrunk: bool) -> bool {
        let is_outsider = self.record.as_ref().is_some_and(|record| !record.in_sync.contains(&copy));
        let is_full = self.peer(copy).is_some_and(|peer| !peer.local.has_room);
        is_outsider && is_full && has_shrunk
    }

    /// This copy is damaged, so it hands over if a standby can take over. Call it again until one can.
    ///
    /// When the term ends, the copy must forget its position, so that it is refilled. It stays intact: it has
    /// every change, and is better than no primary.
    pub fn damaged(&mut self) {
        if self.successors().next().is_some() {
            self.resign(Resignation::Damaged);
        }
    }
}
