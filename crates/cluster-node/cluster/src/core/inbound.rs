//! The inbound stream from a peer: keeps order, drops duplicates, counts gaps, and delivers as capacity
//! allows.

use std::collections::VecDeque;
use std::sync::Arc;

use crate::core::custody::Held;
use crate::event::{ApiCall, Event, Fate, Message};
use crate::settings::MESSAGE_COST;
use crate::wire::{Custody, Frame, Kind, Record, Records, StreamProgress};

/// The receive window: the bytes that a peer may send before they are acknowledged. One message may exceed it.
pub(crate) const WINDOW_BYTES: usize = 4 << 20;
/// The receive window in messages.
pub(crate) const WINDOW_MESSAGES: usize = 65_536;

/// The frame that opens the receive window for a held peer.
pub(crate) fn open() -> Frame {
    Frame::Window(WINDOW_BYTES as u64, WINDOW_MESSAGES as u64)
}

/// Why a data frame is rejected.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub(crate) enum Violation {
    #[error("the peer sent a malformed record")]
    Malformed,
    #[error("the peer exceeded the receive window")]
    TooMuch,
    /// Not the peer's fault: the missing records must be resent over a new link.
    #[error("a frame was lost in transit")]
    LostFrame,
}

/// Receive state of the stream from one peer.
#[derive(Debug, Default)]
pub(crate) struct Inbound {
    /// The number of the peer's stream; 0 before the first link.
    stream: u64,
    /// The peer may not send yet: our handshake had an empty window.
    held: bool,
    /// The peer has not said yet where the stream begins.
    fresh: bool,
    next: u64,
    acked: u64,
    sent_ack: u64,
    in_custody: Held,
    sent_custody: Custody,
    waiting: VecDeque<UnreadMessage>,
    bytes: usize,
    pub(crate) packets: u64,
    pub(crate) missed: u64,
}

#[derive(Debug)]
struct UnreadMessage {
    /// The stream that it came from. A message from an earlier stream needs no acknowledgement.
    stream: u64,
    missed: u64,
    record: Record,
}

impl Inbound {
    /// How much of the peer's stream this end has received, for its handshake.
    pub(crate) fn progress(&self) -> Option<StreamProgress> {
        let Self { stream, next, acked, .. } = *self;
        (stream != 0).then_some(StreamProgress { stream, next, acked, custody: self.custody() })
    }

    /// Whether this is the stream that came over the last link.
    pub(crate) fn is_of(&self, stream: u64) -> bool {
        self.stream == stream
    }

    /// Whether a handshake written now offers an empty window. It does while any message is unread, since
    /// that message may turn out to be from an earlier stream. Only one stream at a time may fill the window;
    /// otherwise a peer in a restart loop would fill it on every start.
    pub(crate) fn offers_empty_window(&mut self) -> bool {
        self.held = !self.waiting.is_empty();
        self.held
    }

    /// Whether the peer may not send yet.
    pub(crate) fn is_held(&self) -> bool {
        self.held
    }

    /// Releases a held peer if no message from an earlier stream is unread. Returns whether it was released.
    pub(crate) fn release(&mut self) -> bool {
        let earlier = self.waiting.front().is_some_and(|waiting| waiting.stream != self.stream);
        !earlier && std::mem::take(&mut self.held)
    }

    /// A link is up and carries this stream from the peer.
    pub(crate) fn link_up(&mut self, stream: u64) {
        if self.stream != stream {
            (self.stream, self.fresh) = (stream, true);
            (self.next, self.acked) = (0, 0);
            self.in_custody = Held::default();
            self.sent_custody = Custody::default();
        }
        // The handshake may have been written before the last messages were delivered.
        self.sent_ack = 0;
    }

    /// Sets the start of the stream, as announced by the peer.
    pub(crate) fn start(&mut self, position: u64) {
        if self.fresh {
            (self.next, self.acked, self.sent_ack) = (position, position, position);
            self.fresh = false;
        }
    }

    /// Whether any record sent before this position is missing.
    pub(crate) fn has_gap_before(&self, position: u64) -> bool {
        self.fresh || position > self.next
    }

    /// Accepts a data frame. Counts what the sender reports as lost; any other gap is an error.
    pub(crate) fn take(&mut self, mut records: Records) -> Result<(), Violation> {
        if self.held {
            return Err(Violation::TooMuch);
        }
        if self.fresh || records.after > self.next {
            return Err(Violation::LostFrame);
        }
        while let Some(record) = records.next() {
            let record = record.map_err(|_| Violation::Malformed)?;
            if record.position < self.next {
                continue;
            }
            let bytes = self.bytes + cost(&record);
            let over = bytes > WINDOW_BYTES || self.waiting.len() >= WINDOW_MESSAGES;
            if over && !self.waiting.is_empty() {
                return Err(Violation::TooMuch);
            }
            let missed = record.position - self.next;
            self.missed = self.missed.saturating_add(missed);
            self.next = record.position + 1;
            self.bytes = bytes;
            self.waiting.push_back(UnreadMessage { stream: self.stream, missed, record });
        }
        Ok(())
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.waiting.is_empty()
    }

    /// The stream and the sequence number of the message that [`Self::deliver`] takes next.
    pub(crate) fn next_unread(&self) -> Option<(u64, u64)> {
        self.waiting.front().map(|unread| (unread.stream, unread.record.sequence))
    }

    /// Keeps a delivered message in custody. Nobody is left to tell about one from an earlier stream.
    pub(crate) fn hold(&mut self, stream: u64, sequence: u64) {
        if self.is_of(stream) {
            self.in_custody.add(sequence);
        }
    }

    pub(crate) fn settle(&mut self, stream: u64, sequence: u64, fate: Fate) {
        if self.is_of(stream) {
            self.in_custody.settle(sequence, fate);
        }
    }

    pub(crate) fn custody(&self) -> Custody {
        self.in_custody.custody()
    }

    /// Takes the next message if there is capacity for it. From then on it counts as acknowledged.
    pub(crate) fn deliver(&mut self, node: &Arc<str>, capacity: &mut Room) -> Option<Event> {
        let cost = cost(&self.waiting.front()?.record);
        if !capacity.take(cost) {
            return None;
        }
        let UnreadMessage { stream, missed, record } = self.waiting.pop_front()?;
        self.bytes -= cost;
        if stream == self.stream {
            self.acked = record.position + 1;
        }
        self.packets += 1;
        let Record { sequence, kind, label, payload, .. } = record;
        let node = Arc::clone(node);
        Some(match kind {
            Kind::Api => {
                Event::Api(ApiCall { from: node, action: label.unwrap_or_else(|| "".into()), data: payload })
            }
            _ => {
                let direct = kind == Kind::Direct;
                Event::Message(Message { node, sequence, missed, direct, content_type: label, payload })
            }
        })
    }

    /// The acknowledgement to send, if the peer does not have it yet.
    pub(crate) fn ack(&mut self) -> Option<u64> {
        (self.acked > self.sent_ack || self.custody() != self.sent_custody).then(|| {
            self.sent_ack = self.acked;
            self.sent_custody = self.custody();
            self.acked
        })
    }

    pub(crate) fn acked(&self) -> u64 {
        self.acked
    }
}

fn cost(record: &Record) -> usize {
    record.payload.len() + record.label.as_ref().map_or(0, |label| label.len()) + MESSAGE_COST
}

/// Free capacity of the application's streams.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Room {
    /// Number of messages.
    pub messages: usize,
    /// Bytes, counting 64 of overhead per message. The last message may exceed this by any amount.
    pub bytes: usize,
}

impl Room {
    /// Reserves capacity for one message; `false` if none is left.
    fn take(&mut self, cost: usize) -> bool {
        if self.messages == 0 || self.bytes == 0 {
            return false;
        }
        self.messages -= 1;
        self.bytes = self.bytes.saturating_sub(cost);
        true
    }
}

#[cfg(test)]
mod tests;
