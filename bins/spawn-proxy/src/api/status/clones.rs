//! What `/status` says of a node that is part of a clone, or is inactive, as a failed clone leaves it.

use common::node::{Node, NodeId};
use replication::{Advice, Repair};
use update_log::OngoingClone;

use crate::sequencer::nodes::Nodes;

/// What a node waits for, and what an operator can do.
#[derive(Default)]
pub(super) struct Explanation {
    pub(super) summary: String,
    pub(super) advice: Vec<Advice>,
}

/// `None` if the node is active and part of no clone.
pub(super) fn explain(nodes: &Nodes, node: &Node) -> Option<Explanation> {
    let id = &node.id;
    let clones = nodes.sequencer.log.clones();

    if let Some(clone) = clones.iter().find(|clone| clone.to == *id) {
        explain_target(nodes, clone)
    } else if let Some(clone) = clones.iter().find(|clone| clone.from.as_ref() == Some(id)) {
        let summary =
            format!("It is the source of the clone to {}, and serves no clients until that ends", clone.to);
        Some(Explanation { summary, advice: Vec::new() })
    } else {
        (!node.active).then(|| explain_inactive(nodes, id))
    }
}

/// The clone that keeps two nodes from clients until a person has copied the data, if there is one.
pub(super) fn waiting_for_person(nodes: &Nodes) -> Option<String> {
    if nodes.shared.config.load().clone.command.is_some() {
        return None;
    }

    let clone =
        nodes.sequencer.log.clones().into_iter().find(|clone| clone.ready && !nodes.is_wrapped(&clone.to))?;
    let source = clone.from?;
    let seconds = clone.elapsed.as_secs();
    Some(format!(
        "a clone has waited {seconds} s for you to copy the data of {source} to {}, and neither serves clients until you finish or cancel it",
        clone.to
    ))
}

fn explain_target(nodes: &Nodes, clone: &OngoingClone) -> Option<Explanation> {
    let source = clone.from.as_ref()?;
    let has_command = nodes.shared.config.load().clone.command.is_some();

    let mut advice = Vec::new();
    let summary = if !clone.ready {
        format!("It waits until {source} has finished the writes from before the clone")
    } else if has_command {
        format!("The clone-command copies the data of {source} to it")
    } else {
        advice.push(Advice::choice("Once you have copied the data", Repair::FinishClone(clone.to.clone())));
        format!("It waits for you to copy the data of {source} to it")
    };
    advice.push(Advice::choice("To cancel", Repair::CancelClone(clone.to.clone())));

    Some(Explanation { summary, advice })
}

fn explain_inactive(nodes: &Nodes, id: &NodeId) -> Explanation {
    let summary = match nodes.clone_note(id) {
        Some(why) => format!("Its last clone did not finish, so its data may be incomplete: {why}"),
        None if !nodes.sequencer.log.knows(id) => "It has not been active yet".to_owned(),
        // The note does not outlast a restart.
        None => "It was deactivated, or a clone to it did not finish".to_owned(),
    };

    Explanation { summary, advice: nodes.sequencer.driver.advice(id) }
}
