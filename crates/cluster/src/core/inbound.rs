//! The stream from a peer: in order, without duplicates, with gaps counted, delivered as there is capacity.

use std::collections::VecDeque;
use std::sync::Arc;

use crate::event::{ApiCall, Event, Message};
use crate::settings::MESSAGE_COST;
use crate::wire::{Frame, Kind, Record, Records, StreamProgress};

/// The receive window: the bytes that a peer may send before they are acknowledged. One message may exceed it.
pub(crate) const WINDOW_BYTES: usize = 4 << 20;
/// The receive window in messages.
pub(crate) const WINDOW_MESSAGES: usize = 65_536;

/// The frame that allows a peer to send after it had to wait.
pub(crate) fn open() -> Frame {
    Frame::Window(WINDOW_BYTES as u64, WINDOW_MESSAGES as u64)
}

/// Why a data frame is not taken.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub(crate) enum Violation {
    #[error("the peer sent a malformed record")]
    Malformed,
    #[error("the peer exceeded the receive window")]
    TooMuch,
    /// Not the peer's fault: what is missing has to be sent again, over another link.
    #[error("a frame was lost in transit")]
    LostFrame,
}

/// The stream.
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
    waiting: VecDeque<UnreadMessage>,
    bytes: usize,
    pub(crate) packets: u64,
    pub(crate) missed: u64,
}

#[derive(Debug)]
struct UnreadMessage {
    /// Of an earlier stream than the present one, it needs no acknowledgement any more.
    stream: u64,
    missed: u64,
    record: Record,
}

impl Inbound {
    /// What this end has of the peer's stream, for its handshake.
    pub(crate) fn progress(&self) -> Option<StreamProgress> {
        let Self { stream, next, acked, .. } = *self;
        (stream != 0).then_some(StreamProgress { stream, next, acked })
    }

    /// Whether this is the stream that came over the last link.
    pub(crate) fn is_of(&self, stream: u64) -> bool {
        self.stream == stream
    }

    /// Whether a handshake that is written now offers an empty window. It does while something is unread, which
    /// may turn out to be of an earlier stream: only one stream at a time fills the window, or a peer that starts
    /// again and again would fill it each time.
    pub(crate) fn offers_empty_window(&mut self) -> bool {
        self.held = !self.waiting.is_empty();
        self.held
    }

    /// Whether the peer may not send yet.
    pub(crate) fn is_held(&self) -> bool {
        self.held
    }

    /// Releases a held peer if nothing of an earlier stream is unread. Returns whether it may send now.
    pub(crate) fn release(&mut self) -> bool {
        let earlier = self.waiting.front().is_some_and(|waiting| waiting.stream != self.stream);
        !earlier && std::mem::take(&mut self.held)
    }

    /// A link is up over which this stream of the peer comes.
    pub(crate) fn link_up(&mut self, stream: u64) {
        if self.stream != stream {
            (self.stream, self.fresh) = (stream, true);
            (self.next, self.acked) = (0, 0);
        }
        // The handshake may have been written before the last messages were delivered.
        self.sent_ack = 0;
    }

    /// Where the stream begins, said by the peer.
    pub(crate) fn start(&mut self, position: u64) {
        if self.fresh {
            (self.next, self.acked, self.sent_ack) = (position, position, position);
            self.fresh = false;
        }
    }

    /// Whether something that was sent, up to this position, did not come.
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

    /// The next message, if there is capacity for it. It counts as acknowledged then.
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

    /// The acknowledgement that the peer does not have yet.
    pub(crate) fn ack(&mut self) -> Option<u64> {
        // While all was delivered, also a gap at the end of the stream counts as acknowledged.
        (self.acked > self.sent_ack).then(|| {
            self.sent_ack = self.acked;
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
    /// Messages.
    pub messages: usize,
    /// Bytes, with 64 for each message. One message more is taken, of any size.
    pub bytes: usize,
}

impl Room {
    /// Takes what a message needs; `false` when there is none left.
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
