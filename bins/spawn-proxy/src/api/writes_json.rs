//! The JSON of writes, divergences and dead letters in the API.

use serde::Serialize;
use serde_json::{Map, Value, json};
use update_log::{DeadLetter, DeliveryState, Divergence, Progress, WriteStatus};

use super::timestamps::time;

/// A write, and what each node did with it.
#[derive(Debug, Serialize)]
pub(super) struct WriteView {
    sequence: u64,
    id: String,
    method: String,
    path: String,
    bytes: u64,
    received: Option<String>,
    nodes: Map<String, Value>,
}

impl From<WriteStatus> for WriteView {
    fn from(status: WriteStatus) -> Self {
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

#[cfg(test)]
mod tests {
    use super::*;
    use common::node::NodeId;
    use common::queue::Sequence;
    use http::Method;

    fn id() -> NodeId {
        "[::1]:80".parse().unwrap()
    }

    #[test]
    fn write_view_shows_the_state_on_each_node() {
        let progress =
            Progress { state: DeliveryState::Delivered, attempts: 2, status: 201, ..Progress::default() };
        let status = WriteStatus {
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
        assert_eq!(serde_json::to_string(&WriteView::from(status)).unwrap(), want);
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
            error: "responded with 503".into(),
            since_ms: 0,
            overtaken: None,
        };
        let want = concat!(
            r#"{"node":"[::1]:80","sequence":3,"id":"k","method":"DELETE","path":"/a","attempts":12,"#,
            r#""status":503,"error":"responded with 503","since":"1970-01-01T00:00:00.000Z"}"#
        );
        assert_eq!(serde_json::to_string(&DeadLetterView::from(letter)).unwrap(), want);
    }
}
