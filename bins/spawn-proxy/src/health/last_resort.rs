//! Decides whether a node that responds, but fails its health check, is used anyway ("failing open").
//!
//! Nodes have equal data, so one stored row can break the check on all of them. Taking them all out would turn one
//! broken page into an outage, and would hold back the write that repairs it. But a node that says that
//! it is not ready may accept a write and forget it, so a check that was chosen for that purpose is believed.

use std::time::Duration;

use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use http::StatusCode;

use crate::config::HealthConfig;
use crate::upstream::state::NodeState;
use crate::upstream::table::NodeTable;

/// The longest that a failing node stays in service while the others are checked.
const CONFIRMATION_TIMEOUT: Duration = Duration::from_secs(1);

/// Whether a node that has failed its check with this status may be used at all.
pub(super) fn is_allowed(config: &HealthConfig, status: StatusCode) -> bool {
    // With these, a web server in front of the service says that the service did not respond.
    let is_from_gateway = [StatusCode::BAD_GATEWAY, StatusCode::GATEWAY_TIMEOUT].contains(&status);
    let says_not_ready = config.is_configured() || status == StatusCode::SERVICE_UNAVAILABLE;

    !is_from_gateway && config.last_resort.unwrap_or(!says_not_ready)
}

/// Whether `failing` is to be used although it has just failed a check with a response. `applied_before` was its
/// position when that check began, and `passes_check` checks another node.
pub(super) async fn is_needed(
    table: &NodeTable,
    failing: &NodeState,
    applied_before: u64,
    passes_check: impl AsyncFn(&NodeState) -> bool,
) -> bool {
    let alternatives = healthy_alternatives(table, failing);
    if !failing.is_usable() {
        return alternatives.is_empty();
    }

    lacks_the_repair(failing, applied_before, &alternatives)
        || !any_still_passes(&alternatives, passes_check).await
}

/// The other nodes that passed their last check, and that clients could use instead.
fn healthy_alternatives<'a>(table: &'a NodeTable, failing: &NodeState) -> Vec<&'a NodeState> {
    let in_service = table.entries().iter().filter(|entry| entry.is_in_service());
    in_service
        .map(|entry| &*entry.node_state)
        .filter(|other| other.id != failing.id && other.is_healthy() && !other.role.is_out_of_sync())
        .collect()
}

/// Whether a last resort has yet to get writes that the others had when they recovered. One of those may be the
/// repair, and a node that is taken out would never get it. A node that refuses its writes is not waited for.
fn lacks_the_repair(failing: &NodeState, applied_before: u64, recovered: &[&NodeState]) -> bool {
    failing.is_last_resort()
        && failing.queue_error().is_none()
        && recovered.iter().all(|other| applied_before < other.recovered_before())
}

/// Checks the alternatives now, because their last checks may be older than the cause of the failure. Otherwise
/// nodes with the same fault would be taken out one after another.
async fn any_still_passes(
    alternatives: &[&NodeState],
    passes_check: impl AsyncFn(&NodeState) -> bool,
) -> bool {
    let checks: FuturesUnordered<_> = alternatives.iter().map(|other| passes_check(other)).collect();
    let any_passes = checks.any(std::future::ready);

    // A check that is only slow leaves the last result standing.
    tokio::time::timeout(CONFIRMATION_TIMEOUT, any_passes).await.unwrap_or(true)
}
