//! Nodes that respond but fail their health check are used while no node passes it, unless they say that
//! they are not ready.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::SeqCst};
use std::time::Duration;

use testkit::IncomingRequest;
use testkit::{Act, RecorderNode, Rule, Store, TempDir, eventually};

use crate::harness::{Flags, Proxy, SOON};
use crate::shared_log;

const LAST_RESORT: &str = "health-check.last-resort = true";

/// Makes `/` fail from now until the node is sent a write to `/repair`.
fn break_start_page(node: &RecorderNode) {
    let is_broken = Arc::new(AtomicBool::new(true));
    let is_still_broken = is_broken.clone();
    let repair = move |_: &IncomingRequest<'_>| {
        is_broken.store(false, SeqCst);
        false
    };
    let fails =
        move |request: &IncomingRequest<'_>| request.uri.path() == "/" && is_still_broken.load(SeqCst);

    node.rule(Rule::new(Act::Hang).writes().path("/repair").when(repair));
    node.rule(Rule::new(Act::Status(500)).reads().when(fails));
}

async fn all_become(is_healthy: bool, proxy: &Proxy, nodes: &[RecorderNode]) {
    for node in nodes {
        proxy.healthy(node.addr(), is_healthy).await;
    }
}

async fn serves_and_is_repaired(proxy: &Proxy, nodes: &[RecorderNode]) {
    nodes.iter().for_each(break_start_page);
    all_become(false, proxy, nodes).await;
    assert_eq!(proxy.get("/post").await.status, 200);
    eventually("the API to show the failing checks", SOON, async || {
        let listed = proxy.results("/nodes").await;
        listed
            .iter()
            .all(|node| node["check_error"] == "responded with 500 Internal Server Error")
            .then_some(())
    })
    .await;
    assert_eq!(proxy.api("/status").await["data"]["parts"][0]["state"], "unhealthy");

    assert_eq!(proxy.put("/repair", "v").await.status, 200);
    all_become(true, proxy, nodes).await;
    assert_eq!(proxy.get("/").await.status, 200);
}

#[tokio::test]
async fn nodes_that_all_fail_their_check_serve_reads_and_get_the_repair() {
    for mode in ["broadcast", "primary"] {
        let nodes = RecorderNode::start_many(3);
        let proxy = Flags::new().nodes(&nodes).and(&["--mode", mode]).spawn().await;
        serves_and_is_repaired(&proxy, &nodes).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_follower_uses_them_too() {
    let redis = Store::Redis.share().await;
    let nodes = RecorderNode::start_many(3);
    let _leader = shared_log::flags(&redis).nodes(&nodes).start().await;
    let follower = shared_log::flags(&redis).nodes(&nodes).start().await;
    serves_and_is_repaired(&follower, &nodes).await;
}

#[tokio::test]
async fn the_first_node_to_fail_is_not_taken_out_for_older_checks_of_the_others() {
    let nodes = RecorderNode::start_many(3);
    let proxy = Flags::new().nodes(&nodes).and(&["--check-sec", "3600"]).spawn().await;
    let are_checked = async || nodes.iter().all(|node| node.reads() > 0).then_some(());
    eventually("the first checks", SOON, are_checked).await;

    // A read that breaks off has this node checked alone.
    nodes[0].rule(Rule::new(Act::CloseBefore).path("/crash"));
    nodes.iter().for_each(break_start_page);
    assert_eq!(proxy.get("/crash").await.status, 200);

    all_become(false, &proxy, &nodes).await;
    assert!(!proxy.process.log().iter().any(|line| line.contains("no more traffic")));
}

#[tokio::test]
async fn a_node_that_lags_still_gets_the_repair_after_the_others_have_recovered() {
    let nodes = RecorderNode::start_many(2);
    nodes.iter().for_each(break_start_page);
    nodes[1].rule(Rule::new(Act::Delay(Duration::from_secs(3))).writes().path("/slow"));
    let proxy = Flags::new().nodes(&nodes).start().await;
    all_become(false, &proxy, &nodes).await;

    assert_eq!(proxy.put("/slow", "v").await.status, 200);
    assert_eq!(proxy.put("/repair", "v").await.status, 200);
    all_become(true, &proxy, &nodes).await;
}

#[tokio::test]
async fn a_last_resort_is_taken_out_when_another_node_recovers() {
    let nodes = RecorderNode::start_many(2);
    nodes.iter().for_each(break_start_page);
    let proxy = Flags::new().nodes(&nodes).start().await;
    all_become(false, &proxy, &nodes).await;

    nodes[1].heal();
    eventually("only the healthy node to serve", SOON, async || {
        (proxy.api("/status").await["data"]["parts"][0]["state"] == "down").then_some(())
    })
    .await;
    assert_eq!(proxy.get("/").await.status, 200);
}

#[tokio::test]
async fn a_service_that_is_starting_loses_no_acknowledged_write() {
    let dir = TempDir::new();
    for (mode, status) in [("broadcast", 503), ("broadcast", 500), ("primary", 500), ("primary", 404)] {
        let nodes = RecorderNode::start_many(2);
        nodes.iter().for_each(|node| node.rule(Rule::new(Act::Status(status))));
        let flags = ["--mode", mode, "--ack", "queued", "--max-attempts", "1", "--check-url", "/health"];
        let proxy = Flags::new().nodes(&nodes).and(&flags).settings(&dir, LAST_RESORT).start().await;
        all_become(false, &proxy, &nodes).await;

        assert_eq!(proxy.put("/a", "v").await.status, 202);
        assert_eq!(proxy.put("/b", "v").await.status, 202);
        tokio::time::sleep(Duration::from_millis(500)).await;
        nodes.iter().for_each(RecorderNode::heal);

        proxy.caught_up().await;
        assert_eq!([nodes[0].applied(), nodes[1].applied()], [2, 2], "{mode} mode, {status}");
    }
}

#[tokio::test]
async fn a_write_in_broadcast_mode_waits_for_nodes_that_answer_503_to_everything() {
    let nodes = RecorderNode::start_many(2);
    nodes.iter().for_each(|node| node.rule(Rule::new(Act::Status(503))));
    let dir = TempDir::new();
    let flags =
        Flags::new().nodes(&nodes).and(&["--mode", "broadcast", "--timeout", "1s", "--max-attempts", "1"]);
    let proxy = flags.settings(&dir, LAST_RESORT).start().await;
    all_become(false, &proxy, &nodes).await;

    let (first, second) = tokio::join!(proxy.put("/a", "v"), proxy.put("/b", "v"));
    assert_eq!([first.status, second.status], [202, 202]);
    nodes.iter().for_each(RecorderNode::heal);

    proxy.caught_up().await;
    assert_eq!([nodes[0].applied(), nodes[1].applied()], [2, 2]);
}

#[tokio::test]
async fn a_gateway_without_its_service_is_not_used() {
    let node = RecorderNode::start("n");
    node.rule(Rule::new(Act::Status(502)));
    let proxy = Flags::new().node(node.addr()).and(&["--mode", "primary"]).start().await;
    proxy.healthy(node.addr(), false).await;

    assert_eq!(proxy.put("/a", "v").await.status, 503);
    assert_eq!(node.count(), 0);
}

#[tokio::test]
async fn nodes_that_say_that_they_are_not_ready_get_no_request_until_they_are() {
    let checks = [
        ("health-check.url = '/ready'", 500),
        ("health-check.regexp = 'ready'", 500),
        ("health-check.last-resort = false", 500),
        ("", 503),
    ];
    for (settings, status) in checks {
        let nodes = RecorderNode::start_many(2);
        let is_check = |request: &IncomingRequest<'_>| request.uri.path() != "/a";
        nodes.iter().for_each(|node| node.rule(Rule::new(Act::Status(status)).when(is_check)));
        let dir = TempDir::new();
        let proxy =
            Flags::new().nodes(&nodes).and(&["--timeout", "1s"]).settings(&dir, settings).start().await;
        all_become(false, &proxy, &nodes).await;

        assert_eq!(proxy.get("/a").await.status, 503, "{settings}");
        assert_eq!(proxy.put("/a", "v").await.status, 503, "{settings}");
        assert_eq!([nodes[0].count(), nodes[1].count()], [0, 0], "{settings}");
    }
}

#[tokio::test]
async fn after_a_start_a_pending_write_waits_for_the_first_result_of_a_configured_check() {
    let node = RecorderNode::start("n");
    node.rule(Rule::new(Act::Status(503)).path("/ready"));
    let mut proxy =
        Flags::new().node(node.addr()).and(&["--check-url", "/ready", "--ack", "queued"]).spawn().await;
    assert_eq!(proxy.put("/a", "v").await.status, 202);

    proxy.restart().await;
    assert_eq!(proxy.get("/a").await.status, 503);
    assert_eq!(node.count(), 0);

    node.heal();
    proxy.caught_up().await;
    assert_eq!(node.applied(), 1);
}

#[tokio::test]
async fn the_setting_has_nodes_used_that_fail_a_configured_check() {
    let nodes = RecorderNode::start_many(2);
    let dir = TempDir::new();
    let proxy =
        Flags::new().nodes(&nodes).and(&["--check-url", "/"]).settings(&dir, LAST_RESORT).start().await;
    serves_and_is_repaired(&proxy, &nodes).await;
}
