//! Event streams for the application: bounded queues, filled by the driver.

mod queue;

use std::pin::Pin;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};
use std::task::{Context, Poll};
use std::time::SystemTime;

use futures_util::Stream as AsyncStream;

use crate::core::Room;
use crate::event::{ApiCall, Event, LeaveReason, Level, LogLine, Message};
use crate::stream::queue::Queue;

pub(crate) use queue::Topic;

/// Called when a reader freed capacity that messages wait for.
type Refill = Arc<dyn Fn() + Send + Sync>;

/// All streams of a node.
pub(crate) struct Hub {
    state: Mutex<HubState>,
    refill: Refill,
}

/// The subscribed queues, and the state that a new one begins with.
#[derive(Debug, Default)]
struct HubState {
    queues: Vec<Weak<Queue>>,
    members: Vec<(Arc<str>, SystemTime)>,
    quorum: Option<bool>,
    closed: bool,
}

impl HubState {
    fn note(&mut self, event: &Event) {
        match event {
            Event::Join(name) => self.members.push((Arc::clone(name), SystemTime::now())),
            Event::Leave(name) => self.members.retain(|(member, _)| member != name),
            Event::Quorum(quorum) => self.quorum = Some(*quorum),
            _ => {}
        }
    }

    fn each(&mut self, mut with: impl FnMut(&Queue)) {
        self.queues.retain(|queue| queue.upgrade().map(|queue| with(&queue)).is_some());
    }
}

impl std::fmt::Debug for Hub {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Hub")
    }
}

impl Hub {
    pub(crate) fn new(refill: Refill) -> Self {
        Self { state: Mutex::default(), refill }
    }

    fn lock(&self) -> MutexGuard<'_, HubState> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Adds a stream, which begins with the current members and quorum.
    pub(crate) fn open(&self, topic: Topic) -> Events {
        let queue = Arc::new(Queue::new(topic));
        {
            let mut state = self.lock();
            let joins = state.members.iter().map(|(name, _)| Event::Join(Arc::clone(name)));
            queue.add(joins.chain(state.quorum.map(Event::Quorum)), &[]);
            if state.closed {
                queue.close();
            }
            // Drop the queues whose readers are gone.
            state.queues.retain(|queue| queue.strong_count() > 0);
            state.queues.push(Arc::downgrade(&queue));
        }
        if topic.causes_back_pressure() {
            (self.refill)();
        }
        Events { queue, refill: Arc::clone(&self.refill) }
    }

    pub(crate) fn publish(&self, events: Vec<Event>) {
        self.publish_with(events, &[]);
    }

    /// Publishes events, with the reasons of the leaves among them.
    pub(crate) fn publish_with(&self, events: Vec<Event>, reasons: &[LeaveReason]) {
        let mut state = self.lock();
        events.iter().for_each(|event| state.note(event));
        if let [only] = &state.queues[..]
            && let Some(only) = only.upgrade()
        {
            return only.add(events, reasons);
        }
        state.each(|queue| queue.add(events.iter().cloned(), reasons));
    }

    /// The free capacity that all readers of messages and calls have in common. It is zero without a reader
    /// of messages: messages wait for the first one, and calls queue behind them.
    pub(crate) fn capacity(&self, most: Room) -> Room {
        let mut capacity = most;
        let mut readers = 0;
        self.lock().each(|queue| {
            if !queue.topic.causes_back_pressure() {
                return;
            }
            readers += usize::from(queue.topic != Topic::Api);
            let mut state = queue.lock();
            capacity.messages = capacity.messages.min(most.messages.saturating_sub(state.messages));
            capacity.bytes = capacity.bytes.min(most.bytes.saturating_sub(state.bytes));
            state.starved = true;
        });
        if readers == 0 { Room { messages: 0, bytes: 0 } } else { capacity }
    }

    /// When this member joined.
    pub(crate) fn joined_at(&self, name: &str) -> Option<SystemTime> {
        self.lock().members.iter().find(|(member, _)| **member == *name).map(|(_, at)| *at)
    }

    pub(crate) fn close(&self) {
        let mut state = self.lock();
        state.closed = true;
        state.each(Queue::close);
    }
}

/// The stream of all events, in order. Ends when the node is shut down.
///
/// A slow reader causes back-pressure on the senders of messages and calls: up to
/// [`Settings::buffer`](crate::Settings::buffer) of those are buffered, and further ones are not
/// acknowledged. Up to 4096 other events are buffered. Beyond that, joins, leaves and the quorum collapse to
/// their latest state, so that they still alternate, and an [`Event::Gap`] counts the dropped events.
pub struct Events {
    queue: Arc<Queue>,
    refill: Refill,
}

impl std::fmt::Debug for Events {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Events").field("topic", &self.queue.topic).finish_non_exhaustive()
    }
}

impl Events {
    /// The next event; `None` after the end. Safe to cancel.
    pub async fn next(&mut self) -> Option<Event> {
        std::future::poll_fn(|context| self.poll(context)).await
    }

    /// Waits for events and appends up to `most` of them. Returns their number; 0 after the end. Safe to
    /// cancel. A leave is the last one of a call, so that [`Self::leave_reason`] can be asked about each.
    pub async fn next_many(&mut self, into: &mut Vec<Event>, most: usize) -> usize {
        let Some(first) = self.next().await else { return 0 };
        into.push(first);
        let (count, starved) = {
            let mut state = self.queue.lock();
            let mut count = 1;
            while count < most
                && !matches!(into.last(), Some(Event::Leave(_)))
                && let Some(event) = state.take()
            {
                into.push(event);
                count += 1;
            }
            (count, std::mem::take(&mut state.starved))
        };
        if starved {
            (self.refill)();
        }
        count
    }

    /// The next event, if one is ready.
    pub fn try_next(&mut self) -> Option<Event> {
        let (event, starved) = {
            let mut state = self.queue.lock();
            let event = state.take();
            let starved = event.is_some() && std::mem::take(&mut state.starved);
            (event, starved)
        };
        if starved {
            (self.refill)();
        }
        event
    }

    /// Why the node of the [`Event::Leave`] that was read last has left; `None` before the first.
    pub fn leave_reason(&self) -> Option<LeaveReason> {
        self.queue.lock().last_reason
    }

    fn poll(&mut self, context: &mut Context<'_>) -> Poll<Option<Event>> {
        if let Some(event) = self.try_next() {
            return Poll::Ready(Some(event));
        }
        let mut state = self.queue.lock();
        if !state.is_empty() {
            context.waker().wake_by_ref();
        } else if state.closed {
            return Poll::Ready(None);
        }
        state.waker = Some(context.waker().clone());
        Poll::Pending
    }
}

impl Drop for Events {
    fn drop(&mut self) {
        // This reader no longer causes back-pressure.
        (self.refill)();
    }
}

impl AsyncStream for Events {
    type Item = Event;

    fn poll_next(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Event>> {
        self.get_mut().poll(context)
    }
}

/// A stream of one kind of event. Messages and calls wait until they are read. Up to 4096 unread joins,
/// leaves or quorum changes are buffered; beyond that, only the latest for each name, or for the quorum, is
/// kept. Log lines beyond that limit are dropped, and an extra line counts them.
#[derive(Debug)]
pub struct Stream<T> {
    events: Events,
    of: fn(Event) -> Option<T>,
}

impl<T> Stream<T> {
    /// The next one; `None` after the end. Safe to cancel.
    pub async fn next(&mut self) -> Option<T> {
        loop {
            if let Some(item) = (self.of)(self.events.next().await?) {
                return Some(item);
            }
        }
    }

    /// The next item, if one is ready.
    pub fn try_next(&mut self) -> Option<T> {
        std::iter::from_fn(|| self.events.try_next()).find_map(self.of)
    }
}

impl Stream<Arc<str>> {
    /// In a stream of leaves, why the node that was read last has left.
    pub fn leave_reason(&self) -> Option<LeaveReason> {
        self.events.leave_reason()
    }
}

impl<T> AsyncStream for Stream<T> {
    type Item = T;

    fn poll_next(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<T>> {
        let this = self.get_mut();
        loop {
            match this.events.poll(context) {
                Poll::Ready(Some(event)) => {
                    if let Some(item) = (this.of)(event) {
                        return Poll::Ready(Some(item));
                    }
                }
                Poll::Ready(None) => return Poll::Ready(None),
                Poll::Pending => return Poll::Pending,
            }
        }
    }
}

fn line(event: Event) -> Option<LogLine> {
    match event {
        Event::Log(line) => Some(line),
        Event::Gap(count) => {
            let message = format!("{count} lines were dropped: the reader is too slow");
            Some(LogLine { level: Level::Warn, message })
        }
        _ => None,
    }
}

macro_rules! streams {
    ($($(#[$doc:meta])* $name:ident: $topic:ident, $pattern:pat => $value:expr, $of:ty;)*) => {
        $($(#[$doc])*
        pub(crate) fn $name(events: Events) -> Stream<$of> {
            debug_assert_eq!(events.queue.topic, Topic::$topic);
            Stream { events, of: |event| match event { $pattern => Some($value), _ => None } }
        })*
    };
}

streams! {
    messages: Messages, Event::Message(message) => message, Message;
    calls: Api, Event::Api(call) => call, ApiCall;
    joins: Joins, Event::Join(node) => node, Arc<str>;
    leaves: Leaves, Event::Leave(node) => node, Arc<str>;
    quorums: Quorum, Event::Quorum(quorum) => quorum, bool;
    lines: Log, event @ (Event::Log(_) | Event::Gap(_)) => line(event)?, LogLine;
}

#[cfg(test)]
mod tests;
