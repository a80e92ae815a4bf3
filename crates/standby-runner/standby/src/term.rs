//! A primary's decisions about its standbys during one epoch: who is sent what, and whom the gate waits for.

use std::cmp::{Ordering, Reverse};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::copy::{Integrity, Local};
use crate::lag::Lag;
use crate::record::{Id, Record};
use crate::repair::{Effort, Risk, risk_for_member};
use crate::ring::Position;
use crate::slow::{Exclusion, Lateness};

/// A standby that says nothing for this long is given up.
pub const SILENCE: Duration = Duration::from_secs(1);
const MOST_STANDBYS: usize = 8;

/// Identifies one connection of a standby. Never reused by a machine.
pub type LinkId = u64;

/// What a standby says when it connects.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Hello {
    /// The epoch that it has accepted.
    pub epoch: u64,
    /// Its copy.
    pub copy: Id,
    /// Where other machines reach it.
    pub address: String,
    /// Without one it needs a refill.
    pub position: Option<Position>,
    /// How many additions to the orders of a mirror it knows. Only a primary of release 0.6.0 reads it.
    #[serde(default)]
    pub revision: u32,
    /// Its trail knows no position, so a refill has to look at all files.
    pub lacks_trail: bool,
    /// As in its [`CopyMarks`](crate::CopyMarks).
    pub may_have_more: bool,
}

/// What the primary does on a link.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Duty {
    /// Nothing yet.
    Wait,
    /// Take the changes that the standby has and the primary lacks.
    Fetch,
    /// Refill it, and go on with the changes after that.
    Refill,
    /// Send it the changes after its position.
    Stream,
}

#[derive(Debug)]
pub(crate) struct Link {
    pub(crate) hello: Hello,
    pub(crate) duty: Duty,
    pub(crate) heard: Duration,
    fetched: bool,
    /// A change that it has not acknowledged, and since when.
    owed: Option<(u64, Duration)>,
    /// It has been close behind the primary, so the gate waits for it.
    caught_up: bool,
    lateness: Lateness,
}

#[derive(Debug)]
pub(crate) struct Term {
    me: Id,
    epoch: u64,
    pub(crate) links: BTreeMap<LinkId, Link>,
    /// The time limit for members to show their positions, until they have (rule 2).
    pub(crate) gathering: Option<Duration>,
    /// The last change that each standby has acknowledged in this epoch.
    confirmed: BTreeMap<Id, u64>,
    /// The last change that a client may have seen.
    released: u64,
    /// This copy's position when it had gathered the tails. Later changes are of this epoch.
    pub(crate) start: Option<Position>,
    /// The position of the last change that this gate has let a client see. It becomes the record's floor.
    pub(crate) shown: Option<Position>,
    /// The members of every set that the store has, or may yet get from a write with an unknown result.
    pub(crate) recorded: BTreeSet<Id>,
    lag: Lag,
    /// The standbys that were dropped as slow.
    exclusions: BTreeMap<Id, Exclusion>,
    /// The copies for which a refill was interrupted, and whose own has not succeeded since.
    interrupters: BTreeMap<Id, Exclusion>,
    /// The copy that was refilled last, and until when.
    last_refill: Option<(Id, Duration)>,
}

impl Term {
    pub(crate) fn new(record: &Record, now: Duration) -> Self {
        Self {
            me: record.primary,
            epoch: record.epoch,
            links: BTreeMap::new(),
            gathering: Some(now + SILENCE),
            confirmed: BTreeMap::new(),
            released: 0,
            start: None,
            shown: None,
            recorded: record.in_sync.clone(),
            lag: Lag::default(),
            exclusions: BTreeMap::new(),
            interrupters: BTreeMap::new(),
            last_refill: None,
        }
    }

    pub(crate) fn attach(&mut self, id: LinkId, hello: Hello, now: Duration) -> Result<(), &'static str> {
        if hello.copy == self.me || self.links.values().any(|link| link.hello.copy == hello.copy) {
            return Err("this copy is connected already; if its disk is a clone, empty its state directory");
        }
        if self.links.len() >= MOST_STANDBYS {
            return Err("the group has nine machines already");
        }
        self.confirmed.remove(&hello.copy);
        let link = Link {
            hello,
            duty: Duty::Wait,
            heard: now,
            fetched: false,
            owed: None,
            caught_up: false,
            lateness: Lateness::default(),
        };
        self.links.insert(id, link);
        Ok(())
    }

    pub(crate) fn fetched(&mut self, id: LinkId) {
        if let Some(link) = self.links.get_mut(&id) {
            (link.duty, link.fetched) = (Duty::Wait, true);
        }
    }

    pub(crate) fn acknowledged(&mut self, id: LinkId, number: u64) {
        if let Some(link) = self.links.get_mut(&id) {
            link.duty = Duty::Stream;
            self.confirmed.insert(link.hello.copy, number);
            self.interrupters.remove(&link.hello.copy);
        }
    }

    /// Whether a client may see the changes up to this number. If so, it counts as having seen them.
    pub(crate) fn release(&mut self, now: Duration, number: u64, record: &Record) -> bool {
        self.begin_waits(now, number);

        let joining = self.links.values().filter(|link| link.caught_up).map(|link| &link.hello.copy);
        let is_open = self.gathering.is_none()
            && record.in_sync.len() >= record.min_copies
            && self.recorded.iter().chain(joining).all(|copy| self.has(*copy, number));
        if is_open {
            self.released = self.released.max(number);
            self.shown = self.shown.max(self.position_of(number));
        }
        is_open
    }

    /// The service has made a change. Returns an earlier one that the members should have had long ago.
    pub(crate) fn changed(&mut self, now: Duration, number: u64) -> Option<u64> {
        self.observe_lag(now);
        self.lag.changed(now, number)
    }

    pub(crate) fn observe_lag(&mut self, now: Duration) {
        let standbys = self.recorded.iter().filter(|copy| **copy != self.me);
        let slowest = standbys.map(|copy| self.confirmed.get(copy)).min();
        self.lag.observe(now, |number| slowest.is_none_or(|confirmed| confirmed >= Some(&number)));
    }

    /// Unknown for changes before the start, whose epochs only the ring knows.
    fn position_of(&self, number: u64) -> Option<Position> {
        let start = self.start?;
        match number.cmp(&start.number) {
            Ordering::Less => None,
            Ordering::Equal => Some(start),
            Ordering::Greater => Some(Position { epoch: self.epoch, number }),
        }
    }

    /// Rule 8: a member is still ahead after the tails were fetched, so this copy may be a snapshot or a clone, and
    /// must not overwrite it. Once clients have seen this history, it is the member's that has to go.
    pub(crate) fn is_behind_a_member(&self, head: Position) -> bool {
        let is_member_ahead =
            |link: &Link| self.recorded.contains(&link.hello.copy) && link.hello.position > Some(head);
        self.shown.is_none() && self.links.values().any(is_member_ahead)
    }

    fn has(&self, copy: Id, number: u64) -> bool {
        copy == self.me || self.confirmed.get(&copy).is_some_and(|confirmed| *confirmed >= number)
    }

    /// Rule 3: gives up standbys that are silent, or hold the gate for an expiry.
    pub(crate) fn watch(&mut self, now: Duration, head: u64, expiry: Duration) {
        self.begin_waits(now, head);
        self.links.retain(|_, link| {
            if link.duty == Duty::Stream {
                let has = |number| self.confirmed.get(&link.hello.copy).is_some_and(|at| *at >= number);
                link.caught_up |= link.owed.take_if(|(number, _)| has(*number)).is_some() || has(head);
                link.owed = link.owed.or((!has(head)).then_some((head, now)));
            }
            let is_slow = link.owed.is_some_and(|(_, since)| now > since + expiry);
            // A fetch writes to our files, so it must end by itself before anything else begins.
            link.duty == Duty::Fetch || !(is_slow || now > link.heard + SILENCE)
        });
    }

    /// The links of the standbys that the gate waits for, with the last change of each.
    fn gated(&self) -> impl Iterator<Item = (LinkId, Option<u64>)> {
        let is_gated = |link: &Link| link.caught_up && link.duty == Duty::Stream;
        let links = self.links.iter().filter(move |(_, link)| is_gated(link));
        links.map(|(id, link)| (*id, self.confirmed.get(&link.hello.copy).copied()))
    }

    fn begin_waits(&mut self, now: Duration, number: u64) {
        for link in self.links.values_mut().filter(|link| link.caught_up) {
            if self.confirmed.get(&link.hello.copy) < Some(&number) {
                link.lateness.awaited(now, number);
            }
        }
    }

    /// Notes how far each standby is, and how far the gate could go without it.
    pub(crate) fn compare_standbys(&mut self, now: Duration, min_copies: usize) {
        let mut standbys: Vec<_> = self.gated().collect();
        standbys.sort_by_key(|(_, confirmed)| Reverse(*confirmed));

        for (id, confirmed) in &standbys {
            // Even where one copy is enough, a standby is compared with another standby, and not with the primary.
            let mut others = standbys.iter().filter(|(other, _)| other != id);
            let confirmed_by_others =
                others.nth(min_copies.saturating_sub(2)).and_then(|(_, number)| *number);

            if let Some(link) = self.links.get_mut(id) {
                link.lateness.observe(now, *confirmed, confirmed_by_others);
            }
        }
    }

    /// Rule 3: drops a standby that holds the gate much longer than the others, if enough members remain.
    pub(crate) fn drop_slow_standby(&mut self, now: Duration, min_copies: usize) {
        let Some((&id, slow)) = self.links.iter().find(|(_, link)| link.lateness.is_slow(now)) else {
            return;
        };
        let copy = slow.hello.copy;

        let is_other_member =
            |other: &LinkId| *other != id && self.recorded.contains(&self.links[other].hello.copy);
        let remaining = 1 + self.gated().filter(|(other, _)| is_other_member(other)).count();
        if remaining >= min_copies {
            self.links.remove(&id);
            self.exclusions.entry(copy).or_default().begin(now);
        }
    }

    pub(crate) fn is_kept_out(&self, copy: Id, now: Duration) -> bool {
        self.exclusions.get(&copy).is_some_and(|exclusion| now < exclusion.until)
    }

    /// Rule 2: takes the tail of each member that is ahead, so that a failover needs no refill.
    pub(crate) fn gather(&mut self, now: Duration, head: Position, is_alive: impl Fn(Id) -> bool) {
        let Some(until) = self.gathering.filter(|_| !self.is_doing(Duty::Fetch)) else { return };
        let is_ahead = |link: &&mut Link| !link.fetched && link.hello.position > Some(head);
        let mut members = self.links.values_mut().filter(|link| self.recorded.contains(&link.hello.copy));
        if let Some(link) = members.find(is_ahead).filter(|_| now < until) {
            link.duty = Duty::Fetch;
        } else if now >= until || self.recorded.iter().all(|copy| self.is_linked(*copy) || !is_alive(*copy)) {
            // Clients of earlier primaries may have seen any of it.
            self.released = head.number;
            self.start = Some(head);
            self.gathering = None;
        }
    }

    /// Rule 6: a refill spoils a copy until it is done, so there is one at a time, and intact members come last.
    /// But while clients wait for a refill, the shortest one comes first.
    ///
    /// `reported` gives what a machine last said of its copy, and when.
    pub(crate) fn assign(
        &mut self,
        now: Duration,
        min_copies: usize,
        reaches: &dyn Fn(Position) -> bool,
        reported: impl Fn(Id) -> Option<(Local, Duration)>,
    ) {
        for link in self.links.values_mut() {
            if link.duty == Duty::Wait && link.hello.position.is_some_and(reaches) {
                link.duty = Duty::Stream;
            }
        }

        let followers = self.links.values().filter(|link| link.duty == Duty::Stream).count();
        let do_clients_wait = followers + 1 < min_copies;
        if let Some(next) = self.next_to_refill(do_clients_wait, reported) {
            if do_clients_wait {
                self.interrupt_longer_refill(now, next);
            }
            if !self.is_doing(Duty::Refill) {
                self.links.entry(next).and_modify(|link| link.duty = Duty::Refill);
            }
        }

        if let Some(link) = self.links.values().find(|link| link.duty == Duty::Refill) {
            self.last_refill = Some((link.hello.copy, now));
        }
    }

    fn next_to_refill(
        &self,
        do_clients_wait: bool,
        reported: impl Fn(Id) -> Option<(Local, Duration)>,
    ) -> Option<LinkId> {
        let waiting = self.links.iter().filter(|(_, link)| link.duty == Duty::Wait);
        let ranked = waiting.filter_map(|(id, link)| {
            let effort = do_clients_wait.then(|| self.effort(link));
            Some((effort, self.risk(link.hello.copy, &reported)?, *id))
        });
        ranked.min().map(|(.., id)| id)
    }

    /// Closes the link of a refill that takes longer than that of `next` would. Its standby connects again.
    fn interrupt_longer_refill(&mut self, now: Duration, next: LinkId) {
        let next = &self.links[&next];
        let is_longer = |link: &Link| link.duty == Duty::Refill && self.effort(link) > self.effort(next);
        let Some((&longer, _)) = self.links.iter().find(|(_, link)| is_longer(link)) else { return };

        // A short refill that fails again and again must not keep the long one from ending.
        let exclusion = self.interrupters.entry(next.hello.copy).or_default();
        if now >= exclusion.until {
            exclusion.begin(now);
            self.links.remove(&longer);
        }
    }

    fn effort(&self, link: &Link) -> Effort {
        Effort::of(self.recorded.contains(&link.hello.copy), !link.hello.lacks_trail)
    }

    /// `None` if this copy must not be refilled now.
    fn risk(&self, copy: Id, reported: impl Fn(Id) -> Option<(Local, Duration)>) -> Option<Risk> {
        if !self.recorded.contains(&copy) {
            return Some(Risk::Outsider);
        }

        // A member that no longer reports does not count, or its loss would keep the gate closed for good.
        let may_be_partial = |other: Id| {
            reported(other).is_some_and(|(local, heard)| {
                let is_outdated =
                    self.last_refill.is_some_and(|(last, until)| last == other && heard <= until);
                local.integrity == Integrity::Partial || is_outdated
            })
        };
        let is_another_partial = self.recorded.iter().any(|other| *other != copy && may_be_partial(*other));
        risk_for_member(reported(copy).map(|(local, _)| local), is_another_partial)
    }

    /// Whether the gate waits for the standby on this link.
    pub(crate) fn waits_for(&self, id: LinkId) -> bool {
        self.links.get(&id).is_some_and(|link| link.caught_up || self.recorded.contains(&link.hello.copy))
    }

    pub(crate) fn is_doing(&self, duty: Duty) -> bool {
        self.links.values().any(|link| link.duty == duty)
    }

    fn is_linked(&self, copy: Id) -> bool {
        copy == self.me || self.links.values().any(|link| link.hello.copy == copy)
    }

    /// The standbys that belong in the set: members that follow, and others once the gate waits for them and
    /// they have all that it let through before.
    pub(crate) fn fit(&self, record: &Record) -> impl Iterator<Item = Id> {
        self.links.values().filter(|link| link.duty == Duty::Stream).filter_map(|link| {
            let copy = link.hello.copy;
            (record.in_sync.contains(&copy) || link.caught_up && self.has(copy, self.released))
                .then_some(copy)
        })
    }

    /// The set and the addresses as they should be.
    pub(crate) fn revise(&self, record: &Record) -> Record {
        let mut new = record.clone();
        let fit: BTreeSet<Id> = self.fit(record).chain([self.me]).collect();
        // Rule 4: a smaller set would not open the gate, and would only keep a missing copy from leading.
        if fit.len() >= record.min_copies {
            new.in_sync = fit;
        }
        for Link { hello, .. } in self.links.values() {
            let stays = |copy: &Id| self.is_linked(*copy) || new.in_sync.contains(copy);
            new.copies.retain(|copy, address| *address != hello.address || stays(copy));
            new.copies.insert(hello.copy, hello.address.clone());
        }

        // Rule 11: a copy that has acknowledged this history has rescued what it had beyond that.
        if let Some(setback) = &mut new.setback {
            setback.exempt.extend(self.confirmed.keys().chain([&self.me]));
            setback.exempt.retain(|copy| new.copies.contains_key(copy));
        }
        new
    }
}
