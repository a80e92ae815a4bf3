//! Routes for the roles of nodes: who is in sync, who is primary, and what each node calls the public values.

use common::node::NodeId;
use http::StatusCode;
use replication::{Command, CommandError, Decision, Event};
use serde::Serialize;

use super::envelope::{Content, Reply};
use super::fault::Fault;
use super::nodes_json::NodeView;
use crate::nodes::Nodes;

/// Gives a node a role, and answers once that is durable.
pub(super) async fn assign(nodes: &Nodes, id: &NodeId, command: Command) -> Result<Reply, Fault> {
    let (shared, conflict) =
        (&nodes.shared, |message, info: &str| Fault::new(StatusCode::CONFLICT, message, info));
    let entry = shared.table.load().get(id).cloned().ok_or_else(Fault::no_record)?;
    if let Some(Decision::Deny(error)) = shared.driver().send(Event::Operator(id, command)) {
        return Err(match error {
            CommandError::Inactive => Fault::inactive(id),
            CommandError::NoPrimary => {
                conflict("There is no primary in broadcast mode", "Start the proxy with --mode primary")
            }
            CommandError::NotServing => conflict(
                "The node does not serve clients",
                "It must be healthy and in sync, and neither drained, copied nor in maintenance: see /queues",
            ),
        });
    }
    // The log reports a disk that fails.
    let _ = shared.log.sync_records().await;
    Ok(Reply::list(vec![NodeView::new(nodes, &entry)]))
}

#[derive(Serialize)]
struct PairView<'a> {
    kind: &'static str,
    public: std::borrow::Cow<'a, str>,
    own: std::borrow::Cow<'a, str>,
}

/// The table of a node, as one JSON object a line: it may have millions.
pub(super) async fn translations(nodes: &Nodes, id: &NodeId) -> Result<Reply, Fault> {
    let live =
        nodes.shared.table.load().get(id).map(|entry| entry.live.clone()).ok_or_else(Fault::no_record)?;
    let export = move || {
        let mut pairs: Vec<_> = live.dictionary.table().pairs().collect();
        pairs.sort_unstable_by(|one, other| (one.kind, &one.public).cmp(&(other.kind, &other.public)));
        let line = |pair: &translate::Pair| {
            let view = PairView {
                kind: pair.kind.as_str(),
                public: String::from_utf8_lossy(&pair.public),
                own: String::from_utf8_lossy(&pair.own),
            };
            serde_json::to_string(&view).unwrap_or_default() + "\n"
        };
        pairs.iter().map(line).collect()
    };
    Ok(Reply::new(StatusCode::OK, Content::Text(threads::blocking(export).await))
        .with(http::header::CACHE_CONTROL, "no-store"))
}
