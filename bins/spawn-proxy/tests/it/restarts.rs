//! Restarts of nodes and of their workers cause no outage, however long the interval of the health checks is.

use std::time::{Duration, Instant};

use testkit::{Act, RecorderNode, Rule, Store, eventually};

use crate::harness::{Flags, Proxy, SOON};
use crate::shared_log;

const RARE_CHECKS: [&str; 2] = ["--check-sec", "3600"];

/// Restarts the nodes one by one, twice over, without a pause between one's return and the next one's stop.
async fn serves_through_a_rolling_restart(proxy: &Proxy, nodes: &mut [RecorderNode]) {
    // A node that returns alone must show something that it had before it left, and `/page` is written again meanwhile.
    assert_eq!(proxy.put("/old", "v").await.status, 200);
    proxy.caught_up().await;

    for at in (0..nodes.len()).cycle().take(nodes.len() * 2) {
        nodes[at].stop();
        assert_eq!(proxy.get("/page").await.status, 200, "a read while node {at} is down");
        assert_eq!(proxy.put("/page", "v").await.status, 200, "a write while node {at} is down");
        nodes[at].restart();
    }
    proxy.caught_up().await;
}

#[tokio::test]
async fn a_quick_rolling_restart_fails_no_request() {
    for mode in ["broadcast", "primary"] {
        let mut nodes = RecorderNode::start_many(2);
        let proxy = Flags::new().nodes(&nodes).and(&RARE_CHECKS).and(&["--mode", mode]).start().await;
        serves_through_a_rolling_restart(&proxy, &mut nodes).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_quick_rolling_restart_fails_no_request_at_a_follower() {
    let redis = Store::Redis.share().await;
    let mut nodes = RecorderNode::start_many(3);
    let flags = shared_log::flags(&redis).nodes(&nodes).and(&RARE_CHECKS);
    let _leader = flags.clone().start().await;
    let follower = flags.start().await;
    serves_through_a_rolling_restart(&follower, &mut nodes).await;
}

#[tokio::test]
async fn the_first_request_after_the_return_of_the_only_node_is_served() {
    let mut node = RecorderNode::stopped("n");
    let proxy = Flags::new().node(node.addr()).and(&RARE_CHECKS).and(&["--mode", "primary"]).start().await;
    proxy.healthy(node.addr(), false).await;
    assert_eq!(proxy.put("/page", "v").await.status, 503);
    node.restart();
    assert_eq!(proxy.put("/page", "v").await.status, 200);

    node.stop();
    assert_eq!(proxy.get("/page").await.status, 503);
    node.restart();
    assert_eq!(proxy.get("/page").await.status, 200);
}

#[tokio::test]
async fn a_node_that_missed_one_check_returns_without_any_request() {
    let nodes = RecorderNode::start_many(2);
    nodes[1].rule(Rule::new(Act::CloseBefore));
    let proxy = Flags::new().nodes(&nodes).and(&RARE_CHECKS).start().await;
    proxy.healthy(nodes[1].addr(), false).await;

    nodes[1].heal();
    proxy.healthy(nodes[1].addr(), true).await;
}

/// Makes the node drop the connections of writes for a second, from the first one on.
fn drop_writes_for_a_second(node: &RecorderNode) {
    let mut first_write = None;
    let is_restarting = move |_: &testkit::IncomingRequest<'_>| {
        first_write.get_or_insert_with(Instant::now).elapsed() < Duration::from_secs(1)
    };
    node.rule(Rule::new(Act::CloseBefore).writes().when(is_restarting));
}

async fn write_outlasts_dropped_connections(mode: &str, nodes: &[RecorderNode]) {
    let restarting = nodes.last().unwrap();
    let proxy = Flags::new().nodes(nodes).and(&["--mode", mode]).start().await;
    drop_writes_for_a_second(restarting);

    assert_eq!(proxy.put("/note", "v").await.status, 200);
    eventually("the write to arrive", SOON, async || (restarting.applied() == 1).then_some(())).await;
    assert!(proxy.results("/dead-letters").await.is_empty());
}

#[tokio::test]
async fn passed_checks_do_not_use_up_the_attempts_at_a_node_that_drops_writes() {
    write_outlasts_dropped_connections("primary", &RecorderNode::start_many(3)).await;
}

#[tokio::test]
async fn the_two_attempts_of_a_write_that_no_node_has_outlast_a_second_of_drops() {
    write_outlasts_dropped_connections("broadcast", &RecorderNode::start_many(1)).await;
}
