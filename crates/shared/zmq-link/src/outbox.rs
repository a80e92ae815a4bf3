//! Outbound messages: a bounded queue (lane) per peer in front of the owner thread.

use std::collections::{HashMap, VecDeque};
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use tokio::sync::{Notify, oneshot};

use crate::counters::one;
use crate::error::SendError;
use crate::message::{Multipart, PeerId};
use crate::options::Limits;
use crate::wake::Signal;

/// Messages to one peer on their way to the owner thread, in order.
#[derive(Debug)]
pub(crate) struct Outgoing {
    pub(crate) to: PeerId,
    pub(crate) messages: VecDeque<Multipart>,
    /// Receives the outcome, if the sender asked for it. Set only for a single message.
    pub(crate) reply: Option<oneshot::Sender<Result<(), SendError>>>,
}

impl Outgoing {
    pub(crate) fn new(to: &PeerId, messages: impl IntoIterator<Item = Multipart>) -> Self {
        Self { to: to.clone(), messages: messages.into_iter().collect(), reply: None }
    }

    pub(crate) fn complete(&mut self, outcome: Result<(), SendError>) {
        if let Some(reply) = self.reply.take() {
            // The caller may have stopped waiting.
            let _ = reply.send(outcome);
        }
    }
}

/// All lanes of a socket.
#[derive(Debug)]
pub(crate) struct Outbox {
    state: Mutex<OutboxState>,
    limits: Limits,
    max_message: usize,
    max_frames: usize,
    signal: Arc<Signal>,
}

#[derive(Debug, Default)]
struct OutboxState {
    closed: bool,
    /// Messages from all lanes that the owner has not fetched yet, in order.
    intake: Vec<Outgoing>,
    lanes: HashMap<PeerId, Lane>,
}

/// The capacity that one peer's messages use, from the send call until libzmq accepts them.
#[derive(Debug, Default)]
struct Lane {
    used: Limits,
    waiters: Arc<Waiters>,
}

impl Limits {
    /// Reserves capacity for leading messages while they fit within `limits`. Returns how many fit.
    fn take(&mut self, messages: &VecDeque<Multipart>, limits: Self) -> usize {
        let before = self.messages;
        for message in messages {
            let (count, bytes) = (self.messages + 1, self.bytes + message.cost());
            if count > limits.messages || bytes > limits.bytes {
                break;
            }
            *self = Self { messages: count, bytes };
        }
        self.messages - before
    }
}

/// Senders that wait for capacity, first come, first served.
#[derive(Debug, Default)]
struct Waiters {
    /// Held by the sender at the front of the queue.
    front: tokio::sync::Mutex<()>,
    freed: Notify,
    waiting: AtomicUsize,
}

/// Counts a sender as waiting until dropped, even if its future is cancelled.
struct Waiter(Arc<Waiters>);

impl Drop for Waiter {
    fn drop(&mut self) {
        self.0.waiting.fetch_sub(1, Relaxed);
    }
}

/// Capacity to return to a lane.
#[derive(Debug)]
pub(crate) struct Freed {
    pub(crate) to: PeerId,
    pub(crate) used: Limits,
}

impl Outbox {
    pub(crate) fn new(limits: Limits, max_message: usize, max_frames: usize, signal: Arc<Signal>) -> Self {
        Self { state: Mutex::default(), limits, max_message, max_frames, signal }
    }

    fn lock(&self) -> MutexGuard<'_, OutboxState> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Rejects a message that is empty or exceeds the socket's limits.
    pub(crate) fn check(&self, message: &Multipart) -> Result<(), SendError> {
        if message.is_empty() {
            return Err(SendError::Empty);
        }
        if message.len() > self.max_frames || message.byte_len() > self.max_message {
            one(&self.signal.counters.refused_too_large);
            return Err(SendError::TooLarge);
        }
        Ok(())
    }

    /// Queues as many leading messages as fit, without waiting. Returns whether all did.
    pub(crate) fn offer(&self, item: &mut Outgoing) -> Result<bool, SendError> {
        self.offer_as(item, false)
    }

    fn offer_as(&self, item: &mut Outgoing, is_next: bool) -> Result<bool, SendError> {
        {
            let mut state = self.lock();
            let OutboxState { closed, intake, lanes } = &mut *state;
            if *closed {
                return Err(SendError::Closed);
            }
            // The lane usually exists, so avoid cloning the peer ID.
            let lane = match lanes.get_mut(&item.to) {
                Some(lane) => lane,
                None => lanes.entry(item.to.clone()).or_default(),
            };
            // Senders that are already waiting go first.
            if !is_next && lane.waiters.waiting.load(Relaxed) > 0 {
                return Ok(false);
            }
            let taken = lane.used.take(&item.messages, self.limits);
            if taken == 0 {
                return Ok(item.messages.is_empty());
            }
            intake.push(if taken == item.messages.len() {
                let messages = std::mem::take(&mut item.messages);
                Outgoing { to: item.to.clone(), messages, reply: item.reply.take() }
            } else {
                Outgoing::new(&item.to, item.messages.drain(..taken))
            });
        }
        self.signal.raise();
        Ok(item.messages.is_empty())
    }

    /// Queues all messages, waiting for capacity. If the future is dropped, the rest are not sent.
    pub(crate) async fn put(&self, mut item: Outgoing) -> Result<(), SendError> {
        if self.offer(&mut item)? {
            return Ok(());
        }
        one(&self.signal.counters.waited);
        let waiting = {
            let mut state = self.lock();
            let waiters = Arc::clone(&state.lanes.entry(item.to.clone()).or_default().waiters);
            waiters.waiting.fetch_add(1, Relaxed);
            Waiter(waiters)
        };
        let _front = waiting.0.front.lock().await;
        while !self.offer_as(&mut item, true)? {
            waiting.0.freed.notified().await;
        }
        Ok(())
    }

    /// Moves newly queued messages into `into`, which must be empty. Called by the owner.
    pub(crate) fn fetch(&self, into: &mut Vec<Outgoing>) {
        std::mem::swap(&mut self.lock().intake, into);
    }

    /// Returns capacity to the lanes.
    pub(crate) fn free(&self, freed: &mut Vec<Freed>) {
        if freed.is_empty() {
            return;
        }
        let mut state = self.lock();
        for Freed { to, used } in freed.drain(..) {
            let Some(lane) = state.lanes.get_mut(&to) else { continue };
            lane.used.messages -= used.messages;
            lane.used.bytes -= used.bytes;
            if lane.waiters.waiting.load(Relaxed) > 0 {
                lane.waiters.freed.notify_one();
            } else if lane.used.messages == 0 && !to.as_bytes().is_empty() {
                state.lanes.remove(&to);
            }
        }
    }

    /// Stops accepting messages; waiting senders get an error.
    pub(crate) fn close(&self) {
        let mut state = self.lock();
        state.closed = true;
        // Waking one is enough: it unblocks the next, which checks for the close before waiting.
        state.lanes.values().for_each(|lane| lane.waiters.freed.notify_one());
    }
}
