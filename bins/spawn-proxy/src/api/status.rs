//! `/status`: a row for each node, each proxy and Redis, and whether any one machine can be lost now.

mod checks;
mod clones;
mod nodes;
mod proxies;

use common::node::NodeId;
use http::StatusCode;
use replication::{Advice, Repair};
use serde_json::json;

use self::checks::Facts;
use super::envelope::{Content, Reply};
use crate::leader_client::LeaderClient;
use crate::nodes::Nodes;
use crate::state::Shared;
use crate::status_report::{Part, Report};
use crate::upstream::dictionary;

/// Only the leader has `managed`, and so only it knows of clones.
pub(super) async fn of<L>(
    shared: &Shared<L>,
    managed: Option<&Nodes>,
    peers: Option<&LeaderClient>,
) -> Reply {
    let node_rows = nodes::rows(shared, managed).await;
    let counts = nodes::count(shared, &node_rows);
    let missing_leader = peers.and_then(|peers| proxies::why_no_leader(shared, peers));
    let proxy_rows = proxies::rows(shared, peers, missing_leader.as_deref());
    let redis = proxies::redis(peers).await;

    let checks = checks::run(&Facts {
        nodes: &node_rows,
        counts,
        ack: shared.config.load().writes.ack,
        waiting_clone: managed.and_then(clones::waiting_for_person),
        is_log_shared: peers.is_some(),
        missing_leader,
        proxies: &proxy_rows,
        redis_obstacle: redis.obstacle,
    });

    let parts = [node_rows, proxy_rows, redis.rows, kept_tables(shared)].concat();
    Reply::new(StatusCode::OK, Content::Wrapped(json!(Report::new(parts, checks))))
}

/// The tables of absent nodes. They are no obstacle, but stay until an operator removes them.
fn kept_tables<L>(shared: &Shared<L>) -> Vec<Part> {
    let Some(driver) = shared.local_driver() else { return Vec::new() };
    let row = |node: &NodeId| {
        let forget = Advice::choice("If it will not return", Repair::Forget(node.clone()));
        Part::new("table", node, true, "kept", "The translations of an absent node".to_owned())
            .advising(vec![forget])
    };

    let absent = driver.log.absent_nodes();
    absent.iter().filter(|node| dictionary::has_table(&driver.log, node)).map(row).collect()
}
