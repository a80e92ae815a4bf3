//! Simulates one node's delivery schedule under thousands of seeded faults, in virtual time.
//!
//! `SEED=n MUSTER_HISTORIES=1` replays one seed; `SEEDS=n` runs n seeds (256 by default).

#![expect(clippy::unwrap_used, reason = "a test that meets what it did not expect has failed")]

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use common::Backoff;
use common::queue::Sequence;
use rand::rngs::SmallRng;
use rand::{RngExt, SeedableRng};
use spawn_proxy::config::DeliveryPolicy;
use spawn_proxy::config::ordering::{OrderRule, Ordering, OrderingKey, OrderingRules};
use spawn_proxy::sequencer::delivery::retry::AttemptOutcome;
use spawn_proxy::sequencer::delivery::schedule::{NextAction, Schedule};
use spawn_proxy::upstream::state::OutcomeCounts;
use update_log::Unanswered;

const CHECK_EVERY: Duration = Duration::from_secs(10);
const UPDATES: u64 = 120;
const TARGETS: [&str; 6] = ["/users", "/users/1", "/users/2", "/orders/7", "/orders", "/x"];

/// The simulated node's current behaviour.
#[derive(Debug, Clone, Copy, PartialEq)]
enum Mood {
    Well,
    /// Answers everything, health checks included, with 503.
    Migrating,
    /// Answers writes with 503 while health checks pass.
    Refusing,
    /// Refuses connections; health checks fail.
    Gone,
}

struct World {
    rng: SmallRng,
    now: Duration,
    schedule: Schedule,
    policy: DeliveryPolicy,
    mood: Mood,
    mood_until: Duration,
    next_check: Duration,
    healthy: bool,
    outcome_counts: OutcomeCounts,
    /// Deliveries in flight, and when each ends.
    under_way: BTreeMap<Sequence, Duration>,
    entered: u64,
    orders: OrderingRules,
    places: BTreeMap<Sequence, OrderingKey>,
    /// Writes whose clients have no response yet.
    unanswered: BTreeSet<u64>,
    finished: BTreeSet<Sequence>,
    given_up: Vec<Sequence>,
    /// Writes that only this node always refuses.
    poison: BTreeSet<Sequence>,
    attempts: BTreeMap<Sequence, u32>,
    seed: u64,
}

impl World {
    fn new(seed: u64) -> Self {
        let mut rng = SmallRng::seed_from_u64(seed);
        let policy = DeliveryPolicy {
            concurrency: rng.random_range(1..9),
            max_attempts: 12,
            backoff: Backoff::new(Duration::from_millis(100), Duration::from_secs(5)),
        };
        let ordering = [Ordering::Global, Ordering::Causal, Ordering::Path][(seed % 3) as usize];
        let apart = [Ordering::Global, Ordering::Causal, Ordering::Path][(seed / 3 % 3) as usize];
        let orders = OrderingRules { general: ordering, apart: vec![OrderRule::below("/orders", apart)] };
        let poison = (1..=UPDATES).filter(|_| rng.random_bool(0.02)).map(Sequence).collect();
        Self {
            now: Duration::ZERO,
            schedule: Schedule::new(policy),
            policy,
            mood: Mood::Well,
            mood_until: Duration::from_secs(rng.random_range(1..30)),
            next_check: Duration::ZERO,
            healthy: true,
            outcome_counts: OutcomeCounts::default(),
            under_way: BTreeMap::new(),
            entered: 0,
            orders,
            places: BTreeMap::new(),
            unanswered: BTreeSet::new(),
            finished: BTreeSet::new(),
            given_up: Vec::new(),
            poison,
            attempts: BTreeMap::new(),
            seed,
            rng,
        }
    }

    fn insert(&mut self) {
        self.entered += 1;
        let sequence = Sequence(self.entered);
        let rng = &mut self.rng;
        self.unanswered.retain(|_| rng.random_bool(0.8));
        let unanswered = Unanswered::new(self.unanswered.iter().copied(), sequence.0);
        self.unanswered.insert(sequence.0);
        let key = self.orders.key_of(TARGETS[self.rng.random_range(0..TARGETS.len())], unanswered);
        self.places.insert(sequence, key.clone());
        self.schedule.insert(sequence, key, 0, 0, self.now);
    }

    fn send_due(&mut self) -> Option<Duration> {
        while self.healthy {
            match self.schedule.next(self.now, self.outcome_counts, |_| true) {
                NextAction::Wait(until) => return until,
                NextAction::Send(sequence, number) => self.sent(sequence, number, false),
                NextAction::Instead(sequence, number) => self.sent(sequence, number, true),
            }
        }
        None
    }

    fn sent(&mut self, sequence: Sequence, number: u32, instead: bool) {
        let seed = self.seed;
        let last = self.attempts.insert(sequence, number).unwrap_or(0);
        assert!(number > last, "seed {seed}: attempt {number} of {sequence} follows {last}");
        assert!(!self.finished.contains(&sequence), "seed {seed}: {sequence} was sent after it ended");
        for (earlier, key) in self.places.range(..sequence) {
            let overtaken = self.places[&sequence].follows(*earlier, key) && !self.finished.contains(earlier);
            let in_flight = self.under_way.contains_key(earlier);
            let refused = instead && !in_flight && self.attempts[earlier] >= self.policy.max_attempts;
            assert!(!overtaken || refused, "seed {seed}: {sequence} was sent before {earlier} had ended");
        }
        let ends = self.now + Duration::from_millis(self.rng.random_range(1..200));
        assert!(
            self.under_way.insert(sequence, ends).is_none(),
            "seed {seed}: {sequence} is under way twice"
        );
        assert!(self.under_way.len() <= self.policy.concurrency, "seed {seed}: too many under way");
    }

    fn end(&mut self, sequence: Sequence) {
        self.under_way.remove(&sequence);
        let outcome = match self.mood {
            Mood::Gone => {
                self.healthy = false;
                // The attempt was never sent, so its number can be reused.
                self.attempts.entry(sequence).and_modify(|number| *number -= 1);
                AttemptOutcome::Unsent
            }
            Mood::Migrating | Mood::Refusing => self.refuse(),
            Mood::Well if self.poison.contains(&sequence) => self.refuse(),
            Mood::Well => {
                self.outcome_counts.fine += 1;
                self.finished.insert(sequence);
                // If it was sent ahead of refused writes, those become dead letters.
                let before = self.schedule.unfinished().take_while(|earlier| *earlier < sequence);
                for refused in before.filter(|_| self.schedule.is_instead(sequence)).collect::<Vec<_>>() {
                    self.give_up(refused);
                }
                AttemptOutcome::Finished
            }
        };
        self.schedule.done(sequence, outcome, self.now, &mut self.rng);
    }

    fn refuse(&mut self) -> AttemptOutcome {
        self.outcome_counts.failed += 1;
        let retry_after = self.rng.random_bool(0.1).then(|| Duration::from_secs(3));
        AttemptOutcome::Failed { retry_after }
    }

    fn check(&mut self) {
        self.next_check = self.now + CHECK_EVERY;
        if matches!(self.mood, Mood::Gone | Mood::Migrating) {
            self.healthy = false;
            self.schedule.node_failed_check(self.outcome_counts);
            return;
        }
        self.healthy = true;
        for sequence in self.schedule.node_passed_check(self.now, self.outcome_counts) {
            self.give_up(sequence);
        }
    }

    fn give_up(&mut self, sequence: Sequence) {
        let attempts = self.schedule.attempts(sequence);
        assert!(attempts >= self.policy.max_attempts, "seed {}: {sequence} given up early", self.seed);
        self.schedule.finish(sequence, self.now);
        self.finished.insert(sequence);
        self.given_up.push(sequence);
    }

    fn change_mood(&mut self) {
        self.mood = match self.rng.random_range(0..6) {
            0 => Mood::Migrating,
            1 => Mood::Refusing,
            2 => Mood::Gone,
            _ => Mood::Well,
        };
        self.mood_until = self.now + Duration::from_secs(self.rng.random_range(1..300));
    }

    /// Runs until every write is finished. After four hours the node stays healthy.
    fn run(&mut self) {
        let deadline = Duration::from_secs(24 * 3600);
        let calm_after = Duration::from_secs(4 * 3600);
        while self.finished.len() < UPDATES as usize {
            assert!(self.now < deadline, "seed {}: {} writes are stuck", self.seed, self.schedule.len());
            // A healthy node also serves reads. (A node that refuses several writes and gets no other traffic
            // looks unhealthy, and its queue rightly waits.)
            self.outcome_counts.fine += u64::from(self.mood == Mood::Well && self.rng.random_bool(0.2));
            if self.entered < UPDATES && self.rng.random_bool(0.5) {
                self.insert();
            }
            let due = self.send_due();
            let ends = self.under_way.values().min().copied();
            let times = [due, ends, Some(self.next_check), Some(self.mood_until)];
            let next = times.into_iter().flatten().min().unwrap_or(self.next_check);
            let arrives = self.now + Duration::from_millis(self.rng.random_range(1..500));
            self.now = if self.entered < UPDATES { next.min(arrives) } else { next }.max(self.now);
            let over: Vec<Sequence> =
                self.under_way.iter().filter(|(_, ends)| **ends <= self.now).map(|(s, _)| *s).collect();
            over.into_iter().for_each(|sequence| self.end(sequence));
            if self.now >= self.mood_until {
                self.change_mood();
                if self.now > calm_after {
                    self.mood = Mood::Well;
                }
            }
            if self.now >= self.next_check {
                self.check();
            }
        }
    }
}

fn seeds() -> std::ops::Range<u64> {
    testkit::seeds(std::env::var("SEEDS").map_or(256, |count| count.parse().unwrap()))
}

#[test]
fn order_holds_nothing_is_lost_and_only_poison_is_given_up() {
    let mut given_up_poison = 0;
    for seed in seeds() {
        let mut world = World::new(seed);
        world.run();
        assert!(world.schedule.is_empty(), "seed {seed}");
        given_up_poison += world.given_up.iter().filter(|sequence| world.poison.contains(sequence)).count();
        let delivered_poison = world.poison.iter().find(|sequence| !world.given_up.contains(sequence));
        assert_eq!(delivered_poison, None, "seed {seed}: a poisonous write was not given up");
    }
    println!("{given_up_poison} poisonous writes given up");
}

/// A service that answers 503 to everything for five minutes while it migrates loses nothing.
#[test]
fn a_migrating_node_gives_nothing_up() {
    for seed in seeds() {
        let mut world = World::new(seed);
        world.poison.clear();
        world.mood = Mood::Migrating;
        world.mood_until = Duration::from_secs(300);
        (0..UPDATES).for_each(|_| world.insert());
        while world.now < world.mood_until {
            world.send_due();
            world.now += Duration::from_millis(20);
            let over: Vec<Sequence> =
                world.under_way.iter().filter(|(_, ends)| **ends <= world.now).map(|(s, _)| *s).collect();
            over.into_iter().for_each(|sequence| world.end(sequence));
            if world.now >= world.next_check {
                world.check();
            }
        }
        assert_eq!(world.given_up, [], "seed {seed}");
        world.mood = Mood::Well;
        world.mood_until = Duration::MAX;
        world.run();
        assert_eq!(world.given_up, [], "seed {seed}");
    }
}

/// Concurrent writes are sent concurrently. A write that followed a response waits only for that write.
#[test]
fn causal_order_replays_with_the_concurrency_of_the_clients() {
    let backoff = Backoff::new(Duration::from_millis(100), Duration::from_secs(5));
    let mut schedule = Schedule::new(DeliveryPolicy { concurrency: 64, max_attempts: 12, backoff });
    let orders = OrderingRules { general: Ordering::Causal, apart: Vec::new() };
    let (now, outcome_counts, mut rng) =
        (Duration::ZERO, OutcomeCounts::default(), SmallRng::seed_from_u64(1));
    // 1 to 3 are concurrent; 4 arrives after 2 is answered; 5 arrives after all are answered.
    for (sequence, open) in [(1, vec![]), (2, vec![1]), (3, vec![1, 2]), (4, vec![1, 3]), (5, vec![])] {
        let key = orders.key_of(&format!("/{sequence}"), Unanswered::new(open.into_iter(), sequence));
        schedule.insert(Sequence(sequence), key, 0, 0, now);
    }
    let sent = |schedule: &mut Schedule| -> Vec<u64> {
        std::iter::from_fn(|| match schedule.next(now, outcome_counts, |_| true) {
            NextAction::Send(sequence, _) => Some(sequence.0),
            NextAction::Instead(..) | NextAction::Wait(_) => None,
        })
        .collect()
    };
    assert_eq!(sent(&mut schedule), [1, 2, 3]);
    schedule.done(Sequence(1), AttemptOutcome::Finished, now, &mut rng);
    assert_eq!(sent(&mut schedule), [] as [u64; 0]);
    schedule.done(Sequence(2), AttemptOutcome::Finished, now, &mut rng);
    assert_eq!(sent(&mut schedule), [4]);
    schedule.done(Sequence(3), AttemptOutcome::Finished, now, &mut rng);
    assert_eq!(sent(&mut schedule), [] as [u64; 0]);
    schedule.done(Sequence(4), AttemptOutcome::Finished, now, &mut rng);
    assert_eq!(sent(&mut schedule), [5]);
}

/// This holds however often the earlier writes were refused.
#[test]
fn no_write_goes_ahead_of_a_conflicting_one_that_is_in_flight() {
    let backoff = Backoff::new(Duration::from_millis(100), Duration::from_secs(5));
    let mut schedule = Schedule::new(DeliveryPolicy { concurrency: 64, max_attempts: 2, backoff });
    let orders = OrderingRules { general: Ordering::Path, apart: Vec::new() };
    let (mut now, mut rng) = (Duration::ZERO, SmallRng::seed_from_u64(1));
    for (sequence, target) in [(1, "/a/1"), (2, "/a/2"), (3, "/a")] {
        schedule.insert(Sequence(sequence), orders.key_of(target, Unanswered::NONE), 0, 0, now);
    }
    let mut next_after_refusals = |order: [u64; 2]| {
        // Longer than any back-off.
        now += Duration::from_secs(10);
        for _ in order {
            let next = schedule.next(now, OutcomeCounts::default(), |_| true);
            assert!(matches!(next, NextAction::Send(Sequence(1 | 2), _)), "{next:?}");
        }
        order.map(|sequence| {
            let refused = AttemptOutcome::Failed { retry_after: None };
            schedule.done(Sequence(sequence), refused, now, &mut rng);
            schedule.next(now, OutcomeCounts::default(), |_| true)
        })
    };
    for _ in 0..3 {
        let next = next_after_refusals([1, 2]);
        assert!(next.iter().all(|next| matches!(next, NextAction::Wait(_))), "{next:?}");
    }
    assert_eq!(next_after_refusals([2, 1])[1], NextAction::Instead(Sequence(3), 1));
}

/// It would become a dead letter if the node accepted the later write.
#[test]
fn no_write_goes_ahead_of_one_that_the_node_has_asked_to_wait_with() {
    let backoff = Backoff::new(Duration::from_millis(100), Duration::from_secs(5));
    let mut schedule = Schedule::new(DeliveryPolicy { concurrency: 64, max_attempts: 2, backoff });
    let orders = OrderingRules { general: Ordering::Path, apart: Vec::new() };
    let mut now = Duration::ZERO;
    let mut rng = SmallRng::seed_from_u64(1);
    for (sequence, target) in [(1, "/a/1"), (2, "/a/2"), (3, "/a")] {
        schedule.insert(Sequence(sequence), orders.key_of(target, Unanswered::NONE), 0, 0, now);
    }

    for _ in 0..3 {
        now += Duration::from_secs(10);
        for _ in 0..2 {
            let next = schedule.next(now, OutcomeCounts::default(), |_| true);
            assert!(matches!(next, NextAction::Send(Sequence(1 | 2), _)), "{next:?}");
        }

        schedule.done(Sequence(2), AttemptOutcome::Throttled { retry_after: None }, now, &mut rng);
        schedule.done(Sequence(1), AttemptOutcome::Failed { retry_after: None }, now, &mut rng);
        let next = schedule.next(now, OutcomeCounts::default(), |_| true);
        assert!(matches!(next, NextAction::Wait(_)), "{next:?}");
    }
}

#[test]
fn a_write_that_is_entered_twice_does_not_wait_for_itself() {
    let backoff = Backoff::new(Duration::from_millis(100), Duration::from_secs(5));
    for general in [Ordering::Global, Ordering::Causal, Ordering::Path] {
        let mut schedule = Schedule::new(DeliveryPolicy { concurrency: 64, max_attempts: 2, backoff });
        let key = OrderingRules { general, apart: Vec::new() }.key_of("/a", Unanswered::NONE);
        for _ in 0..2 {
            schedule.insert(Sequence(1), key.clone(), 0, 0, Duration::ZERO);
        }
        let mut next = || schedule.next(Duration::ZERO, OutcomeCounts::default(), |_| true);
        assert_eq!(
            (next(), next()),
            (NextAction::Send(Sequence(1), 1), NextAction::Wait(None)),
            "{general:?}"
        );
    }
}

#[test]
fn the_same_seed_makes_the_same_history() {
    let history = |seed| {
        let mut world = World::new(seed);
        world.run();
        (world.now, world.attempts, world.given_up)
    };
    assert_eq!(history(7), history(7));
}
