//! Responses to writes received by the proxy that does not deliver them.

use std::time::Duration;

use testkit::http::ask;
use testkit::{Act, RecorderNode, Rule, Share, Store, eventually};

use super::{flags, leader};
use crate::harness::{Proxy, SOON};

/// `count` nodes, the last one unreachable, and two proxies. The first proxy delivers to every node.
async fn with_unreachable_node(count: usize, more: &[&str]) -> (Share, Vec<RecorderNode>, [Proxy; 2]) {
    let (server, mut nodes) = (Store::Redis.share().await, RecorderNode::start_many(count));
    let start = || flags(&server).nodes(&nodes).and(more).start();
    let first = start().await;
    leader(std::slice::from_ref(&first)).await;
    let proxies = [first, start().await];
    let last = &mut nodes[count - 1];
    last.stop();
    proxies[0].healthy(last.addr(), false).await;
    (server, nodes, proxies)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn write_accepted_by_another_proxy_is_not_rejected_while_a_node_is_unreachable() {
    let (_server, mut nodes, [delivers, other]) = with_unreachable_node(2, &["--timeout", "300ms"]).await;
    // The second write is first sent, and refused once, after its client has a 202.
    nodes[0].rule(Rule::new(Act::Late(Duration::from_secs(6))).writes().path("/slow"));
    nodes[0].rule(Rule::new(Act::Status(503)).writes().path("/k").times(1));
    for (proxy, target) in [(&delivers, "/slow"), (&other, "/k")] {
        let write = ask("PUT", target).header("Prefer", "respond-async").body("v");
        assert_eq!(write.of(proxy.addr).await.status, 202);
    }
    eventually("both to be taken", SOON, async || (nodes[0].applied() == 2).then_some(())).await;
    nodes[1].restart();
    delivers.caught_up().await;
    assert_eq!(nodes[1].applied(), 2);
}

/// The refused write does not block later ones either.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_refusal_reaches_clients_of_both_proxies_while_a_node_is_unreachable() {
    let (_server, nodes, proxies) = with_unreachable_node(2, &[]).await;
    nodes[0].rule(Rule::new(Act::Status(500)).writes().path("/refused"));
    for proxy in &proxies {
        assert_eq!(proxy.put("/refused", "v").await.status, 500);
        assert_eq!(proxy.put("/fine", "v").await.status, 200);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_answer_in_parts_reaches_the_other_proxys_client_while_a_node_is_unreachable() {
    let (_server, nodes, [_delivers, other]) = with_unreachable_node(3, &["--timeout", "5s"]).await;
    for node in &nodes {
        let parts = ["one ", "two"].map(bytes::Bytes::from).to_vec();
        node.rule(Rule::new(Act::Stream(parts, Duration::from_millis(200))).writes());
    }
    let answer = other.put("/k", "v").await;
    assert_eq!((answer.status, answer.text()), (200, "one two".to_owned()));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn large_bodies_pass_through_a_follower_in_both_directions() {
    let (_server, nodes, [_leader, follower]) = with_unreachable_node(2, &["--timeout", "20s"]).await;
    let large: String = (0..400_000).map(|number| format!("{number} ")).collect();
    nodes[0].rule(Rule::new(Act::Stream(vec![large.clone().into()], Duration::ZERO)).writes());
    let answer = follower.put("/k", &large).await;
    assert!(answer.status == 200 && answer.text() == large, "{}", answer.status);
    assert_eq!(follower.results("/updates/1").await[0]["bytes"], large.len());
}
