//! One task per id: runs the pure [`Sender`] over a real connection.

use std::fmt;
use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use tokio::sync::{OwnedSemaphorePermit, broadcast, mpsc, oneshot};
use tokio::task::JoinHandle;
use zmq_link::{Dealer, DealerOptions, Event, EventKind, HandshakeFailure, Incoming, Limits, Link};

use crate::message::OutboxOptions;
use crate::message::error::{LinkUpError, SendError};
use crate::message::frame::{Frame, SenderId};
use crate::message::lookup::Lookup;
use crate::message::sender::{Action, Delivered, SendOptions, Sender, Whereabouts};

/// Maximum number of messages handled in one batch.
const BATCH_SIZE: usize = 1024;
/// An idle connection is closed after this time.
const IDLE_TIMEOUT: Duration = Duration::from_secs(60);

/// How long to wait for more answers after a connection ended.
const LINGER: Duration = Duration::from_millis(10);

type Found = Result<Option<Whereabouts>, String>;
/// The outcome of one message.
type Outcome = Result<Delivered, SendError>;

/// A message for the send task of its id.
pub(crate) struct QueuedMessage {
    pub(crate) data: Bytes,
    pub(crate) options: SendOptions,
    pub(crate) ticket: AckTicket,
}

/// Reports the outcome of a message, and frees its capacity in the window.
pub(crate) struct AckTicket {
    outcome_sender: oneshot::Sender<Outcome>,
    _capacity: OwnedSemaphorePermit,
}

impl AckTicket {
    /// Returns a ticket that holds this capacity, and the receiver for the message's outcome.
    pub(crate) fn new(capacity: OwnedSemaphorePermit) -> (Self, oneshot::Receiver<Outcome>) {
        let (outcome_sender, outcome) = oneshot::channel();
        (Self { outcome_sender, _capacity: capacity }, outcome)
    }

    pub(crate) fn complete(self, outcome: Outcome) {
        // The caller may have stopped waiting.
        let _ = self.outcome_sender.send(outcome);
    }
}

impl fmt::Debug for AckTicket {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("AckTicket")
    }
}

pub(crate) struct SendTask {
    id: Arc<str>,
    core: Sender<AckTicket>,
    link: Arc<Link>,
    options: OutboxOptions,
    lookup: Arc<dyn Lookup>,
    connection: Option<HolderConnection>,
    lookup_task: Option<JoinHandle<Found>>,
    start: Instant,
}

/// A connection and its events.
struct HolderConnection {
    dealer: Dealer,
    events: broadcast::Receiver<Event>,
}

/// What woke the task.
enum WakeReason {
    Messages(usize),
    Frames,
    Event(EventKind),
    Found(Found),
    Time,
}

impl SendTask {
    pub(crate) fn new(
        id: Arc<str>,
        me: SenderId,
        link: Arc<Link>,
        options: OutboxOptions,
        lookup: Arc<dyn Lookup>,
    ) -> Self {
        let core = Sender::new(Arc::clone(&id), me);
        Self { id, core, link, options, lookup, connection: None, lookup_task: None, start: Instant::now() }
    }

    /// Runs until the outbox is dropped.
    pub(crate) async fn run(mut self, mut messages: mpsc::UnboundedReceiver<QueuedMessage>) {
        let (mut waiting, mut incoming) = (Vec::new(), Vec::new());
        loop {
            let reason = self.next_wake(&mut messages, &mut waiting, &mut incoming).await;
            let now = self.start.elapsed();
            match reason {
                WakeReason::Messages(0) => break,
                WakeReason::Messages(_) => {}
                WakeReason::Frames => self.receive_frames(now, &mut incoming),
                WakeReason::Event(kind) => self.handle_event(now, kind).await,
                WakeReason::Found(found) => self.core.looked_up(now, found),
                WakeReason::Time if self.core.unsettled() == 0 => self.close_idle(now),
                WakeReason::Time => {}
            }
            for QueuedMessage { data, options, ticket } in waiting.drain(..) {
                self.core.offer(now, data, ticket, options);
            }
            self.core.tick(now);
            self.perform_actions(now).await;
        }
        if let Some(lookup_task) = self.lookup_task.take() {
            lookup_task.abort();
        }
    }

    async fn next_wake(
        &mut self,
        messages: &mut mpsc::UnboundedReceiver<QueuedMessage>,
        waiting: &mut Vec<QueuedMessage>,
        incoming: &mut Vec<Incoming>,
    ) -> WakeReason {
        let due = self.core.due();
        let due = due.or_else(|| self.connection.is_some().then(|| self.start.elapsed() + IDLE_TIMEOUT));
        let sleep = async {
            match due.and_then(|due| self.start.checked_add(due)) {
                Some(at) => tokio::time::sleep_until(at.into()).await,
                None => std::future::pending().await,
            }
        };
        tokio::select! {
            reason = connection_wake(&mut self.connection, incoming) => reason,
            found = lookup_finished(&mut self.lookup_task) => WakeReason::Found(found),
            count = messages.recv_many(waiting, BATCH_SIZE) => WakeReason::Messages(count),
            () = sleep => WakeReason::Time,
        }
    }

    async fn handle_event(&mut self, now: Duration, kind: EventKind) {
        match kind {
            EventKind::Connected => self.core.line_up(now),
            EventKind::Disconnected => {
                self.receive_last_frames(now).await;
                self.core.line_down(now, "the holder closed it or stopped responding");
            }
            EventKind::HandshakeFailed(failure) => {
                let why = match failure {
                    HandshakeFailure::NoDetail { .. } => return,
                    HandshakeFailure::Auth { .. } => "it uses a different key file",
                    HandshakeFailure::WrongServerKey => "it uses a different key",
                    HandshakeFailure::MechanismMismatch => "only one side has a key file",
                    HandshakeFailure::Protocol(_) => "the peer does not speak ZeroMQ",
                };
                self.core.line_refused(now, why);
            }
            _ => {}
        }
    }

    fn receive_frames(&mut self, now: Duration, incoming: &mut Vec<Incoming>) {
        for Incoming { message, .. } in incoming.drain(..) {
            match Frame::decode(&message) {
                Ok(frame) => self.core.received(now, frame),
                Err(error) => tracing::debug!(id = &*self.id, %error, "ignored an invalid response"),
            }
        }
    }

    /// Closes a connection that ended; its queued messages are sent again over the next one. The event for the end can
    /// come before the last answers, which may be acknowledgements, so these are read first.
    async fn receive_last_frames(&mut self, now: Duration) {
        let (Some(mut connection), mut incoming) = (self.connection.take(), Vec::new()) else { return };
        while let Ok(1..) = tokio::time::timeout(LINGER, connection.dealer.recv_many(&mut incoming)).await {
            self.receive_frames(now, &mut incoming);
        }
    }

    fn close_idle(&mut self, now: Duration) {
        self.connection = None;
        self.core.line_down(now, "it was idle");
    }

    async fn perform_actions(&mut self, now: Duration) {
        while let Some(action) = self.core.next_action() {
            match action {
                Action::LookUp => {
                    let (lookup, id) = (Arc::clone(&self.lookup), Arc::clone(&self.id));
                    self.lookup_task = Some(tokio::spawn(async move { lookup.look_up(&id).await }));
                }
                Action::Connect(holder) => {
                    self.connection = None;
                    match self.connect(&holder).await {
                        Ok(connection) => {
                            // It may have connected before the subscription to its events.
                            if connection.dealer.counters().connected > 0 {
                                self.core.line_up(now);
                            }
                            self.connection = Some(connection);
                        }
                        Err(error) => self.core.line_down(now, &error.to_string()),
                    }
                }
                Action::Send(frame) => {
                    let refused = self
                        .connection
                        .as_ref()
                        .map(|connection| connection.dealer.sender().try_send(frame.encode()));
                    if let Some(Err(refused)) = refused {
                        self.connection = None;
                        self.core.line_down(now, &refused.error.to_string());
                    }
                }
                Action::Settle(ticket, outcome) => ticket.complete(outcome),
            }
        }
    }

    async fn connect(&self, holder: &Whereabouts) -> Result<HolderConnection, LinkUpError> {
        let security = self.options.encryption.or_published(holder.key.as_ref())?.towards_holder();
        let mut options = DealerOptions::new(format!("to {}", self.id), &holder.address, security);
        options.reconnect_max = Duration::from_millis(250);
        options.socket.max_message = self.options.max_message + (1 << 20);
        // Capacity for several attempts over one connection.
        let bytes = self.options.window_bytes.saturating_mul(4) + options.socket.max_message + (1 << 20);
        options.socket.outbound = Limits { messages: self.options.window.saturating_mul(4).max(1000), bytes };
        options.socket.inbound.bytes = options.socket.inbound.bytes.max(bytes);
        options.socket.high_water_mark = 100;
        let dealer = self.link.dealer(options).await?;
        let events = dealer.events();
        Ok(HolderConnection { dealer, events })
    }
}

async fn connection_wake(
    connection: &mut Option<HolderConnection>,
    incoming: &mut Vec<Incoming>,
) -> WakeReason {
    let Some(HolderConnection { dealer, events }) = connection else { return std::future::pending().await };
    tokio::select! {
        count = dealer.recv_many(incoming) => match count {
            0 => WakeReason::Event(EventKind::Disconnected),
            _ => WakeReason::Frames,
        },
        // If events were missed, the connection may have ended. Reconnecting is safe.
        event = events.recv() => WakeReason::Event(event.map_or(EventKind::Disconnected, |event| event.kind)),
    }
}

async fn lookup_finished(lookup_task: &mut Option<JoinHandle<Found>>) -> Found {
    let Some(task) = lookup_task else { return std::future::pending().await };
    let found = task.await.unwrap_or_else(|_| Err("the holder lookup failed".into()));
    *lookup_task = None;
    found
}
