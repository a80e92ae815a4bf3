//! What goes into the state machine, and what comes out. Times count from the Unix epoch, and never go back.

use std::time::Duration;

use common::delivery::{Arrival, Evidence, Progress};
use common::node::NodeId;
use smallvec::SmallVec;

use crate::fingerprint::Fingerprint;
use crate::probe::{Probe, Seen};
use crate::record::Record;
use crate::role::Assignment;

/// The settings that decisions depend on.
#[derive(Debug, Clone, Default)]
pub struct Policy {
    /// Each node has a table of the ids that it generates. Only the advice depends on that.
    pub translates: bool,
    /// Every write waits for all earlier ones.
    pub is_one_order: bool,
    /// A node that differs is taken out of service, and not only reported.
    pub takes_out: bool,
    /// A write that every node refuses fails, and is not retried.
    pub fails_writes: bool,
    /// The [denials](crate::is_denial) with which the primary rejects a write.
    pub rejecting_statuses: Vec<u16>,
    /// Nodes that are out of sync are overwritten.
    pub heals: bool,
    /// A node has all data by the time that it is added to the list.
    pub trusts_new_nodes: bool,
    /// No other proxy watches the nodes while this one is stopped.
    pub is_only_proxy: bool,
    /// The longest wait for another node's answer to a write.
    pub write_timeout: Duration,
    /// How long equal nodes may differ, since some services apply a write after they have answered it.
    pub grace: Duration,
    /// A page that is equal on equal nodes.
    pub state_page: Option<StatePage>,
}

impl Policy {
    pub(crate) fn is_rejecting(&self, status: u16) -> bool {
        self.rejecting_statuses.contains(&status)
    }
}

/// The page of `health-check.state-url`.
#[derive(Debug, Clone)]
pub struct StatePage {
    /// How to ask for it.
    pub probe: Probe,
    /// The interval at which it is compared.
    pub interval: Duration,
}

/// What the settings, the health checks and the deliveries say about an active node.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Observation {
    /// It is healthy and not parked.
    pub is_up: bool,
    /// An operator may be working on it.
    pub in_maintenance: bool,
    /// See [`Role::absences`](crate::Role::absences).
    pub absences: u64,
    /// It is about to leave service.
    pub is_draining: bool,
    /// It is the source of a clone, and gets no new writes meanwhile.
    pub is_copied: bool,
    /// The last write that it will get for now.
    pub last: u64,
    /// The first write that it has not finished.
    pub applied_before: u64,
    /// Its lag is above the limit for reads.
    pub is_behind: bool,
    /// It has dead letters.
    pub has_dead_letters: bool,
    /// A wrapper knows what it has: it is up only with its data, and applies no write twice.
    pub is_wrapped: bool,
}

/// One write at one node.
#[derive(Debug, Clone, Copy)]
pub struct Delivery<'a> {
    /// The node.
    pub node: &'a NodeId,
    /// The write.
    pub sequence: u64,
}

/// A node's final answer to a write.
#[derive(Debug, Clone)]
pub struct Answer<'a> {
    /// The write's method.
    pub method: &'a str,
    /// The write's path.
    pub path: &'a str,
    /// The status of the answer.
    pub status: u16,
    /// What else it said.
    pub fingerprint: Fingerprint,
    /// The resource that the write made or deleted.
    pub made: Option<Probe>,
    /// See [`Exchange::has_new_number`](crate::Exchange::has_new_number).
    pub has_new_number: bool,
    /// It has ids that could not be paired with those of the reference.
    pub has_unpaired_ids: bool,
    /// The write does no harm twice.
    pub is_repeatable: bool,
    /// The time since the write was received.
    pub age: Duration,
}

impl Answer<'_> {
    /// Whether it came so long after the write that it has other times in it than those of the other nodes.
    pub(crate) fn is_late(&self) -> bool {
        self.age > Duration::from_secs(1)
    }
}

/// What another proxy last knew of a node, before Redis lost the end of the log.
#[derive(Debug, Clone)]
pub struct LostNode {
    /// The node.
    pub id: NodeId,
    /// The first write that it had not applied.
    pub applied_before: u64,
    /// Whether it was out of sync.
    pub is_out_of_sync: bool,
}

/// Something that has happened.
#[derive(Debug, Clone)]
pub enum Event<'a> {
    /// The time of [`Effect::WakeAt`] has come.
    Tick,
    /// The settings have changed.
    Configured(Policy),
    /// These are the active nodes now, best first.
    Nodes(&'a [(NodeId, Observation)]),
    /// Whether all deliveries are held back. Nothing waits to be stored then, so it also comes before a stop.
    Paused(bool),
    /// The node that leads a write has made this resource. Ask for its [`Turn`] again before reporting the answer.
    Made(Delivery<'a>, &'a Probe),
    /// A node gave a final answer. Leads to [`Decision::Deliver`].
    Answered(Delivery<'a>, Answer<'a>),
    /// A node refused a write. Leads to [`Decision::Wait`] or [`Decision::Final`]; without a
    /// decision, the attempt has failed.
    Refused {
        /// The write and the node.
        delivery: Delivery<'a>,
        /// The status of the refusal.
        status: u16,
        /// Whether a client still waits for the write.
        client_waits: bool,
        /// Whether the write does no harm twice.
        is_repeatable: bool,
    },
    /// An attempt was sent, and has ended without a whole answer.
    Unanswered(Delivery<'a>),
    /// A write in doubt is due, but may not be sent because it does harm twice. After [`Decision::GiveUp`], record the
    /// dead letter before the next event; without a decision, ask again after [`Effect::Resume`].
    RepeatWithheld(Delivery<'a>),
    /// The log has recorded a failed attempt. Leads to [`Decision::Reject`] or [`Decision::GiveUp`]; without a
    /// decision, the write is sent again.
    Failed {
        /// The write and the node.
        delivery: Delivery<'a>,
        /// Whether a client still waits for the write.
        client_waits: bool,
    },
    /// A write becomes a dead letter of a node. Record that after the effects.
    GaveUp(Delivery<'a>),
    /// A node's pending writes are about to be dropped, and this is the first of them.
    Skipping(Delivery<'a>),
    /// The log has rejected this write.
    Rejected(u64),
    /// A node's table has no room for the ids in its answer.
    TableFull(Delivery<'a>),
    /// A client has read a target.
    Read {
        /// How to read it again.
        probe: Probe,
        /// Whether the settings allow that.
        is_safe: bool,
    },
    /// Another proxy could not reach the node.
    Suspected(&'a NodeId),
    /// The result of an [`Effect::Probe`].
    Probed {
        /// The node that was asked.
        node: &'a NodeId,
        /// The round of the effect that has asked.
        round: u64,
        /// One for each probe, in their order; `None` where the node did not respond.
        responses: Vec<Option<Seen>>,
    },
    /// The clone of an [`Effect::Heal`] has ended.
    Healed {
        /// Whether it has left its target inactive.
        has_failed: bool,
    },
    /// An operator has acted on a node. May lead to [`Decision::Deny`].
    Operator(&'a NodeId, Command),
    /// The end of the log is lost, and can never be delivered again.
    LogLost {
        /// The first write that is lost.
        first_lost: u64,
        /// How far the nodes were.
        nodes: &'a [LostNode],
    },
}

/// An action of an operator.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Command {
    /// The node has the right data.
    DeclareInSync,
    /// The node is to be primary.
    MakePrimary,
    /// It gets the writes from this sequence on again; for `None`, its dead letters.
    Resend(Option<u64>),
}

/// Why a command is denied.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum CommandError {
    /// The node is unknown or inactive.
    Inactive,
    /// The node does not serve clients, or is about to stop.
    NotServing,
}

/// Something to do. Carry out the effects of a step in their order, and before the next step.
#[derive(Debug, Clone)]
pub enum Effect {
    /// Store the evidence of a write at a node.
    Evidence {
        /// The node.
        node: NodeId,
        /// The write.
        sequence: u64,
        /// It replaces what is stored.
        evidence: Evidence,
    },
    /// Store a node's record, and sync it soon.
    Record(NodeId, Box<Record>),
    /// Store the probes for the next start.
    Sample(Vec<Probe>),
    /// Call [`Floor::raise`](crate::Floor::raise).
    RaiseFloor(u64),
    /// Call [`Floor::add`](crate::Floor::add).
    AddToFloor {
        /// The write that reads must see.
        sequence: u64,
        /// The nodes that do not have it yet.
        lacking: SmallVec<NodeId, 2>,
    },
    /// Call [`Floor::add_node`](crate::Floor::add_node).
    AddNodeToFloor {
        /// The node that has joined.
        node: NodeId,
        /// The newest write that a client may have seen.
        sequence: u64,
    },
    /// Call [`Role::set`](crate::Role::set) of a node.
    Publish(NodeId, Assignment),
    /// Send probes to a node, and report [`Event::Probed`].
    Probe {
        /// The node.
        node: NodeId,
        /// A number to report back.
        round: u64,
        /// What to ask for.
        probes: Vec<Probe>,
    },
    /// Clone a node, and report [`Event::Healed`].
    Heal {
        /// The node that is copied.
        from: NodeId,
        /// The node that is overwritten.
        to: NodeId,
    },
    /// Count a node that differs.
    Conflict,
    /// Count an attempt that may have been applied.
    Doubt,
    /// Deliveries that were told to wait ask again.
    Resume,
    /// Send [`Event::Tick`] at this time, instead of the one named before.
    WakeAt(Duration),
    /// The reply to the sender of the event. It is the last effect.
    Reply(Decision),
}

/// What the sender of an event does next.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Decision {
    /// Record the delivery.
    Deliver {
        /// Whether the client may get the response.
        is_for_client: bool,
    },
    /// Keep the refusal, and report it again after [`Effect::Resume`].
    Wait,
    /// The refusal is the node's final answer.
    Final,
    /// Reject the write: the client gets the refusal, and no node is sent the write again.
    Reject,
    /// Make the write a dead letter of the node.
    GiveUp,
    /// Refuse the operator's command.
    Deny(CommandError),
}

/// What becomes of a node's response to a write.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Turn {
    /// It is the reference, and the client gets it.
    Leads,
    /// It is compared with the reference.
    Follows,
    /// Another node is to give the reference. Ask again after [`Effect::Resume`].
    Waits,
}

/// What the log has kept for a node.
#[derive(Debug, Default)]
pub struct Stored {
    /// The last [`Effect::Record`].
    pub record: Record,
    /// The last [`Effect::Sample`].
    pub probes: Vec<Probe>,
    /// The writes that are pending and in doubt, or whose answers wait for a verdict.
    pub unjudged: Vec<u64>,
    /// The newest write that it has finished.
    pub newest: u64,
    /// The first write that went to other nodes while it had no queue, until the next [`Effect::Record`].
    pub first_missed: Option<u64>,
    /// How it came by its queue, until the next [`Effect::Record`].
    pub arrival: Option<Arrival>,
}

/// The log, as far as decisions read it.
pub trait Ledger {
    /// Calls `each` for every node that a write is for, with its progress and whether an attempt is in flight.
    fn outcomes(&self, sequence: u64, each: &mut dyn FnMut(&NodeId, Progress, bool));

    /// The sequence of the next write.
    fn tail(&self) -> u64;

    /// Whether a node other than this one is in the list, or is absent and has not been forgotten.
    fn has_node_besides(&self, node: &NodeId) -> bool;

    /// The first write that a node has not finished.
    fn cursor(&self, node: &NodeId) -> u64;

    /// What is stored for a node.
    fn stored(&self, node: &NodeId) -> Stored;

    /// How a queue that has ended since had finished a write, if it had a vote. The response that the client got comes
    /// first.
    fn response_of_ended_queue(&self, sequence: u64) -> Option<(NodeId, Progress)>;

    /// Whether a node was in doubt about a write when its queue ended.
    fn is_doubted_by_ended_queue(&self, sequence: u64) -> bool;

    /// Whether the log still has the writes from this sequence on, and none of them has been sent to the node.
    fn can_send_once(&self, node: &NodeId, from: u64) -> bool;
}
