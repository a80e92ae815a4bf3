//! A proxy that keeps running after it loses its lease.

use std::net::SocketAddr;
use std::sync::{Arc, Mutex};

use testkit::http::{ask, get};
use testkit::{Act, FaultLink, RecorderNode, Rule, Share, Store, TempDir, eventually};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};

use super::{HeldLease, flags, leader, leads, log_name, post};
use crate::harness::{Flags, Proxy, SOON};

fn takeover_in(seconds: u64, dir: &TempDir) -> [String; 2] {
    let config = dir.write("spawn.toml", format!("[updates]\ntakeover = \"{seconds}s\"\n"));
    ["--config".to_owned(), config.to_str().unwrap().to_owned()]
}

/// Two proxies: the first reaches Redis through `link` and delivers to these nodes; the second stands by.
async fn cuttable(
    link: &FaultLink,
    server: &Share,
    nodes: &[SocketAddr],
    takeover: u64,
    more: &[&str],
) -> [Proxy; 2] {
    let log = format!("{}?stream={}", server.url_at(link.addr()), log_name(server));
    let start = async |flags: Flags| {
        let dir = TempDir::new();
        let config = takeover_in(takeover, &dir);
        let flags = nodes.iter().fold(flags, |flags, node| flags.node(*node));
        flags.and(more).and(&config.each_ref().map(String::as_str)).start_in(dir).await
    };
    let first = start(Flags::new().and(&["--log", &log])).await;
    leader(std::slice::from_ref(&first)).await;
    [first, start(flags(server)).await]
}

/// An event at a mock node that never answers its first write.
#[derive(Debug, Clone, PartialEq, Eq)]
enum Event {
    Write {
        attempt: u32,
        term: u64,
    },
    /// The connection that carried the first write was closed.
    Dropped,
}

type NodeRecord = Arc<Mutex<Vec<Event>>>;

async fn serve(mut stream: TcpStream, record: NodeRecord) -> Option<()> {
    loop {
        let mut head = Vec::new();
        while !head.ends_with(b"\r\n\r\n") {
            head.push(stream.read_u8().await.ok()?);
        }
        let head = String::from_utf8(head).ok()?.to_lowercase();
        if head.starts_with("put") {
            let number = |name: &str| {
                let line = head.lines().find_map(|line| line.strip_prefix(name))?;
                line.trim().parse::<u64>().ok()
            };
            let mut body = vec![0; usize::try_from(number("content-length:")?).ok()?];
            stream.read_exact(&mut body).await.ok()?;
            let attempt = u32::try_from(number("spawn-attempt:")?).ok()?;
            let first = {
                let mut record = record.lock().unwrap();
                record.push(Event::Write { attempt, term: number("spawn-term:")? });
                record.len() == 1
            };
            if first {
                while stream.read_u8().await.is_ok() {}
                record.lock().unwrap().push(Event::Dropped);
                return None;
            }
        }
        stream.write_all(b"HTTP/1.1 200 OK\r\nContent-Length: 0\r\n\r\n").await.ok()?;
    }
}

/// Waits for a real expiry: only the first proxy's own clock may end its delivery.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn open_delivery_is_dropped_before_another_proxy_takes_over() {
    let (server, record) = (Store::Redis.share().await, NodeRecord::default());
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let node = listener.local_addr().unwrap();
    let own = record.clone();
    tokio::spawn(async move {
        while let Ok((stream, _)) = listener.accept().await {
            tokio::spawn(serve(stream, own.clone()));
        }
    });
    let link = FaultLink::to(server.addr());
    // Above the minimum takeover time, so that a busy machine does not lose the lease before the cut.
    let [first, second] = cuttable(&link, &server, &[node], 8, &["--timeout", "1s"]).await;
    // A term that a client sends is ignored.
    let write = ask("PUT", "/k").header("Spawn-Term", 999_999_999_999_999_999_u64).body("v");
    assert_eq!(write.header("Prefer", "respond-async").of(second.addr).await.status, 202);
    eventually("it to be under way from the first", SOON, async || {
        (record.lock().unwrap().len() == 1).then_some(())
    })
    .await;
    // A sync that waits for this delivery gets a retryable error when the lease moves.
    let (api, sync) = (first.api, format!("/nodes/{}/{}/sync?from=start", node.ip(), node.port()));
    let sync = tokio::spawn(async move { ask("POST", &sync).of(api).await });
    // Nothing shows that it has arrived, and after the cut it would wait for a leader instead.
    tokio::time::sleep(std::time::Duration::from_secs(1)).await;
    link.cut();
    let events = eventually("the second proxy to deliver", SOON, async || {
        Some(record.lock().unwrap().clone()).filter(|events| events.len() >= 3)
    })
    .await;
    let [Event::Write { attempt: 1, term: before }, Event::Dropped, Event::Write { attempt: 2, term: after }] =
        events[..]
    else {
        panic!("{events:?}")
    };
    assert!(before < after && after < 999_999_999_999_999_999, "{before} {after}");
    let sync = sync.await.unwrap();
    assert_eq!(sync.status, 503, "{}", sync.text());
    link.heal();
    second.caught_up().await;
    eventually("the first proxy to be back", SOON, async || {
        (get(first.api, "/readyz").await.status == 200).then_some(())
    })
    .await;
    first.caught_up().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn proxy_without_the_lease_learns_of_retried_dead_letters() {
    let (server, nodes) = (Store::Redis.share().await, RecorderNode::start_many(2));
    let link = FaultLink::to(server.addr());
    let addresses = [nodes[0].addr(), nodes[1].addr()];
    let more = ["--max-attempts", "1", "--retry-max", "20ms", "--timeout", "2s"];
    // On a busy machine, a shorter lease is lost again and again.
    let [first, second] = cuttable(&link, &server, &addresses, 8, &more).await;
    let sick = &nodes[1];
    sick.rule(Rule::new(Act::Status(503)).writes());
    assert!([200, 202].contains(&first.put("/a", "v").await.status));
    eventually("a dead letter", SOON, async || {
        (first.results("/dead-letters").await.len() == 1).then_some(())
    })
    .await;
    let leases = HeldLease::of(&first, &server).await;
    link.cut();
    leases.end(&server).await;
    leader(std::slice::from_ref(&second)).await;
    link.heal();
    eventually("the first proxy to notice", SOON, async || (!leads(&first).await).then_some(())).await;
    sick.heal();
    assert_eq!(second.change(nodes[0].addr(), r#"{"maintenance":true}"#).await, 202);
    let min_sequence =
        async |proxy: &Proxy| ask("GET", "/a").header("Spawn-Min-Sequence", 1).of(proxy.addr).await.status;
    assert_eq!(min_sequence(&second).await, 503, "it was given up there");
    let retry = format!("/dead-letters/{}/1/retry", sick.addr());
    let answer = post(&second, &retry).await;
    assert_eq!(answer.status, 202, "{}", answer.text());
    for proxy in [&second, &first] {
        eventually("the node to have it", SOON, async || (min_sequence(proxy).await == 200).then_some(()))
            .await;
    }
}
