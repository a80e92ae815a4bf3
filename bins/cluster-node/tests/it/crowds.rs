//! Load: many unauthenticated connections, and many API callers while the configuration changes.

use std::net::SocketAddr;
use std::sync::atomic::{AtomicUsize, Ordering::SeqCst};
use std::time::{Duration, Instant};

use cluster::{Identity, Keyring, Node as Peer, Verdict, probe};
use serde_json::json;
use testkit::http::get;
use testkit::{Raw, Rng};
use tokio::task::JoinSet;

use crate::harness::*;

/// Number of concurrent unauthenticated connections in each round.
const CROWD: usize = 50;
/// Maximum growth of a node's memory, however many connections there are.
const GROWTH: u64 = 32 << 20;
/// Number of concurrent API callers.
const CALLERS: usize = 200;

fn rounds() -> usize {
    std::env::var("MUSTER_KILLS").ok().and_then(|text| text.parse().ok()).unwrap_or(4)
}

/// The greeting of an unencrypted ZeroMQ connection.
fn greeting() -> Vec<u8> {
    [&[0xff, 0, 0, 0, 0, 0, 0, 0, 1, 0x7f, 3, 0][..], b"NULL", &[0; 48]].concat()
}

/// Connects with a wrong secret, an unknown name, no encryption, random bytes, or half a greeting.
async fn stranger(kind: usize, to: SocketAddr, of: [Identity; 2], noise: Vec<u8>) {
    let mut raw = match kind {
        0 | 1 => {
            let name = ["n2", "n9"][kind];
            let findings =
                probe(name, &of[kind], &Peer::new("n1", format!("tcp://{to}")), SOON).await.unwrap();
            // Under load a handshake may time out at the node, which looks like a key mismatch.
            let refused = [Verdict::OtherKeyThere, Verdict::NotConfiguredThere];
            return assert!(refused.contains(&findings[0].verdict), "{findings:?}");
        }
        _ => Raw::connect(to).await,
    };
    match kind {
        2 => raw.send(greeting()).await,
        3 => {
            raw.send(noise).await;
            raw.finish().await;
        }
        _ => {
            for byte in greeting().into_iter().take(20) {
                raw.send([byte]).await;
                tokio::time::sleep(Duration::from_millis(5)).await;
            }
        }
    }
    // The node closes the connection.
    raw.read_to_end().await;
}

/// `MUSTER_KILLS=200` raises the number of connections to ten thousand.
#[tokio::test(flavor = "multi_thread")]
async fn unauthenticated_connections_do_not_affect_members() {
    let (mut rng, rounds) = (Rng::from_env(), rounds());
    let plan = Plan::of(3).flags(&["--connect-timeout", "3s"]);
    let mut nodes = plan.spawn().await;
    let (mut n3, n2, n1) = (nodes.remove(2), nodes.remove(1), nodes.remove(0));
    let (mut events, mut received) = (n1.events(None).await, n2.events(None).await);
    let door: SocketAddr = plan.address(1).trim_start_matches("tcp://").parse().unwrap();
    let identity = |secret: &str| Identity::shared(Keyring::new([secret]).unwrap());
    let of = [identity(OTHER), identity(SECRET)];
    let (mut first, mut sent, mut slowest) = (0, 0_usize, Duration::ZERO);
    for round in 0..rounds {
        let mut crowd = JoinSet::new();
        for at in 0..CROWD {
            let noise = rng.within(1..4096);
            crowd.spawn(stranger(at % 5, door, of.clone(), rng.bytes(noise as usize)));
        }
        // A node joins and messages flow while these connections are open.
        if round % 10 == 0 {
            n3.process.kill9();
            assert_eq!(events.next("leave").await.data["node"], "n3");
            let begin = Instant::now();
            n3.restart().await;
            assert_eq!(events.next("join").await.data["node"], "n3");
            slowest = slowest.max(begin.elapsed());
        }
        while !crowd.is_empty() {
            let data = n1.done("POST", "/send/n2", sent.to_string()).await;
            assert_eq!(data["accepted"], json!(["n2"]));
            assert_eq!(received.next("message").await.data["payload"], sent.to_string());
            sent += 1;
            while let Some(done) = crowd.try_join_next() {
                done.unwrap();
            }
        }
        if round == rounds / 10 {
            first = n1.process.rss();
        }
    }
    let grown = n1.process.rss().saturating_sub(first);
    println!(
        "{} strangers, {sent} messages, the slowest join took {slowest:?}, n1 has grown by {} KiB",
        rounds * CROWD,
        grown >> 10
    );
    assert!(grown < GROWTH, "{grown} bytes");
    let state = n1.state().await;
    assert!(["n2", "n3"].iter().all(|name| state["nodes"][name]["status"] == "Online"), "{state}");
    println!("kills={rounds}");
}

/// Many concurrent callers read every GET route while nodes, settings and secrets change.
#[tokio::test(flavor = "multi_thread")]
async fn callers_are_answered_while_everything_changes() {
    let rounds = rounds();
    let plan = Plan::of(2);
    let nodes = plan.spawn().await;
    let n1 = &nodes[0];
    let routes = ["", "/settings"].map(|rest| n1.path(rest));
    let admin =
        ["/api/v1/cluster", "/livez", "/readyz", "/healthz", "/metrics", "/version"].map(str::to_owned);
    let routes: Vec<String> = routes.into_iter().chain(admin).collect();
    let changes = AtomicUsize::new(0);
    let calls = async {
        for _ in 0..rounds {
            for path in &routes {
                let mut callers = JoinSet::new();
                for _ in 0..CALLERS {
                    let (api, path) = (n1.api, path.clone());
                    callers.spawn(async move { get(api, &path).await.status });
                }
                let answers = tokio::time::timeout(testkit::scaled(SOON), callers.join_all()).await;
                assert_eq!(answers.expect("nobody hangs"), [200; CALLERS], "{path}");
            }
            let mut streams = JoinSet::new();
            for _ in 0..CALLERS {
                let (api, path) = (n1.api, n1.path("/events"));
                streams.spawn(async move {
                    let mut raw = Raw::connect(api).await;
                    raw.send(format!("GET {path} HTTP/1.0\r\nHost: localhost\r\nLast-Event-ID: 0\r\n\r\n"))
                        .await;
                    raw.read_until(b"event: ").await.is_ok()
                });
            }
            let answers = tokio::time::timeout(testkit::scaled(SOON), streams.join_all()).await;
            assert_eq!(answers.expect("nobody hangs"), [true; CALLERS]);
        }
    };
    let changing = async {
        loop {
            for at in 3..9 {
                let node = format!("/nodes/n{at}");
                n1.done("PUT", &node, r#"{"addr":"tcp://127.0.0.1:9"}"#).await;
                n1.done("PUT", "/settings", format!(r#"{{"buffer":{}}}"#, 1000 + at)).await;
                n1.done("DELETE", &node, "").await;
                changes.fetch_add(3, SeqCst);
            }
            n1.process.hup();
        }
    };
    tokio::select! { () = calls => {}, () = changing => {} }
    println!("{} changes meanwhile", changes.load(SeqCst));
    assert!(changes.load(SeqCst) > 0);
    assert_eq!(n1.state().await["nodes"]["n2"]["status"], "Online");
    println!("kills={rounds}");
}
