//! Random faults with three candidates and three instances: two commands never run at once, one always runs
//! again, and all instances are listed again.
//!
//! `MUSTER_KILLS` is the number of faults; `SEED` replays a run.

use std::time::{Duration, Instant};

use testkit::beats::now;
use testkit::{Beats, FaultLink, Process, Rng, Share, Store, eventually};

use crate::harness::{agent, beating, ids, json};

/// etcd's minimum ttl.
const TTL: Duration = Duration::from_secs(2);
/// The promised time from the end of a fault to a new leader, with ample slack for a shared machine.
const BOUND: Duration = Duration::from_millis(2500 * 10);
/// A cut of this many milliseconds expires every lease on the link: the ttl plus the time that etcd takes to
/// notice.
const COSTLY: u64 = 2600;
/// The longest fault, in milliseconds.
const LONGEST: u64 = 4000;

struct Field {
    links: Vec<FaultLink>,
    candidates: Vec<Process>,
    _instances: Vec<Process>,
    beats: Beats,
    /// Number of cuts long enough to expire leases.
    costly: u32,
    rng: Rng,
}

impl Field {
    fn new(etcd: &Share, rng: Rng) -> Self {
        let beats = Beats::new();
        let links: Vec<FaultLink> = (0..3).map(|_| FaultLink::to(etcd.addr())).collect();
        let start = |(index, link): (usize, &FaultLink)| {
            let store = etcd.url_at(link.addr());
            let ttl = format!("{}s", TTL.as_secs());
            // SIGTERM comes early enough that a guard that wakes up late is still in time.
            beating(&store, &format!("c{index}"), &["--ttl", &ttl, "--grace", "900ms"], &beats).start()
        };
        let candidates = links.iter().enumerate().map(start).collect();
        let register = |(index, link): (usize, &FaultLink)| {
            let id = format!("i{index}");
            let words = ["register", "web", "--id", &id, "--address", "h", "--port", "1", "--ttl", "2s"];
            agent(&etcd.url_at(link.addr()), &words).name(id.as_str()).start()
        };
        let instances = links.iter().enumerate().map(register).collect();
        Self { links, candidates, _instances: instances, beats, costly: 0, rng }
    }

    /// The candidate whose command is sending heartbeats, or else a random one.
    fn leader(&mut self) -> usize {
        let recent = now() - 50_000_000;
        let pid = self.beats.lives().into_iter().find(|life| life.last > recent).map(|life| life.pid);
        let agent = pid.and_then(parent).and_then(parent);
        let found = self.candidates.iter().position(|process| Some(process.pid().cast_signed()) == agent);
        found.unwrap_or_else(|| self.any())
    }

    fn any(&mut self) -> usize {
        usize::try_from(self.rng.within(0..3)).unwrap()
    }

    async fn a_while(&mut self, most_ms: u64) {
        tokio::time::sleep(Duration::from_millis(self.rng.within(5..most_ms))).await;
    }

    /// Waits for the duration of a cut, usually longer than a lease.
    async fn a_cut(&mut self) {
        if self.rng.within(0..4) == 0 {
            return self.a_while(LONGEST).await;
        }
        self.costly += 1;
        tokio::time::sleep(Duration::from_millis(self.rng.within(COSTLY..LONGEST))).await;
    }

    /// Injects one fault, heals it, and returns its name.
    async fn fault(&mut self) -> &'static str {
        let victim = if self.rng.within(0..4) == 0 { self.any() } else { self.leader() };
        match self.rng.within(0..8) {
            0..4 => {
                self.links[victim].cut();
                self.a_cut().await;
                self.links[victim].heal();
                "link cut"
            }
            4 => {
                self.links[victim].blackhole();
                self.a_while(LONGEST).await;
                self.links[victim].heal();
                "link frozen"
            }
            5 => {
                self.candidates[victim].sigstop();
                self.a_while(LONGEST).await;
                self.candidates[victim].sigcont();
                "stopped and continued"
            }
            6 => {
                self.candidates[victim].kill9();
                self.a_while(300).await;
                self.candidates[victim].restart();
                "kill -9"
            }
            _ => {
                self.links.iter().for_each(FaultLink::cut);
                self.a_cut().await;
                self.links.iter().for_each(FaultLink::heal);
                "all links cut"
            }
        }
    }
}

/// Waits until all instances are listed, and returns how long that took.
async fn all_listed(store: &str) -> Duration {
    let begin = Instant::now();
    eventually("all instances to be listed", BOUND, async || {
        let list = json(store, &["list", "web", "--json"]).await;
        let mut listed = ids(&list);
        listed.sort_unstable();
        (listed == ["i0", "i1", "i2"]).then_some(())
    })
    .await;
    begin.elapsed()
}

fn parent(pid: i32) -> Option<i32> {
    let stat = std::fs::read_to_string(format!("/proc/{pid}/stat")).ok()?;
    stat.rsplit_once(") ")?.1.split(' ').nth(1)?.parse().ok()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn random_faults_never_give_two_commands_and_always_one_again() {
    let etcd = Store::Etcd.share().await;
    let given = std::env::var("MUSTER_KILLS").ok().map(|text| text.parse::<u32>().unwrap());
    let (seed, count) = (testkit::seed(), given.unwrap_or(10));
    let mut field = Field::new(&etcd, Rng::new(seed));
    field.beats.after(0, BOUND).await;
    let mut longest = (Duration::ZERO, "none");
    for number in 0..count {
        field.a_while(1200).await;
        let fault = field.fault().await;
        let ended = now();
        let life = field.beats.after(ended, BOUND).await;
        let gap = Duration::from_nanos(life.first.saturating_sub(ended));
        let back = all_listed(&etcd.url()).await;
        eprintln!(
            "seed {seed}, fault {number} ({fault}): led again after {gap:?}, all listed {back:?} later"
        );
        longest = longest.max((gap, fault));
    }
    for candidate in &mut field.candidates {
        candidate.stop().await;
    }
    let commands = field.beats.assert_one_at_a_time();
    for pair in field.beats.lives().windows(2) {
        assert!(pair[0].token < pair[1].token, "seed {seed}: tokens: {pair:?}");
    }
    let costly = field.costly;
    eprintln!("kills={count} cuts_beyond_the_lease={costly} commands={commands} longest_gap={longest:?}");
}
