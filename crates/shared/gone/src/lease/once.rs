//! Contending for a job that all hosts start at the same time, but that must run only once.

use std::time::Duration;

use super::rules::{Standing, View};
use super::state_machine::Lease;

impl Lease {
    /// Makes the contender stop when another runner has acquired, renewed or released the lease since the
    /// first read, or after it has held the lease itself. A lease that is not renewed belongs to a dead
    /// holder, and is taken over after one expiry as usual.
    #[must_use]
    pub fn once(self) -> Self {
        Self { once: true, ..self }
    }

    /// Whether the record shows that another runner runs, or has run, the job this time.
    pub(super) fn ran_elsewhere(&self, view: &View) -> bool {
        let Some(before) = self.observed.as_ref().filter(|_| self.once) else { return false };
        let (was, is) = (before.state.position(), view.seen.position());
        // A later write counts even if its lease has expired: the holder may have finished, and only failed to release
        // it. An earlier one is what a store shows after it has lost writes. But a holder that has lived through a
        // restart of PostgreSQL numbers its writes anew.
        let is_renumbered = view.standing != Standing::Quarantine && is.token == was.token && is != was;
        (is > was || is_renumbered) && self.is_owned_by_another(view)
    }

    /// Whether the store refused a takeover although the record was unchanged for long enough. That means
    /// that the holder is alive, unless a restart of the store has put the record in quarantine.
    pub(super) fn is_refused(&self, sent: Duration, view: &View) -> bool {
        let is_takeover = self.once && self.takeover_state(sent).is_some();
        is_takeover && view.standing != Standing::Quarantine && self.is_owned_by_another(view)
    }

    fn is_owned_by_another(&self, view: &View) -> bool {
        !view.owner.is_empty() && view.owner != self.terms.owner
    }

    /// Whether the next request must be a read instead of an acquire. The contender must not acquire a lease
    /// that was just released. So it reads an expired record once more before taking over, because earlier
    /// reads may have failed.
    pub(super) fn may_only_read(&self, now: Duration) -> bool {
        self.once
            && self.observed.is_some()
            && self.orphan.is_none()
            && !(self.confirmed && self.takeover_state(now).is_some())
    }

    /// Handles the answer to such a read.
    pub(super) fn observe_read(&mut self, now: Duration, sent: Duration, view: View) {
        let left = matches!(view.standing, Standing::Free | Standing::Unknown);
        if left && !self.ran_elsewhere(&view) {
            // Either the holder died and the store knows it, or the store lost the record and an acquire must restore
            // it.
            (self.observed, self.next_read_at) = (None, now);
            return;
        }
        let unchanged = self.takeover_state(sent).is_some_and(|state| state == view.seen);
        self.observe_busy(now, sent, view);
        if unchanged {
            (self.confirmed, self.next_read_at) = (true, now);
        }
    }
}
