//! The state machine of one runner.
//!
//! Its driver reports what happens, calls [`Machine::step`] after that and as time passes, and works towards
//! the [`Plan`] that comes back.

mod contend;
mod departure;
mod disk;
mod eligibility;
mod lead;
mod promise;
mod repair;
mod service;
mod uplink;

use std::collections::BTreeMap;
use std::time::Duration;

use common::Backoff;
use serde::{Deserialize, Serialize};

use crate::copy::Local;
use crate::record::{Id, Record};
use crate::ring::Position;
use crate::term::{Duty, LinkId, Term};

pub use lead::{Gate, Keeps, Resignation};
pub use service::RAN_WELL;

/// How long another machine's report counts.
const REPORT_AGE: Duration = Duration::from_millis(1500);
/// How often the floor is written while it moves.
const FLOOR_EVERY: Duration = Duration::from_secs(2);

/// What should be going on.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Plan {
    /// Contend for the lease.
    pub contend: bool,
    /// Pass clients to the primary of this epoch.
    pub primary: Option<u64>,
    /// Follow the primary of this epoch.
    pub follow: Option<u64>,
    /// The record names this machine as the primary of this epoch.
    pub lead: Option<u64>,
    /// When the service must be dead. Zero without the lease.
    pub deadline: Duration,
    /// The files may be mounted, and changed.
    pub mount: bool,
    /// The service may start.
    pub serve: bool,
    /// Stop the service, but keep the lease and the mount.
    pub pause: bool,
    /// Stop the service, and then release the lease.
    pub resign: Option<Resignation>,
    /// Any link that is not here is to be closed.
    pub links: BTreeMap<LinkId, Duty>,
    /// [`Machine::propose`] has a record to write.
    pub write: bool,
}

/// What machines tell each other of themselves.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Report {
    /// Its copy.
    pub copy: Id,
    /// Where other machines reach it. In `status`, the name `address` is taken.
    #[serde(rename = "advertises")]
    pub address: String,
    /// The state of that copy.
    pub local: Local,
    /// As in [`Local::reached`]. Version 0.6 does not say.
    #[serde(default)]
    pub reached: Option<Position>,
    /// The epoch of the last record that it read.
    pub epoch: u64,
    /// The counter of that record.
    pub counter: u64,
    /// It is the primary.
    pub leads: bool,
    /// It is the primary, and is about to give that up. Version 0.6 does not say.
    #[serde(default)]
    pub hands_over: bool,
    /// It contends for the lease, and reaches the store.
    pub contends: bool,
    /// It could follow a primary, and has reached none for a while.
    pub stranded: bool,
    /// It lacks changes that it once had. Version 0.6 does not say.
    #[serde(default)]
    pub is_rolled_back: bool,
    /// Its disk has completed no write for some seconds.
    pub disk_stalls: bool,
    /// It cannot be reached on the subnet of a floating address.
    pub uplink_is_lost: bool,
}

/// A lease that this machine holds.
#[derive(Debug)]
struct Lease {
    epoch: u64,
    /// The deadline by the store.
    granted_until: Duration,
    /// The deadline by the promises of the members.
    promised_until: Duration,
    /// The copy is on its disk, so the record may name it.
    is_copy_synced: bool,
    /// The record has this epoch.
    claimed: bool,
    term: Option<Term>,
    /// The last write of the record had an unknown result.
    unsettled: bool,
    /// When a higher floor is worth a write of its own.
    floor_due: Duration,
    successor: Option<Id>,
    resigned: Option<Resignation>,
}

/// The decisions of one runner. Time is that of a clock that never goes back.
#[derive(Debug)]
pub struct Machine {
    me: Id,
    address: String,
    expiry: Duration,
    now: Duration,
    local: Local,
    record: Option<Record>,
    peers: BTreeMap<Id, (Report, Duration)>,
    lease: Option<Lease>,
    last_link: LinkId,
    /// Since when the runner has been shutting down.
    leaving_since: Option<Duration>,
    /// The last use of the store has succeeded.
    reaches_store: bool,
    /// Since when it has been without a primary.
    alone_since: Option<Duration>,
    /// Until when it leaves the lease to others. Ends with the epoch.
    yields_until: Option<Duration>,
    /// When it last knew of an intact member, or else when it started.
    intact_member_seen: Duration,
    /// Until when it has promised not to take over.
    bound_until: Duration,
    /// Since when the disk owes a probe.
    probing_since: Option<Duration>,
    /// When it last knew of no other member with a working disk.
    last_without_successor: Duration,
    /// When its own disk last had room.
    last_with_room: Duration,
    /// See [`Machine::original`].
    original: Option<String>,
    freshness: eligibility::Freshness,
    service: Retry,
    restarts: service::Restarts,
    disk: Retry,
    uplink: uplink::Uplink,
}

/// Growing pauses after something has failed.
#[derive(Debug)]
struct Retry {
    backoff: Backoff,
    at: Duration,
}

impl Retry {
    fn failed(&mut self, now: Duration) {
        self.at = now + self.backoff.after(now.saturating_sub(self.at), 1.0);
    }
}

impl Machine {
    /// A runner that has just started.
    pub fn new(me: Id, address: String, expiry: Duration, local: Local, now: Duration) -> Self {
        let retry = || Retry { backoff: Backoff::up_to(Duration::from_secs(20)), at: now };
        Self {
            me,
            address,
            expiry,
            now,
            local,
            record: None,
            peers: BTreeMap::new(),
            lease: None,
            last_link: 0,
            leaving_since: None,
            reaches_store: true,
            alone_since: Some(now),
            yields_until: None,
            intact_member_seen: now,
            bound_until: Duration::ZERO,
            probing_since: None,
            last_without_successor: now,
            last_with_room: now,
            original: None,
            freshness: eligibility::Freshness::Unknown,
            service: retry(),
            restarts: service::Restarts::default(),
            disk: retry(),
            uplink: uplink::Uplink::default(),
        }
    }

    /// Decides. `reaches` says whether the copy's ring has every change after a position.
    pub fn step(&mut self, now: Duration, local: Local, reaches: &dyn Fn(Position) -> bool) -> Plan {
        (self.now, self.local) = (now, local);
        self.peers.retain(|_, (_, heard)| now < *heard + REPORT_AGE);
        self.watch_for_intact_members();
        self.watch_freshness();
        self.watch_room();
        self.leave_hung_disk();
        self.compare_uplinks(reaches);
        self.forget_failures_while_paused();
        self.direct(reaches);
        if let Some(why) = self.reason_to_resign() {
            self.resign(why);
        }
        let links =
            self.term().iter().flat_map(|term| &term.links).map(|(id, link)| (*id, link.duty)).collect();
        Plan {
            contend: self.contends(),
            primary: self.record.as_ref().map(|record| record.epoch),
            follow: self.primary_to_follow(),
            lead: self.lease.as_ref().filter(|lease| lease.claimed).map(|lease| lease.epoch),
            deadline: self.lease.as_ref().map_or(Duration::ZERO, Lease::deadline),
            mount: self.may_mount(),
            serve: self.may_serve(),
            pause: self.is_paused(),
            resign: self.lease.as_ref().and_then(|lease| lease.resigned),
            links,
            write: self.proposal().is_some(),
        }
    }

    /// The record as last read or written.
    pub fn record(&self) -> Option<&Record> {
        self.record.as_ref()
    }

    /// The store has this record, and the copy's marks do not object to it. That settles no write with an
    /// unknown result, which may still be on its way.
    pub fn read(&mut self, record: Record) {
        if self.record.as_ref().is_some_and(|old| old.epoch != record.epoch) {
            (self.yields_until, self.alone_since) = (None, Some(self.now));
        }
        self.record = Some(record);
        self.reaches_store = true;
    }

    /// The store did not respond. Nobody should hand over to this machine, since it could not take the lease.
    pub fn store_failed(&mut self) {
        self.reaches_store = false;
    }

    /// The record to write in the place of the last one. Unless that succeeds, read before the next call.
    pub fn propose(&mut self) -> Option<Record> {
        let proposal = self.proposal()?;
        let old = self.record.as_ref()?;
        let only_raises_floor = proposal.floor > old.floor && proposal.equals_but_for_floor(old);
        let record = if only_raises_floor { proposal } else { proposal.next() };

        if let Some(Lease { term: Some(term), unsettled, floor_due, .. }) = &mut self.lease {
            term.recorded.extend(&record.in_sync);
            *unsettled = true;
            *floor_due = self.now + FLOOR_EVERY;
        }
        Some(record)
    }

    /// The store has confirmed a proposal, so no earlier one can land any more.
    pub fn written(&mut self, record: Record) {
        if let Some(lease) = &mut self.lease
            && (record.epoch, record.primary) == (lease.epoch, self.me)
        {
            (lease.claimed, lease.unsettled) = (true, false);
            if let Some(term) = &mut lease.term {
                term.recorded.clone_from(&record.in_sync);
            }
        }
        self.read(record);
    }

    fn proposal(&self) -> Option<Record> {
        let record = self.record.as_ref()?;
        match &self.lease {
            None => self.complaint(record),
            Some(lease) if lease.claimed => self.revision(lease, record),
            Some(lease) => self.claim(lease, record),
        }
    }

    /// What this machine tells the others.
    pub fn report(&self) -> Report {
        Report {
            copy: self.me,
            address: self.address.clone(),
            local: Local { integrity: self.reported_integrity(), ..self.local },
            reached: self.local.reached,
            epoch: self.record.as_ref().map_or(0, |record| record.epoch),
            counter: self.record.as_ref().map_or(0, |record| record.counter),
            leads: self.term().is_some(),
            hands_over: self.lease.as_ref().is_some_and(|lease| lease.resigned.is_some()),
            contends: self.contends() && self.reaches_store,
            stranded: self.is_stranded(),
            is_rolled_back: self.is_rolled_back(),
            disk_stalls: self.disk_stalls(),
            uplink_is_lost: self.uplink.is_lost,
        }
    }

    /// Another machine has reported.
    pub fn heard(&mut self, report: Report) {
        if report.copy == self.me {
            self.met_twin(&report);
        } else {
            self.peers.insert(report.copy, (report, self.now));
        }
    }

    /// Another machine could not be asked.
    pub fn unreachable(&mut self, copy: Id) {
        self.peers.remove(&copy);
    }

    fn peer(&self, copy: Id) -> Option<&Report> {
        self.peers.get(&copy).map(|(report, _)| report)
    }

    fn term(&self) -> Option<&Term> {
        self.lease.as_ref()?.term.as_ref()
    }
}
