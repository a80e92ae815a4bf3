//! Which copy may lead. A copy's word that it is intact is not enough, because a snapshot or a clone says so too.

use std::time::Duration;

use super::{Machine, Report};
use crate::copy::Integrity;
use crate::record::{Id, Record, Setback};
use crate::ring::Position;

/// After a power cut, how long the last primary waits for members that may have more than it has.
const WAIT_FOR_ABSENT: Duration = Duration::from_secs(30);

/// What shows that a copy is no snapshot. The floor cannot, because it lags.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Freshness {
    /// Only its disk says how far it has come.
    Unknown,
    /// A primary was at this position after the runner had started, so all that clients had seen lies before it.
    ProvenAt(Position),
    Proven,
}

impl Machine {
    /// Whether this copy is a member that lacks changes which it once acknowledged, as after a rollback to a
    /// snapshot (rule 8). It stops being so when it has caught up.
    pub fn is_rolled_back(&self) -> bool {
        let Some(record) = &self.record else { return false };
        let Some(reached) = self.local.position.or(self.local.reached) else { return false };

        let is_reached_reliable = match self.local.integrity {
            Integrity::Intact => true,
            // Only a primary syncs that note before the floor passes it.
            Integrity::Doubtful => record.primary == self.me,
            Integrity::Partial => false,
        };
        is_reached_reliable
            && record.in_sync.contains(&self.me)
            && record.floor.is_some_and(|floor| reached < floor)
    }

    /// A copy is proven once it has caught up with a primary, or has led and so recorded its setback.
    pub(super) fn watch_freshness(&mut self) {
        self.freshness = match self.freshness {
            _ if self.term().is_some() => Freshness::Proven,
            Freshness::Unknown => self.head_of_primary().map_or(Freshness::Unknown, Freshness::ProvenAt),
            Freshness::ProvenAt(head) if self.local.position >= Some(head) => Freshness::Proven,
            unchanged => unchanged,
        };
    }

    /// Whether this copy could be a snapshot, and one that has come further is ready to lead in its place. If this one
    /// led, the other's last writes would only be rescued.
    pub(super) fn may_be_outrun(&self) -> bool {
        let is_ahead = |peer: &Report| peer.contends && peer.reached > self.local.reached;
        self.freshness != Freshness::Proven && self.peers.values().any(|(peer, _)| is_ahead(peer))
    }

    fn head_of_primary(&self) -> Option<Position> {
        let record = self.record.as_ref()?;
        let primary = self.peer(record.primary).filter(|peer| peer.leads && peer.epoch == record.epoch)?;
        primary.local.position
    }

    /// The integrity that other machines are told.
    pub(super) fn reported_integrity(&self) -> Integrity {
        if self.is_rolled_back() { Integrity::Doubtful } else { self.local.integrity }
    }

    /// The address of the machine whose disk this one's is a clone of (rule 8). A clone neither leads nor follows,
    /// because the record would take it for the original.
    pub fn original(&self) -> Option<&str> {
        self.original.as_deref()
    }

    /// Another machine has reported with this copy's id. The one at the recorded address is the original.
    pub(super) fn met_twin(&mut self, twin: &Report) {
        let recorded = self.record.as_ref().and_then(|record| record.copies.get(&self.me));
        let is_original = twin.address != self.address && Some(&twin.address) == recorded;

        if is_original {
            self.original = Some(twin.address.clone());
        }
    }

    pub(super) fn may_lead(&self, record: &Record) -> bool {
        if self.original.is_some() || self.is_rolled_back() {
            return false;
        }

        match self.local.integrity {
            Integrity::Intact => record.in_sync.contains(&self.me),
            Integrity::Doubtful => self.may_resume(record),
            Integrity::Partial => false,
        }
    }

    /// Rule 5: after a power cut, the last primary has every change that the service synced. An intact member has
    /// more, so it goes first. Members that stay away are given up once most machines are known to have been hit.
    fn may_resume(&self, record: &Record) -> bool {
        let are_all_members_hit = record.in_sync.iter().all(|copy| self.is_known_not_intact(*copy));

        let machines_hit = record.copies.keys().filter(|copy| self.is_known_not_intact(**copy)).count();
        let is_majority_hit = machines_hit * 2 > record.copies.len();
        let has_waited = self.now >= self.intact_member_seen + WAIT_FOR_ABSENT;

        record.primary == self.me && (are_all_members_hit || is_majority_hit && has_waited)
    }

    /// Rule 11: what the record has to say if this copy leads, and may lack something that clients have seen.
    pub(super) fn setback(&self, epoch: u64, record: &Record) -> Option<Setback> {
        if self.local.integrity != Integrity::Intact {
            return Some(Setback::for_all(epoch));
        }
        (self.freshness != Freshness::Proven).then(|| Setback::for_members(epoch, record))
    }

    fn is_known_not_intact(&self, copy: Id) -> bool {
        let integrity = match self.peer(copy) {
            Some(peer) => peer.local.integrity,
            None if copy == self.me => self.reported_integrity(),
            None => return false,
        };
        integrity != Integrity::Intact
    }

    /// Restarts the wait of rule 5 while an intact member is in sight, be it this copy.
    pub(super) fn watch_for_intact_members(&mut self) {
        let is_in_sight = |copy: Id| copy == self.me || self.peer(copy).is_some();
        let mut members = self.record.iter().flat_map(|record| &record.in_sync).copied();

        if members.any(|copy| is_in_sight(copy) && !self.is_known_not_intact(copy)) {
            self.intact_member_seen = self.now;
        }
    }
}
