//! Planned work on nodes that need no repair: `wait`, `switchover`, `pause` and maintenance.

use std::time::Duration;

use daemon::Failure;
use replication::api_path;

use super::operation::{Operation, Progress, say};
use super::recovery::wait_until_it_serves;
use super::snapshot::{Node, Snapshot};

/// Waits until the named nodes serve clients, or all nodes if none is named.
pub(super) fn wait(operation: &Operation<'_>, arguments: &[String]) -> Result<(), Failure> {
    let count = operation.wait("the nodes to serve clients", |snapshot, waited| {
        Ok(judge_readiness(snapshot, arguments, waited))
    })?;

    say(&format!("{count} node(s) serve clients and keep up."));
    Ok(())
}

/// The result is the number of nodes. One that is not listed is waited for, since service discovery may yet add it.
fn judge_readiness(snapshot: &Snapshot, arguments: &[String], waited: Duration) -> Progress<usize> {
    let awaited = if arguments.is_empty() {
        Ok(snapshot.nodes.iter().collect())
    } else {
        arguments.iter().map(|argument| snapshot.node(argument)).collect()
    };
    let awaited: Vec<&Node> = match awaited {
        Ok(awaited) => awaited,
        Err(unlisted) => return Progress::Waiting(unlisted.to_string()),
    };

    match awaited.iter().find(|node| !node.is_ready(waited)) {
        Some(node) => Progress::Waiting(node.progress()),
        None if awaited.is_empty() => Progress::Waiting("The list has no node yet".to_owned()),
        None => Progress::Done(awaited.len()),
    }
}

/// Makes the named node the primary, or else the one that is least behind.
pub(super) fn switch_over(operation: &Operation<'_>, argument: Option<&str>) -> Result<(), Failure> {
    let snapshot = operation.look()?;
    let successor = match argument {
        Some(argument) => snapshot.node(argument)?,
        None => best_successor(&snapshot).ok_or_else(|| operation.refusal("no other node serves clients"))?,
    };

    // Reads and writes wait until a new primary has caught up, so one that is behind will not do either.
    let id = &successor.id;
    if !successor.row.ok {
        return Err(operation.refusal(&format!("{id} is {}", successor.condition())));
    }

    operation.act(&format!("make {id} the primary"), id, "primary")?;
    say(&format!("{id} is the primary."));
    Ok(())
}

fn best_successor(snapshot: &Snapshot) -> Option<&Node> {
    let candidates = snapshot.nodes.iter().filter(|node| node.row.ok && !node.is_primary);

    // A node that serves has a state of sync only while it is unchecked, or the like.
    candidates.min_by_key(|node| (node.queue.sync.is_some(), node.queue.pending))
}

/// Returns once all active nodes have the same writes, and get no more.
pub(super) fn pause(operation: &Operation<'_>) -> Result<(), Failure> {
    // A node that is away would get its pending writes after the migration.
    let is_away = |node: &&Node| {
        node.is_missing() || node.clone.is_some() || node.is_active && (node.is_down() || node.in_maintenance)
    };
    if let Some(away) = operation.look()?.nodes.iter().find(is_away) {
        return Err(operation.refusal(&format!("{} is {}", away.id, away.condition())));
    }

    operation.change("pause the writes", "POST", "/pause", "")?;
    let have_all_finished = operation.wait("the nodes to finish their writes", |snapshot, _| {
        let busy = snapshot.nodes.iter().find(|node| node.queue.pending > 0 || node.clone.is_some());
        Ok(busy.map_or(Progress::Done(()), |node| Progress::Waiting(node.progress())))
    });
    have_all_finished
        .map_err(|failure| Failure::running(format!("{failure}. Writes stay paused until `resume`")))?;

    say("All nodes are at the same write. New writes wait, and get 503 after --timeout, until `resume`.");
    Ok(())
}

pub(super) fn resume(operation: &Operation<'_>) -> Result<(), Failure> {
    operation.change("resume the writes", "DELETE", "/pause", "")?;
    say("Writes are accepted again.");
    Ok(())
}

/// Returns once the node works on no write, so that it can be stopped.
pub(super) fn begin_maintenance(operation: &Operation<'_>, argument: &str) -> Result<(), Failure> {
    let snapshot = operation.look()?;
    let node = snapshot.node(argument)?;
    let id = &node.id;

    let has_substitute = snapshot.nodes.iter().any(|other| other.id != *id && other.row.ok);
    if !has_substitute && !node.in_maintenance {
        operation.confirm(&format!(
            "No other node serves clients and keeps up, so clients get 503 without {id}.\n"
        ))?;
    }

    // The response says whether the node is busy, so the same call also asks again.
    operation.wait(&format!("{id} to finish its writes"), |snapshot, _| {
        if snapshot.get(id).is_none() {
            return Ok(Progress::Failed(format!("{id} has been removed from the list")));
        }

        let purpose = format!("put {id} in maintenance");
        Ok(match operation.change(&purpose, "PUT", &api_path(id), r#"{"maintenance":true}"#) {
            Ok(response) if response.get("busy").is_some() => {
                Progress::Waiting(format!("{id} is still working on a write"))
            }
            Ok(_) => Progress::Done(()),
            Err(failure) => Progress::Failed(failure.to_string()),
        })
    })?;

    say(&format!("{id} is in maintenance, and can be stopped. Its writes wait in the log."));
    Ok(())
}

pub(super) fn end_maintenance(operation: &Operation<'_>, argument: &str) -> Result<(), Failure> {
    let snapshot = operation.look()?;
    let id = &snapshot.node(argument)?.id;

    say(&format!("Ending the maintenance of {id}."));
    operation.patch(&format!("end the maintenance of {id}"), id, r#"{"maintenance":false}"#)?;
    wait_until_it_serves(operation, id)
}
