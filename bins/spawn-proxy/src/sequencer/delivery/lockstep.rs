//! With a log in Redis, lets quick nodes share their commits.
//!
//! In one order, each delivery waits for a commit. A node that answers sooner than Redis does would always find one
//! under way, and so wait for two.

use std::cell::Cell;
use std::time::Duration;

use update_log::{Reservation, Term};

/// Waiting for a slower node would cost the others more than it saves.
const QUICK: Duration = Duration::from_millis(1);

/// The state of one node's deliveries.
#[derive(Default)]
pub(super) struct Lockstep {
    is_quick: Cell<bool>,
    reservation: Cell<Option<Reservation>>,
}

impl Lockstep {
    /// A delivery has asked for its commit. That uses the last reservation.
    pub(super) fn announced(&self, term: Option<&Term>) {
        self.reservation.set(term.filter(|_| self.is_quick.get()).map(Term::reserve));
    }

    pub(super) fn answered_after(&self, time: Duration) {
        self.is_quick.set(time < QUICK);
    }

    /// No delivery follows for now.
    pub(super) fn rest(&self) {
        self.reservation.take();
    }
}
