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

/// What the [`Group`](crate::Group) has decided about a node.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Assignment {
    /// Whether clients may get its answers.
    pub access: Access,
    /// It gets writes first.
    pub is_primary: bool,
    /// Nothing shows that it has the same data as the others, so reads prefer those.
    pub is_unchecked: bool,
    /// Trust ends when the node has more absences than these. With `None`, it outlasts them.
    pub absences: Option<u64>,
}

/// The role of one node.
#[derive(Debug)]
pub struct Role {
    absences: AtomicU64,
    /// Trust is the count of absences that it was given at, so an absence ends it at once, without a lock.
    trusted_at: AtomicU64,
    out_of_sync: AtomicBool,
    primary: AtomicBool,
    unchecked: AtomicBool,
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
            unchecked: AtomicBool::new(false),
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

    /// Whether reads should prefer other nodes.
    pub fn is_unchecked(&self) -> bool {
        self.unchecked.load(SeqCst)
    }

    /// Whether clients may get its answers, or why not.
    pub fn access(&self) -> Access {
        match self.is_out_of_sync() {
            true => Access::OutOfSync,
            false if self.is_trusted() => Access::Trusted,
            false => Access::Unproven,
        }
    }

    /// Publishes a decision, and returns whether it is a change.
    pub fn set(&self, assignment: Assignment) -> bool {
        let Assignment { access, is_primary, is_unchecked, absences } = assignment;
        let trusted_at = if access == Access::Trusted { absences.unwrap_or(ALWAYS) } else { NEVER };
        let is_out_of_sync = access == Access::OutOfSync;

        // Loads first: a store would take the cache line from every thread that serves reads.
        let is_same = trusted_at == self.trusted_at.load(SeqCst)
            && is_out_of_sync == self.is_out_of_sync()
            && is_primary == self.is_primary()
            && is_unchecked == self.is_unchecked();
        if is_same {
            return false;
        }

        // Before the trust, so that no read takes a returning node for a checked one.
        self.unchecked.store(is_unchecked, SeqCst);
        self.trusted_at.store(trusted_at, SeqCst);
        self.out_of_sync.store(is_out_of_sync, SeqCst);
        self.primary.store(is_primary, SeqCst);
        true
    }
}
