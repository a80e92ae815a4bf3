//! The decisions of a machine that does not lead: whom to follow, and whether to take over.

use std::time::Duration;

use super::{Lease, Machine, Resignation};
use crate::copy::Integrity;
use crate::record::Record;

impl Machine {
    /// A primary has accepted this machine's connection, or that connection has ended.
    pub fn following(&mut self, connected: bool) {
        self.alone_since = (!connected).then(|| self.alone_since.unwrap_or(self.now));
    }

    /// Whether this copy follows a primary, and is in the set.
    pub fn is_following_member(&self) -> bool {
        let is_member = self.record.as_ref().is_some_and(|record| record.in_sync.contains(&self.me));
        is_member && self.alone_since.is_none() && self.local.position.is_some() && !self.is_rolled_back()
    }

    /// The copy could not apply a change. It is tried again after a growing pause (rule 7).
    pub fn write_failed(&mut self) {
        self.disk.failed(self.now);
    }

    /// This machine holds the lease. Call it only once it has stopped following, so that the copy stays as it is
    /// from the check until the claim (rule 1).
    pub fn won(&mut self, epoch: u64, deadline: Duration) {
        self.lease = Some(Lease {
            epoch,
            granted_until: deadline,
            promised_until: Duration::ZERO,
            is_copy_synced: false,
            claimed: false,
            term: None,
            unsettled: false,
            floor_due: self.now,
            successor: None,
            resigned: None,
        });
    }

    /// The winner's copy is on its disk, so it may write its epoch (rule 1).
    ///
    /// The service's `fsync` returns when the standbys have the data, and the order to sync it may never have
    /// followed. Yet after a power cut, rule 5 trusts the disk of whichever copy the record names.
    pub fn copy_synced(&mut self) {
        if let Some(lease) = &mut self.lease {
            lease.is_copy_synced = true;
        }
    }

    pub(super) fn primary_to_follow(&self) -> Option<u64> {
        let record = self.record.as_ref().filter(|record| record.primary != self.me)?;
        (self.lease.is_none() && self.original.is_none() && self.now >= self.disk.at).then_some(record.epoch)
    }

    pub(super) fn contends(&self) -> bool {
        // Others go first if this copy would have to refill them all, or could not write for long.
        let must_refill = self.local.integrity == Integrity::Intact && self.local.position.is_none();
        let delay = self.expiry * (u32::from(must_refill) + u32::from(!self.local.has_room));
        !self.is_leaving()
            && !self.is_bound()
            && !self.may_be_outrun()
            && !self.disk_hangs()
            && !self.uplink.gives_way
            && self.now >= self.service.at.max(self.disk.at).max(self.yields_until.unwrap_or_default())
            && (delay.is_zero() || self.is_alone_for(delay))
            && self.record.as_ref().is_some_and(|record| self.may_lead(record))
    }

    fn is_alone_for(&self, time: Duration) -> bool {
        self.alone_since.is_some_and(|since| self.now >= since + time)
    }

    /// Why the winner of the lease should not write its epoch.
    pub(super) fn reason_to_decline(&self, lease: &Lease, record: &Record) -> Option<Resignation> {
        // The same epoch is our own claim, whose answer was lost.
        let is_newest =
            record.epoch < lease.epoch || (record.epoch, record.primary) == (lease.epoch, self.me);
        if !is_newest || !self.may_lead(record) || self.is_bound() {
            return Some(Resignation::NotEligible);
        }
        // Only once: the successor may be unable to reach the store.
        let successor =
            record.successor.and_then(|copy| self.peer(copy)).filter(|_| self.yields_until.is_none());
        successor.filter(|peer| peer.contends).map(|_| Resignation::Switchover)
    }

    pub(super) fn claim(&self, lease: &Lease, record: &Record) -> Option<Record> {
        if !lease.is_copy_synced {
            return None;
        }

        let mut new = Record { epoch: lease.epoch, primary: self.me, successor: None, ..record.clone() };
        new.copies.retain(|copy, address| *address != self.address || record.in_sync.contains(copy));
        new.copies.insert(self.me, self.address.clone());
        new.setback = self.setback(lease.epoch, record).or(new.setback);

        lease.resigned.or(self.reason_to_decline(lease, record)).is_none().then_some(new)
    }

    pub(super) fn is_stranded(&self) -> bool {
        self.primary_to_follow().is_some() && self.local.has_room && self.is_alone_for(self.expiry / 2)
    }

    /// Rule 7: standbys that reach each other but not the primary tell it so through the store.
    pub(super) fn complaint(&self, record: &Record) -> Option<Record> {
        let stranded = self.peers.values().filter(|(peer, _)| peer.stranded && peer.epoch == record.epoch);
        let is_due = record.successor.is_none()
            && self.is_stranded()
            && self.contends()
            && stranded.count() + 1 >= record.min_copies
            && self.peer(record.primary).is_none_or(|primary| primary.leads);
        is_due.then(|| Record { successor: Some(self.me), ..record.clone() })
    }
}
