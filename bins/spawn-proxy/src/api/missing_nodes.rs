//! What calls do to a missing node that has left the list.

use std::sync::Arc;

use common::node::NodeId;
use http::StatusCode;

use super::call::NodeSelector;
use super::complete::finish_detached;
use super::envelope::{Content, Reply, listed};
use super::fault::Fault;
use super::nodes_json::NodeView;
use super::patch::Patch;
use crate::sequencer::nodes::{ChangeError, Nodes};

/// Sets the maintenance with which the node returns. `None` if the patch is one for the list.
pub(super) async fn patch(nodes: &Arc<Nodes>, id: &NodeId, patch: &Patch) -> Result<Option<Reply>, Fault> {
    let others = Patch { maintenance: None, ..patch.clone() };
    let Some(maintenance) = patch.maintenance.filter(|_| others == Patch::default()) else {
        return check_patch(nodes, id, patch).map(|()| None);
    };

    let (nodes, id) = (nodes.clone(), id.clone());
    let changed = finish_detached(async move { nodes.maintain_missing::<Fault>(&id, maintenance).await });
    let Some(node) = changed.await?? else { return Ok(None) };

    let echo = listed(&[NodeView::of_unlisted(&node)]);
    Ok(Some(Reply::new(StatusCode::ACCEPTED, Content::Wrapped(echo))))
}

/// Refuses a patch that would list the node as inactive without saying so, since it could then no longer catch up.
pub(super) fn check_patch(nodes: &Nodes, id: &NodeId, patch: &Patch) -> Result<(), Fault> {
    let is_unlisted = nodes.shared.table.load().unlisted().any(|node| node.id == *id);
    if !is_unlisted || patch.active.is_some() {
        return Ok(());
    }

    let info = format!(
        "{id} has left the configuration. Until it returns, a call for this one node can change only its maintenance. \
         To list it by hand, add \"active\":true"
    );
    Err(Fault::new(StatusCode::CONFLICT, "The node is missing", info))
}

/// Stops counting the selected nodes as missing. Returns whether there were any.
pub(super) async fn dismiss(nodes: &Arc<Nodes>, selector: NodeSelector) -> Result<bool, Fault> {
    let nodes = nodes.clone();
    let dismissed = finish_detached(async move { nodes.dismiss_missing(|id| selector.takes(id)).await });

    Ok(dismissed.await?.map_err(ChangeError::<Fault>::Store)?)
}
