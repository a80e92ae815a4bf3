//! The state machine's connection to the store: when it connects, which request it sends, and when it times out.
//!
//! **At most one request is pending, and only its response counts.** So the state machine always knows when the
//! request behind a response was sent, which is what the deadlines count from.
//!
//! A request is never retried as such. When the connection is lost, the phase still calls for the same request, and
//! it goes out on the next connection.

use std::time::Duration;

use super::Lease;
use crate::lease::events::{Command, End, RequestId};
use crate::lease::phase::{LeasePhase, NEVER};
use crate::lease::rules::Request;

/// A time that has always come.
const AT_ONCE: Duration = Duration::ZERO;

#[derive(Clone, Debug)]
pub(super) enum StoreConnection {
    Down { dial_at: Duration },
    Dialing { since: Duration },
    Up { pending: Option<PendingRequest> },
}

#[derive(Clone, Debug)]
pub(super) struct PendingRequest {
    id: RequestId,
    pub(super) sent: Duration,
}

impl StoreConnection {
    pub(super) fn is_up(&self) -> bool {
        matches!(self, Self::Up { .. })
    }

    pub(super) fn has_pending_request(&self) -> bool {
        matches!(self, Self::Up { pending: Some(_) })
    }

    fn is_idle(&self) -> bool {
        matches!(self, Self::Up { pending: None })
    }

    fn is_down(&self) -> bool {
        matches!(self, Self::Down { .. })
    }

    /// When the connection attempt or the request in progress began, if there is one.
    fn busy_since(&self) -> Option<Duration> {
        match self {
            Self::Dialing { since } => Some(*since),
            Self::Up { pending: Some(pending) } => Some(pending.sent),
            Self::Up { pending: None } | Self::Down { .. } => None,
        }
    }
}

impl Lease {
    pub(super) fn on_connected(&mut self) {
        if let StoreConnection::Dialing { .. } = self.connection {
            self.connection = StoreConnection::Up { pending: None };
        }
    }

    /// Takes the pending request that a response belongs to. `None` if that request was abandoned.
    pub(super) fn complete_request(&mut self, now: Duration, id: RequestId) -> Option<PendingRequest> {
        let StoreConnection::Up { pending } = &mut self.connection else { return None };
        let request = pending.take_if(|request| request.id == id)?;

        self.reconnect_backoff.reset();
        self.timeout.succeeded(request.sent, now);
        Some(request)
    }

    /// Abandons the pending request, if there is one, and schedules a reconnect.
    pub(super) fn on_connection_lost(&mut self, now: Duration, jitter: f64) {
        if self.connection.is_down() {
            return;
        }

        if let Some(since) = self.connection.busy_since() {
            self.timeout.failed(since, now);
        }
        let pause = self.reconnect_backoff.next(jitter);
        self.connection = StoreConnection::Down { dial_at: now + pause };

        // The record may change while there is no connection, and no notification will say so.
        self.is_expiry_confirmed = false;
        match self.phase {
            // The response that it was waiting for will not come.
            LeasePhase::Cancelling => self.end(End::Stopped),
            _ => self.next_read_at = self.next_read_at.min(now),
        }
    }

    /// Closes the connection, and schedules no reconnect.
    pub(super) fn disconnect_for_good(&mut self) {
        if !self.connection.is_down() {
            self.connection = StoreConnection::Down { dial_at: NEVER };
            self.commands.push(Command::Hangup);
        }
    }

    /// Does what is due at `now`: gives up on a store that is silent, connects, or sends the next request.
    pub(super) fn drive_connection(&mut self, now: Duration, jitter: f64) {
        // The response that it was waiting for has come, and has left no lease to release.
        if matches!(self.phase, LeasePhase::Cancelling) && self.connection.is_idle() {
            self.end(End::Stopped);
        }
        if let LeasePhase::Ended(_) = self.phase {
            return;
        }

        if self.has_timed_out(now) {
            self.commands.push(Command::Hangup);
            self.on_connection_lost(now, jitter);
        }

        match self.connection {
            StoreConnection::Down { dial_at } if now >= dial_at => {
                self.connection = StoreConnection::Dialing { since: now };
                self.commands.push(Command::Dial);
            }
            StoreConnection::Up { pending: None } if now >= self.request_due_at() => self.send_request(now),
            _ => {}
        }
    }

    /// When [`Lease::drive_connection`] next has something to do.
    pub(super) fn connection_due_at(&self) -> Duration {
        match &self.connection {
            StoreConnection::Down { dial_at } => *dial_at,
            StoreConnection::Dialing { since } => *since + self.request_timeout(),
            StoreConnection::Up { pending: Some(pending) } => pending.sent + self.request_timeout(),
            StoreConnection::Up { pending: None } => self.request_due_at(),
        }
    }

    fn has_timed_out(&self, now: Duration) -> bool {
        self.connection.busy_since().is_some_and(|since| now >= since + self.request_timeout())
    }

    /// When the next request is due, on a connection that is idle.
    fn request_due_at(&self) -> Duration {
        match &self.phase {
            LeasePhase::Waiting => self.next_read_at,
            LeasePhase::Held(grant) | LeasePhase::Stopping { grant, is_lost: false, .. } => grant.renew_at,
            LeasePhase::Releasing { .. } => AT_ONCE,
            LeasePhase::Stopping { is_lost: true, .. }
            | LeasePhase::BackingOff { .. }
            | LeasePhase::Cancelling
            | LeasePhase::Ended(_) => NEVER,
        }
    }

    /// The request that the current phase calls for.
    fn next_request(&self, now: Duration) -> Option<Request> {
        match &self.phase {
            LeasePhase::Waiting if self.may_only_read(now) => Some(Request::Read),
            LeasePhase::Waiting => Some(self.acquire_request(now)),
            LeasePhase::Held(grant) | LeasePhase::Stopping { grant, .. } => {
                Some(Request::Renew { token: grant.token, end_us: grant.end_us })
            }
            LeasePhase::Releasing { grant, .. } => Some(Request::Release { token: grant.token }),
            LeasePhase::BackingOff { .. } | LeasePhase::Cancelling | LeasePhase::Ended(_) => None,
        }
    }

    fn send_request(&mut self, now: Duration) {
        let Some(request) = self.next_request(now) else { return };

        self.last_request_id += 1;
        let id = self.last_request_id;

        self.changed_since_request = false;
        self.connection = StoreConnection::Up { pending: Some(PendingRequest { id, sent: now }) };
        self.commands.push(Command::Send { id, request });
    }
}
