//! Random histories with faults of every kind: what clients saw must be what one copy could have shown.
//!
//! `MUSTER_TRIES` sets the number of histories for each mode; `SEED` replays the first one.

#![expect(clippy::print_stdout, reason = "a history that fails is told with its faults")]

use std::cell::{Cell, RefCell};
use std::net::SocketAddr;
use std::time::{Duration, Instant};

use futures_util::future::{join, join_all};
use testkit::http::ask;
use testkit::{Rng, Share, Store, TempDir, eventually, free_port, seed};

use super::service::{Data, Fault, Service};
use super::{in_front_of, post, three};
use crate::harness::{Proxy, ProxyProcess, SOON};
use crate::shared_log::{Database, kill_and_end_lease, leader};

const FAULTS: usize = 8;

/// A read or an increment of the counter.
#[derive(Debug, Clone, Copy)]
struct Operation {
    began: Instant,
    ended: Instant,
    adds: bool,
    /// `None` if the client got no value: an increment may or may not have happened.
    value: Option<u64>,
}

#[derive(Default)]
struct History {
    operations: RefCell<Vec<Operation>>,
    /// The path of each item that a client was given, and its body.
    items: RefCell<Vec<(String, String)>>,
    cookies: RefCell<Vec<String>>,
    wrong: RefCell<Vec<String>>,
    is_over: Cell<bool>,
}

impl History {
    async fn client(&self, proxy: SocketAddr, mut rng: Rng, has_sessions: bool) {
        while !self.is_over.get() {
            let began = Instant::now();
            match rng.within(0..10) {
                0 => {
                    let body = rng.number().to_string();
                    let created =
                        post("/items", &body).try_of(proxy).await.ok().filter(|answer| answer.status == 201);
                    self.items
                        .borrow_mut()
                        .extend(created.map(|answer| (answer.header("location").unwrap().to_owned(), body)));
                }
                1 if has_sessions => {
                    let cookie =
                        post("/login", "").try_of(proxy).await.ok().and_then(|answer| {
                            Some(answer.header("set-cookie")?.split(';').next()?.to_owned())
                        });
                    self.cookies.borrow_mut().extend(cookie);
                }
                1..=3 => self.read_back(proxy, rng.number() as usize).await,
                kind => {
                    let adds = kind < 7;
                    let answer = ask(if adds { "POST" } else { "GET" }, "/counter").try_of(proxy).await.ok();
                    let value = answer
                        .filter(|answer| answer.status == 200)
                        .and_then(|answer| answer.json()["value"].as_u64());
                    self.operations.borrow_mut().push(Operation {
                        began,
                        ended: Instant::now(),
                        adds,
                        value,
                    });
                }
            }
            tokio::time::sleep(Duration::from_millis(rng.within(0..8))).await;
        }
    }

    /// Reads one item and uses one cookie that a client was given.
    async fn read_back(&self, proxy: SocketAddr, pick: usize) {
        let item = self.items.borrow().get(pick % self.items.borrow().len().max(1)).cloned();
        let cookie = self.cookies.borrow().get(pick % self.cookies.borrow().len().max(1)).cloned();
        let reads = item.map(|(path, body)| (ask("GET", &path), body)).into_iter();
        for (read, body) in
            reads.chain(cookie.map(|cookie| (ask("GET", "/me").header("Cookie", cookie), String::new())))
        {
            if let Ok(read) = read.try_of(proxy).await
                && read.status < 500
                && (read.status, read.text()) != (200, body.clone())
            {
                self.wrong.borrow_mut().push(format!(
                    "{} {:?} for {body:?} from {:?}",
                    read.status,
                    read.text(),
                    read.header("spawn-node")
                ));
            }
        }
    }

    /// For a counter, these three conditions are linearizability.
    fn check(&self) -> Result<(), String> {
        let all = self.operations.borrow();
        for (at, one) in all.iter().enumerate() {
            let Some(value) = one.value else { continue };
            let begun = all.iter().filter(|other| other.adds && other.began < one.ended).count();
            let goes_back = |other: &&Operation| {
                other.ended < one.began
                    && other.value.is_some_and(|before| before + u64::from(one.adds) > value)
            };
            let is_twin = |other: &&Operation| one.adds && other.adds && other.value == one.value;
            if value as usize > begun {
                return Err(format!("{one:?} after only {begun} increments"));
            }
            if let Some(other) = all[..at].iter().find(|other| goes_back(other) || is_twin(other)) {
                return Err(format!("{one:?} after {other:?}"));
            }
        }
        self.wrong.borrow().first().map_or(Ok(()), |wrong| Err(wrong.clone()))
    }

    async fn goes_on(&self) {
        let until = self.operations.borrow().len() + 30;
        eventually("clients to go on", SOON * 2, async || {
            (self.operations.borrow().len() >= until).then_some(())
        })
        .await;
    }

    async fn fault(&self, proxy: &mut ProxyProcess, redis: Option<&Share>, copy: &Service, rng: &mut Rng) {
        let kind = rng.within(0..9);
        println!("fault {kind} at {}", copy.addr);
        match kind {
            0..=3 => {
                let before = copy.writes();
                copy.fail(
                    [Fault::DiesBefore, Fault::DiesAfter, Fault::BreaksOff, Fault::Answers(500)]
                        [kind as usize],
                );
                eventually("the fault", SOON, async || (copy.writes() > before + 1).then_some(())).await;
            }
            4..=6 => {
                copy.kill().await;
                proxy.healthy(copy.addr, false).await;
                if kind == 6 {
                    if redis.is_some() {
                        until_leader_misses(proxy, copy).await;
                    }
                    copy.set_data(Data::default());
                }
                copy.resume();
                proxy.healthy(copy.addr, true).await;
            }
            7 => {
                if let Some(redis) = redis {
                    kill_and_end_lease(proxy, redis).await;
                }
                proxy.restart().await;
            }
            _ => drop(proxy.act(copy.addr, "primary").await),
        }
        self.goes_on().await;
    }
}

/// A proxy's metrics show its own checks, of which the leader hears through Redis. A primary that is back before that
/// has lost its data unseen, which no promise covers.
async fn until_leader_misses(proxy: &Proxy, copy: &Service) {
    eventually("the leader to know that the node is away", SOON, async || {
        let status = proxy.api("/status").await;
        let mut parts = status["data"]["parts"].as_array()?.iter();
        parts.any(|part| part["name"] == copy.addr.to_string() && part["state"] == "down").then_some(())
    })
    .await;
}

/// Waits for the verdicts, and clones the nodes that are out of sync.
async fn repair(proxy: &Proxy, copies: &[Service; 3]) {
    loop {
        let is_out = eventually("verdicts", SOON * 2, async || {
            let mut is_out = Vec::new();
            for copy in copies {
                let queue = proxy.queue(copy.addr).await;
                is_out.push(queue["state"] == "out-of-sync");
                (queue["state"] == "out-of-sync" || queue["state"] == "flowing" && queue["sync"].is_null())
                    .then_some(())?;
            }
            Some(is_out)
        })
        .await;
        let find = |out| is_out.iter().position(|is| *is == out).map(|at| &copies[at]);
        let Some(odd) = find(true) else { return };
        proxy.clone_by_hand(find(false).expect("one node always stays"), odd).await;
    }
}

/// With `redis`, two proxies share the log, and each has half of the clients.
async fn run(mode: &str, settings: &str, seed: u64, redis: Option<Share>) -> Result<(), String> {
    println!("seed {seed}, {mode}");
    let (copies, dir, mut rng, history) =
        (three(mode == "primary"), TempDir::new(), Rng::new(seed), History::default());
    if mode == "broadcast" {
        copies.iter().for_each(Service::recognize_repeats);
    }
    rng.pick(&copies).slow_down(Duration::from_millis(3));
    let settings = format!("timeout = '3s'\nhealth-check.state-url = '/state'\n{settings}");
    let mut proxies = Vec::new();
    for _ in 0..=usize::from(redis.is_some()) {
        let flags =
            in_front_of(&copies).and(&["--mode", mode, "--round-robin", "--port", &free_port().to_string()]);
        let flags = redis.iter().fold(flags, |flags, redis| flags.and(&["--log", &redis.log_url()]));
        proxies.push(flags.settings(&dir, &settings).spawn().await);
    }
    let addresses: Vec<_> = proxies.iter().map(|proxy| proxy.addr).cycle().take(4).collect();
    let clients = join_all(
        addresses
            .iter()
            .map(|proxy| history.client(*proxy, rng.fork(), mode == "primary"))
            .collect::<Vec<_>>(),
    );
    let faults = async {
        history.goes_on().await;
        for _ in 0..FAULTS {
            if history.check().is_ok() {
                let at = if redis.is_some() { leader(&proxies).await } else { 0 };
                history.fault(&mut proxies[at], redis.as_ref(), rng.pick(&copies), &mut rng).await;
                repair(&proxies[proxies.len() - 1 - at], &copies).await;
            }
        }
        history.is_over.set(true);
    };
    join(clients, faults).await;
    let given = history.items.borrow().len().max(history.cookies.borrow().len());
    for pick in 0..given {
        history.read_back(addresses[pick % 2], pick).await;
    }
    history.check()
}

async fn holds(mode: &str, shares_the_log: bool) {
    let first = seed();
    for round in 0..std::env::var("MUSTER_TRIES").map_or(2, |text| text.parse().unwrap()) {
        let redis = if shares_the_log { Some(Store::Redis.share().await) } else { None };
        run(mode, "", first.wrapping_add(round), redis).await.unwrap();
    }
}

#[tokio::test]
async fn broadcast_mode_is_linearizable_through_two_proxies() {
    holds("broadcast", true).await;
}

#[tokio::test]
async fn primary_mode_is_linearizable_through_two_proxies() {
    holds("primary", true).await;
}

#[tokio::test]
async fn primary_mode_is_linearizable_and_every_id_works_afterwards() {
    holds("primary", false).await;
}

#[tokio::test]
async fn the_check_fails_without_either_promise() {
    for settings in ["reads.consistency = 'eventual'", "updates.on-divergence = 'report'"] {
        let mut seeds = 1..10;
        while run("broadcast", settings, seeds.next().expect(settings), None).await.is_ok() {}
    }
}
