//! All that a running log has in memory, and its transitions. No I/O.
//!
//! The [`State`] is what a replay of the records gives. The core adds what only this process knows, such as the
//! attempts in flight and the waiting clients, and the work that is queued for the writer.
//!
//! **Code that changes the state ahead of the disk queues the record for that under the same lock.** So the log has
//! the records in the order in which they took effect, and a replay arrives at the same state.

mod cache;
mod dead_letters;
mod deliveries;
mod responses;

use std::collections::{BTreeMap, HashMap};
use std::sync::{Arc, Weak};

use common::node::NodeId;
use foldhash::{HashMap as FastMap, HashSet as FastSet};

use self::cache::Cache;
use super::dead_letters::{PendingDeadLetter, RetriedDeadLetter};
use super::divergences::Divergences;
use super::keys::Keys;
use super::notes::Notes;
use super::state::State;
use super::unanswered_writes::UnansweredWrites;
use crate::disk::DiskFile;
use crate::format::record::{DeliveryKey, NoteChange, Record, Slot};
use crate::format::responses::SavedResponse;
use crate::{DeadLetter, LogError, Report, SpooledBody, Tracker};

pub(crate) use responses::RepeatResult;

/// The longest error text that is stored, in bytes.
const MAX_ERROR_BYTES: usize = 512;
/// Unused trackers are not looked for while there are no more than this.
const MIN_TRACKER_SWEEP: usize = 1024;

/// All in-memory state, behind one lock.
pub(crate) struct Core {
    pub(crate) state: State,
    pub(crate) keys: Keys,
    pub(crate) notes: Notes,
    pub(crate) divergences: Divergences,

    pub(crate) cache: Cache,
    /// The files of the segments, by number.
    pub(crate) files: HashMap<u64, Arc<dyn DiskFile>>,
    /// The spooled bodies of the writes in the log, by sequence.
    pub(crate) bodies: BTreeMap<u64, SpooledBody>,

    /// The attempts that have begun and not ended.
    pub(crate) in_flight: FastSet<DeliveryKey>,
    pub(crate) unanswered: UnansweredWrites,
    trackers: FastMap<u64, Weak<Tracker>>,
    /// Unused trackers are removed when there are more than this.
    sweep_trackers_at: usize,

    /// The dead letters that have a file.
    pub(crate) dead_letters: BTreeMap<DeliveryKey, DeadLetter>,
    /// The dead letters that are being retried.
    pub(crate) retried: BTreeMap<DeliveryKey, RetriedDeadLetter>,

    /// For the writer: records that are applied in memory but not yet written.
    pub(crate) unwritten_records: Vec<Record>,
    /// For the writer: keys and responses that are not yet written, by sequence.
    pub(crate) unwritten_responses: BTreeMap<u64, SavedResponse>,
    /// For the writer: dead letters that need a file. Until they have it, their writes are pending in the state.
    pub(crate) pending_dead_letters: BTreeMap<DeliveryKey, PendingDeadLetter>,
    /// For the writer: dead letters whose files are to be removed.
    pub(crate) obsolete_dead_letters: Vec<DeliveryKey>,

    // The counters of `LogUsage`.
    pub(crate) commits: u64,
    pub(crate) appends: u64,
    pub(crate) refused: u64,
}

impl Core {
    /// Starts from the recovered state.
    pub(crate) fn new(state: State, keys: Keys, cache_bytes: u64) -> Self {
        Self {
            cache: Cache::new(state.next(), cache_bytes),
            state,
            keys,
            notes: Notes::default(),
            divergences: Divergences::default(),
            files: HashMap::new(),
            bodies: BTreeMap::new(),
            in_flight: FastSet::default(),
            unanswered: UnansweredWrites::default(),
            trackers: FastMap::default(),
            sweep_trackers_at: MIN_TRACKER_SWEEP,
            dead_letters: BTreeMap::new(),
            retried: BTreeMap::new(),
            unwritten_records: Vec::new(),
            unwritten_responses: BTreeMap::new(),
            pending_dead_letters: BTreeMap::new(),
            obsolete_dead_letters: Vec::new(),
            commits: 0,
            appends: 0,
            refused: 0,
        }
    }

    /// Applies a record at once, and queues it for the writer.
    pub(super) fn queue_record(&mut self, record: Record) {
        let applied = self.state.apply(record.clone());
        debug_assert!(applied.is_ok(), "the state takes {record:?}");
        self.unwritten_records.push(record);
    }

    /// Applies a change of notes at once, and queues it for the writer.
    pub(super) fn change_notes(&mut self, slot: Slot, change: NoteChange) {
        let version = self.notes.change(slot, change.clone());
        self.unwritten_records.push(Record::Note { version, slot, change });
    }

    /// Cleans up after writes that every node has finished.
    pub(crate) fn clean_up_completed(&mut self) {
        for sequence in self.state.take_completed() {
            self.trackers.remove(&sequence);
            self.update_key_rank(sequence);
            self.keys.completed(sequence);
            // The write's segment can go now, so its key needs a place of its own.
            self.queue_key(sequence);
        }
    }

    /// Remembers the tracker of a write while it is in use.
    pub(crate) fn follow(&mut self, sequence: u64, tracker: &Arc<Tracker>) {
        self.trackers.insert(sequence, Arc::downgrade(tracker));

        // Writes that stay pending would pile up here. Doubling the limit keeps the cost per write constant.
        if self.trackers.len() > self.sweep_trackers_at {
            self.trackers.retain(|_, tracker| tracker.strong_count() > 0);
            self.sweep_trackers_at = (self.trackers.len() * 2).max(MIN_TRACKER_SWEEP);
        }
    }

    /// The tracker of a write, if it is in use.
    pub(crate) fn find_tracker(&self, sequence: u64) -> Option<Arc<Tracker>> {
        self.trackers.get(&sequence)?.upgrade()
    }

    /// The slot of a node that must be subscribed.
    pub(super) fn slot_of(&self, node: &NodeId) -> Result<Slot, LogError> {
        self.state.slot(node).ok_or_else(|| LogError::Node(node.clone()))
    }

    /// The number of a node's pending writes, without retried dead letters.
    pub(super) fn pending_count(&self, slot: Slot) -> u64 {
        self.state.node(slot).map_or(0, |node| node.pending)
    }

    fn name_of(&self, slot: Slot) -> Option<NodeId> {
        self.state.node(slot).map(|node| node.name.clone())
    }
}

/// A report that a node has finished a write, without a response.
fn finished_report(node: NodeId, attempt: u32) -> Report {
    Report {
        node,
        attempt,
        finished: true,
        status: 0,
        begun: false,
        caught_up: false,
        rejected: false,
        digest: 0,
        answer: None,
    }
}

/// Truncates an error text to the stored length.
pub(crate) fn clip(mut error: String) -> String {
    if error.len() > MAX_ERROR_BYTES {
        let end = (0..=MAX_ERROR_BYTES).rev().find(|at| error.is_char_boundary(*at)).unwrap_or(0);
        error.truncate(end);
    }
    error
}
