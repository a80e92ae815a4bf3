//! Protocol upgrades: WebSockets are tunnelled, and nothing else bypasses the log.

use testkit::http::ask;
use testkit::{Act, Raw, RecorderNode, Rule, eventually};

use crate::harness::{Flags, SOON};

/// Nodes that switch to whatever protocol is requested.
fn switching(count: usize) -> Vec<RecorderNode> {
    let nodes = RecorderNode::start_many(count);
    for node in &nodes {
        node.keep_headers();
        node.rule(Rule::new(Act::Echo).when(|request| request.headers.contains_key("upgrade")));
    }
    nodes
}

#[tokio::test]
async fn an_offer_of_http2_is_dropped_and_writes_reach_all_nodes() {
    let nodes = switching(2);
    let proxy = Flags::new().nodes(&nodes).start().await;
    for (method, upgrade) in [("GET", "h2c"), ("POST", "h2c"), ("GET", "TLS/1.2"), ("POST", "websocket")] {
        let answer = ask(method, "/a")
            .header("Connection", "Upgrade, HTTP2-Settings")
            .header("Upgrade", upgrade)
            .header("HTTP2-Settings", "AAMAAABkAAQCAAAAAAIAAAAA")
            .of(proxy.addr)
            .await;
        assert_eq!(answer.status, 200, "{method} with {upgrade}");
    }
    proxy.caught_up().await;
    for node in &nodes {
        let writes = node.entries();
        assert_eq!(writes.len(), 2);
        for entry in writes.into_iter().chain(node.read_entries()) {
            assert_eq!((entry.header("upgrade"), entry.header("http2-settings")), (None, None), "{entry:?}");
            // A write that does harm twice has a connection of its own.
            assert_eq!(entry.header("connection"), (entry.method == "POST").then_some("close"), "{entry:?}");
        }
    }
}

#[tokio::test]
async fn a_websocket_is_connected_through_and_only_the_requests_body_is_limited() {
    let node = switching(1).remove(0);
    let proxy = Flags::new().node(node.addr()).and(&["--max-body", "100KiB"]).start().await;
    let head = "GET /ws HTTP/1.1\r\nHost: h\r\nConnection: keep-alive, Upgrade\r\nUpgrade: h2c, echo\r\n";
    // No body, a buffered body, and a streamed body.
    for length in [0, 9, 90 * 1024] {
        let mut raw = Raw::connect(proxy.addr).await;
        raw.send(format!("{head}Content-Length: {length}\r\n\r\n{}", "x".repeat(length))).await;
        let answer = raw.answer().await.unwrap();
        assert_eq!((answer.status, answer.header("upgrade")), (101, Some("echo")), "{length}");
        let request = eventually("the request to be recorded", SOON, async || {
            node.read_entries()
                .into_iter()
                .find(|entry| entry.length == length as u64 && entry.target == "/ws")
        });
        assert_eq!(request.await.header("upgrade"), Some("echo"));
        // The tunnel carries more than `--max-body`.
        for _ in 0..5 {
            raw.send(format!("{}end", "y".repeat(30 * 1024))).await;
            raw.read_until(b"end").await.unwrap();
        }
    }
    for body in ["Content-Length: 200000\r\n\r\n".to_owned(), chunked(200_000)] {
        let mut raw = Raw::connect(proxy.addr).await;
        raw.send(format!("{head}{body}")).await;
        assert_eq!(raw.answer().await.unwrap().status, 413);
    }
}

fn chunked(length: usize) -> String {
    format!("Transfer-Encoding: chunked\r\n\r\n{length:x}\r\n{}\r\n0\r\n\r\n", "x".repeat(length))
}

#[tokio::test]
async fn an_upgrade_goes_to_the_next_node_and_may_be_refused() {
    let mut nodes = RecorderNode::start_many(2);
    nodes[1].rule(Rule::new(Act::Echo).path("/ws"));
    let proxy = Flags::new().nodes(&nodes).and(&["--check-sec", "3600"]).start().await;
    let upgrade = async |target: &str| {
        let mut raw = Raw::connect(proxy.addr).await;
        let head = "Host: h\r\nConnection: upgrade\r\nUpgrade: echo";
        raw.send(format!("GET {target} HTTP/1.1\r\n{head}\r\n\r\n")).await;
        raw.answer().await.unwrap()
    };
    let answer = upgrade("/plain").await;
    assert_eq!((answer.status, answer.header("upgrade")), (200, None));
    nodes[0].stop();
    let answer = upgrade("/ws").await;
    assert_eq!((answer.status, answer.header("spawn-node")), (101, Some(&*nodes[1].addr().to_string())));
}

#[tokio::test]
async fn unrequested_protocol_switch_counts_as_a_broken_connection() {
    let node = RecorderNode::start("n");
    node.rule(Rule::new(Act::Echo).path("/odd"));
    let proxy = Flags::new().node(node.addr()).start().await;
    let answer = proxy.get("/odd").await;
    assert_eq!(answer.status, 503);
    assert!(answer.text().contains("without being asked"), "{}", answer.text());
}
