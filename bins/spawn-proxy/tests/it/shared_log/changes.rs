//! Node changes made through one proxy apply to all proxies.

use std::borrow::Borrow;
use std::net::SocketAddr;

use serde_json::Value;
use testkit::http::ask;
use testkit::{RecorderNode, Store, TempDir, eventually};

use super::{flags, post, two};
use crate::harness::{Proxy, SOON};

async fn nodes_of(proxy: &Proxy) -> Vec<Value> {
    proxy.results("/nodes").await
}

/// Waits until all proxies list the same nodes and the list satisfies `fits`.
async fn agree(proxies: &[impl Borrow<Proxy>], what: &str, fits: impl Fn(&[Value]) -> bool) {
    eventually(format!("both to agree: {what}"), SOON, async || {
        let mut lists = Vec::new();
        for proxy in proxies {
            lists.push(nodes_of(proxy.borrow()).await);
        }
        (lists.windows(2).all(|pair| pair[0] == pair[1]) && fits(&lists[0])).then_some(())
    })
    .await;
}

fn named(nodes: &[Value], addr: SocketAddr) -> Option<&Value> {
    nodes.iter().find(|node| node["port"] == addr.port())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_change_at_one_reaches_the_other_and_outlives_both() {
    let server = Store::Redis.share().await;
    let mut nodes = RecorderNode::start_many(3);
    let spawn = || flags(&server).nodes(&nodes[..2]).spawn();
    let mut proxies = [spawn().await, spawn().await];
    let added = nodes.pop().unwrap();
    assert_eq!(proxies[0].change(nodes[0].addr(), r#"{"maintenance":true,"priority":7}"#).await, 202);
    let rests = |listed: &[Value]| {
        named(listed, nodes[0].addr())
            .is_some_and(|node| node["maintenance"] == true && node["priority"] == 7)
    };
    agree(&proxies, "maintenance", rests).await;
    assert_eq!(proxies[1].change(added.addr(), r#"{"active":true}"#).await, 201);
    agree(&proxies, "a new node", |listed| listed.len() == 3).await;
    // A write is queued for the node in maintenance and delivered to the new one.
    assert_eq!(proxies[0].put("/k", "v").await.status, 200);
    eventually("the new node to have it", SOON, async || (added.applied() == 1).then_some(())).await;
    assert_eq!(nodes[0].applied(), 0);
    for proxy in &proxies {
        eventually("the queue of the node that rests", SOON, async || {
            (proxy.pending(nodes[0].addr()).await == 1).then_some(())
        })
        .await;
    }
    assert_eq!(proxies[1].change(nodes[0].addr(), r#"{"maintenance":false}"#).await, 202);
    eventually("the node to catch up", SOON, async || (nodes[0].applied() == 1).then_some(())).await;
    proxies[0].caught_up().await;
    let target = format!("/nodes/{}/{}", nodes[1].addr().ip(), nodes[1].addr().port());
    assert_eq!(ask("DELETE", &target).of(proxies[0].api).await.status, 200);
    agree(&proxies, "a node less", |listed| listed.len() == 2 && named(listed, nodes[1].addr()).is_none())
        .await;
    // A restarted proxy, and one that joins with other flags, adopt the shared node list.
    proxies[1].restart().await;
    let third = flags(&server).nodes(&nodes[..2]).spawn().await;
    let [first, second] = proxies;
    agree(&[first, second, third], "after a restart", |listed| {
        listed.len() == 2 && named(listed, nodes[1].addr()).is_none() && named(listed, added.addr()).is_some()
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn changes_at_both_at_once_all_hold() {
    let (server, nodes) = (Store::Redis.share().await, RecorderNode::start_many(2));
    let proxies = two(&server, &nodes, &[]).await;
    let changing = async |proxy: &Proxy, first: u16| {
        for port in first..first + 10 {
            let addr = SocketAddr::from(([127, 0, 0, 1], port));
            assert_eq!(proxy.change(addr, r#"{"active":false,"priority":3}"#).await, 201);
        }
    };
    tokio::join!(changing(&proxies[0], 1000), changing(&proxies[1], 2000));
    agree(&proxies, "all changes", |listed| listed.len() == 22).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_drain_begun_at_one_ends_at_both() {
    let (server, nodes) = (Store::Redis.share().await, RecorderNode::start_many(2));
    let proxies = two(&server, &nodes, &[]).await;
    assert_eq!(proxies[0].put("/k", "v").await.status, 200);
    let target = format!("/nodes/{}/{}/drain", nodes[0].addr().ip(), nodes[0].addr().port());
    assert_eq!(post(&proxies[1], &target).await.status, 202);
    agree(&proxies, "drained", |listed| {
        named(listed, nodes[0].addr()).is_some_and(|node| node["maintenance"] == true)
    })
    .await;
    assert_eq!(nodes[0].applied(), 1);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_reload_at_one_changes_nodes_at_both() {
    let (server, nodes) = (Store::Redis.share().await, RecorderNode::start_many(3));
    let file = |nodes: &[RecorderNode]| {
        let one =
            |node: &RecorderNode| format!("[[nodes]]\nhost = \"127.0.0.1\"\nport = {}\n", node.addr().port());
        nodes.iter().map(one).collect::<String>()
    };
    let dir = TempDir::new();
    let config = dir.write("spawn.toml", file(&nodes[..2]));
    let with_file = ["--config", config.to_str().unwrap()];
    let first = flags(&server).and(&with_file).spawn_in(dir).await;
    let proxies = [first, flags(&server).spawn().await];
    agree(&proxies, "those of the file", |listed| listed.len() == 2).await;
    std::fs::write(&config, file(&nodes[1..])).unwrap();
    proxies[0].process.hup();
    agree(&proxies, "those of the new file", |listed| {
        listed.len() == 2
            && named(listed, nodes[0].addr()).is_none()
            && named(listed, nodes[2].addr()).is_some()
    })
    .await;
    assert_eq!(proxies[1].put("/k", "v").await.status, 200);
    eventually("the new node to have it", SOON, async || (nodes[2].applied() == 1).then_some(())).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_first_nodes_may_come_with_a_reload() {
    let (server, nodes) = (Store::Redis.share().await, RecorderNode::start_many(1));
    let dir = TempDir::new();
    let config = dir.write("spawn.toml", "");
    let proxy = flags(&server).and(&["--config", config.to_str().unwrap()]).spawn_in(dir).await;
    assert_eq!(nodes_of(&proxy).await, [] as [Value; 0]);
    std::fs::write(&config, format!("[[nodes]]\nhost = \"127.0.0.1\"\nport = {}\n", nodes[0].addr().port()))
        .unwrap();
    proxy.process.hup();
    eventually("the node", SOON, async || (nodes_of(&proxy).await.len() == 1).then_some(())).await;
    assert_eq!(proxy.put("/k", "v").await.status, 200);
}
