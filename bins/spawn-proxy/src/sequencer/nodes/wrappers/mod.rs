//! The proxy's side of [`beside`]: it admits the services of wrapped nodes, and leads their refills.
//!
//! In each round, the `keeper` asks all wrappers, adds the `facts` from the log, and carries out the verdicts of
//! [`beside::admission`]: a `start` or a `refill`. Both store their `entries` before they tell a wrapper.

mod entries;
mod facts;
mod keeper;
mod refill;
mod start;

use std::collections::{HashMap, HashSet};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use beside::admission::Verdict;
use beside::protocol::{Id, Report};
use common::Backoff;
use common::node::NodeId;
use tokio::sync::Notify;
use tokio_util::sync::CancellationToken;

pub use self::keeper::keep;

/// A start or a stop goes on after this, and later rounds see how it has ended.
const STEP_TIMEOUT: Duration = Duration::from_secs(10);

/// The pauses between starts or refills of one node that fail.
const RETRIES: Backoff = Backoff::new(Duration::from_millis(200), Duration::from_secs(60));

/// What the proxy is doing with the wrapped nodes. Nothing here is stored.
#[derive(Default)]
pub struct Wrappers(Arc<Board>);

#[derive(Default)]
struct Board {
    state: Mutex<State>,
    changed: Notify,
}

#[derive(Default)]
struct State {
    /// Counts the changes that make a round's picture of the nodes outdated.
    version: u64,
    /// The nodes that a start or a refill is working on.
    claimed: HashSet<NodeId>,
    /// There is one at a time, so that it never costs more than one serving node.
    refill: Option<Refill>,
    seen: HashMap<NodeId, Seen>,
    setbacks: HashMap<NodeId, Setback>,
    /// The states of wrappers in which an operator has declared their data right.
    declared: HashMap<NodeId, Id>,
}

/// What the last round has found for one wrapper.
#[derive(Debug, Clone)]
pub struct Seen {
    /// Or why it has given none.
    pub report: Result<Report, String>,
    /// What follows from it.
    pub verdict: Verdict,
}

/// A refill that is under way.
#[derive(Debug, Clone)]
pub struct Refill {
    /// The node that is copied.
    pub source: NodeId,
    /// The node that is overwritten.
    pub target: NodeId,
    /// When it began.
    pub began: Instant,
    cancelled: CancellationToken,
}

/// Why the last start or refill of a node has failed.
struct Setback {
    error: String,
    pauses: Backoff,
    retry_at: Instant,
}

/// The right to work on one node.
struct Claim {
    board: Arc<Board>,
    node: NodeId,
}

impl Drop for Claim {
    fn drop(&mut self) {
        self.board.change(|state| {
            state.claimed.remove(&self.node);
            state.refill.take_if(|refill| refill.target == self.node);
        });
    }
}

impl Board {
    fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn change<T>(&self, change: impl FnOnce(&mut State) -> T) -> T {
        let mut state = self.lock();
        state.version += 1;
        self.changed.notify_one();
        change(&mut state)
    }
}

impl Wrappers {
    /// `None` unless the node has a wrapper, and is active or awaits a refill.
    pub fn seen(&self, id: &NodeId) -> Option<Seen> {
        self.0.lock().seen.get(id).cloned()
    }

    /// The refill that overwrites this node.
    pub fn refill_of(&self, target: &NodeId) -> Option<Refill> {
        self.0.lock().refill.clone().filter(|refill| refill.target == *target)
    }

    /// How far a refill has come, as a clause.
    pub fn progress(&self, target: &NodeId) -> Option<String> {
        let (received, all) = Some(self.seen(target)?.report.ok()?.fetched).filter(|(_, all)| *all > 0)?;
        Some(format!("{} of {} MiB are copied", received.min(all).div_ceil(1 << 20), all.div_ceil(1 << 20)))
    }

    /// Why the last start or refill of a node has failed, until its service runs again.
    pub fn last_error(&self, id: &NodeId) -> Option<String> {
        self.0.lock().setbacks.get(id).map(|setback| setback.error.clone())
    }

    /// `None` if another task is working on the node.
    fn claim(&self, id: &NodeId) -> Option<Claim> {
        let is_free = self.0.change(|state| state.claimed.insert(id.clone()));
        is_free.then(|| Claim { board: self.0.clone(), node: id.clone() })
    }

    fn note_setback(&self, id: &NodeId, error: &anyhow::Error) {
        let mut state = self.0.lock();
        let mut pauses = state.setbacks.get(id).map_or(RETRIES, |setback| setback.pauses);
        let retry_at = Instant::now() + pauses.next(1.0);

        state.setbacks.insert(id.clone(), Setback { error: format!("{error:#}"), pauses, retry_at });
    }
}
