//! An awaited node gets each write that it has missed once, or none of them.

use super::mem::{EIO, Fault};
use super::*;
use crate::{Arrival, Evidence};

/// A log with the nodes `a` and `b`, which both have the first write. `b` has a note.
fn start(disk: &MemDisk, retain_bytes: u64) -> Arc<UpdateLog> {
    let options = LogOptions { retain_bytes, retain: Duration::from_secs(600), ..options() };
    let log = UpdateLog::open_on(Arc::new(disk.clone()), options, None).unwrap();
    wait(log.subscribe(&node("a"))).unwrap();
    wait(log.subscribe(&node("b"))).unwrap();
    log.set_note(&node("b"), "id".into(), Some("of b".into()));

    write_to(&log, &["a", "b"]);
    log
}

fn write_to(log: &UpdateLog, names: &[&str]) -> u64 {
    let sequence = append(log, new_write("w", 200));
    for name in names {
        log.record_outcome(&node(name), &get(log, name, sequence), delivered(1));
    }
    sequence
}

fn pending_for(log: &UpdateLog, name: &str) -> Vec<u64> {
    let pending = wait(log.read(&node(name), Sequence::FIRST, 100)).unwrap();
    pending.iter().map(|one| one.write.sequence.0).collect()
}

fn outcomes_of(log: &UpdateLog, sequence: u64) -> usize {
    let mut count = 0;
    log.outcomes(Sequence(sequence), &mut |_| count += 1);
    count
}

#[test]
fn it_gets_discarded_and_later_writes_but_no_rejected_one_also_after_a_crash() {
    let disk = MemDisk::default();
    let log = start(&disk, 1 << 20);
    let discarded = write_to(&log, &["a"]);
    wait(log.suspend(&node("b"), true)).unwrap();

    let rejected = append(&log, new_write("rejected", 0));
    assert!(wait(log.reject_despite(Sequence(rejected), answer(500, "no"), Vec::new())));
    let later = write_to(&log, &["a"]);
    wait(log.sync_records()).unwrap();

    let crashed_before = open(&disk.crashed(&mut Dice(1))).unwrap();
    wait(crashed_before.subscribe(&node("b"))).unwrap();
    wait(log.subscribe(&node("b"))).unwrap();
    let crashed_after = open(&disk.crashed(&mut Dice(2))).unwrap();

    for log in [log, crashed_before, crashed_after] {
        assert_eq!(pending_for(&log, "b"), [discarded, later]);
        assert_eq!(log.first_missed(&node("b")), None);
        assert!(log.note(&node("b"), b"id").is_some() && log.absent_nodes().is_empty());
        assert_eq!(outcomes_of(&log, 1), 2, "its response to the first write still counts");
    }
}

#[test]
fn a_write_in_flight_stays_in_doubt_and_one_that_overtook_it_is_not_sent_again() {
    let disk = MemDisk::default();
    let log = start(&disk, 1 << 20);
    let in_flight = write_to(&log, &["a"]);
    assert!(wait(log.begin_attempt(&node("b"), Sequence(in_flight))));
    let overtaking = write_to(&log, &["a", "b"]);
    wait(log.suspend(&node("b"), true)).unwrap();
    let later = write_to(&log, &["a"]);
    let doubts = [in_flight, overtaking, later].map(|write| log.is_doubted_by_ended_queue(Sequence(write)));
    assert_eq!(doubts, [true, false, false]);

    wait(log.subscribe(&node("b"))).unwrap();

    let crashed = open(&disk.killed()).unwrap();
    for log in [log, crashed] {
        assert_eq!(pending_for(&log, "b"), [in_flight, later]);
        assert_eq!(log.unjudged(&node("b")), [Sequence(in_flight)]);
        assert!(log.has_applied(&node("b"), Sequence(overtaking)));
    }
}

#[test]
fn its_queue_outlasts_the_segments_in_which_it_left_and_returned() {
    let disk = MemDisk::default();
    let log = start(&disk, 0);
    wait(log.suspend(&node("b"), false)).unwrap();
    wait(log.rename(&node("b"), &node("c"))).unwrap();
    wait(log.subscribe(&node("c"))).unwrap();

    (0..40).for_each(|_| _ = write_to(&log, &["a", "c"]));
    until("old segments are removed", || (log.usage().segments == 1).then_some(()));
    let last = write_to(&log, &["a"]);
    wait(log.sync_records()).unwrap();

    let reopened = open(&disk.crashed(&mut Dice(1))).unwrap();
    assert_eq!(pending_for(&reopened, "c"), [last]);
    assert!(reopened.note(&node("c"), b"id").is_some());
}

#[test]
fn the_log_opens_when_its_oldest_segment_is_from_an_absence() {
    let disk = MemDisk::default();
    let log = start(&disk, 16 << 10);
    wait(log.suspend(&node("b"), false)).unwrap();
    let missed: Vec<u64> = (0..30).map(|_| write_to(&log, &["a"])).collect();

    wait(log.subscribe(&node("b"))).unwrap();
    for &sequence in &missed {
        log.record_outcome(&node("b"), &get(&log, "b", sequence), delivered(1));
    }

    // Enough for later segments, and to push out the one in which `b` left.
    (0..30).for_each(|_| _ = write_to(&log, &["a", "b"]));
    until("the first segment is removed", || (log.oldest_stored().0 > 1).then_some(()));
    let pending = write_to(&log, &["a"]);
    wait(log.sync_records()).unwrap();
    assert!(missed.contains(&log.oldest_stored().0), "the log begins at {}", log.oldest_stored());

    // A crash may bring removed segments back, and a kill does not.
    for remains in [disk.killed(), disk.crashed(&mut Dice(1))] {
        assert_eq!(pending_for(&open(&remains).unwrap(), "b"), [pending]);
    }
}

#[test]
fn it_gets_nothing_if_it_could_not_get_each_write_exactly_once() {
    type WayToLeave = fn(&UpdateLog);
    let ways_to_leave: [(&str, WayToLeave); 5] = [
        ("it is not awaited", |log| _ = wait(log.unsubscribe(&node("b"), true))),
        ("it is no longer awaited", |log| {
            wait(log.suspend(&node("b"), true)).unwrap();
            wait(log.stop_awaiting(&node("b"), false)).unwrap();
        }),
        ("it is parked", |log| {
            wait(log.park(&node("b"))).unwrap();
            wait(log.suspend(&node("b"), true)).unwrap();
        }),
        ("it may have applied a write that was rejected since", |log| {
            let sequence = Sequence(append(log, new_write("rejected", 0)));
            assert!(wait(log.begin_attempt(&node("b"), sequence)));
            wait(log.suspend(&node("b"), true)).unwrap();
            assert!(wait(log.reject_despite(sequence, answer(500, "no"), Vec::new())));
        }),
        ("the writes have left the log", |log| {
            wait(log.suspend(&node("b"), true)).unwrap();
            (0..200).for_each(|_| _ = write_to(log, &["a"]));
            until("old segments are removed", || (log.oldest_stored().0 > 2).then_some(()));
        }),
    ];

    for (why, leave) in ways_to_leave {
        let log = start(&MemDisk::default(), 16 << 10);
        write_to(&log, &["a"]);
        leave(&log);
        assert!(!log.would_catch_up(&node("b")), "{why}");

        wait(log.subscribe(&node("b"))).unwrap();
        assert!(pending_for(&log, "b").is_empty(), "{why}");
        assert!(log.first_missed(&node("b")).is_some(), "{why}");
    }
}

#[test]
fn a_queue_is_released_only_if_a_keeper_has_or_will_get_each_of_its_writes() {
    let log = start(&MemDisk::default(), 1 << 20);
    let keepers = |name: &str| vec![node(name)];
    let undelivered = write_to(&log, &[]);
    wait(log.subscribe(&node("late"))).unwrap();

    for keepers in [Vec::new(), keepers("b"), keepers("late")] {
        assert_eq!(log.first_sole_write(&node("b"), &keepers), Some(Sequence(undelivered)));
        assert!(wait(log.release(&node("b"), keepers, true)).is_err());
    }

    assert_eq!(wait(log.release(&node("b"), keepers("a"), true)).unwrap(), 1);
    assert!(log.would_catch_up(&node("b")));
    assert_eq!(log.first_sole_write(&node("a"), &keepers("b")), Some(Sequence(undelivered)));
}

#[test]
fn a_node_that_has_left_is_no_copy_of_a_write() {
    let log = start(&MemDisk::default(), 1 << 20);
    let sequence = Sequence(write_to(&log, &["a"]));
    log.set_evidence(&node("a"), sequence, Evidence { votes: true, ..Evidence::default() });
    wait(log.suspend(&node("a"), false)).unwrap();

    assert_eq!(log.first_sole_write(&node("b"), &[]), Some(sequence));
}

#[test]
fn the_next_node_at_the_old_address_of_an_absent_one_gets_none_of_its_history() {
    let disk = MemDisk::default();
    let log = start(&disk, 1 << 20);
    let dead = write_to(&log, &["a"]);
    let outcome = DeliveryOutcome::Dead { attempts: 1, status: 500, error: "no".into() };
    log.record_outcome(&node("b"), &get(&log, "b", dead), outcome);
    until("the dead letter is written", || pending_for(&log, "b").is_empty().then_some(()));
    wait(log.suspend(&node("b"), false)).unwrap();
    let missed = write_to(&log, &["a"]);

    wait(log.rename(&node("b"), &node("c"))).unwrap();
    wait(log.subscribe_late(&node("b"))).unwrap();

    let crashed = open(&disk.killed()).unwrap();
    for log in [log, crashed] {
        let dead_letters = |name| wait(log.dead_letters(Some(&node(name)))).unwrap().len();
        let newest_sent = |name| log.newest_sent(&node(name), Sequence::FIRST, &|_| true);
        assert_eq!(["b", "c"].map(dead_letters), [0, 1]);
        assert_eq!(["b", "c"].map(newest_sent), [None, Some(Sequence(dead))]);

        wait(log.subscribe(&node("c"))).unwrap();
        assert_eq!(pending_for(&log, "c"), [missed]);
    }
}

#[test]
fn it_is_still_awaited_after_a_return_that_the_disk_refused() {
    let disk = MemDisk::default();
    let log = start(&disk, 1 << 20);
    wait(log.suspend(&node("b"), false)).unwrap();
    let missed = write_to(&log, &["a"]);

    disk.faults(|_, _| Some(Fault::Error(EIO)));
    assert!(wait(log.subscribe(&node("b"))).is_err());
    disk.no_faults();

    wait(log.subscribe(&node("b"))).unwrap();
    assert_eq!(pending_for(&log, "b"), [missed]);
}

#[test]
fn how_a_node_arrived_is_stored_with_its_queue() {
    let disk = MemDisk::default();
    let log = start(&disk, 1 << 20);
    wait(log.unsubscribe(&node("a"), false)).unwrap();
    wait(log.suspend(&node("b"), false)).unwrap();
    for name in ["a", "b", "c"] {
        wait(log.subscribe_late(&node(name))).unwrap();
    }

    let reopened = open(&disk.crashed(&mut Dice(1))).unwrap();
    let arrivals = ["a", "b", "c"].map(|name| reopened.arrival(&node(name)));
    assert_eq!(arrivals, [None, Some(Arrival::Resumed), Some(Arrival::New)]);
}
