//! Random faults against three runners and a real Redis: two children never overlap, and one always comes
//! back.
//!
//! `MUSTER_KILLS` is the number of faults; `SEED` replays a run. With `MUSTER_KILLS`, each gap must meet the
//! guaranteed bound plus [`SLACK`] for a shared machine; without it, ten times that.

use std::time::{Duration, Instant};

use rustix::process::{Pid, Signal, kill_process};
use testkit::beats::now;
use testkit::{Beats, FaultLink, Process, RedisServer, Rng, scaled};

use crate::harness::{EXPIRY, SHARED, Setup, tell_redis};

/// From the end of the last fault: the lease's expiry, the hand-over, and the child's start.
const BOUND: Duration = Duration::from_millis(1000 + 100 + 150);
/// Allowance for scheduling, process start and writes on a loaded machine.
const SLACK: Duration = Duration::from_millis(300);

struct Field {
    redis: RedisServer,
    links: Vec<FaultLink>,
    runners: Vec<Process>,
    beats: Beats,
    rng: Rng,
}

impl Field {
    async fn new(redis: RedisServer, rng: Rng) -> Self {
        let beats = Beats::new();
        let links: Vec<FaultLink> = (0..3).map(|_| FaultLink::to(redis.addr())).collect();
        // SIGTERM long before the deadline: a guard that wakes late on this machine must not look like a broken one.
        let flags = ["--expiry", "1s", "--grace", "450ms", "--extend-every", "150ms"];
        let start = |(index, link): (usize, &FaultLink)| {
            let lock = format!("redis://{}", link.addr());
            Setup::over(&lock).flags(&flags).beating(&beats).start(&format!("runner-{index}"))
        };
        let runners = links.iter().enumerate().map(start).collect();
        Self { redis, links, runners, beats, rng }
    }

    /// The child that is writing heartbeats, if any.
    fn beating(&self) -> Option<i32> {
        let recent = now() - 50_000_000;
        self.beats.lives().into_iter().find(|life| life.last > recent).map(|life| life.pid)
    }

    /// The guard and the runner of the child that is writing heartbeats. An orphan has neither.
    fn guard(&self) -> Option<(i32, usize)> {
        let guard = parent(self.beating()?)?;
        let runner = parent(guard)?;
        let found = self.runners.iter().position(|process| process.pid().cast_signed() == runner)?;
        Some((guard, found))
    }

    /// The runner whose child is writing heartbeats, or else a random one.
    fn holder(&mut self) -> usize {
        self.guard().map_or_else(|| self.any(), |(_, runner)| runner)
    }

    fn any(&mut self) -> usize {
        usize::try_from(self.rng.within(0..3)).unwrap()
    }

    async fn a_while(&mut self, most_ms: u64) {
        tokio::time::sleep(Duration::from_millis(self.rng.within(5..most_ms))).await;
    }

    /// Injects one fault, waits until it is over, and returns its name.
    async fn fault(&mut self) -> &'static str {
        let victim = if self.rng.within(0..4) == 0 { self.any() } else { self.holder() };
        match self.rng.within(0..12) {
            0 | 1 => {
                self.runners[victim].kill9();
                self.a_while(300).await;
                self.runners[victim].restart();
                "kill -9"
            }
            2 | 3 => {
                self.runners[victim].sigstop();
                self.a_while(2500).await;
                self.runners[victim].sigcont();
                "stopped and continued"
            }
            4 => {
                self.runners[victim].stop().await;
                self.runners[victim].restart();
                "SIGTERM"
            }
            5 => {
                self.links[victim].cut();
                self.a_while(2500).await;
                self.links[victim].heal();
                "link cut"
            }
            6 => {
                self.links[victim].blackhole();
                self.a_while(2500).await;
                self.links[victim].heal();
                "link frozen"
            }
            7 => {
                self.links[victim].delay(Duration::from_millis(150));
                self.a_while(2500).await;
                self.links[victim].heal();
                "link slow"
            }
            8 => {
                if let Some(guard) = self.guard().and_then(|(guard, _)| Pid::from_raw(guard)) {
                    // It may have ended since.
                    let _ = kill_process(guard, Signal::KILL);
                }
                "guard killed"
            }
            _ => self.store_fault().await,
        }
    }

    async fn store_fault(&mut self) -> &'static str {
        match self.rng.within(0..4) {
            0 => {
                tell_redis(self.redis.addr(), "CLIENT KILL TYPE normal SKIPME yes").await;
                "CLIENT KILL"
            }
            1 => {
                tell_redis(self.redis.addr(), "FLUSHALL").await;
                "FLUSHALL"
            }
            2 => {
                self.redis.process().sigstop();
                self.a_while(1500).await;
                self.redis.process().sigcont();
                "redis stopped and continued"
            }
            _ => {
                self.redis.process().kill9();
                self.a_while(1000).await;
                self.redis.restart().await;
                "redis restarted"
            }
        }
    }
}

pub(crate) fn parent(pid: i32) -> Option<i32> {
    let stat = std::fs::read_to_string(format!("/proc/{pid}/stat")).ok()?;
    stat.rsplit_once(") ")?.1.split(' ').nth(1)?.parse().ok()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn random_faults_never_give_two_children_and_always_one_again() {
    let redis = RedisServer::start().await;
    let given = std::env::var("MUSTER_KILLS").ok().map(|text| text.parse::<u32>().unwrap());
    let bound = scaled(if given.is_some() { BOUND + SLACK } else { BOUND * SHARED });
    let (seed, count) = (testkit::seed(), given.unwrap_or(24));
    let mut field = Field::new(redis, Rng::new(seed)).await;
    field.beats.after(0, EXPIRY * SHARED).await;
    let mut longest = (Duration::ZERO, "none");
    for number in 0..count {
        field.a_while(1200).await;
        let fault = field.fault().await;
        // Sometimes add a store fault on top, so that a waiter's view of the record is challenged too.
        let fault = if field.rng.within(0..4) == 0 { field.store_fault().await } else { fault };
        let ended = now();
        let waiting = Instant::now();
        let life = field.beats.after(ended, bound + Duration::from_secs(20)).await;
        let gap = Duration::from_nanos(life.first.saturating_sub(ended));
        assert!(gap <= bound, "seed {seed}, fault {number} ({fault}): no child for {gap:?} after its end");
        longest = longest.max((gap, fault));
        assert!(waiting.elapsed() < bound + Duration::from_secs(20));
    }
    for runner in &mut field.runners {
        runner.stop().await;
    }
    let children = field.beats.assert_one_at_a_time();
    eprintln!("kills={count} children={children} longest_gap={longest:?}");
}
