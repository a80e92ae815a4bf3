//! Routes for what the log keeps of nodes that are inactive or have left the list.

use std::sync::Arc;

use common::node::NodeId;
use http::StatusCode;
use serde::Serialize;
use serde_json::json;
use update_log::LogError;

use super::call::NodeSelector;
use super::complete::finish_detached;
use super::envelope::{Content, Reply};
use super::fault::Fault;
use super::missing_nodes;
use crate::sequencer::nodes::Nodes;

#[derive(Serialize)]
struct AbsentNodeView {
    node: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    name: Option<String>,
    /// The number of pairs in its table.
    translations: usize,
    first_missed: Option<u64>,
    /// Whether it would get the missed writes if it returned now.
    catches_up: bool,
}

pub(super) async fn list(nodes: &Nodes) -> Reply {
    let log = nodes.sequencer.log.clone();
    let table = nodes.shared.table.load_full();
    let views = threads::blocking(move || {
        let view = |node: &NodeId| AbsentNodeView {
            node: node.to_string(),
            name: log.name(node).map(|name| name.to_string()),
            translations: log.count_pairs(node),
            first_missed: log.first_missed(node).map(|sequence| sequence.0),
            catches_up: log.would_catch_up(node),
        };
        // The log does not know a missing node that has never been active.
        let unknown = table.unlisted().filter(|node| !log.knows(&node.id));
        let unknown = unknown.map(|node| AbsentNodeView {
            name: node.name.as_ref().map(ToString::to_string),
            ..view(&node.id)
        });

        log.absent_nodes().iter().map(view).chain(unknown).collect()
    });
    Reply::list(views.await)
}

pub(super) async fn forget(nodes: &Arc<Nodes>, node: NodeId) -> Result<Reply, Fault> {
    let was_missing = missing_nodes::dismiss(nodes, NodeSelector::One(node.clone())).await?;
    let removed = |pairs: usize| {
        Reply::new(StatusCode::OK, Content::Wrapped(json!({ "success": true, "translations": pairs })))
    };

    let nodes = nodes.clone();
    match finish_detached(async move { nodes.forget(&node).await }).await? {
        Ok(pairs) => Ok(removed(pairs)),
        Err(LogError::Node(_)) if was_missing => Ok(removed(0)),
        Err(LogError::Node(node)) => Err(Fault::no_such(format!(
            "{node} is not among /absent-nodes: if it is active, deactivate or remove it first"
        ))),
        Err(error) => Err(Fault::log(&error)),
    }
}
