//! The log: all that outlives a crash of the proxy.

use std::cell::Cell;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::LazyLock;

use common::delivery::{Arrival, DeliveryState, Progress};
use common::node::NodeId;
use replication::{Ledger, Record, Stored};

pub(crate) static IDS: LazyLock<[NodeId; 6]> =
    LazyLock::new(|| [1, 2, 3, 4, 5, 6].map(|port| NodeId::new("n", port).unwrap()));

pub(crate) fn index(node: &NodeId) -> usize {
    IDS.iter().position(|own| own == node).unwrap()
}

#[derive(Debug, Clone, Default)]
pub(crate) struct Log {
    pub(crate) newest: u64,
    pub(crate) queues: Vec<Queue>,
    pub(crate) rejected: BTreeSet<u64>,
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
    pub(crate) listing: Listing,
    pub(crate) arrival: Option<Arrival>,
    pub(crate) first_missed: Option<u64>,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) enum Listing {
    #[default]
    Listed,
    /// It has left the list, and gets the writes up to this one before its queue ends.
    Leaving { last: u64 },
    /// Its queue has ended before this write.
    Absent { first_lacking: u64 },
    /// It has never been in the list.
    Unknown,
}

impl Queue {
    pub(crate) fn is_subscribed(&self) -> bool {
        matches!(self.listing, Listing::Listed | Listing::Leaving { .. })
    }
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
        !self.queues[node].is_inactive && self.queues[node].is_subscribed()
    }

    /// The last write that a node gets for now. One that is leaving gets all, unless another node does.
    pub(crate) fn last_for(&self, node: usize) -> u64 {
        let stays = |other: usize| self.is_active(other) && self.queues[other].listing == Listing::Listed;
        match (self.clone, self.queues[node].listing) {
            (Some((from, _, since)), _) if from == node => since - 1,
            (_, Listing::Leaving { last }) if (0..self.queues.len()).any(stays) => last,
            _ => u64::MAX,
        }
    }

    /// The progress of a write at the nodes whose queue has ended.
    pub(crate) fn at_absent_nodes(&self, sequence: u64) -> impl Iterator<Item = (&NodeId, &Progress)> {
        let absent = IDS.iter().zip(&self.queues).filter(|(_, queue)| !queue.is_subscribed());
        absent.filter_map(move |(node, queue)| Some((node, queue.writes.get(&sequence)?)))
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
        for (node, queue) in IDS.iter().zip(&self.queues).filter(|(_, queue)| queue.is_subscribed()) {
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
            first_missed: queue.first_missed,
            arrival: queue.arrival,
        }
    }

    fn response_of_absent_node(&self, sequence: u64) -> Option<(NodeId, Progress)> {
        let has_voted = |own: &Progress| own.state == DeliveryState::Delivered && own.evidence.votes;
        self.at_absent_nodes(sequence).find(|(_, own)| has_voted(own)).map(|(node, own)| (node.clone(), *own))
    }

    fn can_send_once(&self, _: &NodeId, _: u64) -> bool {
        false
    }
}
