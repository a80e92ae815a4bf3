//! `node replace`: overwrites nodes with the data of another, one after the other.

use std::slice;

use common::node::NodeId;
use daemon::Failure;
use serde_json::{Value, json};

use super::operation::{Operation, Progress, say};
use super::recovery::wait_until_it_serves;
use super::repairs::send_declaration;
use super::replace_plan::{Plan, names};
use super::snapshot::{Node, Snapshot};
use crate::status_report::NodeCommand;

/// How far the proxy takes a clone by itself.
#[derive(Debug, PartialEq, Eq)]
enum CloneEnd {
    Finished,
    /// The proxy has no clone command.
    WaitsForPerson,
}

pub(super) fn run(operation: &Operation<'_>, targets: &[String], source: &str) -> Result<(), Failure> {
    let plan = agree_on_plan(operation, targets, source)?;
    let source = &plan.source;
    let with_way_on = |failure: Failure, remaining: &[NodeId]| {
        if remaining.is_empty() {
            return failure;
        }
        let command = operation.shell.node(&NodeCommand::replace(remaining, source));
        Failure::code(failure.exit_code(), format!("{failure}. To go on, run `{command}`"))
    };

    if plan.overrules {
        overrule(operation, &plan).map_err(|failure| with_way_on(failure, &plan.targets))?;
    }

    for (index, target) in plan.targets.iter().enumerate() {
        let later = &plan.targets[index + 1..];
        let end = clone(operation, source, target)
            .map_err(|failure| with_way_on(failure, &plan.targets[index..]))?;
        if end == CloneEnd::WaitsForPerson {
            explain_copy_by_hand(operation, source, target, later);
            break;
        }

        wait_until_it_serves(operation, target).map_err(|failure| with_way_on(failure, later))?;
    }
    Ok(())
}

fn agree_on_plan(operation: &Operation<'_>, targets: &[String], source: &str) -> Result<Plan, Failure> {
    let snapshot = operation.look()?;
    let plan = Plan::new(&snapshot, targets, source, &operation.shell)?;
    if plan.is_under_way(&snapshot) {
        return Ok(plan);
    }

    operation.confirm(&plan.consequences(&snapshot))?;

    // The answer may have taken minutes.
    if Plan::new(&operation.look()?, targets, source, &operation.shell)? != plan {
        return Err(operation.refusal("the state of the nodes has changed since it was shown"));
    }
    Ok(plan)
}

/// Makes the source the only node in sync. The others go first, because their responses would take it out again.
fn overrule(operation: &Operation<'_>, plan: &Plan) -> Result<(), Failure> {
    let source = &plan.source;
    deactivate(operation, &plan.targets_in_sync)?;
    send_declaration(operation, source)?;

    // The source is still compared with what the others have told clients. So each write that they have answered, and
    // that it has yet to get, can bring back the verdict that the operator has overruled.
    operation.wait(&format!("{source} to finish its pending writes"), |snapshot, waited| {
        let Some(node) = snapshot.get(source).filter(|node| node.is_active) else {
            return Ok(Progress::Failed(format!("{source} has been deactivated or removed")));
        };
        if let Some(other) = snapshot.nodes.iter().find(|other| other.id != *source && other.is_in_sync())
            && node.is_out_of_sync()
        {
            return Ok(Progress::Failed(format!(
                "{source} is out of sync again, and {} is in sync",
                other.id
            )));
        }

        if node.is_out_of_sync() {
            send_declaration(operation, source)?;
        } else if node.has_writes_from(waited) {
            return Ok(Progress::Done(()));
        }
        Ok(Progress::Waiting(format!("{source} has {} pending write(s)", node.queue.pending)))
    })
}

/// One call for all, so that either all are deactivated or none. The source has the discarded writes in its own queue.
fn deactivate(operation: &Operation<'_>, ids: &[NodeId]) -> Result<(), Failure> {
    if ids.is_empty() {
        return Ok(());
    }

    let patch = |id: &NodeId| json!({ "host": id.host(), "port": id.port(), "active": false });
    let body: Value = ids.iter().map(patch).collect();

    say(&format!("Deactivating {}.", names(ids)));
    operation.change(
        &format!("deactivate {}", names(ids)),
        "PUT",
        "/nodes?discard=true",
        &body.to_string(),
    )?;
    Ok(())
}

fn clone(operation: &Operation<'_>, source: &NodeId, target: &NodeId) -> Result<CloneEnd, Failure> {
    let listed = operation.wait(&format!("{source} to be free for a clone"), |snapshot, _| {
        Ok(judge_start(snapshot, source, target))
    })?;

    say(&format!("Cloning {source} to {target}."));
    if !listed.as_ref().is_some_and(|node| node.is_copy_of(source)) {
        // The clone itself deactivates a node that is out of sync.
        if listed.as_ref().is_some_and(Node::is_in_sync) {
            deactivate(operation, slice::from_ref(target))?;
        }
        operation.act(&format!("begin the clone to {target}"), target, &format!("clone?from={source}"))?;
    }

    operation.wait(&format!("the clone to {target}"), |snapshot, _| Ok(judge_clone(snapshot, target)))
}

/// Whether the clone can begin. The result is the target, if it is in the list.
fn judge_start(snapshot: &Snapshot, source: &NodeId, target: &NodeId) -> Progress<Option<Node>> {
    if !snapshot.get(source).is_some_and(Node::is_in_sync) {
        return Progress::Failed(format!("{source} is no longer in sync, so it was not copied to {target}"));
    }

    // Healing may have taken the source for another node.
    match snapshot.copy_of(source).filter(|copy| copy.id != *target) {
        Some(copy) => Progress::Waiting(format!("{source} is being copied to {}", copy.id)),
        None => Progress::Done(snapshot.get(target).cloned()),
    }
}

fn judge_clone(snapshot: &Snapshot, target: &NodeId) -> Progress<CloneEnd> {
    let Some(node) = snapshot.get(target) else {
        return Progress::Failed(format!("{target} has been removed from the list"));
    };

    match &node.clone {
        None if node.is_active => Progress::Done(CloneEnd::Finished),
        None => Progress::Failed(format!("the clone to {target} has failed, and it is {}", node.condition())),
        Some(_) if node.waits_for_person() => Progress::Done(CloneEnd::WaitsForPerson),
        Some(clone) if !clone.is_copying => {
            Progress::Waiting(format!("{} finishes the writes from before the clone", clone.source))
        }
        Some(clone) => Progress::Waiting(match &clone.output {
            Some(output) => format!("The data is being copied: {output}"),
            None => "The data is being copied".to_owned(),
        }),
    }
}

fn explain_copy_by_hand(operation: &Operation<'_>, source: &NodeId, target: &NodeId, later: &[NodeId]) {
    let say_command = |command: NodeCommand| say(&format!("    {}", operation.shell.node(&command)));

    say(&format!("The proxy has no clone-command, so copy the data of {source} to {target} now."));
    say("Neither serves clients until you then run:");
    say_command(NodeCommand::FinishClone { node: target.to_string() });

    if !later.is_empty() {
        say("After that, go on with:");
        say_command(NodeCommand::replace(later, source));
    }
}
