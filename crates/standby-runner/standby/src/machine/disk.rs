//! When a primary leaves its disk: when it is full (rule 7), and when it hangs (rule 10). How long a small synced write
//! takes tells a disk that hangs from one that is only busy.

use std::time::Duration;

use super::{Machine, Report, Resignation};
use crate::copy::Integrity;
use crate::record::Id;

/// From here on the disk is reported, and nobody hands over to it.
const STALL: Duration = Duration::from_secs(5);
/// From here on a primary gives up. A busy disk takes seconds for such a write, but not this many.
const HANG: Duration = Duration::from_secs(15);
/// Disks of one size fill up together, and each machine needs a moment to notice.
const FILLING_TOGETHER: Duration = Duration::from_secs(1);

impl Machine {
    /// A probe of the disk begins. If it fails, the time counts on through the next ones.
    pub fn probe_began(&mut self, now: Duration) {
        self.probing_since.get_or_insert(now);
    }

    /// The disk has completed a probe.
    pub fn probe_succeeded(&mut self) {
        self.probing_since = None;
    }

    /// Whether the disk has not completed a write for some seconds.
    pub fn disk_stalls(&self) -> bool {
        self.probing_since.is_some_and(|since| self.now >= since + STALL)
    }

    pub(super) fn watch_room(&mut self) {
        if self.local.has_room {
            self.last_with_room = self.now;
        }
    }

    /// Whether this disk is full, and enough standbys have said well after that that they can take over. If all
    /// disks are full, the service stays, because only it can delete something.
    pub(super) fn is_full_alone(&self, min_copies: usize) -> bool {
        let has_reported_since = |copy: &Id| {
            self.peers.get(copy).is_some_and(|(_, heard)| *heard >= self.last_with_room + FILLING_TOGETHER)
        };
        !self.local.has_room && self.successors().filter(has_reported_since).count() >= min_copies
    }

    pub(super) fn disk_hangs(&self) -> bool {
        self.probing_since.is_some_and(|since| self.now >= since + HANG)
    }

    /// Ends the term at once, because an orderly stop would wait for the disk. If all disks hang, as with shared
    /// storage, the primary stays: a failover would only add a restart to the wait.
    pub(super) fn leave_hung_disk(&mut self) {
        let mut members = self.record.iter().flat_map(|record| &record.in_sync);
        let has_successor = members.any(|copy| self.peer(*copy).is_some_and(has_working_disk));
        if !has_successor {
            self.last_without_successor = self.now;
        }

        // Shared storage does not return on all machines in the same instant.
        let others_do_better = self.now >= self.last_without_successor + STALL;
        if !self.disk_hangs() || !others_do_better {
            return;
        }

        self.resign(Resignation::DiskHangs);
        if let Some(lease) = &mut self.lease {
            lease.granted_until = lease.granted_until.min(self.now);
            lease.promised_until = lease.promised_until.min(self.now);
        }
    }
}

fn has_working_disk(peer: &Report) -> bool {
    peer.local.integrity == Integrity::Intact && peer.local.has_room && !peer.disk_stalls
}
