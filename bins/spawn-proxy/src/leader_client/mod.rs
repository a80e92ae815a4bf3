//! What a proxy that shares a log in Redis knows of the leader, and how it reaches it.
//!
//! Requests use this module, and [`shared_log`](crate::shared_log) keeps it current.

pub mod message;
mod outbox;
pub mod pipe_body;
pub mod pipes;
pub mod roster;
pub mod view;

use std::collections::VecDeque;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::SeqCst};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use arc_swap::{ArcSwap, ArcSwapOption};
use replication::Probe;
use tokio::sync::{Notify, watch};
use tokio::time::{Instant, timeout_at};
use update_log::RedisConnection;

use message::{Call, Message};
use pipes::{Pipe, Pipes};
use roster::Roster;
use view::View;

/// How long a request waits when there has been no leader for long already.
const LEAST_PATIENCE: Duration = Duration::from_millis(250);
const MAX_READS: usize = 16;
/// Pause before a call is made again.
pub const RETRY_DELAY: Duration = Duration::from_millis(50);

/// Whether there is a leader that takes calls.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Leader {
    /// It has this address.
    At(u64),
    /// There is none, or it cannot be reached.
    Missing {
        /// Since when.
        since: Instant,
        /// The cause, for operators.
        why: String,
    },
}

/// The leader, as this proxy sees and calls it.
pub struct LeaderClient {
    /// The calls in progress.
    pub pipes: Arc<Pipes>,
    /// Who takes calls.
    pub leader: watch::Sender<Leader>,
    /// The last view.
    pub view: ArcSwap<View>,
    /// The connection to Redis, while there is one.
    pub redis: ArcSwapOption<RedisConnection>,
    /// The proxies that have reported to this one while it led.
    pub roster: Roster,
    /// Whether this proxy is the leader.
    pub leads: AtomicBool,
    /// The last term of this proxy that ended without a release, once all its work has stopped.
    pub expired_term: AtomicU64,
    /// Acknowledged writes that Redis has lost since this proxy started.
    pub lost: AtomicU64,
    /// The last reads of this proxy's clients that may be probes, each with the term whose leader was sent it.
    reads: Mutex<VecDeque<(Probe, u64)>>,
    /// Notified when the health of a node has changed here.
    pub health_changed: Notify,
    takeover: Duration,
    looks_begun: AtomicU64,
    look_wanted: Notify,
    /// The number of the last look that has ended, and until when its view counts.
    looked: watch::Sender<(u64, Option<Instant>)>,
}

impl LeaderClient {
    /// Before the first look.
    pub fn new(takeover: Duration) -> Self {
        Self {
            pipes: Arc::default(),
            leader: watch::Sender::new(Leader::Missing { since: Instant::now(), why: "starting".to_owned() }),
            view: ArcSwap::default(),
            redis: ArcSwapOption::empty(),
            roster: Roster::default(),
            leads: AtomicBool::new(false),
            expired_term: AtomicU64::new(0),
            lost: AtomicU64::new(0),
            reads: Mutex::default(),
            health_changed: Notify::new(),
            takeover,
            looks_begun: AtomicU64::new(0),
            look_wanted: Notify::new(),
            looked: watch::Sender::default(),
        }
    }

    /// Keeps a read for the leader.
    pub fn add_read(&self, probe: Probe) {
        let mut reads = self.reads.lock().unwrap_or_else(PoisonError::into_inner);
        reads.retain(|(known, _)| known.target != probe.target);
        reads.truncate(MAX_READS - 1);
        reads.push_front((probe, 0));
    }

    /// The reads that the leader of this term has not been sent yet.
    pub fn reads_for(&self, term: u64) -> Vec<Probe> {
        let mut reads = self.reads.lock().unwrap_or_else(PoisonError::into_inner);
        reads
            .iter_mut()
            .filter_map(|(probe, sent)| (std::mem::replace(sent, term) != term).then(|| probe.clone()))
            .collect()
    }

    /// Until when the last view can be relied on.
    pub fn current_until(&self) -> Option<Instant> {
        self.looked.borrow().1
    }

    /// Whether the last view can be relied on.
    pub fn is_current(&self) -> bool {
        self.current_until().is_some_and(|until| Instant::now() < until)
    }

    /// Waits for a view from after this call; false if there is none that can be relied on.
    pub async fn catch_up(&self) -> bool {
        let mut looked = self.looked.subscribe();
        let Some(until) = looked.borrow().1 else { return false };
        let number = self.looks_begun.load(SeqCst) + 1;
        self.want_look();
        let is_in_time = timeout_at(until, looked.wait_for(|(ended, _)| *ended >= number)).await.is_ok();
        is_in_time && self.is_current()
    }

    /// Like [`Self::catch_up`], but goes on until there is such a view.
    pub async fn await_leader(&self) {
        let mut looked = self.looked.subscribe();
        while !self.catch_up().await {
            // The sender lives as long as `self`.
            let _ = looked.changed().await;
        }
    }

    /// Has the next look begin at once.
    pub fn want_look(&self) {
        self.look_wanted.notify_one();
    }

    /// Resolves when a look is wanted.
    pub async fn look_wanted(&self) {
        self.look_wanted.notified().await;
    }

    /// Call before asking Redis.
    pub fn begin_look(&self) {
        self.looks_begun.fetch_add(1, SeqCst);
    }

    /// Call once the view is in use, or with `None` if the look failed.
    pub fn end_look(&self, current_until: Option<Instant>) {
        self.looked.send_replace((self.looks_begun.load(SeqCst), current_until));
    }

    /// How long a request waits for a leader: long enough for a takeover, even with a short `--timeout`.
    pub fn patience(&self, timeout: Duration) -> Duration {
        timeout.max(self.takeover * 2)
    }

    /// Begins a call, as soon as there is a leader.
    ///
    /// # Errors
    /// Why there is none, once that has lasted for `patience`. Nothing was sent.
    pub async fn call(&self, call: &Message<Call>, patience: Duration) -> Result<Pipe, String> {
        self.call_after(|| (), call, patience).await
    }

    /// Like [`Self::call`], and runs `before` just before the call is sent.
    ///
    /// # Errors
    /// As [`call`](Self::call).
    pub async fn call_after(
        &self,
        before: impl FnOnce(),
        call: &Message<Call>,
        patience: Duration,
    ) -> Result<Pipe, String> {
        let (mut leader, earliest) = (self.leader.subscribe(), Instant::now() + LEAST_PATIENCE.min(patience));
        loop {
            let (deadline, why) = match &*leader.borrow_and_update() {
                // While this is borrowed the leader cannot change, so the pipe is closed when it does.
                Leader::At(address) => {
                    before();
                    return Ok(self.pipes.open(*address, &call.encode()));
                }
                Leader::Missing { since, why } => (earliest.max(*since + patience), why.clone()),
            };
            timeout_at(deadline, leader.changed()).await.map_err(|_| why)?.ok();
        }
    }
}
