//! Faults. They come at random times, so they overlap.

use std::time::Duration;

use rand::RngExt;
use replication::{Command, Event};

use crate::checks::Loss;
use crate::log::IDS;
use crate::service::Data;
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
    /// Crashes, power cuts, lost answers, full disks, and requests that nodes handle differently.
    Rough = 12,
    /// One node returns from an outage empty, or from a backup.
    Losses = 15,
    /// That happens between two health checks too.
    UnseenLosses = 19,
}

impl Weather {
    pub(crate) fn costs_no_node(self) -> bool {
        matches!(self, Self::Calm | Self::Returns)
    }

    /// Whether no node may be left that is known to have every acknowledged write.
    pub(crate) fn may_need_person(self) -> bool {
        matches!(self, Self::OneLoss | Self::NewNodes) || self >= Self::Rough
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
            3 if millis < 1000 => {
                let is_repeated = std::mem::replace(&mut machine.was_deployed, true);
                let status = if is_repeated && self.weather.costs_no_node() { 429 } else { 404 };
                machine.refusal = (status, end);
            }
            3 if millis < 2000 && self.weather >= Weather::Rough && !self.forbids_late => {
                machine.refusal = (403, end)
            }
            3 => machine.refusal = (429, end),
            4 => _ = self.send(Event::Operator(self.log.id(node), Command::MakePrimary)),
            5 => machine.refusal = (500, end),
            6 => machine.refusal = (503, end),
            7 => machine.loses_next_answer = true,
            8 => self.proxy.records_left = Some(self.chance.rng().random_range(0..9)),
            9 => self.outage(node, millis),
            10 => self.cut_power_soon(),
            11 => (0..self.machines.len()).for_each(|node| {
                let millis = self.chance.rng().random_range(20..8000);
                self.outage(node, millis);
            }),
            // No check can cover the time in which a copy is made.
            _ if self.log.clone.is_some() || self.machines.iter().any(|own| own.data.is_damaged) => {}
            12..15 => {
                self.outage(node, millis);
                self.lose_data(node);
                self.check_health(node);
            }
            _ => self.lose_data(node),
        }
    }

    /// The proxy's machine loses power within its next few records, or a little later.
    pub(crate) fn cut_power_soon(&mut self) {
        self.proxy.synced_log.get_or_insert_with(|| self.log.clone());
        self.proxy.records_left = Some(self.chance.rng().random_range(0..30));
        self.in_proxy_after(0..500, Self::crash);
    }

    /// The next leader finds the log as it is now, and one node gone. If three served, one of them was neither lost nor at
    /// work, and must go on.
    pub(crate) fn lose_machine(&mut self) {
        let node = self.chance.rng().random_range(0..self.machines.len());
        self.trace(format_args!("the machine of {} is lost", IDS[node]));
        let has_survivor = self.serving().count() >= 3;
        self.outage(node, 60_000);
        self.crash();

        if has_survivor {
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
            self.crash();
        }
    }

    /// The only fault of [`Weather::OneLoss`].
    pub(crate) fn lose_one_nodes_data(&mut self) {
        let node = self.chance.rng().random_range(0..self.machines.len());
        let is_seen = self.chance.rng().random_bool(0.3);
        if is_seen {
            let millis = self.chance.rng().random_range(20..8000);
            self.outage(node, millis);
        }
        self.lose_data(node);
        self.check_health(node);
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
        let is_away = self.proxy.links[node].is_unhealthy;
        let machine = &mut self.machines[node];
        machine.loss = if is_away { Loss::DuringAbsence } else { Loss::Unseen };

        let is_damaged =
            left.is_damaged || left.applied != machine.data.applied || left.rows != machine.data.rows;
        (machine.data, machine.lost_at) = (left, self.now);
        machine.data.is_damaged = is_damaged;
        self.trace(format_args!("{} is left with {}", IDS[node], self.machines[node].data.state()));
    }
}
