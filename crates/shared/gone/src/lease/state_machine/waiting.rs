//! What a runner does while it does not hold the lease: it watches the record, and asks for the lease.
//!
//! **A runner asks to take over another's lease only after the record has been unchanged for a whole expiry on its own
//! clock.** It names the state that it has watched, and the store refuses if the record has changed since.
//!
//! A waiting runner normally reads the record by sending an acquire request. The store grants it if the lease is free,
//! and otherwise responds with the record.

use std::time::Duration;

use super::Lease;
use crate::lease::events::{End, State};
use crate::lease::phase::{AfterRelease, LeaseGrant, LeasePhase, NEVER};
use crate::lease::rules::{Request, Seen, Standing, View};

/// A legacy key is read again when this share of its remaining time is left: a fiftieth.
const LEGACY_LEAD_DIVISOR: u32 = 50;
/// A lead of this length or less is not worth a separate read.
const NEGLIGIBLE_LEGACY_LEAD: Duration = Duration::from_millis(10);
/// Minimum pause between two reads of a legacy key.
const MIN_LEGACY_PAUSE: Duration = Duration::from_millis(1);

/// The state of the record that a runner is waiting out.
#[derive(Clone, Debug)]
pub(super) struct ObservedRecord {
    pub(super) state: Seen,
    /// When the first response with this state was *received*. The holder had sent its write before that, so its
    /// deadline comes before the end of this wait.
    since: Duration,
    /// The holder's expiry or this runner's, whichever is longer.
    expiry: Duration,
}

impl ObservedRecord {
    /// When the record will have been unchanged for a whole expiry.
    fn takeover_at(&self) -> Duration {
        self.since + self.expiry
    }
}

/// What the store last said about the lease. It is only shown to the caller, and decides nothing.
#[derive(Clone, Debug)]
pub(super) struct ReportedStatus {
    standing: Standing,
    holder_address: String,
}

impl Lease {
    /// Starts to wait for the lease, with a request at once.
    pub(super) fn contend_again(&mut self, now: Duration) {
        self.phase = LeasePhase::Waiting;
        self.next_read_at = now;
    }

    /// The public state of a waiting runner. Without a connection, it does not know the lease's status.
    pub(super) fn waiting_state(&self) -> State {
        match &self.reported_status {
            Some(status) if self.connection.is_up() => {
                State::Waiting { standing: Some(status.standing), holder: status.holder_address.clone() }
            }
            _ => State::Waiting { standing: None, holder: String::new() },
        }
    }

    pub(super) fn acquire_request(&self, now: Duration) -> Request {
        // If this runner has seen a lease before, a store without a record is not new, but has lost its data.
        let has_seen_lease = self.token_floor > 0;

        Request::Acquire {
            observed: self.takeover_state(now),
            floor: self.token_floor,
            fresh: self.terms.fresh && !has_seen_lease,
        }
    }

    /// The state of the record from which this runner may take the lease over at `now`, if there is one. No child can
    /// be alive under it: either it is this runner's own unclaimed lease, or its holder's deadline has passed.
    pub(super) fn takeover_state(&self, now: Duration) -> Option<Seen> {
        if let Some(unclaimed) = &self.unclaimed_lease {
            return Some(unclaimed.clone());
        }

        let observed = self.observed.as_ref()?;
        (now >= observed.takeover_at()).then(|| observed.state.clone())
    }

    /// Handles the store's notification that the record has changed.
    pub(super) fn on_record_changed(&mut self, now: Duration) {
        self.next_read_at = self.next_read_at.min(now);
        self.changed_since_request = true;
    }

    /// Handles a response that shows the record and grants nothing. Its request was sent at `sent`.
    pub(super) fn on_busy(&mut self, now: Duration, sent: Duration, view: View) {
        self.raise_token_floor(view.token);
        self.reported_status =
            Some(ReportedStatus { standing: view.standing, holder_address: view.address.clone() });

        if let LeasePhase::Cancelling = self.phase {
            self.finish_cancelling(sent, &view);
            return;
        }
        if self.ran_elsewhere(&view) {
            self.end(End::Stopped);
            return;
        }

        self.is_expiry_confirmed = false;
        self.unclaimed_lease = self.is_unclaimed_lease(&view).then(|| view.seen.clone());
        self.observe(now, &view);
        self.next_read_at = self.next_read_time(now, sent, &view);
    }

    /// Whether the record shows a lease that this runner acquired without learning of it.
    ///
    /// A lease that it has already held does not count. A delayed renewal can restore such a lease in a store that has
    /// lost a newer one, whose holder may still be running.
    fn is_unclaimed_lease(&self, view: &View) -> bool {
        let is_own = view.standing == Standing::Held && view.owner == self.terms.owner;
        is_own && view.token > self.last_held_token
    }

    /// Ends a contender that was told to stop. It first releases an unclaimed lease, which the others would otherwise
    /// have to wait out.
    fn finish_cancelling(&mut self, sent: Duration, view: &View) {
        if self.is_unclaimed_lease(view) {
            let grant = LeaseGrant { token: view.token, end_us: 0, sent, renew_at: NEVER };
            self.phase = LeasePhase::Releasing { grant, after: AfterRelease::End };
        } else {
            self.end(End::Stopped);
        }
    }

    /// Begins the wait for an expiry anew if the record has changed.
    fn observe(&mut self, now: Duration, view: &View) {
        let is_unchanged = self.observed.as_ref().is_some_and(|observed| observed.state == view.seen);
        if is_unchanged {
            return;
        }

        let expiry = view.expiry.max(self.terms.timing.expiry);
        self.observed = Some(ObservedRecord { state: view.seen.clone(), since: now, expiry });
    }

    /// When to ask the store again after it has shown `view`, unless a notification arrives first.
    fn next_read_time(&self, now: Duration, sent: Duration, view: &View) -> Duration {
        if self.changed_since_request || self.unclaimed_lease.is_some() {
            return now;
        }

        let poll_at = self.next_poll_time(now, sent, view);
        match self.observed.as_ref().map(ObservedRecord::takeover_at) {
            Some(takeover_at) if takeover_at > now => takeover_at.min(poll_at),
            // A takeover time in the past must not count, or a store that keeps refusing would be asked without pause.
            _ => poll_at,
        }
    }

    /// When the next routine read is due. Even a store with notifications is polled, in case one is lost.
    fn next_poll_time(&self, now: Duration, sent: Duration, view: &View) -> Duration {
        if let Some(poll_interval) = self.terms.look_every {
            return now + poll_interval;
        }

        let latest = now + self.terms.timing.longest_look();
        if view.standing == Standing::Foreign {
            legacy_key_read_time(sent, view.remaining).clamp(now + MIN_LEGACY_PAUSE, latest)
        } else {
            latest
        }
    }
}

/// When to read a legacy key again that had `remaining` left, according to a request sent at `sent`.
///
/// Such a key expires by the store's clock. It is read shortly before its end, to learn a more exact time, and then
/// again at its end.
fn legacy_key_read_time(sent: Duration, remaining: Duration) -> Duration {
    let ends_at = sent + remaining;
    let lead = remaining / LEGACY_LEAD_DIVISOR;

    if lead > NEGLIGIBLE_LEGACY_LEAD { ends_at - lead } else { ends_at }
}
