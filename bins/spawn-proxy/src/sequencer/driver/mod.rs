//! Drives the state machine of [`replication`]: gives it events and the time, and carries out its effects.

mod ledger;
pub mod probes;

use std::sync::atomic::Ordering::SeqCst;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use arc_swap::ArcSwap;
use common::node::NodeId;
use common::queue::Sequence;
use replication::{
    Decision, Delivery, Effect, Event, Floor, Group, Observation, Policy, Probe, Role, StatePage, Turn,
};
use smallvec::SmallVec;
use tokio::sync::{mpsc, watch};
use tokio::time::Instant;
use update_log::{DeliveryOutcome, UpdateLog, Write, WriteResponse};

use crate::config::{Mode, ReloadableConfig};
use crate::metrics::Metrics;
use crate::state::signals::Signals;
use crate::upstream::state::NodeState;
use crate::upstream::table::{NodeEntry, NodeTable};
use ledger::LogLedger;

/// Enough that concurrent writes seldom wait for each other.
const WRITE_LOCKS: usize = 64;

/// An effect that takes time. The state machine has few of each under way, which bounds their queue.
pub enum Job {
    /// See [`Effect::Probe`].
    Probe(Arc<NodeState>, u64, Vec<Probe>),
    /// See [`Effect::Heal`].
    Heal(NodeId, NodeId),
    /// See [`Effect::WakeAt`].
    WakeAt(Option<Instant>),
    /// Makes the records so far survive a power cut.
    Sync,
}

/// The state machine of one log.
pub struct Driver {
    /// The log, which keeps all that a restart needs.
    pub log: Arc<UpdateLog>,
    /// Changes when a delivery that was told to wait should ask again.
    pub resumed: watch::Sender<()>,
    config: Arc<ArcSwap<ReloadableConfig>>,
    is_only_proxy: bool,
    floor: Arc<Floor>,
    signals: Arc<Signals>,
    metrics: Metrics,
    jobs: mpsc::UnboundedSender<Job>,
    clock: Clock,
    state: Mutex<State>,
    /// See [`Self::lock_write`]. Writes share them by their sequence.
    write_locks: [Mutex<()>; WRITE_LOCKS],
}

/// The state machine's time, which counts from the Unix epoch and never goes back.
struct Clock {
    started: Instant,
    started_since_epoch: Duration,
}

impl Clock {
    fn start() -> Self {
        let started_since_epoch = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
        Self { started: Instant::now(), started_since_epoch }
    }

    fn now(&self) -> Duration {
        self.started_since_epoch + self.started.elapsed()
    }

    /// `None` for a time that never comes.
    fn instant(&self, time: Duration) -> Option<Instant> {
        self.started.checked_add(time - self.started_since_epoch)
    }
}

#[derive(Default)]
struct State {
    group: Group,
    /// The active nodes, best first.
    members: Vec<NodeEntry>,
    /// What the group was last told.
    observed: Vec<(NodeId, Observation)>,
    config: Option<Arc<ReloadableConfig>>,
    jobs: Option<mpsc::UnboundedReceiver<Job>>,
}

impl State {
    /// False also if a later node has taken its name.
    fn has(&self, node_state: &NodeState) -> bool {
        self.members.iter().any(|entry| std::ptr::eq(&*entry.node_state, node_state))
    }

    fn serves_clients(&self, role: &Arc<Role>) -> bool {
        self.members.iter().any(|entry| Arc::ptr_eq(&entry.node_state.role, role) && entry.serves_clients())
    }

    fn node(&self, id: &NodeId) -> &Arc<NodeState> {
        &self.members.iter().find(|entry| entry.node.id == *id).expect("effects name only members").node_state
    }
}

impl Driver {
    /// Without nodes: [`set_nodes`](Self::set_nodes) adds them.
    pub fn new(
        log: Arc<UpdateLog>,
        is_only_proxy: bool,
        config: Arc<ArcSwap<ReloadableConfig>>,
        floor: Arc<Floor>,
        signals: Arc<Signals>,
        metrics: Metrics,
    ) -> Self {
        let (jobs, receiver) = mpsc::unbounded_channel();
        let state = Mutex::new(State { jobs: Some(receiver), ..State::default() });
        let resumed = watch::Sender::new(());

        let write_locks = std::array::from_fn(|_| Mutex::default());
        Self {
            log,
            resumed,
            config,
            is_only_proxy,
            floor,
            signals,
            metrics,
            jobs,
            clock: Clock::start(),
            state,
            write_locks,
        }
    }

    /// The jobs, for the one task that runs them.
    pub fn take_jobs(&self) -> Option<mpsc::UnboundedReceiver<Job>> {
        self.lock().jobs.take()
    }

    /// Follows a new table of nodes. Call it before requests can see the table.
    pub fn set_nodes(&self, table: &NodeTable) {
        let mut state = self.refreshed();
        let by_priority = table.by_priority().iter().map(|at| &table.entries()[*at]);
        let members: Vec<_> = by_priority.filter(|entry| entry.node.active).cloned().collect();

        let before = std::mem::replace(&mut state.members, members);
        for gone in before.iter().filter(|entry| !state.has(&entry.node_state)) {
            self.floor.forget(&gone.node_state.role);
        }

        let unobserved = |entry: &NodeEntry| (entry.node.id.clone(), Observation::default());
        state.observed = state.members.iter().map(unobserved).collect();
        self.observe(&mut state, true);
    }

    /// Reports what has changed in the settings, or in the health or position of any node.
    pub fn refresh(&self) {
        drop(self.refreshed());
    }

    /// Reports an event.
    pub fn send(&self, event: Event<'_>) -> Option<Decision> {
        self.step(&mut self.refreshed(), event)
    }

    /// Reports an event of a node, unless that has left. `then` runs before the next event, which therefore sees
    /// what it records.
    pub fn send_from<T>(
        &self,
        node_state: &NodeState,
        event: Event<'_>,
        then: impl FnOnce(Option<Decision>) -> T,
    ) -> T {
        let mut state = self.refreshed();
        then(if state.has(node_state) { self.step(&mut state, event) } else { None })
    }

    /// Lets one node at a time decide whether its response to this write is the first, and report it.
    pub fn lock_write(&self, sequence: Sequence) -> MutexGuard<'_, ()> {
        let lock = &self.write_locks[sequence.0 as usize % WRITE_LOCKS];
        lock.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Makes a write a dead letter of a node.
    pub fn give_up(&self, node_state: &NodeState, write: &Arc<Write>, dead: DeliveryOutcome) {
        let event = Event::GaveUp(Delivery { node: &node_state.id, sequence: write.sequence.0 });
        self.send_from(node_state, event, |_| self.log.record_outcome(&node_state.id, write, dead));
    }

    /// Makes a write in doubt a dead letter of a node, if it is never to be sent again. Returns whether it has.
    pub fn withhold_repeat(&self, node_state: &NodeState, write: &Arc<Write>, dead: DeliveryOutcome) -> bool {
        let event = Event::RepeatWithheld(Delivery { node: &node_state.id, sequence: write.sequence.0 });

        self.send_from(node_state, event, |decision| {
            let gives_up = decision == Some(Decision::GiveUp);
            if gives_up {
                self.log.record_outcome(&node_state.id, write, dead);
            }
            gives_up
        })
    }

    /// Looks at the state, without changing it.
    pub fn inspect<T>(&self, look: impl FnOnce(&Group) -> T) -> T {
        look(&self.lock().group)
    }

    /// See [`Group::next_step`].
    pub fn next_step(&self, id: &NodeId) -> String {
        self.inspect(|group| group.next_step(id, &LogLedger(&self.log)))
    }

    /// See [`Group::advice`].
    pub fn advice(&self, id: &NodeId) -> Vec<replication::Advice> {
        self.inspect(|group| group.advice(id, &LogLedger(&self.log)))
    }

    /// See [`Group::turn`].
    pub fn turn(&self, delivery: Delivery<'_>) -> Turn {
        self.inspect(|group| group.turn(self.clock.now(), delivery, &LogLedger(&self.log)))
    }

    /// See [`Group::may_send`].
    pub fn may_send(&self, delivery: Delivery<'_>, is_repeatable: bool) -> bool {
        self.inspect(|group| group.may_send(self.clock.now(), delivery, is_repeatable, &LogLedger(&self.log)))
    }

    /// See [`Group::lacks_decided_write`].
    pub fn lacks_decided_write(&self, id: &NodeId) -> bool {
        self.inspect(|group| group.lacks_decided_write(id, &LogLedger(&self.log)))
    }

    /// See [`Group::is_accepted`].
    pub fn is_accepted(&self, sequence: Sequence) -> bool {
        self.inspect(|group| group.is_accepted(sequence.0, &LogLedger(&self.log)))
    }

    /// Rejects a write. The state machine takes out any node that may have applied it meanwhile.
    pub async fn reject(&self, sequence: Sequence, refusal: Arc<WriteResponse>) -> bool {
        let despite = self.lock().members.iter().map(|entry| entry.node.id.clone()).collect();
        if !self.log.reject_despite(sequence, refusal, despite).await {
            return false;
        }

        self.metrics.rejected.inc();
        self.send(Event::Rejected(sequence.0));
        true
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Locks the state for an event, which must not overtake the news of an absence on another thread.
    fn refreshed(&self) -> MutexGuard<'_, State> {
        let mut state = self.lock();

        let config = self.config.load();
        if state.config.as_ref().is_none_or(|known| !Arc::ptr_eq(known, &config)) {
            state.config = Some(config.clone());
            self.step(&mut state, Event::Configured(policy(&config, self.is_only_proxy)));
        }

        self.observe(&mut state, false);
        state
    }

    /// Tells the group of the nodes if any has changed, or if they `are_new_members`.
    fn observe(&self, state: &mut State, are_new_members: bool) {
        let max_lag = self.config.load().max_lag;
        let mut observed = std::mem::take(&mut state.observed);

        let mut has_changed = are_new_members;
        for ((_, known), entry) in observed.iter_mut().zip(&state.members) {
            let current = observation(entry, max_lag);
            has_changed |= *known != current;
            *known = current;
        }

        if has_changed {
            self.step(state, Event::Nodes(&observed));
        }
        state.observed = observed;
    }

    fn step(&self, state: &mut State, event: Event<'_>) -> Option<Decision> {
        let effects = state.group.step(self.clock.now(), event, &LogLedger(&self.log));

        // Jobs begin only when all other effects of the step are carried out.
        let mut jobs = SmallVec::<Job, 1>::new();
        let mut decision = None;
        for effect in effects {
            match effect {
                Effect::Reply(reply) => decision = Some(reply),
                effect => jobs.extend(self.carry_out(state, effect)),
            }
        }
        for job in jobs {
            // There is no receiver once the workers have stopped.
            let _ = self.jobs.send(job);
        }

        self.floor.review(|role| state.serves_clients(role));
        self.signals.progressed();
        decision
    }

    /// Returns the part of the effect that takes time, if it has one.
    fn carry_out(&self, state: &State, effect: Effect) -> Option<Job> {
        let ledger = LogLedger(&self.log);
        match effect {
            Effect::Record(node, record) => {
                ledger.set_record(&node, &record);
                return Some(Job::Sync);
            }
            Effect::Sample(probes) => {
                state.members.iter().for_each(|entry| ledger.set_probes(&entry.node.id, &probes));
                return Some(Job::Sync);
            }
            Effect::Probe { node, round, probes } => {
                return Some(Job::Probe(state.node(&node).clone(), round, probes));
            }
            Effect::Heal { from, to } => return Some(Job::Heal(from, to)),
            Effect::WakeAt(time) => return Some(Job::WakeAt(self.clock.instant(time))),

            Effect::Evidence { node, sequence, evidence } => {
                self.log.set_evidence(&node, Sequence(sequence), evidence);
            }
            Effect::RaiseFloor(sequence) => self.floor.raise(sequence),
            Effect::AddToFloor { sequence, lacking } => {
                self.floor.add(sequence, lacking.iter().map(|id| &state.node(id).role));
            }
            Effect::AddNodeToFloor { node, sequence } => {
                self.floor.add_node(&state.node(&node).role, sequence)
            }
            Effect::Publish(node, assignment) => {
                state.node(&node).role.set(assignment);
                self.signals.nodes_changed();
            }
            Effect::Conflict => _ = self.metrics.conflicts.inc(),
            Effect::Doubt => _ = self.metrics.doubts.inc(),
            Effect::Resume => self.resumed.send_replace(()),
            Effect::Reply(_) => {}
        }
        None
    }
}

fn observation(entry: &NodeEntry, max_lag: Duration) -> Observation {
    let NodeEntry { node, node_state, draining } = entry;
    let copied_at = node_state.copied_at.load(SeqCst);

    Observation {
        is_up: node_state.is_usable() && !node_state.is_parked(),
        in_maintenance: node.maintenance,
        absences: node_state.role.absences(),
        is_draining: *draining,
        is_copied: copied_at != u64::MAX,
        last: node_state.last().min(copied_at),
        applied_before: node_state.applied_before(),
        is_behind: node_state.lag() > max_lag,
        has_dead_letters: node_state.has_dead_letters(),
        is_wrapped: node_state.wrapper.is_trusted(),
    }
}

fn policy(config: &ReloadableConfig, is_only_proxy: bool) -> Policy {
    Policy {
        is_only_proxy,
        trusts_new_nodes: config.trusts_new_nodes,
        translates: config.mode == Mode::Primary,
        is_one_order: config.writes.ordering_rules.is_one_order(),
        takes_out: config.takes_out,
        fails_writes: config.writes.unanimous_answer,
        rejecting_statuses: config.writes.rejecting_statuses.clone(),
        heals: config.clone.heals,
        write_timeout: config.writes.timeout,
        grace: config.timeout / 2,
        state_page: probes::state_page(&config.health)
            .map(|probe| StatePage { probe, interval: config.health.interval }),
    }
}
