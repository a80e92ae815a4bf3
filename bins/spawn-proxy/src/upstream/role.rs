//! What a node may do at present. The judge decides it; requests read it without a lock.

use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering::SeqCst};

/// Values of `trusted_at` that no count of absences reaches.
const ALWAYS: u64 = u64::MAX;
const NEVER: u64 = u64::MAX - 1;

/// Whether clients may get a node's answers.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Trust {
    /// Nodes are not judged.
    Always,
    /// Until it has been away more often than this.
    UntilAway(u64),
    /// Not until it has been judged.
    NotYet,
    /// It is out of sync.
    Never,
}

/// The role of one node.
#[derive(Debug)]
pub struct Role {
    absences: AtomicU64,
    /// Trust is the count of absences that it was given at, so an absence ends it at once, without the judge.
    trusted_at: AtomicU64,
    out_of_sync: AtomicBool,
    primary: AtomicBool,
    /// The last write that may be sent for now, while nodes are compared at one sequence.
    pub last_allowed: AtomicU64,
    /// In `global` order, the newest write that it may have applied.
    pub sent: AtomicU64,
    /// It has every write whose first answer has a lower or equal number: see [`Floor`](crate::floor::Floor).
    pub has_answers: AtomicU64,
    /// The number of writes that it may still be working on, although their attempts have ended.
    pub overdue: AtomicUsize,
}

impl Default for Role {
    fn default() -> Self {
        Self {
            absences: AtomicU64::new(0),
            trusted_at: AtomicU64::new(ALWAYS),
            out_of_sync: AtomicBool::new(false),
            primary: AtomicBool::new(false),
            last_allowed: AtomicU64::new(u64::MAX),
            sent: AtomicU64::new(0),
            has_answers: AtomicU64::new(u64::MAX),
            overdue: AtomicUsize::new(0),
        }
    }
}

impl Role {
    /// The node could not be reached, so it may return with other data.
    pub fn went_away(&self) {
        self.absences.fetch_add(1, SeqCst);
    }

    /// How often it went away.
    pub fn absences(&self) -> u64 {
        self.absences.load(SeqCst)
    }

    /// Whether clients may get its answers.
    pub fn is_trusted(&self) -> bool {
        let at = self.trusted_at.load(SeqCst);
        at == ALWAYS || at == self.absences()
    }

    /// Whether it is known to differ.
    pub fn is_out_of_sync(&self) -> bool {
        self.out_of_sync.load(SeqCst)
    }

    /// Whether it gets writes first.
    pub fn is_primary(&self) -> bool {
        self.primary.load(SeqCst)
    }

    /// Publishes the judge's decision. Returns whether it is a change.
    pub fn set(&self, trust: Trust, primary: bool) -> bool {
        let at = match trust {
            Trust::Always => ALWAYS,
            Trust::UntilAway(absences) => absences,
            Trust::NotYet | Trust::Never => NEVER,
        };
        let new = (at, trust == Trust::Never, primary);
        // Loads first: a store would take the cache line from every thread that serves reads.
        let changed = new != (self.trusted_at.load(SeqCst), self.is_out_of_sync(), self.is_primary());
        if changed {
            self.trusted_at.store(new.0, SeqCst);
            self.out_of_sync.store(new.1, SeqCst);
            self.primary.store(new.2, SeqCst);
        }
        changed
    }
}
