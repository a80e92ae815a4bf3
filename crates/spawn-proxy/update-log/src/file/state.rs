//! The state that results from the log's records. Pure: recovery and the running log apply records in the
//! same way.

use std::collections::{BTreeMap, VecDeque};

use bytes::Bytes;
use common::node::NodeId;
use common::queue::{Cursor, Sequence};

use super::segment::Segment;
use crate::codec::{Corrupt, Decoded};
use crate::format::record::{
    Append, CloneSource, CloneTarget, FileEnd, ParkedNode, Record, Slot, Snapshot, SubscribedNode,
};
use crate::{DeliveryState, FailedAttempt, Progress};

/// Number of error texts kept; those of the oldest writes are dropped.
const MAX_ERRORS: usize = 4096;

/// A node that is or was subscribed.
#[derive(Debug)]
pub(crate) struct Node {
    /// Its current name, or its last one if it was removed.
    pub(crate) name: NodeId,
    /// The first sequence that it gets.
    pub(crate) since: u64,
    /// The first sequence that it does not get any more.
    pub(crate) until: Option<u64>,
    /// It gets nothing for now, but is still subscribed.
    pub(crate) parked: bool,
    /// If it is a clone target: where its data comes from.
    pub(crate) source: Option<CloneSource>,
    /// The range of sequences that rewinds have covered; the end is exclusive.
    pub(crate) rewound: (u64, u64),
    /// Which writes it has finished.
    pub(crate) cursor: Cursor,
    /// Writes that it has not finished.
    pub(crate) pending: u64,
    /// How many of them are DELETEs.
    pub(crate) deletes: u64,
    /// Their size.
    pub(crate) bytes: u64,
}

/// The recorded outcome of a write on a node.
#[derive(Debug, Clone, Copy)]
pub(crate) struct FinalProgress {
    /// Anything but pending.
    pub(crate) state: DeliveryState,
    /// Attempts that were sent.
    pub(crate) attempts: u32,
    /// The last status.
    pub(crate) status: u16,
    /// Digest of the response.
    pub(crate) digest: u64,
}

/// Subscriptions, segments and delivery progress.
#[derive(Debug)]
pub(crate) struct State {
    /// Log time; at most half a second behind while writes are pending.
    pub(super) now_ms: u64,
    pub(super) next: u64,
    pub(super) next_slot: Slot,
    pub(super) trim: u64,
    pub(super) nodes: BTreeMap<Slot, Node>,
    pub(super) names: foldhash::HashMap<NodeId, Slot>,
    pub(super) segments: VecDeque<Segment>,
    pub(super) pending_bytes: u64,
    pub(super) spooled: BTreeMap<u64, u64>,
    pub(super) errors: BTreeMap<(u64, Slot), String>,
    pub(super) completed: Vec<u64>,
    /// Attempts that were announced and have no result yet.
    pub(super) announced: foldhash::HashSet<(Slot, u64)>,
    pub(super) references: BTreeMap<u64, Bytes>,
    /// See [`Record::Boot`].
    pub(super) boot: String,
}

impl State {
    /// The state at the snapshot of the oldest segment.
    pub(crate) fn new(snapshot: &Snapshot) -> Decoded<Self> {
        let mut state = Self {
            now_ms: 0,
            next: snapshot.next,
            next_slot: snapshot.next_slot,
            trim: snapshot.trim,
            nodes: BTreeMap::new(),
            names: foldhash::HashMap::default(),
            segments: VecDeque::new(),
            pending_bytes: 0,
            spooled: BTreeMap::new(),
            errors: BTreeMap::new(),
            completed: Vec::new(),
            announced: foldhash::HashSet::default(),
            references: BTreeMap::new(),
            boot: String::new(),
        };
        for SubscribedNode { slot, name, since } in &snapshot.nodes {
            state.insert(*slot, name, *since)?;
        }
        for ParkedNode { slot, until } in &snapshot.parked {
            let node =
                state.nodes.get_mut(slot).ok_or(Corrupt("the snapshot lists an unknown node as parked"))?;
            (node.until, node.parked) = (Some(*until), true);
        }
        for CloneTarget { slot, source } in &snapshot.clones {
            let node =
                state.nodes.get_mut(slot).ok_or(Corrupt("the snapshot lists an unknown node as a clone"))?;
            node.source = Some(*source);
        }
        Ok(state)
    }

    /// The state of a log that was never written to.
    pub(crate) fn empty() -> Self {
        let nothing = Snapshot {
            next: Sequence::FIRST.0,
            next_slot: 0,
            trim: 0,
            previous: None,
            nodes: Vec::new(),
            parked: Vec::new(),
            clones: Vec::new(),
        };
        Self::new(&nothing).unwrap_or_else(|_| unreachable!("an empty snapshot is always valid"))
    }

    /// The snapshot for a segment that begins now.
    pub(crate) fn snapshot(&self, previous: Option<FileEnd>) -> Snapshot {
        let known = || self.nodes.iter().filter(|(_, node)| node.until.is_none() || node.parked);
        let parked = known()
            .filter(|(_, node)| node.parked)
            .filter_map(|(slot, node)| Some(ParkedNode { slot: *slot, until: node.until? }));
        let clones =
            known().filter_map(|(slot, node)| node.source.map(|source| CloneTarget { slot: *slot, source }));
        Snapshot {
            parked: parked.collect(),
            clones: clones.collect(),
            next: self.next,
            next_slot: self.next_slot,
            trim: self.trim,
            previous,
            nodes: known()
                .map(|(slot, node)| SubscribedNode {
                    slot: *slot,
                    name: node.name.to_string(),
                    since: node.since,
                })
                .collect(),
        }
    }

    pub(crate) fn begin_segment(&mut self, number: u64) {
        self.segments.push_back(Segment::new(number, self.next));
    }

    pub(crate) fn set_last_segment_len(&mut self, len: u64) {
        if let Some(segment) = self.segments.back_mut() {
            segment.len = len;
        }
    }

    /// Applies any record but an append, a snapshot or a note.
    pub(crate) fn apply(&mut self, record: Record) -> Decoded<()> {
        match record {
            Record::Append(_) | Record::Snapshot(_) | Record::Note { .. } => {
                return Err(Corrupt("unexpected record type"));
            }
            Record::Failed { slot, sequence, attempts, failures, status, error } => {
                let failure = FailedAttempt { attempt: attempts, failures, status, error, answer: None };
                self.fail(slot, sequence, &failure);
            }
            Record::Finished { slot, sequence, state, attempts, status, digest, error } => {
                self.finish(slot, sequence, FinalProgress { state, attempts, status, digest });
                self.keep_error(slot, sequence, &error);
            }
            Record::Rejected { sequence, status } => {
                self.reject(sequence, status);
            }
            Record::Subscribe { slot, name } if self.nodes.contains_key(&slot) => {
                self.readmit(slot, &name)?
            }
            Record::Subscribe { slot, name } => {
                self.insert(slot, &name, self.next)?;
                self.next_slot = self.next_slot.max(slot + 1);
            }
            Record::Unsubscribe { slot } => {
                self.unsubscribe(slot);
            }
            Record::Rename { slot, name } => self.rename(slot, &name)?,
            Record::Discard { slot, until } => {
                self.discard(slot, until);
                self.resume(slot);
            }
            Record::Rewind { slot, from } => self.rewind(slot, from),
            Record::Park { slot } => self.park(slot),
            Record::Clone { slot, from, at_ms } => {
                if let Some(node) = self.nodes.get_mut(&slot) {
                    node.source = from.map(|from| CloneSource { slot: from, begun_ms: at_ms });
                }
            }
            Record::Trim { segment } => self.trim = self.trim.max(segment),
            Record::Reopened => {
                let before = self.segments.len().saturating_sub(1);
                self.segments.iter_mut().take(before).for_each(Segment::add_unreported_attempt);
                self.doubt_announced(|_| true);
            }
            Record::Closed => {}
            Record::Sending { slot, sequence, sent } => self.sending(slot, sequence, sent),
            Record::Evidence { slot, sequence, evidence } => {
                self.change_evidence(slot, sequence, |own| *own = evidence)
            }
            Record::Reference { sequence, bytes } => drop(self.references.insert(sequence, bytes)),
            Record::Boot(boot) => self.boot = boot,
            Record::PowerCut => self.doubt_unsynced(),
        }
        Ok(())
    }

    /// Adds the next write to the last segment.
    pub(crate) fn append(&mut self, append: &Append, offset: u32, at_ms: u64) -> Decoded<()> {
        let live =
            self.nodes.values().filter(|node| node.until.is_none()).count().try_into().unwrap_or(u16::MAX);
        let segment = self.segments.back_mut().ok_or(Corrupt("a write precedes the first segment"))?;
        if append.sequence != self.next {
            return Err(Corrupt("write sequences are not consecutive"));
        }
        segment.append(append, offset, live, at_ms);
        let size = append.size();
        if let Some(spooled) = &append.spooled {
            self.spooled.insert(append.sequence, spooled.len);
        }
        for node in self.nodes.values_mut().filter(|node| node.until.is_none()) {
            node.pending += 1;
            node.bytes += size;
            node.deletes += u64::from(append.delete);
        }
        if live > 0 {
            self.pending_bytes += size;
        }
        self.next += 1;
        Ok(())
    }

    /// Records a failed attempt. False when the write is not pending there.
    pub(crate) fn fail(&mut self, slot: Slot, sequence: u64, failure: &FailedAttempt) -> bool {
        let Some(mut progress) = self.progress(slot, sequence).filter(pending) else { return false };
        progress.attempts = progress.attempts.max(failure.attempt);
        progress.failures = failure.failures;
        progress.status = failure.status;
        if failure.attempt == 1 || failure.status == 0 {
            progress.first_status = failure.status;
        }
        progress.evidence.in_doubt |= failure.status == 0;
        self.announced.remove(&(slot, sequence));
        self.set(slot, sequence, progress);
        self.keep_error(slot, sequence, &failure.error);
        true
    }

    /// Records the outcome of a write on a node. False if it was already finished.
    pub(crate) fn finish(&mut self, slot: Slot, sequence: u64, ending: FinalProgress) -> bool {
        let Some(mut progress) = self.progress(slot, sequence) else { return false };
        self.announced.remove(&(slot, sequence));
        let was_pending = pending(&progress);
        // A delivery overrides a discard that raced with it, and a dead letter whose retry succeeded.
        let late = matches!(progress.state, DeliveryState::Discarded | DeliveryState::Dead)
            && ending.state == DeliveryState::Delivered;
        if !was_pending && !late {
            return false;
        }
        progress.state = ending.state;
        progress.attempts = progress.attempts.max(ending.attempts);
        progress.status = ending.status;
        progress.digest = ending.digest;
        if ending.attempts == 1 {
            progress.first_status = ending.status;
        }
        self.set(slot, sequence, progress);
        if ending.state == DeliveryState::Delivered {
            self.errors.remove(&(sequence, slot));
        }
        if was_pending {
            self.finished(slot, sequence);
        }
        was_pending
    }

    /// Rejects a write wherever it is pending; returns those slots with their attempt counts.
    pub(crate) fn reject(&mut self, sequence: u64, status: u16) -> Vec<(Slot, u32)> {
        let nodes: Vec<_> = self.nodes_of(sequence).filter(|(_, progress)| pending(progress)).collect();
        for (slot, progress) in &nodes {
            let (attempts, digest) = (progress.attempts, progress.digest);
            let ending = FinalProgress { state: DeliveryState::Rejected, attempts, status, digest };
            self.finish(*slot, sequence, ending);
        }
        if let Some(index) = self.segment_index(sequence) {
            let segment = &mut self.segments[index];
            segment.entries[(sequence - segment.first) as usize].rejected = true;
        }
        nodes.into_iter().map(|(slot, progress)| (slot, progress.attempts)).collect()
    }

    /// Discards a node's pending writes before `until`; returns how many.
    pub(crate) fn discard(&mut self, slot: Slot, until: u64) -> u64 {
        let open = self.pending(slot, 0, usize::MAX);
        let mut count = 0;
        for sequence in open.into_iter().take_while(|sequence| *sequence < until) {
            let Some(progress) = self.progress(slot, sequence) else { continue };
            let Progress { attempts, status, digest, .. } = progress;
            self.finish(
                slot,
                sequence,
                FinalProgress { state: DeliveryState::Discarded, attempts, status, digest },
            );
            count += 1;
        }
        count
    }

    /// Ends a subscription; returns how many writes were discarded.
    pub(crate) fn unsubscribe(&mut self, slot: Slot) -> u64 {
        self.doubt_announced(|sent_to| sent_to == slot);
        let count = self.discard(slot, self.next);
        if let Some(node) = self.nodes.get_mut(&slot).filter(|node| node.until.is_none() || node.parked) {
            node.until = node.until.or(Some(self.next));
            (node.parked, node.source) = (false, None);
            self.names.remove(&node.name);
        }
        count
    }

    /// Takes an ended subscription up again. It is parked, until the rewind that follows.
    fn readmit(&mut self, slot: Slot, name: &str) -> Decoded<()> {
        let name: NodeId = name.parse().map_err(|_| Corrupt("invalid node name"))?;
        let ended = self.nodes.get_mut(&slot).filter(|node| node.until.is_some() && !node.parked);
        let node = ended.ok_or(Corrupt("a slot is subscribed twice"))?;

        node.name = name.clone();
        node.parked = true;
        self.names.insert(name, slot);
        Ok(())
    }

    /// Renames a node.
    pub(crate) fn rename(&mut self, slot: Slot, name: &str) -> Decoded<()> {
        let name: NodeId = name.parse().map_err(|_| Corrupt("invalid node name"))?;
        if let Some(node) = self.nodes.get_mut(&slot) {
            self.names.remove(&node.name);
            self.names.insert(name.clone(), slot);
            node.name = name;
        }
        // One attempt to the old name may be in flight; its outcome will never be known.
        self.doubt_announced(|sent_to| sent_to == slot);
        for sequence in self.pending(slot, 0, usize::MAX) {
            let mut progress = self.progress(slot, sequence).unwrap_or_default();
            progress.attempts += 1;
            progress.first_status = 0;
            self.set(slot, sequence, progress);
        }
        Ok(())
    }

    /// Forgets the trimmed segments, and nodes that were removed before the oldest remaining write.
    pub(crate) fn forget(&mut self) -> Vec<Segment> {
        let mut forgotten = Vec::new();
        while self.segments.front().is_some_and(|segment| segment.number < self.trim) {
            forgotten.extend(self.segments.pop_front());
        }
        let first = self.first();
        self.nodes.retain(|_, node| node.parked || node.until.is_none_or(|until| until > first));
        self.spooled = self.spooled.split_off(&first);
        self.references = self.references.split_off(&first);
        self.errors = self.errors.split_off(&(first, 0));
        forgotten
    }

    fn insert(&mut self, slot: Slot, name: &str, since: u64) -> Decoded<()> {
        let name: NodeId = name.parse().map_err(|_| Corrupt("invalid node name"))?;
        self.names.insert(name.clone(), slot);
        let cursor = Cursor::new(Sequence(self.next));
        let node = Node {
            name,
            since,
            until: None,
            parked: false,
            source: None,
            rewound: (0, 0),
            cursor,
            pending: 0,
            deletes: 0,
            bytes: 0,
        };
        self.nodes.insert(slot, node);
        Ok(())
    }

    pub(super) fn set(&mut self, slot: Slot, sequence: u64, progress: Progress) {
        if let Some(index) = self.segment_index(sequence) {
            self.segments[index].set(slot, sequence, progress);
        }
    }

    fn finished(&mut self, slot: Slot, sequence: u64) {
        let size = self.size(sequence);
        let Some(index) = self.segment_index(sequence) else { return };
        let segment = &mut self.segments[index];
        let entry = &mut segment.entries[(sequence - segment.first) as usize];
        if let Some(node) = self.nodes.get_mut(&slot) {
            node.cursor.finish(Sequence(sequence));
            node.pending -= 1;
            node.bytes -= size;
            node.deletes -= u64::from(entry.delete);
        }
        entry.needed -= 1;
        if entry.needed == 0 {
            segment.open -= 1;
            segment.last_needed_ms = segment.last_needed_ms.max(self.now_ms);
            self.pending_bytes -= size;
            self.completed.push(sequence);
        }
    }

    /// Keeps the last error of a write on a node, for display.
    pub(crate) fn keep_error(&mut self, slot: Slot, sequence: u64, error: &str) {
        if error.is_empty() || self.progress(slot, sequence).is_none() {
            return;
        }
        self.errors.insert((sequence, slot), error.to_owned());
        if self.errors.len() > MAX_ERRORS {
            self.errors.pop_first();
        }
    }
}

fn pending(progress: &Progress) -> bool {
    progress.state == DeliveryState::Pending
}
