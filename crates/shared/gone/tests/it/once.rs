//! Simulates the state machines of `once`: every host starts a job at the same time, and one must run it.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BinaryHeap};
use std::ops::Range;
use std::time::Duration;

use gone::lease::rules::{Contender, Kept, Reply, Request, Scene, decide};
use gone::lease::{Command, Input, Lease, State, Terms, Timing};
use testkit::Rng;

/// Milliseconds of true time.
type Millis = u64;

const HOSTS: usize = 10;
const EXPIRY: Millis = 30_000;
/// The clock skew between hosts, and the minimum time to hold the lease.
const APART: Millis = 5_000;
const AT_LEAST: Millis = 10_000;
/// The interval between scheduled runs.
const EVERY: Millis = 300_000;

enum Event {
    Start,
    Input(Input),
    /// The request arrives at the store.
    Ask(u64, Request),
    /// The job has finished and the minimum hold time has passed.
    Done,
    /// The host dies with all its processes.
    Die,
}

#[derive(Default)]
struct Host {
    lease: Option<Lease>,
    owner: String,
    /// Number of the last requested wake-up; earlier ones are ignored.
    wake: u64,
    /// Its requests do not arrive until this time.
    cut_until: Millis,
}

struct World {
    rng: Rng,
    now: Millis,
    events: BinaryHeap<Reverse<(Millis, u64)>>,
    waiting: BTreeMap<u64, (usize, Event)>,
    number: u64,
    hosts: Vec<Host>,
    kept: Kept,
    /// The store's server process.
    server: &'static str,
    /// Whether runners die while their job runs.
    deadly: bool,
    job_lasts: Range<Millis>,
    running: Option<usize>,
    runs: usize,
}

impl World {
    fn new(seed: u64) -> Self {
        Self {
            rng: Rng::new(seed),
            now: 0,
            events: BinaryHeap::new(),
            waiting: BTreeMap::new(),
            number: 0,
            hosts: (0..HOSTS).map(|_| Host::default()).collect(),
            kept: Kept::default(),
            server: "one",
            deadly: false,
            job_lasts: 1..60_000,
            running: None,
            runs: 0,
        }
    }

    fn at(&mut self, time: Millis, host: usize, event: Event) {
        self.number += 1;
        self.waiting.insert(self.number, (host, event));
        self.events.push(Reverse((time, self.number)));
    }

    fn soon(&mut self, host: usize, event: Event) {
        let trip = self.rng.within(1..40);
        self.at(self.now + trip, host, event);
    }

    /// One scheduled run: all hosts start within the clock skew. Returns how many times the job ran.
    fn round(&mut self) -> usize {
        self.runs = 0;
        let begin = self.now + APART;
        for host in 0..HOSTS {
            let off = self.rng.within(0..APART);
            self.at(begin + off, host, Event::Start);
        }
        self.run_until(begin + EVERY);
        assert!(self.hosts.iter().all(|host| host.lease.is_none()), "a host waits for ever");
        assert!(self.events.is_empty(), "a host was busy until the next time");
        self.runs
    }

    fn run_until(&mut self, end: Millis) {
        while let Some(&Reverse((time, number))) = self.events.peek().filter(|next| next.0.0 < end) {
            self.events.pop();
            self.now = time;
            let (host, event) = self.waiting.remove(&number).unwrap();
            self.happens(host, event, number);
        }
        self.now = end;
    }

    fn happens(&mut self, host: usize, event: Event, number: u64) {
        match event {
            Event::Start => {
                let owner = format!("{host}-{number}");
                self.hosts[host].owner.clone_from(&owner);
                let terms = Terms {
                    timing: Timing::of(Duration::from_millis(EXPIRY)),
                    owner,
                    fresh: false,
                    look_every: None,
                };
                self.hosts[host].lease = Some(Lease::new(terms, self.local()).once());
                self.handle_input(host, Input::Tick);
            }
            // Another wake-up was requested since.
            Event::Input(Input::Tick) if number != self.hosts[host].wake => {}
            Event::Input(input) => self.handle_input(host, input),
            Event::Ask(id, request) => self.ask(host, id, &request),
            Event::Done if self.running == Some(host) => {
                self.running = None;
                self.handle_input(host, Input::Stop);
                self.handle_input(host, Input::ChildDead);
            }
            Event::Die if self.running == Some(host) => (self.running, self.hosts[host].lease) = (None, None),
            Event::Done | Event::Die => {}
        }
    }

    fn local(&self) -> Duration {
        Duration::from_millis(self.now)
    }

    fn ask(&mut self, host: usize, id: u64, request: &Request) {
        let Host { lease: Some(_), owner, .. } = &self.hosts[host] else { return };
        if self.now < self.hosts[host].cut_until {
            return;
        }
        let owner = owner.clone();
        let from = Contender { owner, address: format!("host-{host}"), expiry_ms: EXPIRY, compat: false };
        let (scene, before) = (Scene { now_us: self.now * 1000, run: self.server }, self.kept.clone());
        let reply: Reply = decide(&mut self.kept, &scene, &from, request).0;
        if !matches!(reply, Reply::Acquired { .. }) && self.running != Some(host) && self.rng.percent(5) {
            self.hosts[host].cut_until = self.now + self.rng.within(0..90_000);
        }
        self.soon(host, Event::Input(Input::Answered { id, reply }));
        if self.kept != before {
            for other in (0..HOSTS).filter(|other| *other != host) {
                // Some notifications are lost.
                if self.rng.within(0..4) > 0 {
                    self.soon(other, Event::Input(Input::Changed));
                }
            }
        }
    }

    fn handle_input(&mut self, host: usize, input: Input) {
        let (now, chance) = (self.local(), 0.5);
        let Some(lease) = &mut self.hosts[host].lease else { return };
        let commands = lease.handle(now, input, chance);
        let (wake, over) = (lease.wake_at(), matches!(lease.state(now), State::Ended(_)));
        for command in commands {
            match command {
                Command::Dial => self.soon(host, Event::Input(Input::Connected)),
                Command::Send { id, request } => self.soon(host, Event::Ask(id, request)),
                Command::Start { .. } => self.begin(host),
                Command::Arm { .. } | Command::Hangup => {}
            }
        }
        if over {
            self.hosts[host].lease = None;
        } else if let Some(wake) = wake {
            let at = u64::try_from(wake.as_millis()).unwrap().saturating_add(1).max(self.now + 1);
            self.at(at, host, Event::Input(Input::Tick));
            self.hosts[host].wake = self.number;
        }
    }

    fn begin(&mut self, host: usize) {
        assert_eq!(self.running.replace(host), None, "two at a time");
        self.runs += 1;
        let lasts = self.rng.within(self.job_lasts.clone());
        if std::mem::take(&mut self.deadly) {
            self.at(self.now + lasts / 2, host, Event::Die);
        } else {
            self.at(self.now + lasts.max(AT_LEAST), host, Event::Done);
        }
    }
}

#[test]
fn ten_hosts_run_a_job_once_and_a_host_that_dies_stops_it_for_one_expiry_at_most() {
    for seed in testkit::seeds(40) {
        let mut world = World::new(seed);
        for round in 0..25 {
            // The first round starts with a new id; every fifth leaves behind the lease of a dead host.
            world.deadly = round % 5 == 4;
            let (deadly, runs) = (world.deadly, world.round());
            let expected = if deadly { 1..=2 } else { 1..=1 };
            assert!(expected.contains(&runs), "SEED={seed}: {runs} runs in round {round}");
        }
    }
}

#[test]
fn a_host_that_was_cut_off_leaves_the_job_to_a_holder_whose_release_was_lost() {
    let mut world = World::new(0);
    world.job_lasts = EXPIRY / 2 + 1000..EXPIRY;
    // The first run leaves a free lease, which host 0 takes for the second.
    world.at(0, 0, Event::Start);
    world.run_until(EVERY);
    world.at(EVERY, 0, Event::Start);
    world.at(EVERY + 1000, 1, Event::Start);
    world.run_until(EVERY + 2000);
    assert_eq!((world.runs, world.running), (2, Some(0)));
    // Host 1 has read the record once. It misses the renewal, and reads again only after the lease has expired.
    world.hosts[1].cut_until = EVERY + 3 * EXPIRY;
    world.run_until(EVERY + EXPIRY / 2);
    world.hosts[0].cut_until = Millis::MAX;
    world.run_until(2 * EVERY);
    assert_eq!(world.runs, 2, "host 1 ran the job again");
    assert!(world.hosts[1].lease.is_none(), "host 1 waits for ever");
    assert!(!world.kept.record.unwrap().released, "the release was not lost");
}

#[test]
fn a_store_that_goes_back_to_an_earlier_write_shows_no_run() {
    // The copy has the first run's released lease, or the second's before its renewal.
    for copied_at in [EVERY, EVERY + 1000] {
        let mut world = World::new(0);
        world.job_lasts = EXPIRY..EXPIRY + 1;
        world.at(0, 0, Event::Start);
        world.run_until(EVERY);
        // The second run's host dies after it has renewed its lease.
        world.deadly = true;
        world.at(EVERY, 0, Event::Start);
        world.run_until(copied_at);
        let copy = world.kept.clone();
        world.at(2 * EVERY, 1, Event::Start);
        world.run_until(2 * EVERY + 1000);
        assert!(world.runs == 2 && world.kept != copy);
        (world.kept, world.server) = (copy, "two");
        world.run_until(4 * EVERY);
        assert_eq!(world.runs, 3, "the job was skipped, with a copy of {copied_at} ms");
    }
}
