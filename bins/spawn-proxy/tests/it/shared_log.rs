//! Several proxies on one log in Redis.

mod answers;
mod balanced;
mod changes;
mod dead_letters;
mod failover;
mod faults;
mod from_last_release;
mod leases;
mod start;
mod status;

use std::borrow::Borrow;

use testkit::http::{Response, ask, get};
use testkit::recorder::{duplicates, inversions_per_path, missing};
use testkit::{Load, RecorderNode, RedisServer, Rng, Share, Store, eventually, seed};

use crate::harness::{Flags, Proxy, ProxyProcess, SOON};

/// The database of a test's log: in the shared Redis, or in the test's own.
pub(crate) trait Database {
    fn log_url(&self) -> String;
}

impl Database for Share {
    fn log_url(&self) -> String {
        format!("{}?stream={}", self.url(), log_name(self))
    }
}

impl Database for RedisServer {
    fn log_url(&self) -> String {
        format!("{}/0?stream=it", self.url())
    }
}

/// Channels span databases, so each log in the shared Redis has its own name.
fn log_name(share: &Share) -> String {
    format!("it-{}", share.prefix())
}

async fn connect(share: &Share) -> redis::aio::MultiplexedConnection {
    redis::Client::open(share.url()).unwrap().get_multiplexed_async_connection().await.unwrap()
}

/// Flags for a proxy on the log in this Redis.
pub(crate) fn flags(server: &impl Database) -> Flags {
    Flags::new().and(&["--log", &server.log_url()])
}

/// The lease in Redis, if a certain proxy held it.
struct HeldLease(Option<String>);

impl HeldLease {
    async fn of(proxy: &Proxy, share: &Share) -> Self {
        // The term first: if the lease moves meanwhile, this one is outdated and ends nothing.
        let term =
            redis::cmd("HGET").arg(meta(share)).arg("term").query_async(&mut connect(share).await).await;
        let leads = leads(proxy).await;
        Self(term.ok().filter(|_| leads))
    }

    /// Releases it, so that no successor has to wait for its expiry.
    async fn end(self, share: &Share) {
        let script = "if redis.call('HGET', KEYS[1], 'term') == ARGV[1] then redis.call('HSET', KEYS[1], 'lease', 0) end";
        if let Some(term) = self.0 {
            redis::cmd("EVAL")
                .arg(script)
                .arg(1)
                .arg(meta(share))
                .arg(term)
                .exec_async(&mut connect(share).await)
                .await
                .unwrap();
        }
    }
}

fn meta(share: &Share) -> String {
    format!("{{muster:{}}}:meta", log_name(share))
}

/// Kills a proxy and ends its lease. The tests in `faults` wait for the expiry instead.
pub(crate) async fn kill_and_end_lease(proxy: &mut ProxyProcess, share: &Share) {
    let lease = HeldLease::of(proxy, share).await;
    proxy.process.kill9();
    lease.end(share).await;
}

/// Starts two proxies in front of these nodes.
async fn two(server: &impl Database, nodes: &[RecorderNode], more: &[&str]) -> [Proxy; 2] {
    let start = || flags(server).nodes(nodes).and(more).start();
    [start().await, start().await]
}

/// Whether a proxy is the leader.
pub(crate) async fn leads(proxy: &Proxy) -> bool {
    let text = get(proxy.api, "/metrics").await.text();
    text.lines()
        .filter_map(|line| line.strip_prefix("spawn_proxy_queue_held{"))
        .any(|line| line.contains("} 1"))
}

/// Waits until a proxy leads, and returns its index.
pub(crate) async fn leader(proxies: &[impl Borrow<Proxy>]) -> usize {
    eventually("a leader", SOON, async || {
        for (index, proxy) in proxies.iter().enumerate() {
            if leads(proxy.borrow()).await {
                return Some(index);
            }
        }
        None
    })
    .await
}

async fn post(proxy: &Proxy, target: &str) -> Response {
    ask("POST", target).of(proxy.api).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn writes_through_both_proxies_reach_every_node_in_one_order() {
    let (seed, server) = (seed(), Store::Redis.share().await);
    let nodes = RecorderNode::start_many(3);
    nodes.iter().for_each(RecorderNode::keep_headers);
    let proxies = two(&server, &nodes, &[]).await;
    let paths = || (0..20).map(|n| format!("/kv/{}/{n}", n % 4)).chain(["/kv/1".to_owned()]);
    let loads = [0, 1].map(|index: usize| {
        Load::to(proxies[index].addr, seed + index as u64).writers(6).requests(400).paths(paths()).start()
    });
    let mut reports = Vec::new();
    for load in loads {
        reports.push(load.finish().await);
    }
    for (proxy, report) in proxies.iter().zip(&reports) {
        assert_eq!(report.answered(200), 400, "seed {seed}");
        proxy.caught_up().await;
    }
    let records: Vec<_> = nodes.iter().map(RecorderNode::entries).collect();
    assert_eq!(inversions_per_path(&records), [], "seed {seed}");
    assert_eq!(duplicates(&records), [], "seed {seed}");
    for (node, record) in nodes.iter().zip(&records) {
        for report in &reports {
            assert_eq!(missing(report.accepted(), record), [] as [String; 0], "seed {seed}");
        }
        let terms: Vec<u64> =
            record.iter().map(|entry| entry.header("spawn-term").unwrap().parse().unwrap()).collect();
        assert!(terms.is_sorted() && terms[0] > 0, "the term of {} grows", node.name());
    }
    assert_ne!(leads(&proxies[0]).await, leads(&proxies[1]).await);
    // Both proxies report the same writes.
    let newest = proxies[0].results("/updates?limit=5").await;
    assert_eq!(newest, proxies[1].results("/updates?limit=5").await);
    assert!(newest.len() == 5 && newest[0]["nodes"].as_object().unwrap().len() == 3);
}

#[tokio::test]
async fn either_proxy_reports_pending_writes_at_once() {
    let (server, mut nodes) = (Store::Redis.share().await, RecorderNode::start_many(2));
    let proxies = two(&server, &nodes, &[]).await;
    nodes[1].stop();
    for number in 1..=6 {
        assert_eq!(proxies[number % 2].put("/k", "v").await.status, 200);
        for proxy in &proxies {
            assert_eq!(proxy.pending(nodes[1].addr()).await, number as u64);
        }
    }
}

#[tokio::test]
async fn a_repeated_key_gets_the_first_answer_from_either() {
    let (server, nodes) = (Store::Redis.share().await, RecorderNode::start_many(2));
    let proxies = two(&server, &nodes, &[]).await;
    let write = async |proxy: &Proxy| {
        ask("PUT", "/k").header("Idempotency-Key", "one").body("v").of(proxy.addr).await
    };
    let first = write(&proxies[0]).await;
    let again = eventually("the kept answer", SOON, async || {
        Some(write(&proxies[1]).await).filter(|again| again.status == 200)
    })
    .await;
    assert_eq!((first.status, again.status), (200, 200), "{}", again.text());
    assert_eq!(again.header("idempotency-replayed"), Some("true"));
    assert_eq!(first.header("spawn-sequence"), again.header("spawn-sequence"));
    proxies[0].caught_up().await;
    assert_eq!(nodes[0].applied(), 1);
}

/// The number of rounds of writing through one proxy and reading through the other.
fn tries() -> u64 {
    std::env::var("MUSTER_TRIES").map_or(300, |text| text.parse().unwrap())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn write_through_one_proxy_is_read_through_the_other() {
    const CLIENTS: u64 = 6;
    let mut rng = Rng::from_env();
    let (seed, server) = (rng.number(), Store::Redis.share().await);
    let nodes = RecorderNode::start_many(3);
    for (node, number) in nodes.iter().zip(1..) {
        crate::min_sequence::lags(node, seed % 1_000_000 + number * 1000);
    }
    let proxies = two(&server, &nodes, &["--round-robin", "--timeout", "60s"]).await;
    let addresses = proxies.each_ref().map(|proxy| proxy.addr);
    let client = |number: u64| async move {
        for round in 0..tries() / CLIENTS {
            let first = ((number + round) % 2) as usize;
            let written = ask("PUT", "/k").body("v").of(addresses[first]).await;
            assert_eq!(written.status, 200, "{}", written.text());
            let min_sequence = written.header("spawn-sequence").unwrap().to_owned();
            let read =
                ask("GET", "/k").header("Spawn-Min-Sequence", &min_sequence).of(addresses[1 - first]).await;
            assert_eq!(read.status, 200, "{}", read.text());
            let wrote: u64 = min_sequence.parse().unwrap();
            assert!(crate::min_sequence::had(&read) >= wrote, "seed {seed}: wrote {wrote}, read {read:?}");
        }
    };
    let clients: Vec<_> = (0..CLIENTS).map(|number| tokio::spawn(client(number))).collect();
    for client in clients {
        client.await.unwrap();
    }
    println!("tries={}", tries());
}
