//! The listening end: a ROUTER.

use std::sync::Arc;
use std::time::Duration;

use tokio::sync::broadcast;

use crate::counters::Snapshot;
use crate::error::{LinkError, SendError};
use crate::event::Event;
use crate::handle::{Handle, Inbound, Refused};
use crate::key::KeyPair;
use crate::message::{Incoming, Multipart, PeerId};
use crate::owner::CloseReport;

/// A listening socket that addresses each peer by its routing ID. Dropping it closes it without waiting,
/// unless senders remain.
#[derive(Debug)]
pub struct Router {
    sender: RouterSender,
    inbound: Inbound,
    endpoint: String,
}

/// The sending end of a [`Router`]. Cheap to clone; keeps the socket open.
#[derive(Debug, Clone)]
pub struct RouterSender(Arc<Handle>);

impl Router {
    pub(crate) fn new(handle: Handle, endpoint: String) -> Self {
        let inbound = handle.inbound();
        Self { sender: RouterSender(Arc::new(handle)), inbound, endpoint }
    }

    /// The address that was bound, with the real port.
    pub fn endpoint(&self) -> &str {
        &self.endpoint
    }

    /// A handle for sending.
    pub fn sender(&self) -> RouterSender {
        self.sender.clone()
    }

    /// Receives the next message; `None` once the socket is closed and drained. Cancel-safe.
    pub async fn recv(&mut self) -> Option<Incoming> {
        self.inbound.recv().await
    }

    /// Waits for messages, appends those available and returns their number; 0 once closed and drained.
    /// Cancel-safe.
    pub async fn recv_many(&mut self, into: &mut Vec<Incoming>) -> usize {
        self.inbound.recv_many(into).await
    }

    /// Receives the next message without waiting.
    pub fn try_recv(&mut self) -> Option<Incoming> {
        self.inbound.try_recv()
    }

    /// Switches to another key pair by rebinding the same address. Existing connections close, and their
    /// clients need the new public key to reconnect.
    ///
    /// # Errors
    ///
    /// The address cannot be rebound within 2 s. No client can connect until another call succeeds.
    pub async fn rebind(&self, key: KeyPair) -> Result<(), LinkError> {
        self.sender.0.rebind(key).await
    }

    /// Stops accepting messages, flushes the queue for up to `linger`, and closes. Returns `None` if the link
    /// was already closed.
    pub async fn close(self, linger: Duration) -> Option<CloseReport> {
        self.sender.0.close(linger).await
    }

    /// Subscribes to the socket's events. A receiver that lags by 1024 events is told how many it missed.
    pub fn events(&self) -> broadcast::Receiver<Event> {
        self.sender.events()
    }

    /// A snapshot of the socket's counters.
    pub fn counters(&self) -> Snapshot {
        self.sender.counters()
    }
}

impl RouterSender {
    /// Queues a message, waiting for capacity in this peer's queue. Messages keep call order. If the peer
    /// turns out not to be connected, the loss is counted and reported as an event; use
    /// [`RouterSender::deliver`] to get it as an error.
    ///
    /// # Errors
    ///
    /// Fails immediately if the message exceeds the limits or the socket is closed. Dropping the future while
    /// it waits sends nothing.
    pub async fn send(&self, to: &PeerId, message: Multipart) -> Result<(), SendError> {
        self.0.send(to, message).await
    }

    /// Queues several messages to one peer; cheaper than sending them one by one.
    ///
    /// # Errors
    ///
    /// Same as [`RouterSender::send`]; if any message exceeds the limits, none is sent. Dropping the future
    /// while it waits may leave the first ones queued.
    pub async fn send_all(
        &self,
        to: &PeerId,
        messages: impl IntoIterator<Item = Multipart>,
    ) -> Result<(), SendError> {
        self.0.send_all(to, messages).await
    }

    /// Queues a message if there is capacity now.
    ///
    /// # Errors
    ///
    /// Returns the message to the caller, with [`SendError::Full`] if the queue is full.
    pub fn try_send(&self, to: &PeerId, message: Multipart) -> Result<(), Refused> {
        self.0.try_send(to, message)
    }

    /// Queues a message and waits until libzmq has accepted it for a connected peer, or that has failed. This
    /// is not an acknowledgement: messages in flight are lost if the connection closes.
    ///
    /// # Errors
    ///
    /// As [`RouterSender::send`], and [`SendError::Unreachable`].
    pub async fn deliver(&self, to: &PeerId, message: Multipart) -> Result<(), SendError> {
        self.0.deliver(to, message).await
    }

    /// See [`Router::events`].
    pub fn events(&self) -> broadcast::Receiver<Event> {
        self.0.events()
    }

    /// See [`Router::counters`].
    pub fn counters(&self) -> Snapshot {
        self.0.counters()
    }
}
