//! Routes for what the judge decides: who is in sync, who is primary, and what each node calls the public values.

use common::node::NodeId;
use http::StatusCode;
use serde::Serialize;

use super::envelope::{Content, Reply};
use super::fault::Fault;
use super::nodes_json::NodeView;
use crate::judge::{Court, RoleError};
use crate::nodes::Nodes;

/// Gives a node a role, and answers once that is durable.
pub(super) async fn assign(
    nodes: &Nodes,
    id: &NodeId,
    role: impl FnOnce(&mut Court<'_>) -> Result<(), RoleError>,
) -> Result<Reply, Fault> {
    let (shared, conflict) =
        (&nodes.shared, |message, info: &str| Fault::new(StatusCode::CONFLICT, message, info));
    let entry = shared.table.load().get(id).cloned().ok_or_else(Fault::no_record)?;
    shared.in_court(role).map_err(|error| match error {
        RoleError::Inactive => Fault::inactive(id),
        RoleError::NoPrimary => {
            conflict("There is no primary in broadcast mode", "Start the proxy with --mode primary")
        }
        RoleError::NotServing => conflict(
            "The node does not serve clients",
            "It must be healthy and in sync, and neither drained, copied nor in maintenance: see /queues",
        ),
    })?;
    shared.judge().sync().await;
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
        let mut pairs: Vec<_> = live.dictionary.table().pairs().cloned().collect();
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
