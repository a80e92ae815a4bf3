//! Drives the state machine of [`replication`]: gives it events and the time, and carries out its effects.

mod ledger;
pub mod probes;
pub mod signals;

use std::sync::atomic::Ordering::SeqCst;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use arc_swap::ArcSwap;
use common::node::NodeId;
use common::queue::Sequence;
use replication::{
    Decision, Delivery, Effect, Event, Floor, Group, Observation, Policy, Probe, StatePage, Turn,
};
use smallvec::SmallVec;
use tokio::sync::{mpsc, watch};
use tokio::time::Instant;
use update_log::{DeliveryOutcome, FileLog, Write, WriteResponse};

use crate::config::{Ack, Mode, ReloadableConfig};
use crate::metrics::Metrics;
use crate::upstream::state::NodeState;
use crate::upstream::table::{NodeEntry, NodeTable};
use ledger::LogLedger;
use signals::Signals;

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
    pub log: Arc<FileLog>,
    /// Changes when a delivery that was told to wait should ask again.
    pub resumed: watch::Sender<()>,
    config: Arc<ArcSwap<ReloadableConfig>>,
    floor: Arc<Floor>,
    signals: Arc<Signals>,
    metrics: Metrics,
    jobs: mpsc::UnboundedSender<Job>,
    /// One moment on the monotonic clock, and since the Unix epoch.
    epoch: (Instant, Duration),
    state: Mutex<State>,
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

    fn node(&self, id: &NodeId) -> &Arc<NodeState> {
        &self.members.iter().find(|entry| entry.node.id == *id).expect("effects name only members").node_state
    }
}

impl Driver {
    /// Without nodes: [`set_nodes`](Self::set_nodes) adds them.
    pub fn new(
        log: Arc<FileLog>,
        config: Arc<ArcSwap<ReloadableConfig>>,
        floor: Arc<Floor>,
        signals: Arc<Signals>,
        metrics: Metrics,
    ) -> Self {
        let (jobs, receiver) = mpsc::unbounded_channel();
        let epoch = (Instant::now(), SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default());
        let state = Mutex::new(State { jobs: Some(receiver), ..State::default() });
        Self { log, resumed: watch::Sender::new(()), config, floor, signals, metrics, jobs, epoch, state }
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
        for new in members.iter().filter(|entry| !state.has(&entry.node_state)) {
            new.node_state.dictionary.load(&self.log.notes(&new.node.id));
        }
        for old in
            std::mem::replace(&mut state.members, members).iter().filter(|old| !state.has(&old.node_state))
        {
            self.floor.forget(&old.node_state.role);
        }
        state.observed =
            state.members.iter().map(|entry| (entry.node.id.clone(), Observation::default())).collect();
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

    /// Makes a write a dead letter of a node.
    pub fn give_up(&self, node_state: &NodeState, write: &Arc<Write>, dead: DeliveryOutcome) {
        let event = Event::GaveUp(Delivery { node: &node_state.id, sequence: write.sequence.0 });
        self.send_from(node_state, event, |_| self.log.record_outcome(&node_state.id, write, dead));
    }

    /// Looks at the state, without changing it.
    pub fn inspect<T>(&self, look: impl FnOnce(&Group) -> T) -> T {
        look(&self.lock().group)
    }

    /// See [`Group::next_step`].
    pub fn next_step(&self, id: &NodeId) -> String {
        self.inspect(|group| group.next_step(id, &LogLedger(&self.log)))
    }

    /// See [`Group::next_step_for_inactive`].
    pub fn next_step_for_inactive(&self, id: &NodeId) -> String {
        self.inspect(|group| group.next_step_for_inactive(id, &LogLedger(&self.log)))
    }

    /// See [`Group::turn`].
    pub fn turn(&self, delivery: Delivery<'_>) -> Turn {
        self.inspect(|group| group.turn(self.now(), delivery, &LogLedger(&self.log)))
    }

    /// See [`Group::may_send`].
    pub fn may_send(&self, delivery: Delivery<'_>) -> bool {
        self.inspect(|group| group.may_send(self.now(), delivery, &LogLedger(&self.log)))
    }

    /// Rejects a write. With `overrules` also if a node may yet apply it, which is then in doubt.
    pub async fn reject(&self, sequence: Sequence, refusal: Arc<WriteResponse>, overrules: bool) -> bool {
        let members = self.lock().members.clone();
        let despite = members.iter().filter(|_| overrules).map(|entry| entry.node.id.clone()).collect();
        let is_rejected = self.log.reject_despite(sequence, refusal, despite).await;
        if is_rejected {
            self.metrics.rejected.inc();
            self.send(Event::Rejected(sequence.0));
            // Their deliverers may be in a long back-off.
            if overrules && self.config.load().mode == Mode::Broadcast {
                members.iter().for_each(|entry| entry.node_state.refresh());
            }
        }
        is_rejected
    }

    fn now(&self) -> Duration {
        self.epoch.1 + self.epoch.0.elapsed()
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Locks the state for an event, which must not overtake the news of an absence on another thread.
    fn refreshed(&self) -> MutexGuard<'_, State> {
        let (mut state, config) = (self.lock(), self.config.load());
        if state.config.as_ref().is_none_or(|known| !Arc::ptr_eq(known, &config)) {
            state.config = Some(config.clone());
            self.step(&mut state, Event::Configured(policy(&config)));
        }
        self.observe(&mut state, false);
        state
    }

    fn observe(&self, state: &mut State, mut has_changed: bool) {
        let (mut observed, max_lag) = (std::mem::take(&mut state.observed), self.config.load().max_lag);
        for ((_, known), NodeEntry { node, node_state, draining }) in observed.iter_mut().zip(&state.members)
        {
            let copied_at = node_state.copied_at.load(SeqCst);
            let now = Observation {
                is_up: node_state.is_usable() && !node_state.is_parked(),
                in_maintenance: node.maintenance,
                absences: node_state.role.absences(),
                is_draining: *draining,
                is_copied: copied_at != u64::MAX,
                last: node_state.last().min(copied_at),
                applied_before: node_state.applied_before(),
                is_behind: node_state.lag() > max_lag,
                has_dead_letters: node_state.has_dead_letters(),
            };
            has_changed |= std::mem::replace(known, now) != now;
        }
        if has_changed {
            self.step(state, Event::Nodes(&observed));
        }
        state.observed = observed;
    }

    fn step(&self, state: &mut State, event: Event<'_>) -> Option<Decision> {
        let (ledger, mut jobs, mut decision) = (LogLedger(&self.log), SmallVec::<[Job; 1]>::new(), None);
        for effect in state.group.step(self.now(), event, &ledger) {
            match effect {
                Effect::Evidence { node, sequence, evidence } => {
                    self.log.set_evidence(&node, Sequence(sequence), evidence)
                }
                Effect::Record(node, record) => {
                    ledger.set_record(&node, &record);
                    jobs.push(Job::Sync);
                }
                Effect::Sample(probes) => {
                    state.members.iter().for_each(|entry| ledger.set_probes(&entry.node.id, &probes));
                    jobs.push(Job::Sync);
                }
                Effect::RaiseFloor(sequence) => self.floor.raise(sequence),
                Effect::AddToFloor { sequence, lacking } => {
                    self.floor.add(sequence, lacking.iter().map(|id| &state.node(id).role))
                }
                Effect::AddNodeToFloor { node, sequence } => self.floor.add_node(&state.node(&node).role, sequence),
                Effect::Publish(node, assignment) => {
                    state.node(&node).role.set(assignment);
                    self.signals.nodes_changed();
                }
                Effect::Probe { node, round, probes } => {
                    jobs.push(Job::Probe(state.node(&node).clone(), round, probes))
                }
                Effect::Heal { from, to } => jobs.push(Job::Heal(from, to)),
                Effect::WakeAt(time) => jobs.push(Job::WakeAt(self.epoch.0.checked_add(time - self.epoch.1))),
                Effect::Conflict => drop(self.metrics.conflicts.inc()),
                Effect::Doubt => drop(self.metrics.doubts.inc()),
                Effect::Resume => self.resumed.send_replace(()),
                Effect::Reply(reply) => decision = Some(reply),
            }
        }
        // There is no receiver once the workers have stopped.
        jobs.into_iter().for_each(|job| drop(self.jobs.send(job)));
        self.floor.review(|role| {
            state
                .members
                .iter()
                .any(|entry| Arc::ptr_eq(&entry.node_state.role, role) && entry.serves_clients())
        });
        self.signals.progressed();
        decision
    }
}

fn policy(config: &ReloadableConfig) -> Policy {
    Policy {
        has_primary: config.mode == Mode::Primary,
        is_one_order: config.writes.ordering_rules.is_one_order(),
        first_answers: matches!(config.writes.ack, Ack::First | Ack::Queued),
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
