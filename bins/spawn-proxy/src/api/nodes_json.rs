//! The nodes JSON of `GET /nodes`, and the JSON of their queues in `GET /queues`.

use std::collections::BTreeMap;

use common::node::{Node, NodeId};
use common::queue::QueueState;
use replication::{NodeReport, OutOfSync, Reason, Status};
use serde::Serialize;
use update_log::NodeQueue;

use super::timestamps::time;
use crate::sequencer::driver::Driver;
use crate::sequencer::nodes::Nodes;
use crate::upstream::state::NodeState;
use crate::upstream::table::NodeEntry;

/// A node as the API shows it.
#[derive(Debug, Default, Serialize, PartialEq)]
pub(super) struct NodeView {
    /// IPv6 without brackets.
    host: String,
    port: u16,
    #[serde(skip_serializing_if = "Option::is_none")]
    name: Option<String>,
    priority: i64,
    active: bool,
    maintenance: bool,
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    tls: bool,
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    draining: bool,
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    missing: bool,
    #[serde(skip_serializing_if = "Option::is_none")]
    clone: Option<CloneView>,
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    primary: bool,
    #[serde(skip_serializing_if = "Option::is_none")]
    sync: Option<SyncView>,
    /// Why its health check fails, while it is used anyway.
    #[serde(skip_serializing_if = "Option::is_none")]
    check_error: Option<String>,
}

/// Why a node is not known to be in sync.
#[derive(Debug, Serialize, PartialEq)]
pub(super) struct SyncView {
    pub(super) state: Status,
    pub(super) message: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    sequence: Option<u64>,
    #[serde(flatten)]
    finding: Option<FindingView>,
}

#[derive(Debug, Serialize, PartialEq)]
struct FindingView {
    reason: Reason,
    /// The status of the node's answer, and of the one that it was compared with.
    answers: BTreeMap<String, u16>,
    since: Option<String>,
    next: String,
}

impl SyncView {
    /// `None` for a node that is in sync, or of which its queue says all that is known.
    pub(super) fn of(driver: &Driver, entry: &NodeEntry) -> Option<Self> {
        let id = &entry.node.id;
        let NodeReport { status: state, out_of_sync, may_have_lost_data, is_unvouched, doubt } =
            driver.inspect(|group| group.report(id))?;
        if let Some(OutOfSync { finding, found_ms, .. }) = out_of_sync {
            let answers = finding
                .status
                .map(|own| (id.to_string(), own))
                .into_iter()
                .chain(finding.other.clone())
                .collect();
            let next = driver.next_step(id);
            let view = FindingView { reason: finding.reason, answers, since: time(found_ms), next };
            return Some(Self {
                state,
                message: finding.message(),
                sequence: finding.sequence,
                finding: Some(view),
            });
        }
        let message = match state {
            Status::InDoubt => {
                "It may or may not have applied a write, or its response to one has yet to be compared with another node's"
            }
            _ if !entry.serves_reads() => return None,
            Status::Probation if is_unvouched => {
                "It was unavailable, and nothing shows that it has kept its data, so it serves no clients"
            }
            Status::Probation => {
                "It was unavailable, and serves no clients until it has caught up and agreed with another \
                 node"
            }
            Status::Unchecked if !may_have_lost_data => {
                "It is unchecked, because it alone keeps responding to writes with a different body, so \
                 reads prefer other nodes. Unless you are upgrading the nodes, compare its data"
            }
            Status::Unchecked => {
                "It is unchecked: it was unavailable, and nothing shows that it has kept its data, so reads \
                 prefer other nodes"
            }
            Status::InSync | Status::OutOfSync => return None,
        };
        Some(Self { state, message: message.to_owned(), sequence: doubt, finding: None })
    }
}

impl From<&Node> for NodeView {
    /// Only what is configured, not the current state.
    fn from(node: &Node) -> Self {
        Self {
            host: node.id.host().to_owned(),
            port: node.id.port(),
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
    /// The configuration and the current state.
    pub(super) fn new(nodes: &Nodes, entry: &NodeEntry) -> Self {
        let role = &entry.node_state.role;
        let sync = role.is_out_of_sync().then(|| SyncView::of(&nodes.sequencer.driver, entry)).flatten();
        let missing = nodes.shared.table.load().is_missing(&entry.node.id);
        Self { clone: CloneView::of(nodes, entry), sync, missing, ..Self::of_entry(entry) }
    }

    /// A missing node that has left the list. It has no queue, so it is not active.
    pub(super) fn of_unlisted(node: &Node) -> Self {
        Self { active: false, missing: true, ..Self::from(node) }
    }

    /// The node's configuration, without what only the log and the state machine know.
    pub(super) fn of_entry(entry: &NodeEntry) -> Self {
        Self {
            draining: entry.draining,
            check_error: entry.node_state.tolerated_failure(),
            primary: entry.node.active && entry.node_state.role.is_primary(),
            ..Self::from(&entry.node)
        }
    }
}

/// The progress of the clone to a node, or why the last one failed.
#[derive(Debug, Serialize, PartialEq)]
pub(super) struct CloneView {
    state: &'static str,
    #[serde(skip_serializing_if = "Option::is_none")]
    from: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    sequence: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    seconds: Option<u64>,
    message: Option<String>,
    /// How far a refill has come. Of other clones, the proxy does not know.
    #[serde(skip_serializing_if = "Option::is_none")]
    percent: Option<u64>,
}

fn percent_refilled(nodes: &Nodes, target: &NodeId) -> u64 {
    let report = nodes.wrappers.seen(target).and_then(|seen| seen.report.ok());
    let (received, all) = report.map_or((0, 0), |report| report.fetched);

    received.min(all).saturating_mul(100).checked_div(all).unwrap_or(0)
}

impl CloneView {
    /// The state of a node's clone; `None` if there is none, and none has failed.
    pub(super) fn of(nodes: &Nodes, entry: &NodeEntry) -> Option<Self> {
        if let Some(refill) = nodes.wrappers.refill_of(&entry.node.id) {
            return Some(Self {
                state: "copying",
                from: Some(refill.source.to_string()),
                sequence: None,
                seconds: Some(refill.began.elapsed().as_secs()),
                message: nodes.wrappers.progress(&entry.node.id),
                percent: Some(percent_refilled(nodes, &entry.node.id)),
            });
        }

        let message = nodes.clone_note(&entry.node.id);
        match nodes.clone_to(&entry.node.id) {
            Some(clone) => Some(Self {
                state: if clone.ready { "copying" } else { "waiting" },
                from: clone.from.map(|from| from.to_string()),
                sequence: Some(clone.sequence.0),
                seconds: Some(clone.elapsed.as_secs()),
                message,
                percent: None,
            }),
            None if entry.node.active => None,
            None => message.map(|why| Self {
                state: "failed",
                from: None,
                sequence: None,
                seconds: None,
                message: Some(why),
                percent: None,
            }),
        }
    }
}

/// A queue as the API shows it.
#[derive(Debug, Serialize)]
pub(super) struct QueueView {
    node: String,
    pub(super) state: &'static str,
    pub(super) pending: u64,
    bytes: u64,
    pub(super) oldest_seconds: f64,
    cursor: u64,
    pub(super) last_error: Option<String>,
    limited_by: Option<&'static str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) sync: Option<SyncView>,
}

impl QueueView {
    /// The node that the queue is for.
    pub(super) fn node(&self) -> &str {
        &self.node
    }

    /// The queue of a node. `now_ms` is the time in milliseconds since the Unix epoch.
    pub(super) fn new(
        id: &NodeId,
        queue: &NodeQueue,
        state: QueueState,
        node_state: &NodeState,
        now_ms: u64,
    ) -> Self {
        Self {
            node: id.to_string(),
            state: state.as_str(),
            pending: queue.pending,
            bytes: queue.bytes,
            oldest_seconds: oldest_seconds(queue, now_ms),
            // Up to this `Spawn-Sequence`, every write is finished at this node.
            cursor: queue.cursor.low().0.saturating_sub(1),
            last_error: node_state.queue_error(),
            limited_by: node_state.is_limited_by_order().then_some("order"),
            sync: None,
        }
    }
}

/// The age of the oldest write in a queue; zero if the queue is empty, or the clock was set back.
pub(super) fn oldest_seconds(queue: &NodeQueue, now_ms: u64) -> f64 {
    let age_ms = queue.oldest_ms.map_or(0, |oldest| now_ms.saturating_sub(oldest));
    std::time::Duration::from_millis(age_ms).as_secs_f64()
}

#[cfg(test)]
mod tests {
    use super::*;
    use common::queue::{Cursor, Sequence};

    fn id() -> NodeId {
        "[::1]:80".parse().unwrap()
    }

    #[test]
    fn node_view_omits_unset_flags() {
        let mut view = NodeView::from(&Node { active: false, ..Node::new(id()) });
        let plain = r#"{"host":"::1","port":80,"priority":0,"active":false,"maintenance":false}"#;
        assert_eq!(serde_json::to_string(&view).unwrap(), plain);
        (view.tls, view.draining) = (true, true);
        let marked = plain.replace('}', r#","tls":true,"draining":true}"#);
        assert_eq!(serde_json::to_string(&view).unwrap(), marked);
    }

    #[test]
    fn a_queue_says_how_far_it_is_and_how_old() {
        let queue = NodeQueue {
            cursor: Cursor::new(Sequence(8)),
            pending: 2,
            deletes: 1,
            bytes: 30,
            oldest_ms: Some(1_000),
        };
        let node_state = NodeState::new(id(), std::time::Instant::now());
        node_state.set_queue_error(Some("refused".into()));
        let view = QueueView::new(&id(), &queue, QueueState::Waiting, &node_state, 3_500);
        let text = serde_json::to_string(&view).unwrap();
        let want = r#"{"node":"[::1]:80","state":"waiting","pending":2,"bytes":30,"oldest_seconds":2.5,"cursor":7,"last_error":"refused","limited_by":null}"#;
        assert_eq!(text, want);
        assert_eq!(oldest_seconds(&queue, 500), 0.0);
        assert_eq!(oldest_seconds(&NodeQueue { oldest_ms: None, ..queue }, 500), 0.0);
    }
}
