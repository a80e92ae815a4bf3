//! Dead letters, syncs and full logs, with requests to the proxy that does not deliver.

use std::collections::BTreeSet;

use testkit::http::{ask, get};
use testkit::{Act, Load, RecorderNode, Rule, Store, eventually, seed};

use super::{leader, leads, post, two};
use crate::dead_letters::{taken, takes};
use crate::harness::{Proxy, SOON};

async fn letters(proxy: &Proxy) -> Vec<u64> {
    proxy.results("/dead-letters").await.iter().filter_map(|letter| letter["sequence"].as_u64()).collect()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn any_proxy_can_retry_a_dead_letter() {
    let (server, nodes) = (Store::Redis.share().await, RecorderNode::start_many(2));
    let proxies = two(&server, &nodes, &["--max-attempts", "1", "--retry-max", "20ms"]).await;
    let sick = &nodes[1];
    sick.rule(Rule::new(Act::Status(503)).writes().path("/a"));
    for target in ["/a", "/b", "/a"] {
        assert_eq!(proxies[0].put(target, "v").await.status, 200);
    }
    for proxy in &proxies {
        eventually("two dead letters", SOON, async || (letters(proxy).await == [1, 3]).then_some(())).await;
    }
    sick.heal();
    let other = &proxies[1 - leader(&proxies).await];
    assert!(!leads(other).await);
    let one = |sequence: u64| format!("/dead-letters/{}/{sequence}/retry", sick.addr());
    assert_eq!(post(other, &one(2)).await.status, 404);
    let answer = post(other, &one(3)).await;
    assert_eq!(answer.status, 202, "{}", answer.text());
    takes(sick, &[2, 3]).await;
    // The later one has overtaken the earlier one.
    eventually("the earlier one to be refused", SOON, async || {
        (post(other, &one(1)).await.status == 409).then_some(())
    })
    .await;
    let answer = post(other, &format!("{}?reorder=true", one(1))).await;
    assert_eq!(answer.status, 202, "{}", answer.text());
    takes(sick, &[2, 3, 1]).await;
    for proxy in &proxies {
        eventually("no dead letter", SOON, async || letters(proxy).await.is_empty().then_some(())).await;
        proxy.caught_up().await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn any_proxy_can_sync_a_new_node() {
    let (server, nodes) = (Store::Redis.share().await, RecorderNode::start_many(2));
    let proxies = two(&server, &nodes[..1], &[]).await;
    for number in 0..30 {
        assert_eq!(proxies[0].put(&format!("/kv/{}", number % 3), "v").await.status, 200);
    }
    let new = nodes[1].addr();
    assert_eq!(proxies[0].change(new, r#"{"active":true}"#).await, 201);
    let other = &proxies[1 - leader(&proxies).await];
    eventually("the other one to know the node", SOON, async || {
        (other.results("/nodes").await.len() == 2).then_some(())
    })
    .await;
    let sync = |from: &str| format!("/nodes/{}/{}/sync?from={from}", new.ip(), new.port());
    assert_eq!(post(other, &sync("99")).await.status, 400);
    let answer = post(other, &sync("start")).await;
    assert_eq!(answer.status, 202, "{}", answer.text());
    let all: Vec<u64> = (1..=30).collect();
    eventually("the new node to have all", SOON, async || {
        let mut have = taken(&nodes[1]);
        have.sort_unstable();
        (have == all).then_some(())
    })
    .await;
    for proxy in &proxies {
        proxy.caught_up().await;
    }
    assert_eq!(post(&proxies[0], &sync("29")).await.status, 202);
    eventually("the last two again", SOON, async || (taken(&nodes[1]).len() == 32).then_some(())).await;
}

/// Stops the second node and fills the log until that node is parked.
async fn park(proxies: &[Proxy], nodes: &mut [RecorderNode]) {
    nodes[1].stop();
    for proxy in proxies {
        proxy.healthy(nodes[1].addr(), false).await;
    }
    let body = "x".repeat(4000);
    for number in 0..20 {
        let answer = proxies[number % 2].put(&format!("/k/{number}"), &body).await;
        assert_eq!(answer.status, 200, "{}", answer.text());
    }
    for proxy in proxies {
        eventually("the node to be parked", SOON, async || {
            let queues = proxy.results("/queues").await;
            let own = queues.iter().find(|queue| queue["node"] == nodes[1].addr().to_string())?;
            (own["state"] == "parked" && own["pending"] == 0).then_some(())
        })
        .await;
    }
    assert_eq!(nodes[0].applied(), 20);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_resumed_node_misses_nothing_from_then_on() {
    let (server, mut nodes) = (Store::Redis.share().await, RecorderNode::start_many(2));
    // A briefly slow node must not be parked.
    let flags = ["--max-pending-bytes", "40KiB", "--max-lag", "30s"];
    let proxies = two(&server, &nodes, &flags).await;
    park(&proxies, &mut nodes).await;
    nodes[1].restart();
    let parked = nodes[1].addr();
    // A node still considered unhealthy would refill the small log and be parked again.
    for proxy in &proxies {
        proxy.healthy(parked, true).await;
    }
    let load = Load::to(proxies[0].addr, seed()).writers(4).paths((0..8).map(|n| format!("/k/{n}"))).start();
    let other = &proxies[1 - leader(&proxies).await];
    assert_eq!(ask("DELETE", &format!("/queues/{parked}")).of(other.api).await.status, 200);
    eventually("the node to go on", SOON, async || (taken(&nodes[1]).len() > 50).then_some(())).await;
    load.stop().await;
    proxies[0].caught_up().await;
    let all = |node: &RecorderNode| taken(node).into_iter().collect::<BTreeSet<u64>>();
    let (flows, went_on) = (all(&nodes[0]), all(&nodes[1]));
    let since = went_on.first().unwrap();
    assert_eq!(flows.range(since..).copied().collect::<BTreeSet<u64>>(), went_on);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_that_blocks_the_full_log_is_parked_at_both() {
    let (server, mut nodes) = (Store::Redis.share().await, RecorderNode::start_many(2));
    let proxies = two(&server, &nodes, &["--max-pending-bytes", "40KiB"]).await;
    park(&proxies, &mut nodes).await;
    eventually("the condition", SOON, async || {
        get(proxies[0].api, "/readyz").await.text().contains("parked").then_some(())
    })
    .await;
    nodes[1].restart();
    let target = format!("/queues/{}", nodes[1].addr());
    assert_eq!(ask("DELETE", &target).of(proxies[1].api).await.status, 200);
    assert_eq!(proxies[0].put("/after", "v").await.status, 200);
    eventually("the node to go on", SOON, async || (taken(&nodes[1]).last() == Some(&21)).then_some(()))
        .await;
}
