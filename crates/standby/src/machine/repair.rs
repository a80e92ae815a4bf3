//! The primary's decisions about copies that are behind, full or damaged.

use super::Machine;
use crate::term::LinkId;

impl Machine {
    /// Whether responses wait for the standby on this link: it is in the set or about to join, or the set is too
    /// small without it. Only then does the service have to keep to its pace and to its free space.
    pub fn needs(&self, link: LinkId) -> bool {
        self.term().is_some_and(|term| term.waits_for(link)) || !self.has_quorum()
    }
}
