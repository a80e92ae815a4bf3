//! Three contenders under random faults, on real servers whose clocks are stepped at random (but for PostgreSQL
//! and Kubernetes): two never hold the lease together, and one always holds it afterwards.

use std::net::SocketAddr;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use gone::lease::Timing;
use gone::lock::dial;
use gone::{Keeper, Options, clock};
use testkit::{FaultLink, KubernetesServer, PostgresServer, Rng, eventually, scaled, seed};

use crate::kubernetes::LEASES;
use crate::support::Raw;
use crate::support::clock::{ClockedLink, ClockedRedis};
use crate::support::contenders::id;
use crate::support::servers::Server;

const FAULTS: [&str; 9] = [
    "dead link",
    "cut link",
    "reset",
    "slow link",
    "killed",
    "lease lost",
    "restart",
    "data lost",
    "login ended",
];

/// A heartbeat: time, token and contender.
type Beat = (Duration, u64, usize);

/// A contender on a link of its own, in a runtime that is dropped to kill it.
struct Runner {
    link: FaultLink,
    runtime: Option<tokio::runtime::Runtime>,
}

impl Runner {
    fn start(&mut self, url: &str, expiry: Duration, who: usize, beats: &Arc<Mutex<Vec<Beat>>>) {
        let runtime =
            tokio::runtime::Builder::new_multi_thread().worker_threads(1).enable_all().build().unwrap();
        let _inside = runtime.enter();
        let timing = Timing::of(expiry);
        let options = Options { timing, address: format!("tcp://runner:{who}"), ..Options::default() };
        let handle = Keeper::new(dial(url).unwrap(), &id(), options).unwrap().start().unwrap();
        let mut outages = handle.outages();
        runtime.spawn(async move {
            let mut last = None;
            while outages.changed().await.is_ok() {
                let why = outages.borrow().clone();
                if why != last {
                    eprintln!("  {who}: {}", why.as_deref().unwrap_or("reachable"));
                    last = why;
                }
            }
        });
        let beats = beats.clone();
        runtime.spawn(handle.run_while_held(move |lease| {
            let beats = beats.clone();
            async move {
                // Like a child that ignores SIGTERM: it runs until it is dropped.
                loop {
                    beats.lock().unwrap().push((clock::now(), lease.token, who));
                    tokio::time::sleep(Duration::from_millis(2)).await;
                }
            }
        }));
        self.runtime = Some(runtime);
    }

    fn kill(&mut self) {
        if let Some(runtime) = self.runtime.take() {
            runtime.shutdown_background();
        }
    }
}

/// A server and its clock.
enum Store {
    Redis(ClockedRedis),
    WithTtlSessions(Server, ClockedLink),
    Postgres(PostgresServer),
    /// With the token that is not in the account's file: one that has ended, or the good one during that fault.
    Kubernetes(Box<KubernetesServer>, String),
}

impl Store {
    async fn with_ttl_sessions(server: Server) -> Self {
        let link = ClockedLink::to(server.addr()).await;
        Self::WithTtlSessions(server, link)
    }

    fn addr(&self) -> SocketAddr {
        match self {
            Self::Redis(server) => server.addr(),
            Self::WithTtlSessions(_, link) => link.addr(),
            Self::Postgres(server) => server.addr(),
            Self::Kubernetes(server, _) => server.addr(),
        }
    }

    fn url_at(&self, addr: SocketAddr) -> String {
        match self {
            Self::Redis(_) => format!("redis://{addr}"),
            Self::WithTtlSessions(server, _) => server.url_at(addr),
            Self::Postgres(_) => format!("postgres://job:secret@{addr}/postgres"),
            Self::Kubernetes(server, _) => server.url_at(addr),
        }
    }

    fn expiry(&self) -> Duration {
        match self {
            Self::Redis(_) => Duration::from_millis(1500),
            Self::WithTtlSessions(server, _) => server.expiry(),
            Self::Postgres(_) | Self::Kubernetes(..) => Duration::from_secs(5),
        }
    }

    fn set_clock(&self, ahead_ms: i64) {
        match self {
            Self::Redis(server) => server.set_clock(ahead_ms),
            Self::WithTtlSessions(_, link) => link.set_clock(ahead_ms),
            Self::Postgres(_) | Self::Kubernetes(..) => {}
        }
    }

    async fn restart(&mut self, empty: bool) {
        match self {
            Self::Redis(server) => server.restart(empty).await,
            Self::WithTtlSessions(server, _) => server.restart(empty).await,
            Self::Postgres(server) => {
                if empty {
                    server.sql("DROP TABLE IF EXISTS gone_leases");
                }
                server.restart().await;
            }
            Self::Kubernetes(server, _) if empty => {
                server.ask("DELETE", LEASES, "");
                server.etcd.restart().await;
                server.answers().await;
            }
            Self::Kubernetes(server, _) => server.restart().await,
        }
    }

    fn has_login(&self) -> bool {
        matches!(self, Self::Postgres(_) | Self::Kubernetes(..))
    }

    /// Lets the password or token of all contenders end, or undoes that.
    fn end_login(&mut self, ended: bool) {
        match self {
            Self::Postgres(server) if ended => {
                server.sql("ALTER ROLE job VALID UNTIL '2000-01-01'");
                server.sql("SELECT pg_terminate_backend(pid) FROM pg_stat_activity WHERE usename = 'job'");
            }
            Self::Postgres(server) => drop(server.sql("ALTER ROLE job VALID UNTIL 'infinity'")),
            Self::Kubernetes(server, other) => *other = server.set_token(other),
            Self::Redis(_) | Self::WithTtlSessions(..) => {}
        }
    }

    /// Deletes the holder's record or session, as an operator can.
    async fn lose_the_lease(&self) {
        match self {
            Self::Redis(server) => {
                let mut raw = Raw::connect(&self.url_at(server.addr())).await;
                let _: i64 = raw.ask(&["DEL", &format!("gone:{{{}}}", id())]).await;
            }
            Self::WithTtlSessions(server, _) => server.end_the_holders_ttl_session().await,
            Self::Postgres(server) => drop(server.sql("DELETE FROM gone_leases")),
            Self::Kubernetes(server, _) => drop(server.ask("DELETE", LEASES, "")),
        }
    }
}

/// A clock offset of up to four expiries either way, and occasionally up to a day.
fn any_clock(rng: &mut Rng, expiry: Duration) -> i64 {
    let furthest = if rng.percent(10) { 86_400_000 } else { expiry.as_millis() as u64 * 4 };
    rng.within(0..2 * furthest) as i64 - furthest as i64
}

async fn faults(mut server: Store, usual: u64) {
    let kills: u64 = std::env::var("MUSTER_KILLS").ok().and_then(|text| text.parse().ok()).unwrap_or(usual);
    let mut rng = Rng::new(seed());
    let expiry = server.expiry();
    let beats: Arc<Mutex<Vec<Beat>>> = Arc::default();
    let mut runners: Vec<Runner> =
        (0..3).map(|_| Runner { link: FaultLink::to(server.addr()), runtime: None }).collect();
    let urls: Vec<String> = runners.iter().map(|runner| server.url_at(runner.link.addr())).collect();
    for (who, runner) in runners.iter_mut().enumerate() {
        runner.start(&urls[who], expiry, who, &beats);
    }
    let holder = || beats.lock().unwrap().last().map_or(0, |(_, _, who)| *who);
    let holds_again = async || {
        let since = clock::now();
        eventually("a holder again", scaled(expiry * 3 + Duration::from_secs(5)), async || {
            let last = beats.lock().unwrap().last().copied();
            last.filter(|(at, ..)| *at > since)
        })
        .await;
    };
    holds_again().await;
    let kinds = 8 + u64::from(server.has_login());
    for number in 0..kills {
        let (at, kind) =
            (if rng.within(0..3) > 0 { holder() } else { rng.within(0..3) as usize }, rng.within(0..kinds));
        let long = expiry.mul_f64(0.2 + rng.within(0..13) as f64 / 10.0);
        let ahead = any_clock(&mut rng, expiry);
        eprintln!("{number}: {} at {at} for {long:?}, clock {ahead} ms ahead", FAULTS[kind as usize]);
        match kind {
            0 => runners[at].link.blackhole(),
            1 => runners[at].link.cut(),
            2 => runners[at].link.reset(),
            3 => runners[at].link.delay(Duration::from_millis(60)),
            4 => runners[at].kill(),
            5 => server.lose_the_lease().await,
            6 => server.restart(false).await,
            7 => server.restart(true).await,
            _ => server.end_login(true),
        }
        server.set_clock(ahead);
        tokio::time::sleep(long).await;
        if kind == 8 {
            server.end_login(false);
        }
        runners[at].link.heal();
        if runners[at].runtime.is_none() {
            runners[at].start(&urls[at], expiry, at, &beats);
        }
        holds_again().await;
    }
    runners.iter_mut().for_each(Runner::kill);
    let mut beats = beats.lock().unwrap().clone();
    beats.sort_unstable();
    let mut terms: Vec<Beat> = beats.clone();
    terms.dedup_by_key(|(_, token, who)| (*token, *who));
    for pair in terms.windows(2) {
        // Tokens must strictly increase: two concurrent holders would alternate.
        assert!(pair[0].1 < pair[1].1, "two at once, or a token that did not grow: {pair:?}");
    }
    eprintln!("kills={kills} terms={} beats={}", terms.len(), beats.len());
}

#[tokio::test]
async fn kills_redis() {
    faults(Store::Redis(ClockedRedis::start().await), 10).await;
}

#[tokio::test]
async fn kills_etcd() {
    faults(Store::with_ttl_sessions(Server::etcd().await).await, 6).await;
}

#[tokio::test]
async fn kills_consul() {
    faults(Store::with_ttl_sessions(Server::consul().await).await, 2).await;
}

#[tokio::test]
async fn kills_postgres() {
    let server = PostgresServer::start().await;
    // "secret" after one round of SCRAM. Unoptimized, the usual 4096 can take longer than a request may.
    let password = "SCRAM-SHA-256$1:c2FsdA==$wN56iZgRmJc8bLR+mwOwuVJuCvu3CIrVguKdgdp7J6s=:\
        ywJYVz0nm/y3tcyI3qXB89hBjaX1PJEJLUzrN3+/5aM=";
    server.sql(&format!("CREATE ROLE job LOGIN PASSWORD '{password}'; GRANT CREATE ON SCHEMA public TO job"));
    faults(Store::Postgres(server), 6).await;
}

#[tokio::test]
async fn kills_kubernetes() {
    let server = KubernetesServer::start().await;
    let ended = server.ended_token();
    faults(Store::Kubernetes(Box::new(server), ended), 3).await;
}
