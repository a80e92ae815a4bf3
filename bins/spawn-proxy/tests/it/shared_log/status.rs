//! `spawn-proxy status` names what is missing. The guide to three machines shows it with all parts.

use testkit::http::ask;
use testkit::{Program, RecorderNode, RedisServer, eventually};

use super::flags;
use crate::harness::{Flags, Proxy, SOON};

/// Waits until the command exits with `code` and prints all of `words`.
async fn says(proxy: &Proxy, code: i32, words: &[&str]) {
    eventually(format!("status to say {words:?}"), SOON, async || {
        let arguments = ["status", "--api-port", &proxy.api.port().to_string()];
        let mut process = Program::new(env!("CARGO_BIN_EXE_spawn-proxy")).args(arguments).start();
        let (ended, text) =
            (process.ended(SOON).await, [process.stdout(), process.log()].concat().join("\n"));
        (ended.code() == Some(code) && words.iter().all(|word| text.contains(word))).then_some(())
    })
    .await;
}

#[tokio::test]
async fn a_single_proxy_cannot_be_lost() {
    let mut nodes = RecorderNode::start_many(3);
    let mut proxy = Flags::new().nodes(&nodes).and(&["--check-sec", "1"]).spawn().await;
    says(&proxy, 1, &[&nodes[2].addr().to_string(), "serving", "alone", "the only copy of the log"]).await;
    nodes.pop();
    says(&proxy, 1, &["down", "2 node(s) serve clients and keep up, but 3 are needed"]).await;
    proxy.process.stop().await;
    says(&proxy, 3, &["does not respond"]).await;
}

#[tokio::test]
async fn nodes_that_may_have_returned_empty_do_not_count() {
    let nodes = RecorderNode::start_many(3);
    let proxy = Flags::new().nodes(&nodes).start().await;
    // It leaves nothing to probe.
    ask("POST", "/action").of(proxy.addr).await;
    proxy.caught_up().await;

    for node in &nodes[1..] {
        proxy.change(node.addr(), r#"{"maintenance":true}"#).await;
        proxy.change(node.addr(), r#"{"maintenance":false}"#).await;
    }
    says(&proxy, 1, &["It is unchecked", "1 node(s) are known to have their data"]).await;

    ask("POST", &format!("/nodes/127.0.0.1/{}/in-sync", nodes[1].addr().port())).of(proxy.api).await;
    says(&proxy, 1, &["the only copy of the log"]).await;
}

#[tokio::test]
async fn any_proxy_names_a_silent_one_and_a_redis_that_is_alone_or_gone() {
    let (redis, nodes) = (RedisServer::start().await, RecorderNode::start_many(2));
    let first = flags(&redis).nodes(&nodes).start().await;
    says(&first, 1, &["leader", "no other proxy is ready to lead"]).await;
    let mut second = flags(&redis).nodes(&nodes).spawn().await;
    says(&second, 1, &["leader", "follower", "master", "Run three Redis servers with Sentinel"]).await;
    second.process.kill9();
    says(&first, 1, &[&format!(":{} ", second.api.port()), "silent", "no other proxy"]).await;
    drop(redis);
    says(&first, 1, &["waiting", "unreachable", "writes cannot be stored"]).await;
}
