//! The view: what the leader stores with each commit, so that any proxy can serve reads. Pure.

use std::fmt;

use common::node::{Node, NodeId, Priority};
use common::queue::{Cursor, Sequence};
use daemon::release::Release;
use replication::Access;
use serde::{Deserialize, Serialize};
use update_log::{LogUsage, NodeQueue};

use crate::config::ordering::Ordering;
use crate::config::{Mode, ReloadableConfig};
use crate::upstream::dictionary::Version;
use crate::upstream::wrapper::Permit;

/// The leader's state at one commit.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct View {
    /// The leader's term.
    pub term: u64,
    /// Where it takes calls.
    pub leader: u64,
    /// Release 0.6.0 tells none.
    pub release: Option<Release>,
    /// How it delivers writes.
    pub settings: Option<WriteSettings>,
    /// The sequence of the next write.
    pub tail: u64,
    /// Every write up to this one has been answered.
    pub floor: u64,
    /// The number of the last answer out of order.
    pub answers: u64,
    /// The write that a node may be showing, and that node's place in `nodes`.
    pub showing: Option<(u64, usize)>,
    /// The sequences that were skipped at the beginning of the term.
    pub lost: u64,
    /// The figures of [`LogUsage`], in its order.
    pub usage: [u64; 9],
    /// The [hashes](Self::hash) of the targets that are probed.
    pub probed: Vec<u32>,
    /// All nodes, in configured order.
    pub nodes: Vec<NodeView>,
    /// The members that have left the configuration, without any state.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub missing: Vec<NodeView>,
}

/// The settings with which the nodes may come to differ if they change at a takeover.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct WriteSettings(Mode, Ordering);

impl WriteSettings {
    /// The settings for writes in a configuration.
    pub fn of(config: &ReloadableConfig) -> Self {
        Self(config.mode, config.writes.ordering_rules.general)
    }
}

impl fmt::Display for WriteSettings {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(&format!("--mode {:?} --ordering {:?}", self.0, self.1).to_lowercase())
    }
}

/// One node. The fields are those of its [`Node`] and its [state](crate::upstream::state::NodeState).
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct NodeView {
    pub(crate) id: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) name: Option<String>,
    pub(crate) priority: i64,
    pub(crate) active: bool,
    pub(crate) maintenance: bool,
    pub(crate) tls: bool,
    pub(crate) draining: bool,
    pub(crate) parked: bool,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) permit: Option<Permit>,
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub(crate) resting: bool,
    /// Whether it fails the health checks of the leader.
    pub(crate) down: bool,
    pub(crate) standing: Access,
    pub(crate) primary: bool,
    pub(crate) unchecked: bool,
    pub(crate) position: Position,
    pub(crate) sent: u64,
    /// `None` while it is not known.
    pub(crate) lag_ms: Option<u64>,
    pub(crate) pairs: Version,
    pub(crate) dead_letters: Vec<u64>,
    pub(crate) generation: u64,
    pub(crate) waiting: bool,
    pub(crate) limited_by_order: bool,
    /// Pending writes, the DELETEs among them, their bytes, and when the oldest was received.
    pub(crate) queue: Option<(u64, u64, u64, Option<u64>)>,
    /// Answered writes and DELETEs, then failed ones.
    pub(crate) writes: [u64; 4],
}

/// How far a node has got.
#[derive(Debug, Clone, Copy, Default, Serialize, Deserialize)]
pub struct Position {
    /// The first write that it has not applied.
    pub applied_before: u64,
    /// The number of the answer up to which it has all writes that were answered out of order.
    pub has_answers: u64,
}

impl View {
    /// The short form of a target.
    pub fn hash(target: &str) -> u32 {
        crc32c::crc32c(target.as_bytes())
    }

    /// The view of one node.
    pub fn node(&self, id: &NodeId) -> Option<&NodeView> {
        self.nodes.iter().find(|node| node.id == id.as_str())
    }

    /// Stores the sizes and counters of the log.
    pub fn set_usage(&mut self, usage: LogUsage) {
        let LogUsage {
            pending_bytes,
            disk_bytes,
            segments,
            keys,
            dead_letters,
            commits,
            appends,
            refused,
            divergences,
        } = usage;
        self.usage =
            [pending_bytes, disk_bytes, segments, keys, dead_letters, commits, appends, refused, divergences];
    }

    /// The sizes of the log. Only the leader has its counters, so that a sum over all proxies is right.
    pub fn usage(&self, leads: bool) -> LogUsage {
        let [pending_bytes, disk_bytes, segments, keys, dead_letters, counters @ ..] = self.usage;
        let [commits, appends, refused, divergences] = if leads { counters } else { [0; 4] };
        LogUsage {
            pending_bytes,
            disk_bytes,
            segments,
            keys,
            dead_letters,
            commits,
            appends,
            refused,
            divergences,
        }
    }
}

impl From<&Node> for NodeView {
    fn from(node: &Node) -> Self {
        Self {
            id: node.id.to_string(),
            name: node.name.as_ref().map(ToString::to_string),
            priority: node.priority.0,
            active: node.active,
            maintenance: node.maintenance,
            tls: node.tls,
            ..Self::default()
        }
    }
}

impl NodeView {
    /// Its configuration; `None` if its id is invalid.
    pub fn node(&self) -> Option<Node> {
        let Self { active, maintenance, tls, .. } = *self;
        let name = self.name.as_ref().and_then(|name| name.parse().ok());
        Some(Node {
            id: self.id.parse().ok()?,
            name,
            priority: Priority(self.priority),
            active,
            maintenance,
            tls,
        })
    }

    /// Its queue, without the writes that it has finished out of order.
    pub fn queue(&self) -> Option<NodeQueue> {
        let (pending, deletes, bytes, oldest_ms) = self.queue?;
        let cursor = Cursor::new(Sequence(self.position.applied_before.max(1)));
        Some(NodeQueue { cursor, pending, deletes, bytes, oldest_ms })
    }
}
