//! Errors in sending messages and setting up connections.

use std::time::Duration;

use crate::message::frame::Refusal;

/// Why a message failed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum SendError {
    /// Nobody holds the lease.
    #[error("nobody holds {id} now: start a runner for it, or send with --wait{}", uncertainty(*.maybe_taken))]
    NoHolder {
        /// The id that the message was sent to.
        id: String,
        /// An earlier attempt may have reached the child.
        maybe_taken: bool,
    },
    /// The holder refuses all messages, and no other holder is known.
    #[error("the holder of {id} at {address} is not accepting messages: {why}{}", uncertainty(*.maybe_taken))]
    Refused {
        /// The id that the message was sent to.
        id: String,
        /// Its holder's address.
        address: String,
        /// Its reason.
        why: String,
        /// An earlier attempt may have reached the child.
        maybe_taken: bool,
    },
    /// The holder refuses this message.
    #[error("{id} rejected the message: {}", content(*.why))]
    Content {
        /// The id that the message was sent to.
        id: String,
        /// The holder's reason.
        why: Refusal,
    },
    /// The message exceeds the sender's own size limit.
    #[error("the message is too large: {bytes} bytes, the limit is {max}")]
    TooLarge {
        /// Its size in bytes.
        bytes: usize,
        /// The limit in bytes.
        max: usize,
    },
    /// No acknowledgement in time.
    #[error("{id} did not acknowledge within {within:?}: {trouble}{}", uncertainty(*.maybe_taken))]
    TimedOut {
        /// The id that the message was sent to.
        id: String,
        /// The timeout.
        within: Duration,
        /// The last problem.
        trouble: String,
        /// An attempt may have reached the child.
        maybe_taken: bool,
    },
    /// The id is invalid.
    #[error("invalid id {0:?}: must be 1 to 200 bytes long, without control characters")]
    Id(String),
    /// The outbox was closed or its runtime ended.
    #[error("the outbox was closed before the message was acknowledged")]
    Closed,
}

impl SendError {
    /// Whether the child may have received the message anyway.
    pub fn maybe_taken(&self) -> bool {
        match self {
            Self::NoHolder { maybe_taken, .. }
            | Self::Refused { maybe_taken, .. }
            | Self::TimedOut { maybe_taken, .. } => *maybe_taken,
            Self::Content { .. } | Self::TooLarge { .. } | Self::Id(_) => false,
            Self::Closed => true,
        }
    }
}

fn uncertainty(maybe_taken: bool) -> &'static str {
    if maybe_taken { " (the message may have been delivered anyway)" } else { "" }
}

fn content(why: Refusal) -> &'static str {
    match why {
        Refusal::Newline => {
            "it contains a newline, but the command reads lines; run it with --stdin frames or json"
        }
        Refusal::TooLarge => "it is larger than the holder allows",
        _ => "it was refused",
    }
}

impl Refusal {
    /// The reason as text, for error messages.
    pub(crate) fn text(self) -> &'static str {
        match self {
            Self::NotHolder => "it does not hold the lease",
            Self::Stopping => "its command is being stopped or started",
            Self::Gap => "an earlier message is missing",
            Self::Turn => "a newer lease has begun",
            Self::Newline => "a message contains a newline",
            Self::TooLarge => "a message is too large",
            Self::Version => "it uses a different protocol version",
            Self::StdinClosed => "the command reads none, or has closed its stdin",
            Self::AcksClosed => {
                "the command has closed file descriptor 3, which it needs for acknowledgements"
            }
        }
    }
}

/// Why messages cannot be received or sent at all.
#[derive(Debug, thiserror::Error)]
pub enum LinkUpError {
    /// The settings contradict each other.
    #[error("messages: {0}")]
    Limits(&'static str),
    /// The connection could not be created.
    #[error(transparent)]
    Link(#[from] zmq_link::LinkError),
    /// The key cannot be used.
    #[error(transparent)]
    Key(#[from] zmq_link::KeyError),
}
