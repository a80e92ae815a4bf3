//! The machines, the store and the clients, and what must hold between them.

use std::collections::BTreeSet;
use std::time::Duration;

use rand::{RngExt, SeedableRng, rngs::SmallRng};
use standby::{CopyMarks, Id, Integrity, Keeps, Position, Record};

use crate::disks::Disk;
use crate::faults::Fault;
use crate::links::Link;
use crate::orphans::Orphan;
use crate::runner::Runner;

pub(crate) const EXPIRY: Duration = Duration::from_secs(5);
const TICK: Duration = Duration::from_millis(40);

/// The writes in a copy, by number. The service syncs after each even one.
pub(crate) type Files = Vec<u64>;

pub(crate) struct Host {
    pub(crate) marks: CopyMarks,
    pub(crate) disk: Disk,
    pub(crate) boot: u64,
    pub(crate) files: Files,
    /// How many of them a power cut would leave at least.
    pub(crate) synced: usize,
    /// The last position that it has noted beside its files.
    pub(crate) reached: Option<Position>,
    /// What a power cut would leave of that.
    pub(crate) reached_on_disk: Option<Position>,
    pub(crate) runner: Option<Runner>,
    pub(crate) orphan: Option<Orphan>,
    pub(crate) faults: BTreeSet<Fault>,
}

pub(crate) struct World {
    seed: u64,
    trace: bool,
    pub(crate) rng: SmallRng,
    pub(crate) now: Duration,
    pub(crate) hosts: Vec<Host>,
    pub(crate) links: Vec<Link>,
    pub(crate) record: Record,
    /// The store's version of the record.
    pub(crate) version: u64,
    /// Writes of the record whose senders have stopped waiting, with the versions that they replace.
    pub(crate) late: Vec<(u64, Record)>,
    /// Copies that were rolled back, so that their marks cannot be believed.
    pub(crate) rolled_back: BTreeSet<Id>,
    /// The last token, and until when it is held.
    pub(crate) lease: (u64, Duration),
    pub(crate) lease_works: bool,
    /// The service of a killed runner may be slow to die, and its release slow to arrive.
    pub(crate) has_slow_guards: bool,
    /// A broken rule: that release does not wait for the service's end.
    pub(crate) releases_without_proof: bool,
    pub(crate) keeps: Keeps,
    /// As with the default of `standbys-sync`: a standby has synced a write before it acknowledges that.
    pub(crate) standbys_sync_first: bool,
    /// A machine is rolled back to a moment that the floor may not have passed, so the group can go on without some
    /// writes. No disk may lose them, though.
    pub(crate) may_go_back: bool,
    /// The synced writes that clients were told of.
    pub(crate) promised: BTreeSet<u64>,
    pub(crate) store_is_up: bool,
    /// The highest epoch in which a service has started, and how many have started.
    pub(crate) latest_service: u64,
    pub(crate) starts: u32,
    /// As in the daemon, a machine tells the others at once when it begins or ceases to contend. Without it, reports
    /// come at random times, which no promise may depend on.
    pub(crate) reports_at_once: bool,
    pub(crate) writes: u64,
    /// The most that any client has seen.
    pub(crate) seen: Files,
    pub(crate) resumptions: u32,
}

impl World {
    pub(crate) fn new(seed: u64, trace: bool) -> Self {
        let host = |n| Host {
            marks: CopyMarks::new(Id(n)),
            disk: Disk::default(),
            boot: 0,
            files: vec![],
            synced: 0,
            reached: None,
            reached_on_disk: None,
            runner: None,
            orphan: None,
            faults: [].into(),
        };
        let mut world = Self {
            seed,
            trace,
            rng: SmallRng::seed_from_u64(seed),
            now: Duration::ZERO,
            hosts: (0..3).map(host).collect(),
            links: Vec::new(),
            record: Record::new(Id(9), Id(0), 2),
            version: 0,
            late: Vec::new(),
            rolled_back: BTreeSet::new(),
            lease: (0, Duration::ZERO),
            lease_works: true,
            has_slow_guards: true,
            releases_without_proof: false,
            keeps: Keeps::All,
            standbys_sync_first: false,
            may_go_back: false,
            promised: BTreeSet::new(),
            store_is_up: true,
            latest_service: 0,
            starts: 0,
            reports_at_once: false,
            writes: 0,
            seen: Files::new(),
            resumptions: 0,
        };

        // As `init` does.
        let first = &mut world.hosts[0].marks;
        first.integrity = Integrity::Intact;
        first.accept(&world.record);
        first.stop(Some(Position { epoch: 0, number: 0 }));

        (0..3).for_each(|machine| world.repair(machine));
        world
    }

    fn tick(&mut self) {
        self.now += TICK;
        self.release_for_killed_runners();
        let first = self.any_machine();
        (0..3).for_each(|n| self.run_machine((first + n) % 3));
        self.run_links();
        if self.chance(5) && !self.late.is_empty() {
            let (version, record) = self.late.swap_remove(self.rng.random_range(0..self.late.len()));
            self.compare_and_set(version, &record);
        }
        for host in self.hosts.iter().filter(|host| self.record.in_sync.contains(&host.marks.copy)) {
            let mut marks = host.marks.clone();
            marks.start(&host.boot.to_string());
            if marks.integrity != Integrity::Intact
                || self.rolled_back.contains(&marks.copy)
                || self.may_go_back
            {
                continue;
            }

            self.require(host.files.starts_with(&self.seen), "every intact member to have what clients saw");
            let is_suspected = host.runner.as_ref().is_some_and(|runner| runner.is_taken_for_rolled_back());
            self.require(!is_suspected, "no sound copy to be below the floor");
        }
    }

    pub(crate) fn compare_and_set(&mut self, version: u64, record: &Record) -> bool {
        let lands = version == self.version;
        if lands {
            self.say(format_args!("{record:?}"));
            self.record = record.clone();
            self.version += 1;
            self.late.clear();
        }
        lands
    }

    pub(crate) fn run_for_up_to(&mut self, seconds: u64) {
        (0..self.rng.random_range(0..seconds * 25)).for_each(|_| self.tick());
    }

    pub(crate) fn run_for(&mut self, seconds: u64) {
        (0..seconds * 25).for_each(|_| self.tick());
    }

    pub(crate) fn expect(&mut self, what: &str, seconds: u64, is_done: impl Fn(&Self) -> bool) {
        let end = self.now + Duration::from_secs(seconds);
        while !is_done(self) {
            self.require(self.now < end, what);
            self.tick();
        }
    }

    pub(crate) fn expect_answer(&mut self, seconds: u64) {
        let before = self.writes;
        self.expect("a new write to be answered", seconds, |world| world.seen.last() > Some(&before));
    }

    /// The time counts from the write, because the client sends at random, and now and then nothing for seconds.
    pub(crate) fn expect_answer_at_once(&mut self) {
        let before = self.writes;
        self.expect("a new write", 5, |world| world.writes > before);
        self.expect("its answer", 1, |world| world.seen.last() > Some(&before));
    }

    pub(crate) fn is_whole(&self) -> bool {
        let runners = self.hosts.iter().flat_map(|host| &host.runner);
        runners
            .filter(|runner| runner.serves && runner.plan.resign.is_none())
            .any(|runner| runner.machine.successors().count() == 2)
            && self.links.len() == 2
            && self.seen.last() == Some(&self.writes)
    }

    pub(crate) fn primary(&self) -> usize {
        self.record.primary.0 as usize % 3
    }

    pub(crate) fn runner(&mut self, machine: usize) -> &mut Runner {
        self.hosts[machine].runner.as_mut().expect("it runs")
    }

    pub(crate) fn require(&self, holds: bool, what: &str) {
        assert!(holds, "SEED={} at {:?}: expected {what}", self.seed, self.now);
    }

    #[expect(clippy::print_stdout, reason = "the trace of one history")]
    pub(crate) fn say(&self, what: std::fmt::Arguments<'_>) {
        if self.trace {
            println!("{:?} {what}", self.now);
        }
    }

    pub(crate) fn chance(&mut self, percent: u32) -> bool {
        self.rng.random_ratio(percent, 100)
    }

    pub(crate) fn pick<T: Copy>(&mut self, among: &[T]) -> T {
        among[self.rng.random_range(0..among.len())]
    }

    pub(crate) fn any_machine(&mut self) -> usize {
        self.pick(&[0, 1, 2])
    }
}
