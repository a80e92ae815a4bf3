//! Describes failed handshakes, for the log and the status.

use crate::driver::dialer::KeyMismatch;

/// Describes a key mismatch, as far as the dialing end can tell.
pub(crate) fn describe_mismatch(mismatch: KeyMismatch) -> &'static str {
    match mismatch {
        KeyMismatch::OursRefused => {
            "the peer rejected our key: the secret is correct, but this node is not configured there under \
             its name"
        }
        KeyMismatch::TheirsDiffers => {
            "the peer hung up during the handshake: it has just stopped, it has a different secret or key, \
             or another node listens there"
        }
        KeyMismatch::NoCurve => "the remote end does not use CURVE encryption",
    }
}

/// Describes why the listener refused a connection.
pub(super) fn refusal(kind: &zmq_link::EventKind) -> String {
    use zmq_link::EventKind::{AcceptFailed, HandshakeFailed};
    use zmq_link::HandshakeFailure::{Auth, MechanismMismatch, NoDetail, Protocol, WrongServerKey};
    match kind {
        HandshakeFailed(Auth { key: Some(key) }) => {
            format!(
                "its key {key} matches no configured node: it has a different secret, or is not configured \
                 here"
            )
        }
        HandshakeFailed(Auth { key: None }) => "its key matches no configured node".to_owned(),
        HandshakeFailed(WrongServerKey) => {
            "it expects a different server key: it has a different secret, or meant to reach another node"
                .to_owned()
        }
        HandshakeFailed(MechanismMismatch) => "it does not use CURVE encryption".to_owned(),
        HandshakeFailed(Protocol(code)) => format!("it does not speak ZeroMQ (code {code:#x})"),
        HandshakeFailed(NoDetail { error }) => format!("the connection closed during the handshake: {error}"),
        AcceptFailed { error } => format!("cannot accept the connection: {error}"),
        _ => String::new(),
    }
}
