//! State of a configured peer: its connection, streams and membership.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;

use crate::core::inbound::Inbound;
use crate::core::outbound::{Bounds, Outbound};
use crate::core::{Conn, Time};
use crate::event::LeaveReason;
use crate::settings::Settings;
use crate::status::Status;

/// Time that a peer has to reconnect after losing its link, before it counts as having left.
pub(crate) const RECONNECT_GRACE: Duration = Duration::from_millis(40);
/// Number of replaced runs remembered per peer, so that none of them can return.
const PAST_RUNS: usize = 8;
/// Maximum back-off after repeated refusals.
const LONGEST_WAIT: Duration = Duration::from_secs(60);

/// State of the connection to a peer.
#[derive(Debug)]
pub(crate) enum ConnectionState {
    /// Not connected; the next dial is at `dial_at`. `None`: administratively down, or shutting down.
    Idle { dial_at: Option<Time> },
    /// We are dialing. `connected`: our hello was sent.
    Dialing { conn: Conn, since: Time, connected: bool },
    /// The handshake is done.
    Up(Link),
}

/// An established link.
#[derive(Debug)]
pub(crate) struct Link {
    pub(crate) conn: Conn,
    /// Whether this node dialed it.
    pub(crate) dialed: bool,
    pub(crate) since: Time,
    /// When the last frame arrived.
    pub(crate) received_at: Time,
    pub(crate) ping_at: Time,
    /// The peer is about to leave and accepts no more messages.
    pub(crate) ending: bool,
    /// Set once we ask the peer to stop sending. When it answers the ping with this number, all its earlier
    /// messages have arrived.
    pub(crate) quiet_after: Option<u64>,
}

/// An outgoing connection that is to replace the established link.
#[derive(Debug)]
pub(crate) struct Renewal {
    pub(crate) conn: Conn,
    pub(crate) since: Time,
}

#[derive(Debug)]
pub(crate) struct Peer {
    pub(crate) name: Arc<str>,
    pub(crate) addr: String,
    pub(crate) connection: ConnectionState,
    pub(crate) renewal: Option<Renewal>,
    pub(crate) admin_down: bool,
    /// When it joined; `None` while it is not a member.
    pub(crate) joined: Option<Time>,
    /// After a lost link: when the peer leaves unless it reconnects.
    pub(crate) leave_at: Option<Time>,
    /// It left cleanly, and was not dialed since.
    pub(crate) said_goodbye: bool,
    /// Why it last ceased to be a member.
    pub(crate) leave_reason: LeaveReason,
    pub(crate) error: String,
    /// When a protocol violation of the peer was last logged.
    pub(crate) violation_logged_at: Option<Time>,
    /// Violations since then that were not logged.
    pub(crate) unlogged_violations: u64,
    /// Number of consecutive refused attempts.
    pub(crate) refusals: u32,
    pub(crate) last_dial: Option<Time>,
    /// The run that was linked last.
    pub(crate) incarnation: Option<u64>,
    /// The newest handshake epoch of that run.
    pub(crate) epoch: u64,
    past: VecDeque<u64>,
    pub(crate) outbound: Outbound,
    pub(crate) inbound: Inbound,
    pub(crate) lag: Option<Duration>,
    /// Its encoded tags, from the last run that was linked. `None` if that run has sent none.
    pub(crate) tags: Option<Bytes>,
    /// A sender waits for capacity in its window.
    pub(crate) blocked: bool,
    pub(crate) refused: u64,
    /// In the list of peers that have something to send.
    pub(crate) is_dirty: bool,
    /// In the list of peers that have messages to deliver.
    pub(crate) is_readable: bool,
}

impl Peer {
    pub(crate) fn new(name: Arc<str>, addr: String, stream: u64, dial_at: Time, now: Time) -> Self {
        Self {
            name,
            addr,
            connection: ConnectionState::Idle { dial_at: Some(dial_at) },
            renewal: None,
            admin_down: false,
            joined: None,
            leave_at: None,
            said_goodbye: false,
            leave_reason: LeaveReason::Left,
            error: String::new(),
            violation_logged_at: None,
            unlogged_violations: 0,
            refusals: 0,
            last_dial: None,
            incarnation: None,
            epoch: 0,
            past: VecDeque::new(),
            outbound: Outbound::new(stream, now),
            inbound: Inbound::default(),
            lag: None,
            tags: None,
            blocked: false,
            refused: 0,
            is_dirty: false,
            is_readable: false,
        }
    }

    pub(crate) fn link(&self) -> Option<&Link> {
        match &self.connection {
            ConnectionState::Up(link) => Some(link),
            _ => None,
        }
    }

    pub(crate) fn link_mut(&mut self) -> Option<&mut Link> {
        match &mut self.connection {
            ConnectionState::Up(link) => Some(link),
            _ => None,
        }
    }

    /// Number of messages that the peer can still acknowledge.
    pub(crate) fn awaited(&self) -> usize {
        self.link()
            .map_or(0, |link| if link.ending { self.outbound.under_way() } else { self.outbound.len() })
    }

    /// Number of messages between the linked nodes that the receiver's program does not have yet.
    pub(crate) fn unsettled(&self) -> usize {
        // Capped, because the peer's number can be anything.
        let held_by_peer = self.outbound.held_by_peer().min(u32::MAX.into());
        self.link().map_or(0, |_| (held_by_peer + self.inbound.custody().held) as usize)
    }

    /// The connection that is established or being dialed.
    pub(crate) fn conn(&self) -> Option<Conn> {
        match &self.connection {
            ConnectionState::Idle { .. } => None,
            ConnectionState::Dialing { conn, .. } => Some(*conn),
            ConnectionState::Up(link) => Some(link.conn),
        }
    }

    pub(crate) fn status(&self, stopping: bool) -> Status {
        match (&self.connection, self.joined) {
            _ if stopping => Status::Stopping,
            (_, Some(_)) => Status::Online,
            (ConnectionState::Idle { .. }, None) if self.said_goodbye => Status::Leaving,
            (ConnectionState::Idle { .. } | ConnectionState::Dialing { connected: false, .. }, None) => {
                Status::Offline
            }
            (_, None) => Status::Authenticating,
        }
    }

    /// Whether this run was replaced by one that is still connected. Once that one leaves, the earlier run
    /// may return: it was then a second process with the same name, not the run before a restart.
    pub(crate) fn is_replaced(&self, incarnation: u64) -> bool {
        (self.joined.is_some() || self.link().is_some()) && self.past.contains(&incarnation)
    }

    /// Replaces the current run with a new one.
    pub(crate) fn replace_run(&mut self, incarnation: u64) {
        self.past.retain(|past| *past != incarnation);
        if let Some(old) = self.incarnation.replace(incarnation) {
            if self.past.len() == PAST_RUNS {
                self.past.pop_front();
            }
            self.past.push_back(old);
        }
        self.epoch = 0;
    }

    /// Counts a refusal, and returns the wait before the next attempt. It doubles with each refusal in a row.
    pub(crate) fn wait_refused(&mut self, settings: &Settings) -> Duration {
        self.refusals = self.refusals.saturating_add(1);
        let doubled = settings.connect_interval.saturating_mul(1 << self.refusals.min(16));
        doubled.min(LONGEST_WAIT.max(settings.connect_interval))
    }

    /// The lag used for stall detection; zero if unknown.
    pub(crate) fn known_lag(&self) -> Duration {
        self.lag.unwrap_or_default()
    }

    /// Whether a full window of this peer blocks senders.
    pub(crate) fn causes_back_pressure(&self, now: Time) -> bool {
        self.joined.is_some() && !self.outbound.is_stalled(now, self.known_lag())
    }

    pub(crate) fn is_blocking(&self, now: Time, bounds: Bounds) -> bool {
        // Unblock only once some capacity is free, so that waiting senders neither wake for each message nor
        // wait long.
        let usual = self.outbound.usual_bounds(bounds);
        let bytes = usual.bytes - bounds.bytes / 64;
        let messages = usual.messages - bounds.messages / 64;
        (self.outbound.bytes() > bytes || self.outbound.len() >= messages.max(1))
            && self.causes_back_pressure(now)
    }

    /// When this peer next needs a tick, if nothing happens before.
    pub(crate) fn due(&self, settings: &Settings) -> Option<Time> {
        let connection = match &self.connection {
            ConnectionState::Idle { dial_at } => *dial_at,
            ConnectionState::Dialing { since, .. } => Some(*since + settings.connect_timeout),
            ConnectionState::Up(link) => {
                let join = self.joined.is_none().then(|| link.since + settings.join_delay);
                [Some(link.ping_at), Some(link.received_at + settings.silence()), join]
                    .into_iter()
                    .flatten()
                    .min()
            }
        };
        let renewal = self.renewal.as_ref().map(|renewal| renewal.since + settings.connect_timeout);
        let unblocks = self.blocked.then(|| self.outbound.stalls_at(self.known_lag()));
        let expires = self.outbound.expires_at(settings.resend_for);
        [connection, renewal, self.leave_at, expires, self.outbound.losses_due_at(), unblocks]
            .into_iter()
            .flatten()
            .min()
    }
}
