//! What both sides of a proxy have: the configuration, the nodes as they see them, and the threads.

pub mod comparisons;
pub mod signals;
pub mod worker;

use std::collections::HashSet;
use std::path::PathBuf;
use std::sync::{Arc, Mutex, PoisonError};

use arc_swap::ArcSwap;
use common::node::Node;
use daemon::http::Buffer;
use replication::Floor;

use crate::config::{Config, ReloadableConfig};
use crate::metrics::Metrics;
use crate::upstream::outdated::OutdatedNodes;
use crate::upstream::table::NodeTable;
use comparisons::Comparisons;
use signals::Signals;

/// The state that a set of worker threads shares.
///
/// A proxy that has its log to itself has one for both sides. With a log in Redis, the sequencer of each term has
/// [another](Self::for_term), and the frontend's follows what the leader has committed.
pub struct Shared {
    /// The configuration that a reload replaces.
    pub config: Arc<ArcSwap<ReloadableConfig>>,
    /// The nodes.
    pub table: ArcSwap<NodeTable>,
    /// Those of them whose new addresses cannot be stored yet.
    pub outdated: OutdatedNodes,
    /// The memory budget for request bodies.
    pub buffer: Buffer,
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
}

impl Shared {
    /// Without nodes.
    pub fn new(config: &Config, api_url: String) -> Self {
        Self {
            config: Arc::new(ArcSwap::from_pointee(config.reloadable.clone())),
            table: ArcSwap::default(),
            outdated: OutdatedNodes::default(),
            buffer: Buffer::default(),
            data_dir: config.data_dir.clone(),
            floor: Arc::default(),
            signals: Arc::default(),
            hints: Hints::default(),
            comparisons: Arc::default(),
            metrics: Metrics::default(),
            api_url,
        }
    }

    /// With the same configuration and counters, and with nodes of its own.
    pub fn for_term(&self) -> Self {
        Self {
            config: self.config.clone(),
            table: ArcSwap::default(),
            outdated: OutdatedNodes::default(),
            buffer: Buffer::default(),
            data_dir: self.data_dir.clone(),
            floor: Arc::default(),
            signals: Arc::default(),
            hints: Hints::default(),
            comparisons: self.comparisons.clone(),
            metrics: self.metrics.clone(),
            api_url: self.api_url.clone(),
        }
    }

    /// Sends nothing to these nodes from now on, and lets those that were outdated before serve again. The caller
    /// announces that the nodes have changed.
    pub fn set_outdated(&self, nodes: Vec<Node>) {
        self.outdated.replace(nodes);
        self.outdated.mark(&self.table.load());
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
