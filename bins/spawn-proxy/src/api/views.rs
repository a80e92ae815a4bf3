//! The JSON representations of nodes, queues, writes and dead letters in the API.

use std::time::SystemTime;

use common::node::{Node, NodeId};
use common::queue::QueueState;
use jiff::Timestamp;
use serde::Serialize;
use serde_json::{Map, Value, json};
use update_log::{DeadLetter, DeliveryState, Divergence, NodeQueue, Progress, UpdateStatus};

use crate::nodes::Nodes;
use crate::upstream::state::NodeState;
use crate::upstream::table::NodeEntry;

/// A node as the API shows it.
#[derive(Debug, Default, Serialize, PartialEq)]
pub(super) struct NodeView {
    /// IPv6 without brackets.
    host: String,
    port: u16,
    priority: i64,
    active: bool,
    maintenance: bool,
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    tls: bool,
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    draining: bool,
    #[serde(skip_serializing_if = "Option::is_none")]
    clone: Option<CloneView>,
}

impl From<&Node> for NodeView {
    /// Only what is configured, not the current state.
    fn from(node: &Node) -> Self {
        Self {
            host: node.id.host().to_owned(),
            port: node.id.port(),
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
        Self { draining: entry.draining, clone: CloneView::of(nodes, entry), ..Self::from(&entry.node) }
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
}

impl CloneView {
    /// The state of a node's clone; `None` if there is none, and none has failed.
    pub(super) fn of(nodes: &Nodes, entry: &NodeEntry) -> Option<Self> {
        let message = nodes.clone_note(&entry.node.id);
        match nodes.clone_to(&entry.node.id) {
            Some(clone) => Some(Self {
                state: if clone.ready { "copying" } else { "waiting" },
                from: clone.from.map(|from| from.to_string()),
                sequence: Some(clone.sequence.0),
                seconds: Some(clone.elapsed.as_secs()),
                message,
            }),
            None if entry.node.active => None,
            None => message.map(|why| Self {
                state: "failed",
                from: None,
                sequence: None,
                seconds: None,
                message: Some(why),
            }),
        }
    }
}

/// A queue as the API shows it.
#[derive(Debug, Serialize)]
pub(super) struct QueueView {
    node: String,
    state: &'static str,
    pending: u64,
    bytes: u64,
    oldest_seconds: f64,
    cursor: u64,
    last_error: Option<String>,
    limited_by: Option<&'static str>,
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
        live: &NodeState,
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
            last_error: live.queue_error(),
            limited_by: live.is_limited_by_order().then_some("order"),
        }
    }
}

/// The age of the oldest write in a queue; zero if the queue is empty, or the clock was set back.
pub(super) fn oldest_seconds(queue: &NodeQueue, now_ms: u64) -> f64 {
    let age_ms = queue.oldest_ms.map_or(0, |oldest| now_ms.saturating_sub(oldest));
    std::time::Duration::from_millis(age_ms).as_secs_f64()
}

/// A write, and what each node did with it.
#[derive(Debug, Serialize)]
pub(super) struct UpdateView {
    sequence: u64,
    id: String,
    method: String,
    path: String,
    bytes: u64,
    received: Option<String>,
    nodes: Map<String, Value>,
}

impl From<UpdateStatus> for UpdateView {
    fn from(status: UpdateStatus) -> Self {
        let nodes = status.nodes.into_iter().map(|(id, progress, error)| {
            let error = error.or_else(|| maybe_duplicate(&progress));
            let state = json!({
                "state": progress.state.as_str(),
                "attempts": progress.attempts,
                "status": answered(progress.status).filter(|_| progress.attempts > 0),
                "error": error,
            });
            (id.to_string(), state)
        });
        Self {
            sequence: status.sequence.0,
            id: status.id,
            method: status.method.to_string(),
            path: status.target,
            bytes: status.bytes,
            received: time(status.received_ms),
            nodes: nodes.collect(),
        }
    }
}

/// A 4xx to a repeated attempt often means that the node had applied the write at an earlier attempt.
fn maybe_duplicate(progress: &Progress) -> Option<String> {
    let delivered = progress.state == DeliveryState::Delivered && progress.attempts > 1;
    let refused = (400..500).contains(&progress.status);
    (delivered && refused)
        .then(|| format!("maybe-duplicate: {} to attempt {}", progress.status, progress.attempts))
}

/// A write that nodes answered differently.
#[derive(Debug, Serialize)]
pub(super) struct DivergenceView {
    sequence: u64,
    method: String,
    path: String,
    answers: Map<String, Value>,
}

impl From<Divergence> for DivergenceView {
    fn from(one: Divergence) -> Self {
        let answers = one.answers.into_iter().map(|(node, status)| (node.to_string(), status.into()));
        let (sequence, method) = (one.sequence.0, one.method.to_string());
        Self { sequence, method, path: one.target, answers: answers.collect() }
    }
}

/// A dead letter as the API shows it.
#[derive(Debug, Serialize)]
pub(super) struct DeadLetterView {
    node: String,
    sequence: u64,
    id: String,
    method: String,
    path: String,
    attempts: u32,
    status: Option<u16>,
    error: String,
    since: Option<String>,
}

impl From<DeadLetter> for DeadLetterView {
    fn from(letter: DeadLetter) -> Self {
        Self {
            node: letter.node.to_string(),
            sequence: letter.sequence.0,
            id: letter.id,
            method: letter.method.to_string(),
            path: letter.target,
            attempts: letter.attempts,
            status: answered(letter.status),
            error: letter.error,
            since: time(letter.since_ms),
        }
    }
}

/// The log stores 0 if there was no answer; the API shows `null`.
fn answered(status: u16) -> Option<u16> {
    (status != 0).then_some(status)
}

/// Converts a time to milliseconds since the Unix epoch.
pub(super) fn unix_ms(time: SystemTime) -> u64 {
    let since = time.duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default();
    u64::try_from(since.as_millis()).unwrap_or(u64::MAX)
}

/// Formats a time as RFC 3339, in UTC.
pub(super) fn time(unix_ms: u64) -> Option<String> {
    let time = Timestamp::from_millisecond(i64::try_from(unix_ms).ok()?).ok()?;
    Some(format!("{time:.3}"))
}

#[cfg(test)]
mod tests {
    use super::*;
    use common::queue::{Cursor, Sequence};
    use http::Method;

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
        let live = NodeState::new(id(), std::time::Instant::now());
        live.set_queue_error(Some("refused".into()));
        let view = QueueView::new(&id(), &queue, QueueState::Waiting, &live, 3_500);
        let text = serde_json::to_string(&view).unwrap();
        let want = r#"{"node":"[::1]:80","state":"waiting","pending":2,"bytes":30,"oldest_seconds":2.5,"cursor":7,"last_error":"refused","limited_by":null}"#;
        assert_eq!(text, want);
        assert_eq!(oldest_seconds(&queue, 500), 0.0);
        assert_eq!(oldest_seconds(&NodeQueue { oldest_ms: None, ..queue }, 500), 0.0);
    }

    #[test]
    fn write_view_shows_the_state_on_each_node() {
        let progress =
            Progress { state: DeliveryState::Delivered, attempts: 2, status: 201, ..Progress::default() };
        let status = UpdateStatus {
            sequence: Sequence(3),
            id: "k".into(),
            method: Method::POST,
            target: "/a?b=c".into(),
            bytes: 5,
            received_ms: 1_700_000_000_120,
            nodes: vec![
                (id(), progress, None),
                ("h:1".parse().unwrap(), Progress::default(), Some("refused".into())),
            ],
        };
        let want = concat!(
            r#"{"sequence":3,"id":"k","method":"POST","path":"/a?b=c","bytes":5,"received":"2023-11-14T22:13:20.120Z","#,
            r#""nodes":{"[::1]:80":{"state":"delivered","attempts":2,"status":201,"error":null},"#,
            r#""h:1":{"state":"pending","attempts":0,"status":null,"error":"refused"}}}"#
        );
        assert_eq!(serde_json::to_string(&UpdateView::from(status)).unwrap(), want);
    }

    #[test]
    fn a_dead_letter_says_since_when_and_why() {
        let letter = DeadLetter {
            node: id(),
            sequence: Sequence(3),
            id: "k".into(),
            method: Method::DELETE,
            target: "/a".into(),
            attempts: 12,
            status: 503,
            error: "answered 503".into(),
            since_ms: 0,
            overtaken: None,
        };
        let want = concat!(
            r#"{"node":"[::1]:80","sequence":3,"id":"k","method":"DELETE","path":"/a","attempts":12,"#,
            r#""status":503,"error":"answered 503","since":"1970-01-01T00:00:00.000Z"}"#
        );
        assert_eq!(serde_json::to_string(&DeadLetterView::from(letter)).unwrap(), want);
    }
}
