//! The promises.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use common::delivery::DeliveryState;
use replication::{Access, Status};

use crate::faults::Weather;
use crate::log::IDS;
use crate::service::{Data, Response, Write};
use crate::world::World;

/// What clients have been told.
#[derive(Debug, Default)]
pub(crate) struct Facts {
    /// The writes that were acknowledged or read.
    pub(crate) seen: BTreeSet<u64>,
    /// The acknowledged ones, each with its row.
    pub(crate) acknowledged: BTreeMap<u64, Option<usize>>,
    /// Those whose client was told that they are stored, even by a node that had lost data.
    pub(crate) promised: BTreeSet<u64>,
    /// Those that a node has ended with a denial or 500, or given up, and those whose only copy was destroyed.
    pub(crate) failed: BTreeSet<u64>,
    /// Those whose answer was lost at some node.
    pub(crate) unanswered: BTreeSet<u64>,
    /// Those whose id no other node in sync had when a node lost its data.
    pub(crate) lost_ids: BTreeSet<u64>,
    /// Those whose rows have come back with a backup that was made while its node was damaged. The proxy heard their
    /// ids before it healed that node, and does not hear them again.
    pub(crate) restored_unheard: BTreeSet<u64>,
    /// Those without a probe: a crash has lost it before it was stored, or their answer had to wait for a verdict.
    pub(crate) unsampled: BTreeSet<u64>,
    /// A source has lost its data between its check and the copy.
    has_copied_loss: bool,
    /// The start of the proxy in which the last healing began, and when its source was checked.
    pub(crate) healing: Option<(u32, Duration)>,
    /// A damaged node was probed after it had made a row, and before its answer could show that the id is an old one.
    pub(crate) has_probed_mid_write: bool,
    /// A node that had lost data has served, because nothing could show the loss in time.
    is_misled: bool,
    /// Three nodes served when a machine was lost, so one of them was neither lost nor at work.
    pub(crate) doubles_nothing: bool,
    /// The node that served the latest read.
    pub(crate) last_read_at: Option<usize>,
    pub(crate) counts: Counts,
}

#[derive(Debug, Default, Clone, Copy)]
pub(crate) struct Counts {
    pub(crate) reads: u64,
    pub(crate) taken_out: u64,
    /// Those that had applied every acknowledged write so far, and none twice.
    pub(crate) good_taken_out: u64,
    pub(crate) healed: u64,
    /// The nodes that healing has left to a person.
    pub(crate) left_to_person: u64,
    pub(crate) misled: u64,
    /// A checksum of all effects and their times. A change that only rearranges code leaves it as it is.
    pub(crate) effects: u32,
}

impl World {
    pub(crate) fn status(&self, node: usize) -> Option<Status> {
        self.proxy.group.report(self.log.id(node)).map(|report| report.status)
    }

    /// Whether the data lacks an acknowledged row or note from before this write, which nothing has replaced.
    fn lacks(&self, data: &Data, before: u64) -> impl Iterator<Item = u64> {
        let is_heard =
            |own: &u64| !self.facts.unanswered.contains(own) && !self.facts.restored_unheard.contains(own);
        let is_lost = move |sequence: u64, row: Option<usize>| match (self.writes[&sequence].0, row) {
            // A probe shows that a row exists, and only an answer with its id shows that it is a new one.
            (_, Some(row)) => data
                .rows
                .get(row)
                .is_none_or(|own| *own > sequence && data.applied.contains(own) && is_heard(own)),
            (Write::Put(key), _) => {
                let mut later = self.writes.range(sequence + 1..).map(|(_, (write, _))| *write);
                !data.applied.contains(&sequence)
                    && !later.any(|own| own == Write::Put(key) || own == Write::Delete(key))
            }
            _ => false,
        };
        self.facts
            .acknowledged
            .range(..before)
            .filter(move |(sequence, row)| {
                is_lost(**sequence, **row) && !self.facts.unsampled.contains(sequence)
            })
            .map(|own| *own.0)
    }

    /// A node that has lost data in an outage is never called in sync, while there is another.
    fn check_server(&mut self, node: usize) {
        let data = &self.machines[node].data;
        if self.facts.doubles_nothing {
            let is_twice = |own: &&u64| data.rows.iter().filter(|row| row == own).count() > 1;
            let twice = self.facts.acknowledged.keys().find(is_twice);
            assert!(twice.is_none(), "{} serves with write {twice:?} twice", IDS[node]);
        }
        if data.is_damaged && !self.facts.is_misled {
            let lacked = self.lacks(data, self.log.first_pending(node)).next();
            let is_last = (0..self.machines.len())
                .all(|other| other == node || self.status(other).is_none_or(|own| own == Status::OutOfSync));
            let is_excused = matches!(self.weather, Weather::UnseenLosses | Weather::OneLoss)
                || is_last
                || self.facts.has_probed_mid_write
                || self.status(node) != Some(Status::InSync);
            assert!(
                is_excused || lacked.is_none(),
                "{} is called in sync, and has lost write {lacked:?}",
                IDS[node]
            );
            (self.facts.is_misled, self.facts.counts.misled) = (true, 1);
        }
    }

    pub(crate) fn check_answer(&mut self, node: usize, sequence: u64, response: &Response) {
        self.trace(format_args!("the client of {sequence} gets {} from {}", response.status, IDS[node]));
        self.check_server(node);
        if response.is_stored {
            self.facts.seen.insert(sequence);
            self.facts.promised.insert(sequence);
            // What a damaged node hands out may collide with what was acknowledged before.
            if !self.machines[node].data.is_damaged {
                let row = response.row.filter(|_| !self.serves_doubled_write(node));
                self.facts.acknowledged.insert(sequence, row);
            }
        }
    }

    /// After a crash, a node may have a write twice, and so other ids than the nodes that it cannot be compared with:
    /// either it or they return too late.
    fn serves_doubled_write(&self, node: usize) -> bool {
        self.weather == Weather::NewNodes && self.machines[node].data.applied_twice.is_some()
    }

    /// The last node is never taken out. If it has a write twice, it cannot give out again the ids that were lost.
    fn is_last_with_doubled_write(&self, node: usize) -> bool {
        let mut others = (0..self.machines.len()).filter(|other| *other != node);
        let is_last = others.all(|other| self.proxy.links[other].role.is_out_of_sync());
        is_last && self.machines[node].data.applied_twice.is_some()
    }

    /// Each read shows all that was acknowledged before it began. In one order, it also shows what earlier reads did, so
    /// the history is linearizable.
    pub(crate) fn check_read(&mut self, node: usize, due: &BTreeSet<u64>) {
        self.check_server(node);
        self.facts.is_misled |= self.serves_doubled_write(node);
        if self.is_last_with_doubled_write(node) {
            for sequence in std::mem::take(&mut self.facts.lost_ids) {
                self.facts.acknowledged.entry(sequence).and_modify(|row| *row = None);
            }
        }
        let (data, facts) = (&self.machines[node].data, &mut self.facts);

        // A write that was read before its answer may yet fail, if its node dies and the others fail it too.
        let has_failed = |own: &u64| {
            facts.failed.contains(own) || facts.unanswered.contains(own) && self.log.rejected.contains(own)
        };
        let must_last = |own: &&u64| facts.acknowledged.contains_key(own) || !has_failed(own);
        for sequence in due.iter().filter(must_last).filter(|_| !facts.is_misled) {
            let (write, _) = self.writes[sequence];
            assert!(data.shows(*sequence, write), "write {sequence} was taken back at {}", IDS[node]);
            let row = facts.acknowledged.get(sequence).copied().flatten();
            assert!(
                row.is_none_or(|row| data.rows.get(row) == Some(sequence)),
                "the id of write {sequence} names another row at {}",
                IDS[node]
            );
        }
        // A form that only one node takes is lost with that node, unless it has answered.
        if self.policy.is_one_order {
            let unseen: Vec<u64> = data.applied.difference(&facts.seen).copied().collect();
            facts.seen.extend(unseen.iter().filter(|own| !matches!(self.writes[own].0, Write::Form(_))));
        }
        facts.last_read_at = Some(node);
        facts.counts.reads += 1;
    }

    /// A write is repeated only after a crash or a lost response.
    pub(crate) fn check_delivery(&self, node: usize) {
        let twice = self.machines[node].data.applied_twice.filter(|own| !self.facts.unanswered.contains(own));
        let has_no_other_faults = self.weather < Weather::Rough && self.proxy.starts == 1;
        assert!(twice.is_none() || !has_no_other_faults, "{} applies write {twice:?} twice", IDS[node]);
    }

    pub(crate) fn check_access(&mut self, node: usize, access: Access) {
        let role = &self.proxy.links[node].role;
        let found = self.proxy.group.report(self.log.id(node)).and_then(|report| report.out_of_sync);
        if let Some(found) =
            found.filter(|own| access != role.access() && u128::from(own.found_ms) == self.now.as_millis())
        {
            assert!(!self.weather.costs_no_node(), "{} is taken out without a fault: {found:?}", IDS[node]);
            let data = &self.machines[node].data;
            let has_all = self
                .facts
                .seen
                .range(..=found.finding.sequence.unwrap_or(0))
                .all(|own| data.applied.contains(own));
            self.facts.counts.taken_out += 1;
            self.facts.counts.good_taken_out +=
                u64::from(has_all && !data.is_damaged && data.rows.is_sorted_by(u64::lt));
        }
    }

    pub(crate) fn check_healing(&mut self, from: usize, to: usize) {
        if matches!(self.weather, Weather::OneLoss | Weather::NewNodes) {
            self.check_last_copies_survive(to);
        } else {
            self.check_probed_writes_survive(from, to);
        }
        self.facts.counts.healed += 1;
    }

    /// After a single loss or edits of the list, the promise has no exception.
    fn check_last_copies_survive(&self, overwritten: usize) {
        let has = |node: usize, sequence: &u64| self.machines[node].data.applied.contains(sequence);
        let others = || (0..self.machines.len()).filter(|node| *node != overwritten);

        for sequence in self.facts.promised.iter().filter(|sequence| has(overwritten, sequence)) {
            assert!(
                others().any(|node| has(node, sequence)),
                "healing {} destroys the last copy of write {sequence}",
                IDS[overwritten]
            );
        }
    }

    /// After a loss among other faults, healing still keeps what probes can see.
    fn check_probed_writes_survive(&mut self, from: usize, to: usize) {
        let (source, target) = (&self.machines[from], &self.machines[to]);
        let destroyed = self
            .lacks(&source.data, self.log.first_pending(from))
            .find(|own| target.data.applied.contains(own) && !source.data.applied.contains(own));
        // A proxy that has restarted since takes the clone for an operator's.
        let is_too_recent = self.facts.healing.is_some_and(|(starts, checked)| {
            source.data.is_damaged && (starts != self.proxy.starts || source.lost_at >= checked)
        });
        self.facts.has_copied_loss |= is_too_recent;
        assert!(
            destroyed.is_none() || self.facts.has_copied_loss,
            "healing {} from {} destroys write {destroyed:?}",
            IDS[to],
            IDS[from]
        );
    }

    /// Its data, in which the rows of writes that failed only take up their ids.
    fn acknowledged_state(&self, node: usize) -> String {
        let mut data = self.machines[node].data.clone();
        data.rows
            .iter_mut()
            .enumerate()
            .filter(|(row, own)| self.facts.acknowledged.get(own) != Some(&Some(*row)))
            .for_each(|(_, own)| *own = 0);
        data.state()
    }

    pub(crate) fn check_all_serve(&self) {
        for node in 0..self.machines.len() {
            let advice = || self.proxy.group.next_step(self.log.id(node), &self.log);
            assert!(self.serving().any(|own| own == node), "{} needs a person: {}", IDS[node], advice());
        }
    }

    /// Once faults have ended, every node has a verdict, those in service are equal, and clients are served.
    pub(crate) fn check_recovery(&mut self) {
        if self.policy.heals {
            let is_out = |node: &usize| self.status(*node).is_none_or(|status| status == Status::OutOfSync);
            self.facts.counts.left_to_person = (0..self.machines.len()).filter(is_out).count() as u64;
        }

        // Nodes that return too late in turn each lack a write, and need a person.
        let is_in_sync = |node: usize| self.status(node).is_some_and(|status| status != Status::OutOfSync);
        if self.weather == Weather::NewNodes && !(0..self.machines.len()).any(is_in_sync) {
            return;
        }

        self.after(0..1, |world| world.write(Write::Create));
        self.run_for(90);
        let reads = self.facts.counts.reads;
        (0..4).for_each(|_| self.read());
        self.serve_clients();
        self.run_for(1);
        assert!(
            self.facts.seen.contains(&self.log.newest) && self.facts.counts.reads == reads + 4,
            "clients are not served"
        );
        for node in (0..self.machines.len()).filter(|node| self.log.is_active(*node)) {
            let status = self.status(node);
            assert!(
                !matches!(status, Some(Status::Probation | Status::InDoubt)),
                "{} stays {status:?}",
                IDS[node]
            );
            for (sequence, own) in &self.log.queues[node].writes {
                assert!(own.state != DeliveryState::Pending, "{} never gets write {sequence}", IDS[node]);
            }
        }
        let states: BTreeSet<_> = self.serving().map(|node| self.acknowledged_state(node)).collect();
        // A primary breaks a tie, unless it is itself one of several new nodes that each lack other writes.
        let are_all_new = self.weather == Weather::NewNodes
            && self.serving().all(|node| self.status(node) == Some(Status::Unchecked));
        let is_tie = self.serving().count() == 2 && !self.policy.has_primary || are_all_new;
        let is_damaged = self.serving().any(|node| self.machines[node].data.is_damaged);
        assert!(
            states.len() == 1 || is_damaged && (self.policy.state_page.is_none() || is_tie),
            "nodes in service differ: {states:?}"
        );
    }
}
