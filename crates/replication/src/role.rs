//! What a node may do at present. The [`Group`](crate::Group) decides it; requests read it without a lock.

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::SeqCst};

use serde::{Deserialize, Serialize};

/// Values of `trusted_at` that no count of absences reaches.
const ALWAYS: u64 = u64::MAX;
const NEVER: u64 = u64::MAX - 1;

/// Whether clients may get a node's answers. Its serialized form is stored.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum Access {
    /// They may.
    Trusted,
    /// Not until it has been judged.
    #[default]
    Unproven,
    /// It differs.
    OutOfSync,
}

/// The role of one node.
#[derive(Debug)]
pub struct Role {
    absences: AtomicU64,
    /// Trust is the count of absences that it was given at, so an absence ends it at once, without a lock.
    trusted_at: AtomicU64,
    out_of_sync: AtomicBool,
    primary: AtomicBool,
    /// The first write that it has not finished.
    pub applied_before: AtomicU64,
    /// In `global` order, the newest write that it may have applied.
    pub sent: AtomicU64,
    /// It has every write whose first answer has a lower or equal number: see [`Floor`](crate::Floor).
    pub has_answers: AtomicU64,
}

impl Default for Role {
    fn default() -> Self {
        Self {
            absences: AtomicU64::new(0),
            trusted_at: AtomicU64::new(ALWAYS),
            out_of_sync: AtomicBool::new(false),
            primary: AtomicBool::new(false),
            applied_before: AtomicU64::new(0),
            sent: AtomicU64::new(0),
            has_answers: AtomicU64::new(u64::MAX),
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

    /// Whether clients may get its answers, or why not.
    pub fn access(&self) -> Access {
        match self.is_out_of_sync() {
            true => Access::OutOfSync,
            false if self.is_trusted() => Access::Trusted,
            false => Access::Unproven,
        }
    }

    /// Publishes a decision, and returns whether it is a change. Trust ends when the node has more than `absences`.
    pub fn set(&self, access: Access, primary: bool, absences: Option<u64>) -> bool {
        let at = if access == Access::Trusted { absences.unwrap_or(ALWAYS) } else { NEVER };
        let new = (at, access == Access::OutOfSync, primary);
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
