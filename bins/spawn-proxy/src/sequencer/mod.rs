//! The side that owns the log: it puts writes into one order, and delivers them to the nodes.
//!
//! A proxy with a log in files has one [`Sequencer`] for its life. Of several proxies, only the leader has one, for one
//! term.
//!
//! [`nodes`] keeps the list of nodes, and runs the [`delivery`] to each. [`writes`] go into the log, and the [`driver`]
//! runs the state machine that keeps the nodes equal.

pub mod delivery;
pub mod driver;
pub mod nodes;
pub mod verify;
pub mod writes;

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};

use common::queue::Sequence;
use daemon::http::Buffer;
use replication::{Event, Probe};
use update_log::{Term, UpdateLog};

use crate::config::Mode;
use crate::state::Shared;
use driver::{Driver, probes};

/// The log, and what decides on its deliveries.
pub struct Sequencer {
    /// The configuration and the nodes.
    pub shared: Arc<Shared>,
    /// The update log.
    pub log: Arc<UpdateLog>,
    /// Keeps the nodes equal.
    pub driver: Driver,
    /// Set if the log is in Redis.
    pub term: Option<Arc<Term>>,
    /// Whether the log can be written.
    pub log_health: LogHealth,
    /// The disk budget for answers that clients read slowly.
    pub answer_spool: Buffer,
    /// Held by the node whose turn it is, where nodes take turns at writes.
    pub baton: Arc<tokio::sync::Mutex<()>>,
}

impl Sequencer {
    /// For a log that has just been opened.
    pub fn new(shared: Arc<Shared>, log: Arc<UpdateLog>, term: Option<Arc<Term>>) -> Self {
        let driver = Driver::new(
            log.clone(),
            term.is_none(),
            shared.config.clone(),
            shared.floor.clone(),
            shared.signals.clone(),
            shared.metrics.clone(),
        );
        Self {
            shared,
            log,
            driver,
            term,
            log_health: LogHealth::default(),
            answer_spool: Buffer::default(),
            baton: Arc::default(),
        }
    }

    /// Whether an attempt must be on the disk before it is made. Otherwise a power cut would hide which writes a node has
    /// had. A leader's commits are durable anyway.
    pub fn syncs_attempts(&self) -> bool {
        self.term.is_none() && self.shared.config.load().mode == Mode::Primary
    }

    /// Waits until all records so far outlive this process, and other proxies can see them.
    pub async fn commit(&self) {
        // The log reports a disk that fails.
        let _ = self.log.write_records().await;
    }

    /// Call when the health or the settings of a node have changed.
    pub fn nodes_changed(&self) {
        self.driver.refresh();
        self.shared.signals.nodes_changed();
    }

    /// The sequence of the next write.
    pub fn tail(&self) -> Sequence {
        *self.log.tail().borrow()
    }

    /// Offers a client's read as a probe.
    pub fn offer_probe(&self, probe: Probe) {
        let is_safe = probes::is_allowed(&self.shared.config.load(), probe.kind, &probe.target);
        self.driver.send(Event::Read { probe, is_safe });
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
