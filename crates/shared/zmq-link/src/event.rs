//! Events of a socket and its connections.

use std::sync::Arc;
use std::time::Duration;

use crate::error::SendError;
use crate::key::KeyId;
use crate::message::PeerId;

/// Something that happened to a socket.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Event {
    /// The socket's name.
    pub socket: Arc<str>,
    /// The peer's address, if known.
    pub peer: Option<String>,
    /// What happened.
    pub kind: EventKind,
}

/// The kinds of socket events.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub enum EventKind {
    /// A connection is up: the handshake is done.
    Connected,
    /// An established connection has ended, or missed its heartbeats for too long.
    Disconnected,
    /// A connection was made and the handshake failed.
    HandshakeFailed(HandshakeFailure),
    /// A DEALER will try to connect again.
    Retried {
        /// The delay before the next attempt.
        after: Duration,
    },
    /// A connection could not be accepted, usually because of too many open files.
    AcceptFailed {
        /// The OS error.
        error: String,
    },
    /// Binding an address failed.
    BindFailed {
        /// The OS error.
        error: String,
    },
    /// Queued messages will not be delivered.
    Undelivered {
        /// The recipient; empty on a DEALER.
        to: PeerId,
        /// Number of messages.
        messages: usize,
        /// Why they will not be delivered.
        reason: SendError,
    },
    /// An inbound message was discarded.
    Discarded {
        /// The sender; empty on a DEALER.
        from: PeerId,
        /// Why it was discarded.
        reason: Discard,
    },
}

/// Why an inbound message was discarded.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Discard {
    /// It exceeds the socket's byte or frame limit.
    TooLarge,
    /// The sender's key is no longer allowed.
    NotAllowed,
}

/// Why a handshake failed.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum HandshakeFailure {
    /// We rejected the peer's key, or the peer rejected ours.
    Auth {
        /// The rejected key, if known.
        key: Option<KeyId>,
    },
    /// The peer used the wrong server key, so its handshake could not be decrypted.
    WrongServerKey,
    /// One end encrypts and the other does not.
    MechanismMismatch,
    /// Any other protocol error, with libzmq's code.
    Protocol(u32),
    /// The connection closed or timed out.
    NoDetail {
        /// The OS error.
        error: String,
    },
}
