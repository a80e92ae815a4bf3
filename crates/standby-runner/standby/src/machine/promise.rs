//! Leading while the store is away (rule 9).
//!
//! Only a member of the in-sync set may lead. So if every member promises not to take over for a while, the primary
//! is as safe for that while as under the lease. Each side counts on its own clock: the primary from when it asked,
//! and the member from when it promised, which is later.

use std::time::Duration;

use super::{Lease, Machine};
use crate::record::{Id, Record};

impl Lease {
    /// When the gate closes and the service must be dead.
    pub(super) fn deadline(&self) -> Duration {
        self.granted_until.max(self.promised_until)
    }

    /// Whether the deadline rests on promises. No copy may join the set then, because it has made none.
    pub(super) fn rests_on_promises(&self) -> bool {
        self.promised_until > self.granted_until
    }
}

impl Machine {
    /// The primary of this epoch asks for a promise. Returns for how long this machine will not take over.
    pub fn promise(&mut self, now: Duration, epoch: u64) -> Option<Duration> {
        // A promise to a former primary would keep it running beside its successor. A machine that has won the
        // lease may be that successor already, and one that is leaving would forget its promise.
        let is_primary = self.record.as_ref().is_some_and(|record| record.epoch == epoch);
        if !is_primary || self.lease.is_some() || self.is_leaving() {
            return None;
        }

        self.bound_until = now + self.expiry;
        Some(self.expiry)
    }

    /// The last runner on this copy did not stop in order, so its promise may still be open.
    pub fn may_have_promised(&mut self) {
        self.bound_until = self.now + self.expiry;
    }

    /// Whether a promise keeps this machine from taking over. Its runner must not exit meanwhile, since the next
    /// one would not know of it.
    pub fn is_bound(&self) -> bool {
        // The last primary has promised nobody.
        let is_last_primary = |record: &Record| record.primary == self.me;
        self.now < self.bound_until && !self.record.as_ref().is_some_and(is_last_primary)
    }

    /// The copies whose promises the primary needs, itself included: the members of every set that the store may have.
    pub fn promises_needed(&self) -> Vec<Id> {
        self.term().iter().flat_map(|term| &term.recorded).copied().collect()
    }

    /// These copies have all promised not to take over from this epoch before `until`.
    pub fn promised(&mut self, now: Duration, epoch: u64, copies: &[Id], until: Duration) {
        let have_all_promised = self.promises_needed().iter().all(|copy| copies.contains(copy));
        let Some(lease) = self.lease.as_mut().filter(|lease| lease.epoch == epoch && lease.term.is_some())
        else {
            return;
        };

        // Once the deadline has passed, another machine may have led in between.
        if have_all_promised && now < lease.deadline() {
            lease.promised_until = lease.promised_until.max(until);
        }
    }
}
