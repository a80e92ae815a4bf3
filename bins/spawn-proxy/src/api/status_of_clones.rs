//! What `/status` says of a node that is part of a clone, or is inactive, as a failed clone leaves it.

use common::node::{Node, NodeId};
use replication::api_path;
use update_log::OngoingClone;

use crate::nodes::Nodes;

/// What the node waits for, and what an operator can do; `None` if it is active and part of no clone.
pub(super) fn detail(nodes: &Nodes, node: &Node) -> Option<String> {
    let id = &node.id;
    let clones = nodes.shared.log.clones();

    if let Some(clone) = clones.iter().find(|clone| clone.to == *id) {
        target_detail(nodes, clone)
    } else if let Some(clone) = clones.iter().find(|clone| clone.from.as_ref() == Some(id)) {
        Some(format!("It is the source of the clone to {}, and serves no clients until that ends", clone.to))
    } else {
        (!node.active).then(|| inactive_detail(nodes, id))
    }
}

/// The clone that keeps two nodes from clients until a person has copied the data, if there is one.
pub(super) fn waiting_for_person(nodes: &Nodes) -> Option<String> {
    if nodes.shared.config.load().clone.command.is_some() {
        return None;
    }

    let clone = nodes.shared.log.clones().into_iter().find(|clone| clone.ready)?;
    let source = clone.from?;
    let seconds = clone.elapsed.as_secs();
    let path = api_path(&clone.to);
    Some(format!(
        "a clone has waited {seconds} s for you to copy the data of {source} to {}, and neither serves clients until you POST {path}/clone/done",
        clone.to
    ))
}

fn target_detail(nodes: &Nodes, clone: &OngoingClone) -> Option<String> {
    let source = clone.from.as_ref()?;
    let path = api_path(&clone.to);
    let has_command = nodes.shared.config.load().clone.command.is_some();

    let step = if !clone.ready {
        format!("It waits until {source} has finished the writes from before the clone")
    } else if has_command {
        format!("The clone-command copies the data of {source} to it")
    } else {
        format!("It waits for you to copy the data of {source} to it. Then POST {path}/clone/done")
    };
    Some(format!("{step}. To cancel: DELETE {path}/clone"))
}

fn inactive_detail(nodes: &Nodes, id: &NodeId) -> String {
    let cause = match nodes.clone_note(id) {
        Some(why) => format!("Its last clone did not finish, so its data may be incomplete: {why}"),
        None if !nodes.shared.log.knows(id) => "It has not been active yet".to_owned(),
        // The note does not outlast a restart.
        None => "It was deactivated, or a clone to it did not finish".to_owned(),
    };
    let next_step = nodes.shared.driver().next_step_for_inactive(id);

    format!("{cause}. {next_step}")
}
