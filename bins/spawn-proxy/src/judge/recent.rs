//! Targets that clients have recently read or stored. A node that was away is asked for them. They stay in
//! memory, because they come with the clients' credentials.

use std::sync::atomic::{AtomicU32, AtomicUsize, Ordering::Relaxed};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use http1::Fields;
use http1::fields::is;
use rand::RngExt;

/// Maximum number of targets.
const MAX_TARGETS: usize = 32;
/// Maximum number of targets that are taken between two calls of [`RecentTargets::allow_more`].
const AT_A_TIME: u32 = 4;

/// A target that a node in sync had.
#[derive(Debug, Clone)]
pub struct Target {
    /// Path and query.
    pub target: Arc<str>,
    /// The client's headers.
    pub fields: Fields,
    /// It was there after the write with this sequence.
    pub seen_at: u64,
}

/// A sample of recent targets.
#[derive(Debug, Default)]
pub struct RecentTargets {
    targets: Mutex<Vec<Target>>,
    taken: AtomicU32,
    /// The number of additions since [`take_new`](Self::take_new).
    new: AtomicUsize,
}

impl RecentTargets {
    /// Whether the next target would be taken. This is all that most requests pay.
    pub fn wants_one(&self) -> bool {
        self.taken.load(Relaxed) < AT_A_TIME
    }

    /// Lets a few more be taken.
    pub fn allow_more(&self) {
        self.taken.store(0, Relaxed);
    }

    /// Adds a target, without the headers that would keep a GET from getting 200.
    pub fn add(&self, target: Arc<str>, fields: &Fields, seen_at: u64) {
        self.taken.fetch_add(1, Relaxed);
        let begins = |name: &[u8], start: &str| name.get(..start.len()).is_some_and(|own| is(own, start));
        let fields = fields.copy(|name| {
            !["if", "content-", "range", "trailer", "spawn-"].iter().any(|start| begins(name, start))
        });
        let mut targets = self.lock();
        targets.retain(|known| known.target != target);
        if targets.len() == MAX_TARGETS {
            // At random, so that old ones stay too: a backlog brings the newest back even to an empty node.
            targets.swap_remove(rand::rng().random_range(0..MAX_TARGETS));
        }
        targets.push(Target { target, fields, seen_at });
        self.new.fetch_add(1, Relaxed);
    }

    /// About the targets that were added since the last call.
    pub fn take_new(&self) -> Vec<Target> {
        self.lock().iter().rev().take(self.new.swap(0, Relaxed)).cloned().collect()
    }

    /// Forgets the targets at and below a path that was deleted.
    pub fn remove(&self, deleted: &str) {
        let path = deleted.split('?').next().unwrap_or_default().trim_end_matches('/');
        let is_below = |target: &str| {
            target.strip_prefix(path).is_some_and(|rest| rest.is_empty() || rest.starts_with(['/', '?']))
        };
        self.lock().retain(|known| !is_below(&known.target));
    }

    /// Whether this is one of them.
    pub fn has(&self, target: &str) -> bool {
        self.lock().iter().any(|known| *known.target == *target)
    }

    /// All targets.
    pub fn all(&self) -> Vec<Target> {
        self.lock().clone()
    }

    fn lock(&self) -> MutexGuard<'_, Vec<Target>> {
        self.targets.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
