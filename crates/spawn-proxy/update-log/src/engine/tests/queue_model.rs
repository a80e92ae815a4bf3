//! Nodes leave, return, and are parked or rewound at random, while old segments go and the log restarts.
//!
//! A replay begins at the oldest segment that is left, so it knows less of a queue's past than the running log did. It
//! must arrive at the same queues all the same.

use std::collections::{BTreeMap, BTreeSet};

use super::*;
use crate::RewindError;

const NAMES: [&str; 3] = ["a", "b", "c"];
/// For none, a few or all of the finished segments.
const RETAINED_BYTES: [u64; 4] = [0, 2 << 10, 6 << 10, 1 << 20];

/// Writes are delivered in order here, so a node lacks all writes from some point on.
#[derive(Clone, Copy)]
enum Queue {
    Live { first_lacking: u64 },
    Parked,
    Awaited { first_lacking: u64 },
}

struct History {
    dice: Dice,
    disk: MemDisk,
    options: LogOptions,
    log: Arc<UpdateLog>,
    queues: BTreeMap<&'static str, Queue>,
    next: u64,
}

impl History {
    fn new(seed: u64) -> Self {
        let mut dice = Dice(seed);
        let options = LogOptions {
            retain: Duration::from_secs(600),
            retain_bytes: RETAINED_BYTES[dice.below(RETAINED_BYTES.len())],
            segment_bytes: if dice.one_in(2) { 512 } else { 2048 },
            ..options()
        };

        let disk = MemDisk::default();
        let log = UpdateLog::open_on(Arc::new(disk.clone()), options.clone(), None).unwrap();
        Self { dice, disk, options, log, queues: BTreeMap::new(), next: 1 }
    }

    fn step(&mut self) {
        if self.dice.one_in(4) {
            hurry_maintenance(&self.log);
        }

        let name = NAMES[self.dice.below(NAMES.len())];
        let queue = self.queues.get(name).copied();

        match (self.dice.below(30), queue) {
            (0..2, _) => self.restart(),
            (2..4, _) => self.check(),
            (4..14, _) => self.append(),
            (14..19, Some(Queue::Awaited { first_lacking })) => self.bring_back(name, first_lacking),
            (_, Some(Queue::Awaited { .. })) => {}
            (14, _) | (_, None) => self.subscribe(name),
            (15..17, _) => self.rewind(name),
            (17, _) => self.park(name),
            (18, _) => self.discard(name),
            (19, _) => self.unsubscribe(name),
            (20..23, _) => self.suspend(name),
            _ => self.deliver(name),
        }
    }

    fn append(&mut self) {
        if self.queues.values().any(|queue| matches!(queue, Queue::Live { .. })) {
            assert_eq!(append(&self.log, new_write("one", self.dice.below(300))), self.next);
            self.next += 1;
        }
    }

    fn deliver(&mut self, name: &'static str) {
        let Some(Queue::Live { first_lacking }) = self.queues.get_mut(name) else { return };

        for pending in read(&self.log, name).into_iter().take(self.dice.below(20)) {
            assert_eq!(pending.write.sequence.0, *first_lacking, "{name}");
            self.log.record_outcome(&node(name), &pending.write, delivered(pending.progress.attempts + 1));
            *first_lacking += 1;
        }
    }

    fn subscribe(&mut self, name: &'static str) {
        wait(self.log.subscribe(&node(name))).unwrap();
        self.queues.entry(name).or_insert(Queue::Live { first_lacking: self.next });
    }

    fn unsubscribe(&mut self, name: &'static str) {
        wait(self.log.unsubscribe(&node(name), true)).unwrap();
        self.queues.remove(name);
    }

    fn suspend(&mut self, name: &'static str) {
        wait(self.log.suspend(&node(name), true)).unwrap();
        if let Some(Queue::Live { first_lacking }) = self.queues.remove(name) {
            self.queues.insert(name, Queue::Awaited { first_lacking });
        }
    }

    /// The node gets all that it has missed. Only if some of that is gone, it gets nothing, and the log says so.
    fn bring_back(&mut self, name: &'static str, mut first_lacking: u64) {
        wait(self.log.subscribe(&node(name))).unwrap();

        if self.log.oldest_stored().0 > first_lacking {
            let first_missed = self.log.first_missed(&node(name));
            assert!(first_missed.is_some_and(|missed| missed.0 <= first_lacking), "{name}: {first_missed:?}");
            first_lacking = self.next;
        }

        self.queues.insert(name, Queue::Live { first_lacking });
        self.check();
    }

    fn park(&mut self, name: &'static str) {
        wait(self.log.park(&node(name))).unwrap();
        self.queues.insert(name, Queue::Parked);
    }

    fn discard(&mut self, name: &'static str) {
        wait(self.log.discard(&node(name))).unwrap();
        self.queues.insert(name, Queue::Live { first_lacking: self.next });
    }

    fn rewind(&mut self, name: &'static str) {
        // Half of the time to a recent write, which even a short log still has.
        let reach = if self.dice.one_in(2) { self.next } else { self.next.min(8) };
        let from = self.next - self.dice.next() % reach;
        let first_lacking = match self.queues[name] {
            Queue::Live { first_lacking } => first_lacking.min(from),
            _ => from,
        };

        match wait(self.log.rewind(&node(name), Some(Sequence(from)))) {
            Ok(pending) => {
                assert_eq!(pending, self.next - first_lacking, "{name}");
                self.queues.insert(name, Queue::Live { first_lacking });
            }
            Err(RewindError::Gone(oldest)) => assert!(oldest.0 > from, "{name}"),
            Err(error) => panic!("{name}: {error}"),
        }
    }

    fn restart(&mut self) {
        let is_killed = self.dice.one_in(2);
        if !is_killed {
            wait(self.log.close()).unwrap();
        }

        self.disk = self.disk.killed();
        self.log = UpdateLog::open_on(Arc::new(self.disk.clone()), self.options.clone(), None).unwrap();

        if is_killed {
            self.accept_lost_outcomes();
        }
        self.check();
    }

    /// After a kill, writes that were delivered last may be pending again.
    fn accept_lost_outcomes(&mut self) {
        for (name, queue) in &mut self.queues {
            if let Queue::Live { first_lacking } = queue
                && let Some(&first_pending) = sequences(&self.log, name).first()
            {
                *first_lacking = first_pending.min(*first_lacking);
            }
        }
    }

    fn check(&self) {
        let mut subscribed = BTreeSet::new();
        let mut is_any_pending = false;

        for (name, queue) in &self.queues {
            let expected: Vec<u64> = match *queue {
                Queue::Awaited { .. } => {
                    assert!(self.log.is_awaited(&node(name)), "{name}");
                    continue;
                }
                Queue::Parked => Vec::new(),
                Queue::Live { first_lacking } => {
                    assert_eq!(self.log.queue(&node(name)).unwrap().cursor.low().0, first_lacking, "{name}");
                    (first_lacking..self.next).collect()
                }
            };

            assert_eq!(self.log.is_parked(&node(name)), matches!(queue, Queue::Parked), "{name}");
            assert_eq!(sequences(&self.log, name), expected, "{name}");
            assert_eq!(self.log.queue(&node(name)).unwrap().pending, expected.len() as u64, "{name}");

            subscribed.insert(node(name));
            is_any_pending |= !expected.is_empty();
        }

        assert_eq!(BTreeSet::from_iter(self.log.nodes()), subscribed);
        assert_eq!(self.log.usage().pending_bytes > 0, is_any_pending);
    }
}

#[test]
fn queues_agree_with_a_plain_model_through_absences_rewinds_and_restarts() {
    let mut has_trimmed = false;

    for seed in seeds(80) {
        println!("SEED={seed}");

        let mut history = History::new(seed);
        (0..200).for_each(|_| history.step());
        history.restart();
        has_trimmed |= history.log.oldest_stored() > Sequence::FIRST;
    }
    assert!(has_trimmed, "no history has removed a segment");
}
