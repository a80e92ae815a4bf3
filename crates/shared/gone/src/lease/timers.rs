//! Time-driven part of the state machine: deadlines, due requests, and the next wake-up.

use std::time::Duration;

use super::events::{Command, End};
use super::rules::{Request, Seen};
use super::state_machine::{AfterRelease, Lease, LeasePhase, PendingRequest, StoreConnection};

impl Lease {
    /// When [`Lease::handle`] must be called again; `None` when contending has ended.
    pub fn wake_at(&self) -> Option<Duration> {
        let timeout = self.request_timeout();
        let connection = match &self.connection {
            StoreConnection::Down { dial_at } => *dial_at,
            StoreConnection::Dialing { since } => *since + timeout,
            StoreConnection::Up { pending: Some(pending) } => pending.sent + timeout,
            StoreConnection::Up { pending: None } => self.due_at(),
        };
        match &self.phase {
            LeasePhase::Ended(_) => None,
            LeasePhase::BackingOff { until } => Some(connection.min(*until)),
            LeasePhase::Held(grant) => Some(connection.min(grant.sent + self.terms.timing.stop_after())),
            LeasePhase::Releasing { grant, .. } => {
                Some(connection.min(grant.sent + self.terms.timing.expiry))
            }
            _ => Some(connection),
        }
    }

    /// The state of the record from which the lease may be taken over: unchanged for a whole expiry on this clock, or
    /// our own.
    pub(super) fn takeover_state(&self, now: Duration) -> Option<Seen> {
        if let Some(orphan) = &self.orphan {
            return Some(orphan.clone());
        }
        let observed = self.observed.as_ref()?;
        (now >= observed.since + observed.expiry).then(|| observed.state.clone())
    }

    /// When the record will have been unchanged for a whole expiry.
    pub(super) fn takeover_at(&self) -> Option<Duration> {
        self.observed.as_ref().map(|observed| observed.since + observed.expiry)
    }

    /// Ends phases whose time is over at `now`.
    pub(super) fn end_expired(&mut self, now: Duration) {
        let timing = self.terms.timing;
        match &self.phase {
            LeasePhase::Held(grant) if now >= grant.sent + timing.stop_after() => {
                let (stop_at, kill_at) = (grant.sent + timing.stop_after(), grant.sent + timing.kill_after());
                let (grant, after) = (grant.clone(), AfterRelease::Contend { pause: Duration::ZERO });
                self.phase = LeasePhase::Stopping { grant, kill_at, lost: false, after };
                // The guard should have these deadlines already; send them again in case they were lost.
                self.commands.push(Command::Arm { stop_at, kill_at });
            }
            LeasePhase::Releasing { grant, .. } if now >= grant.sent + timing.expiry => self.released(now),
            LeasePhase::BackingOff { until } if now >= *until => {
                (self.phase, self.next_read_at) = (LeasePhase::Waiting, now);
            }
            _ => {}
        }
        // Stop renewing: in a store that has lost a newer lease, a renewal would restore this expired one.
        if let LeasePhase::Stopping { grant, .. } = &mut self.phase
            && now >= grant.sent + timing.kill_after()
        {
            grant.renew_at = Duration::MAX;
        }
    }

    /// Sends the requests that are due at `now`.
    pub(super) fn perform_due(&mut self, now: Duration, chance: f64) {
        // The pending request was answered.
        if matches!(
            (&self.phase, &self.connection),
            (LeasePhase::Cancelling, StoreConnection::Up { pending: None })
        ) {
            self.end(End::Stopped);
        }
        if let LeasePhase::Ended(_) = self.phase {
            return;
        }
        let timeout = self.request_timeout();
        let silent = match &self.connection {
            StoreConnection::Dialing { since } => now >= *since + timeout,
            StoreConnection::Up { pending: Some(pending) } => now >= pending.sent + timeout,
            _ => false,
        };
        if silent {
            self.commands.push(Command::Hangup);
            self.connection_lost(now, chance);
        }
        match &self.connection {
            StoreConnection::Down { dial_at } if now >= *dial_at => {
                self.connection = StoreConnection::Dialing { since: now };
                self.commands.push(Command::Dial);
            }
            StoreConnection::Up { pending: None } if now >= self.due_at() => self.send_request(now),
            _ => {}
        }
    }

    /// The session is lost, and with it any pending answer. Schedules a reconnect, after which the request is
    /// sent again.
    pub(super) fn connection_lost(&mut self, now: Duration, chance: f64) {
        match &self.connection {
            StoreConnection::Down { .. } => return,
            StoreConnection::Dialing { since } => self.timeout.failed(*since, now),
            StoreConnection::Up { pending: Some(pending) } => self.timeout.failed(pending.sent, now),
            StoreConnection::Up { pending: None } => {}
        }

        self.connection = StoreConnection::Down { dial_at: now + self.redial.next(chance) };
        self.confirmed = false;
        match &self.phase {
            LeasePhase::Cancelling => self.end(End::Stopped),
            // Notifications may have been missed, so read immediately. A renewal that is due stays due.
            _ => self.next_read_at = self.next_read_at.min(now),
        }
    }

    /// When the next request is due, on a session that is idle.
    fn due_at(&self) -> Duration {
        match &self.phase {
            LeasePhase::Waiting => self.next_read_at,
            LeasePhase::Held(grant) => grant.renew_at,
            LeasePhase::Stopping { grant, lost: false, .. } => grant.renew_at,
            LeasePhase::Releasing { .. } => Duration::ZERO,
            _ => Duration::MAX,
        }
    }

    fn send_request(&mut self, now: Duration) {
        let request = match &self.phase {
            LeasePhase::Waiting if self.may_only_read(now) => Request::Read,
            LeasePhase::Waiting => Request::Acquire {
                observed: self.takeover_state(now),
                floor: self.floor,
                // If this runner has seen a lease before, a store without a record has lost it.
                fresh: self.terms.fresh && self.floor == 0,
            },
            LeasePhase::Held(grant) | LeasePhase::Stopping { grant, .. } => {
                Request::Renew { token: grant.token, end_us: grant.end_us }
            }
            LeasePhase::Releasing { grant, .. } => Request::Release { token: grant.token },
            LeasePhase::BackingOff { .. } | LeasePhase::Cancelling | LeasePhase::Ended(_) => return,
        };
        self.last_id += 1;
        self.record_changed = false;
        self.connection =
            StoreConnection::Up { pending: Some(PendingRequest { id: self.last_id, sent: now }) };
        self.commands.push(Command::Send { id: self.last_id, request });
    }
}
