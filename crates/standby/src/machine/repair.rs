//! The primary's decisions about copies that are behind, full or damaged.

use super::{Machine, Resignation};
use crate::term::LinkId;

impl Machine {
    /// Whether responses wait for the standby on this link: it is in the set or about to join, or the set is too
    /// small without it. Only then does the service have to keep to its pace and to its free space.
    pub fn needs(&self, link: LinkId) -> bool {
        self.term().is_some_and(|term| term.waits_for(link)) || !self.has_quorum()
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
