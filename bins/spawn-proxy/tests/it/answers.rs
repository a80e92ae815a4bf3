//! How the proxy interprets a node's response to a write and relays it to the client.

use std::time::{Duration, Instant};

use testkit::http::ask;
use testkit::raw::Raw;
use testkit::{Act, RecorderNode, Rule, eventually};

use crate::harness::{Flags, SOON};

/// A write that every reachable node refuses blocks nothing, although another node is unreachable.
#[tokio::test]
async fn write_refused_by_all_reachable_nodes_is_rejected_unless_it_may_have_had_an_effect() {
    let mut nodes = RecorderNode::start_many(3);
    let proxy = Flags::new().nodes(&nodes).start().await;
    nodes[2].stop();
    proxy.healthy(nodes[2].addr(), false).await;
    for status in [500, 503, 408, 425, 429] {
        let path = format!("/refused/{status}");
        nodes[..2].iter().for_each(|node| node.rule(Rule::new(Act::Status(status)).writes().path(&*path)));
        let begun = Instant::now();
        assert_eq!(proxy.put(&path, "x").await.status, status);
        assert_eq!(proxy.put("/fine", "x").await.status, 200);
        assert!(begun.elapsed() < Duration::from_secs(5), "{status} held up the next one");
    }
    nodes[2].restart();
    proxy.caught_up().await;
    let got: Vec<_> = nodes[2].entries().iter().map(|entry| entry.path().to_owned()).collect();
    assert_eq!(got[0], "/refused/500");
    assert_eq!(got[1..], ["/fine"; 5]);
}

/// The client already has a 202, so the write must not be dropped.
#[tokio::test]
async fn an_accepted_write_is_not_rejected_while_a_node_is_unreachable() {
    let mut nodes = RecorderNode::start_many(2);
    let proxy = Flags::new().nodes(&nodes).and(&["--ack", "queued"]).start().await;
    nodes[1].stop();
    proxy.healthy(nodes[1].addr(), false).await;
    nodes[0].rule(Rule::new(Act::Status(503)).writes().times(2));
    assert_eq!(proxy.put("/kv/a", "x").await.status, 202);
    eventually("the write to be taken", SOON, async || (nodes[0].applied() == 1).then_some(())).await;
    nodes[1].restart();
    proxy.caught_up().await;
    assert_eq!(nodes[1].applied(), 1);
}

#[tokio::test]
async fn an_accepted_write_that_fails_is_stored_by_the_node_that_was_in_maintenance() {
    let nodes = RecorderNode::start_many(2);
    let proxy = Flags::new().nodes(&nodes).and(&["--ack", "queued"]).start().await;
    assert_eq!(proxy.change(nodes[1].addr(), r#"{"maintenance":true}"#).await, 202);
    nodes[0].rule(Rule::new(Act::Status(500)).writes());
    assert_eq!(proxy.put("/kv/a", "x").await.status, 202);
    eventually("the write to fail", SOON, async || (proxy.pending(nodes[0].addr()).await == 0).then_some(()))
        .await;

    assert_eq!(proxy.change(nodes[1].addr(), r#"{"maintenance":false}"#).await, 202);
    assert_eq!(proxy.out_of_sync(nodes[0].addr()).await["reason"], "status");
    assert_eq!(nodes[1].applied(), 1);
    assert_eq!(proxy.get("/kv/a").await.header("spawn-node"), Some(&*nodes[1].addr().to_string()));
}

/// The node refuses the first attempts although its health check passes.
#[tokio::test]
async fn accepted_writes_wait_for_the_only_node_to_be_ready() {
    let node = RecorderNode::start("n");
    node.rule(Rule::new(Act::Status(503)).writes().times(3));
    let proxy = Flags::new().node(node.addr()).and(&["--ack", "queued"]).start().await;
    for target in ["/a", "/b"] {
        assert_eq!(proxy.put(target, "x").await.status, 202);
    }
    proxy.caught_up().await;
    assert_eq!(node.applied(), 2);
}

/// A node's `Retry-After` delays all later writes by at most `--retry-max`.
#[tokio::test]
async fn a_long_retry_after_does_not_stop_the_one_order() {
    let nodes = RecorderNode::start_many(2);
    nodes[1].rule(Rule::new(Act::RetryAfter(429, 3600)).writes().times(1));
    let proxy = Flags::new().nodes(&nodes).and(&["--retry-max", "200ms"]).start().await;
    assert_eq!(proxy.put("/a", "x").await.status, 200);
    assert_eq!(proxy.put("/b", "x").await.status, 200);
    proxy.caught_up().await;
    assert_eq!(nodes[1].applied(), 2);
}

/// Starts a node that answers every PUT with these raw bytes. Returns its address and its count of PUTs.
async fn says(
    answer: &'static [u8],
) -> (std::net::SocketAddr, std::sync::Arc<std::sync::atomic::AtomicUsize>) {
    use tokio::io::{AsyncReadExt, AsyncWriteExt};
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let (addr, writes) =
        (listener.local_addr().unwrap(), std::sync::Arc::<std::sync::atomic::AtomicUsize>::default());
    let count = writes.clone();
    tokio::spawn(async move {
        while let Ok((mut stream, _)) = listener.accept().await {
            let count = count.clone();
            tokio::spawn(async move {
                let mut request = vec![0; 4096];
                let length = stream.read(&mut request).await.unwrap_or(0);
                let write = !request[..length].starts_with(b"GET");
                count.fetch_add(usize::from(write), std::sync::atomic::Ordering::SeqCst);
                let check = b"HTTP/1.1 200 OK\r\nContent-Length: 0\r\nConnection: close\r\n\r\n";
                let _ = stream.write_all(if write { answer } else { check }).await;
            });
        }
    });
    (addr, writes)
}

#[tokio::test]
async fn a_response_that_cannot_be_read_is_504_and_its_write_is_not_repeated() {
    let cases: [(&[u8], u16); 4] = [
        // A legacy space before the colon is tolerated.
        (b"HTTP/1.1 201 Created\r\nX-Old : 1\r\nContent-Length: 2\r\nConnection: close\r\n\r\nok", 201),
        (b"HTTP/1.1 201 Created\r\nContent-Length: many\r\n\r\nok", 504),
        (b"HTTP/1.1 201 Created\r\nContent-", 504),
        (b"HTTP/1.1 201 Created\r\nContent-Length: 100\r\n\r\nok", 504),
    ];
    for (answer, expected) in cases {
        let (node, writes) = says(answer).await;
        let proxy = Flags::new().node(node).and(&["--retry-max", "50ms", "--timeout", "2s"]).start().await;
        let mut client = Raw::connect(proxy.addr).await;
        client.send("POST /x HTTP/1.1\r\nHost: h\r\nContent-Length: 1\r\n\r\nx").await;
        let head = String::from_utf8(client.read_until(b"\r\n\r\n").await.unwrap()).unwrap();
        let status: u16 = head.split(' ').nth(1).unwrap().parse().unwrap();
        assert_eq!(status, expected, "{head} for {}", String::from_utf8_lossy(answer));
        proxy.caught_up().await;
        tokio::time::sleep(Duration::from_millis(300)).await;
        assert_eq!(
            writes.load(std::sync::atomic::Ordering::SeqCst),
            1,
            "{}",
            String::from_utf8_lossy(answer)
        );
    }
}

/// The client gets each chunk as the node sends it, and the next write waits for the response to end. Primary mode does
/// that only for events, since it looks for ids in other responses.
#[tokio::test]
async fn answers_to_writes_stream_in_broadcast_mode() {
    let nodes = RecorderNode::start_many(2);
    let parts = ["one ", "two ", "three"].map(bytes::Bytes::from).to_vec();
    for node in &nodes {
        node.rule(Rule::new(Act::Stream(parts.clone(), Duration::from_millis(700))).writes().path("/chat"));
    }
    let proxy = Flags::new().nodes(&nodes).and(&["--mode", "broadcast"]).start().await;
    // A stall can bunch the chunks once, but a proxy that buffers does so every time.
    for attempt in 1.. {
        let mut client = Raw::connect(proxy.addr).await;
        client.send("POST /chat HTTP/1.1\r\nHost: h\r\nContent-Length: 2\r\n\r\nhi").await;
        client.read_until(b"one").await.unwrap();
        let begun = Instant::now();
        let next = proxy.put("/next", "x");
        let rest = async {
            client.read_until(b"three").await.unwrap();
            begun.elapsed()
        };
        let (next, rest) = tokio::join!(next, rest);
        assert_eq!(next.status, 200);
        if rest > Duration::from_millis(600) {
            break;
        }
        assert!(attempt < 3, "the end came with the beginning");
    }
    proxy.caught_up().await;
    // A response that ends in time is stored in full, so a retry with the same key gets all of it.
    let again = || ask("POST", "/chat").header("Idempotency-Key", "k").body("hi").of(proxy.addr);
    let (first, second) = (again().await, again().await);
    assert_eq!((first.text(), second.text()), ("one two three".into(), "one two three".into()));
    assert_eq!(second.header("idempotency-replayed"), Some("true"));
}

#[tokio::test]
async fn a_request_repeated_while_the_answer_streams_gets_all_of_it() {
    let nodes = RecorderNode::start_many(2);
    let parts = ["one ", "two ", "three"].map(bytes::Bytes::from).to_vec();
    for node in &nodes {
        node.rule(Rule::new(Act::Stream(parts.clone(), Duration::from_millis(700))).writes());
    }
    let proxy = Flags::new().nodes(&nodes).and(&["--mode", "broadcast", "--ack", "all"]).start().await;
    let mut first = Raw::connect(proxy.addr).await;
    first.send("POST /chat HTTP/1.1\r\nHost: h\r\nIdempotency-Key: k\r\nContent-Length: 2\r\n\r\nhi").await;
    first.read_until(b"one").await.unwrap();
    let again = ask("POST", "/chat").header("Idempotency-Key", "k").body("hi").of(proxy.addr).await;
    assert_eq!((again.status, again.text()), (200, "one two three".into()));
}

/// A client that does not read its response blocks no queue.
#[tokio::test]
async fn a_slow_client_holds_up_nothing() {
    let nodes = RecorderNode::start_many(1);
    let large = vec![bytes::Bytes::from(vec![b'x'; 1 << 20]); 40];
    nodes[0].rule(Rule::new(Act::Stream(large, Duration::ZERO)).writes().path("/export"));
    let proxy = Flags::new().nodes(&nodes).start().await;
    let mut client = Raw::connect(proxy.addr).await;
    client.send("POST /export HTTP/1.1\r\nHost: h\r\nContent-Length: 2\r\n\r\nhi").await;
    eventually("the export to begin", SOON, async || (nodes[0].count() > 0).then_some(())).await;
    let begun = Instant::now();
    assert_eq!(proxy.put("/next", "x").await.status, 200);
    assert!(begun.elapsed() < Duration::from_secs(8));
    assert!(client.read_until(b"\r\n\r\n").await.unwrap().starts_with(b"HTTP/1.1 200"));
}
