//! The state that all threads share.

pub mod comparisons;

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering::Relaxed};

use arc_swap::ArcSwap;
use common::ring::RoundRobin;
use daemon::http::Buffer;
use tokio::sync::Notify;
use update_log::UpdateLog;

use crate::config::ReloadableConfig;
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
    /// Wakes reads that wait until a node has applied a write.
    pub applied_notifier: AppliedNotifier,
    /// Reads that are compared between nodes.
    pub comparisons: Comparisons,
    /// Counters.
    pub metrics: Metrics,
    /// The URL of the API, without a trailing slash.
    pub api_url: String,
    /// Ends the worker threads.
    pub end: Arc<Notify>,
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

/// Wakes reads that wait until a node has applied a write.
#[derive(Debug, Default)]
pub struct AppliedNotifier {
    waiting: AtomicUsize,
    changed: Notify,
}

impl AppliedNotifier {
    /// Reports that a node has applied more writes. Cheap while no read waits.
    pub fn notify(&self) {
        if self.waiting.load(Relaxed) > 0 {
            self.changed.notify_waiters();
        }
    }

    /// Registers a waiting read.
    pub fn wait(&self) -> AppliedWaiter<'_> {
        self.waiting.fetch_add(1, Relaxed);
        AppliedWaiter(self)
    }
}

/// A read that waits.
pub struct AppliedWaiter<'a>(&'a AppliedNotifier);

impl AppliedWaiter<'_> {
    /// Resolves when a node has applied more writes.
    pub async fn notified(&self) {
        self.0.changed.notified().await;
    }
}

impl Drop for AppliedWaiter<'_> {
    fn drop(&mut self) {
        self.0.waiting.fetch_sub(1, Relaxed);
    }
}
