//! What `/status` says of a wrapped node whose service does not run.

use std::time::Duration;

use beside::admission::{Mystery, Obstacle, Verdict};
use beside::protocol::Service;
use common::node::NodeId;
use futures_util::future::join_all;
use replication::{Advice, Repair};

use crate::sequencer::nodes::Nodes;
use crate::sequencer::nodes::wrappers::Seen;
use crate::status_report::Part;
use crate::upstream::table::NodeEntry;

/// A node that takes longer is shown as it was last known.
const CHECK_TIMEOUT: Duration = Duration::from_secs(1);

/// A wrapper may have been restarted since its last check, and a script would then go on to restart the next one.
pub(super) async fn check_afresh(nodes: &Nodes) {
    let table = nodes.shared.table.load_full();
    let seems_to_serve = |entry: &&NodeEntry| entry.node_state.wrapper.has_permit() && entry.serves_reads();

    join_all(
        table.entries().iter().filter(seems_to_serve).map(|entry| entry.node_state.check(CHECK_TIMEOUT)),
    )
    .await;
}

/// `None` if the node's row is like that of a bare node.
pub(super) fn row(nodes: &Nodes, entry: &NodeEntry) -> Option<Part> {
    let id = &entry.node.id;
    let row = |state, summary: String| {
        let error =
            nodes.wrappers.last_error(id).map(|error| format!(". The last attempt has failed: {error}"));
        Part { up: Some(true), ..Part::new("node", id, false, state, summary + &error.unwrap_or_default()) }
    };

    if let Some(refill) = nodes.wrappers.refill_of(id) {
        let progress = nodes.wrappers.progress(id).map(|progress| format!(": {progress}"));
        return Some(row(
            "cloning",
            format!("It is refilled from {}{}", refill.source, progress.unwrap_or_default()),
        ));
    }

    let Seen { report, verdict } = nodes.wrappers.seen(id)?;
    let report = match report {
        Ok(report) => report,
        Err(_) if entry.node.maintenance || entry.node_state.is_usable() && entry.node.active => return None,
        Err(error) => {
            let summary = format!("Its wrapper does not respond, or has another secret: {error}");
            return Some(Part { up: Some(false), ..Part::new("node", id, false, "down", summary) });
        }
    };

    Some(match verdict {
        Verdict::Ask(mystery) => {
            row("out-of-sync", mystery.to_string()).advising(choices(nodes, entry, Some(mystery)))
        }
        Verdict::Wait(lack, obstacle @ (Obstacle::SourceIsComing | Obstacle::Maintenance)) => {
            row("waiting", format!("{lack}, and its refill waits: {obstacle}"))
        }
        Verdict::Wait(lack, obstacle) => {
            row("out-of-sync", format!("{lack}, and it is not refilled: {obstacle}"))
                .advising(choices(nodes, entry, None))
        }
        Verdict::Refill(lack, _) if nodes.pause.is_on() => {
            row("waiting", format!("{lack}, and its refill waits for `spawn-proxy resume`"))
        }
        Verdict::Refill(lack, _) => row("waiting", format!("{lack}, and it waits for its refill")),
        Verdict::Stop => row("waiting", "Its service is stopped for a refill".to_owned()),
        Verdict::Start(_) | Verdict::Confirm => row("waiting", "Its service is being started".to_owned()),
        Verdict::Leave if report.service == Service::Starting => {
            row("waiting", "Its service has been started, and does not listen yet".to_owned())
        }
        Verdict::Leave | Verdict::Vouch => return None,
    })
}

fn choices(nodes: &Nodes, entry: &NodeEntry, mystery: Option<Mystery>) -> Vec<Advice> {
    let node = entry.node.id.clone();
    if mystery == Some(Mystery::OfAnotherNode) {
        return vec![Advice::note(
            "Give the directory back to that node, or list that node at this address: by its name, or with --moved-node",
        )];
    }

    match source(nodes) {
        Some(source) => vec![Advice::choice(
            format!("To overwrite this node with {source}, and keep its files aside"),
            Repair::Replace { node, source, needs_deactivation: false },
        )],
        None => vec![Advice::choice(
            "If this node's data is right, make it that of all nodes",
            Repair::DeclareInSync { node, needs_activation: !entry.node.active },
        )],
    }
}

/// A node that serves clients, and has a wrapper if any has.
fn source(nodes: &Nodes) -> Option<NodeId> {
    let table = nodes.shared.table.load();
    let serving = table.entries().iter().filter(|entry| entry.serves_clients());
    let best = serving
        .min_by_key(|entry| (!entry.node_state.wrapper.has_permit(), entry.node_state.role.is_primary()));

    best.map(|entry| entry.node.id.clone())
}
