//! The update log as the state machine reads it. Records and probes are stored as JSON, in notes of each node.

use bytes::Bytes;
use common::node::NodeId;
use common::queue::Sequence;
use replication::{Ledger, Probe, Record, Stored};
use update_log::{FileLog, Progress};

const RECORD: &[u8] = b"standing";
const PROBES: &[u8] = b"probes";

pub(super) struct LogLedger<'a>(pub(super) &'a FileLog);

impl LogLedger<'_> {
    pub(super) fn set_record(&self, node: &NodeId, record: &Record) {
        self.0.set_note(node, RECORD.into(), serde_json::to_vec(record).ok().map(Into::into));

        // The record now says what follows from the writes that the node missed.
        if self.0.first_missed(node).is_some() {
            self.0.set_note(node, PROBES.into(), None);
            self.0.set_first_missed(node, None);
        }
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

    fn cursor(&self, node: &NodeId) -> u64 {
        self.0.queue(node).map_or(Sequence::FIRST, |queue| queue.cursor.low()).0
    }

    fn stored(&self, node: &NodeId) -> Stored {
        let note = |key| self.0.note(node, key).unwrap_or_default();
        let above = self.0.queue(node).and_then(|queue| queue.cursor.above().last());
        let first_missed = self.0.first_missed(node).map(|sequence| sequence.0);
        // The missed writes may have deleted what its probes ask for.
        let probes = if first_missed.is_some() { Bytes::new() } else { note(PROBES) };

        Stored {
            record: serde_json::from_slice(&note(RECORD)).unwrap_or_default(),
            probes: serde_json::from_slice(&probes).unwrap_or_default(),
            unjudged: self.0.unjudged(node).iter().map(|sequence| sequence.0).collect(),
            newest: above.map_or(self.cursor(node) - 1, |last| last.0),
            first_missed,
        }
    }
}
