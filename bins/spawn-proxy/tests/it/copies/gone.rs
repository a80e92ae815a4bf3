//! Nodes that leave the list while they cannot take their pending writes.

use serde_json::json;
use testkit::{RedisServer, TempDir, eventually};

use super::absent::{absent, by_address, reload_and_wait, start_with_items};
use super::backup::has_all;
use super::service::{Fault, Service};
use super::three;
use crate::harness::{Flags, ProxyProcess, SOON};
use crate::shared_log::Database;

fn reload_broadcast(proxy: &ProxyProcess, copies: &[Service]) {
    proxy.dir.write("settings.toml", broadcast_settings(copies));
    proxy.process.hup();
}

fn broadcast_settings(copies: &[Service]) -> String {
    let nodes: Vec<String> = copies.iter().map(by_address).collect();
    format!("mode = 'broadcast'\nnodes = {nodes:?}\ntimeout = '1s'\nupdates.retain = '1s'")
}

async fn start_broadcast(copies: &[Service]) -> ProxyProcess {
    let dir = TempDir::new();
    Flags::new().settings(&dir, &broadcast_settings(copies)).spawn_in(dir).await
}

async fn await_node_count(proxy: &ProxyProcess, count: usize) {
    let has_count = async || (proxy.results("/nodes").await.len() == count).then_some(());
    eventually(format!("{count} nodes"), SOON, has_count).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_gone_node_is_removed_and_catches_up_with_its_ids_when_it_returns() {
    let server = RedisServer::start().await;
    for log_flags in [&[][..], &["--log", &server.log_url(), "--drain-timeout", "1s"]] {
        let copies = three(true);
        let all = copies.each_ref().map(by_address);
        let (proxy, mut items) = start_with_items(&copies, log_flags).await;
        copies[2].kill().await;
        items.push(proxy.create("pending").await);

        reload_and_wait(&proxy, &all[..2], &[]).await;
        items.push(proxy.create("missed").await);
        assert_eq!(absent(&proxy, &all[2]).await["catches_up"], true);

        copies[2].resume();
        reload_and_wait(&proxy, &all, &[]).await;
        proxy.all_serve().await;
        assert_eq!(copies[2].data().items.len(), items.len());
        copies[0].kill().await;
        copies[1].kill().await;
        has_all(&proxy, &items).await;
    }
}

#[tokio::test]
async fn a_write_in_doubt_is_judged_when_the_gone_node_returns() {
    for (fault, is_applied_twice) in [(Fault::DiesBefore, false), (Fault::DiesAfter, true)] {
        let copies = three(false);
        let all = copies.each_ref().map(by_address);
        let (proxy, _) = start_with_items(&copies, &[]).await;
        let writes_before = copies[2].writes();

        copies[2].fail(fault);
        // This keeps any repeat from being applied before the node is gone.
        (0..3).for_each(|_| copies[2].fail(Fault::DiesBefore));
        proxy.create("in doubt").await;
        let has_arrived = async || (copies[2].writes() > writes_before).then_some(());
        eventually("the write to arrive", SOON, has_arrived).await;
        copies[2].kill().await;
        reload_and_wait(&proxy, &all[..2], &[]).await;

        copies[2].resume();
        reload_and_wait(&proxy, &all, &[]).await;
        if is_applied_twice {
            assert_eq!(proxy.out_of_sync(copies[2].addr).await["reason"], "repeated");
        } else {
            proxy.all_serve().await;
            assert_eq!(copies[2].data().items.len(), 3);
        }
    }
}

#[tokio::test]
async fn a_write_that_no_node_has_outlasts_an_empty_list_and_the_retention() {
    let copies = three(false);
    let mut proxy = start_broadcast(&copies).await;
    for copy in &copies {
        copy.kill().await;
    }
    assert_eq!(proxy.put("/items/a", "only in the log").await.status, 202);

    reload_broadcast(&proxy, &[]);
    proxy.process.logs("no node in sync has this one").await;
    proxy.process.stop().await;
    proxy.restart().await;
    tokio::time::sleep(std::time::Duration::from_secs(3)).await;

    copies[0].resume();
    reload_broadcast(&proxy, &copies[..1]);
    await_node_count(&proxy, 1).await;
    proxy.caught_up().await;
    assert_eq!(copies[0].data().items["a"].0, "only in the log");
}

/// The nodes that have left may never return.
#[tokio::test]
async fn a_gone_node_keeps_its_queue_if_only_nodes_that_left_have_its_pending_writes() {
    let copies = three(false);
    let mut proxy = start_broadcast(&copies).await;
    copies[2].kill().await;
    assert_eq!(proxy.put("/items/a", "1").await.status, 200);

    reload_broadcast(&proxy, &[]);
    await_node_count(&proxy, 1).await;
    proxy.process.logs("no node in sync has this one").await;
    assert_eq!(proxy.pending(copies[2].addr).await, 1);

    reload_broadcast(&proxy, &copies[..1]);
    let is_replaced = async || {
        let nodes = proxy.results("/nodes").await;
        (nodes.len() == 1 && nodes[0]["port"] == copies[0].addr.port()).then_some(())
    };
    eventually("the gone node to make way for one that has its write", SOON, is_replaced).await;
}

/// Release 0.5.0 stored such a node like one that was added through the API, so only an operator may remove it.
#[tokio::test]
async fn a_node_that_release_0_5_kept_in_maintenance_keeps_its_queue_and_returns() {
    let copies = three(false);
    let mut proxy = start_broadcast(&copies).await;
    copies[2].kill().await;
    assert_eq!(proxy.put("/items/a", "1").await.status, 200);
    proxy.process.stop().await;

    let record = |at: usize, maintenance: bool| {
        let port = copies[at].addr.port();
        json!({ "host": "127.0.0.1", "port": port, "priority": 0, "active": true, "maintenance": maintenance })
    };
    let stored = json!({
        "configured": [record(0, false), record(1, false)],
        "nodes": [record(0, false), record(1, false), record(2, true)],
    });
    proxy.dir.write("data/nodes.json", stored.to_string());
    proxy.dir.write("settings.toml", broadcast_settings(&copies[..2]));
    proxy.restart().await;
    assert_eq!(proxy.pending(copies[2].addr).await, 1);

    copies[2].resume();
    reload_broadcast(&proxy, &copies);
    proxy.all_serve().await;
    assert_eq!(copies[2].data().items.len(), 1);
}
