//! Reads a socket's monitor events; counts, logs and publishes them.

use std::sync::Arc;
use std::time::Instant;

use zmq::{Context, Socket};

use crate::connection_tracker::{ConnectionTracker, MonitorEvent};
use crate::counters::one;
use crate::event::{EventKind, HandshakeFailure};
use crate::ffi;
use crate::key::KeyId;
use crate::log_kinds::ThrottleByKind;
use crate::shared::Shared;
use crate::zap::Domain;

/// The events that [`ConnectionTracker`] needs. Excludes BIND_FAILED: emitting it clobbers the error that
/// bind returns.
const MONITORED_EVENTS: u32 = ffi::ZMQ_EVENT_ACCEPTED
    | ffi::ZMQ_EVENT_ACCEPT_FAILED
    | ffi::ZMQ_EVENT_CONNECTED
    | ffi::ZMQ_EVENT_CONNECT_RETRIED
    | ffi::ZMQ_EVENT_DISCONNECTED
    | ffi::ZMQ_EVENT_HANDSHAKE_FAILED_AUTH
    | ffi::ZMQ_EVENT_HANDSHAKE_FAILED_NO_DETAIL
    | ffi::ZMQ_EVENT_HANDSHAKE_FAILED_PROTOCOL
    | ffi::ZMQ_EVENT_HANDSHAKE_SUCCEEDED
    | ffi::ZMQ_EVENT_MONITOR_STOPPED;
/// Maximum number of events per poll, so that messages are not starved.
const PORTION: usize = 256;

/// The monitor of one socket.
pub(super) struct Monitor {
    socket: Socket,
    shared: Arc<Shared>,
    tracker: ConnectionTracker,
    log_throttle: ThrottleByKind<(&'static str, String)>,
    /// Our own key, for the log; none without CURVE.
    own_key: Option<KeyId>,
    /// Set on a listening CURVE socket.
    domain: Option<Arc<Domain>>,
    /// The server's endpoint, on a connecting socket.
    server: Option<String>,
    warn_of_handshakes: bool,
    /// Events held back until the messages that preceded them have been received.
    pending: Vec<(Option<String>, EventKind)>,
}

/// Result of polling the monitor.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct MonitorReport {
    /// More events may be waiting.
    pub(super) more: bool,
    /// libzmq has disposed of the socket and its send queue.
    pub(super) stopped: bool,
    /// The connection's newest state, if it changed.
    pub(super) connection: Option<ConnectionState>,
}

/// State of a DEALER's connection.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum ConnectionState {
    /// The handshake is done.
    Up,
    /// libzmq is connecting, or will retry automatically.
    Connecting,
    /// The connection has closed.
    Down,
}

impl Monitor {
    pub(super) fn start(
        context: &Context,
        watched: &Socket,
        number: u64,
        shared: Arc<Shared>,
    ) -> zmq::Result<Self> {
        let endpoint = format!("inproc://monitor-{number}");
        watched.monitor(&endpoint, i32::try_from(MONITORED_EVENTS).unwrap_or(i32::MAX))?;
        let socket = context.socket(zmq::PAIR)?;
        // No high-water mark: libzmq's I/O thread would block on a full queue and stall every connection.
        socket.set_rcvhwm(0)?;
        socket.set_linger(0)?;
        socket.connect(&endpoint)?;
        let tracker = ConnectionTracker::default();
        let log_throttle = ThrottleByKind::default();
        Ok(Self {
            socket,
            shared,
            tracker,
            log_throttle,
            own_key: None,
            domain: None,
            server: None,
            warn_of_handshakes: true,
            pending: Vec::new(),
        })
    }

    pub(super) fn own_key(&mut self, key: KeyId) {
        self.own_key = Some(key);
    }

    pub(super) fn domain(&mut self, domain: Arc<Domain>) {
        self.domain = Some(domain);
    }

    pub(super) fn server(&mut self, endpoint: String, warn_of_handshakes: bool) {
        (self.server, self.warn_of_handshakes) = (Some(endpoint), warn_of_handshakes);
    }

    pub(super) fn socket(&self) -> &Socket {
        &self.socket
    }

    /// Reads up to one portion of pending events.
    pub(super) fn poll(&mut self) -> MonitorReport {
        let mut connection = None;
        for _ in 0..PORTION {
            let Some(raw) = self.next() else {
                return MonitorReport { connection, ..MonitorReport::default() };
            };
            match raw.event {
                ffi::ZMQ_EVENT_MONITOR_STOPPED => {
                    return MonitorReport { more: false, stopped: true, connection };
                }
                ffi::ZMQ_EVENT_CONNECTED | ffi::ZMQ_EVENT_CONNECT_RETRIED => {
                    connection = Some(ConnectionState::Connecting)
                }
                ffi::ZMQ_EVENT_HANDSHAKE_SUCCEEDED => connection = Some(ConnectionState::Up),
                ffi::ZMQ_EVENT_DISCONNECTED => connection = Some(ConnectionState::Down),
                _ => {}
            }
            let peer = match (&self.server, raw.event) {
                (Some(server), _) => Some(server.clone()),
                (None, ffi::ZMQ_EVENT_ACCEPTED) => ffi::peer_of(raw.value),
                _ => None,
            };
            let denial = || self.domain.as_ref().and_then(|domain| domain.next_denial());
            if let Some((peer, kind)) = self.tracker.track(&raw, peer, denial) {
                self.record(peer, kind);
            }
        }
        MonitorReport { more: true, stopped: false, connection }
    }

    /// Reports the connections that were closed with their listener as disconnected.
    pub(super) fn all_ended(&mut self) {
        for peer in self.tracker.all_ended() {
            self.record(peer, EventKind::Disconnected);
        }
    }

    fn record(&mut self, peer: Option<String>, kind: EventKind) {
        self.count(&kind);
        self.log(peer.as_deref(), &kind);
        self.pending.push((peer, kind));
    }

    /// Publishes the events recorded since the last call.
    pub(super) fn publish(&mut self) {
        self.pending.drain(..).for_each(|(peer, kind)| self.shared.publish(peer, kind));
    }

    /// Reads the next event: a frame of 2 + 4 bytes in native byte order, then an address frame.
    fn next(&self) -> Option<MonitorEvent> {
        let frame = self.socket.recv_msg(zmq::DONTWAIT).ok()?;
        let (event, value) = frame.split_first_chunk::<2>()?;
        let event = u32::from(u16::from_ne_bytes(*event));
        let value = i32::from_ne_bytes(*value.first_chunk::<4>()?);
        if frame.get_more() {
            // Skip the address: it is the endpoint, which we already know.
            let _ = self.socket.recv_msg(zmq::DONTWAIT);
        }
        Some(MonitorEvent { event, value })
    }

    fn count(&self, kind: &EventKind) {
        let counters = self.shared.counters();
        one(match kind {
            EventKind::Connected => &counters.connected,
            EventKind::Disconnected => &counters.disconnected,
            EventKind::Retried { .. } => &counters.retried,
            EventKind::AcceptFailed { .. } => &counters.accept_failed,
            EventKind::BindFailed { .. } => &counters.bind_failed,
            EventKind::HandshakeFailed(HandshakeFailure::Auth { .. }) => &counters.handshake_failed_auth,
            EventKind::HandshakeFailed(HandshakeFailure::NoDetail { .. }) => &counters.handshake_failed_other,
            EventKind::HandshakeFailed(_) => &counters.handshake_failed_protocol,
            EventKind::Undelivered { .. } | EventKind::Discarded { .. } => return,
        });
    }

    fn log(&mut self, peer: Option<&str>, kind: &EventKind) {
        let listening = self.server.is_none();
        let (label, text) = describe(kind, listening);
        // Throttle by host: a reconnecting client uses a new port each time.
        let host = match peer {
            Some(peer) if listening => peer.rsplit_once(':').map_or(peer, |(host, _)| host),
            other => other.unwrap_or_default(),
        };
        let Some(left_out) = self.log_throttle.admit((label, host.to_owned()), Instant::now()) else {
            return;
        };
        let (socket, peer) = (&*self.shared.name, peer.unwrap_or("unknown"));
        let own_key = self.own_key.map(|key| key.to_string()).unwrap_or_default();
        let peer_key = match kind {
            EventKind::HandshakeFailed(HandshakeFailure::Auth { key: Some(key) }) => key.to_string(),
            _ => String::new(),
        };
        match kind {
            EventKind::Connected | EventKind::Disconnected => {
                tracing::info!(socket, peer, left_out, "{text}");
            }
            EventKind::Retried { .. } => tracing::debug!(socket, peer, left_out, "{text}"),
            EventKind::HandshakeFailed(_) if !self.warn_of_handshakes => {
                tracing::debug!(socket, peer, own_key, "{text}");
            }
            _ => tracing::warn!(socket, peer, own_key, peer_key, left_out, "{text}"),
        }
    }
}

/// Returns the throttling key and the log message for an event.
fn describe(kind: &EventKind, listening: bool) -> (&'static str, String) {
    use HandshakeFailure::{Auth, MechanismMismatch, NoDetail, Protocol, WrongServerKey};
    match kind {
        EventKind::Connected => ("connected", "connected".into()),
        EventKind::Disconnected => ("disconnected", "connection closed".into()),
        EventKind::Retried { after } => ("retried", format!("cannot connect, retrying in {after:?}")),
        EventKind::AcceptFailed { error } => ("accept", format!("cannot accept a connection: {error}")),
        EventKind::BindFailed { error } => ("bind", format!("cannot bind the address: {error}")),
        EventKind::HandshakeFailed(Auth { .. }) if listening => {
            ("auth", "handshake refused: the peer's key is not authorized".into())
        }
        EventKind::HandshakeFailed(Auth { .. }) => {
            ("auth", "handshake failed: the peer rejected our key as not authorized".into())
        }
        EventKind::HandshakeFailed(WrongServerKey) => (
            "server-key",
            "handshake refused: the peer expects a different server key; one end has the wrong key".into(),
        ),
        EventKind::HandshakeFailed(MechanismMismatch) => {
            ("mechanism", "handshake refused: one end uses CURVE and the other does not".into())
        }
        EventKind::HandshakeFailed(Protocol(code)) => {
            ("protocol", format!("handshake failed: ZeroMQ protocol error (libzmq code {code:#x})"))
        }
        EventKind::HandshakeFailed(NoDetail { error }) if listening => {
            ("handshake", format!("connection closed during the handshake: {error}"))
        }
        EventKind::HandshakeFailed(NoDetail { error }) => (
            "handshake",
            format!("the peer hung up during the handshake ({error}); check that it has the expected key"),
        ),
        EventKind::Undelivered { .. } => ("undelivered", String::new()),
        EventKind::Discarded { .. } => ("discarded", String::new()),
    }
}
