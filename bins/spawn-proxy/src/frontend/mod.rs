//! The side that serves clients. It sends reads to the nodes itself, and passes writes to the sequencer.

mod client;
mod forward;
mod min_sequence;
mod read_choice;
mod reads;
mod run_to_completion;
mod sample;
pub mod service;
mod target;
mod tunnel;

use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

use common::node::NodeId;
use common::queue::Sequence;
use common::ring::RoundRobin;
use replication::Probe;
use update_log::{LogUsage, NodeQueue};

use crate::leader_client::LeaderClient;
use crate::leader_client::view::View;
use crate::sequencer::driver::probes;
use crate::sequencer::nodes::Nodes;
use crate::state::Shared;
use crate::upstream::descriptors::ReadBudget;

/// Serves the clients of one proxy, for its whole life.
pub struct Frontend {
    /// The configuration and the nodes.
    pub shared: Arc<Shared>,
    /// Takes the writes.
    pub sequencer: SequencerLink,
    /// Round-robin position of reads.
    pub ring: RoundRobin,
    /// The descriptors for the connections that carry clients' reads.
    pub read_budget: ReadBudget,
}

/// How a frontend reaches the sequencer.
#[derive(Clone)]
pub enum SequencerLink {
    /// This proxy has the log to itself.
    Local(Arc<Nodes>),
    /// The log is in Redis. Even the leader's own frontend goes this way, so that it shows only what is committed.
    Remote(Arc<LeaderClient>),
}

impl Frontend {
    /// With a local sequencer, `shared` must be that one's.
    pub fn new(shared: Arc<Shared>, sequencer: SequencerLink, read_budget: ReadBudget) -> Self {
        Self { shared, sequencer, ring: RoundRobin::default(), read_budget }
    }

    /// `None` if this proxy has the log to itself.
    pub fn leader(&self) -> Option<&LeaderClient> {
        match &self.sequencer {
            SequencerLink::Local(_) => None,
            SequencerLink::Remote(leader) => Some(leader),
        }
    }

    /// Call when the health or the settings of a node have changed.
    pub fn nodes_changed(&self) {
        match &self.sequencer {
            SequencerLink::Local(nodes) => nodes.sequencer.nodes_changed(),
            SequencerLink::Remote(leader) => {
                self.shared.signals.nodes_changed();
                leader.health_changed.notify_one();
            }
        }
    }

    /// Offers a client's read as a probe.
    pub fn offer_probe(&self, probe: Probe) {
        match &self.sequencer {
            SequencerLink::Local(nodes) => nodes.sequencer.offer_probe(probe),
            SequencerLink::Remote(leader) => {
                if probes::is_allowed(&self.shared.config.load(), probe.kind, &probe.target) {
                    leader.add_read(probe);
                }
            }
        }
    }
}

/// A local sequencer is asked. For a remote one, its last view counts.
impl SequencerLink {
    /// The sequence of the next write.
    pub fn tail(&self) -> Sequence {
        match self {
            Self::Local(nodes) => nodes.sequencer.tail(),
            Self::Remote(leader) => Sequence(leader.view.load().tail),
        }
    }

    /// The queue of a node, if it has one.
    pub fn queue(&self, node: &NodeId) -> Option<NodeQueue> {
        match self {
            Self::Local(nodes) => nodes.sequencer.log.queue(node),
            Self::Remote(leader) => leader.view.load().node(node)?.queue(),
        }
    }

    /// The log's sizes and counters.
    pub fn usage(&self) -> LogUsage {
        match self {
            Self::Local(nodes) => nodes.sequencer.log.usage(),
            Self::Remote(leader) => leader.view.load().usage(leader.leads.load(Relaxed)),
        }
    }

    /// Whether this target is among the probes: it should exist, and is safe to read again.
    pub fn is_probed(&self, target: &str) -> bool {
        match self {
            Self::Local(nodes) => {
                nodes.sequencer.driver.inspect(|group| group.probed_targets().any(|own| own == target))
            }
            Self::Remote(leader) => leader.view.load().probed.contains(&View::hash(target)),
        }
    }

    /// Whether the log shows that a node has applied a write. A view does not tell.
    pub fn has_applied(&self, node: &NodeId, sequence: Sequence) -> bool {
        matches!(self, Self::Local(nodes) if nodes.sequencer.log.has_applied(node, sequence))
    }
}
