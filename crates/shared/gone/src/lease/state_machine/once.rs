//! Contends for a job that all hosts start at the same time, but that must run only once.
//!
//! An ordinary contender acquires the lease as soon as its holder releases it. Here that would run the job a second
//! time. So **a contender that has found the lease taken only reads the record from then on,** and ends as soon as the
//! record shows a sign of life from another runner. It asks for the lease again only if there is no such sign: for
//! example, when the record is left from a holder that died in an earlier run.

use std::time::Duration;

use super::Lease;
use crate::lease::rules::{Standing, View};

impl Lease {
    /// Makes the contender stop when another runner has acquired, renewed or released the lease since the
    /// first read, or after it has held the lease itself. A lease that is not renewed belongs to a dead
    /// holder, and is taken over after one expiry as usual.
    #[must_use]
    pub fn once(self) -> Self {
        Self { runs_once: true, ..self }
    }

    /// Whether the job must run only once, and this runner has started it.
    pub(super) fn has_had_its_only_run(&self) -> bool {
        self.runs_once && self.has_started_child
    }

    /// Whether the record shows that another runner is running the job, or has run it this time.
    pub(super) fn ran_elsewhere(&self, view: &View) -> bool {
        if !self.runs_once {
            return false;
        }
        let Some(observed) = &self.observed else { return false };

        let before = observed.state.position();
        let current = view.seen.position();

        // A later write counts even if its lease has expired: the holder may have finished, and only failed to
        // release it. An earlier write normally does not count, because a store shows one after it has lost writes.
        let is_later = current > before;
        // The exception is a holder that has lived through a restart of PostgreSQL, and numbers its writes anew.
        let is_renumbered = view.standing != Standing::Quarantine
            && current.token == before.token
            && current.write != before.write;

        (is_later || is_renumbered) && self.is_owned_by_another(view)
    }

    /// Whether the store refused a takeover, sent at `sent`, because another runner is alive and has the lease. A
    /// quarantine is no sign of that, because a restart of the store causes one too.
    pub(super) fn has_lost_takeover(&self, sent: Duration, view: &View) -> bool {
        let was_takeover = self.runs_once && self.takeover_state(sent).is_some();
        was_takeover && view.standing != Standing::Quarantine && self.is_owned_by_another(view)
    }

    fn is_owned_by_another(&self, view: &View) -> bool {
        !view.owner.is_empty() && view.owner != self.terms.owner
    }

    /// Whether a request at `now` must be a read, because an acquire request could win a lease that was just released.
    pub(super) fn may_only_read(&self, now: Duration) -> bool {
        let is_waiting_for_another = self.observed.is_some() && self.unclaimed_lease.is_none();
        self.runs_once && is_waiting_for_another && !self.is_takeover_confirmed(now)
    }

    /// The passing of an expiry is not enough for a takeover, because the reads during that time may have failed. A
    /// read that was sent after the expiry must have shown the same record.
    fn is_takeover_confirmed(&self, now: Duration) -> bool {
        self.is_expiry_confirmed && self.takeover_state(now).is_some()
    }

    /// Handles the response to a read that was sent at `sent`.
    pub(super) fn on_read(&mut self, now: Duration, sent: Duration, view: View) {
        // Either the holder has died and the store knows it, or the store has lost the record and an acquire request
        // must restore it. Without an observed record, the next request is one.
        let is_vacant = matches!(view.standing, Standing::Free | Standing::Unknown);
        if is_vacant && !self.ran_elsewhere(&view) {
            self.observed = None;
            self.next_read_at = now;
            return;
        }

        let confirms_expiry = self.takeover_state(sent).is_some_and(|state| state == view.seen);
        self.on_busy(now, sent, view);

        if confirms_expiry {
            self.is_expiry_confirmed = true;
            self.next_read_at = now;
        }
    }
}
