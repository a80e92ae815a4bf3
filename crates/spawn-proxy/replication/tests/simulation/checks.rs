//! The promises.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use common::delivery::DeliveryState;
use replication::{Access, Ledger, Status};

use crate::faults::Weather;
use crate::log::IDS;
use crate::service::{Data, Response, Write};
use crate::world::World;

/// What clients have been told.
#[derive(Debug, Default)]
pub(crate) struct Facts {
    /// The writes whose client was told that they are stored, each with its row.
    pub(crate) acknowledged: BTreeMap<u64, Option<usize>>,
    /// For each write, those that were acknowledged before it arrived.
    pub(crate) due_at_write: BTreeMap<u64, BTreeSet<u64>>,
    /// Those whose client got 202.
    pub(crate) queued: BTreeSet<u64>,
    /// Those that a read has shown, where no fault can make a write fail afterwards.
    read: BTreeSet<u64>,
    /// Those whose probe a crash has lost before it was stored.
    pub(crate) unsampled: BTreeSet<u64>,
    /// A source has lost its data between its check and the copy.
    has_copied_loss: bool,
    /// The start of the proxy in which the last healing began, and when its source was checked.
    pub(crate) healing: Option<(u32, Duration)>,
    /// The node that served the latest read.
    pub(crate) last_read_at: Option<usize>,
    pub(crate) counts: Counts,
}

impl Facts {
    /// The writes that a read which begins now must show.
    pub(crate) fn due(&self) -> BTreeSet<u64> {
        self.acknowledged.keys().chain(&self.read).copied().collect()
    }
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
    /// No node serves until a person acts.
    pub(crate) outages: u64,
    /// A node has served in spite of a loss, which nothing could show.
    pub(crate) misled: u64,
}

/// What the proxy can know of a node's last loss of data.
#[derive(Debug, Default, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Loss {
    /// The node has responded to every request and check since, or has returned with nothing that would show the loss.
    #[default]
    Unseen,
    /// The proxy has just found the node away, and has yet to store that.
    Noticed,
    DuringAbsence,
    /// The node has been admitted, although a probe or the state page would have shown the loss.
    Overlooked,
}

impl Loss {
    pub(crate) fn note_absence(&mut self) {
        if *self == Self::Unseen {
            *self = Self::Noticed;
        }
    }

    pub(crate) fn note_record(&mut self) {
        if *self == Self::Noticed {
            *self = Self::DuringAbsence;
        }
    }

    pub(crate) fn note_restart_of_proxy(&mut self) {
        if *self == Self::Noticed {
            *self = Self::Unseen;
        }
    }
}

/// The one check of responses.
impl World {
    /// Why a response from this node would be wrong: its data must have each of the `due` writes, under the id that was
    /// told, and no write twice.
    fn fault(&self, node: usize, due: &BTreeSet<u64>) -> Option<String> {
        let Data { rows, applied_twice, is_damaged, .. } = &self.machines[node].data;

        // The only excuse.
        if *is_damaged && self.machines[node].loss != Loss::Overlooked {
            return None;
        }

        let is_lacked = |sequence: &&u64| !self.shows(node, **sequence);
        let has_other_id = |sequence: &&u64| {
            let told = self.facts.acknowledged.get(sequence).copied().flatten();
            told.is_some_and(|row| rows.get(row) != Some(sequence))
        };

        let twice = applied_twice.map(|write| format!("has write {write} twice"));
        twice.or_else(|| due.iter().find(is_lacked).map(|write| format!("lacks write {write}"))).or_else(
            || due.iter().find(has_other_id).map(|write| format!("has another id for write {write}")),
        )
    }

    fn shows(&self, node: usize, sequence: u64) -> bool {
        let later = self.writes.range(sequence + 1..).map(|(_, (write, _))| *write);
        self.machines[node].data.shows(sequence, self.writes[&sequence].0, later)
    }

    /// The fault in the data that a write is about to meet.
    pub(crate) fn fault_before_write(&self, node: usize, sequence: u64) -> Option<String> {
        self.fault(node, &self.facts.due_at_write[&sequence])
    }

    pub(crate) fn check_answer(&mut self, node: usize, sequence: u64, response: &Response) {
        self.trace(format_args!("the client of {sequence} gets {} from {}", response.status, IDS[node]));

        // A refusal shows no data.
        let fault = response.fault.as_ref().filter(|_| !matches!(response.status, 429 | 503));
        assert!(fault.is_none(), "{} responds to write {sequence}, and {fault:?}", IDS[node]);

        if response.is_stored {
            self.facts.acknowledged.insert(sequence, response.row);
        }
    }

    pub(crate) fn check_read(&mut self, node: usize, due: &BTreeSet<u64>) {
        let fault = self.fault(node, due);
        assert!(fault.is_none(), "{} serves a read, and {fault:?}", IDS[node]);

        // In one order, a read also shows what earlier reads did, so the history is linearizable.
        let data = &self.machines[node].data;
        if self.policy.is_one_order && self.weather.costs_no_node() {
            self.facts.read.extend(&data.applied);
        }

        self.facts.counts.misled |= u64::from(data.is_damaged);
        self.facts.last_read_at = Some(node);
        self.facts.counts.reads += 1;
    }

    /// A write that got 202 counts as acknowledged once the log reports that it is stored.
    pub(crate) fn note_decision(&mut self, sequence: u64, response: &Response) {
        if response.is_stored && self.facts.queued.contains(&sequence) {
            let row = response.row;
            self.in_proxy_after(1..2, move |world| {
                world.sync();
                world.facts.acknowledged.insert(sequence, row);
            });
        }
    }

    pub(crate) fn check_rejection(&self, sequence: u64) {
        assert!(!self.facts.queued.contains(&sequence), "write {sequence} got 202, and is rejected");
    }

    /// No node that serves is sent a write again that does harm twice.
    pub(crate) fn check_repeat(&self, node: usize, sequence: u64) {
        let has_it = self.machines[node].data.applied.contains(&sequence);
        let does_harm = has_it && !self.is_broadcast && !self.writes[&sequence].0.is_idempotent();
        let serves = self.proxy.links[node].role.is_trusted();

        assert!(!does_harm || !serves, "{} serves, and gets write {sequence} again", IDS[node]);
    }
}

/// Which losses can be shown.
impl World {
    /// A node that was away is admitted.
    fn note_admission(&mut self, node: usize) {
        if self.machines[node].loss == Loss::DuringAbsence {
            let is_shown = self.lost_probed_writes(node).next().is_some() || self.has_other_state_page(node);
            self.machines[node].loss = if is_shown { Loss::Overlooked } else { Loss::Unseen };
        }
    }

    /// The acknowledged writes whose loss a GET of their resource shows at this node.
    fn lost_probed_writes(&self, node: usize) -> impl Iterator<Item = u64> {
        let data = &self.machines[node].data;
        let is_replaced = |sequence: u64, key: u8| {
            let mut later = self.writes.range(sequence + 1..).map(|(_, (write, _))| *write);
            later.any(|own| [Write::Put(key), Write::Edit(key), Write::Delete(key)].contains(&own))
        };
        let has_note =
            move |sequence: u64| data.notes.contains_key(&self.writes[&sequence].0.request(sequence).1);

        let is_lost = move |sequence: u64, row: Option<usize>| match (self.writes[&sequence].0, row) {
            (_, Some(row)) => data.rows.get(row).is_none(),
            (Write::Put(key), _) => !has_note(sequence) && !is_replaced(sequence, key),
            (Write::Delete(key), _) => has_note(sequence) && !is_replaced(sequence, key),
            _ => false,
        };

        let delivered = self.facts.acknowledged.range(..self.log.first_pending(node));
        let sampled = delivered.filter(|(sequence, _)| !self.facts.unsampled.contains(sequence));
        sampled.filter(move |(sequence, row)| is_lost(**sequence, **row)).map(|(sequence, _)| *sequence)
    }

    /// Whether a node that serves has the same writes, and another state page.
    fn has_other_state_page(&self, node: usize) -> bool {
        let differs = |other: usize| {
            let is_idle = |node: usize| self.log.first_pending(node) == self.log.tail();
            let has_other_state = self.machines[other].data.state() != self.machines[node].data.state();
            is_idle(node) && is_idle(other) && has_other_state
        };
        self.policy.state_page.is_some() && self.serving().any(differs)
    }
}

/// Nodes that are taken out or overwritten, and the end of a history.
impl World {
    pub(crate) fn status(&self, node: usize) -> Option<Status> {
        self.proxy.group.report(self.log.id(node)).map(|report| report.status)
    }

    pub(crate) fn check_access(&mut self, node: usize, access: Access) {
        let before = self.proxy.links[node].role.access();
        if access == Access::Trusted && before != Access::Trusted {
            self.note_admission(node);
        }

        let found = self.proxy.group.report(self.log.id(node)).and_then(|report| report.out_of_sync);
        let is_new = |found_ms: u64| access != before && u128::from(found_ms) == self.now.as_millis();
        let Some(found) = found.filter(|found| is_new(found.found_ms)) else { return };
        assert!(!self.weather.costs_no_node(), "{} is taken out without a fault: {found:?}", IDS[node]);

        let data = &self.machines[node].data;
        let mut earlier = self.facts.acknowledged.range(..=found.finding.sequence.unwrap_or(0));
        let has_all = earlier.all(|(sequence, _)| data.applied.contains(sequence));
        let is_good = has_all && !data.is_damaged && data.rows.is_sorted_by(u64::lt);

        self.facts.counts.taken_out += 1;
        self.facts.counts.good_taken_out += u64::from(is_good);
    }

    pub(crate) fn check_healing(&mut self, from: usize, to: usize) {
        if matches!(self.weather, Weather::Losses | Weather::UnseenLosses) {
            self.check_probed_writes_survive(from, to);
        } else {
            self.check_last_copies_survive(to);
        }
        self.facts.counts.healed += 1;
    }

    /// Unless a loss of data meets other faults, the promise has no exception.
    fn check_last_copies_survive(&self, overwritten: usize) {
        let has = |node: usize, sequence: &u64| self.shows(node, *sequence);
        let others = || (0..self.machines.len()).filter(|node| *node != overwritten);

        for sequence in self.facts.acknowledged.keys().filter(|sequence| has(overwritten, sequence)) {
            assert!(
                others().any(|node| has(node, sequence)),
                "healing {} destroys the last copy of write {sequence}",
                IDS[overwritten]
            );
        }
    }

    /// After a loss among other faults, healing still keeps what probes can see.
    fn check_probed_writes_survive(&mut self, from: usize, to: usize) {
        let source = &self.machines[from];
        let is_only_at_target = |sequence: &u64| {
            let is_deletion = matches!(self.writes[sequence].0, Write::Delete(_));
            !is_deletion
                && self.machines[to].data.applied.contains(sequence)
                && !source.data.applied.contains(sequence)
        };
        let destroyed = self.lost_probed_writes(from).find(is_only_at_target);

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

    fn has_command_for(&self, node: usize) -> bool {
        let advice = self.proxy.group.advice(self.log.id(node), &self.log);
        advice.iter().any(|advice| advice.repair.is_some())
    }

    pub(crate) fn check_all_serve(&self) {
        for node in 0..self.machines.len() {
            let advice = || self.proxy.group.advice(self.log.id(node), &self.log);
            assert!(self.serving().any(|own| own == node), "{} needs a person: {:?}", IDS[node], advice());
        }
    }

    /// Once faults have ended, clients are served, or a person is told what to do. So it is with each node.
    pub(crate) fn check_recovery(&mut self) {
        let is_left_out = |node: &usize| !self.serving().any(|own| own == *node);
        let left_out = (0..self.machines.len()).filter(is_left_out).count() as u64;
        self.facts.counts.left_to_person = if self.policy.heals { left_out } else { 0 };

        self.after(0..1, |world| world.write(Write::Create));
        self.run_for(90);

        for node in (0..self.machines.len()).filter(|node| self.log.is_active(*node)) {
            let serves = self.serving().any(|own| own == node);
            assert!(serves || self.has_command_for(node), "{} stays {:?}", IDS[node], self.status(node));
        }

        if self.serving().next().is_none() {
            // Of two nodes, one may be lost while the other is in doubt.
            let lacks_survivor = self.weather == Weather::Takeover && self.machines.len() < 3;
            let may_need_person = self.weather.may_need_person() || lacks_survivor;

            assert!(may_need_person || self.all_wait_for_expired_entry(), "no node serves");
            self.facts.counts.outages = 1;
        } else {
            self.check_clients_are_served();
        }
    }

    /// Nodes that have returned without an entry cannot tell its expiry from a loss, unless one has stayed.
    fn all_wait_for_expired_entry(&self) -> bool {
        let has_entry = self.writes.values().any(|(write, _)| *write == Write::Cache);
        let is_waiting = |node| matches!(self.status(node), Some(Status::Probation | Status::InDoubt));
        has_entry && (0..self.machines.len()).all(is_waiting)
    }

    fn check_clients_are_served(&mut self) {
        let reads = self.facts.counts.reads;
        (0..4).for_each(|_| self.read());
        self.serve_clients();
        self.run_for(1);

        let is_served =
            self.facts.acknowledged.contains_key(&self.log.newest) && self.facts.counts.reads == reads + 4;
        assert!(is_served, "clients are not served");

        for node in self.serving() {
            let fault = self.fault(node, &self.facts.due());
            assert!(fault.is_none(), "{} may serve, and {fault:?}", IDS[node]);

            let mut writes = self.log.queues[node].writes.iter();
            let pending = writes.find(|(_, own)| own.state == DeliveryState::Pending);
            assert!(pending.is_none(), "{} never gets {pending:?}", IDS[node]);
        }

        let states: BTreeSet<String> = self.serving().map(|node| self.machines[node].data.state()).collect();
        assert!(states.len() == 1 || self.policy.state_page.is_none(), "nodes in service differ: {states:?}");
    }
}
