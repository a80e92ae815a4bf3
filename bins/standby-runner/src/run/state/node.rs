//! What the tasks of a runner share: the state machine, and the plan that it makes for them.

use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;

use daemon::drain::Drain;
use gone::clock;
use parking_lot::Mutex;
use prometheus_client::metrics::counter::Counter;
use runner::health::HealthConfig;
use service_needs::{Coverage, Declared};
use standby::{Accepted, Amendments, Gate, Id, Keeps, LinkId, Machine, Plan, Record};
use tokio::sync::{Notify, mpsc, watch};

use super::backups::BackupReports;
use super::board::{Board, Told};
use super::recent_clients::RecentClients;
use super::rechecks::Rechecks;
use super::starts::StartLog;
use super::term::{Service, Term};
use super::traffic::Traffic;
use crate::config::{Config, RunConfig, Tuning};
use crate::copy::LocalCopy;
use crate::layout::Layout;
use crate::peer::{Keys, within};
use crate::protocol::{Setup, Stop};
use crate::run::host::installation::Installation;

const MOST_PENDING_USES: usize = 10_000;

/// What a problem is about that one task meets, and another may see end. Each has at most one at a time. A problem
/// that a single task finds and ends goes on the [`Board`].
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Topic {
    Store,
    Lease,
    Disk,
    Service,
    Primary,
    Ports,
    /// The service cannot write, because standbys are full.
    Room,
    Refill,
    Damage,
}

#[derive(Default)]
pub(crate) struct Counters {
    pub(crate) terms: Counter,
    pub(crate) service_failures: Counter,
    pub(crate) refills: Counter,
    pub(crate) differences: Counter,
    pub(crate) connections: Counter,
    pub(crate) timeouts: Counter,
}

/// What a runner has started with.
pub(crate) struct Startup {
    /// This machine's own settings.
    pub(crate) own: RunConfig,
    /// Those that its state directory remembered.
    pub(crate) accepted: Accepted,
    /// Why it runs without their ports and units.
    pub(crate) failure: Option<String>,
}

pub(crate) struct Node {
    pub(crate) config: Config,
    /// With the ports and units that `protect` had added when the runner started.
    pub(crate) run: RunConfig,
    pub(crate) startup: Startup,
    pub(super) accepted: Mutex<Accepted>,
    pub(crate) installation: Installation,
    pub(crate) health: watch::Sender<HealthConfig>,
    pub(crate) tuning: watch::Sender<Tuning>,
    pub(crate) declared: watch::Sender<Declared>,
    /// The limit that the runner was started with, for the service.
    pub(crate) open_files: Option<u64>,
    pub(crate) keys: Keys,
    pub(crate) copy: LocalCopy,
    machine: Mutex<Machine>,
    plan: watch::Sender<Plan>,
    stepped: Notify,
    /// Asks for the record to be read now.
    pub(crate) reread: Notify,
    /// Ends the connection to the primary, if there is one.
    pub(crate) stop_following: Notify,
    /// The copy was searched for foreign changes, or has followed a primary since the start.
    pub(crate) is_vetted: watch::Sender<bool>,
    pub(crate) term: watch::Sender<Option<Arc<Term>>>,
    /// Locked while this machine has the lease.
    pub(crate) holding: tokio::sync::Mutex<()>,
    /// Locked while a thread inspects the disk.
    pub(crate) inspecting: Arc<tokio::sync::Mutex<()>>,
    /// The clients that are passed to another machine.
    pub(crate) relayed: Traffic,
    pub(crate) recent_clients: RecentClients,
    pub(crate) rechecks: Rechecks,
    pub(super) problems: Mutex<BTreeMap<Topic, String>>,
    pub(crate) board: Board,
    pub(crate) starts: StartLog,
    /// What there is to say about the end of the service's last run here.
    pub(crate) stop: Mutex<Option<Stop>>,
    /// Leads to the task that records what the service uses.
    pub(crate) uses: mpsc::Sender<Told>,
    /// The address of the last other machine that this one has seen as the primary.
    pub(crate) predecessor: Mutex<Option<String>>,
    pub(crate) backups: Mutex<BackupReports>,
    /// In this term, it has added the floating addresses, or has failed to.
    pub(crate) has_tried_addresses: watch::Sender<bool>,
    /// Resets the connections to the floating addresses, which this machine is about to lose.
    pub(crate) addresses_end: Notify,
    pub(crate) counters: Counters,
    pub(crate) drain: Drain,
    pub(crate) fatal: Mutex<Option<anyhow::Error>>,
}

impl Node {
    /// Also returns the other end of [`Self::uses`].
    pub(crate) fn new(
        config: Config,
        run: RunConfig,
        startup: Startup,
        installation: Installation,
        keys: Keys,
        copy: LocalCopy,
        drain: Drain,
    ) -> (Arc<Self>, mpsc::Receiver<Told>) {
        let mut machine =
            Machine::new(copy.id, run.address.clone(), run.timing.expiry, copy.local(), clock::now());
        if copy.was_interrupted {
            machine.may_have_promised();
        }

        let (uses, to_record) = mpsc::channel(MOST_PENDING_USES);
        let node = Self {
            machine: Mutex::new(machine),
            starts: StartLog::load(copy.path()),
            stop: Mutex::default(),
            accepted: Mutex::new(startup.accepted.clone()),
            health: watch::Sender::new(run.health.clone()),
            tuning: watch::Sender::new(run.tuning),
            declared: watch::Sender::new(run.declared.clone()),
            open_files: runner::command::raise_open_files(),
            config,
            run,
            startup,
            installation,
            keys,
            copy,
            drain,
            plan: watch::Sender::default(),
            stepped: Notify::new(),
            reread: Notify::new(),
            stop_following: Notify::new(),
            is_vetted: watch::Sender::new(false),
            term: watch::Sender::default(),
            holding: tokio::sync::Mutex::default(),
            inspecting: Arc::default(),
            relayed: Traffic::default(),
            recent_clients: RecentClients::default(),
            rechecks: Rechecks::new(),
            problems: Mutex::default(),
            board: Board::default(),
            uses,
            predecessor: Mutex::default(),
            backups: Mutex::default(),
            has_tried_addresses: watch::Sender::new(false),
            addresses_end: Notify::new(),
            counters: Counters::default(),
            fatal: Mutex::default(),
        };
        (Arc::new(node), to_record)
    }

    /// Tells the state machine something, and publishes its new plan.
    pub(crate) fn update<T>(&self, tell: impl FnOnce(&mut Machine) -> T) -> T {
        let mut machine = self.machine.lock();
        let result = tell(&mut machine);
        let reaches = |position| self.copy.journal().is_some_and(|journal| journal.reaches(position));
        let new = machine.step(clock::now(), self.copy.local(), &reaches);
        self.plan.send_if_modified(|plan| std::mem::replace(plan, new) != *plan);
        drop(machine);
        self.stepped.notify_waiters();
        result
    }

    /// Like [`Self::update`]. A member's acknowledgement matters only to the gate, so it needs no new plan.
    pub(crate) fn heartbeat(&self, link: LinkId, copy: Id, applied: Option<u64>) {
        let mut machine = self.machine.lock();
        let is_member = machine.in_sync().any(|member| member == copy);
        machine.heartbeat(clock::now(), link, applied);
        drop(machine);
        if is_member { self.stepped.notify_waiters() } else { self.update(|_| {}) }
    }

    pub(crate) fn ask<T>(&self, question: impl FnOnce(&Machine) -> T) -> T {
        question(&self.machine.lock())
    }

    pub(crate) fn record(&self) -> Option<Record> {
        self.ask(|machine| machine.record().cloned())
    }

    pub(crate) fn plan(&self) -> Plan {
        self.plan.borrow().clone()
    }

    /// Waits for a plan that meets a condition.
    pub(crate) async fn until(&self, condition: impl FnMut(&Plan) -> bool) -> Plan {
        self.plan.subscribe().wait_for(condition).await.expect("the sender is ours").clone()
    }

    pub(crate) async fn until_vetted(&self) {
        let _ = self.is_vetted.subscribe().wait_for(|is_vetted| *is_vetted).await;
    }

    /// Runs `work`, unless a plan that meets the condition comes first.
    pub(crate) async fn unless<T>(
        &self,
        condition: impl FnMut(&Plan) -> bool,
        work: impl Future<Output = T>,
    ) -> Option<T> {
        tokio::select! {
            biased;
            _ = self.until(condition) => None,
            done = work => Some(done),
        }
    }

    /// The gate: waits until a response of the service may leave.
    pub(crate) async fn until_response_may_leave(&self, term: &Term) -> io::Result<()> {
        if self.run.failover_keeps == Keeps::All {
            within(self.tuning().client_wait, term.write_back()).await?;
            if term.has_lost_pages() {
                return Err(io::Error::other("a write through a mapping has failed"));
            }
        }

        let head = term.journal.head().number;
        let awaited = self.ask(|machine| machine.awaited_by_response(self.run.failover_keeps, head));

        if self.gate(term, awaited) == Gate::Open && term.is_mounted() {
            return Ok(());
        }
        term.journal.hurry();
        self.wait_as_client(term, awaited).await
    }

    /// Waits until the standbys have every change that was made so far.
    pub(crate) async fn replicated(&self, term: &Term) -> io::Result<()> {
        within(self.tuning().client_wait, term.write_back()).await?;
        self.wait_as_client(term, term.journal.hurry()).await
    }

    async fn wait_as_client(&self, term: &Term, number: u64) -> io::Result<()> {
        let opened = within(self.tuning().client_wait, self.until_gate_opens(term, number)).await;

        if opened.as_ref().is_err_and(|error| error.kind() == io::ErrorKind::TimedOut) {
            self.counters.timeouts.inc();
        }
        opened
    }

    /// Waits until others may learn of the changes up to this number. Fails if they never may.
    pub(crate) async fn until_gate_opens(&self, term: &Term, number: u64) -> io::Result<()> {
        loop {
            let stepped = self.stepped.notified();
            match self.gate(term, number) {
                Gate::Wait => stepped.await,
                Gate::Open if term.is_mounted() => return Ok(()),
                _ => return Err(io::Error::other("this machine is no longer the primary")),
            }
        }
    }

    pub(crate) fn gate(&self, term: &Term, number: u64) -> Gate {
        self.machine.lock().gate(clock::now(), term.epoch, number)
    }

    pub(crate) fn awaited_by_write(&self, number: u64) -> Option<u64> {
        self.machine.lock().awaited_by_write(clock::now(), !self.run.ports.is_empty(), number)
    }

    pub(crate) fn term(&self) -> Option<Arc<Term>> {
        self.term.borrow().clone()
    }

    pub(crate) fn service(&self) -> Option<Arc<Service>> {
        self.term()?.service.lock().clone()
    }

    pub(crate) fn setup(&self) -> Setup {
        Setup::new(&self.run.address, &self.layout(), &self.run.service)
    }

    pub(crate) fn tuning(&self) -> Tuning {
        *self.tuning.borrow()
    }

    pub(crate) async fn on_disk<T: Send + 'static>(
        self: &Arc<Self>,
        work: impl FnOnce(&LocalCopy) -> T + Send + 'static,
    ) -> T {
        let node = self.clone();
        threads::blocking(move || work(&node.copy)).await
    }

    /// Logs a problem unless it is known, and shows it in `status` until it is [solved](Self::solved).
    pub(crate) fn problem(&self, topic: Topic, text: String) {
        if self.problems.lock().insert(topic, text.clone()).as_ref() != Some(&text) {
            tracing::warn!("{text}");
        }
    }

    /// Like [`Self::problem`], for one whose details change with each attempt. Only the first is logged.
    pub(crate) fn lasting_problem(&self, topic: Topic, text: String) {
        if self.problems.lock().insert(topic, text.clone()).is_none() {
            tracing::warn!("{text}");
        }
    }

    /// Returns whether there was a problem.
    pub(crate) fn solved(&self, topic: Topic) -> bool {
        self.problems.lock().remove(&topic).is_some()
    }

    pub(crate) fn reaches_store(&self) -> bool {
        !self.has_problem(Topic::Store)
    }

    pub(super) fn has_problem(&self, topic: Topic) -> bool {
        self.problems.lock().contains_key(&topic)
    }

    /// Shuts the runner down in order, and has it exit with this error.
    pub(crate) fn fail(&self, error: anyhow::Error) {
        self.fatal.lock().get_or_insert(error);
        self.update(Machine::leave);
        self.drain.begin();
    }

    /// Whether this copy is in the set, and is the primary of a running or paused service or follows one.
    pub(crate) fn is_in_sync(&self) -> bool {
        let plan = self.plan();
        self.ask(Machine::is_following_member) || plan.mount && (plan.pause || self.service().is_some())
    }

    /// Whether the service runs here, and has passed its check once.
    pub(crate) fn service_runs(&self) -> bool {
        self.service().is_some_and(|service| service.readiness.has_passed())
    }

    pub(crate) fn accepted(&self) -> Accepted {
        self.accepted.lock().clone()
    }

    pub(crate) fn amendments(&self) -> Amendments {
        self.accepted().amendments
    }

    /// The ports and units are those with which the runner has started, whatever the record says by now.
    pub(crate) fn amendments_in_force(&self) -> Amendments {
        let Amendments { ports, units, .. } = self.startup.accepted.amendments.clone();
        let tried = Amendments { ports, units, ..Amendments::default() };
        let applied = if self.startup.failure.is_none() { tried } else { Amendments::default() };
        Amendments { directories: self.amendments().directories, ..applied }
    }

    pub(crate) fn layout(&self) -> Arc<Layout> {
        self.installation.layout()
    }

    pub(crate) fn coverage(&self) -> Coverage {
        let declared = self.declared.borrow().clone();
        let installed = self.installation.condition.borrow().findings.clone();
        let layout = self.layout();

        Coverage {
            service: self.run.service.clone(),
            units: self.installation.managed.units(),
            installed,
            places: layout.places(),
            aliases: layout.directories.iter().map(|directory| directory.name()).collect(),
            mount: layout.mount.clone(),
            has_directories: layout.has_directories(),
            ports: self.run.ports.iter().map(|port| port.public.port()).collect(),
            declared: declared.amended(&self.amendments()),
            state_dir: self.copy.path().to_owned(),
        }
    }
}
