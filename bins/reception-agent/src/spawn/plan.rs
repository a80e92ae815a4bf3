//! Plans the changes that reconcile a spawn-proxy's nodes with a service. Pure: time is an argument.
//!
//! Only nodes that this agent added are touched. Any other node belongs to somebody else, even if an instance
//! has its address. On our own nodes we undo only our own changes: a node in maintenance because its instance
//! left is reactivated when it returns, but an operator's changes to a node whose instance is registered are
//! kept. Only in the minute after an unfinished request, which may still arrive, is the maintenance flag ours alone.

use std::collections::BTreeMap;
use std::time::Duration;

use common::Backoff;
use common::node::NodeId;

/// Maximum back-off before a removal is retried.
const LONGEST_WAIT: Duration = Duration::from_secs(60);

/// How long the proxy may still be working on a request that this agent has abandoned.
const ABANDONED_CALL_TIMEOUT: Duration = Duration::from_secs(60);

/// Interval between looks at a node that an abandoned request may still change.
const DOUBT_INTERVAL: Duration = Duration::from_secs(2);

/// How to treat a node whose instance has left.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum OnLeave {
    /// Put it into maintenance: it gets no reads, and its writes are queued.
    Maintenance,
    /// Put it into maintenance, then remove it unless it has pending writes.
    Delete {
        /// Time in maintenance before removal; zero removes it immediately.
        after: Duration,
    },
}

/// A node as the proxy lists it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ListedNode {
    /// The node's `active` flag.
    pub active: bool,
    /// The node's `maintenance` flag.
    pub maintenance: bool,
}

/// Status of one of our nodes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum NodeStatus {
    /// The agent is adding the node, activating it or putting it into maintenance, or was interrupted while
    /// doing so. Saved before the request is sent to the proxy.
    Changing,
    /// Added, and its instance is registered.
    Here,
    /// Its instance has left, and it was put into maintenance.
    Left {
        /// When it was put into maintenance, in plan time.
        since: Duration,
    },
}

/// A node that we added.
#[derive(Clone, Debug)]
pub struct OwnedNode {
    /// What this agent last did with the node.
    pub status: NodeStatus,
    /// The priority that we gave it.
    pub priority: Option<i64>,
    /// The earliest time to retry a removal that the proxy refused, or to forget a node whose change was
    /// interrupted.
    pub not_before: Duration,
    /// Until then, an unexpected maintenance flag is put down to an abandoned request, not to an operator.
    doubted_until: Duration,
    backoff: Backoff,
}

impl OwnedNode {
    /// A node with this status.
    pub const fn new(status: NodeStatus, priority: Option<i64>) -> Self {
        let (not_before, doubted_until) = (Duration::ZERO, Duration::ZERO);
        Self { status, priority, not_before, doubted_until, backoff: Backoff::up_to(LONGEST_WAIT) }
    }

    /// This node with another status. A change that follows an unfinished one may be overtaken by it.
    pub fn with_status(&self, status: NodeStatus, now: Duration) -> Self {
        let next = match status {
            NodeStatus::Changing => Self::changing(self.priority, now),
            status => Self::new(status, self.priority),
        };
        let unfinished = self.status == NodeStatus::Changing && status == NodeStatus::Changing;
        Self { doubted_until: if unfinished { self.not_before } else { self.doubted_until }, ..next }
    }

    /// A node that is about to be changed, or may have been.
    pub fn changing(priority: Option<i64>, now: Duration) -> Self {
        Self { not_before: now + ABANDONED_CALL_TIMEOUT, ..Self::new(NodeStatus::Changing, priority) }
    }

    /// Records that the proxy refused to remove the node. Returns the wait until the next attempt.
    pub fn refused(&mut self, now: Duration) -> Duration {
        let wait = self.backoff.next(1.0);
        self.not_before = now + wait;
        wait
    }
}

/// One change.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Action {
    /// Forget a node that the proxy no longer lists.
    Forget,
    /// Add it as an active node.
    Add,
    /// Its instance is back, or its last change was interrupted: make it active and end its maintenance.
    Activate,
    /// Update its priority.
    Prioritize,
    /// Its instance has left: put it into maintenance.
    Rest,
    /// Remove it.
    Remove,
}

impl Action {
    /// Whether the intent must be saved before the request is sent to the proxy. Otherwise a crash in between
    /// could leave an untracked node, or make our change look like an operator's.
    pub const fn is_saved_first(self) -> bool {
        matches!(self, Self::Add | Self::Activate | Self::Rest)
    }

    /// The value for metric labels and log fields.
    pub const fn word(self) -> &'static str {
        match self {
            Self::Forget => "forget",
            Self::Add => "add",
            Self::Activate => "activate",
            Self::Prioritize => "prioritize",
            Self::Rest => "rest",
            Self::Remove => "remove",
        }
    }
}

/// The desired nodes, with the priorities of their instances, if they have one.
pub type DesiredNodes = BTreeMap<NodeId, Option<i64>>;

/// The changes to make, in order.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Plan {
    /// Nodes are added before others are removed.
    pub actions: Vec<(NodeId, Action)>,
    /// Desired nodes that are not ours.
    pub foreign: Vec<NodeId>,
    /// When another action is due, if nothing else changes.
    pub next: Option<Duration>,
}

/// Computes the plan.
pub fn plan(
    desired: &DesiredNodes,
    owned: &BTreeMap<NodeId, OwnedNode>,
    listed: &BTreeMap<NodeId, ListedNode>,
    on_leave: OnLeave,
    now: Duration,
) -> Plan {
    let mut plan = Plan::default();
    for (node, priority) in desired {
        let action = match (owned.get(node), listed.get(node)) {
            (None, Some(_)) => {
                plan.foreign.push(node.clone());
                None
            }
            (_, None) => Some(Action::Add),
            (Some(own), Some(listed)) => match own.status {
                // Even if the node is listed as up: an abandoned request may be about to put it into
                // maintenance, and the proxy applies ours after that one.
                NodeStatus::Changing | NodeStatus::Left { .. } => Some(Action::Activate),
                NodeStatus::Here if listed.maintenance && own.doubted_until > now => Some(Action::Activate),
                NodeStatus::Here => {
                    (priority.is_some() && *priority != own.priority).then_some(Action::Prioritize)
                }
            },
        };
        plan.actions.extend(action.map(|action| (node.clone(), action)));
    }
    for (node, own) in owned.iter().filter(|(node, _)| !desired.contains_key(*node)) {
        let action = match (listed.get(node), own.status, on_leave) {
            // The proxy may still be working on an abandoned request.
            (None, NodeStatus::Changing, _) if own.not_before > now => {
                plan.next = [plan.next, Some(own.not_before)].into_iter().flatten().min();
                None
            }
            (None, ..) => Some(Action::Forget),
            (Some(_), NodeStatus::Changing | NodeStatus::Here, _) => Some(Action::Rest),
            (Some(listed), NodeStatus::Left { .. }, _) if !listed.maintenance && own.doubted_until > now => {
                Some(Action::Rest)
            }
            // An operator took it out of maintenance, so leave it.
            (Some(listed), NodeStatus::Left { .. }, _) if !listed.maintenance => None,
            (Some(_), NodeStatus::Left { .. }, OnLeave::Maintenance) => None,
            (Some(_), NodeStatus::Left { since }, OnLeave::Delete { after }) => {
                let due = own.not_before.max(since + after);
                plan.next = [plan.next, Some(due).filter(|due| *due > now)].into_iter().flatten().min();
                (due <= now).then_some(Action::Remove)
            }
        };
        plan.actions.extend(action.map(|action| (node.clone(), action)));
    }
    if owned.values().any(|own| own.doubted_until > now) {
        plan.next = [plan.next, Some(now + DOUBT_INTERVAL)].into_iter().flatten().min();
    }
    plan
}

#[cfg(test)]
mod tests;
