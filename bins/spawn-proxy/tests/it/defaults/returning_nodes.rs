//! A node that was away, or has restarted unseen, shows no client what it has lost.

use testkit::http::ask;

use super::{start, start_with_short_timeout};
use crate::copies::service::{Data, Service};
use crate::copies::three;
use crate::harness::ProxyProcess;

/// Three nodes that all have the item at the returned path.
async fn with_an_item() -> ([Service; 3], ProxyProcess, String) {
    let copies = three(false);
    let proxy = start_with_short_timeout(&copies).await;
    let item = proxy.create("pen").await;
    proxy.all_serve().await;

    (copies, proxy, item)
}

#[tokio::test]
async fn a_node_that_returns_alone_with_its_data_serves() {
    for returning in 0..3 {
        let (copies, proxy, item) = with_an_item().await;
        proxy.lose(&copies).await;

        proxy.bring_back(&copies[returning], copies[returning].data()).await;
        assert_eq!(proxy.read_when_served(&item).await, "pen");
        assert_eq!(proxy.create("ink").await, "/items/2");
    }
}

#[tokio::test]
async fn empty_nodes_that_return_first_serve_nobody() {
    for empty in [1, 2] {
        let (copies, proxy, item) = with_an_item().await;
        proxy.lose(&copies).await;

        for copy in &copies[..empty] {
            proxy.bring_back(copy, Data::default()).await;
        }
        for copy in &copies[..empty] {
            proxy.await_offer_of_in_sync(copy).await;
        }
        assert_eq!(proxy.get(&item).await.status, 503, "{empty} empty");
        assert_eq!(proxy.post("/items", "ink").await.status, 503, "{empty} empty");

        proxy.bring_back(&copies[2], copies[2].data()).await;
        assert_eq!(proxy.read_when_served(&item).await, "pen");
        assert_eq!(proxy.create("ink").await, "/items/2");
    }
}

#[tokio::test]
async fn a_node_that_returns_alone_with_nothing_to_probe_waits_for_a_second_one() {
    let copies = three(false);
    let proxy = start_with_short_timeout(&copies).await;
    proxy.post("/counter", "").await;
    proxy.all_serve().await;
    proxy.lose(&copies).await;

    proxy.bring_back(&copies[0], copies[0].data()).await;
    proxy.await_offer_of_in_sync(&copies[0]).await;
    assert_eq!(proxy.get("/counter").await.status, 503);

    proxy.bring_back(&copies[1], copies[1].data()).await;
    assert_eq!(proxy.counter().await, 1);
}

#[tokio::test]
async fn a_primary_that_returns_empty_with_nothing_to_probe_is_the_last_choice() {
    let copies = three(false);
    let proxy = start(&copies).await;
    proxy.post("/silent", "").await;
    proxy.all_serve().await;

    proxy.lose(&copies[..1]).await;
    proxy.bring_back(&copies[0], Data::default()).await;
    proxy.all_serve().await;

    assert_eq!(proxy.counter().await, 1);
    proxy.post("/silent", "").await;
    assert_eq!(proxy.counter().await, 2);
}

#[tokio::test]
async fn a_primary_that_was_emptied_unseen_fails_over_before_its_client_gets_a_used_id() {
    let (copies, proxy, item) = with_an_item().await;
    copies[0].set_data(Data::default());

    assert_eq!(proxy.create("ink").await, "/items/2");
    assert_eq!(proxy.read_when_served(&item).await, "pen");

    proxy.out_of_sync(copies[0].addr).await;
    assert_eq!(proxy.read_when_served("/items/2").await, "ink");
}

#[tokio::test]
async fn a_node_that_was_emptied_while_the_proxy_was_stopped_serves_nobody() {
    for emptied in [0, 2] {
        let (copies, mut proxy, item) = with_an_item().await;
        assert!(proxy.process.stop().await.success());
        copies[emptied].set_data(Data::default());

        proxy.restart().await;
        assert_eq!(proxy.read_when_served(&item).await, "pen");
        assert_eq!(proxy.out_of_sync(copies[emptied].addr).await["reason"], "data");
    }
}

#[tokio::test]
async fn a_node_from_a_snapshot_does_not_revive_what_was_deleted() {
    let (copies, proxy, _) = with_an_item().await;
    proxy.put("/items/key", "valid").await;
    let snapshot = copies[0].data();
    assert_eq!(ask("DELETE", "/items/key").of(proxy.addr).await.status, 200);
    proxy.all_serve().await;

    proxy.lose(&copies[..1]).await;
    proxy.bring_back(&copies[0], snapshot).await;
    assert_eq!(proxy.get("/items/key").await.status, 404);
    assert_eq!(proxy.out_of_sync(copies[0].addr).await["reason"], "data");

    proxy.lose(&copies[1..]).await;
    assert_eq!(proxy.get("/items/key").await.status, 503);
}
