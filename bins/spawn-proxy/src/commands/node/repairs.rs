//! The repairs that overwrite no node's data.

use common::node::NodeId;
use daemon::Failure;
use replication::api_path;
use serde::de::IgnoredAny;

use super::operation::{Operation, say};
use super::recovery::wait_until_it_serves;
use super::snapshot::{AbsentNode, Node, resolve};
use crate::status_report::NodeCommand;

/// Sends a node the writes that it has missed, but only while `status` advises that.
pub(super) fn resend(operation: &Operation<'_>, argument: &str) -> Result<(), Failure> {
    let snapshot = operation.look()?;
    let node = snapshot.node(argument)?;
    let id = &node.id;
    refuse_if_missing(operation, node)?;

    match advised_resend(node) {
        Some(from) => rewind(operation, node, from)?,
        // An earlier run was interrupted.
        None if node.row.resending => {}
        None if node.is_in_sync() && node.row.state != "parked" => {
            say(&format!("{id} has missed no writes that could be resent."));
            return Ok(());
        }
        None => {
            let reason = format!("the log has no missed writes that {id} would get once and in order");
            return Err(operation.refusal(&reason));
        }
    }

    if !node.is_active || node.in_maintenance {
        say(&format!("Ending the maintenance of {id}."));
        operation.patch(&format!("end the maintenance of {id}"), id, r#"{"maintenance":false}"#)?;
    }
    wait_until_it_serves(operation, id)
}

/// The first write to resend.
fn advised_resend(node: &Node) -> Option<u64> {
    node.row.repairs().find_map(|repair| match repair {
        NodeCommand::Resend { from, .. } => Some(*from),
        _ => None,
    })
}

fn rewind(operation: &Operation<'_>, node: &Node, from: u64) -> Result<(), Failure> {
    let id = &node.id;

    // Outside maintenance, it would get new writes before the missed ones.
    if !node.is_active {
        say(&format!("Activating {id} in maintenance."));
        operation.patch(&format!("activate {id}"), id, r#"{"active":true,"maintenance":true}"#)?;
    }

    say(&format!("Resending the writes from {from} on."));
    operation.act(&format!("resend the writes to {id}"), id, &format!("sync?from={from}&repeat=false"))
}

pub(super) fn retry(operation: &Operation<'_>, argument: &str, reorders: bool) -> Result<(), Failure> {
    let snapshot = operation.look()?;
    let node = snapshot.node(argument)?;
    let id = &node.id;
    if !node.is_active {
        return Err(operation.refusal(&format!("{id} is inactive")));
    }

    let count = count_dead_letters(operation, id)?;
    if count > 0 {
        say(&format!("Retrying {count} dead letter(s) of {id}."));
        requeue_dead_letters(operation, id, reorders)?;
    } else if node.is_out_of_sync() && !node.row.resending {
        return Err(operation.refusal(&format!("{id} is out of sync, but has no dead letters")));
    }
    wait_until_it_serves(operation, id)?;

    // A node stays in service with a dead letter that no other node has accepted.
    match count_dead_letters(operation, id)? {
        0 => Ok(()),
        count => Err(Failure::running(format!(
            "{id} has refused {count} write(s) again: GET /dead-letters says why"
        ))),
    }
}

fn count_dead_letters(operation: &Operation<'_>, id: &NodeId) -> Result<usize, Failure> {
    let letters: Vec<IgnoredAny> = operation.client.list(&format!("/dead-letters?node={id}"))?;
    Ok(letters.len())
}

fn requeue_dead_letters(operation: &Operation<'_>, id: &NodeId, reorders: bool) -> Result<(), Failure> {
    let path = format!("/dead-letters/retry?node={id}&reorder={reorders}");
    let response = operation.change(&format!("retry the dead letters of {id}"), "POST", &path, "")?;
    let Some(refused) = response["refused"].get(0) else { return Ok(()) };

    let why = refused["message"].as_str().unwrap_or_default();
    let api_advice = refused["info"].as_str().unwrap_or_default();
    let way_out = if api_advice.contains("reorder=true") {
        "Replace the node, or add --reorder if the order of these writes does not matter"
    } else {
        api_advice
    };
    Err(Failure::running(format!("cannot retry write {} at {id}: {why}. {way_out}", refused["sequence"])))
}

pub(super) fn declare_in_sync(operation: &Operation<'_>, argument: &str) -> Result<(), Failure> {
    let snapshot = operation.look()?;
    let node = snapshot.node(argument)?;
    let id = &node.id;
    refuse_if_missing(operation, node)?;
    refuse_during_clone(operation, node)?;
    if node.row.state == "parked" {
        return Err(operation.refusal(&format!("{id} is parked, so it gets no writes")));
    }

    if !node.is_active {
        send_activation(operation, id)?;
    }
    send_declaration(operation, id)?;
    wait_until_it_serves(operation, id)
}

pub(super) fn send_declaration(operation: &Operation<'_>, id: &NodeId) -> Result<(), Failure> {
    say(&format!("Declaring {id} in sync."));
    operation.act(&format!("declare {id} in sync"), id, "in-sync")
}

pub(super) fn activate(operation: &Operation<'_>, argument: &str) -> Result<(), Failure> {
    let snapshot = operation.look()?;
    let node = snapshot.node(argument)?;
    let id = &node.id;
    refuse_if_missing(operation, node)?;
    refuse_during_clone(operation, node)?;

    if !node.is_active {
        // It would get new writes at once, and after those the missed ones could no longer be resent.
        let absent: Vec<AbsentNode> = operation.client.list("/absent-nodes")?;
        let own = absent.iter().find(|absent| absent.node == id.as_str());
        if let Some(first) = own.and_then(|absent| absent.first_missed) {
            return Err(operation.refusal(&format!("{id} may lack the writes from {first} on")));
        }

        send_activation(operation, id)?;
    }
    wait_until_it_serves(operation, id)
}

fn send_activation(operation: &Operation<'_>, id: &NodeId) -> Result<(), Failure> {
    say(&format!("Activating {id}."));
    operation.patch(&format!("activate {id}"), id, r#"{"active":true}"#)
}

/// An activation would list it at an address that may be another server's by now.
fn refuse_if_missing(operation: &Operation<'_>, node: &Node) -> Result<(), Failure> {
    if node.is_missing() {
        return Err(operation.refusal(&format!("{} is missing from the configured list", node.id)));
    }
    Ok(())
}

fn refuse_during_clone(operation: &Operation<'_>, node: &Node) -> Result<(), Failure> {
    match &node.clone {
        Some(clone) => {
            Err(operation
                .refusal(&format!("{} is being overwritten with the data of {}", node.id, clone.source)))
        }
        None => Ok(()),
    }
}

pub(super) fn finish_clone(operation: &Operation<'_>, argument: &str) -> Result<(), Failure> {
    let snapshot = operation.look()?;
    let node = snapshot.node(argument)?;
    let id = &node.id;

    if node.waits_for_person() {
        say(&format!("Finishing the clone to {id}."));
        operation.act(&format!("finish the clone to {id}"), id, "clone/done")?;
    } else if node.is_active {
        say(&format!("No clone to {id} is under way."));
    } else {
        return Err(operation.refusal(&format!("no clone to {id} waits for you; it is {}", node.condition())));
    }
    wait_until_it_serves(operation, id)
}

pub(super) fn cancel_clone(operation: &Operation<'_>, argument: &str) -> Result<(), Failure> {
    let snapshot = operation.look()?;
    let node = snapshot.node(argument)?;
    let id = &node.id;

    if let Some(clone) = &node.clone {
        operation.change(
            &format!("cancel the clone to {id}"),
            "DELETE",
            &format!("{}/clone", api_path(id)),
            "",
        )?;
        say(&format!("The clone is cancelled, and {} gets writes again.", clone.source));
    } else if node.is_active {
        return Err(operation.refusal(&format!("no clone to {id} is under way, and it is active")));
    } else {
        say(&format!("No clone to {id} is under way."));
    }

    say(&format!(
        "{id} stays inactive, and its data may be incomplete. `{}` shows the choices.",
        operation.shell.status()
    ));
    Ok(())
}

pub(super) fn forget(operation: &Operation<'_>, argument: &str) -> Result<(), Failure> {
    let all: Vec<AbsentNode> = operation.client.list("/absent-nodes")?;
    let id = resolve(argument, all.iter().map(|absent| (absent.node.as_str(), absent.name.as_deref())))
        .or_else(|_| operation.look()?.address(argument))?;
    let Some(absent) = all.iter().find(|absent| absent.node == id.as_str()) else {
        return Err(Failure::running(format!(
            "nothing was changed: {id} is not an absent node. It is active, or the proxy keeps nothing of it"
        )));
    };

    operation.confirm(&format!(
        "This removes what the proxy keeps of {id}: which writes it has, and its {} translation(s).\n\
         If it returns, it counts as a new node, and needs a clone.\n",
        absent.translations
    ))?;

    operation.change(&format!("forget {id}"), "DELETE", &format!("/absent-nodes/{id}"), "")?;
    say(&format!("{id} is forgotten."));
    Ok(())
}
