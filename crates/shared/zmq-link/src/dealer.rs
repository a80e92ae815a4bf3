//! The connecting end: a DEALER.

use std::sync::Arc;
use std::time::Duration;

use tokio::sync::broadcast;

use crate::counters::Snapshot;
use crate::error::SendError;
use crate::event::Event;
use crate::handle::{Handle, Inbound, Refused};
use crate::message::{Incoming, Multipart, PeerId};
use crate::owner::CloseReport;

/// A socket that connects to one server. Dropping it closes it without waiting, unless senders remain.
#[derive(Debug)]
pub struct Dealer {
    sender: DealerSender,
    inbound: Inbound,
    endpoint: String,
}

/// The sending end of a [`Dealer`]. Cheap to clone; keeps the socket open.
#[derive(Debug, Clone)]
pub struct DealerSender(Arc<Handle>);

/// The one peer of a DEALER.
const SERVER: fn() -> PeerId = PeerId::default;

impl Dealer {
    pub(crate) fn new(handle: Handle, endpoint: String) -> Self {
        let inbound = handle.inbound();
        Self { sender: DealerSender(Arc::new(handle)), inbound, endpoint }
    }

    /// The server's address, as it was given.
    pub fn endpoint(&self) -> &str {
        &self.endpoint
    }

    /// A handle for sending.
    pub fn sender(&self) -> DealerSender {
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

impl DealerSender {
    /// Queues a message, waiting for capacity. Messages keep call order. While disconnected, the queue fills
    /// up.
    ///
    /// # Errors
    ///
    /// Fails immediately if the message exceeds the limits or the socket is closed. Dropping the future while
    /// it waits sends nothing.
    pub async fn send(&self, message: Multipart) -> Result<(), SendError> {
        self.0.send(&SERVER(), message).await
    }

    /// Queues several messages; cheaper than sending them one by one.
    ///
    /// # Errors
    ///
    /// Same as [`DealerSender::send`]; if any message exceeds the limits, none is sent. Dropping the future
    /// while it waits may leave the first ones queued.
    pub async fn send_all(&self, messages: impl IntoIterator<Item = Multipart>) -> Result<(), SendError> {
        self.0.send_all(&SERVER(), messages).await
    }

    /// Queues a message if there is capacity now.
    ///
    /// # Errors
    ///
    /// Returns the message to the caller, with [`SendError::Full`] if the queue is full.
    pub fn try_send(&self, message: Multipart) -> Result<(), Refused> {
        self.0.try_send(&SERVER(), message)
    }

    /// Queues a message and waits until libzmq has accepted it for an established connection. This is not an
    /// acknowledgement: messages in flight are lost if the connection closes.
    ///
    /// # Errors
    ///
    /// As [`DealerSender::send`].
    pub async fn deliver(&self, message: Multipart) -> Result<(), SendError> {
        self.0.deliver(&SERVER(), message).await
    }

    /// See [`Dealer::events`].
    pub fn events(&self) -> broadcast::Receiver<Event> {
        self.0.events()
    }

    /// See [`Dealer::counters`].
    pub fn counters(&self) -> Snapshot {
        self.0.counters()
    }
}
