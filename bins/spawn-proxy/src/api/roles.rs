//! Routes for the roles of nodes: who is in sync, and who is primary.

use common::node::NodeId;
use http::StatusCode;
use replication::{Command, CommandError, Decision, Event};

use super::envelope::Reply;
use super::fault::Fault;
use super::nodes_json::NodeView;
use crate::sequencer::nodes::Nodes;

/// Declares that a node has the right data.
pub(super) async fn vouch(nodes: &Nodes, id: &NodeId) -> Result<Reply, Fault> {
    let silent =
        |error| Fault::new(StatusCode::CONFLICT, "The node's wrapper does not respond", format!("{error:#}"));
    nodes.declare_data_right(id).await.map_err(silent)?;

    assign(nodes, id, Command::DeclareInSync).await
}

/// Gives a node a role, and answers once that is durable.
pub(super) async fn assign(nodes: &Nodes, id: &NodeId, command: Command) -> Result<Reply, Fault> {
    let (sequencer, conflict) =
        (&nodes.sequencer, |message, info: &str| Fault::new(StatusCode::CONFLICT, message, info));
    let entry = sequencer.shared.table.load().get(id).cloned().ok_or_else(Fault::no_record)?;
    if let Some(Decision::Deny(error)) = sequencer.driver.send(Event::Operator(id, command)) {
        return Err(match error {
            CommandError::Inactive => Fault::inactive(id),
            CommandError::NotServing => conflict(
                "The node does not serve clients",
                "It must be healthy and in sync, and neither drained, copied nor in maintenance: see /queues",
            ),
        });
    }
    // The log reports a disk that fails.
    let _ = sequencer.log.sync_records().await;
    Ok(Reply::list(vec![NodeView::new(nodes, &entry)]))
}
