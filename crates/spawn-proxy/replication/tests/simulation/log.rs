//! The log: all that outlives a crash of the proxy.

use std::cell::Cell;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::LazyLock;

use common::delivery::{Arrival, DeliveryState, Progress};
use common::node::NodeId;
use replication::{Ledger, Record, Stored};

/// The first addresses of the nodes, which also name them in traces.
pub(crate) static IDS: LazyLock<[NodeId; 6]> = LazyLock::new(|| addresses(0));
/// A node takes the next of these when it is renamed.
static ADDRESSES: LazyLock<[[NodeId; 6]; 4]> = LazyLock::new(|| [0, 10, 20, 30].map(addresses));

fn addresses(offset: u16) -> [NodeId; 6] {
    [1, 2, 3, 4, 5, 6].map(|port| NodeId::new("n", offset + port).unwrap())
}

pub(crate) fn index(node: &NodeId) -> usize {
    let last_digit = node.as_str().as_bytes().last().unwrap();
    usize::from(last_digit - b'1')
}

#[derive(Debug, Clone, Default)]
pub(crate) struct Log {
    pub(crate) newest: u64,
    pub(crate) queues: Vec<Queue>,
    /// The queues of the nodes that were overwritten, or have returned too late.
    pub(crate) ended: Vec<(NodeId, BTreeMap<u64, Progress>)>,
    pub(crate) rejected: BTreeSet<u64>,
    /// For each write, the earlier ones whose result its client cannot have known.
    pub(crate) concurrent: BTreeMap<u64, BTreeSet<u64>>,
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
    pub(crate) in_flight: BTreeSet<u64>,
    /// How often its address has changed.
    pub(crate) renames: usize,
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

    fn is_pending(&self, sequence: u64) -> bool {
        self.writes.get(&sequence).is_some_and(|own| own.state == DeliveryState::Pending)
    }
}

impl Log {
    pub(crate) fn id(&self, node: usize) -> &'static NodeId {
        &ADDRESSES[self.queues[node].renames % ADDRESSES.len()][node]
    }

    /// The unfinished writes of a node, oldest first.
    pub(crate) fn pending(&self, node: usize) -> impl Iterator<Item = u64> {
        (self.first_pending(node)..self.tail())
            .filter(move |sequence| self.queues[node].is_pending(*sequence))
    }

    /// The newest write that a node has finished, or that was before its time.
    pub(crate) fn newest_finished(&self, node: usize) -> u64 {
        let first_pending = self.first_pending(node);
        let mut later = self.queues[node].writes.range(first_pending..);
        let finished = later.rfind(|(_, own)| own.state != DeliveryState::Pending);
        finished.map_or(first_pending - 1, |(sequence, _)| *sequence)
    }

    fn named_queues(&self) -> impl Iterator<Item = (&NodeId, &Queue)> {
        self.queues.iter().enumerate().map(|(node, queue)| (self.id(node), queue))
    }

    pub(crate) fn progress(&mut self, node: usize, sequence: u64) -> &mut Progress {
        self.queues[node].writes.get_mut(&sequence).unwrap()
    }

    pub(crate) fn first_pending(&self, node: usize) -> u64 {
        let queue = &self.queues[node];
        let mut later = queue.cursor.get()..self.tail();
        let first = later.find(|sequence| queue.is_pending(*sequence)).unwrap_or(self.tail());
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

    /// The nodes that had finished a write when their queue ended, and how.
    pub(crate) fn at_absent_nodes(&self, sequence: u64) -> impl Iterator<Item = (&NodeId, &Progress)> {
        let absent = self.named_queues().filter(|(_, queue)| !queue.is_subscribed());
        let progress = absent.filter_map(move |(node, queue)| Some((node, queue.writes.get(&sequence)?)));
        progress.filter(|(_, own)| own.state != DeliveryState::Pending)
    }

    /// Keeps the responses of a node that gets a new queue.
    pub(crate) fn end_queue(&mut self, node: usize) {
        let writes = std::mem::take(&mut self.queues[node].writes);
        self.ended.push((self.id(node).clone(), writes));
    }

    /// After a power cut, a log that does not sync its attempts cannot tell which pending writes were sent.
    pub(crate) fn doubt_all_pending(&mut self) {
        let all = self
            .queues
            .iter_mut()
            .filter(|queue| queue.is_subscribed())
            .flat_map(|queue| queue.writes.values_mut());
        all.filter(|own| own.state == DeliveryState::Pending).for_each(|own| own.evidence.in_doubt = true);
    }

    /// After a crash, the attempts in flight are in doubt.
    pub(crate) fn reopen(&mut self) {
        for queue in &mut self.queues {
            for sequence in std::mem::take(&mut queue.in_flight) {
                let Some(own) = queue.writes.get_mut(&sequence) else { continue };
                own.evidence.in_doubt = true;
                own.first_status = 0;
                own.attempts += 1;
            }
        }
    }
}

impl Ledger for Log {
    fn outcomes(&self, sequence: u64, each: &mut dyn FnMut(&NodeId, Progress, bool)) {
        for (node, queue) in self.named_queues().filter(|(_, queue)| queue.is_subscribed()) {
            queue
                .writes
                .get(&sequence)
                .into_iter()
                .for_each(|own| each(node, *own, queue.in_flight.contains(&sequence)));
        }
    }

    fn tail(&self) -> u64 {
        self.newest + 1
    }

    fn has_node_besides(&self, node: &NodeId) -> bool {
        let is_known = |queue: &Queue| queue.listing != Listing::Unknown;
        self.named_queues().any(|(other, queue)| other != node && is_known(queue))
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
            newest: self.newest_finished(index(node)),
            first_missed: queue.first_missed,
            arrival: queue.arrival,
        }
    }

    fn response_of_ended_queue(&self, sequence: u64) -> Option<(NodeId, Progress)> {
        let overwritten = self.ended.iter().filter_map(|(node, writes)| Some((node, writes.get(&sequence)?)));
        let has_voted = |own: &Progress| own.state != DeliveryState::Pending && own.evidence.votes;

        let responses = self.at_absent_nodes(sequence).chain(overwritten).filter(|(_, own)| has_voted(own));
        responses.max_by_key(|(_, own)| own.evidence.told).map(|(node, own)| (node.clone(), *own))
    }

    fn is_doubted_by_ended_queue(&self, sequence: u64) -> bool {
        let absent = self.queues.iter().filter(|queue| !queue.is_subscribed()).map(|queue| &queue.writes);
        let overwritten = self.ended.iter().map(|(_, writes)| writes);
        absent.chain(overwritten).filter_map(|writes| writes.get(&sequence)).any(|own| own.evidence.in_doubt)
    }

    fn can_send_once(&self, _: &NodeId, _: u64) -> bool {
        false
    }
}
