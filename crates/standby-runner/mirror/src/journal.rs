//! The recent changes of a copy, shared between the thread that makes them and the tasks that send them.

use std::collections::{BTreeMap, VecDeque};
use std::io;
use std::sync::Arc;
use std::time::{Duration, Instant, SystemTime};

use bytes::Bytes;
use parking_lot::{Condvar, Mutex};
use standby::{Allowance, Entry, Position, Ring, Room, Urgency, may_grow};
use tokio::sync::Notify;

const RING_BYTES: u64 = 8 << 20;
/// A writer waits while this much is unacknowledged, so that answers do not queue behind a bulk write.
const WINDOW: u64 = 3 << 20;
/// The longest such wait: a process inside a FUSE call cannot be killed.
const LONGEST_WAIT: Duration = Duration::from_millis(500);
/// Changes that nobody waits for are collected up to this size, or for this long.
const BATCH: u64 = 256 << 10;
const LINGER: Duration = Duration::from_millis(4);

/// With less room than this on the standbys, a writer does not rely on an estimate.
const LOW_ROOM: Room = Room { bytes: 1 << 20, files: 16 };

/// The standbys' room is measured again whenever the service has written this much.
const MEASURE_EVERY: u64 = 2 << 20;

/// About as many changes as the ring can hold.
const MOST_DELETIONS: usize = 1 << 16;

/// A [`Ring`] with readers.
#[derive(Debug)]
pub struct Journal {
    state: Mutex<State>,
    acknowledged: Condvar,
    appended: Notify,
    hurried: Notify,
    measure_now: Notify,
    created: Instant,
}

#[derive(Debug)]
struct State {
    ring: Ring,
    /// Changes up to this number are sent without delay.
    urgent: u64,
    readers: BTreeMap<u64, Follower>,
    /// The sum of what the service's changes may have taken of each disk.
    spent: Room,
    /// The latest changes that have freed space: the number of each, and how many bytes.
    deletions: VecDeque<(u64, u64)>,
    min_copies: usize,
    /// For readers that have just been refilled.
    allowance: Allowance,
}

/// What is known of a reader's copy.
#[derive(Debug)]
struct Follower {
    acknowledged: u64,
    /// Responses wait for it.
    is_needed: bool,
    /// It has just been refilled, which would be in vain if the ring dropped a change before it has caught up.
    is_joining: bool,
    /// Its room, measured after it had applied these changes.
    measured: Option<(Room, Spent)>,
}

/// The changes up to one moment, and the most that they take of a disk.
#[derive(Clone, Copy, Debug)]
pub struct Spent {
    /// The number of the last one.
    pub number: u64,
    room: Room,
}

impl State {
    fn needed(&self) -> impl Iterator<Item = &Follower> {
        self.readers.values().filter(|follower| follower.is_needed)
    }

    fn is_behind(&self, follower: &Follower) -> bool {
        self.ring.bytes_after(follower.acknowledged) > WINDOW
    }

    /// The least that a copy has left once it has applied every change.
    fn room_of(&self, follower: &Follower) -> Room {
        follower.measured.map_or(Room::UNLIMITED, |(room, then)| room.less(self.spent.less(then.room)))
    }

    fn has_room_for(&self, cost: Room) -> bool {
        may_grow(cost, self.needed().map(|follower| self.room_of(follower)), self.min_copies)
    }

    /// Whether room seems short, by a measurement that does not include the change with this number.
    fn is_room_in_doubt(&self, number: u64) -> bool {
        let is_outdated =
            |follower: &Follower| follower.measured.is_some_and(|(_, then)| then.number < number);
        !self.has_room_for(LOW_ROOM) && self.needed().any(is_outdated)
    }
}

impl Journal {
    /// An empty journal of a copy at this position.
    pub fn new(position: Position) -> Arc<Self> {
        let state = State {
            ring: Ring::new(position, RING_BYTES),
            urgent: 0,
            readers: BTreeMap::new(),
            spent: Room::default(),
            deletions: VecDeque::new(),
            min_copies: 1,
            allowance: Allowance::default(),
        };
        Arc::new(Self {
            state: Mutex::new(state),
            acknowledged: Condvar::new(),
            appended: Notify::new(),
            hurried: Notify::new(),
            measure_now: Notify::new(),
            created: Instant::now(),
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

    /// A reader of the changes after `position`. Writers keep to its pace while it is [needed](Reader::set_needed).
    pub fn reader(self: &Arc<Self>, position: Position) -> Reader {
        self.add_reader(position, true, false)
    }

    /// A reader for which no writer ever waits.
    pub fn reader_for_backup(self: &Arc<Self>, position: Position) -> Reader {
        self.add_reader(position, false, false)
    }

    /// The reader that takes over from a refill, at the head.
    pub(crate) fn reader_after_refill(self: &Arc<Self>, urgency: Urgency) -> Reader {
        self.add_reader(self.head(), urgency == Urgency::Needed, urgency != Urgency::Backup)
    }

    fn add_reader(self: &Arc<Self>, position: Position, is_needed: bool, is_joining: bool) -> Reader {
        let mut state = self.state.lock();
        let id = state.readers.last_key_value().map_or(0, |(last, _)| last + 1);
        state
            .readers
            .insert(id, Follower { acknowledged: position.number, is_needed, is_joining, measured: None });
        Reader { journal: self.clone(), id, sent: Mutex::new(position), created: SystemTime::now() }
    }

    pub(crate) fn wait_for_readers(&self) {
        let is_needed_behind = |state: &mut State| state.needed().any(|follower| state.is_behind(follower));
        let is_joining_behind = |state: &mut State| {
            state.readers.values().any(|follower| follower.is_joining && state.is_behind(follower))
        };

        let mut state = self.state.lock();
        if is_needed_behind(&mut state) {
            self.acknowledged.wait_while_for(&mut state, is_needed_behind, LONGEST_WAIT);
        } else if is_joining_behind(&mut state) {
            let allowed = state.allowance.take(self.created.elapsed());
            self.acknowledged.wait_while_for(&mut state, is_joining_behind, allowed.min(LONGEST_WAIT));
        }
    }

    /// Sets how many copies, with this one, must have room for a change.
    pub fn set_min_copies(&self, min_copies: usize) {
        self.state.lock().min_copies = min_copies;
    }

    /// Whether the service's writes fail, or are about to, because the standbys are full.
    pub fn are_standbys_full(&self) -> bool {
        let state = self.state.lock();
        let measured =
            state.needed().map(|follower| follower.measured.map_or(Room::UNLIMITED, |(room, _)| room));
        !may_grow(LOW_ROOM, measured, state.min_copies)
    }

    pub(crate) fn has_room_for(&self, cost: Room) -> bool {
        self.state.lock().has_room_for(cost)
    }

    /// Notes what the last change has taken and freed. Call it after the change is appended, so that no
    /// measurement can claim to include it too early.
    pub(crate) fn account(&self, cost: Room, freed_bytes: u64) {
        let mut state = self.state.lock();
        let before = state.spent;
        state.spent = before.plus(cost);
        if state.spent.bytes / MEASURE_EVERY > before.bytes / MEASURE_EVERY {
            self.measure_now.notify_waiters();
        }

        if freed_bytes > 0 {
            if state.deletions.len() == MOST_DELETIONS {
                state.deletions.pop_front();
            }
            let number = state.ring.head().number;
            state.deletions.push_back((number, freed_bytes));
        }
    }

    /// Whether the service has freed more than it has written after this position.
    pub fn has_shrunk_after(&self, position: Position) -> bool {
        let state = self.state.lock();
        let later = state.deletions.iter().filter(|(number, _)| *number > position.number);
        later.map(|(_, bytes)| bytes).sum::<u64>() > state.ring.bytes_after(position.number)
    }

    /// The estimate of the standbys' room knows nothing of overwrites and deletions. So before it can make a write
    /// fail, they are asked again.
    pub(crate) fn wait_for_measurement(&self) {
        let mut state = self.state.lock();
        let head = state.ring.head().number;
        if state.is_room_in_doubt(head) {
            self.measure_now.notify_waiters();
            self.acknowledged.wait_while_for(&mut state, |state| state.is_room_in_doubt(head), LONGEST_WAIT);
        }
    }
}

/// Reads a journal for one other copy.
#[derive(Debug)]
pub struct Reader {
    journal: Arc<Journal>,
    id: u64,
    sent: Mutex<Position>,
    created: SystemTime,
}

impl Reader {
    /// The position up to which it has read.
    pub fn position(&self) -> Position {
        *self.sent.lock()
    }

    /// After a refill, this is when the files were as that has left them.
    pub fn created(&self) -> SystemTime {
        self.created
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
        self.update(|follower| follower.acknowledged = number);
    }

    /// Notes whether responses wait for the copy. A new reader counts as needed.
    pub fn set_needed(&self, is_needed: bool) {
        self.update(|follower| {
            follower.is_needed = is_needed;
            follower.is_joining &= !is_needed;
        });
    }

    /// Has all changes so far sent. Once the copy has applied them, its room can be [noted](Self::measured).
    pub fn begin_measurement(&self) -> Spent {
        let room = self.journal.state.lock().spent;
        Spent { number: self.journal.hurry(), room }
    }

    /// Notes the room that the copy had after these changes.
    pub fn measured(&self, room: Room, after: Spent) {
        self.update(|follower| follower.measured = Some((room, after)));
    }

    /// Resolves when the copy should be measured without delay.
    pub async fn measurement_wanted(&self) {
        let wanted = self.journal.measure_now.notified();
        let head = self.journal.head().number;
        let is_wanted_now = {
            let state = self.journal.state.lock();
            let measured = state.readers.get(&self.id).and_then(|follower| follower.measured);
            state.is_room_in_doubt(head) && measured.is_some_and(|(_, then)| then.number < head)
        };
        if !is_wanted_now {
            wanted.await;
        }
    }

    fn update(&self, change: impl FnOnce(&mut Follower)) {
        self.journal.state.lock().readers.entry(self.id).and_modify(change);
        self.journal.acknowledged.notify_all();
    }
}

impl Drop for Reader {
    fn drop(&mut self) {
        self.journal.state.lock().readers.remove(&self.id);
        self.journal.acknowledged.notify_all();
    }
}
