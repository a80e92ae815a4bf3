//! `--ack`: how many nodes must answer a write before the client gets its response.

use std::time::Duration;

use testkit::http::ask;
use testkit::{Act, RecorderNode, Rule, TempDir};

use crate::harness::{Flags, Proxy};

/// Three nodes that answer writes at once, after 100 ms, and after `longest`.
async fn staggered(ack: &str, longest: Duration, timeout: &str) -> (Vec<RecorderNode>, Proxy) {
    let nodes = RecorderNode::start_many(3);
    nodes[1].rule(Rule::new(Act::Delay(Duration::from_millis(100))).writes());
    nodes[2].rule(Rule::new(Act::Delay(longest)).writes());
    let proxy = Flags::new().nodes(&nodes).and(&["--ack", ack, "--timeout", timeout]).start().await;
    (nodes, proxy)
}

fn applied(nodes: &[RecorderNode]) -> Vec<usize> {
    nodes.iter().map(RecorderNode::applied).collect()
}

#[tokio::test]
async fn all_means_that_every_node_has_answered() {
    let (nodes, proxy) = staggered("all", Duration::from_millis(600), "30s").await;
    let answer = proxy.put("/k", "1").await;
    assert_eq!(answer.status, 200);
    assert_eq!(applied(&nodes), [1, 1, 1]);
    let named = answer.header("spawn-node").unwrap();
    assert!(nodes.iter().any(|node| node.addr().to_string() == named), "{named}");
}

#[tokio::test]
async fn quorum_means_that_most_have_answered_and_waits_for_no_more() {
    let (nodes, proxy) = staggered("quorum", Duration::from_secs(20), "30s").await;
    assert_eq!(proxy.put("/k", "1").await.status, 200);
    assert_eq!(applied(&nodes), [1, 1, 0]);
}

#[tokio::test]
async fn missing_acks_after_timeout_are_202_with_the_nodes_that_answered() {
    let (mut nodes, proxy) = staggered("all", Duration::ZERO, "5s").await;
    nodes[2].stop();
    let answer = ask("PUT", "/k").header("Prefer", "respond-async").body("1").of(proxy.addr).await;
    assert_eq!(answer.status, 202, "{}", answer.text());
    let location = answer.header("location").unwrap();
    assert!(location.ends_with("/updates/1"), "{location}");
    let answered = answer.json()["answered"].clone();
    let mut named: Vec<_> =
        answered.as_object().unwrap().iter().map(|(node, status)| (node.clone(), status.clone())).collect();
    named.sort_by(|a, b| a.0.cmp(&b.0));
    let mut expected: Vec<_> = nodes[..2].iter().map(|node| (node.addr().to_string(), 200.into())).collect();
    expected.sort_by(|a, b| a.0.cmp(&b.0));
    assert_eq!(named, expected);
    // A node in maintenance does not count.
    assert_eq!(proxy.change(nodes[2].addr(), r#"{"maintenance":true}"#).await, 202);
    assert_eq!(proxy.put("/k", "2").await.status, 200);
}

#[tokio::test]
async fn missing_acks_are_504_for_a_client_that_has_not_asked_for_202() {
    let mut nodes = RecorderNode::start_many(2);
    let dir = TempDir::new();
    let flags = Flags::new().nodes(&nodes).and(&["--ack", "all"]);
    let proxy = flags.settings(&dir, "updates.timeout = '1s'").start().await;
    nodes[1].stop();

    let response = proxy.put("/k", "1").await;
    assert_eq!(response.status, 504, "{}", response.text());
    assert!(response.text().contains("/updates/1"), "{}", response.text());
}
