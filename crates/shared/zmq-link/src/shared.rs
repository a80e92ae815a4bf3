//! State shared by a socket's handles and its owner.

use std::sync::Arc;

use tokio::sync::{Notify, broadcast};

use crate::counters::Counters;
use crate::event::{Event, EventKind};
use crate::inbox::Inbox;
use crate::options::SocketOptions;
use crate::outbox::Outbox;
use crate::wake::Signal;

/// Maximum number of events buffered for a slow subscriber; beyond it, the subscriber is told how many it
/// missed.
const EVENTS: usize = 1024;

/// The queues, counters and event channel of one socket.
#[derive(Debug)]
pub(crate) struct Shared {
    pub(crate) name: Arc<str>,
    pub(crate) signal: Arc<Signal>,
    pub(crate) outbox: Outbox,
    pub(crate) inbox: Inbox,
    pub(crate) events: broadcast::Sender<Event>,
}

impl Shared {
    pub(crate) fn new(options: &SocketOptions, waker: Arc<Notify>) -> Self {
        let signal = Arc::new(Signal::new(waker));
        Self {
            name: options.name.as_str().into(),
            outbox: Outbox::new(
                options.outbound,
                options.max_message,
                options.max_frames,
                Arc::clone(&signal),
            ),
            inbox: Inbox::new(options.inbound, Arc::clone(&signal)),
            signal,
            events: broadcast::Sender::new(EVENTS),
        }
    }

    pub(crate) fn counters(&self) -> &Counters {
        &self.signal.counters
    }

    pub(crate) fn publish(&self, peer: Option<String>, kind: EventKind) {
        // Having no subscriber is fine: the event is also logged and counted.
        let _ = self.events.send(Event { socket: Arc::clone(&self.name), peer, kind });
    }
}
