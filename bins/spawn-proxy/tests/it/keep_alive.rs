//! Nodes that serve one connection at a time work, and others keep their idle connections.

use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::SeqCst};
use std::time::Duration;

use futures_util::future::join_all;
use testkit::{Raw, Store};
use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader};
use tokio::net::TcpListener;

use crate::harness::Flags;
use crate::plain_node::{OK, PlainNode};
use crate::shared_log::flags;

/// Accepts the next connection only when the client has closed this one. Requests must have no body.
async fn start_serial_node() -> SocketAddr {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap();
    tokio::spawn(async move {
        while let Ok((mut stream, _)) = listener.accept().await {
            let (reader, mut writer) = stream.split();
            let mut lines = BufReader::new(reader).lines();
            while let Ok(Some(line)) = lines.next_line().await {
                if line.is_empty() {
                    let _ = writer.write_all(OK.as_bytes()).await;
                }
            }
        }
    });
    address
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_that_serves_one_connection_at_a_time_gets_the_requests_of_all_workers() {
    let share = Store::Redis.share().await;
    for flags in [Flags::new(), flags(&share)] {
        let node = start_serial_node().await;
        let proxy = flags.node(node).and(&["--workers", "4"]).start().await;

        let client = async || {
            for _ in 0..10 {
                assert_eq!(proxy.get("/a").await.status, 200);
                assert_eq!(proxy.put("/a", "").await.status, 200);
            }
        };
        client().await;
        join_all([client(), client(), client()]).await;
    }
}

#[tokio::test]
async fn a_slow_node_keeps_its_connections() {
    let connections = Arc::new(AtomicUsize::new(0));
    let counted = connections.clone();
    let node = PlainNode::answering(Duration::from_millis(300), move |number, head| {
        counted.fetch_add(usize::from(number == 0 && head.starts_with("GET /slow")), SeqCst);
        Some(OK.into())
    })
    .await;
    let proxy = Flags::new().node(node.addr).and(&["--workers", "1", "--check-sec", "3600"]).start().await;

    let client = async |requests| {
        let mut raw = Raw::connect(proxy.addr).await;
        for _ in 0..requests {
            raw.send("GET /slow HTTP/1.1\r\nHost: h\r\n\r\n").await;
            assert_eq!(raw.answer().await.unwrap().status, 200);
        }
    };
    join_all([client(10), client(10)]).await;

    // The third client needs a new connection, whose slow response must not close the other two.
    let before = connections.load(SeqCst);
    join_all([client(4), client(4), client(4)]).await;
    assert!(connections.load(SeqCst) - before <= 1);
}
