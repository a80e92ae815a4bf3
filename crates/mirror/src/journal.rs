//! The recent changes of a copy, shared between the thread that makes them and the tasks that send them.

use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use parking_lot::{Condvar, Mutex};
use standby::{Entry, Position, Ring};
use tokio::sync::Notify;

const RING_BYTES: u64 = 8 << 20;
/// A writer waits while this much is unacknowledged, so that answers do not queue behind a bulk write.
const WINDOW: u64 = 3 << 20;
/// The longest such wait: a process inside a FUSE call cannot be killed.
const LONGEST_WAIT: Duration = Duration::from_millis(500);
/// Changes that nobody waits for are collected up to this size, or for this long.
const BATCH: u64 = 256 << 10;
const LINGER: Duration = Duration::from_millis(4);

/// A [`Ring`] with readers.
#[derive(Debug)]
pub struct Journal {
    state: Mutex<State>,
    acknowledged: Condvar,
    appended: Notify,
    hurried: Notify,
}

#[derive(Debug)]
struct State {
    ring: Ring,
    /// Changes up to this number are sent without delay.
    urgent: u64,
    /// What each reader's copy has acknowledged.
    readers: BTreeMap<u64, u64>,
}

impl Journal {
    /// An empty journal of a copy at this position.
    pub fn new(position: Position) -> Arc<Self> {
        let state = State { ring: Ring::new(position, RING_BYTES), urgent: 0, readers: BTreeMap::new() };
        Arc::new(Self {
            state: Mutex::new(state),
            acknowledged: Condvar::new(),
            appended: Notify::new(),
            hurried: Notify::new(),
        })
    }

    /// The position of the last change.
    pub fn head(&self) -> Position {
        self.state.lock().ring.head()
    }

    /// Whether it has every change after this position.
    pub fn reaches(&self, position: Position) -> bool {
        self.state.lock().ring.reaches(position)
    }

    /// Every change after this position; none if the journal does not reach it.
    pub fn tail(&self, position: Position) -> Vec<Entry> {
        self.state.lock().ring.after(position, u64::MAX).unwrap_or_default()
    }

    /// Appends a change that has been applied.
    pub fn append(&self, epoch: u64, change: Bytes) {
        let mut state = self.state.lock();
        state.ring.push(Entry { epoch, change });
        let is_batch = state.ring.bytes_after(state.urgent) >= BATCH;
        drop(state);
        self.appended.notify_waiters();
        if is_batch {
            self.hurry();
        }
    }

    /// Has all changes so far sent at once, and returns the number of the last.
    pub fn hurry(&self) -> u64 {
        let mut state = self.state.lock();
        let head = state.ring.head().number;
        if std::mem::replace(&mut state.urgent, head) < head {
            drop(state);
            self.hurried.notify_waiters();
        }
        head
    }

    /// A reader of the changes after `position`. Writers are slowed to its pace until it is dropped.
    pub fn reader(self: &Arc<Self>, position: Position) -> Reader {
        let mut state = self.state.lock();
        let id = state.readers.last_key_value().map_or(0, |(last, _)| last + 1);
        state.readers.insert(id, position.number);
        Reader { journal: self.clone(), id, sent: Mutex::new(position) }
    }

    pub(crate) fn wait_for_readers(&self) {
        let is_behind =
            |state: &mut State| state.readers.values().any(|at| state.ring.bytes_after(*at) > WINDOW);
        self.acknowledged.wait_while_for(&mut self.state.lock(), is_behind, LONGEST_WAIT);
    }
}

/// Reads a journal for one other copy.
#[derive(Debug)]
pub struct Reader {
    journal: Arc<Journal>,
    id: u64,
    sent: Mutex<Position>,
}

impl Reader {
    /// The position up to which it has read.
    pub fn position(&self) -> Position {
        *self.sent.lock()
    }

    /// Waits for the next changes. Fails if the ring has dropped them. Cancel-safe.
    pub async fn next(&self) -> io::Result<Vec<Entry>> {
        let (journal, from) = (&self.journal, self.position());
        loop {
            // While changes keep coming, only urgent ones wake this task.
            let hurried = journal.hurried.notified();
            if journal.state.lock().urgent <= from.number {
                let _ = tokio::time::timeout(LINGER, hurried).await;
            }
            let appended = journal.appended.notified();
            if journal.head() != from {
                break;
            }
            appended.await;
        }
        let batch = journal.state.lock().ring.after(from, BATCH);
        let batch = batch.ok_or_else(|| io::Error::other("it fell too far behind"))?;
        let epoch = batch.last().map_or(from.epoch, |last| last.epoch);
        *self.sent.lock() = Position { epoch, number: from.number + batch.len() as u64 };
        Ok(batch)
    }

    /// Notes that the copy has applied the changes up to this number.
    pub fn acknowledge(&self, number: u64) {
        self.journal.state.lock().readers.insert(self.id, number);
        self.journal.acknowledged.notify_all();
    }
}

impl Drop for Reader {
    fn drop(&mut self) {
        self.journal.state.lock().readers.remove(&self.id);
        self.journal.acknowledged.notify_all();
    }
}
