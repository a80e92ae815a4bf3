//! The decisions of the machine that holds the lease: the gate, and when to give up.

use std::time::Duration;

use super::{Lease, Machine};
use crate::record::{Id, Record};
use crate::ring::Position;
use crate::term::{Duty, Hello, LinkId, Term};

/// Whether bytes from the service may go to a client.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Gate {
    /// Now.
    Open,
    /// Not yet.
    Wait,
    /// Never.
    Closed,
}

/// Which of the writes that a client was told of survive the loss of the primary.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Keeps {
    /// All of them, because every response waits for the standbys.
    All,
    /// Those that the service has synced, because only `fsync` waits.
    Synced,
}

/// Why a machine gives up the lease.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Resignation {
    /// The runner is shutting down.
    Leaving,
    /// Another machine was asked for.
    Switchover,
    /// Its disk is full, and those of enough standbys are not.
    DiskFull,
    /// It cannot be reached on the subnet of a floating address, and a standby can.
    UplinkLost,
    /// The service exited, or failed its check.
    ServiceFailed,
    /// The standbys reach each other, and not this machine.
    Isolated,
    /// The lease could not be renewed.
    LeaseLost,
    /// The record no longer lets this copy lead.
    NotEligible,
    /// A member has later changes, which this copy cannot fetch.
    Behind,
    /// The copy lost track of its files.
    DiskFailed,
    /// Its disk does not respond, and that of another member does.
    DiskHangs,
    /// A file of the copy cannot be read, or the standbys agree that it is wrong.
    Damaged,
}

impl Machine {
    /// The copy has noted the epoch of [`Plan::lead`](super::Plan::lead), is marked intact, and has a position.
    pub fn begin_term(&mut self) {
        if let (Some(lease), Some(record)) = (&mut self.lease, &self.record)
            && record.epoch == lease.epoch
        {
            lease.term = Some(Term::new(record, self.now));
        }
    }

    /// The store has moved the deadline, by a renewal or by a new lease. Once the deadline has passed, that counts
    /// for nothing, because another machine may have led in between.
    pub fn renewed(&mut self, now: Duration, deadline: Duration) {
        if let Some(lease) = self.lease.as_mut().filter(|lease| now < lease.deadline()) {
            lease.granted_until = deadline;
        }
    }

    /// Begins to give up the lease. The gate and the links work on while the service stops.
    pub fn resign(&mut self, why: Resignation) {
        if let Some(lease) = &mut self.lease {
            lease.resigned.get_or_insert(why);
        }
    }

    /// Has the floor written now if it has moved. Call it once the service has sent its last response.
    pub fn hurry_floor(&mut self) {
        if let Some(lease) = &mut self.lease {
            lease.floor_due = self.now;
        }
    }

    /// The service has stopped, and the lease is about to be released.
    pub fn end_term(&mut self) {
        let Some(lease) = self.lease.take() else { return };
        if !matches!(lease.resigned, Some(Resignation::LeaseLost | Resignation::NotEligible)) {
            self.yields_until = Some(self.now + self.expiry);
        }
        if lease.claimed {
            self.alone_since = Some(self.now);
            // A copy that was refilled a moment ago must not count as partial for rule 5.
            self.peers.clear();
        }
    }

    /// The service exited again, failed its check or did not start. Another machine tries, or this one again (rule 7).
    pub fn service_failed(&mut self) {
        self.service.failed(self.now);
        if self.successors().next().is_some() && !self.is_refilling() {
            self.resign(Resignation::ServiceFailed);
        }
    }

    /// Hands over to one of the [successors](Self::successors), once the record says so.
    pub fn switch_over(&mut self, to: Id) {
        if let Some(lease) = &mut self.lease {
            lease.successor = Some(to);
        }
    }

    /// The standbys that are in the set and follow.
    pub fn in_sync(&self) -> impl Iterator<Item = Id> {
        let both = self.term().zip(self.record.as_ref()).into_iter();
        both.flat_map(|(term, record)| term.fit(record).filter(|copy| record.in_sync.contains(copy)))
    }

    /// The standbys that would take over at once.
    pub fn successors(&self) -> impl Iterator<Item = Id> {
        self.in_sync().filter(|copy| self.peer(*copy).is_some_and(|peer| peer.contends))
    }

    /// Whether a client may see the changes of this epoch up to this number.
    pub fn gate(&mut self, now: Duration, epoch: u64, number: u64) -> Gate {
        let (Some(lease), Some(record)) = (&mut self.lease, &self.record) else { return Gate::Closed };
        let leads = lease.epoch == epoch && record.epoch == epoch && now < lease.deadline();
        let term = lease.term.as_mut().filter(|_| leads && self.local.position.is_some());
        term.map_or(
            Gate::Closed,
            |term| if term.release(now, number, record) { Gate::Open } else { Gate::Wait },
        )
    }

    /// The last change for which a response has to wait at the [gate](Self::gate), if the copy is at `head`.
    ///
    /// With [`Keeps::Synced`] that is the last one of earlier primaries, since the service takes all that it finds at
    /// its start for synced. But without a quorum nothing is mirrored, and the loss would have no bound.
    pub fn awaited_by_response(&self, keeps: Keeps, head: u64) -> u64 {
        match self.term().and_then(|term| term.start) {
            Some(start) if keeps == Keeps::Synced && self.has_quorum() => start.number,
            _ => head,
        }
    }

    /// The change that has to pass the [gate](Self::gate) before the call returns which has made this one, if any.
    ///
    /// A service without clients has no response that could wait in its place. Any other waits only when the standbys
    /// have stopped getting its changes.
    pub fn awaited_by_write(&mut self, now: Duration, has_clients: bool, number: u64) -> Option<u64> {
        // No standby will come any more, and the service is to save what it can.
        if self.is_leaving() && !self.has_quorum() {
            return None;
        }
        if has_clients { self.term_mut()?.changed(now, number) } else { Some(number) }
    }

    /// A standby has connected.
    ///
    /// # Errors
    /// Why it is refused.
    pub fn attach(&mut self, hello: Hello) -> Result<LinkId, &'static str> {
        let has_quorum = self.has_quorum();
        let lease = self.lease.as_mut().filter(|lease| lease.epoch == hello.epoch);
        let term = lease.and_then(|lease| lease.term.as_mut()).ok_or("it is not the primary")?;
        let mut taken =
            term.links.values().filter(|link| link.hello.copy != hello.copy).map(|link| &link.hello.address);
        if hello.address == self.address || taken.any(|address| *address == hello.address) {
            return Err("another machine has the same --advertise: give each its own address");
        }
        // A slow copy is better than none, and than one that the gate still waits for.
        if term.is_kept_out(hello.copy, self.now) && has_quorum && !term.recorded.contains(&hello.copy) {
            return Err(
                "this machine made clients wait, and is kept out for a while: check its disk and its network",
            );
        }
        self.last_link += 1;
        term.attach(self.last_link, hello, self.now).map(|()| self.last_link)
    }

    /// A standby has sent a heartbeat, with the number of its last change once it follows this history.
    pub fn heartbeat(&mut self, now: Duration, link: LinkId, applied: Option<u64>) {
        let min_copies = self.min_copies();
        let Some(term) = self.term_mut() else { return };
        term.links.entry(link).and_modify(|link| link.heard = now);
        if let Some(number) = applied {
            term.acknowledged(link, number);
            term.observe_lag(now);
            term.compare_standbys(now, min_copies);
        }
    }

    /// [`Duty::Fetch`] is done.
    pub fn fetched(&mut self, link: LinkId) {
        if let Some(term) = self.term_mut() {
            term.fetched(link);
        }
    }

    /// A link has ended.
    pub fn detach(&mut self, link: LinkId) {
        if let Some(term) = self.term_mut() {
            term.links.remove(&link);
        }
    }

    /// Whether this machine may still take changes from a standby.
    pub fn is_gathering(&self) -> bool {
        self.term().is_some_and(|term| term.gathering.is_some())
    }

    fn min_copies(&self) -> usize {
        self.record.as_ref().map_or(0, |record| record.min_copies)
    }

    fn term_mut(&mut self) -> Option<&mut Term> {
        self.lease.as_mut()?.term.as_mut()
    }

    fn is_refilling(&self) -> bool {
        self.term().is_some_and(|term| term.is_doing(Duty::Refill))
    }

    pub(super) fn direct(&mut self, reaches: &dyn Fn(Position) -> bool) {
        let min_copies = self.min_copies();
        let (Some(Lease { term: Some(term), .. }), Some(head)) = (&mut self.lease, self.local.position)
        else {
            return;
        };
        term.watch(self.now, head.number, self.expiry);
        term.compare_standbys(self.now, min_copies);
        term.drop_slow_standby(self.now, min_copies);
        term.gather(self.now, head, |copy| self.peers.contains_key(&copy));
        if term.gathering.is_none() && !term.is_behind_a_member(head) {
            let reported = |copy| self.peers.get(&copy).map(|(report, heard)| (report.local, *heard));
            term.assign(self.now, min_copies, reaches, reported);
        }
    }

    pub(super) fn has_quorum(&self) -> bool {
        self.record.as_ref().is_some_and(|record| self.in_sync().count() + 1 >= record.min_copies)
    }

    pub(super) fn may_mount(&self) -> bool {
        self.term().is_some_and(|term| term.gathering.is_none()) && self.has_quorum()
    }

    pub(super) fn reason_to_resign(&self) -> Option<Resignation> {
        let (lease, record) = (self.lease.as_ref()?, self.record.as_ref()?);
        if self.is_leaving() {
            Some(Resignation::Leaving)
        } else if self.now >= lease.deadline() {
            Some(Resignation::LeaseLost)
        } else if !lease.claimed {
            self.reason_to_decline(lease, record)
        } else if record.epoch != lease.epoch {
            Some(Resignation::NotEligible)
        } else if lease.term.is_some() && self.local.position.is_none() {
            Some(Resignation::DiskFailed)
        } else if lease.successor.is_some() && lease.successor == record.successor {
            Some(Resignation::Switchover)
        } else if lease.term.as_ref()?.gathering.is_some() {
            None
        } else if lease.term.as_ref()?.is_behind_a_member(self.local.position?) {
            Some(Resignation::Behind)
        } else if self.is_refilling() {
            None
        } else if record.successor.is_some() && !self.has_quorum() {
            Some(Resignation::Isolated)
        } else if self.lacks_uplink_alone() {
            Some(Resignation::UplinkLost)
        } else {
            self.is_full_alone(record.min_copies).then_some(Resignation::DiskFull)
        }
    }

    pub(super) fn revision(&self, lease: &Lease, record: &Record) -> Option<Record> {
        let term =
            lease.term.as_ref().filter(|term| term.gathering.is_none() && record.epoch == lease.epoch)?;
        if lease.rests_on_promises() {
            return None;
        }

        let complaint = record.successor.filter(|_| !self.has_quorum());
        let new = Record { successor: lease.successor.or(complaint), ..term.revise(record) };

        let floor = record.floor.max(term.shown);
        let is_floor_due = floor != record.floor && self.now >= lease.floor_due;
        let is_due = lease.unsettled || is_floor_due || new != *record;

        (self.local.position.is_some() && is_due).then_some(Record { floor, ..new })
    }
}
