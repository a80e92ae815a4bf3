//! Turns libzmq's monitor events into connection events. Pure.
//!
//! libzmq identifies a connection by its descriptor when it opens and closes, but not in handshake events. On
//! a listening socket the tracker infers it. A rejected key comes with the address that the ZAP handler saw;
//! any other failed handshake is immediately followed by its disconnect. A successful handshake belongs to
//! the only connection that is handshaking; if there are several, the address stays unknown.

use std::collections::HashMap;
use std::time::Duration;

use crate::event::{EventKind, HandshakeFailure};
use crate::ffi;
use crate::zap::Denial;

/// An event from a monitor socket.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct MonitorEvent {
    pub(crate) event: u32,
    pub(crate) value: i32,
}

/// The connections of one socket.
#[derive(Debug, Default)]
pub(crate) struct ConnectionTracker {
    connections: HashMap<i32, Connection>,
    /// A failed handshake; the next disconnect identifies its connection.
    failed: Option<HandshakeFailure>,
    /// Addresses of peers whose key was rejected and whose connection is still open.
    refused: Vec<String>,
    /// Number of established connections that could not be told apart.
    unidentified: usize,
}

#[derive(Debug)]
struct Connection {
    peer: Option<String>,
    established: bool,
}

/// The peer's address, if known, and the event.
pub(crate) type ConnectionEvent = (Option<String>, EventKind);

impl ConnectionTracker {
    /// Processes a monitor event and returns the resulting connection event, if any. `peer` is the
    /// descriptor's remote address if the event has one, or the server's address on a connecting socket.
    /// `denial` is called when a key was rejected.
    pub(crate) fn track(
        &mut self,
        raw: &MonitorEvent,
        peer: Option<String>,
        denial: impl FnOnce() -> Option<Denial>,
    ) -> Option<ConnectionEvent> {
        match raw.event {
            ffi::ZMQ_EVENT_ACCEPTED | ffi::ZMQ_EVENT_CONNECTED => {
                self.connections.insert(raw.value, Connection { peer, established: false });
                None
            }
            ffi::ZMQ_EVENT_HANDSHAKE_SUCCEEDED => Some((self.succeeded(), EventKind::Connected)),
            ffi::ZMQ_EVENT_HANDSHAKE_FAILED_AUTH => Some(self.refused(denial())),
            ffi::ZMQ_EVENT_HANDSHAKE_FAILED_PROTOCOL => {
                self.failed = Some(protocol_failure(raw.value.cast_unsigned()));
                None
            }
            ffi::ZMQ_EVENT_HANDSHAKE_FAILED_NO_DETAIL => {
                self.failed = Some(HandshakeFailure::NoDetail { error: system_error(raw.value) });
                None
            }
            ffi::ZMQ_EVENT_DISCONNECTED => self.ended(raw.value),
            ffi::ZMQ_EVENT_CONNECT_RETRIED => {
                let after = Duration::from_millis(u64::try_from(raw.value).unwrap_or(0));
                Some((peer, EventKind::Retried { after }))
            }
            ffi::ZMQ_EVENT_ACCEPT_FAILED => {
                Some((None, EventKind::AcceptFailed { error: system_error(raw.value) }))
            }
            _ => None,
        }
    }

    /// Records that this socket closed all its connections, which libzmq does not report. Returns the peers
    /// of the established ones.
    pub(crate) fn all_ended(&mut self) -> Vec<Option<String>> {
        let established = self.connections.drain().filter(|(_, connection)| connection.established);
        let mut peers: Vec<Option<String>> = established.map(|(_, connection)| connection.peer).collect();
        peers.resize(peers.len() + std::mem::take(&mut self.unidentified), None);
        self.refused.clear();
        self.failed = None;
        peers
    }

    fn succeeded(&mut self) -> Option<String> {
        let mut in_handshake = self.connections.values_mut().filter(|connection| !connection.established);
        if let (Some(only), None) = (in_handshake.next(), in_handshake.next()) {
            only.established = true;
            return only.peer.clone();
        }
        self.unidentified += 1;
        None
    }

    fn refused(&mut self, denial: Option<Denial>) -> (Option<String>, EventKind) {
        let key = denial.as_ref().and_then(|denial| denial.key);
        let address = denial.map(|denial| denial.address);
        let in_handshake = || self.connections.values().filter(|connection| !connection.established);
        // Use the full address, with its port, if only one connection is handshaking.
        let exact =
            in_handshake().next().filter(|_| in_handshake().count() == 1).and_then(|only| only.peer.clone());
        if self.refused.len() < self.connections.len() {
            self.refused.extend(address.clone());
        }
        (exact.or(address), EventKind::HandshakeFailed(HandshakeFailure::Auth { key }))
    }

    fn ended(&mut self, fd: i32) -> Option<ConnectionEvent> {
        let connection = self.connections.remove(&fd)?;
        if let Some(failure) = self.failed.take() {
            return Some((connection.peer, EventKind::HandshakeFailed(failure)));
        }
        if connection.established {
            return Some((connection.peer, EventKind::Disconnected));
        }
        let host = connection.peer.as_deref().map(host);
        if let Some(at) = self.refused.iter().position(|refused| Some(bare_host(refused)) == host) {
            self.refused.swap_remove(at);
            return None;
        }
        if self.unidentified > 0 {
            self.unidentified -= 1;
            return Some((connection.peer, EventKind::Disconnected));
        }
        None
    }
}

/// The host of `host:port`.
fn host(address: &str) -> &str {
    address.rsplit_once(':').map_or(address, |(host, _)| bare_host(host))
}

fn bare_host(host: &str) -> &str {
    host.trim_start_matches('[').trim_end_matches(']').trim_start_matches("::ffff:")
}

fn protocol_failure(code: u32) -> HandshakeFailure {
    match code {
        ffi::ZMQ_PROTOCOL_ERROR_ZMTP_CRYPTOGRAPHIC => HandshakeFailure::WrongServerKey,
        ffi::ZMQ_PROTOCOL_ERROR_ZMTP_MECHANISM_MISMATCH => HandshakeFailure::MechanismMismatch,
        other => HandshakeFailure::Protocol(other),
    }
}

fn system_error(number: i32) -> String {
    if number == 0 {
        return "closed by the peer, or timed out".into();
    }
    std::io::Error::from_raw_os_error(number).to_string()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn track(tracker: &mut ConnectionTracker, event: u32, value: i32, peer: &str) -> Option<ConnectionEvent> {
        let denial = Denial { key: None, address: "10.0.0.9".into() };
        tracker.track(&MonitorEvent { event, value }, Some(peer.to_owned()), || Some(denial))
    }

    #[test]
    fn a_connection_that_stood_has_ended() {
        let mut tracker = ConnectionTracker::default();
        assert_eq!(track(&mut tracker, ffi::ZMQ_EVENT_ACCEPTED, 7, "10.0.0.1:5"), None);
        let peer = Some("10.0.0.1:5".to_owned());
        let event = track(&mut tracker, ffi::ZMQ_EVENT_HANDSHAKE_SUCCEEDED, 0, "");
        assert_eq!(event, Some((peer.clone(), EventKind::Connected)));
        let event = track(&mut tracker, ffi::ZMQ_EVENT_DISCONNECTED, 7, "");
        assert_eq!(event, Some((peer, EventKind::Disconnected)));
        assert_eq!(track(&mut tracker, ffi::ZMQ_EVENT_DISCONNECTED, 7, ""), None, "not twice");
    }

    #[test]
    fn failed_handshake_is_reported_once_with_its_address() {
        let mut tracker = ConnectionTracker::default();
        track(&mut tracker, ffi::ZMQ_EVENT_ACCEPTED, 7, "10.0.0.1:5");
        track(&mut tracker, ffi::ZMQ_EVENT_ACCEPTED, 8, "10.0.0.2:6");
        let code = ffi::ZMQ_PROTOCOL_ERROR_ZMTP_CRYPTOGRAPHIC.cast_signed();
        assert_eq!(track(&mut tracker, ffi::ZMQ_EVENT_HANDSHAKE_FAILED_PROTOCOL, code, ""), None);
        let event = track(&mut tracker, ffi::ZMQ_EVENT_DISCONNECTED, 8, "");
        let failed = EventKind::HandshakeFailed(HandshakeFailure::WrongServerKey);
        assert_eq!(event, Some((Some("10.0.0.2:6".into()), failed)));
    }

    #[test]
    fn a_refused_key_is_no_connection_that_ended() {
        let mut tracker = ConnectionTracker::default();
        track(&mut tracker, ffi::ZMQ_EVENT_ACCEPTED, 7, "10.0.0.9:5");
        track(&mut tracker, ffi::ZMQ_EVENT_ACCEPTED, 8, "10.0.0.2:6");
        let event = track(&mut tracker, ffi::ZMQ_EVENT_HANDSHAKE_FAILED_AUTH, 400, "");
        let failed = EventKind::HandshakeFailed(HandshakeFailure::Auth { key: None });
        assert_eq!(event, Some((Some("10.0.0.9".into()), failed)));
        track(&mut tracker, ffi::ZMQ_EVENT_HANDSHAKE_SUCCEEDED, 0, "");
        assert_eq!(track(&mut tracker, ffi::ZMQ_EVENT_DISCONNECTED, 7, ""), None);
        let event = track(&mut tracker, ffi::ZMQ_EVENT_DISCONNECTED, 8, "");
        assert_eq!(event, Some((Some("10.0.0.2:6".into()), EventKind::Disconnected)));
    }
}
