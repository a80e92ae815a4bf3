//! The state that results from the log's records. Pure.
//!
//! **Recovery and the running log apply records with the same functions,** so a restart arrives where the last
//! process was. A record about a write that has left the log changes nothing.
//!
//! [`subscriptions`] says which node gets which writes, [`progress`] how far each node is with each write, and
//! [`segment`] where that is kept. [`query`] only reads.

mod progress;
mod query;
mod segment;
mod subscriptions;

use std::collections::{BTreeMap, VecDeque};

use bytes::Bytes;
use common::node::NodeId;
use common::queue::Sequence;

use crate::FailedAttempt;
use crate::codec::{Corrupt, Decoded};
use crate::format::record::{
    Append, CloneSource, CloneTarget, DeliveryKey, FileEnd, ParkedNode, Record, Slot, Snapshot,
    SubscribedNode,
};

pub(crate) use progress::FinalProgress;
pub(crate) use segment::Segment;
pub(crate) use subscriptions::Node;

/// Maximum number of records that a crash of the machine may lose.
pub(super) const MAX_UNSYNCED_RECORDS: usize = 16 * 1024;

/// Subscriptions, segments and delivery progress.
#[derive(Debug)]
pub(crate) struct State {
    /// Log time; at most half a second behind while writes are pending.
    pub(super) now_ms: u64,
    /// The sequence that the next append gets.
    next: u64,
    next_slot: Slot,
    /// Segments numbered below this are no longer needed.
    trim: u64,
    /// The subscriptions, including ended ones whose writes are still in the log.
    pub(super) nodes: BTreeMap<Slot, Node>,
    /// The slots of the subscribed nodes.
    pub(super) names: foldhash::HashMap<NodeId, Slot>,
    /// Oldest first.
    segments: VecDeque<Segment>,
    /// Bytes that a node still needs, each counted once.
    pending_bytes: u64,
    /// The lengths of spooled bodies, by sequence.
    spooled: BTreeMap<u64, u64>,
    /// The last error of a write on a node. The sequence comes first, so that the oldest are dropped first.
    errors: BTreeMap<(u64, Slot), String>,
    /// See [`take_completed`](Self::take_completed).
    completed: Vec<u64>,
    /// Attempts that were announced and have no result yet.
    pub(super) announced: foldhash::HashSet<DeliveryKey>,
    /// See [`Record::Reference`].
    pub(super) references: BTreeMap<u64, Bytes>,
    /// See [`Record::Boot`].
    pub(super) boot: String,
}

impl State {
    /// The state of a log that was never written to.
    pub(crate) fn empty() -> Self {
        Self {
            now_ms: 0,
            next: Sequence::FIRST.0,
            next_slot: 0,
            trim: 0,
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
        }
    }

    /// The state at the snapshot of the oldest segment. Every earlier write is finished, so all queues are empty.
    pub(crate) fn new(snapshot: &Snapshot) -> Decoded<Self> {
        let mut state =
            Self { next: snapshot.next, next_slot: snapshot.next_slot, trim: snapshot.trim, ..Self::empty() };

        for SubscribedNode { slot, name, since } in &snapshot.nodes {
            state.insert_node(*slot, name, *since)?;
        }
        for ParkedNode { slot, until } in &snapshot.parked {
            let node =
                state.nodes.get_mut(slot).ok_or(Corrupt("the snapshot lists an unknown node as parked"))?;
            node.until = Some(*until);
            node.parked = true;
        }
        for CloneTarget { slot, source } in &snapshot.clones {
            let node =
                state.nodes.get_mut(slot).ok_or(Corrupt("the snapshot lists an unknown node as a clone"))?;
            node.source = Some(*source);
        }
        Ok(state)
    }

    /// The snapshot for a segment that begins now.
    pub(crate) fn snapshot(&self, previous: Option<FileEnd>) -> Snapshot {
        let mut nodes = Vec::new();
        let mut parked = Vec::new();
        let mut clones = Vec::new();

        for (&slot, node) in self.nodes.iter().filter(|(_, node)| node.is_subscribed()) {
            nodes.push(SubscribedNode { slot, name: node.name.to_string(), since: node.since });
            if let Some(until) = node.until.filter(|_| node.parked) {
                parked.push(ParkedNode { slot, until });
            }
            if let Some(source) = node.source {
                clones.push(CloneTarget { slot, source });
            }
        }

        Snapshot {
            next: self.next,
            next_slot: self.next_slot,
            trim: self.trim,
            previous,
            nodes,
            parked,
            clones,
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

            // Deliveries.
            Record::Sending { slot, sequence, sent: true } => self.announce(slot, sequence),
            Record::Sending { slot, sequence, sent: false } => {
                self.announced.remove(&(slot, sequence));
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
            Record::Evidence { slot, sequence, evidence } => {
                self.change_evidence(slot, sequence, |stored| *stored = evidence);
            }
            Record::Reference { sequence, bytes } => {
                self.references.insert(sequence, bytes);
            }

            // Queues.
            Record::Subscribe { slot, name } => self.subscribe(slot, &name)?,
            Record::Unsubscribe { slot } => self.unsubscribe(slot),
            Record::Rename { slot, name } => self.rename(slot, &name)?,
            Record::Discard { slot, until } => {
                self.discard(slot, until);
                self.unpark(slot);
            }
            Record::Rewind { slot, from } => self.rewind(slot, from),
            Record::Park { slot } => self.park(slot),
            Record::Clone { slot, from, at_ms } => {
                if let Some(node) = self.nodes.get_mut(&slot) {
                    node.source = from.map(|from| CloneSource { slot: from, begun_ms: at_ms });
                }
            }

            // The log as a whole.
            Record::Trim { segment } => self.trim = self.trim.max(segment),
            Record::Reopened => self.count_interrupted_attempts(),
            Record::PowerCut => self.doubt_unsynced(),
            Record::Boot(boot) => self.boot = boot,
            Record::Closed => {}
        }
        Ok(())
    }

    /// Adds the next write to the last segment, and to the queue of every live node.
    pub(crate) fn append(&mut self, append: &Append, offset: u32, at_ms: u64) -> Decoded<()> {
        let live_nodes = self.live().count().try_into().unwrap_or(u16::MAX);
        let segment = self.segments.back_mut().ok_or(Corrupt("a write precedes the first segment"))?;
        if append.sequence != self.next {
            return Err(Corrupt("write sequences are not consecutive"));
        }

        segment.append(append, offset, live_nodes, at_ms);
        if let Some(spooled) = &append.spooled {
            self.spooled.insert(append.sequence, spooled.len);
        }

        let size = append.size();
        for node in self.nodes.values_mut().filter(|node| node.is_live()) {
            node.pending += 1;
            node.bytes += size;
            node.deletes += u64::from(append.delete);
        }
        if live_nodes > 0 {
            self.pending_bytes += size;
        }

        self.next += 1;
        Ok(())
    }

    /// The writes that became finished everywhere since the last call.
    pub(crate) fn take_completed(&mut self) -> Vec<u64> {
        std::mem::take(&mut self.completed)
    }

    /// Forgets and returns the trimmed segments. Also forgets nodes that left before the oldest remaining write.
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
}
