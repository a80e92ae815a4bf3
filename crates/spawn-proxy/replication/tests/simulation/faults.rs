//! Faults. They come at random times, so they overlap.

use std::time::Duration;

use rand::RngExt;
use replication::{Command, Event};

use crate::log::IDS;
use crate::service::{Data, Write};
use crate::world::World;

/// The faults of one history. From `Calm` on, each kind includes those before it, and its number is how many there are then.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd)]
pub(crate) enum Weather {
    /// Only one machine with the leader of the proxies and a node is lost.
    Takeover = 0,
    /// One node is emptied or restored, once, seen or unseen. All else is `Calm`.
    OneLoss = 1,
    /// Nodes leave the list, and return while the log has their writes. All else is `Calm`.
    Returns = 2,
    /// They also return too late, and empty nodes are added or replace all others. The proxy may crash.
    NewNodes = 3,
    /// Each of three machines may be lost in turn, with a node and perhaps with the leader, and returns.
    Machines = 4,
    /// Nothing that makes a node differ, or leaves doubt.
    Calm = 5,
    /// Crashes, lost answers, full disks, and requests that nodes handle differently.
    Rough = 10,
    /// One node returns from an outage empty, or from a backup.
    Losses = 13,
    /// That happens between two health checks too.
    UnseenLosses = 17,
}

impl Weather {
    pub(crate) fn costs_no_node(self) -> bool {
        matches!(self, Self::Calm | Self::Returns)
    }

    pub(crate) fn has_log_in_redis(self) -> bool {
        matches!(self, Self::Takeover | Self::Machines)
    }
}

impl World {
    pub(crate) fn random_fault(&mut self) {
        let kinds = (self.weather as u8).max(Weather::Calm as u8);
        let node = self.chance.rng().random_range(0..self.machines.len());
        let kind = self.chance.rng().random_range(0..kinds);
        let millis = self.chance.rng().random_range(20..8000);
        self.trace(format_args!("fault {kind} at {} for {millis} ms", IDS[node]));
        let (end, machine) = (self.now + Duration::from_millis(millis), &mut self.machines[node]);
        match kind {
            0 => {
                machine.in_maintenance = true;
                self.after(20..8000, move |world| world.machines[node].in_maintenance = false);
            }
            1 => machine.is_upgraded = true,
            2 => machine.has_logged_out = true,
            // A deploy. Two of them can meet two attempts at one write, and look like one that outlasts the grace.
            3 if self.policy.has_primary && millis < 1000 => {
                let is_repeated = std::mem::replace(&mut machine.was_deployed, true);
                let status = if is_repeated && self.weather.costs_no_node() { 429 } else { 404 };
                machine.refusal = (status, end);
            }
            3 if self.policy.has_primary
                && millis < 2000
                && self.weather >= Weather::Rough
                && !self.forbids_late =>
            {
                machine.refusal = (403, end)
            }
            3 => machine.refusal = (429, end),
            4 => _ = self.send(Event::Operator(self.log.id(node), Command::MakePrimary)),
            5 => machine.refusal = (500, end),
            6 => machine.refusal = (503, end),
            7 => machine.loses_next_answer = true,
            8 => self.proxy.records_left = Some(self.chance.rng().random_range(0..9)),
            9 => self.outage(node, millis),
            // No check can cover the time in which a copy is made.
            _ if self.log.clone.is_some() || self.machines.iter().any(|own| own.data.is_damaged) => {}
            10..13 => {
                self.outage(node, millis);
                self.check_health(node);
                self.lose_data(node);
            }
            _ => self.lose_data(node),
        }
    }

    /// The next leader finds the log as it is now, and one node gone. The others must serve without it.
    pub(crate) fn lose_machine(&mut self) {
        let node = self.chance.rng().random_range(0..self.machines.len());
        self.trace(format_args!("the machine of {} is lost", IDS[node]));
        let serving: Vec<_> = self.serving().collect();
        self.facts.doubles_nothing = serving.len() >= 3;
        self.outage(node, 60_000);
        self.proxy.last_log = Some(self.log.clone());
        // One that lags and gets a write twice gives the later ones other ids than the primary did, and must not serve.
        let is_current = |other: &usize| {
            *other != node && self.log.first_pending(*other) + 1 >= self.log.first_pending(node)
        };
        // Nor can a second row be told from a counter that a failed write has put off, until a later row has agreed.
        let everywhere = (0..self.machines.len()).map(|node| self.log.first_pending(node)).min().unwrap_or(0);
        let last_row = self.facts.acknowledged.range(..everywhere).rfind(|(_, row)| row.is_some());
        let may_fail =
            |(_, (write, _)): &(&u64, &(Write, _))| matches!(write, Write::FailsLate | Write::Crashes);
        let are_aligned =
            !self.writes.range(last_row.map_or(0, |row| *row.0)..).any(|write| may_fail(&write));
        if self.facts.doubles_nothing || are_aligned && serving.iter().any(is_current) {
            self.after(40_000..40_001, |world| assert!(world.serving().count() > 0, "no node serves"));
        }
    }

    /// The only fault of [`Weather::Machines`].
    pub(crate) fn lose_machine_for_a_while(&mut self) {
        let node = self.chance.rng().random_range(0..self.machines.len());
        let millis = self.chance.rng().random_range(1000..20_000);
        self.trace(format_args!("the machine of {} is lost for {millis} ms", IDS[node]));
        self.outage(node, millis);

        let has_leader = self.chance.rng().random_bool(0.7);
        if has_leader {
            self.proxy.last_log = Some(self.log.clone());
        }
    }

    /// The only fault of [`Weather::OneLoss`].
    pub(crate) fn lose_one_nodes_data(&mut self) {
        let node = self.chance.rng().random_range(0..self.machines.len());
        let is_seen = self.chance.rng().random_bool(0.3);
        if is_seen {
            let millis = self.chance.rng().random_range(20..8000);
            self.outage(node, millis);
            self.check_health(node);
        }
        self.lose_data(node);
    }

    fn outage(&mut self, node: usize, millis: u64) {
        let until = &mut self.machines[node].down_until;
        *until = (self.now + Duration::from_millis(millis)).max(*until);
        for check in [0..1000, millis..millis + 1000] {
            self.after(check, move |world| world.check_health(node));
        }
    }

    fn lose_data(&mut self, node: usize) {
        let is_emptied = self.chance.rng().random();
        let left = if is_emptied { Data::default() } else { self.machines[node].backup.clone() };
        self.replace_data(node, left);
    }

    pub(crate) fn replace_data(&mut self, node: usize, left: Data) {
        // A form that one node alone has taken is lost with its disk.
        for form in
            self.machines[node].data.applied.iter().filter(|own| matches!(self.writes[own].0, Write::Form(_)))
        {
            self.facts.acknowledged.remove(form);
            self.facts.failed.insert(*form);
        }
        // Nor can an id outlive the only node that has it, if the others count differently after a failed write.
        for (sequence, row) in &mut self.facts.acknowledged {
            let mut others = self
                .machines
                .iter()
                .enumerate()
                .filter(|(other, _)| *other != node && !self.proxy.links[*other].role.is_out_of_sync());
            let has_failures = !self.facts.failed.is_empty() || !self.facts.unanswered.is_empty();
            if row.is_some_and(|row| others.all(|(_, own)| own.data.rows.get(row) != Some(sequence))) {
                self.facts.lost_ids.insert(*sequence);
                row.take_if(|_| has_failures);
            }
        }
        let machine = &mut self.machines[node];
        if left.is_damaged {
            self.facts.restored_unheard.extend(&left.rows);
        }
        let is_damaged =
            left.is_damaged || left.applied != machine.data.applied || left.rows != machine.data.rows;
        (machine.data, machine.lost_at) = (left, self.now);
        machine.data.is_damaged = is_damaged;
        self.trace(format_args!("{} is left with {}", IDS[node], self.machines[node].data.state()));
    }
}
