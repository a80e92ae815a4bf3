//! Reload on SIGHUP: the file is applied entirely or not at all, and no connection is dropped.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering::Relaxed};
use std::time::Duration;

use serde_json::Value;
use testkit::http::get;
use testkit::{Act, Raw, RecorderNode, Rule, Store, TempDir, eventually};

use super::start_with;
use crate::harness::{Proxy, ProxyProcess, SOON};
use crate::shared_log::Database;

fn file(nodes: &[&RecorderNode], more: &str) -> String {
    let nodes: Vec<String> = nodes.iter().map(|node| format!("{:?}", node.addr().to_string())).collect();
    format!("host = \"127.0.0.1\"\nnodes = [{}]\nhealth-check.seconds = 1\n{more}\n", nodes.join(", "))
}

async fn start(nodes: &[&RecorderNode], more: &str) -> ProxyProcess {
    let dir = TempDir::new();
    let path = dir.write("spawn.toml", file(nodes, more));
    start_with(&path, dir).await
}

/// Reloads with this file content and waits until it is applied or rejected.
async fn reload(proxy: &ProxyProcess, content: String) {
    let before = reloads(proxy).await;
    proxy.dir.write("spawn.toml", content);
    proxy.process.hup();
    eventually("the reload to be counted", SOON, async || (reloads(proxy).await > before).then_some(()))
        .await;
}

async fn reloads(proxy: &Proxy) -> u64 {
    metric(proxy, "config_reloads_total").await
}

async fn metric(proxy: &Proxy, name: &str) -> u64 {
    let text = get(proxy.api, "/metrics").await.text();
    let line = text
        .lines()
        .find(|line| line.split(' ').next() == Some(name))
        .unwrap_or_else(|| panic!("no {name} in {text}"));
    line.rsplit(' ').next().and_then(|number| number.parse().ok()).expect("a number")
}

/// The status of `/readyz` and its `config` condition.
async fn config_condition(proxy: &Proxy) -> (u16, Value) {
    let answer = get(proxy.api, "/readyz").await;
    let all = answer.json()["conditions"].as_array().expect("a list").clone();
    let own = all
        .into_iter()
        .find(|condition| condition["name"].as_str().is_some_and(|name| name.contains("config")));
    (answer.status, own.unwrap_or_default())
}

/// Waits until the `config` condition is `ok` or not.
async fn config_becomes(proxy: &Proxy, ok: bool) -> (u16, Value) {
    eventually(format!("the configuration to be ok: {ok}"), SOON, async || {
        Some(config_condition(proxy).await).filter(|(_, condition)| condition["ok"] == ok)
    })
    .await
}

#[tokio::test]
async fn reload_applies_changes_without_cutting_connections() {
    let nodes = RecorderNode::start_many(2);
    nodes[0].rule(Rule::new(Act::Late(Duration::from_millis(1500))).path("/slow"));
    nodes[0].rule(Rule::new(Act::Hang).path("/hangs"));
    let proxy = start(&[&nodes[0]], "timeout = \"20s\"").await;
    let mut kept = Raw::connect(proxy.addr).await;
    kept.send("GET /x HTTP/1.1\r\nHost: h\r\n\r\n").await;
    assert_eq!(kept.answer().await.unwrap().status, 200);
    let mut busy = Raw::connect(proxy.addr).await;
    nodes[0].keep_headers();
    busy.send("GET /slow HTTP/1.1\r\nHost: h\r\n\r\n").await;
    eventually("the slow read to arrive", SOON, async || {
        nodes[0].read_entries().iter().any(|entry| entry.target == "/slow").then_some(())
    })
    .await;

    reload(&proxy, file(&[&nodes[0], &nodes[1]], "timeout = \"400ms\"")).await;
    assert_eq!(config_condition(&proxy).await.0, 200);
    assert_eq!(proxy.results("/nodes").await.len(), 2);
    assert_eq!(busy.answer().await.unwrap().status, 200, "what was under way goes on as it began");
    kept.send("GET /hangs HTTP/1.1\r\nHost: h\r\n\r\n").await;
    assert_eq!(kept.answer().await.unwrap().status, 504);
    // With such a short timeout the write may get a 202.
    assert!([200, 202].contains(&proxy.put("/k", "1").await.status));
    proxy.caught_up().await;
    assert_eq!((nodes[0].count(), nodes[1].count()), (1, 1));
}

#[tokio::test]
async fn the_order_is_another_one_after_the_reload() {
    let node = RecorderNode::start("n");
    // The first delay lets `/second` overtake even on a busy machine. The other shows that it no longer does.
    node.rule(Rule::new(Act::Delay(Duration::from_secs(5))).path("/first").times(1));
    node.rule(Rule::new(Act::Delay(Duration::from_millis(500))).path("/first"));
    let proxy = start(&[&node], "").await;
    for (ordering, expected) in [("path", ["/second", "/first"]), ("global", ["/first", "/second"])] {
        reload(&proxy, file(&[&node], &format!("[updates]\nordering = \"{ordering}\""))).await;
        node.forget();
        let mut first = Raw::connect(proxy.addr).await;
        first.send("PUT /first HTTP/1.1\r\nHost: h\r\nContent-Length: 0\r\n\r\n").await;
        eventually("the first to be in the log", SOON, async || {
            // The write may already be delivered by the first poll.
            (proxy.pending(node.addr()).await == 1 || node.count() > 0).then_some(())
        })
        .await;
        assert_eq!(proxy.put("/second", "").await.status, 200);
        assert_eq!(first.answer().await.unwrap().status, 200);
        let received: Vec<String> = node.entries().into_iter().map(|entry| entry.target).collect();
        assert_eq!(received, expected, "{ordering}");
    }
}

#[tokio::test]
async fn a_write_in_flight_is_not_sent_again_when_the_order_changes() {
    let node = RecorderNode::start("n");
    let sent = Arc::new(AtomicU32::new(0));
    let counted = sent.clone();
    let first = Rule::new(Act::Delay(Duration::from_secs(3))).path("/first");
    node.rule(first.when(move |_| {
        counted.fetch_add(1, Relaxed);
        true
    }));
    let proxy = start(&[&node], "[updates]\nordering = \"path\"").await;
    let mut first = Raw::connect(proxy.addr).await;
    first.send("PUT /first HTTP/1.1\r\nHost: h\r\nContent-Length: 0\r\n\r\n").await;
    eventually("the first to be in flight", SOON, async || (sent.load(Relaxed) > 0).then_some(())).await;
    reload(&proxy, file(&[&node], "[updates]\nordering = \"global\"")).await;
    assert_eq!(proxy.put("/second", "").await.status, 200);
    assert_eq!(first.answer().await.unwrap().status, 200);
    assert_eq!(sent.load(Relaxed), 1);
}

#[tokio::test]
async fn a_bad_file_changes_nothing_and_the_next_good_one_applies() {
    let nodes = RecorderNode::start_many(2);
    let mut proxy = start(&[&nodes[0]], "timeout = \"20s\"").await;
    let bad = file(&[&nodes[0], &nodes[1]], "timeuot = \"1s\"");
    reload(&proxy, bad.clone()).await;
    let (status, condition) = config_becomes(&proxy, false).await;
    assert_eq!((status, &condition["ok"]), (200, &Value::Bool(false)), "{condition}");
    assert!(
        condition["detail"].as_str().unwrap().contains("spawn.toml:4: unknown key 'timeuot'"),
        "{condition}"
    );
    assert_eq!(
        (metric(&proxy, "config_last_reload_ok").await, metric(&proxy, "config_reload_failures_total").await),
        (0, 1)
    );
    assert_eq!(proxy.results("/nodes").await.len(), 1, "nothing of a bad file is applied");
    let line = proxy.process.logs("reload failed").await;
    assert!(line.contains("spawn.toml:4"), "{line}");

    reload(&proxy, "not [ a file".to_owned()).await;
    std::fs::remove_file(proxy.dir.join("spawn.toml")).unwrap();
    proxy.process.hup();
    eventually("the third failure", SOON, async || {
        (metric(&proxy, "config_reload_failures_total").await == 3).then_some(())
    })
    .await;
    assert_eq!((proxy.get("/x").await.status, proxy.put("/x", "").await.status), (200, 200));

    reload(&proxy, file(&[&nodes[0], &nodes[1]], "")).await;
    let (status, condition) = config_becomes(&proxy, true).await;
    assert_eq!((status, &condition["ok"]), (200, &Value::Bool(true)), "{condition}");
    assert_eq!((metric(&proxy, "config_last_reload_ok").await, proxy.results("/nodes").await.len()), (1, 2));
}

#[tokio::test]
async fn unreachable_node_that_leaves_the_file_is_removed_and_gets_its_backlog_when_it_returns() {
    let mut nodes = RecorderNode::start_many(2);
    let proxy = start(&[&nodes[0], &nodes[1]], "").await;
    nodes[1].stop();
    for number in 0..5 {
        assert_eq!(proxy.put(&format!("/k/{number}"), "1").await.status, 200);
    }
    let left = nodes[1].addr();
    let of_left = async || {
        let all = proxy.results("/nodes").await;
        all.into_iter().find(|node| node["port"] == left.port())
    };

    reload(&proxy, file(&[&nodes[0]], "")).await;
    eventually("the node to be gone", SOON, async || of_left().await.is_none().then_some(())).await;
    assert_eq!(proxy.put("/k/5", "1").await.status, 200);
    assert_eq!(proxy.results("/absent-nodes").await[0]["catches_up"], true);

    nodes[1].restart();
    reload(&proxy, file(&[&nodes[0], &nodes[1]], "")).await;
    proxy.caught_up().await;
    assert_eq!(nodes[1].applied(), 6);
    // Without a backlog the node is simply removed.
    reload(&proxy, file(&[&nodes[0]], "")).await;
    eventually("the node to be gone", SOON, async || of_left().await.is_none().then_some(())).await;
}

/// Starts two nodes, queues six writes for the slow second one, and reloads without it.
async fn with_one_that_leaves(more: &str) -> (Vec<RecorderNode>, ProxyProcess) {
    let nodes = RecorderNode::start_many(2);
    // The first write takes longest, so that the queue outlasts a stall before or during a reload.
    nodes[1].rule(Rule::new(Act::Delay(Duration::from_secs(3))).path("/k").times(1));
    nodes[1].rule(Rule::new(Act::Delay(Duration::from_millis(500))).path("/k"));
    let proxy = start(&[&nodes[0], &nodes[1]], more).await;
    for number in 0..6 {
        assert_eq!(proxy.put(&format!("/k?{number}"), "1").await.status, 200);
    }
    reload(&proxy, file(&[&nodes[0]], more)).await;
    assert_eq!(metric(&proxy, "config_last_reload_ok").await, 1);
    let left = proxy.results("/nodes").await.into_iter().find(|node| node["port"] == nodes[1].addr().port());
    assert_eq!(left.expect("it has not gone yet")["draining"], true);
    assert_eq!(proxy.put("/new", "1").await.status, 200);
    (nodes, proxy)
}

fn targets(node: &RecorderNode) -> BTreeSet<String> {
    node.entries().into_iter().map(|entry| entry.target).collect()
}

async fn gets_what_waits_and_nothing_new(more: &str) {
    let (nodes, mut proxy) = with_one_that_leaves(more).await;
    proxy.restart().await;
    eventually("the node to be gone", SOON * 2, async || {
        (proxy.results("/nodes").await.len() == 1).then_some(())
    })
    .await;
    assert_eq!(targets(&nodes[1]), (0..6).map(|number| format!("/k?{number}")).collect());
    assert_eq!(targets(&nodes[0]).len(), 7);
}

#[tokio::test]
async fn a_node_that_leaves_the_file_gets_what_waits_and_nothing_new() {
    gets_what_waits_and_nothing_new("").await;
}

#[tokio::test]
async fn a_node_that_leaves_the_file_is_drained_from_redis_too() {
    let server = Store::Redis.share().await;
    gets_what_waits_and_nothing_new(&format!("log = \"{}\"", server.log_url())).await;
}

/// The leaving node never gets the write, so its refusal cannot be required.
#[tokio::test]
async fn a_node_that_leaves_the_file_keeps_no_write_from_failing() {
    let nodes = RecorderNode::start_many(2);
    nodes[0].rule(Rule::new(Act::Status(500)).path("/refused"));
    nodes[1].rule(Rule::new(Act::Hang).path("/k"));
    let more = "[updates]\nack = \"queued\"";
    let proxy = start(&[&nodes[0], &nodes[1]], more).await;
    assert_eq!(proxy.put("/k", "1").await.status, 202);
    reload(&proxy, file(&[&nodes[0]], more)).await;
    let refused = proxy.put("/refused", "1").await;
    let target = format!("/updates/{}", refused.header("spawn-sequence").unwrap());
    eventually("it to have failed for good", SOON, async || {
        let write = proxy.results(&target).await.remove(0);
        let there = &write["nodes"][nodes[0].addr().to_string()];
        (there["state"] == "delivered" && there["status"] == 500).then_some(())
    })
    .await;
}

#[tokio::test]
async fn a_node_that_is_back_in_the_file_before_it_went_misses_nothing() {
    let (nodes, proxy) = with_one_that_leaves("").await;
    reload(&proxy, file(&[&nodes[0], &nodes[1]], "")).await;
    proxy.caught_up().await;
    assert_eq!(targets(&nodes[1]), targets(&nodes[0]));
    assert!(proxy.results("/nodes").await.iter().all(|node| node["draining"].is_null()));
}

#[tokio::test]
async fn what_the_api_changed_stays_until_the_file_says_otherwise() {
    let nodes = RecorderNode::start_many(3);
    let all = [&nodes[0], &nodes[1], &nodes[2]];
    let mut proxy = start(&all, "").await;
    let target = |node: &RecorderNode| format!("/nodes/{}/{}", node.addr().ip(), node.addr().port());
    assert_eq!(testkit::http::ask("DELETE", &target(&nodes[0])).of(proxy.api).await.status, 200);
    assert_eq!(proxy.change(nodes[1].addr(), r#"{"priority":5}"#).await, 202);
    assert_eq!(proxy.change(nodes[2].addr(), r#"{"maintenance":true}"#).await, 202);
    let expected = proxy.results("/nodes").await;
    assert_eq!(expected.len(), 2);
    reload(&proxy, file(&all, "timeout = \"9s\"")).await;
    assert_eq!(proxy.results("/nodes").await, expected);
    assert!(proxy.process.stop().await.success());
    proxy.restart().await;
    assert_eq!(proxy.results("/nodes").await, expected);
    proxy.restart().await;
    assert_eq!(proxy.results("/nodes").await, expected);
}
