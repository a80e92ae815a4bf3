//! Drives one socket for the owner: receives, sends and closes.

use std::collections::{HashMap, VecDeque};
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::{Duration, Instant};

use zmq::{Message, Socket};

use crate::counters::{many, one};
use crate::error::SendError;
use crate::event::{Discard, EventKind};
use crate::ffi;
use crate::log_kinds::ThrottleByKind;
use crate::message::{Incoming, Multipart, Peer, PeerId, received};
use crate::options::{Limits, SocketOptions};
use crate::outbox::{Freed, Outgoing};
use crate::owner::held::{Charge, Held};
use crate::owner::monitor::{ConnectionState, Monitor};
use crate::owner::pending::{Closing, Rebinding};
use crate::owner::readiness::Readiness;
use crate::owner::reconnect::Reconnector;
use crate::owner::sender_auth::SenderAuth;
use crate::shared::Shared;

/// Maximum number of messages read at once, so that other sockets are not starved.
const BATCH: usize = 512;
/// Retry interval for a ROUTER's blocked peers, in case a rare race loses libzmq's capacity notification.
const RETRY_BLOCKED_AFTER: Duration = Duration::from_millis(5);

/// When the owner must service a socket again.
#[derive(Debug, Default, Clone, Copy)]
pub(super) struct NextService {
    /// There is more work right now.
    pub(super) again: bool,
    /// No later than this.
    pub(super) by: Option<Instant>,
}

/// A socket and its in-flight messages.
pub(super) struct Driver {
    pub(super) id: u64,
    pub(super) shared: Arc<Shared>,
    pub(super) options: SocketOptions,
    pub(super) readiness: Readiness,
    /// `None` after the close, while waiting for libzmq to dispose of it.
    pub(super) socket: Option<Socket>,
    pub(super) monitor: Monitor,
    pub(super) endpoint: String,
    pub(super) side: Side,
    /// Whether messages can be handed to libzmq: always on a ROUTER, and on a DEALER while it is connected.
    pub(super) is_up: bool,
    /// On a DEALER, the sender of all messages.
    pub(super) server: Arc<Peer>,
    /// Messages that libzmq could not accept yet, per peer.
    pub(super) waiting: HashMap<PeerId, VecDeque<Outgoing>>,
    pub(super) held: Held,
    pub(super) closing: Option<Closing>,
    pub(super) rebinding: Option<Rebinding>,
    /// Receive buffer, holding the latest frame.
    pub(super) frame: Message,
    pub(super) scratch: Scratch,
    pub(super) log_throttle: ThrottleByKind<LogKind>,
}

/// Whether the socket listens or connects.
pub(super) enum Side {
    /// A ROUTER, with its sender authentication.
    Listens(SenderAuth),
    /// A DEALER, with its reconnect logic.
    Connects(Box<Reconnector>),
}

/// Kinds of lines that the driver logs.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub(super) enum LogKind {
    Unreachable,
    Discarded(PeerId),
}

/// Buffers reused across passes.
#[derive(Default)]
pub(super) struct Scratch {
    intake: Vec<Outgoing>,
    freed: Vec<Freed>,
    undelivered: Vec<(PeerId, usize)>,
    sent: usize,
    sent_bytes: usize,
}

/// What libzmq did with a message.
enum Attempt {
    Taken,
    /// There is no capacity.
    Later,
    /// The connection closed mid-message; the whole message is resent on the next one.
    CutOff,
    Unreachable,
}

/// `charge` is called only once libzmq has capacity, because the refund of a charge can wake the owner.
fn attempt(
    socket: &mut Socket,
    to: Option<&PeerId>,
    message: &Multipart,
    mut charge: impl FnMut() -> Option<Charge>,
) -> Attempt {
    if let Some(to) = to {
        match ffi::send(socket, to.as_bytes(), true) {
            Ok(()) => {}
            Err(zmq::Error::EHOSTUNREACH) => return Attempt::Unreachable,
            Err(_) => return Attempt::Later,
        }
    }
    let last = message.len() - 1;
    for (index, frame) in message.iter().enumerate() {
        // libzmq copies or shares the frame, so we still have the message if it has no capacity.
        let sent = match (index == last).then(&mut charge).flatten() {
            Some(charge) => ffi::send_last_with(socket, frame.clone(), charge),
            None => ffi::send(socket, frame, index < last),
        };
        if sent.is_ok() {
            continue;
        }
        if index == 0 {
            return Attempt::Later;
        }
        // libzmq discards the rest of the message, but must still be given every remaining frame.
        for (rest, frame) in message.iter().enumerate().skip(index + 1) {
            let _ = ffi::send(socket, frame, rest < last);
        }
        return Attempt::CutOff;
    }
    Attempt::Taken
}

impl Driver {
    /// Processes all messages and events that are ready. Also returns whether libzmq is done with a closed
    /// socket.
    pub(super) fn service(&mut self, now: Instant) -> (NextService, bool) {
        self.shared.signal.lower();
        let report = self.monitor.poll();
        if let (Side::Connects(_), Some(state)) = (&self.side, report.connection) {
            self.is_up = state == ConnectionState::Up;
        }
        let mut next = NextService { again: report.more, by: None };
        if self.socket.is_some() {
            // Deliver a connection's messages before publishing its disconnect.
            while self.receive() && report.connection.is_some() {}
            self.monitor.publish();
            self.send();
            // This must be the last socket call before sleeping: any later signal from libzmq wakes us.
            next.again |= self.has_work();
            next.by = match &mut self.side {
                Side::Listens(_) => (!self.waiting.is_empty()).then_some(now + RETRY_BLOCKED_AFTER),
                Side::Connects(reconnector) => {
                    self.socket.as_mut().and_then(|socket| reconnector.poll(socket, report.connection, now))
                }
            };
        }
        self.monitor.publish();
        (next, report.stopped)
    }

    fn routes(&self) -> bool {
        matches!(self.side, Side::Listens(_))
    }

    fn has_work(&self) -> bool {
        let Some(events) = self.socket.as_ref().and_then(|socket| socket.get_events().ok()) else {
            return false;
        };
        let reads = events.contains(zmq::POLLIN) && self.shared.inbox.capacity().messages > 0;
        // A ROUTER is writable when any peer has capacity, not necessarily the blocked one.
        let writes =
            events.contains(zmq::POLLOUT) && !self.waiting.is_empty() && !self.routes() && self.is_up;
        reads || writes
    }

    /// Receives a batch of messages. Returns whether there may be more.
    fn receive(&mut self) -> bool {
        let capacity = self.shared.inbox.capacity();
        let most = capacity.messages.min(BATCH);
        let (mut batch, mut cost, mut bytes) = (Vec::new(), 0, 0);
        if let Side::Listens(senders) = &mut self.side {
            senders.next_batch();
        }
        while batch.len() < most && cost < capacity.bytes {
            match self.next_message() {
                None => break,
                Some(Err((from, reason))) => self.discarded(from, reason),
                Some(Ok(incoming)) => {
                    cost += incoming.message.cost();
                    bytes += incoming.message.byte_len();
                    batch.push(incoming);
                }
            }
        }
        let taken = batch.len();
        if taken > 0 {
            many(&self.shared.counters().received, taken);
            many(&self.shared.counters().received_bytes, bytes);
            self.shared.inbox.add(batch, cost);
        }
        taken > 0 && taken == most
    }

    /// The next whole message, or why it is discarded.
    fn next_message(&mut self) -> Option<Result<Incoming, (PeerId, Discard)>> {
        let socket = self.socket.as_ref()?;
        let frame = &mut self.frame;
        socket.recv(frame, zmq::DONTWAIT).ok()?;
        let mut from = Ok(Arc::clone(&self.server));
        let mut more = true;
        if let Side::Listens(senders) = &mut self.side {
            let id = PeerId::new(frame);
            more = frame.get_more();
            // Messages arrive atomically, so the remaining frames are always ready.
            if more {
                socket.recv(frame, zmq::DONTWAIT).ok()?;
            }
            from = senders.sender(id, frame);
        }
        let (mut message, mut bytes, mut frames) = (Multipart::default(), 0, 0);
        while more {
            more = frame.get_more();
            (frames, bytes) = (frames + 1, bytes + frame.len());
            if frames <= self.options.max_frames && bytes <= self.options.max_message {
                message.push(received(frame));
            }
            if more {
                socket.recv(frame, zmq::DONTWAIT).ok()?;
            }
        }
        Some(match from {
            Err(id) => Err((id, Discard::NotAllowed)),
            Ok(peer) if message.len() < frames => Err((peer.id.clone(), Discard::TooLarge)),
            Ok(from) => Ok(Incoming { from, message }),
        })
    }

    fn discarded(&mut self, from: PeerId, reason: Discard) {
        let counters = self.shared.counters();
        let (counter, text) = match reason {
            Discard::TooLarge => (&counters.inbound_too_large, "it exceeds the limits of the socket"),
            Discard::NotAllowed => (&counters.inbound_not_allowed, "its sender's key is no longer allowed"),
        };
        one(counter);
        if let Some(left_out) = self.log_throttle.admit(LogKind::Discarded(from.clone()), Instant::now()) {
            let socket = &*self.shared.name;
            tracing::warn!(socket, peer = %from, left_out, "discarded an inbound message: {text}");
        }
        self.shared.publish(None, EventKind::Discarded { from, reason });
    }

    fn send(&mut self) {
        let mut waiting = std::mem::take(&mut self.waiting);
        waiting.retain(|_, queue| {
            while queue.front_mut().is_some_and(|item| self.send_item(item)) {
                queue.pop_front();
            }
            !queue.is_empty()
        });
        let mut intake = std::mem::take(&mut self.scratch.intake);
        self.shared.outbox.fetch(&mut intake);
        for mut item in intake.drain(..) {
            if let Some(queue) = waiting.get_mut(&item.to) {
                queue.push_back(item);
            } else if !self.send_item(&mut item) {
                one(&self.shared.counters().held_back);
                waiting.insert(item.to.clone(), VecDeque::from([item]));
            }
        }
        self.scratch.intake = intake;
        self.waiting = waiting;
        many(&self.shared.counters().sent, std::mem::take(&mut self.scratch.sent));
        many(&self.shared.counters().sent_bytes, std::mem::take(&mut self.scratch.sent_bytes));
        self.held.forget_settled();
        self.shared.outbox.free(&mut self.scratch.freed);
        self.report_undelivered();
    }

    /// Hands messages to libzmq; `false` if it ran out of capacity and some must wait.
    fn send_item(&mut self, item: &mut Outgoing) -> bool {
        let routes = self.routes();
        let mut used = Limits::default();
        while let Some(message) = item.messages.front() {
            let attempt = match &mut self.socket {
                Some(socket) if routes && !self.held.is_full(&item.to) => {
                    let charge = || self.held.charge(&item.to, message.cost(), &self.shared.signal);
                    attempt(socket, Some(&item.to), message, charge)
                }
                Some(socket) if !routes && self.is_up => attempt(socket, None, message, || None),
                _ => Attempt::Later,
            };
            let outcome = match attempt {
                Attempt::Later => break,
                Attempt::CutOff => {
                    one(&self.shared.counters().cut_off);
                    break;
                }
                Attempt::Taken => {
                    self.scratch.sent += 1;
                    self.scratch.sent_bytes += message.byte_len();
                    Ok(())
                }
                Attempt::Unreachable => {
                    match self.scratch.undelivered.last_mut() {
                        Some((to, count)) if *to == item.to => *count += 1,
                        _ => self.scratch.undelivered.push((item.to.clone(), 1)),
                    }
                    Err(SendError::Unreachable)
                }
            };
            used.messages += 1;
            used.bytes += message.cost();
            item.messages.pop_front();
            item.complete(outcome);
        }
        if used.messages > 0 {
            self.note_freed(&item.to, used);
        }
        item.messages.is_empty()
    }

    fn note_freed(&mut self, to: &PeerId, used: Limits) {
        match self.scratch.freed.last_mut() {
            Some(freed) if freed.to == *to => {
                freed.used.messages += used.messages;
                freed.used.bytes += used.bytes;
            }
            _ => self.scratch.freed.push(Freed { to: to.clone(), used }),
        }
    }

    fn report_undelivered(&mut self) {
        for (to, messages) in std::mem::take(&mut self.scratch.undelivered) {
            many(&self.shared.counters().unreachable, messages);
            if let Some(left_out) = self.log_throttle.admit(LogKind::Unreachable, Instant::now()) {
                let socket = &*self.shared.name;
                tracing::warn!(socket, peer = %to, messages, left_out, "not delivered: peer not connected");
            }
            self.shared
                .publish(None, EventKind::Undelivered { to, messages, reason: SendError::Unreachable });
        }
    }

    /// Drops unsent messages. Returns their number and total bytes.
    pub(super) fn give_up(&mut self) -> (usize, usize) {
        self.shared.outbox.fetch(&mut self.scratch.intake);
        let queued = self.waiting.drain().flat_map(|(_, queue)| queue);
        let (mut messages, mut bytes) = (0, 0);
        for mut item in queued.chain(self.scratch.intake.drain(..)) {
            messages += item.messages.len();
            bytes += item.messages.iter().map(Multipart::byte_len).sum::<usize>();
            item.complete(Err(SendError::Closed));
        }
        self.shared.counters().unsent_at_close.fetch_add(messages as u64, Relaxed);
        (messages, bytes)
    }
}
