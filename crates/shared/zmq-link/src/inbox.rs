//! Inbound messages: one bounded queue between the owner thread and the reader.

use std::collections::VecDeque;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use tokio::sync::Notify;

use crate::counters::one;
use crate::message::Incoming;
use crate::options::Limits;
use crate::wake::Signal;

/// A reader takes batches until it has this many messages.
const PORTION: usize = 512;

/// The inbound queue of one socket.
#[derive(Debug)]
pub(crate) struct Inbox {
    state: Mutex<InboxState>,
    filled: Notify,
    limits: Limits,
    signal: Arc<Signal>,
}

/// Messages that were received together and move through the queue as a unit.
#[derive(Debug)]
struct Batch {
    messages: Vec<Incoming>,
    bytes: usize,
}

#[derive(Debug, Default)]
struct InboxState {
    batches: VecDeque<Batch>,
    /// Total across all batches.
    messages: usize,
    bytes: usize,
    /// The owner does not read the socket until it is signalled that there is capacity.
    paused: bool,
    closed: bool,
}

impl Inbox {
    pub(crate) fn new(limits: Limits, signal: Arc<Signal>) -> Self {
        Self { state: Mutex::default(), filled: Notify::new(), limits, signal }
    }

    fn lock(&self) -> MutexGuard<'_, InboxState> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// How much the owner may read now. Capped at a quarter of the byte limit, because the reader holds a
    /// batch in addition to the queue. If zero, the owner is signalled when capacity frees up.
    pub(crate) fn capacity(&self) -> Limits {
        let mut state = self.lock();
        let messages = self.limits.messages.saturating_sub(state.messages);
        let bytes = self.limits.bytes.saturating_sub(state.bytes);
        if messages == 0 || bytes == 0 {
            if !state.paused {
                one(&self.signal.counters.inbound_paused);
            }
            state.paused = true;
            return Limits { messages: 0, bytes: 0 };
        }
        Limits { messages, bytes: bytes.min(self.limits.bytes.div_ceil(4)) }
    }

    /// Adds a batch and wakes the reader once.
    pub(crate) fn add(&self, messages: Vec<Incoming>, bytes: usize) {
        let was_empty = {
            let mut state = self.lock();
            state.messages += messages.len();
            state.bytes += bytes;
            state.batches.push_back(Batch { messages, bytes });
            state.batches.len() == 1
        };
        if was_empty {
            self.filled.notify_one();
        }
    }

    /// Number of unread messages.
    pub(crate) fn unread(&self) -> usize {
        self.lock().messages
    }

    /// Marks the end of input. Queued messages can still be read.
    pub(crate) fn close(&self) {
        self.lock().closed = true;
        self.filled.notify_one();
    }

    /// Takes up to one portion of messages, without waiting.
    pub(crate) fn take(&self) -> Vec<Incoming> {
        let mut taken = Vec::new();
        let resumed = {
            let mut state = self.lock();
            let mut portion = self.limits.bytes / 4;
            while taken.len() < PORTION
                && (portion > 0 || taken.is_empty())
                && let Some(Batch { messages, bytes }) = state.batches.pop_front()
            {
                state.messages -= messages.len();
                state.bytes -= bytes;
                portion = portion.saturating_sub(bytes);
                if taken.is_empty() {
                    taken = messages;
                } else {
                    taken.extend(messages);
                }
            }
            // Resume only when half empty, so that owner and reader do not wake each other for every message.
            let half_empty =
                state.messages <= self.limits.messages / 2 && state.bytes <= self.limits.bytes / 2;
            let resumed = state.paused && half_empty;
            state.paused &= !half_empty;
            resumed
        };
        if resumed {
            self.signal.raise();
        }
        taken
    }

    /// Waits for messages and takes a portion; returns an empty one once closed and drained.
    pub(crate) async fn wait(&self) -> Vec<Incoming> {
        loop {
            // Check this before taking: nothing is added after the close.
            let closed = self.lock().closed;
            let taken = self.take();
            if closed || !taken.is_empty() {
                return taken;
            }
            self.filled.notified().await;
        }
    }
}
