//! Health checks: the requests they send, and what marks a node unhealthy.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::SeqCst};

use bytes::Bytes;
use testkit::{Act, IncomingRequest, RecorderNode, Rule, eventually};

use crate::harness::{Flags, SOON};

#[tokio::test]
async fn checks_never_happen_inside_a_request() {
    let node = RecorderNode::start("n");
    let proxy =
        Flags::new().node(node.addr()).and(&["--check-sec", "3600", "--check-url", "/health"]).start().await;
    proxy.healthy(node.addr(), true).await;
    for _ in 0..20 {
        assert_eq!(proxy.get("/x").await.status, 200);
    }
    let checks = node.read_entries().iter().filter(|entry| entry.target == "/health").count();
    assert!(checks <= 1, "{checks} checks for 20 reads");
}

#[tokio::test]
async fn a_failing_check_takes_a_node_out_by_status_and_by_regexp() {
    let nodes = RecorderNode::start_many(2);
    nodes[0].rule(Rule::new(Act::Answer(200, Vec::new(), Bytes::from_static(b"state: ill"))).path("/health"));
    nodes[1]
        .rule(Rule::new(Act::Answer(200, Vec::new(), Bytes::from_static(b"state: fine"))).path("/health"));
    let proxy =
        Flags::new().nodes(&nodes).and(&["--check-url", "/health", "--check-regexp", "fi.e"]).start().await;
    proxy.healthy(nodes[0].addr(), false).await;
    for _ in 0..4 {
        assert_eq!(proxy.get("/thing").await.header("spawn-node"), Some(&*nodes[1].addr().to_string()));
    }
    nodes[1].heal();
    nodes[1].rule(Rule::new(Act::Answer(500, Vec::new(), Bytes::from_static(b"fine"))).path("/health"));
    proxy.healthy(nodes[1].addr(), false).await;
    assert_eq!(proxy.get("/x").await.status, 503);
}

#[tokio::test]
async fn a_slow_page_takes_no_node_out() {
    let node = RecorderNode::start("n");
    node.keep_headers();
    node.rule(Rule::new(Act::Hang).path("/report"));
    let flags = ["--timeout", "2s", "--check-sec", "3600", "--check-url", "/health"];
    let proxy = Flags::new().node(node.addr()).and(&flags).spawn().await;
    let checks = || node.read_entries().iter().filter(|entry| entry.target == "/health").count();
    eventually("the first check", SOON, async || (checks() == 1).then_some(())).await;
    for _ in 0..3 {
        assert_eq!(proxy.get("/report").await.status, 504);
        assert_eq!(proxy.get("/fast").await.status, 200);
    }
    // Each timeout triggers an early health check.
    eventually("another check", SOON, async || (checks() > 1).then_some(())).await;
    assert_eq!(proxy.get("/fast").await.status, 200);
    assert!(!proxy.process.log().iter().any(|line| line.contains("taking it out")));
    // A node that hangs on every path fails that check.
    node.rule(Rule::new(Act::Hang));
    assert_eq!(proxy.get("/fast").await.status, 504);
    proxy.healthy(node.addr(), false).await;
}

#[tokio::test]
async fn a_check_asks_for_the_host_that_is_named() {
    for (flags, target, host) in [
        (&["--check-url", "http://shop.example/health?deep=1"][..], "/health?deep=1", Some("shop.example")),
        (&["--check-url", "HTTPS://shop.example:81"], "/", Some("shop.example:81")),
        (&["--check-url", "/a", "--check-host", "shop.example"], "/a", Some("shop.example")),
        (&["--check-url", "http://other/b", "--check-host", "[::1]:80"], "/b", Some("[::1]:80")),
        (&["--check-url", "/c"], "/c", None),
    ] {
        // One node per proxy: a killed proxy's last check may be recorded late.
        let node = RecorderNode::start("n");
        node.keep_headers();
        let own = node.addr().to_string();
        let host = host.unwrap_or(own.as_str());
        let _proxy = Flags::new().node(node.addr()).and(flags).start().await;
        let check = eventually("a check", SOON, async || node.read_entries().first().cloned()).await;
        assert_eq!((&*check.target, check.header("host")), (target, Some(host)), "{flags:?}");
    }
}

const THREE_FAILURES: [&str; 6] = ["--check-url", "/health", "--check-sec", "1", "--check-failures", "3"];

/// Makes the next checks of the node fail. Returns how many of them have come so far.
fn fail_checks(node: &RecorderNode, count: usize) -> impl Fn() -> usize + use<> {
    let seen = Arc::new(AtomicUsize::new(0));
    let counter = seen.clone();
    let is_check_to_fail = move |request: &IncomingRequest<'_>| {
        request.uri.path() == "/health" && counter.fetch_add(1, SeqCst) < count
    };

    node.rule(Rule::new(Act::Status(503)).when(is_check_to_fail));
    move || seen.load(SeqCst)
}

#[tokio::test]
async fn only_enough_failed_checks_in_a_row_take_a_node_out() {
    for mode in ["broadcast", "primary"] {
        let node = RecorderNode::start("n");
        let proxy = Flags::new().node(node.addr()).and(&THREE_FAILURES).and(&["--mode", mode]).start().await;
        assert_eq!(proxy.put("/page", "v").await.status, 200);

        // Four failures, but a check passes after each two.
        for _ in 0..2 {
            let checks = fail_checks(&node, 2);
            eventually("a check to pass", SOON, async || {
                assert_eq!(proxy.get("/page").await.status, 200, "{mode}");
                assert_eq!(proxy.put("/page", "v").await.status, 200, "{mode}");
                (checks() > 2).then_some(())
            })
            .await;
        }

        let checks = fail_checks(&node, usize::MAX);
        proxy.healthy(node.addr(), false).await;
        assert!(checks() >= 3, "taken out after {} checks", checks());
        assert_eq!(proxy.get("/page").await.status, 503);
    }
}

#[tokio::test]
async fn a_node_that_has_never_passed_is_taken_out_by_its_first_check() {
    let node = RecorderNode::start("n");
    let _checks = fail_checks(&node, usize::MAX);
    let flags = ["--check-url", "/health", "--check-failures", "1000"];

    let proxy = Flags::new().node(node.addr()).and(&flags).start().await;
    proxy.healthy(node.addr(), false).await;
}

#[tokio::test]
async fn a_queued_write_waits_until_a_failing_node_passes_again() {
    let node = RecorderNode::start("n");
    let flags = ["--check-url", "/health", "--check-sec", "1", "--check-failures", "1000", "--ack", "queued"];
    let proxy = Flags::new().node(node.addr()).and(&flags).start().await;
    let checks = fail_checks(&node, usize::MAX);
    eventually("a check to have failed", SOON, async || (checks() > 1).then_some(())).await;

    assert_eq!(proxy.put("/a", "v").await.status, 202);
    let before = checks();
    eventually("two more checks", SOON, async || (checks() > before + 1).then_some(())).await;
    assert_eq!(node.count(), 0);

    node.heal();
    proxy.caught_up().await;
    assert_eq!(node.applied(), 1);
}

#[tokio::test]
async fn a_node_that_loses_its_data_behind_one_failed_check_is_found_out() {
    let nodes = RecorderNode::start_many(3);
    let proxy = Flags::new().nodes(&nodes).and(&THREE_FAILURES).spawn().await;
    assert_eq!(proxy.put("/page", "v").await.status, 200);
    proxy.caught_up().await;

    nodes[1].rule(Rule::new(Act::Status(404)).reads().path("/page"));
    let _checks = fail_checks(&nodes[1], 1);

    eventually("the node to be out of sync", SOON, async || {
        proxy.process.log().iter().any(|line| line.contains("out of sync")).then_some(())
    })
    .await;
}
