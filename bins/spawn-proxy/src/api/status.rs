//! `/status`: a row for each node, each proxy and Redis, and whether any one machine can be lost now.

mod checks;
mod clones;
mod nodes;
mod proxies;
mod wrapped;

use common::node::NodeId;
use http::StatusCode;
use replication::{Advice, Repair};
use serde_json::json;

use self::checks::Facts;
use super::envelope::{Content, Reply};
use super::nodes_json::QueueView;
use super::queues::{last_known_queues, queues};
use crate::leader_client::LeaderClient;
use crate::sequencer::nodes::Nodes;
use crate::state::Shared;
use crate::status_report::{Part, Report};

/// `peers` is set if the log is in Redis. The leader then answers for all proxies.
pub(super) async fn of_sequencer(nodes: &Nodes, peers: Option<&LeaderClient>) -> Reply {
    wrapped::check_afresh(nodes).await;
    report(&nodes.shared, &queues(&nodes.sequencer), Some(nodes), peers).await
}

/// For a proxy that knows of no leader.
pub(super) async fn without_leader(shared: &Shared, peers: &LeaderClient) -> Reply {
    let queues = last_known_queues(shared, &peers.view.load());
    report(shared, &queues, None, Some(peers)).await
}

/// Only a sequencer has `managed`, and so only it knows of clones and findings.
async fn report(
    shared: &Shared,
    queues: &[QueueView],
    managed: Option<&Nodes>,
    peers: Option<&LeaderClient>,
) -> Reply {
    let node_rows = nodes::rows(shared, queues, managed).await;
    let counts = nodes::count(shared, managed, &node_rows);
    let missing_leader = peers.filter(|_| managed.is_none()).map(proxies::why_no_leader);
    let proxy_rows = proxies::rows(shared, peers, missing_leader.as_deref());
    let redis = proxies::redis(peers).await;

    let checks = checks::run(&Facts {
        nodes: &node_rows,
        counts,
        ack: shared.config.load().writes.ack,
        waiting_clone: managed.and_then(clones::waiting_for_person),
        is_paused: managed.is_some_and(|nodes| nodes.pause.is_on()),
        is_log_shared: peers.is_some(),
        missing_leader,
        proxies: &proxy_rows,
        redis_obstacle: redis.obstacle,
    });

    let tables = managed.map(kept_tables).unwrap_or_default();
    let parts = [node_rows, proxy_rows, redis.rows, tables].concat();
    Reply::new(StatusCode::OK, Content::Wrapped(json!(Report::new(parts, checks))))
}

/// The tables of absent nodes. They are no obstacle, but stay until an operator removes them. A missing node has a row
/// of its own.
fn kept_tables(nodes: &Nodes) -> Vec<Part> {
    let log = &nodes.sequencer.log;
    let table = nodes.shared.table.load();
    let row = |node: &NodeId| {
        let forget = Advice::choice("If it will not return", Repair::Forget(node.clone()));
        Part::new("table", node, true, "kept", "The translations of an absent node".to_owned())
            .advising(vec![forget])
    };

    let absent = log.absent_nodes();
    absent.iter().filter(|node| log.has_pairs(node) && !table.is_missing(node)).map(row).collect()
}
