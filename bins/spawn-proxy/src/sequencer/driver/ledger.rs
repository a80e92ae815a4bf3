//! The update log as the state machine reads it. Records and probes are stored as JSON, in notes of each node.

use bytes::Bytes;
use common::node::NodeId;
use common::queue::Sequence;
use replication::{Ledger, Probe, Record, Stored};
use update_log::{Arrival, Progress, UpdateLog};

const RECORD: &[u8] = b"standing";
const PROBES: &[u8] = b"probes";

pub(super) struct LogLedger<'a>(pub(super) &'a UpdateLog);

impl LogLedger<'_> {
    pub(super) fn set_record(&self, node: &NodeId, record: &Record) {
        self.0.set_note(node, RECORD.into(), serde_json::to_vec(record).ok().map(Into::into));

        // The record now says what follows from the writes that the node missed.
        if self.0.first_missed(node).is_some() {
            self.0.set_note(node, PROBES.into(), None);
            self.0.set_first_missed(node, None);
        }
        self.0.clear_arrival(node);
    }

    /// The probes that are stored with a node, unless it has missed writes, which may have deleted what they ask for.
    fn probes_of(&self, node: &NodeId) -> Option<Bytes> {
        let has_backlog = || self.0.queue(node).is_some_and(|queue| queue.pending > 0);
        let is_catching_up = self.0.arrival(node) == Some(Arrival::Resumed) && has_backlog();
        if is_catching_up || self.0.first_missed(node).is_some() {
            return None;
        }
        self.0.note(node, PROBES).or_else(|| self.probes_of_predecessor())
    }

    /// If all nodes were replaced while the proxy was stopped, only the last one to leave knows what they should have.
    fn probes_of_predecessor(&self) -> Option<Bytes> {
        let is_new = |node: &NodeId| self.0.arrival(node) == Some(Arrival::New);
        if !self.0.nodes().iter().all(is_new) {
            return None;
        }
        self.0.note(self.0.absent_nodes().last()?, PROBES)
    }

    pub(super) fn set_probes(&self, node: &NodeId, probes: &[Probe]) {
        self.0.set_note(node, PROBES.into(), serde_json::to_vec(probes).ok().map(Into::into));
    }
}

impl Ledger for LogLedger<'_> {
    fn outcomes(&self, sequence: u64, each: &mut dyn FnMut(&NodeId, Progress, bool)) {
        self.0.outcomes(Sequence(sequence), &mut |own| each(own.node, own.progress, own.in_flight));
    }

    fn tail(&self) -> u64 {
        self.0.tail().borrow().0
    }

    fn has_node_besides(&self, node: &NodeId) -> bool {
        self.0.nodes().iter().chain(&self.0.absent_nodes()).any(|other| other != node)
    }

    fn cursor(&self, node: &NodeId) -> u64 {
        self.0.queue(node).map_or(Sequence::FIRST, |queue| queue.cursor.low()).0
    }

    fn stored(&self, node: &NodeId) -> Stored {
        let record = self.0.note(node, RECORD).map(|stored| Record::from_json(&stored));
        let probes = self.probes_of(node).unwrap_or_default();
        let above = self.0.queue(node).and_then(|queue| queue.cursor.above().last());

        Stored {
            record: record.unwrap_or_default(),
            probes: serde_json::from_slice(&probes).unwrap_or_default(),
            unjudged: self.0.unjudged(node).iter().map(|sequence| sequence.0).collect(),
            newest: above.map_or(self.cursor(node) - 1, |last| last.0),
            first_missed: self.0.first_missed(node).map(|sequence| sequence.0),
            arrival: self.0.arrival(node),
        }
    }

    fn response_of_ended_queue(&self, sequence: u64) -> Option<(NodeId, Progress)> {
        self.0.response_of_ended_queue(Sequence(sequence))
    }

    fn is_doubted_by_ended_queue(&self, sequence: u64) -> bool {
        self.0.is_doubted_by_ended_queue(Sequence(sequence))
    }

    fn can_send_once(&self, node: &NodeId, from: u64) -> bool {
        from >= self.0.oldest_stored().0 && self.0.newest_sent(node, Sequence(from), &|_| true).is_none()
    }
}
