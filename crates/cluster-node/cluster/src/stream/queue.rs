//! One reader's bounded event queue. Dropped events are reported as a gap.

use std::collections::VecDeque;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::task::Waker;

use crate::event::{Event, LeaveReason};
use crate::settings::MESSAGE_COST;

/// Maximum number of queued events besides messages and calls. Beyond it, members and the quorum collapse to
/// their latest state, and other events are dropped and reported as a gap.
pub(super) const MAX_OTHER_EVENTS: usize = 4096;

/// Which events a stream carries.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Topic {
    All,
    Messages,
    Api,
    Joins,
    Leaves,
    Quorum,
    Log,
}

impl Topic {
    fn wants(self, event: &Event) -> bool {
        match event {
            _ if self == Self::All => true,
            Event::Message(_) => self == Self::Messages,
            Event::Api(_) => self == Self::Api,
            Event::Join(_) => self == Self::Joins,
            Event::Leave(_) => self == Self::Leaves,
            Event::Quorum(_) => self == Self::Quorum,
            Event::Log(_) => self == Self::Log,
            Event::Undelivered(_) | Event::Gap(_) => false,
        }
    }

    /// Whether messages or calls wait for its reader.
    pub(super) fn causes_back_pressure(self) -> bool {
        matches!(self, Self::All | Self::Messages | Self::Api)
    }
}

#[derive(Debug)]
pub(super) struct Queue {
    pub(super) topic: Topic,
    state: Mutex<QueueState>,
}

#[derive(Debug, Default)]
pub(super) struct QueueState {
    events: VecDeque<Event>,
    /// The reason of each leave in `events`, in their order.
    reasons: VecDeque<LeaveReason>,
    /// The reason of the leave that was read last.
    pub(super) last_reason: Option<LeaveReason>,
    /// Number of messages and calls in `events`.
    pub(super) messages: usize,
    pub(super) bytes: usize,
    /// The quorum that the reader knows.
    quorum: Option<bool>,
    left_out: u64,
    pub(super) closed: bool,
    /// Messages may be waiting for capacity: the next read wakes the driver.
    pub(super) starved: bool,
    pub(super) waker: Option<Waker>,
}

impl Queue {
    pub(super) fn new(topic: Topic) -> Self {
        Self { topic, state: Mutex::default() }
    }

    pub(super) fn lock(&self) -> MutexGuard<'_, QueueState> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Adds the events that match the topic, and wakes the reader once. `reasons` are those of the leaves.
    pub(super) fn add(&self, events: impl IntoIterator<Item = Event>, reasons: &[LeaveReason]) {
        let waker = {
            let (mut state, mut reasons) = (self.lock(), reasons.iter().copied());
            for event in events.into_iter().filter(|event| self.topic.wants(event)) {
                let is_leave = matches!(event, Event::Leave(_));
                state.add(event, is_leave.then(|| reasons.next().unwrap_or(LeaveReason::Failed)));
            }
            if state.is_empty() { None } else { state.waker.take() }
        };
        if let Some(waker) = waker {
            waker.wake();
        }
    }

    pub(super) fn close(&self) {
        let waker = {
            let mut state = self.lock();
            state.closed = true;
            state.waker.take()
        };
        if let Some(waker) = waker {
            waker.wake();
        }
    }
}

/// Buffer bytes that a message or call occupies; `None` for events that cause no back-pressure.
fn cost(event: &Event) -> Option<usize> {
    let (label, payload) = match event {
        Event::Message(message) => (message.content_type.as_deref(), &message.payload),
        Event::Api(call) => (Some(&*call.action), &call.data),
        _ => return None,
    };
    Some(label.map_or(0, str::len) + payload.len() + MESSAGE_COST)
}

/// The node that joined or left.
fn who(event: &Event) -> Option<&Arc<str>> {
    match event {
        Event::Join(name) | Event::Leave(name) => Some(name),
        _ => None,
    }
}

impl QueueState {
    pub(super) fn is_empty(&self) -> bool {
        self.events.is_empty() && self.left_out == 0
    }

    fn add(&mut self, event: Event, reason: Option<LeaveReason>) {
        if let Some(cost) = cost(&event) {
            // There is capacity: the driver checked before.
            (self.messages, self.bytes) = (self.messages + 1, self.bytes + cost);
        } else if self.events.len() - self.messages >= MAX_OTHER_EVENTS && !self.is_kept(&event) {
            self.left_out += 1;
            return;
        }
        if self.left_out > 0 {
            self.events.push_back(Event::Gap(std::mem::take(&mut self.left_out)));
        }
        self.events.push_back(event);
        self.reasons.extend(reason);
    }

    /// Whether to keep an event although the queue is full. The latest state of members and the quorum is
    /// kept in place of earlier ones, which adds at most one event per name and one for the quorum.
    fn is_kept(&mut self, event: &Event) -> bool {
        let last = |predicate: &dyn Fn(&Event) -> bool| self.events.iter().rposition(predicate);
        match event {
            Event::Join(name) | Event::Leave(name) => match last(&|event| who(event) == Some(name)) {
                // A reader of joins alone, or of leaves alone, has this event already.
                Some(at) if self.events[at] == *event => false,
                // The two events cancel out: the node is back in the state that the reader knows.
                Some(at) => {
                    if let Some(Event::Leave(_)) = self.events.remove(at) {
                        let earlier =
                            self.events.range(..at).filter(|event| matches!(event, Event::Leave(_)));
                        self.reasons.remove(earlier.count());
                    }
                    self.left_out += 1;
                    false
                }
                None => true,
            },
            Event::Quorum(quorum) => {
                if let Some(at) = last(&|event| matches!(event, Event::Quorum(_))) {
                    self.events.remove(at);
                    self.left_out += 1;
                }
                let queued = self.events.iter().rev().find_map(|event| match event {
                    Event::Quorum(queued) => Some(*queued),
                    _ => None,
                });
                queued.or(self.quorum) != Some(*quorum)
            }
            _ => false,
        }
    }

    pub(super) fn take(&mut self) -> Option<Event> {
        let Some(event) = self.events.pop_front() else {
            return (self.left_out > 0).then(|| Event::Gap(std::mem::take(&mut self.left_out)));
        };
        if let Some(cost) = cost(&event) {
            (self.messages, self.bytes) = (self.messages - 1, self.bytes - cost);
        }
        match event {
            Event::Quorum(quorum) => self.quorum = Some(quorum),
            Event::Leave(_) => self.last_reason = self.reasons.pop_front(),
            _ => {}
        }
        Some(event)
    }
}
