//! Randomized histories: clients read, send writes that depend on what they read, and compete for names,
//! while nodes and proxies fail and recover.
//!
//! `MUSTER_TRIES` sets the number of histories per test; `SEED` replays the first one.

mod shop;

use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, HashSet};
use std::net::SocketAddr;
use std::time::Duration;

use futures_util::future::join_all;
use testkit::http::ask;
use testkit::{Entry, RecorderNode, Rng, Share, Store, TempDir, eventually, free_port, seed};

use crate::harness::{Flags, ProxyProcess, SOON};
use crate::min_sequence::{had, lags};
use crate::shared_log::{Database, kill_and_end_lease};
use shop::{Shop, first_arrivals, target, too_early};

const CLIENTS: u64 = 8;
/// Writes per client.
const WRITES: u64 = 30;

fn tries(usual: u64) -> u64 {
    std::env::var("MUSTER_TRIES").map_or(usual, |text| text.parse().unwrap())
}

/// State shared by the clients and the fault injector.
struct World {
    nodes: RefCell<Vec<RecorderNode>>,
    proxies: Vec<SocketAddr>,
    /// The keys of answered writes.
    answered: RefCell<Vec<String>>,
    /// The number of clients still running.
    clients: Cell<u64>,
}

impl World {
    /// The writes that a node has applied so far.
    fn record(&self, node: Option<&str>) -> Vec<Entry> {
        let nodes = self.nodes.borrow();
        let node = nodes.iter().find(|one| Some(one.addr().to_string().as_str()) == node);
        node.expect("Spawn-Node names a node").entries().into_iter().filter(|write| write.applied).collect()
    }

    /// Waits until `writes` more writes are answered, or the clients are done. Returns false if the proxy behind `api`
    /// says that it waits for other nodes.
    async fn goes_on(&self, writes: usize, api: SocketAddr) -> bool {
        let until = self.answered.borrow().len() + writes;
        eventually("clients to be answered", SOON * 4, async || {
            if self.answered.borrow().len() >= until || self.clients.get() == 0 {
                return Some(true);
            }
            has_unvouched_node(api).await.then_some(false)
        })
        .await
    }
}

/// A node that was still catching up when the others failed has returned alone, and so may serve nobody.
async fn has_unvouched_node(api: SocketAddr) -> bool {
    let queues = ask("GET", "/queues").within(Duration::from_millis(100)).try_of(api).await;
    queues.is_ok_and(|queues| queues.text().contains("nothing shows that it has kept its data"))
}

struct Client<'a> {
    world: &'a World,
    number: u64,
    rng: Rng,
    /// The keys of writes that this client knows have taken effect.
    known: Vec<String>,
}

impl Client<'_> {
    async fn run(mut self) {
        for write in 0..WRITES {
            if self.rng.percent(50) {
                self.read().await;
            }
            self.write(format!("{}.{write}", self.number)).await;
        }
        self.world.clients.set(self.world.clients.get() - 1);
    }

    fn proxy(&mut self) -> SocketAddr {
        *self.rng.pick(&self.world.proxies)
    }

    /// Reads from any node and learns of its newest writes.
    async fn read(&mut self) {
        let read = ask("GET", "/").within(Duration::from_millis(500)).try_of(self.proxy()).await;
        let Some(answer) = read.ok().filter(|answer| answer.status == 200) else { return };
        let mut record = self.world.record(answer.header("spawn-node"));
        record.truncate(had(&answer).try_into().unwrap());
        let shop = Shop::after(&record);
        let there = record.into_iter().rev().map(|write| write.key).filter(|key| shop.has(key));
        self.known.extend(there.take(3));
    }

    async fn write(&mut self, key: String) {
        let recent = &self.known[self.known.len().saturating_sub(6)..];
        let on: Vec<_> = recent.iter().filter(|_| self.rng.percent(50)).take(3).cloned().collect();
        // Concurrent writers compete for the same name.
        let name = self.rng.percent(30).then(|| format!("name-{}", self.world.answered.borrow().len() / 8));
        let below = self.rng.within(0..4);
        let path = match self.rng.within(0..8) {
            0 => format!("/carts/{below}"),
            1 => format!("/carts/{below}/{key}"),
            2..5 => format!("/users/{key}"),
            _ => format!("/orders/{key}"),
        };
        let write =
            ask("PUT", &target(&path, &on, name.as_deref())).header("Idempotency-Key", &key).body("x");
        if self.rng.percent(5) {
            // The client disconnects before it gets an answer, but other clients may still see the write.
            let _ = write.within(Duration::from_millis(self.rng.within(0..5))).try_of(self.proxy()).await;
            return;
        }
        let answer = eventually(format!("an answer to {key}"), SOON * 2, async || {
            let answer = write.clone().within(SOON).try_of(self.proxy()).await.ok()?;
            let none = answer.status >= 500 && answer.header("spawn-node").is_none();
            (!none).then_some(answer)
        })
        .await;
        assert!(matches!(answer.status, 200 | 202), "{key}: {answer:?}");
        self.world.answered.borrow_mut().push(key.clone());
        let done = match answer.header("spawn-node") {
            Some(node) => Shop::after(&self.world.record(Some(node))).has(&key),
            None => name.is_none(),
        };
        self.known.extend(done.then_some(key));
    }
}

/// Stops, freezes and revives nodes, and kills proxies, until the clients are done. One node always stays up.
async fn faults(world: &World, proxies: &mut [ProxyProcess], redis: Option<&Share>, mut rng: Rng) {
    let mut unavailable = HashSet::new();
    while world.clients.get() > 0 {
        if !world.goes_on(rng.within(2..25) as usize, proxies[0].api).await {
            unavailable.drain().for_each(|node: usize| back(&mut world.nodes.borrow_mut()[node]));
            continue;
        }
        if rng.percent(15) {
            let victim = rng.within(0..proxies.len() as u64) as usize;
            if let Some(redis) = redis {
                kill_and_end_lease(&mut proxies[victim], redis).await;
            }
            proxies[victim].restart().await;
            continue;
        }
        let victim = rng.within(0..3) as usize;
        let node = &mut world.nodes.borrow_mut()[victim];
        if unavailable.remove(&victim) {
            back(node);
        } else if unavailable.len() < 2 {
            unavailable.insert(victim);
            if rng.percent(40) { node.pause() } else { node.stop() }
        }
    }
    world.nodes.borrow_mut().iter_mut().for_each(back);
}

/// Revives a frozen or stopped node.
fn back(node: &mut RecorderNode) {
    node.resume();
    node.restart();
}

/// The requests that each of the three nodes received in one history.
struct History {
    records: Vec<Vec<Entry>>,
}

impl History {
    async fn make(seed: u64, redis: bool, flags: &[&str]) -> Self {
        let mut rng = Rng::new(seed);
        let nodes = RecorderNode::start_many(3);
        nodes.iter().for_each(|node| lags(node, rng.within(0..1_000_000)));
        let server = if redis { Some(Store::Redis.share().await) } else { None };
        let mut proxies = Vec::new();
        for _ in 0..if redis { 2 } else { 1 } {
            // Fixed ports, so that clients find a proxy after a restart.
            let ports = [free_port().to_string(), free_port().to_string()];
            let mut own = Flags::new().nodes(&nodes).and(&["--port", &ports[0], "--api-port", &ports[1]]);
            if let Some(server) = &server {
                own = own.and(&["--log", &server.log_url()]);
            }
            proxies.push(own.and(&["--round-robin"]).and(flags).spawn_in(TempDir::new()).await);
        }
        let world = World {
            nodes: RefCell::new(nodes),
            proxies: proxies.iter().map(|proxy| proxy.addr).collect(),
            answered: RefCell::default(),
            clients: Cell::new(CLIENTS),
        };
        let client = |number| Client { world: &world, number, rng: rng.fork(), known: Vec::new() }.run();
        let clients = join_all((0..CLIENTS).map(client).collect::<Vec<_>>());
        tokio::join!(clients, faults(&world, &mut proxies, server.as_ref(), Rng::new(seed + 1)));
        let answered = world.answered.take();
        // This includes writes whose client disconnected, which may arrive late.
        let records = eventually("every node to have every write", SOON * 4, async || {
            let records: Vec<_> = world.nodes.borrow().iter().map(RecorderNode::entries).collect();
            let keys =
                |record| first_arrivals(record).into_iter().map(|write| &write.key).collect::<HashSet<_>>();
            let all = keys(&records[0]);
            let equal = records[1..].iter().all(|record| keys(record) == all);
            (equal && answered.iter().all(|key| all.contains(key))).then_some(records)
        })
        .await;
        Self { records }
    }

    /// All writes, in the log's order.
    fn serial(&self) -> Vec<&Entry> {
        let all = self.records.iter().flatten().map(|write| (write.sequence, write));
        all.collect::<BTreeMap<_, _>>().into_values().collect()
    }

    /// The number of nodes whose final state differs from that of a serial execution.
    fn unequal(&self) -> usize {
        let serial = Shop::after(self.serial());
        self.records.iter().filter(|record| Shop::after(*record) != serial).count()
    }

    /// The writes that reached a node before one of their dependencies.
    fn too_early(&self) -> Vec<&str> {
        self.records.iter().flat_map(|record| too_early(record)).collect()
    }
}

/// With the default ordering, every node ends in the state of a serial execution.
async fn assert_equal_nodes(redis: bool, usual: u64) {
    let first = seed();
    for seed in first..first + tries(usual) {
        let history = History::make(seed, redis, &[]).await;
        assert_eq!((history.unequal(), history.too_early()), (0, vec![]), "seed {seed}");
        let taken = Shop::after(history.serial()).len();
        assert!(taken > 50, "seed {seed}: {taken} writes are too few to prove anything");
    }
}

#[tokio::test]
async fn nodes_end_equal_by_default() {
    assert_equal_nodes(false, 2).await;
}

#[tokio::test]
async fn nodes_end_equal_by_default_with_two_proxies_on_redis() {
    assert_equal_nodes(true, 1).await;
}

/// With causal ordering, every node gets a write's dependencies before the write.
async fn assert_causes_first(redis: bool, usual: u64) {
    let first = seed();
    for seed in first..first + tries(usual) {
        let ack = if seed % 3 == 0 { "queued" } else { "first" };
        let history = History::make(seed, redis, &["--ordering", "causal", "--ack", ack]).await;
        assert_eq!(history.too_early(), [] as [&str; 0], "seed {seed}");
    }
}

#[tokio::test]
async fn causal_order_sends_what_a_write_builds_on_first() {
    assert_causes_first(false, 2).await;
}

#[tokio::test]
async fn causal_order_sends_what_a_write_builds_on_first_with_two_proxies_on_redis() {
    assert_causes_first(true, 1).await;
}

/// Checks that the histories can detect violations: with too weak an ordering, one of them must break.
async fn assert_finds(ordering: &str, broken: impl Fn(&History) -> bool) {
    let first = seed();
    for seed in first..first + 30 {
        if broken(&History::make(seed, false, &["--ordering", ordering]).await) {
            return;
        }
    }
    panic!("nothing found in 30 histories from seed {first} on");
}

#[tokio::test]
async fn histories_find_where_path_order_is_weaker_than_causal() {
    assert_finds("path", |history| !history.too_early().is_empty()).await;
}

#[tokio::test]
async fn histories_find_where_causal_order_is_weaker_than_global() {
    assert_finds("causal", |history| history.unequal() > 0).await;
}
