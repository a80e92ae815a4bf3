//! Routes for what the log keeps of nodes that are inactive or have left the list.

use std::sync::Arc;

use common::node::NodeId;
use http::StatusCode;
use serde::Serialize;
use serde_json::json;
use update_log::LogError;

use super::complete::finish_detached;
use super::envelope::{Content, Reply};
use super::fault::Fault;
use crate::sequencer::nodes::Nodes;
use crate::upstream::dictionary;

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
    let views = threads::blocking(move || {
        let view = |node: &NodeId| AbsentNodeView {
            node: node.to_string(),
            name: log.name(node).map(|name| name.to_string()),
            translations: dictionary::count_pairs(&log, node),
            first_missed: log.first_missed(node).map(|sequence| sequence.0),
            catches_up: log.would_catch_up(node),
        };
        log.absent_nodes().iter().map(view).collect()
    });
    Reply::list(views.await)
}

pub(super) async fn forget(nodes: &Arc<Nodes>, node: NodeId) -> Result<Reply, Fault> {
    let nodes = nodes.clone();
    match finish_detached(async move { nodes.forget(&node).await }).await? {
        Ok(pairs) => {
            let removed = json!({ "success": true, "translations": pairs });
            Ok(Reply::new(StatusCode::OK, Content::Wrapped(removed)))
        }
        Err(LogError::Node(node)) => Err(Fault::no_such(format!(
            "{node} is not among /absent-nodes: if it is active, deactivate or remove it first"
        ))),
        Err(error) => Err(Fault::log(&error)),
    }
}
