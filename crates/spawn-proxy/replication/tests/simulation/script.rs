//! The steps of a [scripted history](crate::scripted). They drive the same world as the random histories, under the
//! same checks.
//!
//! Time passes only in `wait*`, `settle`, `read` and `finish`. A fault lasts until the script ends it.

use std::time::Duration;

use common::delivery::{DeliveryState, Progress};
use replication::{Advice, Command, Event, Ledger, Policy, Probe, ProbeKind, Record, StatePage, Status};

use crate::chance::Chance;
use crate::delivery::Phase;
use crate::faults::Weather;
use crate::log::IDS;
use crate::service::{Data, Write};
use crate::world::World;

/// The first primary.
pub(crate) const A: usize = 0;
pub(crate) const B: usize = 1;
pub(crate) const C: usize = 2;
pub(crate) const D: usize = 3;

pub(crate) const GRACE: Duration = Duration::from_secs(2);
/// Long enough for every retry, audit and attempt to heal.
const SETTLING_TIME: Duration = Duration::from_secs(300);
const READ_TIMEOUT: Duration = Duration::from_secs(1);

pub(crate) fn primary_mode() -> Policy {
    Policy {
        translates: true,
        is_one_order: true,
        takes_out: true,
        fails_writes: true,
        rejecting_statuses: vec![404, 405],
        heals: false,
        trusts_new_nodes: false,
        is_only_proxy: true,
        write_timeout: Duration::from_secs(10),
        grace: GRACE,
        state_page: None,
    }
}

pub(crate) fn broadcast_mode() -> Policy {
    Policy { translates: false, ..primary_mode() }
}

pub(crate) fn with_healing() -> Policy {
    Policy { heals: true, ..primary_mode() }
}

pub(crate) fn state_page() -> StatePage {
    StatePage { probe: Probe::new(ProbeKind::State, "/state", 0), interval: Duration::from_secs(5) }
}

pub(crate) struct Cluster {
    world: World,
}

/// Clients and time.
impl Cluster {
    /// The weather causes no faults here. It selects the promises that are checked: in `Calm`, no node may be taken out.
    pub(crate) fn new(nodes: usize, policy: Policy, weather: Weather) -> Self {
        let chance = Chance::Scripted { scheduled: 0 };
        Self { world: World::new(nodes, policy, weather, chance, crate::is_traced()) }
    }

    /// Reads need a login, so no probe works after a restart of the proxy.
    pub(crate) fn with_login(nodes: usize, policy: Policy, weather: Weather) -> Self {
        let mut cluster = Self::new(nodes, policy, weather);
        cluster.world.needs_login = true;
        cluster
    }

    /// Sends a write, and returns its sequence without waiting for a response.
    pub(crate) fn write(&mut self, write: Write) -> u64 {
        self.world.write(write);
        self.world.react();
        self.world.log.newest
    }

    /// The same for a client that asks for 202.
    pub(crate) fn write_without_waiting(&mut self, write: Write) -> u64 {
        self.world.write_without_waiting(write);
        self.world.react();
        self.world.log.newest
    }

    /// The data that a read sees; `None` if no node serves it in time.
    pub(crate) fn read(&mut self) -> Option<&Data> {
        self.world.facts.last_read_at = None;
        self.world.read();
        self.world.react();

        self.run_until(READ_TIMEOUT, |cluster| cluster.world.facts.last_read_at.is_some());
        self.world.facts.last_read_at.map(|node| self.data(node))
    }

    pub(crate) fn wait(&mut self, time: Duration) {
        self.run_until(time, |_| false);
    }

    pub(crate) fn settle(&mut self) {
        self.wait(SETTLING_TIME);
    }

    /// Stops right after the event that makes the condition true. Fails if there is none.
    #[track_caller]
    pub(crate) fn wait_until(&mut self, condition: impl Fn(&Self) -> bool) {
        self.run_until(SETTLING_TIME, &condition);
        assert!(condition(self), "the history never reaches this point of its script");
    }

    /// Waits until the proxy has taken this response for a failed attempt or for the final one.
    #[track_caller]
    pub(crate) fn wait_for_response(&mut self, node: usize, write: u64, status: u16) {
        self.wait_until(|cluster| cluster.last_status(node, write) == status);
    }

    fn run_until(&mut self, timeout: Duration, condition: impl Fn(&Self) -> bool) {
        let deadline = self.world.now + timeout;
        while !condition(self) && self.world.advance(deadline) {}
    }

    /// Checks a read at every node that serves, and then recovery, as at the end of a random history.
    pub(crate) fn finish(&mut self) {
        self.settle();

        let due = self.world.facts.due();
        for node in self.serving() {
            self.world.check_read(node, &due);
        }
        self.world.check_recovery();
    }
}

/// Faults, and what operators do.
impl Cluster {
    /// The node responds to every write with this status, and applies none.
    pub(crate) fn refuse_writes(&mut self, node: usize, status: u16) {
        self.world.machines[node].refusal = (status, Duration::MAX);
    }

    pub(crate) fn accept_writes(&mut self, node: usize) {
        self.world.machines[node].refusal = Default::default();
    }

    pub(crate) fn lose_next_response(&mut self, node: usize) {
        self.world.machines[node].loses_next_answer = true;
    }

    pub(crate) fn stop(&mut self, node: usize) {
        self.set_down_until(node, Duration::MAX);
    }

    /// A health check finds the node down while an attempt at this write connects, which then fails too.
    pub(crate) fn find_down_while_connecting(&mut self, node: usize, write: u64) {
        self.world.log.queues[node].in_flight.insert(write);
        self.world.went_away(node);
        self.world.react();

        self.world.log.queues[node].in_flight.remove(&write);
    }

    pub(crate) fn start(&mut self, node: usize) {
        self.set_down_until(node, self.world.now);
    }

    fn set_down_until(&mut self, node: usize, time: Duration) {
        self.world.machines[node].down_until = time;
        self.world.check_health(node);
        self.world.react();
    }

    pub(crate) fn begin_maintenance(&mut self, node: usize) {
        self.world.machines[node].in_maintenance = true;
        self.world.react();
    }

    pub(crate) fn end_maintenance(&mut self, node: usize) {
        self.world.machines[node].in_maintenance = false;
        self.world.react();
    }

    pub(crate) fn make_primary(&mut self, node: usize) {
        self.world.send(Event::Operator(self.world.log.id(node), Command::MakePrimary));
        self.world.react();
    }

    /// The node has left once it has its pending writes.
    pub(crate) fn unlist(&mut self, node: usize) {
        self.world.unlist(node);
        self.world.react();
    }

    pub(crate) fn list(&mut self, node: usize) {
        self.world.list(node);
        self.world.react();
    }

    pub(crate) fn add_empty_node(&mut self) {
        self.world.add_empty_node();
        self.world.react();
    }

    pub(crate) fn declare_in_sync(&mut self, node: usize) {
        self.world.send(Event::Operator(self.world.log.id(node), Command::DeclareInSync));
        self.world.react();
    }

    /// The proxy sees no absence unless the node is stopped.
    pub(crate) fn wipe(&mut self, node: usize) {
        self.restore(node, Data::default());
    }

    pub(crate) fn restore(&mut self, node: usize, backup: Data) {
        self.world.replace_data(node, backup);
    }

    pub(crate) fn configure(&mut self, policy: Policy) {
        self.world.policy = policy.clone();
        self.world.send(Event::Configured(policy));
        self.world.react();
    }

    pub(crate) fn fail_clone(&mut self) {
        self.world.fail_clone();
        self.world.react();
    }

    /// It takes effect at the next start.
    pub(crate) fn store_record(&mut self, node: usize, json: &str) {
        self.world.log.queues[node].record = Record::from_json(json.as_bytes());
    }

    /// It restarts at once.
    pub(crate) fn crash_proxy(&mut self) {
        self.world.start_proxy(self.world.log.clone());
        self.world.react();
    }

    pub(crate) fn crash_proxy_after_records(&mut self, records: u32) {
        self.world.proxy.records_left = Some(records);
    }

    /// The same, and the log loses what it has not synced.
    pub(crate) fn cut_power_after_records(&mut self, records: u32) {
        self.world.proxy.synced_log = Some(self.world.log.clone());
        self.crash_proxy_after_records(records);
    }
}

/// What a script can wait for and assert.
impl Cluster {
    pub(crate) fn data(&self, node: usize) -> &Data {
        &self.world.machines[node].data
    }

    pub(crate) fn has_applied(&self, node: usize, write: u64) -> bool {
        self.data(node).applied.contains(&write)
    }

    /// Whether the client was told that its write is stored.
    pub(crate) fn is_acknowledged(&self, write: u64) -> bool {
        self.world.facts.acknowledged.contains_key(&write)
    }

    pub(crate) fn serving(&self) -> Vec<usize> {
        self.world.serving().collect()
    }

    pub(crate) fn is_in_sync(&self, node: usize) -> bool {
        self.world.status(node) == Some(Status::InSync)
    }

    pub(crate) fn is_out_of_sync(&self, node: usize) -> bool {
        self.world.status(node) == Some(Status::OutOfSync)
    }

    pub(crate) fn finding(&self, node: usize) -> replication::Finding {
        self.world.proxy.group.report(self.world.log.id(node)).unwrap().out_of_sync.unwrap().finding
    }

    pub(crate) fn advice(&self, node: usize) -> String {
        let advice = self.world.proxy.group.advice(self.world.log.id(node), &self.world.log);
        let sentences: Vec<String> = advice.iter().map(Advice::with_api_calls).collect();
        sentences.join(". ")
    }

    pub(crate) fn is_cloning(&self, from: usize, to: usize) -> bool {
        self.world.log.clone.is_some_and(|(source, target, _)| source == from && target == to)
    }

    /// Whether the node gets the write again, although it may have applied it.
    pub(crate) fn is_in_doubt(&self, node: usize, write: u64) -> bool {
        let progress = self.progress(node, write);
        progress.evidence.in_doubt && progress.state == DeliveryState::Pending
    }

    pub(crate) fn is_dead_letter(&self, node: usize, write: u64) -> bool {
        self.progress(node, write).state == DeliveryState::Dead
    }

    pub(crate) fn has_restarted(&self) -> bool {
        self.world.proxy.starts > 1
    }

    pub(crate) fn is_at_work(&self, node: usize, write: u64) -> bool {
        self.world.log.queues[node].in_flight.contains(&write)
    }

    pub(crate) fn has_stored_probe(&self, write: u64) -> bool {
        self.world.log.stored(&IDS[A]).probes.iter().any(|probe| probe.sequence == write)
    }

    fn last_status(&self, node: usize, write: u64) -> u16 {
        match self.world.proxy.links[node].attempts.get(&write) {
            // A final response is not in the log while it waits for the primary's.
            Some(Phase::Answered(response)) => response.status,
            _ => self.progress(node, write).status,
        }
    }

    fn progress(&self, node: usize, write: u64) -> Progress {
        self.world.log.queues[node].writes[&write]
    }
}
