//! The state that all threads share.

pub mod comparisons;
pub mod worker;

use std::collections::HashSet;
use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::sync::{Arc, Mutex, PoisonError};

use arc_swap::ArcSwap;
use common::node::NodeId;
use common::queue::Sequence;
use common::ring::RoundRobin;
use daemon::http::Buffer;
use replication::{Event, Floor, Probe};
use tokio::sync::Notify;
use update_log::{FileLog, LogUsage, NodeQueue, Term};

use crate::config::{Config, Mode, ReloadableConfig};
use crate::driver::signals::Signals;
use crate::driver::{Driver, probes};
use crate::leader_client::LeaderClient;
use crate::leader_client::view::View;
use crate::metrics::Metrics;
use crate::upstream::descriptors::ReadBudget;
use crate::upstream::outdated::OutdatedNodes;
use crate::upstream::table::NodeTable;
use comparisons::Comparisons;

/// The update log, in files or in Redis.
pub type Log = Arc<FileLog>;

/// The state that all threads share.
///
/// With a log in Redis there are two. The one that serves clients has no log (`L` is `()`) but `peers`. The leader's
/// has the log and the driver, for one `term`.
pub struct Shared<L = Log> {
    /// The configuration that a reload replaces.
    pub config: Arc<ArcSwap<ReloadableConfig>>,
    /// The nodes.
    pub table: ArcSwap<NodeTable>,
    /// Those of them whose new addresses cannot be stored yet.
    pub outdated: OutdatedNodes,
    /// Round-robin position of reads.
    pub ring: RoundRobin,
    /// The update log.
    pub log: L,
    /// Set wherever the log is.
    driver: Option<Driver>,
    /// Set if the log is in Redis, and here.
    pub term: Option<Arc<Term>>,
    /// Set if the log is with a leader.
    pub peers: Option<Arc<LeaderClient>>,
    /// Whether the log can be written.
    pub log_health: LogHealth,
    /// The memory budget for request bodies.
    pub buffer: Buffer,
    /// The disk budget for answers that clients read slowly.
    pub answer_spool: Buffer,
    /// The descriptors for the connections that carry clients' reads.
    pub read_budget: ReadBudget,
    /// The directory for files that are only needed for a moment.
    pub data_dir: PathBuf,
    /// What clients have been shown.
    pub floor: Arc<Floor>,
    /// Wakes the requests that wait for the nodes.
    pub signals: Arc<Signals>,
    /// Advice for operators.
    pub hints: Hints,
    /// Reads that are compared between nodes.
    pub comparisons: Arc<Comparisons>,
    /// Counters.
    pub metrics: Metrics,
    /// The URL of the API, without a trailing slash.
    pub api_url: String,
    /// Held by the node whose turn it is, where nodes take turns at writes.
    pub baton: Arc<tokio::sync::Mutex<()>>,
    /// Ends the worker threads.
    pub end: Arc<Notify>,
}

impl Shared<()> {
    /// Without nodes, and without a log.
    pub fn new(
        config: &Config,
        api_url: String,
        read_budget: ReadBudget,
        peers: Option<Arc<LeaderClient>>,
    ) -> Self {
        Self {
            config: Arc::new(ArcSwap::from_pointee(config.reloadable.clone())),
            table: ArcSwap::default(),
            outdated: OutdatedNodes::default(),
            ring: RoundRobin::default(),
            log: (),
            driver: None,
            term: None,
            peers,
            log_health: LogHealth::default(),
            buffer: Buffer::default(),
            answer_spool: Buffer::default(),
            read_budget,
            data_dir: config.data_dir.clone(),
            floor: Arc::default(),
            signals: Arc::default(),
            hints: Hints::default(),
            comparisons: Arc::default(),
            metrics: Metrics::default(),
            api_url,
            baton: Arc::default(),
            end: Arc::default(),
        }
    }

    /// The state for running a log, with the same configuration and counters, and with nodes of its own.
    pub fn with_log(&self, log: Arc<FileLog>, term: Option<Arc<Term>>) -> Shared {
        let (floor, signals) = (Arc::new(Floor::default()), Arc::new(Signals::default()));
        Shared {
            config: self.config.clone(),
            table: ArcSwap::default(),
            outdated: OutdatedNodes::default(),
            ring: RoundRobin::default(),
            log: log.clone(),
            driver: Some(Driver::new(
                log,
                term.is_none(),
                self.config.clone(),
                floor.clone(),
                signals.clone(),
                self.metrics.clone(),
            )),
            term,
            peers: None,
            log_health: LogHealth::default(),
            buffer: Buffer::default(),
            answer_spool: Buffer::default(),
            read_budget: self.read_budget.clone(),
            data_dir: self.data_dir.clone(),
            floor,
            signals,
            hints: Hints::default(),
            comparisons: self.comparisons.clone(),
            metrics: self.metrics.clone(),
            api_url: self.api_url.clone(),
            baton: Arc::default(),
            end: Arc::default(),
        }
    }
}

impl Shared {
    /// The driver of the log.
    pub fn driver(&self) -> &Driver {
        self.driver.as_ref().expect("`with_log` gives every log a driver")
    }

    /// Whether an attempt must be on the disk before it is made. Otherwise a power cut would hide which writes a node has
    /// had. A leader's commits are durable anyway.
    pub fn syncs_attempts(&self) -> bool {
        self.term.is_none() && self.config.load().mode == Mode::Primary
    }

    /// Waits until all records so far outlive this process, and other proxies can see them.
    pub async fn commit(&self) {
        // The log reports a disk that fails.
        let _ = self.log.write_records().await;
    }
}

impl<L> Shared<L> {
    /// The driver, unless the log is with a leader.
    pub fn local_driver(&self) -> Option<&Driver> {
        self.driver.as_ref()
    }

    /// Call when the health or the settings of a node have changed.
    pub fn nodes_changed(&self) {
        self.driver.iter().for_each(Driver::refresh);
        self.signals.nodes_changed();
        self.peers.iter().for_each(|peers| peers.health_changed.notify_one());
    }

    /// Asks the log if it is here, and otherwise the leader's last view.
    fn ask<T: Default>(&self, log: impl FnOnce(&FileLog) -> T, view: impl FnOnce(&View) -> T) -> T {
        match (&self.driver, &self.peers) {
            (Some(driver), _) => log(&driver.log),
            (None, peers) => peers.as_ref().map(|peers| view(&peers.view.load())).unwrap_or_default(),
        }
    }

    /// The sequence of the next write.
    pub fn tail(&self) -> Sequence {
        Sequence(self.ask(|log| log.tail().borrow().0, |view| view.tail))
    }

    /// The queue of a node, if it has one.
    pub fn queue(&self, node: &NodeId) -> Option<NodeQueue> {
        self.ask(|log| log.queue(node), |view| view.node(node)?.queue())
    }

    /// The log's sizes and counters.
    pub fn usage(&self) -> LogUsage {
        let leads = self.peers.as_ref().is_some_and(|peers| peers.leads.load(Relaxed));
        self.ask(FileLog::usage, |view| view.usage(leads))
    }

    /// Whether this target is among the probes: it should exist, and is safe to read again.
    pub fn is_probed(&self, target: &str) -> bool {
        match &self.driver {
            Some(driver) => driver.inspect(|group| group.probed_targets().any(|own| own == target)),
            None => self.peers.iter().any(|peers| peers.view.load().probed.contains(&View::hash(target))),
        }
    }

    /// Offers a client's read as a probe.
    pub fn offer_probe(&self, probe: Probe) {
        let is_allowed = probes::is_allowed(&self.config.load(), probe.kind, &probe.target);
        match (&self.driver, &self.peers) {
            (Some(driver), _) => drop(driver.send(Event::Read { probe, is_safe: is_allowed })),
            (None, Some(peers)) if is_allowed => peers.add_read(probe),
            (None, _) => {}
        }
    }
}

/// Whether the update log could be written when it was last tried.
#[derive(Debug)]
pub struct LogHealth(AtomicBool);

impl Default for LogHealth {
    fn default() -> Self {
        Self(AtomicBool::new(true))
    }
}

impl LogHealth {
    /// Stores whether an append succeeded.
    pub fn note(&self, written: bool) {
        if self.0.load(Relaxed) != written {
            self.0.store(written, Relaxed);
        }
    }

    /// Whether the last append succeeded.
    pub fn is_good(&self) -> bool {
        self.0.load(Relaxed)
    }
}

/// The advice that has been logged, so that none is logged twice.
#[derive(Debug, Default)]
pub struct Hints(Mutex<HashSet<String>>);

impl Hints {
    /// Calls `log` the first time for each subject. Clients choose some subjects, so their number is bounded.
    pub fn once(&self, subject: &str, log: impl FnOnce()) {
        let mut given = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        if given.len() < 256 && !given.contains(subject) {
            given.insert(subject.to_owned());
            log();
        }
    }
}
