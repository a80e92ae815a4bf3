//! Routes for clones, which copy the data of one node to another.

use std::sync::Arc;

use common::node::NodeId;
use http::StatusCode;

use super::complete::finish_detached;
use super::envelope::{Content, Reply, dropped, listed};
use super::fault::Fault;
use super::nodes_json::NodeView;
use crate::sequencer::nodes::Nodes;
use crate::sequencer::nodes::clone::CloneError;

/// Starts a clone. Answers once the deliveries in flight to the source node have ended.
pub(super) async fn begin(nodes: &Arc<Nodes>, from: NodeId, to: NodeId) -> Result<Reply, Fault> {
    if nodes.has_wrapper(&to).await {
        let refused =
            |error| Fault::new(StatusCode::CONFLICT, "The node cannot be refilled", format!("{error:#}"));
        let (own, target) = (nodes.clone(), to.clone());
        finish_detached(async move { own.order_refill(&from, &target).await.map(drop) })
            .await?
            .map_err(refused)?;
        return Ok(node(nodes, &to));
    }

    let (own, target) = (nodes.clone(), to.clone());
    finish_detached(async move { own.begin_clone(&from, &target).await }).await?.map_err(Fault::from)?;
    Ok(node(nodes, &to))
}

/// Finishes a clone whose data has been copied.
pub(super) async fn finish(nodes: &Arc<Nodes>, to: NodeId) -> Result<Reply, Fault> {
    known(nodes, &to)?;
    if nodes.wrappers.refill_of(&to).is_some() {
        let info = "The clone finishes by itself; DELETE the clone to cancel it";
        return Err(Fault::new(StatusCode::CONFLICT, "The wrappers copy the data", info));
    }
    if nodes.shared.config.load().clone.command.is_some() && nodes.clone_to(&to).is_some() {
        let info = "The clone finishes when the command succeeds; DELETE the clone to cancel it";
        return Err(Fault::new(StatusCode::CONFLICT, "The clone-command copies the data", info));
    }
    let (own, target) = (nodes.clone(), to.clone());
    finish_detached(async move { own.finish_clone(&target).await }).await?.map_err(Fault::from)?;
    Ok(node(nodes, &to))
}

/// Cancels a clone.
pub(super) async fn give_up(nodes: &Arc<Nodes>, to: NodeId) -> Result<Reply, Fault> {
    known(nodes, &to)?;

    let (own, target) = (nodes.clone(), to.clone());
    let was_refilled = finish_detached(async move { own.cancel_refill(&target).await }).await?;
    let failed = |error| {
        Fault::new(StatusCode::SERVICE_UNAVAILABLE, "The refill may begin again", format!("{error:#}"))
    };
    if was_refilled.map_err(failed)? {
        return Ok(Reply::new(StatusCode::OK, Content::Wrapped(dropped(0))));
    }
    let (own, target) = (nodes.clone(), to.clone());
    let why = "it was cancelled through the API";
    let ended = finish_detached(async move { own.give_up_clone(&target, why).await }).await?;
    let discarded = ended.map_err(|error| Fault::log(&error))?;
    let discarded = discarded.ok_or_else(|| Fault::not_cloned(&CloneError::None(to)))?;
    Ok(Reply::new(StatusCode::OK, Content::Wrapped(dropped(discarded))))
}

fn known(nodes: &Nodes, id: &NodeId) -> Result<(), Fault> {
    nodes.shared.table.load().get(id).map(drop).ok_or_else(|| Fault::unlisted(id))
}

/// 202 with the node's current record.
fn node(nodes: &Nodes, id: &NodeId) -> Reply {
    let view = nodes.shared.table.load().get(id).map(|entry| NodeView::new(nodes, entry));
    Reply::new(StatusCode::ACCEPTED, Content::Wrapped(listed(&view.into_iter().collect::<Vec<_>>())))
}
