//! Named nodes that leave the configured list stay members of the group.

use serde_json::Value;
use testkit::http::{ask, get};
use testkit::{RedisServer, eventually};

use super::names::{named, reload, settings, start};
use super::operator::{Ended, shell};
use super::service::Service;
use super::three;
use crate::harness::{Flags, Proxy, SOON};
use crate::shared_log::{flags, leader};

const NAMES: [&str; 3] = ["a", "b", "c"];

async fn status_row(proxy: &Proxy, name: &str) -> Value {
    let status = get(proxy.api, "/status").await.json();
    let parts = status["data"]["parts"].as_array().cloned().unwrap_or_default();

    parts.into_iter().find(|part| part["node_name"] == name).unwrap_or_default()
}

async fn await_state(proxy: &Proxy, name: &str, state: impl Into<Value>) {
    let state = state.into();
    eventually(format!("{name} to be {state}"), SOON, async || {
        (status_row(proxy, name).await["state"] == state).then_some(())
    })
    .await;
}

/// Waits for the value of a gauge of the node `c`.
async fn await_gauge(proxy: &Proxy, copy: &Service, gauge: &str, value: u8) {
    let line = format!(r#"spawn_proxy_{gauge}{{node="{}",name="c"}} {value}"#, copy.addr);
    eventually(&line, SOON, async || get(proxy.api, "/metrics").await.text().contains(&line).then_some(()))
        .await;
}

#[tokio::test]
async fn a_node_that_leaves_is_missing_across_a_restart_and_returns_in_maintenance() {
    let copies = three(true);
    let list = named(NAMES, &copies);
    let mut proxy = start(Flags::new(), &list).await;
    proxy.create("1").await;
    proxy.all_serve().await;

    assert_eq!(proxy.change(copies[2].addr, r#"{"maintenance":true}"#).await, 202);
    reload(&proxy, &list[..2]).await;
    proxy.create("2").await;
    proxy.process.stop().await;
    proxy.restart().await;

    await_state(&proxy, "c", "missing").await;
    for (gauge, value) in [("node_up", 0), ("node_missing", 1), ("node_maintenance", 1)] {
        await_gauge(&proxy, &copies[2], gauge, value).await;
    }

    reload(&proxy, &list).await;
    await_state(&proxy, "c", "maintenance").await;
    assert_eq!(copies[2].data().items.len(), 1);

    assert_eq!(proxy.change(copies[2].addr, r#"{"maintenance":false}"#).await, 202);
    proxy.all_serve().await;
    assert_eq!(copies[2].data().items.len(), 2);
    await_gauge(&proxy, &copies[2], "node_missing", 0).await;
}

#[tokio::test]
async fn a_missing_node_takes_only_a_change_of_its_maintenance_and_still_catches_up() {
    let copies = three(true);
    let list = named(NAMES, &copies);
    let proxy = start(Flags::new(), &list).await;
    assert_eq!(proxy.change(copies[2].addr, r#"{"maintenance":true}"#).await, 202);
    reload(&proxy, &list[..2]).await;
    proxy.create("1").await;

    assert_eq!(proxy.change(copies[2].addr, r#"{"priority":1}"#).await, 409);
    assert_eq!(proxy.change(copies[2].addr, r#"{"maintenance":false}"#).await, 202);
    await_state(&proxy, "c", "missing").await;

    reload(&proxy, &list).await;
    proxy.all_serve().await;
    assert_eq!(copies[2].data().items.len(), 1);
}

#[tokio::test]
async fn a_clone_outlasts_the_absence_of_both_its_nodes_and_one_that_stays_away_leaves_afterwards() {
    let copies = three(true);
    let [_, source, target] = &copies;
    let list = named(NAMES, &copies);
    let proxy = start(Flags::new(), &list[..2]).await;
    proxy.create("1").await;
    reload(&proxy, &list).await;
    proxy.out_of_sync(target.addr).await;

    assert_eq!(proxy.act(target.addr, &format!("clone?from={}", source.addr)).await.status, 202);
    eventually("the source to be ready", SOON, async || {
        proxy.results("/nodes").await.iter().any(|node| node["clone"]["state"] == "copying").then_some(())
    })
    .await;
    reload(&proxy, &list[..1]).await;
    target.set_data(source.data());
    proxy.create("2").await;

    reload(&proxy, &[list[0], list[2]]).await;
    assert_eq!(proxy.act(target.addr, "clone/done").await.status, 202);
    await_state(&proxy, "b", "missing").await;

    reload(&proxy, &list).await;
    proxy.all_serve().await;
    assert_eq!(copies.each_ref().map(|copy| copy.data().items.len()), [2; 3]);
}

#[tokio::test]
async fn the_missing_target_of_a_cancelled_clone_leaves_the_list() {
    let copies = three(true);
    let list = named(NAMES, &copies);
    let proxy = start(Flags::new(), &list).await;
    assert_eq!(proxy.change(copies[2].addr, r#"{"active":false}"#).await, 202);
    assert_eq!(proxy.act(copies[2].addr, &format!("clone?from={}", copies[1].addr)).await.status, 202);
    reload(&proxy, &list[..2]).await;

    let clone = format!("/nodes/127.0.0.1/{}/clone", copies[2].addr.port());
    assert_eq!(ask("DELETE", &clone).of(proxy.api).await.status, 200);
    await_state(&proxy, "c", "missing").await;
}

#[tokio::test]
async fn a_node_without_a_name_is_not_missed_nor_is_one_that_is_forgotten_or_deleted() {
    let copies = three(true);
    let proxy = start(Flags::new(), &named(["a", "b", ""], &copies)).await;
    reload(&proxy, &[("a", &copies[0]), ("b", &copies[1])]).await;
    assert_eq!(proxy.results("/nodes").await.len(), 2);

    reload(&proxy, &[("", &copies[2])]).await;
    await_state(&proxy, "a", "missing").await;
    await_state(&proxy, "b", "missing").await;

    let run = |words| Ended::of(shell(&format!("spawn-proxy {words} --api-port {}", proxy.api.port())));
    run("node in-sync a").await.assert_failed(1, "is missing");
    run("pause").await.assert_failed(1, "is missing");
    run("node forget a --yes").await.assert_succeeded();

    let delete = format!("/nodes/127.0.0.1/{}", copies[1].addr.port());
    assert_eq!(ask("DELETE", &delete).of(proxy.api).await.status, 200);
    assert_eq!(proxy.results("/nodes").await.len(), 1);
}

#[tokio::test]
async fn no_node_is_missing_while_the_expected_number_is_listed() {
    let copies = three(true);
    let list = named(NAMES, &copies);
    let proxy = start(Flags::new().and(&["--expected-nodes", "2"]), &list).await;

    reload(&proxy, &list[..2]).await;
    await_state(&proxy, "c", Value::Null).await;

    reload(&proxy, &list[..1]).await;
    await_state(&proxy, "b", "missing").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn every_proxy_reports_a_missing_node_and_none_ends_its_maintenance() {
    let server = RedisServer::start().await;
    let copies = three(true);
    let list = named(NAMES, &copies);
    let mut proxies = vec![start(flags(&server), &list).await, start(flags(&server), &list).await];
    assert_eq!(proxies[0].change(copies[2].addr, r#"{"maintenance":true}"#).await, 202);

    for proxy in &proxies {
        reload(proxy, &list[..2]).await;
    }
    for proxy in &proxies {
        await_gauge(proxy, &copies[2], "node_up", 0).await;
        await_gauge(proxy, &copies[2], "node_missing", 1).await;
    }

    // The other proxy takes over, and the first one's configuration gains the node only afterwards.
    let mut first = proxies.remove(leader(&proxies).await);
    first.process.stop().await;
    await_state(&proxies[0], "c", "missing").await;
    reload(&proxies[0], &list).await;
    first.dir.write("settings.toml", settings(&list));
    first.restart().await;

    await_state(&first, "c", "maintenance").await;
}
