//! Inputs and actions of a sender.

use std::time::Duration;

use crate::message::PublishedKey;
use crate::message::error::SendError;
use crate::message::frame::{Frame, SenderId};

/// The holder's address, according to the lock.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Whereabouts {
    /// `tcp://HOST:PORT`.
    pub address: String,
    /// Its fencing token; 0 if unknown.
    pub token: u64,
    /// The key for this address, if the holder has published one.
    pub key: Option<PublishedKey>,
}

impl Whereabouts {
    /// Whether one connection serves both. A runner that was restarted on the same port has another key.
    pub(super) fn is_same_place(&self, other: &Self) -> bool {
        self.address == other.address && self.key == other.key
    }
}

/// How long a message may take, and whether it waits for a holder.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SendOptions {
    /// The message fails after this time; `None` for no timeout.
    pub timeout: Option<Duration>,
    /// The timeout runs only while no holder is available: nobody holds the lease, or the holder refuses or
    /// cannot be reached. So a slow child slows its senders down, but does not make them fail.
    pub only_absence: bool,
    /// Wait while there is no holder. Otherwise the message fails as soon as it is clear that no holder will
    /// accept it.
    pub wait: bool,
}

/// A message was acknowledged.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Delivered {
    /// The sender.
    pub sender: SenderId,
    /// The message's sequence number.
    pub sequence: u64,
    /// The token of the holder that acknowledged it.
    pub token: u64,
}

/// What the caller must do.
#[derive(Debug)]
pub enum Action<T> {
    /// Look up the holder in the lock, and pass the result to [`looked_up`](super::Sender::looked_up).
    LookUp,
    /// Drop the current connection, and connect to this holder.
    Connect(Whereabouts),
    /// Send this over the connection.
    Send(Frame),
    /// A message was acknowledged, or has failed.
    Settle(T, Result<Delivered, SendError>),
}
