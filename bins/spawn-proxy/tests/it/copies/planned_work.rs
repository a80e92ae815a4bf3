//! `wait`, `switchover`, maintenance and `status --nodes-only`, by the names of nodes.

use testkit::eventually;

use super::operator::{Site, shell};
use super::{primary_mode, three};
use crate::harness::SOON;

/// The copies have the names `a`, `b` and `c`.
async fn named_site() -> Site {
    let copies = three(false);
    let site = Site::without_clone_command(primary_mode(&copies), copies).await;

    for (copy, name) in site.copies.iter().zip(["a", "b", "c"]) {
        assert_eq!(site.proxy.change(copy.addr, &format!(r#"{{"name":"{name}"}}"#)).await, 202);
    }
    site.proxy.put("/items/a", "1").await;
    site.run("wait").await.assert_succeeded();
    site
}

#[tokio::test]
async fn a_node_in_maintenance_gets_nothing_and_has_caught_up_when_that_ends() {
    let site = named_site().await;

    site.run("node maintenance a").await.assert_succeeded();
    assert_eq!(site.proxy.post("/counter", "").await.status, 200);
    site.run("wait b c").await.assert_succeeded();
    assert_eq!(site.counters(), [0, 1, 1]);

    site.run("node end-maintenance a").await.assert_succeeded();
    assert_eq!(site.counters(), [1; 3]);
    assert_eq!(site.states().await[0], "serving");
}

#[tokio::test]
async fn maintenance_of_the_last_serving_node_needs_a_yes() {
    let site = named_site().await;
    site.run("node maintenance a").await.assert_succeeded();
    site.run("node maintenance b").await.assert_succeeded();

    site.run("node maintenance c").await.assert_failed(1, "add --yes");
    assert_eq!(site.proxy.get("/counter").await.status, 200);

    site.run("node maintenance c --yes").await.assert_succeeded();
    assert_eq!(site.proxy.get("/counter").await.status, 503);
}

#[tokio::test]
async fn a_switchover_goes_only_to_a_node_that_serves() {
    let site = named_site().await;

    site.run("switchover c").await.assert_succeeded();
    assert_eq!(site.states().await, ["serving", "serving", "primary"]);

    site.run("node maintenance a").await.assert_succeeded();
    site.run("switchover a").await.assert_failed(1, "nothing was changed");
    site.run("switchover nobody").await.assert_failed(2, "no node has the name nobody");
    site.run("switchover").await.assert_succeeded();
    assert_eq!(site.states().await[1..], ["primary", "serving"]);

    site.run("node maintenance c").await.assert_succeeded();
    site.run("switchover").await.assert_failed(1, "no other node serves");
}

#[tokio::test]
async fn wait_returns_only_when_the_nodes_serve() {
    let site = named_site().await;
    site.run("node maintenance c").await.assert_succeeded();

    site.run("wait --wait 300ms").await.assert_failed(1, "gave up waiting");
    site.run("wait a d --wait 300ms").await.assert_failed(1, "gave up waiting");

    let waiting = shell(&site.line("wait"));
    let shows_progress = async || waiting.stdout().concat().contains("pending write(s)").then_some(());
    eventually("the wait to begin", SOON, shows_progress).await;
    site.run("node end-maintenance c").await.assert_succeeded();
    site.finish(waiting).await.assert_succeeded();
}

#[tokio::test]
async fn status_of_a_single_proxy_can_judge_the_nodes_alone() {
    let site = named_site().await;
    assert_eq!(site.run("status").await.code, 1);
    site.run("status --nodes-only").await.assert_succeeded();

    site.run("node maintenance b").await.assert_succeeded();
    let failed = site.run("status --nodes-only").await;
    assert!(failed.code == 1 && failed.stdout.ends_with("[nodes_in_service]"), "{failed:?}");
    assert_eq!(site.run("status --nodes-only --json").await.code, 1);
}
