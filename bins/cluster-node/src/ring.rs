//! The latest events, kept in a ring buffer for readers that reconnect. Pure except for its lock.

use std::collections::VecDeque;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::SystemTime;

use cluster::{Event, LeaveReason};
use serde_json::Value;
use tokio::sync::watch;

use crate::custody::Custody;
use crate::event::{cost, data};

/// Minimum number of events kept, unless they exceed `BYTES`.
const EVENTS: usize = 10_000;
/// Approximate limit on the bytes kept.
const BYTES: usize = 64 << 20;
/// Maximum bytes per read, unless a single event is larger.
const PORTION_BYTES: usize = 1 << 20;

/// Events that arrived together, and are kept and dropped together. Never empty.
#[derive(Debug)]
pub struct Batch {
    /// When they arrived.
    pub at: SystemTime,
    /// The number of the first event. Numbers start at 1 in each run of the node.
    pub first: u64,
    /// The events, in order.
    pub events: Box<[Event]>,
    /// Approximate memory that they occupy.
    pub bytes: usize,
    /// The reason of the leave among them; there is at most one.
    leave_reason: Option<LeaveReason>,
}

impl Batch {
    /// Events that came at this time, numbered from `first`.
    pub fn new(at: SystemTime, first: u64, events: Box<[Event]>) -> Self {
        let bytes = events.iter().map(cost).sum();
        Self { at, first, events, bytes, leave_reason: None }
    }

    /// The data of the event at `index`, as JSON.
    pub fn data(&self, index: usize) -> Value {
        let mut data = data(&self.events[index], self.at);
        if let (Event::Leave(_), Some(reason)) = (&self.events[index], self.leave_reason) {
            data["reason"] = reason.as_str().into();
        }
        data
    }

    /// The number after the last event's.
    pub fn end(&self) -> u64 {
        self.first + self.events.len() as u64
    }
}

/// An item that a reader gets.
#[derive(Debug)]
pub enum Piece {
    /// This many events were dropped; 0 if the number is unknown.
    Gap(u64),
    /// An event, as its batch and index.
    Event(Arc<Batch>, usize),
}

#[derive(Debug)]
struct RingState {
    batches: VecDeque<Arc<Batch>>,
    bytes: usize,
    /// The number of the next event.
    next: u64,
    /// As of the newest event.
    members: Vec<Arc<str>>,
    quorum: bool,
}

impl RingState {
    /// The number of the oldest event, or of the next one.
    fn first(&self) -> u64 {
        self.batches.front().map_or(self.next, |batch| batch.first)
    }

    fn len(&self) -> usize {
        usize::try_from(self.next - self.first()).unwrap_or(usize::MAX)
    }

    fn note(&mut self, event: &Event) {
        match event {
            Event::Join(name) => self.members.push(Arc::clone(name)),
            Event::Leave(name) => self.members.retain(|member| member != name),
            Event::Quorum(quorum) => self.quorum = *quorum,
            _ => {}
        }
    }
}

/// State that readers wait on.
#[derive(Clone, Copy, Debug, Default)]
struct RingProgress {
    /// The number of the newest event.
    newest: u64,
    /// No more events will be added.
    closed: bool,
}

/// Where a reader continues after a reconnect.
#[derive(Debug)]
pub struct Resumed {
    /// Whether the cursor is from this run of the node.
    pub same_run: bool,
    /// Number of unread events that were dropped.
    pub missed: u64,
    /// The remaining unread events, as batches with a start index.
    pub batches: Vec<(Arc<Batch>, usize)>,
    /// The number of the first event that it has not read.
    pub from: u64,
    /// The number of the next event to come.
    pub next: u64,
}

/// Where a new reader begins.
#[derive(Debug)]
pub struct Start {
    /// The number of its first event.
    pub number: u64,
    /// The members, and whether there is a quorum, before that event.
    pub membership: (Vec<Arc<str>>, bool),
}

/// The newest events. Cheap to clone.
#[derive(Clone, Debug)]
pub struct Ring {
    kept: Arc<Mutex<RingState>>,
    progress: Arc<watch::Sender<RingProgress>>,
    run: Arc<str>,
    bounds: (usize, usize),
    custody: Custody,
}

impl Ring {
    /// An empty ring; `run` distinguishes this run of the node from others.
    pub fn new(run: u64) -> Self {
        Self::with_bounds(run, EVENTS, BYTES)
    }

    fn with_bounds(run: u64, events: usize, bytes: usize) -> Self {
        let run = format!("{run:08x}").into();
        let kept =
            RingState { batches: VecDeque::new(), bytes: 0, next: 1, members: Vec::new(), quorum: false };
        Self {
            kept: Arc::new(Mutex::new(kept)),
            progress: Arc::new(watch::channel(RingProgress::default()).0),
            run,
            bounds: (events, bytes),
            custody: Custody::default(),
        }
    }

    fn lock(&self) -> std::sync::MutexGuard<'_, RingState> {
        self.kept.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Follows the messages among the events until a reader has them.
    pub fn custody(&self) -> &Custody {
        &self.custody
    }

    /// The number that the next event will get.
    pub fn next_number(&self) -> u64 {
        self.lock().next
    }

    /// Adds one or more events, and wakes readers. At most one may be a leave, which has `leave_reason`.
    pub fn add(
        &self,
        events: impl IntoIterator<Item = Event>,
        leave_reason: Option<LeaveReason>,
        at: SystemTime,
    ) -> Arc<Batch> {
        let events = events.into_iter().collect();
        let (batch, newest) = {
            let mut kept = self.lock();
            let batch = Arc::new(Batch { leave_reason, ..Batch::new(at, kept.next, events) });
            batch.events.iter().for_each(|event| kept.note(event));
            kept.next = batch.end();
            kept.bytes += batch.bytes;
            kept.batches.push_back(Arc::clone(&batch));
            while kept.batches.len() > 1
                && let Some(oldest) = kept.batches.front().map(Arc::clone)
                && (kept.len() - oldest.events.len() >= self.bounds.0 || kept.bytes > self.bounds.1)
            {
                kept.bytes -= oldest.bytes;
                kept.batches.pop_front();
                self.custody.evicted(oldest.first..oldest.end());
            }
            (batch, kept.next - 1)
        };
        self.progress.send_modify(|progress| progress.newest = newest);
        batch
    }

    /// Marks the end of events: readers finish once they have read everything.
    pub fn close(&self) {
        self.progress.send_modify(|progress| progress.closed = true);
    }

    /// Resolves when the ring is closed.
    pub async fn closed(&self) {
        // Cannot fail: `self` holds the sender.
        let _ = self.progress.subscribe().wait_for(|progress| progress.closed).await;
    }

    /// The number of events kept, their bytes, and the number of the newest.
    pub fn usage(&self) -> (usize, usize, u64) {
        let kept = self.lock();
        (kept.len(), kept.bytes, kept.next - 1)
    }

    /// The members, and whether there is a quorum, after the newest event.
    pub fn membership(&self) -> (Vec<Arc<str>>, bool) {
        let kept = self.lock();
        (kept.members.clone(), kept.quorum)
    }

    /// The id of an event, unique across runs of the node.
    pub fn id(&self, number: u64) -> String {
        format!("{}-{number}", self.run)
    }

    /// Where a new reader begins: with the first message that has waited for it, or else with the next event.
    pub fn start(&self, first_waiting: Option<u64>) -> Start {
        let kept = self.lock();
        let number = first_waiting.unwrap_or(kept.next).clamp(kept.first(), kept.next);
        self.custody.skip(first_waiting.unwrap_or(number)..number);

        let (mut members, mut quorum) = (kept.members.clone(), kept.quorum);

        // The reader gets the changes since then as events, so they are undone here. Each one reverses the one before.
        let newest_first = kept.batches.iter().rev().flat_map(|batch| batch.events.iter().rev());
        for event in newest_first.take((kept.next - number) as usize) {
            match event {
                Event::Join(name) => members.retain(|member| member != name),
                Event::Leave(name) => members.push(Arc::clone(name)),
                Event::Quorum(has_quorum) => quorum = !has_quorum,
                _ => {}
            }
        }
        Start { number, membership: (members, quorum) }
    }

    /// A reader that starts with this event.
    pub fn reader_from(&self, number: u64) -> Reader {
        Reader { ring: self.clone(), lost_place: false, next: number, progress: self.progress.subscribe() }
    }

    /// A reader that starts after the event `id`: `RUN-NUMBER`, or a number from this run. For an id from
    /// another run the loss is unknown, so the reader gets a gap and then all kept events.
    ///
    /// # Errors
    /// When `id` is malformed.
    pub fn after(&self, id: &str) -> Result<Reader, String> {
        let (same_run, next) =
            self.next_after(id, 0).ok_or(format!("Last-Event-ID: '{id}' is not an event id"))?;
        Ok(Reader { ring: self.clone(), lost_place: !same_run, next, progress: self.progress.subscribe() })
    }

    /// Whether `id` is from this run, and the number of the next event after `id` and `more` further events.
    fn next_after(&self, id: &str, more: u64) -> Option<(bool, u64)> {
        let (run, number) = id.rsplit_once('-').map_or((None, id), |(run, number)| (Some(run), number));
        let number = number.parse::<u64>().ok()?.checked_add(more)?;
        let ours = run.is_none_or(|run| *run == *self.run) && number < self.lock().next;
        Some((ours, if ours { number + 1 } else { 1 }))
    }

    /// The unread events of a reader at `cursor`: `ID`, or `ID+COUNT` for that many events after it. An empty
    /// cursor starts with the next event.
    ///
    /// # Errors
    /// When `cursor` is malformed.
    pub fn resume(&self, cursor: &str) -> Result<Resumed, String> {
        if cursor.is_empty() {
            let next = self.lock().next;
            return Ok(Resumed { same_run: true, missed: 0, batches: Vec::new(), from: next, next });
        }
        let (id, more) = cursor.split_once('+').unwrap_or((cursor, "0"));
        let place = more.parse().ok().and_then(|more| self.next_after(id, more));
        let (same_run, from) =
            place.ok_or_else(|| format!("'{cursor}' is not a cursor: use the one that the node sent"))?;
        let kept = self.lock();
        let first = kept.first().max(from);
        let unread = kept.batches.iter().filter(|batch| batch.end() > first);
        let place = |batch: &Batch| usize::try_from(first.saturating_sub(batch.first)).unwrap_or(usize::MAX);
        let batches = unread.map(|batch| (Arc::clone(batch), place(batch))).collect();
        Ok(Resumed { same_run, missed: first - from, batches, from, next: kept.next })
    }
}

/// Reads from the ring, in order.
#[derive(Debug)]
pub struct Reader {
    ring: Ring,
    /// It resumed from another run, and the gap has not been reported yet.
    lost_place: bool,
    /// The number of the event that it reads next.
    next: u64,
    progress: watch::Receiver<RingProgress>,
}

impl Reader {
    /// The number of the event that it reads next.
    pub fn next_number(&self) -> u64 {
        self.next
    }

    /// The id after which another reader would continue where this one is.
    pub fn place(&self) -> String {
        self.ring.id(self.next - 1)
    }

    /// Reads up to `most` events and about 1 MiB; empty when there is nothing new.
    pub fn read(&mut self, most: usize) -> Vec<Piece> {
        self.progress.mark_unchanged();
        let kept = self.ring.lock();
        let mut pieces = Vec::new();
        if std::mem::take(&mut self.lost_place) {
            pieces.push(Piece::Gap(0));
        }
        let first = kept.first();
        if first > self.next {
            pieces.push(Piece::Gap(first - self.next));
            self.next = first;
        }
        let skip = kept.batches.partition_point(|batch| batch.end() <= self.next);
        let events = kept.batches.range(skip..).flat_map(|batch| {
            let read = usize::try_from(self.next.saturating_sub(batch.first)).unwrap_or(usize::MAX);
            (read..batch.events.len()).map(move |at| (batch, at))
        });
        let (mut bytes, mut count) = (0, 0);
        for (batch, at) in events.take(most) {
            let cost = cost(&batch.events[at]);
            bytes += cost;
            if bytes > PORTION_BYTES && bytes > cost {
                break;
            }
            count += 1;
            pieces.push(Piece::Event(Arc::clone(batch), at));
        }
        self.next += count;
        pieces
    }

    /// Waits for new events; false when no more will come.
    pub async fn wait(&mut self) -> bool {
        let next = if self.lost_place { 0 } else { self.next };
        let progress = self.progress.wait_for(|progress| progress.closed || progress.newest >= next).await;
        progress.is_ok_and(|progress| progress.newest >= next)
    }
}

#[cfg(test)]
mod tests;
