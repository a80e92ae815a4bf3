//! What `/status` says of a node that is part of a clone, or that a failed clone has left inactive.

use common::node::NodeId;
use replication::api_path;
use update_log::OngoingClone;

use crate::nodes::Nodes;

/// What the node waits for, and what an operator can do; `None` if no clone concerns it.
pub(super) fn detail(nodes: &Nodes, id: &NodeId) -> Option<String> {
    let clones = nodes.shared.log.clones();

    if let Some(clone) = clones.iter().find(|clone| clone.to == *id) {
        target_detail(nodes, clone)
    } else if let Some(clone) = clones.iter().find(|clone| clone.from.as_ref() == Some(id)) {
        Some(format!("It is the source of the clone to {}, and serves no clients until that ends", clone.to))
    } else {
        failure_detail(nodes, id)
    }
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

fn failure_detail(nodes: &Nodes, id: &NodeId) -> Option<String> {
    let why = nodes.clone_note(id)?;
    let healing = nodes.shared.driver().inspect(|group| group.why_healing_waits(id));

    let mut sentences = vec![format!("Its last clone failed, so its data may be incomplete: {why}")];
    sentences.extend(healing);
    sentences.push(format!("To overwrite this node: POST {}/clone?from=SOURCE", api_path(id)));
    Some(sentences.join(". "))
}
