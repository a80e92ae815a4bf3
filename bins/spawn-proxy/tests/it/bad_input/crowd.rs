//! Many, slow and disconnecting clients delay no other client and leak no resources.

use std::time::{Duration, Instant};

use testkit::http::ask;
use testkit::{Act, Program, Raw, RecorderNode, Rule, TempDir, eventually};

use super::{before, proxy_before};
use crate::harness::{Flags, Proxy, ProxyProcess, SOON};

/// Raises the limit of open files, checks that it allows the `requested` connections, and returns their number.
fn connections(requested: usize) -> usize {
    use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
    let limit = getrlimit(Resource::Nofile);
    let _ = setrlimit(Resource::Nofile, Rlimit { current: limit.maximum, ..limit });
    let most = getrlimit(Resource::Nofile)
        .current
        .map_or(usize::MAX, |most| usize::try_from(most).unwrap_or(usize::MAX));
    // The proxy admits clients for three eighths of its limit.
    let needed = requested * 8 / 3 + 1_000;
    assert!(most >= needed, "this test needs {needed} open files, and `ulimit -Hn` is {most}");
    requested
}

/// Sends one read on each connection, in batches.
async fn use_all(connections: Vec<Raw>) -> Vec<Raw> {
    let mut used = Vec::with_capacity(connections.len());
    let mut rest = connections.into_iter();
    loop {
        let mut batch: Vec<Raw> = rest.by_ref().take(200).collect();
        if batch.is_empty() {
            return used;
        }
        for raw in &mut batch {
            raw.send("GET /one HTTP/1.1\r\nHost: h\r\n\r\n").await;
        }
        for raw in &mut batch {
            assert_eq!(raw.answer().await.expect("an answer").status, 200);
        }
        used.append(&mut batch);
    }
}

async fn prompt(proxy: &Proxy) {
    let begun = Instant::now();
    for number in 0..20 {
        assert_eq!(proxy.get(&format!("/x/{number}")).await.status, 200);
        assert_eq!(proxy.put(&format!("/x/{number}"), "1").await.status, 200);
    }
    assert!(begun.elapsed() < SOON / 3, "40 requests took {:?}", begun.elapsed());
}

#[tokio::test]
async fn seven_thousand_idle_connections_are_no_burden() {
    let count = connections(7_000);
    let node = RecorderNode::start("n");
    let proxy = Flags::new().node(node.addr()).spawn().await;
    prompt(&proxy).await;
    let before = proxy.process.rss();
    let each = |now: u64| now.saturating_sub(before) / count as u64;
    let mut idle = Vec::with_capacity(count);
    for _ in 0..count {
        idle.push(Raw::connect(proxy.addr).await);
    }
    prompt(&proxy).await;
    let fresh = each(proxy.process.rss());
    let idle = use_all(idle).await;
    prompt(&proxy).await;
    let used = each(proxy.process.rss());
    println!(
        "IDLE: {fresh} bytes for a connection that sent nothing, {used} for one between requests, of {count}"
    );
    assert!(fresh < 64 * 1024 && used < 64 * 1024, "{fresh} and {used} bytes a connection");
    drop(idle);
    prompt(&proxy).await;
}

#[tokio::test]
async fn a_thousand_slow_clients_of_each_kind_take_little_memory() {
    let count = connections(3_000) / 3;
    let node = RecorderNode::start("n");
    node.rule(Rule::new(Act::Answer(200, Vec::new(), vec![b'x'; 300_000].into())).path("/large"));
    // On a busy machine a health check could time out.
    let proxy = Flags::new().node(node.addr()).and(&["--check-sec", "1h"]).spawn().await;
    assert_eq!(proxy.put("/x", "1").await.status, 200);
    let half = "x".repeat(30_000);
    let mut slow = Vec::with_capacity(3 * count);
    // `most` is the memory limit per client, in KiB.
    for (kind, begun, most) in [
        ("heads", "GET /slow HTTP/1.1\r\nHost: h\r\nX: ".to_owned(), 16),
        ("bodies", format!("PUT /slow HTTP/1.1\r\nHost: h\r\nContent-Length: 60000\r\n\r\n{half}"), 96),
        ("readers", "GET /large HTTP/1.1\r\nHost: h\r\n\r\n".to_owned(), 160),
    ] {
        let before = proxy.process.rss();
        for _ in 0..count {
            let mut raw = Raw::connect_narrow(proxy.addr).await;
            raw.send(&begun).await;
            slow.push(raw);
        }
        assert_eq!(proxy.put("/x", "1").await.status, 200);
        let each = (proxy.process.rss().saturating_sub(before) / count as u64) >> 10;
        println!("SLOW {kind}: {each} KiB each, of {count}");
        assert!(each < most, "{each} KiB for each of the slow {kind}");
    }
    assert_eq!(slow.pop().unwrap().answer().await.unwrap().body.len(), 300_000);
}

#[tokio::test]
async fn slow_heads_and_bodies_time_out_without_delaying_other_clients() {
    let node = RecorderNode::start("n");
    let timeouts = ["--header-timeout", "2s", "--body-timeout", "2s", "--timeout", "5s"];
    let proxy = before(&node, &timeouts).spawn().await;
    let heads = [
        "GET /slow HTTP/1.1\r\nHost: h\r\nX: xxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxx",
        "PUT /slow HTTP/1.1\r\nHost: h\r\nContent-Length: 100000\r\n\r\n",
        "GET /slow HTTP/1.1\r\nHost: h\r\nContent-Length: 1000\r\n\r\n",
        "GET /slow HTTP/1.1\r\nHost: h\r\nContent-Length: 100000\r\n\r\n",
        "GET /slow HTTP/1.1\r\nHost: h\r\nTransfer-Encoding: chunked\r\n\r\n186a0\r\n",
        "PUT /slow HTTP/1.1\r\nHost: h\r\nTransfer-Encoding: chunked\r\n\r\n186a0\r\n",
    ];
    let slow = heads.iter().map(async |head| {
        let mut raw = Raw::connect(proxy.addr).await;
        let body = head.contains("\r\n\r\n");
        let mut bytes = head.bytes();
        if body {
            raw.send(bytes.by_ref().collect::<Vec<u8>>()).await;
        }
        let mut bytes = bytes.chain(std::iter::repeat(b'x'));
        // One byte at a time with no long pause: the overall rate must trigger the timeout.
        let drip = async {
            loop {
                raw.send([bytes.next().unwrap_or(b'x')]).await;
                tokio::time::sleep(Duration::from_millis(100)).await;
            }
        };
        let _ = tokio::time::timeout(Duration::from_millis(4400), drip).await;
        let answer = raw.answer().await;
        assert!(answer.as_ref().map_or(!body, |answer| answer.status == 408), "{head:?}: {answer:?}");
        assert!(
            answer.is_err() || {
                raw.closed().await;
                true
            }
        );
    });
    let others = async {
        loop {
            prompt(&proxy).await;
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
    };
    tokio::select! { _ = futures_util::future::join_all(slow) => {}, () = others => unreachable!() }
    assert!(node.entries().iter().all(|entry| entry.target != "/slow"));
    // A slow client must not count as a node failure.
    let log = proxy.process.log();
    assert!(!log.iter().any(|line| line.contains("taking it out")), "{log:?}");
}

#[tokio::test]
async fn a_pause_in_a_large_read_is_not_the_nodes_fault() {
    let node = RecorderNode::start("n");
    let proxy = proxy_before(&node, &["--timeout", "3s", "--body-timeout", "20s"]).await;
    let mut raw = Raw::connect(proxy.addr).await;
    raw.send("GET /large HTTP/1.1\r\nHost: h\r\nContent-Length: 100000\r\n\r\n").await;
    raw.send(vec![b'x'; 90_000]).await;
    tokio::time::sleep(Duration::from_secs(4)).await;
    raw.send(vec![b'x'; 10_000]).await;
    assert_eq!(raw.answer().await.unwrap().status, 200);
    node.rule(Rule::new(Act::Hang).path("/stuck"));
    raw.send("GET /stuck HTTP/1.1\r\nHost: h\r\nContent-Length: 100000\r\n\r\n").await;
    raw.send(vec![b'x'; 100_000]).await;
    assert_eq!(raw.answer().await.unwrap().status, 504);
}

#[tokio::test]
async fn disconnect_within_a_body_stores_no_write() {
    let node = RecorderNode::start("n");
    let proxy = proxy_before(&node, &[]).await;
    for (number, head) in [
        "PUT /half HTTP/1.1\r\nHost: h\r\nContent-Length: 10\r\n\r\nhello",
        "PUT /half HTTP/1.1\r\nHost: h\r\nTransfer-Encoding: chunked\r\n\r\n5\r\nhello\r\n",
        "PUT /half HTTP/1.1\r\nHost: h\r\nTransfer-Encoding: chunked\r\n\r\n5\r\nhello\r\n0\r\n",
        "PUT /half HTTP/1.1\r\nHost: h\r\nContent-Length: 10\r\n\r\n",
        "PUT /half HTTP/1.1\r\nHost: h\r\nContent-Le",
    ]
    .into_iter()
    .enumerate()
    {
        let mut raw = Raw::connect(proxy.addr).await;
        raw.send(head).await;
        if number % 2 == 0 {
            raw.reset();
        } else {
            drop(raw);
        }
    }
    let mut large = Raw::connect(proxy.addr).await;
    large.send("PUT /half HTTP/1.1\r\nHost: h\r\nContent-Length: 10000000\r\n\r\n").await;
    large.send(vec![b'x'; 5_000_000]).await;
    drop(large);
    // Aborted writes leave no trace: the next write gets sequence 1, and no body stays on disk.
    let answer = proxy.put("/whole", "1").await;
    assert_eq!((answer.status, answer.header("spawn-sequence")), (200, Some("1")));
    proxy.caught_up().await;
    assert_eq!((node.count(), proxy.results("/updates").await.len()), (1, 1));
    let parts = proxy.dir.join("data/log/spool");
    eventually("spooled parts to be removed", SOON, async || files_in(&parts).is_empty().then_some(())).await;
}

fn files_in(folder: &std::path::Path) -> Vec<std::path::PathBuf> {
    std::fs::read_dir(folder).into_iter().flatten().flatten().map(|entry| entry.path()).collect()
}

#[tokio::test]
async fn disconnect_after_the_body_keeps_the_write() {
    let nodes = RecorderNode::start_many(2);
    let proxy = Flags::new().nodes(&nodes).start().await;
    for number in 0..50 {
        let mut raw = Raw::connect(proxy.addr).await;
        let body = "x".repeat(if number % 10 == 0 { 100_000 } else { 10 });
        raw.send(format!(
            "PUT /gone/{number} HTTP/1.1\r\nHost: h\r\nContent-Length: {}\r\n\r\n{body}",
            body.len()
        ))
        .await;
        drop(raw);
    }
    eventually("all 50 writes on both nodes", SOON, async || {
        nodes.iter().all(|node| node.applied() == 50).then_some(())
    })
    .await;
    proxy.caught_up().await;
}

#[tokio::test]
async fn connections_beyond_the_limit_wait_their_turn() {
    let node = RecorderNode::start("n");
    let proxy = proxy_before(&node, &["--max-connections", "3"]).await;
    let mut held = Vec::new();
    for _ in 0..3 {
        let mut raw = Raw::connect(proxy.addr).await;
        raw.send("GET /held HTTP/1.1\r\nHost: h\r\n\r\n").await;
        assert_eq!(raw.answer().await.unwrap().status, 200);
        held.push(raw);
    }
    let waiting = ask("GET", "/waiting").of(proxy.addr);
    tokio::pin!(waiting);
    assert!(
        tokio::time::timeout(Duration::from_millis(300), &mut waiting).await.is_err(),
        "served beyond the limit"
    );
    assert_eq!(proxy.api("/queues").await["data"]["success"], true, "the API has places of its own");
    held.pop();
    assert_eq!(waiting.await.status, 200);
}

#[tokio::test]
async fn clients_cannot_take_the_files_that_requests_need() {
    let node = RecorderNode::start("n");
    let dir = TempDir::new();
    let program =
        Program::new("prlimit").args(["--nofile=200:200", env!("CARGO_BIN_EXE_spawn-proxy")]).args([
            "--log-format=json",
            "--host=127.0.0.1",
            "--port=0",
            "--api-port=0",
            "--workers=1",
            "--max-connections=1000",
            "--node",
            &node.addr().to_string(),
            "--data-dir",
            &dir.join("data").display().to_string(),
        ]);
    let proxy = ProxyProcess::of(program.start(), dir).await;
    let mut crowd = Vec::new();
    for _ in 0..300 {
        crowd.push(Raw::connect(proxy.addr).await);
    }
    let files = format!("/proc/{}/fd", proxy.process.pid());
    let open = || std::fs::read_dir(&files).map_or(0, Iterator::count);
    eventually("as many to be let in as may", SOON, async || (open() > 80).then_some(())).await;
    for raw in &mut crowd[..70] {
        raw.send("GET /x HTTP/1.1\r\nHost: h\r\n\r\nPUT /x HTTP/1.1\r\nHost: h\r\nContent-Length: 0\r\n\r\n")
            .await;
    }
    for raw in &mut crowd[..70] {
        assert_eq!((raw.answer().await.unwrap().status, raw.answer().await.unwrap().status), (200, 200));
    }
    let log = proxy.process.log();
    assert!(log.iter().any(|line| line.contains("max-connections was lowered")), "{log:?}");
    assert!(!log.iter().any(|line| line.contains("cannot accept")), "{log:?}");
}
