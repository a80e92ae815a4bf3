//! Rewinding and parking a node's queue.

use super::mem::{EIO, Fault, Op};
use super::*;
use crate::{DeliveryState, RewindError};
use basic::{failure, two_nodes};

fn rewind(log: &UpdateLog, name: &str, from: Option<u64>) -> Result<u64, RewindError> {
    wait(log.rewind(&node(name), from.map(Sequence)))
}

fn deliver_all(log: &UpdateLog, name: &str) {
    for PendingWrite { write, progress } in read(log, name) {
        log.record_outcome(&node(name), &write, delivered(progress.attempts + 1));
    }
}

fn queue(log: &UpdateLog, name: &str) -> (u64, u64) {
    let queue = log.queue(&node(name)).unwrap();
    (queue.pending, queue.cursor.low().0)
}

#[test]
fn everything_from_there_on_is_pending_again_and_counts_on() {
    let (disk, log) = two_nodes();
    for number in 0..6 {
        append(&log, new_write(if number == 2 { "del" } else { "put" }, 10));
    }
    ["a", "b"].iter().for_each(|name| deliver_all(&log, name));
    assert_eq!((queue(&log, "a"), log.usage().pending_bytes), ((0, 7), 0));
    assert_eq!(rewind(&log, "a", Some(3)).unwrap(), 4);
    assert_eq!(
        (sequences(&log, "a"), queue(&log, "a"), queue(&log, "b")),
        (vec![3, 4, 5, 6], (4, 3), (0, 7))
    );
    assert_eq!(log.queue(&node("a")).unwrap().deletes, 1);
    assert!(log.usage().pending_bytes > 0);
    assert_eq!(read(&log, "a")[0].progress.attempts, 1);
    append(&log, new_write("new", 10));
    for log in [&log, &open(&disk.killed()).unwrap()] {
        assert_eq!(sequences(log, "a"), [3, 4, 5, 6, 7]);
        deliver_all(log, "a");
        assert_eq!(queue(log, "a"), (0, 8));
    }
    // A node that subscribed later gets earlier writes too.
    wait(log.subscribe(&node("late"))).unwrap();
    assert_eq!(rewind(&log, "late", None).unwrap(), 7);
    assert_eq!(sequences(&log, "late"), [1, 2, 3, 4, 5, 6, 7]);
    deliver_all(&log, "b");
    deliver_all(&log, "late");
    assert_eq!(log.usage().pending_bytes, 0);
    wait(log.close()).unwrap();
    drop(log);
    let log = open(&disk).unwrap();
    assert!(sequences(&log, "late").is_empty() && log.usage().pending_bytes == 0);
}

#[test]
fn sync_makes_dead_letters_pending_again() {
    let (disk, log) = two_nodes();
    for _ in 0..3 {
        append(&log, new_write("put", 10));
    }
    for sequence in [1, 2] {
        let write = get(&log, "a", sequence);
        wait(log.failed(&node("a"), Sequence(sequence), failure(1))).unwrap();
        log.record_outcome(
            &node("a"),
            &write,
            DeliveryOutcome::Dead { attempts: 1, status: 503, error: "no".into() },
        );
    }
    until("the dead letters", || (log.usage().dead_letters == 2).then_some(()));
    assert_eq!(rewind(&log, "a", Some(2)).unwrap(), 2);
    for log in [&log, &open(&disk.killed()).unwrap()] {
        assert_eq!((sequences(log, "a"), log.usage().dead_letters), (vec![2, 3], 1));
    }
}

#[test]
fn kill_before_dead_letters_are_removed_undoes_no_part_of_a_sync() {
    let (disk, log) = two_nodes();
    append(&log, new_write("one", 10));
    let dead = DeliveryOutcome::Dead { attempts: 1, status: 503, error: "no".into() };
    log.record_outcome(&node("a"), &get(&log, "a", 1), dead);
    until("the dead letter", || (log.usage().dead_letters == 1).then_some(()));
    // The dead letter then belongs to an earlier subscription.
    wait(log.unsubscribe(&node("a"), false)).unwrap();
    wait(log.subscribe(&node("a"))).unwrap();
    disk.faults(|op, _| (op == Op::Remove).then_some(Fault::Error(EIO)));
    assert_eq!(rewind(&log, "a", None).unwrap(), 1);
    let disk = disk.killed();
    assert_eq!(disk.files("dead").len(), 1);
    let log = open(&disk).unwrap();
    assert_eq!((sequences(&log, "a"), log.usage().dead_letters), (vec![1], 0));
    assert!(disk.files("dead").is_empty());
}

#[test]
fn trimmed_writes_are_gone_and_snapshots_agree() {
    let (disk, log) = two_nodes();
    // Segments are small here: many of them, some trimmed, with rewinding in between.
    for round in 0..6 {
        for _ in 0..12 {
            append(&log, new_write("filler", 200));
        }
        ["a", "b"].iter().for_each(|name| (0..3).for_each(|_| deliver_all(&log, name)));
        assert!(matches!(rewind(&log, "b", None), Ok(1..)), "round {round}");
        (0..9).for_each(|_| deliver_all(&log, "b"));
        let again = open(&disk.killed()).unwrap();
        assert_eq!(queue(&again, "a").1, 12 * (round + 1) + 1);
    }
    let mut options = options();
    (options.retain, options.retain_bytes) = (Duration::ZERO, 0);
    drop(log);
    let log = UpdateLog::open_on(Arc::new(disk.clone()), options, None).unwrap();
    let first = until("old segments to go", || match rewind(&log, "b", Some(1)) {
        Err(RewindError::Gone(first)) => Some(first.0),
        other => {
            other.unwrap();
            (0..9).for_each(|_| deliver_all(&log, "b"));
            None
        }
    });
    assert!(first > 1);
    (0..9).for_each(|_| deliver_all(&log, "b"));
    drop(log);
    open(&disk.killed()).unwrap();
}

#[test]
fn different_first_answers_are_kept_also_those_of_a_node_that_catches_up() {
    let (disk, log) = two_nodes();
    append(&log, new_write("one", 10));
    append(&log, new_write("two", 10));
    let answered = |log: &UpdateLog, name: &str, sequence: u64, status: u16, digest: u64| {
        let (answer, caught_up) = (answer(status, "x"), true);
        let finished = DeliveryOutcome::Delivered { attempt: 1, answer, digest, caught_up };
        log.record_outcome(&node(name), &get(log, name, sequence), finished);
    };
    answered(&log, "a", 1, 200, 7);
    answered(&log, "b", 1, 200, 7);
    answered(&log, "a", 2, 200, 7);
    assert!(wait(log.divergences()).unwrap().is_empty());
    wait(log.close()).unwrap();
    drop(log);
    let log = open(&disk).unwrap();
    answered(&log, "b", 2, 404, 8);
    let found = wait(log.divergences()).unwrap();
    assert_eq!((found.len(), found[0].sequence, log.usage().divergences), (1, Sequence(2), 1));
    assert_eq!((found[0].target.as_str(), found[0].method.as_str()), ("/things/two?x=1", "POST"));
    assert_eq!(found[0].answers, [(node("a"), 200), (node("b"), 404)]);
    until("the file", || disk.files("").iter().any(|(name, _)| name == "divergences").then_some(()));
    let log = open(&disk.killed()).unwrap();
    assert_eq!(wait(log.divergences()).unwrap(), found);
}

#[test]
fn a_log_that_lost_its_beginning_after_a_rewinding_still_reads_back() {
    let disk = MemDisk::default();
    let options = LogOptions { retain: Duration::ZERO, retain_bytes: 0, ..options() };
    let log = UpdateLog::open_on(Arc::new(disk.clone()), options, None).unwrap();
    ["a", "b"].iter().for_each(|name| wait(log.subscribe(&node(name))).unwrap());
    let fill = || {
        for _ in 0..30 {
            append(&log, new_write("filler", 200));
        }
    };
    fill();
    wait(log.subscribe(&node("late"))).unwrap();
    rewind(&log, "late", Some(5)).unwrap();
    fill();
    // One pending write pins the middle of the log, where the rewind is recorded.
    for one in read(&log, "a").into_iter().filter(|one| one.write.sequence.0 != 20) {
        log.record_outcome(&node("a"), &one.write, delivered(1));
    }
    ["b", "late"].iter().for_each(|name| deliver_all(&log, name));
    let first = until("the beginning to go", || match rewind(&log, "late", Some(5)) {
        Err(RewindError::Gone(first)) => Some(first.0),
        other => {
            other.unwrap();
            deliver_all(&log, "late");
            None
        }
    });
    assert!((6..=20).contains(&first), "{first}");
    let again = open(&disk.killed()).unwrap();
    assert_eq!(sequences(&again, "a"), [20]);
}

#[test]
fn a_parked_node_gets_nothing_until_a_sync_or_a_discard() {
    let (disk, log) = two_nodes();
    append(&log, new_write("one", 10));
    assert_eq!(wait(log.park(&node("a"))).unwrap(), 1);
    assert_eq!(wait(log.park(&node("a"))).unwrap(), 0);
    append(&log, new_write("two", 10));
    // New segments have it in their snapshots.
    for _ in 0..30 {
        append(&log, new_write("filler", 200));
    }
    for log in [&log, &open(&disk.killed()).unwrap()] {
        assert!(log.is_parked(&node("a")) && !log.is_parked(&node("b")));
        assert_eq!(
            wait(log.status(Sequence(1))).unwrap().unwrap().nodes[0].1.state,
            DeliveryState::Discarded
        );
        assert_eq!((queue(log, "a").0, sequences(log, "a").len(), log.nodes().len()), (0, 0, 2));
        assert_eq!(log.queue(&node("a")).unwrap().oldest_ms, None);
        assert_eq!(wait(log.status(Sequence(2))).unwrap().unwrap().nodes.len(), 1);
        wait(log.subscribe(&node("a"))).unwrap();
        assert!(log.is_parked(&node("a")));
    }
    let killed = open(&disk.killed()).unwrap();
    assert_eq!(rewind(&killed, "a", Some(2)).unwrap(), 31);
    assert!(!killed.is_parked(&node("a")) && sequences(&killed, "a")[..2] == [2, 3]);
    drop(killed);
    // Resuming beyond the parking point skips the writes in between.
    assert_eq!(rewind(&log, "a", Some(20)).unwrap(), 13);
    assert_eq!(sequences(&log, "a")[0], 20);
    wait(log.park(&node("a"))).unwrap();
    assert_eq!(wait(log.discard(&node("a"))).unwrap(), 0);
    append(&log, new_write("new", 10));
    for log in [&log, &open(&disk.killed()).unwrap()] {
        assert_eq!(sequences(log, "a"), [33]);
    }
    wait(log.park(&node("a"))).unwrap();
    wait(log.unsubscribe(&node("a"), false)).unwrap();
    for log in [&log, &open(&disk.killed()).unwrap()] {
        assert_eq!(log.nodes(), [node("b")]);
    }
}
