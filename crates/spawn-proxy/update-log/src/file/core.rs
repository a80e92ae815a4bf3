//! The in-memory state of a running log, and its transitions. No I/O.

use std::collections::{BTreeMap, HashMap, VecDeque};
use std::sync::{Arc, Weak};

use common::node::NodeId;
use common::queue::Sequence;
use foldhash::{HashMap as FastMap, HashSet as FastSet};

use super::dead_letters::{PendingDeadLetter, RetriedDeadLetter};
use super::divergences::Divergences;
use super::inbox::StoredResponse;
use super::keys::Keys;
use super::notes::Notes;
use super::state::{FinalProgress, State};
use super::unanswered_writes::UnansweredWrites;
use crate::disk::DiskFile;
use crate::format::record::{Record, Slot};
use crate::format::responses::{Rank, SavedResponse, is_storable};
use crate::{
    DeadLetter, DeliveryOutcome, DeliveryState, Evidence, FailedAttempt, Progress, Report, SpooledBody,
    Tracker, Write, WriteResponse,
};

/// All in-memory state, behind one lock.
pub(crate) struct Core {
    pub(crate) state: State,
    pub(crate) keys: Keys,
    pub(crate) notes: Notes,
    pub(crate) cache: Cache,
    /// Outcomes and other records that are applied in memory but not yet written.
    pub(crate) unwritten_records: Vec<Record>,
    pub(crate) pending_dead_letters: BTreeMap<(Slot, u64), PendingDeadLetter>,
    /// Attempts in flight.
    pub(crate) in_flight: FastSet<(Slot, u64)>,
    pub(crate) trackers: FastMap<u64, Weak<Tracker>>,
    pub(crate) unanswered: UnansweredWrites,
    /// Keys and responses that are not yet written, by sequence.
    pub(crate) unwritten_responses: BTreeMap<u64, SavedResponse>,
    pub(crate) files: HashMap<u64, Arc<dyn DiskFile>>,
    pub(crate) bodies: BTreeMap<u64, SpooledBody>,
    pub(crate) dead_letters: BTreeMap<(Slot, u64), DeadLetter>,
    /// The dead letters that are being retried.
    pub(crate) retried: BTreeMap<(Slot, u64), RetriedDeadLetter>,
    /// Dead letters whose files are to be removed.
    pub(crate) obsolete_dead_letters: Vec<(Slot, u64)>,
    pub(crate) divergences: Divergences,
    pub(crate) commits: u64,
    pub(crate) appends: u64,
    pub(crate) refused: u64,
    sweep_at: usize,
}

/// A rejection that has been decided and is not yet durable.
pub(crate) struct Rejection {
    sequence: u64,
    tracker: Option<Arc<Tracker>>,
    nodes: Vec<(Slot, u32)>,
}

impl Core {
    /// Starts from the recovered state.
    pub(crate) fn new(state: State, keys: Keys, cache_bytes: u64) -> Self {
        let cache = Cache { first: state.next(), writes: VecDeque::new(), bytes: 0, max: cache_bytes };
        Self {
            state,
            keys,
            notes: Notes::default(),
            cache,
            unwritten_records: Vec::new(),
            pending_dead_letters: BTreeMap::new(),
            in_flight: FastSet::default(),
            trackers: FastMap::default(),
            unanswered: UnansweredWrites::default(),
            unwritten_responses: BTreeMap::new(),
            files: HashMap::new(),
            bodies: BTreeMap::new(),
            dead_letters: BTreeMap::new(),
            retried: BTreeMap::new(),
            obsolete_dead_letters: Vec::new(),
            divergences: Divergences::default(),
            commits: 0,
            appends: 0,
            refused: 0,
            sweep_at: 1024,
        }
    }

    /// See [`FileLog::record_outcome`](crate::FileLog::record_outcome).
    pub(crate) fn record_outcome(&mut self, node: &NodeId, write: &Arc<Write>, finished: DeliveryOutcome) {
        let sequence = write.sequence.0;
        let own = self.state.slot(node);
        let delivered = matches!(finished, DeliveryOutcome::Delivered { .. });
        let letter = if delivered {
            self.dead_letter_delivered(node, sequence)
        } else {
            self.retried_slot(node, sequence)
        };
        let slot = letter.or(own);
        let before = slot.and_then(|slot| Some((slot, self.state.progress(slot, sequence)?)));
        let tracker = self.find_tracker(sequence).or_else(|| write.tracker.clone());
        let mut report = finished_report(node.clone(), 0);
        match finished {
            DeliveryOutcome::Delivered { attempt, answer, digest, caught_up } => {
                (report.attempt, report.caught_up, report.digest) = (attempt, caught_up, digest);
                report.answer = Some(answer.clone());
                if let Some((slot, before)) = before {
                    // An answer that was judged and has no vote is not for clients.
                    let Evidence { fingerprint, votes, open, .. } = before.evidence;
                    if fingerprint == 0 || votes || open {
                        self.answered(sequence, &answer, caught_up);
                    }
                    let ending = FinalProgress {
                        state: DeliveryState::Delivered,
                        attempts: attempt,
                        status: answer.status.as_u16(),
                        digest,
                    };
                    self.state.finish(slot, sequence, ending);
                    self.queue_outcome(slot, sequence, before, String::new());
                    self.divergences.compare(&self.state, slot, write, digest);
                }
            }
            DeliveryOutcome::Dead { attempts, status, error } => {
                report.attempt = attempts;
                let pending = before.filter(|(_, progress)| progress.state == DeliveryState::Pending);
                if let Some(slot) = letter.or(pending.map(|(slot, _)| slot)) {
                    let dead_letter =
                        PendingDeadLetter { write: write.clone(), attempts, status, error: clip(error) };
                    self.pending_dead_letters.entry((slot, sequence)).or_insert(dead_letter);
                }
            }
        }
        if let Some(slot) = own {
            self.in_flight.remove(&(slot, sequence));
        }
        if let Some(tracker) = tracker {
            tracker.report(report);
        }
        self.clean_up_completed();
    }

    /// Called once a dead letter is durable: finishes the write on that node.
    pub(crate) fn dead_letter_written(&mut self, slot: Slot, sequence: u64, letter: DeadLetter) {
        let Some(dead_letter) = self.pending_dead_letters.remove(&(slot, sequence)) else { return };
        if let Some(before) = self.state.progress(slot, sequence) {
            let PendingDeadLetter { attempts, status, error, .. } = dead_letter;
            let ending =
                FinalProgress { state: DeliveryState::Dead, attempts, status, digest: before.digest };
            self.state.finish(slot, sequence, ending);
            self.queue_outcome(slot, sequence, before, error);
        }
        self.retried.remove(&(slot, sequence));
        self.dead_letters.insert((slot, sequence), letter);
        self.clean_up_completed();
    }

    /// Queues a record for the writer if the write's progress has changed.
    fn queue_outcome(&mut self, slot: Slot, sequence: u64, before: Progress, error: String) {
        let Some(now) = self.state.progress(slot, sequence).filter(|now| *now != before) else { return };
        let Progress { state, attempts, status, digest, .. } = now;
        self.state.keep_error(slot, sequence, &error);
        self.unwritten_records.push(Record::Finished {
            slot,
            sequence,
            state,
            attempts,
            status,
            digest,
            error,
        });
    }

    /// See [`FileLog::begin_attempt`](crate::FileLog::begin_attempt).
    pub(crate) fn begin_attempt(&mut self, node: &NodeId, sequence: u64) -> bool {
        let Some(slot) = self.state.slot(node) else { return false };
        let pending = self.state.progress(slot, sequence).is_some_and(|p| p.state == DeliveryState::Pending);
        let retried = self.retried_slot(node, sequence);
        if !pending && retried.is_none()
            || self.pending_dead_letters.contains_key(&(retried.unwrap_or(slot), sequence))
        {
            return false;
        }
        self.in_flight.insert((slot, sequence));
        true
    }

    /// See [`FileLog::end_attempt`](crate::FileLog::end_attempt).
    pub(crate) fn end_attempt(&mut self, node: &NodeId, sequence: u64) {
        let Some(slot) = self.state.slot(node) else { return };
        self.in_flight.remove(&(slot, sequence));
        if self.state.announced.contains(&(slot, sequence)) {
            self.queue_record(Record::Sending { slot, sequence, sent: false });
        }
    }

    /// See [`FileLog::reject`](crate::FileLog::reject).
    pub(crate) fn reject(&mut self, sequence: u64, status: u16, despite: &[NodeId]) -> Option<Rejection> {
        let pending = |progress: &Progress| progress.state == DeliveryState::Pending;
        let stands = |(slot, progress): &(Slot, Progress)| {
            let key = (*slot, sequence);
            self.in_flight.contains(&key)
                || self.pending_dead_letters.contains_key(&key)
                || matches!(progress.state, DeliveryState::Delivered | DeliveryState::Dead)
                || pending(progress) && progress.may_have_applied()
        };
        let nodes: Vec<_> = self.state.nodes_of(sequence).collect();
        let counts =
            |(slot, _): &&(Slot, Progress)| !despite.iter().any(|node| self.state.slot(node) == Some(*slot));
        if nodes.iter().filter(counts).any(stands) || !nodes.iter().any(|(_, progress)| pending(progress)) {
            return None;
        }
        let tracker = self.find_tracker(sequence);
        let nodes = self.state.reject(sequence, status);
        self.unwritten_records.push(Record::Rejected { sequence, status });
        // Any repeated request from now on is recorded after the rejection.
        self.clean_up_completed();
        Some(Rejection { sequence, tracker, nodes })
    }

    /// Called once a rejection is durable: reports its response.
    pub(crate) fn rejected(&mut self, rejection: Rejection, answer: &Arc<WriteResponse>) {
        let Rejection { sequence, tracker, nodes } = rejection;
        self.answered(sequence, answer, true);
        if let Some(tracker) = tracker {
            for (slot, attempt) in nodes {
                let Some(node) = self.state.node(slot).map(|node| node.name.clone()) else { continue };
                let answer = Some(answer.clone());
                tracker.report(Report { rejected: true, answer, ..finished_report(node, attempt) });
            }
        }
        self.clean_up_completed();
    }

    /// Called once a failed attempt is durable: applies and reports it.
    pub(crate) fn failed(&mut self, slot: Slot, sequence: u64, failure: FailedAttempt) {
        self.state.fail(slot, sequence, &failure);
        self.in_flight.remove(&(slot, sequence));
        let Some(node) = self.state.node(slot).map(|node| node.name.clone()) else { return };
        if let Some(tracker) = self.find_tracker(sequence) {
            let report = finished_report(node, failure.attempt);
            tracker.report(Report { finished: false, answer: failure.answer, ..report });
        }
    }

    /// Reports to waiting clients that a node's pending writes were discarded.
    pub(crate) fn report_discarded(&self, slot: Slot) {
        let Some(node) = self.state.node(slot).map(|node| node.name.clone()) else { return };
        for (sequence, tracker) in &self.trackers {
            let progress = self.state.progress(slot, *sequence).filter(|p| p.state == DeliveryState::Pending);
            let (Some(progress), Some(tracker)) = (progress, tracker.upgrade()) else { continue };
            tracker.report(finished_report(node.clone(), progress.attempts));
        }
    }

    /// Stores a response for repeated requests, if it is the first or better than the stored one.
    fn answered(&mut self, sequence: u64, answer: &Arc<WriteResponse>, caught_up: bool) {
        let Some((scope, key)) = self.keys.of(sequence) else { return };
        let (known, rank) = match self.unwritten_responses.get(&sequence) {
            Some(entry) => (entry.response.is_some(), entry.rank),
            None => (key.answered, key.rank),
        };
        if rank != Rank::Interim || known && !caught_up {
            return;
        }
        let rank = if caught_up { Rank::Final } else { Rank::Interim };
        let answer = is_storable(answer).then(|| answer.clone());
        let entry =
            SavedResponse { scope, body: key.body, sequence, at_ms: key.at_ms, rank, response: answer };
        self.unwritten_responses.insert(sequence, entry);
    }

    /// Cleans up after writes that every node has finished.
    pub(crate) fn clean_up_completed(&mut self) {
        for sequence in self.state.take_completed() {
            self.trackers.remove(&sequence);
            self.update_key_rank(sequence);
            self.keys.completed(sequence);
            self.queue_key(sequence);
        }
    }

    /// Decides what a repeated request with this write's key gets: a new write if every node refused this
    /// one, otherwise this one's response.
    fn update_key_rank(&mut self, sequence: u64) {
        let Some((scope, key)) = self.keys.of(sequence) else { return };
        let rank = if self.state.is_refused(sequence) { Rank::Void } else { Rank::Interim };
        if (rank == Rank::Void) != (key.rank == Rank::Void) {
            self.keys.rank(sequence, rank);
            let entry =
                SavedResponse { scope, body: key.body, sequence, at_ms: key.at_ms, rank, response: None };
            self.unwritten_responses.insert(sequence, entry);
        }
    }

    /// Does the same for all writes from `first` on.
    pub(crate) fn update_key_ranks(&mut self, first: u64) {
        self.keys.since(first).into_iter().for_each(|sequence| self.update_key_rank(sequence));
    }

    /// Queues a write's key for the answers file, unless it is stored there already.
    pub(crate) fn queue_key(&mut self, sequence: u64) {
        let Some((scope, key)) = self.keys.of(sequence) else { return };
        if key.place.is_none() {
            let entry = SavedResponse {
                scope,
                body: key.body,
                sequence,
                at_ms: key.at_ms,
                rank: key.rank,
                response: None,
            };
            self.unwritten_responses.entry(sequence).or_insert(entry);
        }
    }

    /// After recovery: expires old keys, and queues those of finished writes for the answers file.
    pub(crate) fn restore_keys(&mut self, now_ms: u64) {
        self.update_key_ranks(self.state.first());
        self.keys.expire(now_ms, |sequence| self.state.is_open(sequence));
        for sequence in self.keys.unplaced() {
            if !self.state.is_open(sequence) {
                self.queue_key(sequence);
            }
        }
    }

    /// What a repeated request gets: the stored response, or a tracker to wait on.
    pub(crate) fn result_for_repeat(
        &mut self,
        sequence: u64,
    ) -> (Option<StoredResponse>, Option<Arc<Tracker>>) {
        let open = self.state.is_open(sequence);
        let (answer, rank) = match self.unwritten_responses.get(&sequence) {
            Some(entry) => (entry.response.clone().map(StoredResponse::InMemory), entry.rank),
            None => self.keys.of(sequence).map_or((None, Rank::Interim), |(_, key)| {
                (key.place.filter(|_| key.answered).map(StoredResponse::OnDisk), key.rank)
            }),
        };
        if rank == Rank::Final || !open {
            return (answer, None);
        }
        let tracker = self.tracker(sequence);
        tracker.expect_repeat();
        (None, Some(tracker))
    }

    fn tracker(&mut self, sequence: u64) -> Arc<Tracker> {
        if let Some(tracker) = self.find_tracker(sequence) {
            return tracker;
        }
        let nodes: Vec<_> = self.state.nodes_of(sequence).collect();
        let name = |slot| self.state.node(slot).map(|node| node.name.clone());
        let tracker = Arc::new(Tracker::new(nodes.iter().filter_map(|(slot, _)| name(*slot)).collect()));
        for (slot, progress) in nodes {
            let Some(node) = name(slot).filter(|_| progress.state != DeliveryState::Pending) else {
                continue;
            };
            tracker.report(Report { digest: progress.digest, ..finished_report(node, progress.attempts) });
        }
        self.follow(sequence, &tracker);
        tracker
    }

    /// Remembers the tracker of a write while it is in use.
    pub(crate) fn follow(&mut self, sequence: u64, tracker: &Arc<Tracker>) {
        self.trackers.insert(sequence, Arc::downgrade(tracker));
        if self.trackers.len() > self.sweep_at {
            self.trackers.retain(|_, tracker| tracker.strong_count() > 0);
            self.sweep_at = (self.trackers.len() * 2).max(1024);
        }
    }

    /// The tracker of a write, if it is in use.
    pub(crate) fn find_tracker(&self, sequence: u64) -> Option<Arc<Tracker>> {
        self.trackers.get(&sequence)?.upgrade()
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

/// The newest writes, in memory.
pub(crate) struct Cache {
    first: u64,
    writes: VecDeque<(Arc<Write>, u64)>,
    bytes: u64,
    max: u64,
}

impl Cache {
    /// Sets the sequence of the first write, while it is empty.
    pub(crate) fn begin_at(&mut self, first: u64) {
        self.first = first;
    }

    /// Adds the next write.
    pub(crate) fn push(&mut self, write: Arc<Write>, len: u64) {
        // A write in memory is larger than its record: headers in a table, the tracker, the reports.
        let size = len + 2560;
        self.writes.push_back((write, size));
        self.bytes += size;
        self.evict_while(|cache| cache.bytes > cache.max);
    }

    /// Drops the writes that have left the log, since each keeps the file of a spooled body.
    pub(crate) fn forget_before(&mut self, sequence: u64) {
        self.evict_while(|cache| cache.first < sequence);
    }

    fn evict_while(&mut self, condition: impl Fn(&Self) -> bool) {
        while condition(self) {
            let Some((_, size)) = self.writes.pop_front() else { return };
            self.bytes -= size;
            self.first += 1;
        }
    }

    /// A write, if it is cached.
    pub(crate) fn get(&self, sequence: u64) -> Option<&Arc<Write>> {
        let write = self.writes.get(sequence.checked_sub(self.first)? as usize).map(|(write, _)| write);
        debug_assert!(write.is_none_or(|write| write.sequence == Sequence(sequence)));
        write
    }
}

/// Truncates an error text to the stored length.
pub(crate) fn clip(mut error: String) -> String {
    const MAX: usize = 512;
    if error.len() > MAX {
        let end = (0..=MAX).rev().find(|at| error.is_char_boundary(*at)).unwrap_or(0);
        error.truncate(end);
    }
    error
}
