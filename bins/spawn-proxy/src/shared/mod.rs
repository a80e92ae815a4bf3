//! The state that all threads share.

pub mod comparisons;

use std::collections::HashSet;
use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::sync::{Arc, Mutex, PoisonError};

use arc_swap::ArcSwap;
use common::ring::RoundRobin;
use daemon::http::Buffer;
use tokio::sync::Notify;
use update_log::UpdateLog;

use crate::config::ReloadableConfig;
use crate::floor::Floor;
use crate::judge::{Court, Judge};
use crate::metrics::Metrics;
use crate::shared_log::SharedLog;
use crate::upstream::table::NodeTable;
use comparisons::Comparisons;

/// The state that all threads share.
pub struct Shared {
    /// The configuration that a reload replaces.
    pub config: ArcSwap<ReloadableConfig>,
    /// The nodes.
    pub table: ArcSwap<NodeTable>,
    /// Round-robin position of reads.
    pub ring: RoundRobin,
    /// The update log, in files or in Redis.
    pub log: Arc<dyn UpdateLog>,
    /// Set when several proxies share the log.
    pub shared_log: Option<Arc<SharedLog>>,
    /// Whether the log can be written.
    pub log_health: LogHealth,
    /// The memory budget for request bodies.
    pub buffer: Buffer,
    /// The disk budget for answers that clients read slowly.
    pub answer_spool: Buffer,
    /// The directory for files that are only needed for a moment.
    pub data_dir: PathBuf,
    /// What clients have been shown.
    pub floor: Arc<Floor>,
    /// `None` with a log in Redis.
    pub judge: Option<Judge>,
    /// Advice for operators.
    pub hints: Hints,
    /// Reads that are compared between nodes.
    pub comparisons: Comparisons,
    /// Counters.
    pub metrics: Metrics,
    /// The URL of the API, without a trailing slash.
    pub api_url: String,
    /// Ends the worker threads.
    pub end: Arc<Notify>,
}

impl Shared {
    /// Tells the judge of an event, or asks it something; `None` without a judge.
    pub fn in_court<T>(&self, event: impl FnOnce(&mut Court<'_>) -> T) -> Option<T> {
        Some(event(&mut self.judge.as_ref()?.court(&self.config.load())))
    }

    /// Gives the nodes the roles that follow from a change of their health, without waiting for the next review.
    pub fn health_changed(&self) {
        self.in_court(|_| ());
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
