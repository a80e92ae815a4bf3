//! A model of the connection between a primary and a standby. Each end learns late that the other has gone.

use std::collections::VecDeque;
use std::time::Duration;

use standby::{Duty, Entry, Hello, Integrity, LinkId, Position, Ring};

use crate::damage::Block;
use crate::faults::Fault;
use crate::runner::RING;
use crate::world::{Files, World};

enum Order {
    Change(Entry),
    /// The first change of a refill.
    Overwrite(Block),
    /// With the files, if it ends a refill.
    Follow(Position, Option<Files>),
}

pub(crate) struct Link {
    pub(crate) id: LinkId,
    hello: Hello,
    pub(crate) primary: usize,
    pub(crate) standby: usize,
    /// The process at each end, until it closes the connection.
    ends: [Option<u64>; 2],
    orders: VecDeque<Order>,
    heartbeats: VecDeque<Option<u64>>,
    refills: bool,
    sent: Option<Position>,
    follows: bool,
    pinged: Duration,
}

impl World {
    pub(crate) fn connect(&mut self, standby: usize) {
        let Some(epoch) = self.runner(standby).plan.follow else { return };
        if self.links.iter().any(|link| link.standby == standby && link.ends[1].is_some()) {
            return;
        }
        let record = self.runner(standby).machine.record().expect("it names the primary").clone();
        let Some(primary) = record.primary_address().and_then(|address| address.parse().ok()) else { return };
        if !self.delivers(standby, primary)
            || !self.delivers(primary, standby)
            || self.suffers(standby, &[Fault::DiskHangs])
        {
            return;
        }
        self.hosts[standby].marks.accept(&record);
        let position = self.runner(standby).ring.as_ref().map(Ring::head);
        let hello = Hello {
            epoch,
            copy: self.hosts[standby].marks.copy,
            address: standby.to_string(),
            position,
            revision: 1,
            lacks_trail: self.hosts[standby].disk.is_new,
            may_have_more: self.hosts[standby].marks.may_have_more,
        };
        let Ok(id) = self.runner(primary).machine.attach(hello.clone()) else { return };
        self.step(primary);
        self.runner(standby).machine.following(true);
        let ends = [primary, standby].map(|at| Some(self.runner(at).process));
        let (orders, heartbeats, pinged) = (VecDeque::new(), VecDeque::new(), self.now);
        self.links.push(Link {
            id,
            hello,
            primary,
            standby,
            ends,
            orders,
            heartbeats,
            refills: false,
            sent: None,
            follows: false,
            pinged,
        });
    }

    pub(crate) fn run_links(&mut self) {
        self.mind_damage();
        let mut links = std::mem::take(&mut self.links);
        for link in &mut links {
            for (end, at) in link.ends.iter_mut().zip([link.primary, link.standby]) {
                end.take_if(|process| {
                    self.hosts[at].runner.as_ref().is_none_or(|runner| runner.process != *process)
                });
            }
            if link.ends[0].is_some() && self.is_awake(link.primary) && self.run_primary(link).is_none() {
                link.ends[0] = None;
                self.runner(link.primary).machine.detach(link.id);
            }
            if link.ends[1].is_some() && self.is_awake(link.standby) && self.run_standby(link).is_none() {
                link.ends[1] = None;
                self.runner(link.standby).machine.following(false);
            }
        }
        links.retain(|link| link.ends != [None; 2]);
        self.links = links;
    }

    /// `None` closes this end.
    fn run_primary(&mut self, link: &mut Link) -> Option<()> {
        let (at, now, hears) = (link.primary, self.now, self.delivers(link.standby, link.primary));
        if hears && self.chance(70) {
            link.heartbeats
                .drain(..)
                .for_each(|applied| self.runner(at).machine.heartbeat(now, link.id, applied));
            link.ends[1]?;
        }
        let duty = *self.runner(at).plan.links.get(&link.id)?;
        let head = self.runner(at).ring.as_ref()?.head();
        match (duty, link.sent) {
            (Duty::Wait, _) => {}
            (Duty::Fetch, _) => {
                link.ends[1].filter(|_| hears)?;
                let tail = self.runner(link.standby).ring.as_ref()?.after(head, u64::MAX);
                tail.into_iter().flatten().for_each(|entry| self.hosts[at].apply(entry));
                self.hosts[at].sync();
                self.runner(at).machine.fetched(link.id);
            }
            // The comparison takes a while, and only reads.
            (Duty::Refill, None) if !link.refills && self.chance(50) => {}
            (Duty::Refill, None) if !link.refills => {
                let block = self.compare_before_refill(link)?;
                link.refills = true;
                link.orders.push_back(Order::Overwrite(block));
            }
            (Duty::Refill, None) if self.hosts[link.standby].disk.is_new || self.chance(80) => {}
            (_, None) => {
                link.sent = if link.refills { Some(head) } else { link.hello.position };
                link.orders
                    .push_back(Order::Follow(link.sent?, link.refills.then(|| self.hosts[at].files.clone())));
            }
            (_, Some(sent)) => {
                link.orders.extend(
                    self.runner(at).ring.as_ref()?.after(sent, u64::MAX)?.into_iter().map(Order::Change),
                );
                link.sent = Some(head);
            }
        }
        Some(())
    }

    fn run_standby(&mut self, link: &mut Link) -> Option<()> {
        let (at, hears) = (link.standby, self.delivers(link.primary, link.standby));
        self.runner(at).plan.follow.filter(|epoch| *epoch == link.hello.epoch)?;
        if hears && self.delivers(at, link.primary) {
            link.pinged = self.now;
        }
        while hears && self.chance(70) && self.disk_responds(at) {
            let Some(order) = link.orders.pop_front() else {
                link.ends[0]?;
                break;
            };
            link.follows |= matches!(order, Order::Follow(..));
            self.obey(at, order)?;
        }
        if self.standbys_sync_first {
            self.hosts[at].sync_if_asked();
        }
        self.hosts[at].note_position();
        link.heartbeats
            .push_back(self.runner(at).ring.as_ref().filter(|_| link.follows).map(|ring| ring.head().number));
        (self.now < link.pinged + Duration::from_secs(3)).then_some(())
    }

    fn obey(&mut self, at: usize, order: Order) -> Option<()> {
        let is_full = self.is_full(at);
        let host = &mut self.hosts[at];
        let runner = host.runner.as_mut()?;
        match order {
            Order::Overwrite(block) => {
                if std::mem::take(&mut host.marks.may_have_more) {
                    host.disk.rescued.push(host.files.clone());
                }
                host.disk.file.block = block;
                (host.marks.integrity, host.files, host.synced, runner.ring) =
                    (Integrity::Partial, vec![], 0, None)
            }
            Order::Follow(_, None) => host.marks.may_have_more = false,
            _ if is_full => {
                runner.machine.write_failed();
                return None;
            }
            Order::Change(entry) => host.apply(entry),
            Order::Follow(position, Some(files)) => {
                (host.marks.integrity, host.synced, host.files) = (Integrity::Intact, files.len(), files);
                runner.ring = Some(Ring::new(position, RING));
                host.reached = Some(position);
            }
        }
        Some(())
    }
}
