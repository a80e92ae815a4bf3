//! Per-socket counters for metrics.

use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

macro_rules! counters {
    ($($name:ident: $help:literal,)*) => {
        /// The live counters of one socket.
        #[derive(Debug, Default)]
        pub(crate) struct Counters {
            $(pub(crate) $name: AtomicU64,)*
        }

        impl Counters {
            /// Reads the current values.
            pub(crate) fn snapshot(&self) -> Snapshot {
                Snapshot { $($name: self.$name.load(Relaxed),)* }
            }
        }

        /// A snapshot of one socket's counters. All are monotonic.
        #[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
        pub struct Snapshot {
            $(#[doc = $help] pub $name: u64,)*
        }

        impl Snapshot {
            /// Calls `to` with each counter's name, help text and value, for a daemon's `/metrics`.
            pub fn each(&self, mut to: impl FnMut(&'static str, &'static str, u64)) {
                $(to(stringify!($name), $help, self.$name);)*
            }
        }
    };
}

counters! {
    sent: "Messages handed to libzmq",
    sent_bytes: "Bytes handed to libzmq",
    received: "Messages received",
    received_bytes: "Bytes received",
    refused_full: "Messages rejected immediately because the queue to the peer was full",
    refused_too_large: "Messages rejected for exceeding the socket's limits",
    waited: "Sends that had to wait for queue capacity",
    held_back: "Times libzmq could not accept a peer's next message (high-water mark, or not connected)",
    unreachable: "Messages not delivered because their peer was not connected",
    cut_off: "Messages resent because the connection closed before their last frame",
    unsent_at_close: "Messages still queued when the socket was closed",
    unread_at_close: "Inbound messages still unread when the socket was closed",
    inbound_too_large: "Inbound messages discarded for exceeding the socket's limits",
    inbound_not_allowed: "Inbound messages discarded because the sender's key is no longer allowed",
    inbound_paused: "Times reading paused because the inbound queue was full",
    connected: "Connections that completed their handshake",
    disconnected: "Connections that ended after their handshake",
    retried: "Reconnection attempts",
    handshake_failed_auth: "Handshakes that failed because a key was rejected",
    handshake_failed_protocol: "Handshakes that failed with a protocol error or the wrong server key",
    handshake_failed_other: "Handshakes that ended or timed out without a reason given",
    accept_failed: "Connections that could not be accepted",
    bind_failed: "Failed attempts to bind an address",
    zap_allowed: "Keys accepted",
    zap_denied: "Keys rejected",
}

/// Increments a counter.
pub(crate) fn one(counter: &AtomicU64) {
    counter.fetch_add(1, Relaxed);
}

/// Adds `number` to a counter.
pub(crate) fn many(counter: &AtomicU64, number: usize) {
    counter.fetch_add(number as u64, Relaxed);
}
