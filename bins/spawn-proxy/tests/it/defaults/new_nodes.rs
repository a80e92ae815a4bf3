//! A node that was not in the log's first list serves only when something shows that it has the data.

use testkit::{TempDir, eventually};

use super::{SHORT_TIMEOUT, start_with_short_timeout};
use crate::copies::service::Service;
use crate::copies::{in_front_of, three};
use crate::harness::{Flags, Proxy, SOON};

/// Three copies, of which the first two have data from before the proxy.
fn two_filled_and_one_empty() -> [Service; 3] {
    let copies = three(false);
    for copy in &copies[..2] {
        let mut data = copy.data();
        data.counter = 7;
        copy.set_data(data);
    }
    copies
}

async fn add(proxy: &Proxy, copy: &Service) {
    assert_eq!(proxy.change(copy.addr, r#"{"active":true}"#).await, 201);
}

async fn await_admission(proxy: &Proxy, copy: &Service) {
    let is_admitted = async || (proxy.queue(copy.addr).await["state"] == "flowing").then_some(());
    eventually("the new node to be admitted", SOON, is_admitted).await;
}

#[tokio::test]
async fn an_empty_new_node_serves_nobody_whether_it_comes_before_or_after_the_first_write() {
    for earlier_writes in [0, 1] {
        let copies = two_filled_and_one_empty();
        let proxy = start_with_short_timeout(&copies[..2]).await;
        for _ in 0..earlier_writes {
            proxy.post("/counter", "").await;
        }

        add(&proxy, &copies[2]).await;
        assert_eq!(proxy.queue(copies[2].addr).await["sync"]["reason"], "new");

        // It has all that a probe can ask for.
        proxy.put("/items/a", "1").await;
        proxy.caught_up().await;
        proxy.lose(&copies[..2]).await;
        assert_eq!(proxy.get("/counter").await.status, 503);
        assert_eq!(proxy.post("/counter", "").await.status, 503);
    }
}

#[tokio::test]
async fn status_names_the_commands_for_a_new_node_at_once_and_in_sync_admits_it() {
    let copies = two_filled_and_one_empty();
    let proxy = start_with_short_timeout(&copies[..2]).await;
    copies[2].set_data(copies[0].data());
    add(&proxy, &copies[2]).await;

    let (code, output) = proxy.command(&["status"]).await;
    assert_eq!(code, Some(1), "{output}");
    for command in ["replace", "in-sync"] {
        assert!(output.contains(&format!("node {command} {}", copies[2].addr)), "{output}");
    }

    proxy.declare_in_sync(&copies[2]).await;
    proxy.lose(&copies[..2]).await;
    assert_eq!(proxy.counter().await, 7);
}

#[tokio::test]
async fn the_state_page_admits_a_new_node_once_it_is_filled() {
    let copies = two_filled_and_one_empty();
    let dir = TempDir::new();
    let flags = in_front_of(&copies[..2]).settings(&dir, "health-check.state-url = '/state'");
    let proxy = flags.spawn().await;

    add(&proxy, &copies[2]).await;
    let was_compared = async || (copies[2].reads_of("/state") >= 2).then_some(());
    eventually("its state page to be read", SOON, was_compared).await;
    assert_eq!(proxy.queue(copies[2].addr).await["sync"]["reason"], "new");

    copies[2].set_data(copies[0].data());
    await_admission(&proxy, &copies[2]).await;
    proxy.lose(&copies[..2]).await;
    assert_eq!(proxy.counter().await, 7);
}

#[tokio::test]
async fn trust_new_nodes_admits_a_node_that_its_owner_has_filled() {
    let copies = two_filled_and_one_empty();
    let proxy = in_front_of(&copies[..2]).and(&["--trust-new-nodes"]).spawn().await;
    proxy.put("/items/a", "1").await;
    copies[2].set_data(copies[0].data());

    add(&proxy, &copies[2]).await;
    proxy.all_serve().await;
    proxy.lose(&copies[..2]).await;
    assert_eq!(proxy.counter().await, 7);
}

#[tokio::test]
async fn an_audit_takes_out_a_trusted_new_node_that_is_empty() {
    let copies = three(false);
    let proxy = in_front_of(&copies[..2]).and(&SHORT_TIMEOUT).and(&["--trust-new-nodes"]).spawn().await;
    proxy.put("/items/a", "1").await;
    proxy.caught_up().await;

    add(&proxy, &copies[2]).await;
    assert_eq!(proxy.out_of_sync(copies[2].addr).await["reason"], "data");
}

#[tokio::test]
async fn a_node_that_joins_the_list_while_the_proxy_is_stopped_is_new() {
    let copies = two_filled_and_one_empty();
    let dir = TempDir::new();
    let list = |copies: &[Service]| {
        let nodes: Vec<String> = copies.iter().map(|copy| copy.addr.to_string()).collect();
        format!("nodes = {nodes:?}")
    };
    let mut proxy = Flags::new().settings(&dir, &list(&copies[..2])).spawn_in(dir).await;
    assert!(proxy.process.stop().await.success());

    proxy.dir.write("settings.toml", list(&copies));
    proxy.restart().await;
    assert_eq!(proxy.queue(copies[2].addr).await["sync"]["reason"], "new");
    assert_eq!(proxy.counter().await, 7);
}
