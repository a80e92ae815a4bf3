//! Nodes that leave and return, or change their address: their tables are kept, and missed writes are noticed.

use std::net::SocketAddr;

use serde_json::{Value, json};
use testkit::http::{ask, get};
use testkit::{RedisServer, TempDir, eventually};

use super::backup::{done, has_all};
use super::service::Service;
use super::{in_front_of, primary_mode, three};
use crate::harness::{Flags, Proxy, ProxyProcess, SOON};
use crate::shared_log::Database;

pub(super) fn by_address(copy: &Service) -> String {
    copy.addr.to_string()
}

pub(super) fn by_name(copy: &Service) -> String {
    format!("localhost:{}", copy.addr.port())
}

fn settings(nodes: &[String], moves: &[String]) -> String {
    format!("mode = 'primary'\nnodes = {nodes:?}\nmoved-nodes = {moves:?}\n")
}

/// Starts a proxy whose nodes are in a file, and creates two items. All nodes but the first then have a table.
pub(super) async fn start_with_items(
    copies: &[Service; 3],
    log_flags: &[&str],
) -> (ProxyProcess, Vec<String>) {
    let dir = TempDir::new();
    let flags =
        Flags::new().and(log_flags).settings(&dir, &settings(&copies.each_ref().map(by_address), &[]));
    let proxy = flags.spawn_in(dir).await;

    let items = vec![proxy.create("1").await, proxy.create("2").await];
    proxy.all_serve().await;
    (proxy, items)
}

fn reload(proxy: &ProxyProcess, nodes: &[String], moves: &[String]) {
    proxy.dir.write("settings.toml", settings(nodes, moves));
    proxy.process.hup();
}

pub(super) async fn reload_and_wait(proxy: &ProxyProcess, nodes: &[String], moves: &[String]) {
    reload(proxy, nodes, moves);
    eventually(format!("the nodes to be {nodes:?}"), SOON, async || {
        let queues = get(proxy.api, "/queues").await.json()["data"]["results"].take();
        let queues = queues.as_array()?;
        let has_queue = |node: &String| queues.iter().any(|queue| queue["node"] == *node);
        (queues.len() == nodes.len() && nodes.iter().all(has_queue)).then_some(())
    })
    .await;
}

pub(super) async fn absent(proxy: &Proxy, node: &str) -> Value {
    proxy.results("/absent-nodes").await.into_iter().find(|absent| absent["node"] == node).unwrap_or_default()
}

pub(super) fn route(addr: SocketAddr) -> String {
    format!("/nodes/{}/{}", addr.ip(), addr.port())
}

/// Only the table of the last node can make the items readable.
async fn last_node_has_all(proxy: &Proxy, copies: &[Service; 3], items: &[String]) {
    proxy.all_serve().await;
    copies[0].kill().await;
    copies[1].kill().await;
    has_all(proxy, items).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn log_restored_in_redis_refuses_new_addresses_until_they_are_mapped() {
    let server = RedisServer::start().await;
    let copies = three(true);
    let dir = TempDir::new();
    let (mut proxy, items) = start_with_items(&copies, &["--log", &server.log_url()]).await;
    proxy.process.stop().await;
    let url = format!("{}-again", server.log_url());
    done(&["backup", "--log", &server.log_url()], &dir.join("backup")).await;
    done(&["restore", "--log", &url], &dir.join("backup")).await;

    let restored = [Service::start(true)];
    restored[0].set_data(copies[2].data());
    for copy in &copies {
        copy.kill().await;
    }
    let flags = || primary_mode(&restored).and(&["--log", &url]);
    let mut refused = flags().program(&dir).start();
    assert_eq!(refused.ended(SOON).await.code(), Some(78));
    assert!(refused.log().concat().contains("--moved-node"));

    let moved = format!("{}={}", copies[2].addr, restored[0].addr);
    let proxy = flags().and(&["--moved-node", &moved]).spawn_in(dir).await;
    has_all(&proxy, &items).await;
    assert_eq!(proxy.results("/nodes").await.len(), 1);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn tables_survive_an_empty_list_and_a_restart_in_files_and_in_redis() {
    let server = RedisServer::start().await;
    for log_flags in [&[][..], &["--log", &server.log_url(), "--drain-timeout", "1s"]] {
        let copies = three(true);
        let (mut proxy, items) = start_with_items(&copies, log_flags).await;

        reload_and_wait(&proxy, &[], &[]).await;
        proxy.process.stop().await;
        proxy.restart().await;
        let kept = absent(&proxy, &by_address(&copies[2])).await;
        assert_eq!(kept["first_missed"], Value::Null);
        assert!(kept["translations"].as_u64() >= Some(2), "{kept}");

        reload_and_wait(&proxy, &copies.each_ref().map(by_address), &[]).await;
        last_node_has_all(&proxy, &copies, &items).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn new_addresses_are_refused_at_reload_and_start_until_they_are_mapped() {
    let server = RedisServer::start().await;
    for log_flags in [&[][..], &["--log", &server.log_url(), "--drain-timeout", "1s"]] {
        let copies = three(true);
        let names = copies.each_ref().map(by_name);
        let (mut proxy, items) = start_with_items(&copies, log_flags).await;

        reload(&proxy, &names, &[]);
        proxy.process.logs("--moved-node OLD=NEW").await;
        has_all(&proxy, &items).await;

        proxy.process.stop().await;
        proxy.process.restart();
        assert_eq!(proxy.process.ended(SOON).await.code(), Some(78));

        let moves = copies.each_ref().map(|copy| format!("{}={}", by_address(copy), by_name(copy)));
        proxy.dir.write("settings.toml", settings(&names, &moves));
        proxy.restart().await;
        // The setting does no harm once it has been applied.
        reload_and_wait(&proxy, &names, &moves).await;
        assert!(proxy.results("/absent-nodes").await.is_empty());
        last_node_has_all(&proxy, &copies, &items).await;
    }
}

#[tokio::test]
async fn one_unmapped_address_joins_out_of_sync_and_the_old_table_stays() {
    let copies = three(true);
    let (mut proxy, _) = start_with_items(&copies, &[]).await;
    let nodes = [by_address(&copies[0]), by_address(&copies[1]), by_name(&copies[2])];
    reload_and_wait(&proxy, &nodes, &[]).await;

    assert_eq!(proxy.results("/queues").await[2]["sync"]["reason"], "missed");
    assert!(absent(&proxy, &by_address(&copies[2])).await["translations"].as_u64() >= Some(2));
    assert!(proxy.api("/status").await.to_string().contains("DELETE /absent-nodes/"));

    reload(&proxy, &nodes, &[format!("{}={}", by_address(&copies[2]), nodes[2])]);
    proxy.process.logs("the log has a node at each address").await;
}

#[tokio::test]
async fn restored_node_at_a_new_address_gets_its_table_and_its_pending_writes() {
    let copies = three(true);
    let dir = TempDir::new();
    let (mut proxy, mut items) = start_with_items(&copies, &[]).await;
    assert_eq!(proxy.change(copies[2].addr, r#"{"maintenance":true}"#).await, 202);
    items.push(proxy.create("meanwhile").await);
    proxy.process.stop().await;
    done(&["restore", "--data-dir", dir.join("data").to_str().unwrap()], &proxy.dir.join("data/log")).await;

    let restored = [Service::start(true)];
    restored[0].set_data(copies[2].data());
    for copy in &copies {
        copy.kill().await;
    }
    let mut refused = primary_mode(&restored).program(&dir).start();
    assert_eq!(refused.ended(SOON).await.code(), Some(78));

    let moved = format!("{}={}", copies[2].addr, restored[0].addr);
    let proxy = primary_mode(&restored).and(&["--moved-node", &moved]).spawn_in(dir).await;
    has_all(&proxy, &items).await;
}

#[tokio::test]
async fn restored_pending_writes_need_a_mapping_also_without_translations() {
    let copies = three(false);
    let dir = TempDir::new();
    let mut proxy = in_front_of(&copies[..2]).spawn().await;
    assert_eq!(proxy.change(copies[1].addr, r#"{"maintenance":true}"#).await, 202);
    let items = [proxy.create("pending").await];
    proxy.process.stop().await;
    done(&["restore", "--data-dir", dir.join("data").to_str().unwrap()], &proxy.dir.join("data/log")).await;

    let mut refused = in_front_of(&copies[2..]).program(&dir).start();
    assert_eq!(refused.ended(SOON).await.code(), Some(78));

    let moved = format!("{}={}", copies[1].addr, copies[2].addr);
    let proxy = in_front_of(&copies[2..]).and(&["--moved-node", &moved]).spawn_in(dir).await;
    has_all(&proxy, &items).await;
}

#[tokio::test]
async fn only_an_explicit_request_removes_a_table() {
    let copies = three(true);
    let (proxy, items) = start_with_items(&copies, &[]).await;
    let last = copies[2].addr;
    let rename_onto_last = json!({ "port": last.port() }).to_string();
    let forget = async || ask("DELETE", &format!("/absent-nodes/{last}")).of(proxy.api).await.status;
    assert_eq!(forget().await, 404, "it is active");
    assert_eq!(proxy.change(copies[1].addr, &rename_onto_last).await, 409);

    assert_eq!(proxy.change(last, r#"{"active":false}"#).await, 202);
    assert_eq!(proxy.act(last, &format!("clone?from={}", copies[0].addr)).await.status, 202);
    assert_eq!(ask("DELETE", &format!("{}/clone", route(last))).of(proxy.api).await.status, 200);
    assert_eq!(ask("DELETE", &route(last)).of(proxy.api).await.status, 200);
    assert_eq!(proxy.change(copies[1].addr, &rename_onto_last).await, 409);

    let export = async || get(proxy.api, &format!("{}/translations", route(last))).await;
    assert!(export().await.text().contains(items[0].rsplit('/').next().unwrap()));
    assert_eq!(forget().await, 200);
    assert_eq!(export().await.status, 404);
}

#[tokio::test]
async fn inactive_node_takes_its_table_along_when_it_replaces_another() {
    let copies = three(true);
    let (proxy, items) = start_with_items(&copies, &[]).await;
    assert_eq!(ask("DELETE", &route(copies[1].addr)).of(proxy.api).await.status, 200);
    assert_eq!(proxy.change(copies[2].addr, r#"{"active":false}"#).await, 202);

    copies[0].set_data(copies[2].data());
    let rename = json!({ "port": copies[0].addr.port(), "active": true }).to_string();
    assert_eq!(proxy.change(copies[2].addr, &rename).await, 202);
    has_all(&proxy, &items).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn node_that_missed_writes_returns_out_of_sync_after_a_restart_and_a_sync_repairs_it() {
    let server = RedisServer::start().await;
    for log_flags in [&[][..], &["--log", &server.log_url(), "--drain-timeout", "1s"]] {
        let copies = three(false);
        let mut proxy = in_front_of(&copies).and(log_flags).spawn().await;
        let inactive = copies[2].addr;
        proxy.create("1").await;
        proxy.all_serve().await;

        assert_eq!(proxy.change(inactive, r#"{"active":false}"#).await, 202);
        proxy.create("2").await;
        proxy.process.stop().await;
        proxy.restart().await;

        assert_eq!(proxy.change(inactive, r#"{"active":true}"#).await, 202);
        let sync = proxy.out_of_sync(inactive).await;
        assert_eq!(sync["reason"], "missed");
        assert!(sync["next"].as_str().unwrap().contains("sync?from=2"), "{sync}");

        assert_eq!(proxy.act(inactive, "sync?from=2").await.status, 202);
        eventually("the sync to repair it", SOON, async || {
            (proxy.queue(inactive).await["state"] == "flowing").then_some(())
        })
        .await;
        assert_eq!(copies[2].data().items.len(), 2);

        proxy.process.stop().await;
        proxy.restart().await;
        proxy.all_serve().await;
    }
}

#[tokio::test]
async fn node_that_returns_in_maintenance_gets_missed_and_later_writes_once() {
    let copies = three(false);
    let proxy = primary_mode(&copies).start().await;
    let returning = copies[2].addr;
    proxy.post("/counter", "").await;
    proxy.all_serve().await;

    assert_eq!(proxy.change(returning, r#"{"active":false}"#).await, 202);
    proxy.post("/counter", "").await;
    assert_eq!(proxy.change(returning, r#"{"active":true,"maintenance":true}"#).await, 202);
    proxy.post("/counter", "").await;

    let detail = proxy.status_detail(returning).await;
    assert!(detail.contains("sync?from=2&repeat=false"), "{detail}");
    assert_eq!(proxy.act(returning, "sync?from=2&repeat=false").await.status, 202);
    assert_eq!(proxy.change(returning, r#"{"maintenance":false}"#).await, 202);

    eventually("the sync to repair it", SOON, async || {
        (proxy.queue(returning).await["state"] == "flowing").then_some(())
    })
    .await;
    proxy.caught_up().await;
    assert_eq!(copies.each_ref().map(|copy| copy.data().counter), [3; 3]);
}

#[tokio::test]
async fn stale_node_serves_nobody_even_alone_and_stays_out_of_sync_when_it_leaves_again() {
    let copies = three(false);
    let proxy = in_front_of(&copies).start().await;
    let stale = copies[2].addr;
    assert_eq!(ask("DELETE", &format!("{}?discard=true", route(stale))).of(proxy.api).await.status, 200);
    let item = proxy.create("1").await;
    proxy.caught_up().await;
    assert_eq!(ask("DELETE", "/nodes").of(proxy.api).await.status, 200);

    assert_eq!(proxy.change(stale, r#"{"active":true}"#).await, 201);
    assert_eq!(proxy.get(&item).await.status, 503);
    assert_eq!(proxy.change(stale, r#"{"active":false}"#).await, 202);
    assert_eq!(proxy.change(stale, r#"{"active":true}"#).await, 202);
    assert_eq!(proxy.queue(stale).await["state"], "out-of-sync");

    assert_eq!(proxy.change(copies[0].addr, r#"{"active":true}"#).await, 201);
    has_all(&proxy, &[item]).await;
}

#[tokio::test]
async fn target_of_a_cancelled_clone_is_out_of_sync_when_it_is_activated() {
    let copies = three(false);
    let proxy = in_front_of(&copies[..2]).start().await;
    let target = copies[2].addr;
    proxy.create("1").await;

    assert_eq!(proxy.act(target, &format!("clone?from={}", copies[0].addr)).await.status, 202);
    assert_eq!(ask("DELETE", &format!("{}/clone", route(target))).of(proxy.api).await.status, 200);
    assert_eq!(proxy.change(target, r#"{"active":true}"#).await, 202);
    assert_eq!(proxy.queue(target).await["sync"]["reason"], "missed");
}

#[tokio::test]
async fn the_oldest_of_too_many_kept_tables_makes_room_but_not_while_no_node_serves() {
    let copies = three(true);
    let (proxy, _) = start_with_items(&copies, &[]).await;
    let target = |number: u8| SocketAddr::from(([127, 0, 1, number], copies[2].addr.port()));
    let begin_clone = async |to| proxy.act(to, &format!("clone?from={}", copies[1].addr)).await.status;

    for to in (1..=33).map(target) {
        assert_eq!(begin_clone(to).await, 202);
        eventually("the clone to finish", SOON, async || {
            (proxy.act(to, "clone/done").await.status == 202).then_some(())
        })
        .await;
        assert_eq!(ask("DELETE", &route(to)).of(proxy.api).await.status, 200);
    }
    assert_eq!(proxy.results("/absent-nodes").await.len(), 32);
    assert_eq!(absent(&proxy, &target(1).to_string()).await, Value::Null);

    assert_eq!(ask("DELETE", "/nodes").of(proxy.api).await.status, 200);
    assert!(absent(&proxy, &target(2).to_string()).await["translations"].as_u64() >= Some(2));
    assert_eq!(proxy.results("/absent-nodes").await.len(), 35);
}
