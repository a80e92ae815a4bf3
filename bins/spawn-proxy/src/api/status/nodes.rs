//! The rows of the nodes in `/status`.

use common::node::{Node, NodeId, NodeName};
use replication::{Advice, NodeReport, Repair, Status};

use super::checks::Counts;
use super::clones::{self, Explanation};
use super::wrapped;
use crate::api::nodes_json::QueueView;
use crate::api::queues::in_order;
use crate::sequencer::driver::Driver;
use crate::sequencer::nodes::{Nodes, twins};
use crate::state::Shared;
use crate::status_report::Part;
use crate::upstream::table::NodeEntry;

/// A node that is further behind would keep clients waiting after a failover.
const MAX_LAG_SECONDS: f64 = 5.0;

pub(super) async fn rows(shared: &Shared, queues: &[QueueView], managed: Option<&Nodes>) -> Vec<Part> {
    let table = shared.table.load_full();
    let twins = twins::listed(shared);

    let mut rows = Vec::new();
    for entry in in_order(shared, &table) {
        let queue = queues.iter().find(|queue| queue.node() == entry.node.id.as_str());
        let clone = managed.and_then(|nodes| clones::explain(nodes, &entry.node));

        let special = duplicate_row(shared, entry, &twins).or_else(|| wrapped::row(managed?, entry));
        let row = match (special, queue) {
            (Some(special), _) => special,
            (None, Some(queue)) => active_row(managed, entry, queue, clone).await,
            (None, None) => inactive_row(entry, clone.unwrap_or_default()),
        };
        rows.push(Part { node_name: entry.node.name.as_ref().map(NodeName::to_string), ..row });
    }

    rows.extend(table.unlisted().map(|node| missing_row(managed, node)));
    rows
}

fn missing_row(managed: Option<&Nodes>, node: &Node) -> Part {
    let maintenance = if node.maintenance { ", and is in maintenance" } else { "" };
    let outlook = match managed.map(|nodes| nodes.sequencer.log.would_catch_up(&node.id)) {
        Some(true) => ". It catches up if it returns now",
        Some(false) | None => "",
    };
    let summary = format!("It has left the configured list{maintenance}{outlook}");

    let forget = Advice::choice("If it will not return", Repair::Forget(node.id.clone()));
    let row = Part::new("node", &node.id, false, "missing", summary).advising(vec![forget]);
    Part { node_name: node.name.as_ref().map(NodeName::to_string), ..row }
}

pub(super) fn count(shared: &Shared, managed: Option<&Nodes>, rows: &[Part]) -> Counts {
    let table = shared.table.load();
    let is_good = |entry: &&NodeEntry| rows.iter().any(|row| row.ok && row.name == entry.node.id.as_str());
    let good: Vec<&NodeEntry> = table.entries().iter().filter(is_good).collect();

    // Bodies that differ do not count, or a rolling upgrade that waits for this status could never go on.
    let may_have_lost_data =
        |entry: &NodeEntry| report(managed, &entry.node.id).is_some_and(|report| report.may_have_lost_data);

    Counts {
        good: good.len(),
        checked: good.iter().filter(|entry| !may_have_lost_data(entry)).count(),
        all: rows.len(),
        counted: table.entries().iter().filter(|entry| entry.node.active && !entry.node.maintenance).count(),
    }
}

fn report(managed: Option<&Nodes>, id: &NodeId) -> Option<NodeReport> {
    managed?.sequencer.driver.inspect(|group| group.report(id))
}

/// The row of a node that is the server of an earlier one, and cannot be a virtual host.
fn duplicate_row(shared: &Shared, entry: &NodeEntry, twins: &[(NodeId, NodeId)]) -> Option<Part> {
    let (id, twin) = twins.iter().find(|(id, _)| *id == entry.node.id)?;
    if twins::is_sent_its_name(shared, &entry.node) {
        return None;
    }

    let summary = format!("It is the same server as {twin}, which gets every write twice");
    let advice = Advice::note("Remove one of the two, and clone another node to the other");
    Some(Part::new("node", id, false, "duplicate", summary).advising(vec![advice]))
}

fn inactive_row(entry: &NodeEntry, explanation: Explanation) -> Part {
    Part::new("node", &entry.node.id, false, "inactive", explanation.summary).advising(explanation.advice)
}

/// The row of a node with a queue, which the target of a clone has too.
async fn active_row(
    managed: Option<&Nodes>,
    entry: &NodeEntry,
    queue: &QueueView,
    clone: Option<Explanation>,
) -> Part {
    let id = &entry.node.id;

    let row = if let Some(clone) = clone.filter(|_| queue.state == "cloning") {
        let error = queue.last_error.as_ref().map(|error| format!(". Its last error: {error}"));
        let summary = clone.summary + &error.unwrap_or_default();
        Part::new("node", id, false, "cloning", summary).advising(clone.advice)
    } else {
        let row = row_by_state(entry, queue, queue.sync.as_ref().map(|sync| sync.message.clone()));
        match managed {
            Some(nodes) => with_advice(row, &nodes.sequencer.driver, id, queue).await,
            None => row,
        }
    };

    Part { up: entry.node.active.then(|| entry.node_state.is_usable()), ..row }
}

fn row_by_state(entry: &NodeEntry, queue: &QueueView, message: Option<String>) -> Part {
    let row = |ok, state, summary: Option<String>| {
        Part::new("node", &entry.node.id, ok, state, summary.unwrap_or_default())
    };
    let backlog =
        format!("{} write(s) are pending, the oldest for {:.0} s", queue.pending, queue.oldest_seconds);
    let is_in_doubt = queue.sync.as_ref().is_some_and(|sync| sync.state == Status::InDoubt);

    match queue.state {
        "flowing" | "waiting" if let Some(error) = entry.node_state.tolerated_failure() => {
            let summary =
                format!("its health check fails ({error}); it is used because no other node passes");
            row(false, "unhealthy", Some(summary))
        }
        "flowing" | "waiting" if !entry.node_state.is_healthy() => {
            row(false, "down", queue.last_error.clone())
        }
        "flowing" if is_in_doubt => row(false, "in-doubt", message),
        "flowing" if entry.draining => row(false, "draining", Some(backlog)),
        "flowing" if !entry.serves_clients() => row(false, "probation", message),
        "flowing" if queue.oldest_seconds >= MAX_LAG_SECONDS => row(false, "behind", Some(backlog)),
        "flowing" if entry.node_state.role.is_primary() => row(true, "primary", message),
        "flowing" => row(true, "serving", message),
        state => row(false, state, message.or_else(|| queue.last_error.clone()).or(Some(backlog))),
    }
}

/// The state machine's advice, corrected by what only the log knows: which dead letters are being retried, and which a
/// later write has overtaken.
async fn with_advice(row: Part, driver: &Driver, id: &NodeId, queue: &QueueView) -> Part {
    let is_out_of_sync = queue.sync.as_ref().is_some_and(|sync| sync.state == Status::OutOfSync);
    if !is_out_of_sync {
        let is_parked = queue.state == "parked";
        let advice =
            if is_parked { driver.inspect(|group| group.advice_for_parked(id)) } else { driver.advice(id) };
        return row.advising(advice);
    }

    let mut advice = driver.advice(id);
    let not_retried = driver.log.dead_letters(Some(id)).await.unwrap_or_default();

    let retry = advice.iter_mut().find(|advice| matches!(advice.repair, Some(Repair::RetryDeadLetters(_))));
    if let Some(retry) = retry.filter(|_| not_retried.iter().any(|letter| letter.overtaken.is_some())) {
        *retry = Advice::note(
            "It has got later writes since, so a retry of its dead letters would change their order",
        );
    }

    let resending = not_retried.is_empty() && driver.inspect(|group| group.is_resending_to(id));
    if resending {
        advice.insert(
            0,
            Advice::note("It is being sent writes again, and returns to service if it agrees on them"),
        );
    }
    Part { resending, ..row.advising(advice) }
}
