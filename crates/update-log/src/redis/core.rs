//! The in-memory state of a log in Redis: the newest writes, the last known state of the nodes, and waiting
//! callers.

use std::collections::{BTreeMap, BTreeSet, HashMap, VecDeque};
use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};

use common::node::NodeId;
use common::queue::{Cursor, Sequence};
use tokio::sync::oneshot;

use super::claimed_node::ClaimedNode;
use super::dead_letter_index::DeadLetterIndex;
use super::op::{OnResult, Op};
use crate::{LogUsage, NodeQueue, OngoingClone, Report, Tracker, Write, WriteResponse};

/// A node's queue as it was last read.
#[derive(Debug, Clone)]
pub(super) struct NodeSnapshot {
    /// Empty until it is read.
    pub(super) slot: String,
    /// A lower bound of its progress: read periodically, and advanced by notifications.
    pub(super) cursor: Cursor,
    pub(super) parked: bool,
    pub(super) pending: u64,
    pub(super) deletes: u64,
    pub(super) bytes: u64,
    pub(super) oldest_ms: Option<u64>,
    /// Set for a clone target, with the time when that was read.
    pub(super) cloning: Option<(OngoingClone, Instant)>,
}

impl Default for NodeSnapshot {
    fn default() -> Self {
        let cursor = Cursor::new(Sequence::FIRST);
        let (slot, oldest_ms, cloning) = (String::new(), None, None);
        Self { slot, cursor, parked: false, pending: 0, deletes: 0, bytes: 0, oldest_ms, cloning }
    }
}

/// All in-memory state, behind one lock.
pub(super) struct Core {
    pub(super) nodes: BTreeMap<NodeId, NodeSnapshot>,
    pub(super) letters: DeadLetterIndex,
    /// Nodes whose deliverer has to pause: its queue may have changed, or admin requests are pending.
    pub(super) admin_requests: BTreeSet<NodeId>,
    /// Claimed nodes that the driver has to reload, each with the callers that wait for it; `None` without a
    /// connection.
    pub(super) claims_to_reload: Option<HashMap<NodeId, Vec<oneshot::Sender<()>>>>,
    /// Callers that wait until the state of the nodes is read again.
    pub(super) view_waiters: Vec<oneshot::Sender<()>>,
    pub(super) claimed_nodes: HashMap<NodeId, ClaimedNode>,
    pub(super) trackers: HashMap<u64, Weak<Tracker>>,
    pub(super) cache: Cache,
    /// Attempts in flight, with the token under which they began.
    pub(super) attempting: HashMap<(NodeId, u64), u64>,
    /// Records waiting for the next batch.
    pub(super) queued_records: VecDeque<Op>,
    pub(super) records_since: Option<Instant>,
    pub(super) usage: LogUsage,
    /// Sequences that were lost with the end of a log.
    pub(super) lost: u64,
    /// When the tail reached which sequence.
    arrivals: VecDeque<(u64, Instant)>,
    sweep_at: usize,
}

impl Core {
    pub(super) fn new(cache_bytes: u64) -> Self {
        Self {
            nodes: BTreeMap::new(),
            letters: DeadLetterIndex::new(),
            admin_requests: BTreeSet::new(),
            claims_to_reload: None,
            view_waiters: Vec::new(),
            claimed_nodes: HashMap::new(),
            trackers: HashMap::new(),
            cache: Cache { writes: BTreeMap::new(), bytes: 0, max: cache_bytes },
            attempting: HashMap::new(),
            queued_records: VecDeque::new(),
            records_since: None,
            usage: LogUsage::default(),
            lost: 0,
            arrivals: VecDeque::new(),
            sweep_at: 1024,
        }
    }

    /// A node, if it is claimed under this lease token.
    pub(super) fn claimed(&self, node: &NodeId, token: Option<u64>) -> Option<&ClaimedNode> {
        self.claimed_nodes.get(node).filter(|claimed_node| Some(claimed_node.token) == token)
    }

    /// The queue of a node. The cursor of a node that is claimed here is exact.
    pub(super) fn queue(&self, node: &NodeId, token: Option<u64>) -> Option<NodeQueue> {
        let row = self.nodes.get(node)?;
        let cursor = self.claimed(node, token).filter(|claimed_node| claimed_node.slot == row.slot);
        let cursor = cursor.map_or(&row.cursor, |claimed_node| claimed_node.cursor()).clone();
        let NodeSnapshot { pending, deletes, bytes, oldest_ms, .. } = *row;
        Some(NodeQueue { cursor, pending, deletes, bytes, oldest_ms })
    }

    /// Whether a node certainly has a write: it has finished it, and not as a dead letter.
    pub(super) fn has_applied(&self, node: &NodeId, token: Option<u64>, sequence: Sequence) -> bool {
        let Some(row) = self.nodes.get(node) else { return false };
        let claimed = self.claimed(node, token).filter(|claimed_node| claimed_node.slot == row.slot);
        let finished =
            claimed.map_or(&row.cursor, |claimed_node| claimed_node.cursor()).is_finished(sequence);
        finished && !row.slot.is_empty() && self.letters.surely_lack(&row.slot, sequence.0)
    }

    /// After a disconnect: releases the callers that wait for a reload.
    pub(super) fn disconnected(&mut self) {
        self.claims_to_reload = None;
        self.view_waiters.clear();
    }

    /// Whether results of a node are queued to be recorded.
    pub(super) fn has_queued_records(&self, node: &NodeId) -> bool {
        self.queued_records
            .iter()
            .any(|op| matches!(&op.then, OnResult::Record { node: of, .. } if of == node))
    }

    /// Makes the queued records due at once.
    pub(super) fn flush_records(&mut self, delay: Duration) {
        if !self.queued_records.is_empty() {
            self.records_since = Instant::now().checked_sub(delay).or(self.records_since);
        }
    }

    /// Applies a notification that a node has finished a write.
    pub(super) fn moved(&mut self, node: &NodeId, sequence: u64) {
        if let Some(row) = self.nodes.get_mut(node) {
            row.cursor.finish(Sequence(sequence));
        }
    }

    /// Applies a notification that a dead letter was added (`came`) or removed; `version` is the list's new
    /// version.
    pub(super) fn letter(&mut self, node: &NodeId, sequence: u64, came: bool, version: u64) {
        match self.nodes.get(node).filter(|row| !row.slot.is_empty()) {
            Some(row) => self.letters.record_change(&row.slot, sequence, came, version),
            // The node's subscription is not known yet: read the whole list.
            None => self.letters.forget(),
        }
    }

    /// Notes the time at which the tail reached `next`.
    pub(super) fn arrived(&mut self, next: u64) {
        const KEPT: usize = 4096;
        if self.arrivals.back().is_none_or(|(last, _)| *last < next) {
            self.arrivals.push_back((next, Instant::now()));
        }
        if self.arrivals.len() > KEPT {
            self.arrivals.pop_front();
        }
    }

    /// When this process first learned of a write; `None` if that was long ago, or the write predates it.
    pub(super) fn arrival(&self, sequence: u64) -> Option<Instant> {
        let (first, _) = self.arrivals.front()?;
        if sequence < *first {
            return None;
        }
        let index = self.arrivals.partition_point(|(next, _)| *next <= sequence);
        self.arrivals.get(index).map(|(_, at)| *at)
    }

    /// Remembers the tracker of a write while it is in use.
    pub(super) fn follow(&mut self, sequence: u64, tracker: &Arc<Tracker>) {
        self.trackers.insert(sequence, Arc::downgrade(tracker));
        if self.trackers.len() > self.sweep_at {
            self.trackers.retain(|_, tracker| tracker.strong_count() > 0);
            self.sweep_at = (self.trackers.len() * 2).max(1024);
        }
    }

    /// The writes before `before` that clients wait for.
    pub(super) fn followed(&self, before: u64) -> Vec<u64> {
        let awaited = |(sequence, tracker): (&u64, &Weak<Tracker>)| {
            let tracker = tracker.upgrade()?;
            tracker.is_awaited(self.cache.is_own(*sequence)).then_some(*sequence)
        };
        self.trackers.iter().filter(|(sequence, _)| **sequence < before).filter_map(awaited).collect()
    }

    /// The tracker of a write, if it is in use.
    pub(super) fn tracker(&self, sequence: u64) -> Option<Arc<Tracker>> {
        self.trackers.get(&sequence)?.upgrade()
    }

    /// Forgets the writes from `sequence` on: they were lost, and their sequences may be assigned again.
    pub(super) fn forget_from(&mut self, sequence: u64) {
        self.cache.forget_from(sequence);
        self.attempting.retain(|(_, seq), _| *seq < sequence);
        self.trackers.retain(|seq, _| *seq < sequence);
    }
}

/// A report without a response.
pub(super) fn report(node: &NodeId, attempt: u32, finished: bool) -> Report {
    let node = node.clone();
    Report {
        node,
        attempt,
        finished,
        status: 0,
        begun: false,
        caught_up: false,
        rejected: false,
        digest: 0,
        answer: None,
    }
}

/// Reports what another process did, unless it is known already.
pub(super) fn report_once(tracker: &Tracker, report: Report) {
    let known = tracker.look(|reports| {
        let same = |known: &&Report| known.node == report.node;
        let mut same = reports.iter().filter(same);
        same.any(|known| known.finished || (!report.finished && known.attempt >= report.attempt))
    });
    if !known {
        tracker.report(report);
    }
}

/// A response with only a status; its body looks as if it had already been taken.
pub(super) fn bare(status: u16) -> Option<Arc<WriteResponse>> {
    let status = http::StatusCode::from_u16(status).ok()?;
    let body = crate::ResponseBody::Streamed(std::sync::Mutex::new(None));
    Some(Arc::new(WriteResponse { status, headers: http1::Fields::default(), body }))
}

/// The newest writes, in memory.
pub(super) struct Cache {
    /// Each with whether this process appended it, and its size.
    writes: BTreeMap<u64, (Arc<Write>, bool, u64)>,
    bytes: u64,
    max: u64,
}

impl Cache {
    /// Caches a write, evicting the oldest ones if needed.
    pub(super) fn put(&mut self, write: Arc<Write>, own: bool, len: u64) {
        // A write in memory is larger than its record: headers in a table, the tracker, the reports.
        let size = len + 2560;
        let sequence = write.sequence.0;
        if let Some((.., old)) = self.writes.insert(sequence, (write, own, size)) {
            self.bytes -= old;
        }
        self.bytes += size;
        while self.bytes > self.max {
            let Some((_, (.., size))) = self.writes.pop_first() else { return };
            self.bytes -= size;
        }
    }

    /// A write, if it is cached.
    pub(super) fn get(&self, sequence: u64) -> Option<&Arc<Write>> {
        self.writes.get(&sequence).map(|(write, ..)| write)
    }

    /// Whether a write is known to have been appended here.
    pub(super) fn is_own(&self, sequence: u64) -> bool {
        self.writes.get(&sequence).is_some_and(|(_, own, _)| *own)
    }

    fn forget_from(&mut self, sequence: u64) {
        for (_, (.., size)) in self.writes.split_off(&sequence) {
            self.bytes -= size;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn dead_letter_of_a_node_not_yet_loaded_does_not_count_as_applied() {
        let (node, mut core) = (NodeId::new("h", 1).unwrap(), Core::new(0));
        core.letters.read(core.letters.version(), 0, &[]);
        // Subscribed a moment ago.
        core.nodes.insert(node.clone(), NodeSnapshot::default());
        core.letter(&node, 1, true, 1);
        core.moved(&node, 1);
        assert!(!core.has_applied(&node, None, Sequence(1)));
        core.nodes.get_mut(&node).unwrap().slot = "0".to_owned();
        core.letters.read(core.letters.version(), 1, &["0:1".to_owned()]);
        assert!(!core.has_applied(&node, None, Sequence(1)));
    }
}
