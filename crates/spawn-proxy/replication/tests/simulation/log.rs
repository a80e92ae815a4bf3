//! The log: all that outlives a crash of the proxy.

use std::cell::Cell;
use std::collections::BTreeMap;
use std::sync::LazyLock;

use common::delivery::{DeliveryState, Progress};
use common::node::NodeId;
use replication::{Ledger, Record, Stored};

pub(crate) static IDS: LazyLock<[NodeId; 4]> =
    LazyLock::new(|| [1, 2, 3, 4].map(|port| NodeId::new("n", port).unwrap()));

pub(crate) fn index(node: &NodeId) -> usize {
    IDS.iter().position(|own| own == node).unwrap()
}

#[derive(Debug, Clone, Default)]
pub(crate) struct Log {
    pub(crate) newest: u64,
    pub(crate) queues: Vec<Queue>,
    /// As JSON, so that it loses what the real one does.
    pub(crate) probes: String,
    /// The source and the target of a clone, and the first write that the copy lacks.
    pub(crate) clone: Option<(usize, usize, u64)>,
}

#[derive(Debug, Clone, Default)]
pub(crate) struct Queue {
    pub(crate) writes: BTreeMap<u64, Progress>,
    /// No earlier write is pending.
    pub(crate) cursor: Cell<u64>,
    pub(crate) in_flight: Option<u64>,
    pub(crate) record: Record,
    pub(crate) is_inactive: bool,
}

impl Log {
    pub(crate) fn progress(&mut self, node: usize, sequence: u64) -> &mut Progress {
        self.queues[node].writes.get_mut(&sequence).unwrap()
    }

    pub(crate) fn first_pending(&self, node: usize) -> u64 {
        let queue = &self.queues[node];
        let mut writes = queue.writes.range(queue.cursor.get()..);
        let first = writes
            .find(|(_, own)| own.state == DeliveryState::Pending)
            .map_or(self.tail(), |(sequence, _)| *sequence);
        queue.cursor.set(first);
        first
    }

    pub(crate) fn is_active(&self, node: usize) -> bool {
        !self.queues[node].is_inactive
    }

    /// After a crash, the attempts in flight are in doubt.
    pub(crate) fn reopen(&mut self) {
        for queue in &mut self.queues {
            if let Some(own) = queue.in_flight.take().and_then(|sequence| queue.writes.get_mut(&sequence)) {
                (own.evidence.in_doubt, own.first_status, own.attempts) = (true, 0, own.attempts + 1);
            }
        }
    }
}

impl Ledger for Log {
    fn outcomes(&self, sequence: u64, each: &mut dyn FnMut(&NodeId, Progress, bool)) {
        for (node, queue) in IDS.iter().zip(&self.queues) {
            queue
                .writes
                .get(&sequence)
                .into_iter()
                .for_each(|own| each(node, *own, queue.in_flight == Some(sequence)));
        }
    }

    fn tail(&self) -> u64 {
        self.newest + 1
    }

    fn cursor(&self, node: &NodeId) -> u64 {
        self.first_pending(index(node))
    }

    fn stored(&self, node: &NodeId) -> Stored {
        let queue = &self.queues[index(node)];
        let is_unjudged = |own: &Progress| {
            own.evidence.open || own.evidence.in_doubt && own.state == DeliveryState::Pending
        };
        Stored {
            record: queue.record.clone(),
            probes: serde_json::from_str(&self.probes).unwrap_or_default(),
            unjudged: queue
                .writes
                .iter()
                .filter(|(_, own)| is_unjudged(own))
                .map(|(sequence, _)| *sequence)
                .collect(),
            newest: self.cursor(node) - 1,
            first_missed: None,
        }
    }
}
