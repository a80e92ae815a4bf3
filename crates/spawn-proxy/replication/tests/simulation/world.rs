//! The clock, the machines, and the driver of the state machine.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::Ordering::SeqCst;
use std::time::Duration;

use common::node::NodeId;
use replication::{
    Decision, Effect, Event, Floor, Group, Ledger, Observation, Policy, Probe, ProbeKind, Role, Seen,
};
use smallvec::SmallVec;

use crate::chance::Chance;
use crate::checks::{Facts, Loss};
use crate::clients::Clients;
use crate::delivery::Phase;
use crate::faults::Weather;
use crate::log::{IDS, Listing, Log, Queue, index};
use crate::service::{ACTION, Data, Write};

type Action = Box<dyn FnOnce(&mut World)>;
/// Each active node, with the number of its renames.
type Observed = SmallVec<(usize, usize, Observation), 6>;

pub(crate) struct World {
    pub(crate) chance: Chance,
    pub(crate) now: Duration,
    pub(crate) agenda: BTreeMap<(Duration, u64), Action>,
    pub(crate) weather: Weather,
    pub(crate) policy: Policy,
    /// The service recognizes repeats, and the log does not sync its attempts.
    pub(crate) is_broadcast: bool,
    /// A client waits for most nodes.
    pub(crate) needs_quorum: bool,
    /// A 403 comes from the service, after it has used up an id. Otherwise it comes from a deploy. Nothing could tell
    /// the two apart if both met at one write.
    pub(crate) forbids_late: bool,
    /// Reads need a login, so the probes that the log has kept are of no use.
    pub(crate) needs_login: bool,
    pub(crate) machines: Vec<Machine>,
    /// By sequence, with when it was received.
    pub(crate) writes: BTreeMap<u64, (Write, Duration)>,
    pub(crate) log: Log,
    pub(crate) proxy: Proxy,
    pub(crate) facts: Facts,
    pub(crate) is_traced: bool,
}

#[derive(Debug, Clone, Default)]
pub(crate) struct Machine {
    pub(crate) data: Data,
    pub(crate) backup: Data,
    pub(crate) down_until: Duration,
    pub(crate) in_maintenance: bool,
    /// The status with which it refuses writes, and until when.
    pub(crate) refusal: (u16, Duration),
    pub(crate) loses_next_answer: bool,
    pub(crate) is_upgraded: bool,
    pub(crate) has_logged_out: bool,
    pub(crate) was_deployed: bool,
    pub(crate) loss: Loss,
    /// When it last lost data, and the last two times that it was probed.
    pub(crate) lost_at: Duration,
    pub(crate) probed_at: [Duration; 2],
}

/// All that a crash of the proxy loses.
#[derive(Default)]
pub(crate) struct Proxy {
    pub(crate) starts: u32,
    pub(crate) group: Group,
    pub(crate) floor: Floor,
    pub(crate) links: Vec<Link>,
    pub(crate) clients: Clients,
    /// The node whose turn it is, where nodes take turns at writes that must not be applied twice.
    pub(crate) baton: Option<usize>,
    /// The writes of whose result no client can know yet.
    pub(crate) unknown_results: BTreeSet<u64>,
    observed: Option<Observed>,
    wake_at: Duration,
    /// It crashes after so many more records, and leaves this log behind.
    pub(crate) records_left: Option<u32>,
    pub(crate) last_log: Option<Log>,
    /// If that crash is a power cut: the log at its last sync.
    pub(crate) synced_log: Option<Log>,
}

/// The proxy's side of one node.
#[derive(Default)]
pub(crate) struct Link {
    pub(crate) role: Arc<Role>,
    pub(crate) is_unhealthy: bool,
    /// By the sequence of their writes.
    pub(crate) attempts: BTreeMap<u64, Phase>,
    /// The writes that were told to wait, until the next [`Effect::Resume`].
    pub(crate) held: BTreeSet<u64>,
}

impl World {
    /// Empty nodes behind a proxy that has just started.
    pub(crate) fn new(
        nodes: usize,
        policy: Policy,
        weather: Weather,
        chance: Chance,
        is_traced: bool,
    ) -> Self {
        let mut world = Self {
            chance,
            now: Duration::from_secs(10_000),
            agenda: BTreeMap::new(),
            weather,
            is_broadcast: !policy.translates,
            needs_quorum: false,
            policy,
            forbids_late: false,
            needs_login: false,
            machines: vec![Machine::default(); nodes],
            writes: BTreeMap::new(),
            log: Log::default(),
            proxy: Proxy::default(),
            facts: Facts::default(),
            is_traced,
        };

        world.trace(format_args!("{nodes} nodes, {:?}", world.policy));
        world.start_proxy(Log { queues: vec![Queue::default(); nodes], ..Log::default() });
        world
    }

    /// Runs an action after a delay from this range, in milliseconds.
    pub(crate) fn after(&mut self, delay: Range<u64>, action: impl FnOnce(&mut Self) + 'static) {
        let delay = self.chance.delay(delay);
        self.agenda.insert((self.now + delay, self.chance.tie_breaker()), Box::new(action));
    }

    /// The same, unless the proxy crashes first.
    pub(crate) fn in_proxy_after(&mut self, delay: Range<u64>, action: impl FnOnce(&mut Self) + 'static) {
        let starts = self.proxy.starts;
        self.after(delay, move |world| {
            if world.proxy.starts == starts {
                action(world);
            }
        });
    }

    pub(crate) fn run_for(&mut self, seconds: u64) {
        let end = self.now + Duration::from_secs(seconds);
        while self.advance(end) {}
    }

    /// Runs the next action or timer. Returns false if none is due by `end`.
    pub(crate) fn advance(&mut self, end: Duration) -> bool {
        let next = self.agenda.keys().next().map_or(Duration::MAX, |(time, _)| *time);
        self.now = next.min(self.proxy.wake_at).min(end);
        if self.now == self.proxy.wake_at {
            self.proxy.wake_at = Duration::MAX;
            self.send(Event::Tick);
        } else if self.now == next {
            self.agenda.pop_first().unwrap().1(self);
        } else {
            return false;
        }

        self.react();
        true
    }

    /// Lets the proxy do all that it can without time passing.
    pub(crate) fn react(&mut self) {
        self.observe();
        while (0..self.machines.len()).any(|node| self.proxy.last_log.is_none() && self.deliver(node)) {
            self.observe();
        }
        if self.proxy.last_log.is_none() {
            self.finish_drains();
            self.observe();
        }

        match self.proxy.last_log.take() {
            Some(log) => self.start_proxy(log),
            None => self.serve_clients(),
        }
    }

    pub(crate) fn trace(&self, text: std::fmt::Arguments<'_>) {
        if self.is_traced {
            println!("{:.3} {text}", self.now.as_secs_f64());
        }
    }

    /// A crash loses the probes that were not stored yet.
    fn note_lost_probes(&mut self) {
        let stored: Vec<u64> = self.log.stored(&IDS[0]).probes.iter().map(|probe| probe.sequence).collect();
        let lost = self.writes.keys().filter(|sequence| !stored.contains(sequence));
        self.facts.unsampled.extend(lost);
    }

    pub(crate) fn start_proxy(&mut self, log: Log) {
        self.trace(format_args!("the proxy starts"));
        self.log = log;
        self.note_lost_probes();
        self.log.reopen();
        self.machines.iter_mut().for_each(|machine| machine.loss.note_restart_of_proxy());
        let links = self.machines.iter().map(|_| Link::default()).collect();
        self.proxy =
            Proxy { starts: self.proxy.starts + 1, links, wake_at: Duration::MAX, ..Proxy::default() };
        self.step(Event::Configured(self.policy.clone()));
        self.observe();
        (0..self.machines.len()).for_each(|node| self.check_health(node));
        self.in_proxy_after(0..1, Self::continue_clone);
    }

    pub(crate) fn is_down(&self, node: usize) -> bool {
        self.now < self.machines[node].down_until
    }

    pub(crate) fn check_health(&mut self, node: usize) {
        let (is_down, link) = (self.is_down(node), &mut self.proxy.links[node]);
        if !std::mem::replace(&mut link.is_unhealthy, is_down) && is_down {
            self.went_away(node);
        }
    }

    pub(crate) fn went_away(&mut self, node: usize) {
        self.proxy.links[node].role.went_away();
        self.machines[node].loss.note_absence();
    }

    pub(crate) fn is_usable(&self, node: usize) -> bool {
        self.log.is_active(node)
            && !self.proxy.links[node].is_unhealthy
            && !self.machines[node].in_maintenance
    }

    pub(crate) fn is_leaving(&self, node: usize) -> bool {
        matches!(self.log.queues[node].listing, Listing::Leaving { .. })
    }

    pub(crate) fn serving(&self) -> impl Iterator<Item = usize> {
        (0..self.machines.len())
            .filter(|node| self.is_usable(*node) && self.proxy.links[*node].role.is_trusted())
    }

    pub(crate) fn is_late(&self, sequence: u64) -> bool {
        self.writes.get(&sequence).is_some_and(|(_, received)| self.now > *received + Duration::from_secs(1))
    }

    /// It runs several times for each event, so it allocates only if something has changed.
    fn observe(&mut self) {
        let mut observed = Observed::new();
        for node in (0..self.machines.len()).filter(|node| self.log.is_active(*node)) {
            observed.push((node, self.log.queues[node].renames, self.observe_node(node)));
        }

        if self.proxy.observed.as_ref() != Some(&observed) {
            let named = |&(node, _, observation)| (self.log.id(node).clone(), observation);
            let nodes: Vec<_> = observed.iter().map(named).collect();
            let overdue_before = self.count_held_writes_that_may_go();
            self.step(Event::Nodes(&nodes));
            assert!(self.count_held_writes_that_may_go() <= overdue_before, "a delivery was not resumed");
            self.proxy.observed = Some(observed);
        }
    }

    fn observe_node(&self, node: usize) -> Observation {
        let link = &self.proxy.links[node];
        let applied_before = self.log.first_pending(node);
        if link.role.applied_before.load(SeqCst) != applied_before {
            link.role.applied_before.store(applied_before, SeqCst);
        }
        self.proxy.floor.advance(&link.role, |sequence| self.log.pending(node).all(|own| own != sequence));

        Observation {
            is_up: !link.is_unhealthy,
            in_maintenance: self.machines[node].in_maintenance,
            absences: link.role.absences(),
            is_draining: self.is_leaving(node),
            is_copied: self.log.clone.is_some_and(|(from, ..)| from == node),
            last: self.log.last_for(node),
            applied_before,
            is_behind: applied_before < self.log.tail() && self.is_late(applied_before),
            ..Observation::default()
        }
    }

    pub(crate) fn send(&mut self, event: Event<'_>) -> Option<Decision> {
        self.observe();
        self.trace(format_args!("{event:?}"));
        self.step(event)
    }

    fn step(&mut self, event: Event<'_>) -> Option<Decision> {
        let mut decision = None;
        for effect in self.proxy.group.step(self.now, event, &self.log) {
            self.trace(format_args!("    {effect:?}"));
            match effect {
                Effect::Evidence { node, sequence, evidence } => {
                    self.record().progress(index(&node), sequence).evidence = evidence
                }
                Effect::Record(node, record) => {
                    let queue = &mut self.record().queues[index(&node)];
                    queue.record = *record;
                    queue.arrival = None;
                    queue.first_missed = None;
                    if self.proxy.last_log.is_none() {
                        self.machines[index(&node)].loss.note_record();
                    }
                    self.in_proxy_after(0..3, Self::sync);
                }
                Effect::Sample(probes) => {
                    self.record().probes = serde_json::to_string(&probes).unwrap();
                    self.in_proxy_after(0..3, Self::sync);
                }
                Effect::RaiseFloor(sequence) => self.proxy.floor.raise(sequence),
                Effect::AddToFloor { sequence, lacking } => {
                    let roles = lacking.iter().map(|node| &self.proxy.links[index(node)].role);
                    self.proxy.floor.add(sequence, roles);
                }
                Effect::AddNodeToFloor { node, sequence } => {
                    self.proxy.floor.add_node(&self.proxy.links[index(&node)].role, sequence)
                }
                Effect::Publish(node, assignment) => {
                    self.check_access(index(&node), assignment.access);
                    self.proxy.links[index(&node)].role.set(assignment);
                }
                Effect::Probe { node, round, probes } => {
                    self.in_proxy_after(1..9, move |world| world.probe(node, round, &probes))
                }
                Effect::Heal { from, to } => {
                    self.in_proxy_after(0..1, move |world| world.begin_clone(index(&from), index(&to)))
                }
                Effect::Resume => self.proxy.links.iter_mut().for_each(|link| link.held.clear()),
                Effect::WakeAt(time) => self.proxy.wake_at = time,
                Effect::Reply(reply) => decision = Some(reply),
                Effect::Conflict | Effect::Doubt => {}
            }
        }
        self.proxy
            .floor
            .review(|role| self.serving().any(|node| Arc::ptr_eq(&self.proxy.links[node].role, role)));
        decision
    }

    /// The log, for one record. The proxy may crash just before it.
    pub(crate) fn record(&mut self) -> &mut Log {
        if self.proxy.records_left == Some(0) {
            self.crash();
        }
        self.proxy.records_left = self.proxy.records_left.and_then(|left| left.checked_sub(1));
        &mut self.log
    }

    /// The proxy ends here. What it does for the rest of this moment is lost.
    pub(crate) fn crash(&mut self) {
        let mut left = self.proxy.synced_log.take();
        left.iter_mut().filter(|_| self.is_broadcast).for_each(Log::doubt_all_pending);

        self.proxy.last_log.get_or_insert_with(|| left.unwrap_or_else(|| self.log.clone()));
    }

    /// Makes the log so far survive a power cut.
    pub(crate) fn sync(&mut self) {
        if let Some(synced) = &mut self.proxy.synced_log {
            synced.clone_from(&self.log);
        }
    }

    fn probe(&mut self, node: NodeId, round: u64, probes: &[Probe]) {
        let is_down = self.is_down(index(&node));
        let machine = &mut self.machines[index(&node)];
        machine.probed_at = [machine.probed_at[1], self.now];
        let ask = |probe: &Probe| {
            assert_ne!(probe.target, ACTION, "the proxy generated a request with an effect");
            let (status, body) = match machine.data.get(&probe.target, self.now) {
                _ if is_down => return None,
                _ if self.needs_login && probe.kind == ProbeKind::Made && probe.headers.is_empty() => {
                    (401, String::new())
                }
                _ if machine.has_logged_out && probe.target.starts_with("/private") => (401, String::new()),
                found => found.map_or((404, String::new()), |body| (200, body)),
            };
            Some(Seen { status, content: crc32c::crc32c(body.as_bytes()), ..Seen::default() })
        };
        let responses = probes.iter().map(ask).collect();
        self.in_proxy_after(1..9, move |world| {
            _ = world.send(Event::Probed { node: &node, round, responses })
        });
    }

    fn begin_clone(&mut self, from: usize, to: usize) {
        // Either may have left since the audit.
        if !self.log.is_active(from) || !self.log.queues[to].is_subscribed() {
            self.send(Event::Healed { has_failed: self.log.queues[to].is_inactive });
            return;
        }

        let renames = self.log.queues[to].renames;
        self.log.end_queue(to);
        self.log.queues[to] = Queue { is_inactive: true, renames, ..Queue::default() };
        self.facts.healing = Some((
            self.proxy.starts,
            self.machines[from].probed_at[0].max(self.now - Duration::from_secs(3)),
        ));
        self.log.clone = Some((from, to, self.log.tail()));
        self.sync();
        self.proxy.clients.forget(to);
        self.continue_clone();
    }

    /// The target stays inactive, and keeps its data.
    pub(crate) fn fail_clone(&mut self) {
        self.log.clone = None;
        self.sync();
        self.send(Event::Healed { has_failed: true });
    }

    fn continue_clone(&mut self) {
        self.in_proxy_after(100..900, |world| {
            let Some((from, to, since)) = world.log.clone else { return };
            let may_copy = world.proxy.group.may_copy(world.log.id(from), world.log.id(to));
            if may_copy.is_none()
                || world.log.first_pending(from) < since
                || !world.proxy.links[to].attempts.is_empty()
            {
                return world.continue_clone();
            }
            if may_copy == Some(false) {
                return world.fail_clone();
            }
            world.check_healing(from, to);
            world.log.queues[to].is_inactive = false;
            world.machines[to].data = world.machines[from].data.clone();
            world.machines[to].loss = Loss::Unseen;
            world.log.queues[to].record = world.log.queues[from].record.clone();
            (world.log.clone, world.proxy.links[to]) = (None, Link::default());
            world.sync();
            world.send(Event::Healed { has_failed: false });
        });
    }
}
