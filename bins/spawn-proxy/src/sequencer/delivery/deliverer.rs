//! The task that delivers the log to one node and keeps it caught up.

mod attempts;

use std::collections::BTreeSet;
use std::future::Future;
use std::pin::Pin;
use std::rc::Rc;
use std::sync::Arc;
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use common::queue::Sequence;
use futures_util::stream::FuturesUnordered;
use futures_util::{FutureExt, StreamExt};
use rand::SeedableRng;
use rand::rngs::SmallRng;
use tokio::sync::{mpsc, watch};
use update_log::{DeliveryState, PendingWrite, Unanswered, Write};

use super::attempt::AttemptResult;
use super::dead_letters::DeadLetterIndex;
use super::lockstep::Lockstep;
use super::schedule::Schedule;
use super::window::{Window, WindowEntry};
use crate::config::ordering::OrderingRules;
use crate::sequencer::Sequencer;
use crate::state::worker::Worker;
use crate::upstream::state::{CheckResult, NodeState};

/// Maximum number of writes read ahead from the log, per node.
const WINDOW: usize = 1024;
/// The read-ahead limit while write ordering allows only a few deliveries at a time.
const MAX_READ_WHEN_ORDERED: usize = 64;
/// Pause after the log could not be read.
const READ_RETRY_DELAY: Duration = Duration::from_secs(1);

/// The desired mode of a node's deliverer.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum DeliveryMode {
    /// Deliver writes.
    Run,
    /// Finish the attempts in flight and send nothing more.
    Pause,
    /// Finish the attempts in flight, then end.
    Stop,
    /// Drop the attempts in flight and end.
    Abandon,
}

/// A job that runs while no attempt to the node is in flight. The queue is read again afterwards.
pub type IdleJob = Pin<Box<dyn Future<Output = ()> + Send>>;

type Attempts = FuturesUnordered<Pin<Box<dyn Future<Output = AttemptResult>>>>;

/// How the window relates to the node's queue in the log. `since` is the time from which writes may have been
/// waiting unsent.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum State {
    /// The window is the beginning of the queue.
    Flowing,
    /// The window has only the attempts in flight, and must be read again before anything is sent.
    Paused { since: Instant },
    /// The node is the source of a clone, and has every write that it may get before the clone ends.
    Held { since: Instant },
}

impl State {
    fn waiting_since(self) -> Option<Instant> {
        match self {
            Self::Flowing => None,
            Self::Paused { since } | Self::Held { since } => Some(since),
        }
    }
}

/// Delivers to one node until it is stopped.
pub struct Deliverer {
    worker: Rc<Worker>,
    sequencer: Arc<Sequencer>,
    node_state: Arc<NodeState>,
    mode: watch::Receiver<DeliveryMode>,
    jobs: mpsc::Receiver<IdleJob>,
    /// The next job. It waits until no attempt is in flight.
    job: Option<IdleJob>,
    /// Dead letters that a later write may overtake.
    dead_letters: DeadLetterIndex,
    /// Retried dead letters in the window. They do not make the node count as behind.
    retried: BTreeSet<Sequence>,
    tail: watch::Receiver<Sequence>,
    checks: watch::Receiver<CheckResult>,
    resumed: watch::Receiver<()>,
    /// Whether a write is due, but has to wait for other nodes.
    is_held: bool,
    /// Whether results of attempts are only in memory.
    has_records: bool,
    lockstep: Rc<Lockstep>,
    schedule: Schedule,
    window: Window,
    attempts: Attempts,
    read_from: Sequence,
    rng: SmallRng,
    epoch: Instant,
    state: State,
    ordering_rules: Arc<OrderingRules>,
    generation: u64,
}

impl Deliverer {
    /// A deliverer for a node that has a queue in the log.
    pub fn new(
        worker: Rc<Worker>,
        sequencer: Arc<Sequencer>,
        node_state: Arc<NodeState>,
        mode: watch::Receiver<DeliveryMode>,
        jobs: mpsc::Receiver<IdleJob>,
    ) -> Self {
        let config = worker.shared.config.load_full();

        Self {
            mode,
            jobs,
            job: None,
            dead_letters: DeadLetterIndex::default(),
            retried: BTreeSet::new(),
            tail: sequencer.log.tail(),
            checks: node_state.checks(),
            resumed: sequencer.driver.resumed.subscribe(),
            is_held: false,
            has_records: false,
            lockstep: Rc::default(),
            schedule: Schedule::new(config.writes.delivery),
            window: Window::default(),
            attempts: FuturesUnordered::new(),
            read_from: Sequence::FIRST,
            rng: SmallRng::from_rng(&mut rand::rng()),
            epoch: Instant::now(),
            // The window has to be read from the log first, as after a pause.
            state: State::Paused { since: Instant::now() },
            ordering_rules: config.writes.ordering_rules.clone(),
            generation: node_state.generation(),
            worker,
            sequencer,
            node_state,
        }
    }

    /// Runs until the mode is [`DeliveryMode::Stop`] and no attempt is in flight, or
    /// [`DeliveryMode::Abandon`].
    pub async fn run(mut self) {
        loop {
            let mode = *self.mode.borrow_and_update();
            self.follow_config();
            self.run_job(mode).await;

            let is_log_readable = match mode {
                DeliveryMode::Run => self.load().await,
                DeliveryMode::Pause | DeliveryMode::Stop => {
                    self.pause();
                    true
                }
                DeliveryMode::Abandon => return,
            };
            if mode == DeliveryMode::Stop && self.attempts.is_empty() {
                return self.write_records();
            }

            self.is_held = false;
            let may_send = mode == DeliveryMode::Run && self.job.is_none();
            let mut wake = if may_send { self.send_due() } else { None };
            if !is_log_readable {
                wake = Some(wake.unwrap_or(READ_RETRY_DELAY).min(READ_RETRY_DELAY));
            }

            self.publish(mode);
            self.write_records();
            self.wait(wake).await;
        }
    }

    /// Handles all finished attempts together, so that the log is read only once after them. Returns whether
    /// there were any.
    fn take_finished(&mut self) -> bool {
        let before = self.attempts.len();
        while let Some(Some(finished)) = self.attempts.next().now_or_never() {
            self.finished(finished);
        }
        self.attempts.len() < before
    }

    async fn wait(&mut self, wake: Option<Duration>) {
        if self.take_finished() {
            return;
        }

        tokio::select! {
            biased;
            Some(finished) = self.attempts.next(), if !self.attempts.is_empty() => {
                self.finished(finished);
                self.take_finished();
            }
            Ok(()) = self.mode.changed() => {}
            Some(job) = self.jobs.recv(), if self.job.is_none() => self.job = Some(job),
            _ = self.tail.changed(), if !self.has_enough() => {}
            Ok(()) = self.resumed.changed(), if self.is_held => {}
            _ = self.checks.changed() => self.apply_health_check(),
            () = tokio::time::sleep(wake.unwrap_or_default()), if wake.is_some() => {}
        }
    }

    /// Applies a reloaded configuration. If the ordering or the queue has changed, the window is read again.
    fn follow_config(&mut self) {
        let config = self.worker.shared.config.load();
        self.schedule.set_policy(config.writes.delivery);

        let generation = self.node_state.generation();
        if config.writes.ordering_rules != self.ordering_rules || generation != self.generation {
            self.ordering_rules = config.writes.ordering_rules.clone();
            self.generation = generation;
            self.pause();
        }
    }

    /// Runs the waiting job once no attempt is in flight.
    async fn run_job(&mut self, mode: DeliveryMode) {
        let Some(job) = self.job.take() else { return };
        self.pause();
        if !self.attempts.is_empty() {
            self.job = Some(job);
            return;
        }

        job.await;
        self.notice_rewind(mode);
    }

    /// A job may have made older writes pending again. The node then counts as behind until the window is read again.
    /// A node in maintenance stays behind until its maintenance ends.
    fn notice_rewind(&mut self, mode: DeliveryMode) {
        let tail = *self.tail.borrow();
        let queue = self.sequencer.log.queue(&self.node_state.id);
        let first_pending = queue.map_or(tail, |queue| queue.cursor.low());
        if first_pending >= tail {
            return;
        }

        let behind = self.behind_since(Duration::ZERO);
        let since = self.state.waiting_since().map_or(behind, |since| since.min(behind));
        self.read_from = first_pending;
        self.state = State::Paused { since };
        self.publish(mode);
    }

    fn now(&self) -> Duration {
        self.epoch.elapsed()
    }

    /// Fills the window from the log; false if the log could not be read.
    async fn load(&mut self) -> bool {
        if let State::Held { .. } = self.state {
            if self.held_from() == Some(self.read_from) {
                return true;
            }
            self.pause();
        }

        match self.state.waiting_since() {
            None => self.read_ahead(None).await,
            Some(_) if !self.attempts.is_empty() => true,
            Some(paused_since) => self.reload(paused_since).await,
        }
    }

    /// Pending writes may have been discarded or rejected during the pause, so all of them are read again.
    async fn reload(&mut self, paused_since: Instant) -> bool {
        let Some(no_longer_listed) = self.load_dead_letters().await else { return false };
        self.restart_window();
        let is_log_readable = self.read_ahead(Some(paused_since)).await;

        // The log does not list a dead letter while it is retried, and only the window shows which those are. A node
        // that seemed to have none for a moment would count as repaired.
        for sequence in no_longer_listed.difference(&self.retried) {
            self.node_state.remove_missing(sequence.0);
        }
        is_log_readable
    }

    fn restart_window(&mut self) {
        self.state = State::Flowing;
        self.schedule = Schedule::new(self.worker.shared.config.load().writes.delivery);
        self.window = Window::default();
        self.retried.clear();
        self.read_from = Sequence::FIRST;
    }

    /// Reads pending writes while the window has use for more; false if the log could not be read.
    async fn read_ahead(&mut self, paused_since: Option<Instant>) -> bool {
        while !self.has_enough() && self.has_capacity() && self.end() > self.read_from {
            let end = self.end();
            let capacity = WINDOW - self.schedule.len();
            let log = &self.sequencer.log;
            let mut pending = match log.read(&self.node_state.id, self.read_from, capacity).await {
                Ok(pending) => pending,
                Err(error) => {
                    tracing::error!(node = %self.node_state.id, %error, "cannot read the update log, retrying");
                    return false;
                }
            };

            pending.retain(|pending| pending.write.sequence < end);
            if pending.is_empty() {
                self.reach_end(end, paused_since);
                break;
            }

            // The limit must not depend on where a batch ends. A new primary may have to finish a write first that has
            // overtaken others at its predecessor, so that write must fit into its window too.
            for pending in pending {
                if !self.window.has_capacity() {
                    break;
                }
                self.insert(pending);
            }
        }
        true
    }

    /// The log has no more writes for the node before `end`, or holds them back for a clone.
    fn reach_end(&mut self, end: Sequence, paused_since: Option<Instant>) {
        let held_from = self.held_from();
        self.read_from = held_from.unwrap_or(end);

        if held_from.is_some() && self.first().is_none() {
            // The rest counts as pending. Retried dead letters are still sent.
            self.state = State::Held { since: paused_since.unwrap_or_else(Instant::now) };
        }
    }

    /// The first write that the node must not get yet, because it is the source of a clone.
    fn held_from(&self) -> Option<Sequence> {
        self.sequencer.log.held_from(&self.node_state.id)
    }

    /// The end of the range to deliver. Writes from here on are not in the log yet, or are not for this node
    /// because it is leaving.
    fn end(&mut self) -> Sequence {
        (*self.tail.borrow_and_update()).min(Sequence(self.node_state.last().saturating_add(1)))
    }

    /// Reads and publishes the dead letters of the node. Returns those that were published before and that the log no
    /// longer lists, or `None` if it could not be read.
    async fn load_dead_letters(&mut self) -> Option<BTreeSet<Sequence>> {
        let letters = match self.sequencer.log.dead_letters(Some(&self.node_state.id)).await {
            Ok(letters) => letters,
            Err(error) => {
                tracing::error!(node = %self.node_state.id, %error, "cannot read the dead letters, retrying");
                return None;
            }
        };

        let published = self.node_state.newest_missing(usize::MAX);
        let mut no_longer_listed: BTreeSet<Sequence> = published.into_iter().map(Sequence).collect();
        for letter in &letters {
            self.node_state.add_missing(letter.sequence.0);
            no_longer_listed.remove(&letter.sequence);
        }

        self.dead_letters = DeadLetterIndex::default();
        for letter in letters.iter().filter(|letter| letter.overtaken.is_none()) {
            let key = self.ordering_rules.key_of(&letter.target, Unanswered::NONE);
            self.dead_letters.insert(key, letter.sequence);
        }
        Some(no_longer_listed)
    }

    fn insert(&mut self, PendingWrite { write, progress }: PendingWrite) {
        let sequence = write.sequence;
        if progress.state == DeliveryState::Dead {
            self.retried.insert(sequence);
            self.node_state.add_missing(sequence.0);
        }

        let key = self.ordering_rules.key(&write);
        self.schedule.insert(sequence, key, progress.attempts, progress.failures, self.now());

        let received = self.received(&write);
        self.window.insert(WindowEntry {
            write,
            received,
            last_status: progress.status,
            last_error: String::new(),
        });
        self.read_from = sequence.next();
    }

    /// When a write was received. For a write from before the last start this uses the wall clock, which is
    /// not trusted to show that the node is caught up.
    fn received(&self, write: &Write) -> Instant {
        write.appended.unwrap_or_else(|| {
            let wall = UNIX_EPOCH + Duration::from_millis(write.received_ms);
            self.behind_since(SystemTime::now().duration_since(wall).unwrap_or_default())
        })
    }

    /// The instant `age` ago, or earlier if needed to make a node with a pending write from then count as
    /// behind, so that it gets no reads while another node is caught up.
    fn behind_since(&self, age: Duration) -> Instant {
        let max_lag = self.worker.shared.config.load().max_lag;
        Instant::now().checked_sub(age.max(max_lag + Duration::from_secs(1))).unwrap_or(self.epoch)
    }

    /// Whether more writes would only wait for those already read.
    fn has_enough(&self) -> bool {
        self.schedule.len() >= MAX_READ_WHEN_ORDERED && self.schedule.is_limited_by_order()
    }

    fn has_capacity(&self) -> bool {
        self.schedule.len() < WINDOW && self.window.has_capacity()
    }

    fn take_out(&mut self, sequence: Sequence) -> Option<WindowEntry> {
        if self.retried.remove(&sequence) {
            self.node_state.remove_missing(sequence.0);
        }
        self.window.remove(sequence)
    }

    fn oldest(&self) -> Option<Instant> {
        self.window.get(self.first()?).map(|entry| entry.received)
    }

    /// The first pending write, not counting retried dead letters.
    fn first(&self) -> Option<Sequence> {
        if self.retried.is_empty() {
            return self.schedule.first();
        }
        self.schedule.unfinished().find(|sequence| !self.retried.contains(sequence))
    }

    /// Drops the window except for attempts in flight. The log still has the rest.
    fn pause(&mut self) {
        let since = match self.state {
            State::Paused { .. } => return,
            State::Held { since } => since,
            State::Flowing => self.oldest().unwrap_or_else(Instant::now),
        };

        self.state = State::Paused { since };
        self.read_from = self.first().unwrap_or(self.read_from);

        let kept = self.schedule.forget_waiting();
        self.window.retain(&kept);
    }

    /// Tells reads, the state machine and the API how far the node has come.
    fn publish(&self, mode: DeliveryMode) {
        let sequencer = &self.sequencer;
        let oldest = self.oldest_waiting(mode);
        let applied_before = self.first().unwrap_or(self.read_from);
        self.node_state.set_position(oldest, applied_before.0);

        let is_finished =
            |sequence| sequence < self.read_from.0 && self.schedule.key(Sequence(sequence)).is_none();
        sequencer.shared.floor.advance(&self.node_state.role, is_finished);
        sequencer.shared.signals.progressed();
        sequencer.driver.refresh();

        let has_pending = !self.schedule.is_empty();
        self.node_state.set_limited_by_order(self.schedule.is_limited_by_order());
        self.node_state
            .set_waiting(has_pending && (!self.node_state.is_usable() || self.schedule.is_probing()));
    }

    /// The time from which the node's lag is measured; `None` if no write waits for it.
    fn oldest_waiting(&self, mode: DeliveryMode) -> Option<Instant> {
        let Some(since) = self.state.waiting_since() else { return self.oldest() };

        // A node that is being removed does not count as behind; one that another proxy takes over may be behind.
        let may_be_behind = mode != DeliveryMode::Stop || self.sequencer.term.is_some();
        (may_be_behind && *self.tail.borrow() > self.read_from).then_some(since)
    }
}
