//! Dead-letter retries.

use std::sync::atomic::{AtomicU64, Ordering};

use super::mem::{EIO, ENOSPC, Fault, Op};
use super::*;
use crate::{DeliveryOutcome, DeliveryState, LogError, RetryResult};
use basic::{failure, two_nodes};

fn give_up(log: &UpdateLog, name: &str, sequence: u64) {
    let write = get(log, name, sequence);
    wait(log.failed(&node(name), Sequence(sequence), failure(1))).unwrap();
    log.record_outcome(
        &node(name),
        &write,
        DeliveryOutcome::Dead { attempts: 1, status: 503, error: "no".into() },
    );
    until("the dead letter", || letters(log, name).contains(&sequence).then_some(()));
}

fn letters(log: &UpdateLog, name: &str) -> Vec<u64> {
    wait(log.dead_letters(Some(&node(name)))).unwrap().iter().map(|letter| letter.sequence.0).collect()
}

fn retry(log: &UpdateLog, name: &str, sequence: u64) -> bool {
    wait(log.retry_dead_letter(&node(name), Sequence(sequence), true)).unwrap() == RetryResult::Back
}

fn state(log: &UpdateLog, name: &str, sequence: u64) -> DeliveryState {
    let status = wait(log.status(Sequence(sequence))).unwrap().unwrap();
    status.nodes.iter().find(|(id, ..)| *id == node(name)).unwrap().1.state
}

#[test]
fn retried_dead_letter_is_pending_in_its_old_place_until_delivered() {
    let (_disk, log) = two_nodes();
    for name in ["one", "two", "three"] {
        append(&log, new_write(name, 10));
    }
    give_up(&log, "a", 2);
    assert_eq!(sequences(&log, "a"), [1, 3]);
    assert!(!retry(&log, "a", 1), "1 is no dead letter");
    assert!(retry(&log, "a", 2) && retry(&log, "a", 2));
    assert_eq!(sequences(&log, "a"), [1, 2, 3]);
    let again = &read(&log, "a")[1];
    assert_eq!((again.progress.attempts, again.progress.failures), (1, 0));
    assert_eq!(&*again.write.id, "two");
    assert_eq!((log.queue(&node("a")).unwrap().pending, state(&log, "a", 2)), (3, DeliveryState::Pending));
    assert!(letters(&log, "a").is_empty() && log.usage().dead_letters == 0);
    assert!(wait(log.begin_attempt(&node("a"), Sequence(2))));
    log.record_outcome(&node("a"), &again.write, delivered(2));
    assert_eq!((log.queue(&node("a")).unwrap().pending, state(&log, "a", 2)), (2, DeliveryState::Delivered));
    assert!(!wait(log.begin_attempt(&node("a"), Sequence(2))));
}

#[test]
fn a_retry_outlives_kills_segments_and_a_second_failure() {
    let (disk, log) = two_nodes();
    let large = spooled(&log, "large", 5000);
    append(&log, large);
    give_up(&log, "a", 1);
    // Its segment is trimmed.
    for number in 2..80 {
        append(&log, new_write("filler", 200));
        for name in ["a", "b"] {
            log.record_outcome(&node(name), &get(&log, name, number), delivered(1));
        }
    }
    log.record_outcome(&node("b"), &get(&log, "b", 1), delivered(1));
    assert!(retry(&log, "a", 1));
    drop(log);
    let log = open(&disk.killed()).unwrap();
    let again = read(&log, "a").remove(0);
    assert_eq!((again.write.sequence.0, again.progress.attempts), (1, 2), "one may have been under way");
    assert_eq!(again.write.body.len(), 5000);
    wait(log.failed(&node("a"), Sequence(1), failure(3))).unwrap();
    log.record_outcome(
        &node("a"),
        &again.write,
        DeliveryOutcome::Dead { attempts: 3, status: 500, error: "still".into() },
    );
    let letter = until("the letter", || wait(log.dead_letters(None)).unwrap().pop());
    assert_eq!((letter.attempts, letter.status, letter.error.as_str()), (3, 500, "still"));
    assert!(sequences(&log, "a").is_empty());
    assert!(retry(&log, "a", 1));
    wait(log.close()).unwrap();
    let log = open(&disk.killed()).unwrap();
    let _ = log;
}

#[test]
fn delivered_dead_letters_leave_no_file_and_are_not_sent_again() {
    let (disk, log) = two_nodes();
    append(&log, new_write("one", 10));
    give_up(&log, "a", 1);
    assert_eq!(disk.files("dead").len(), 1);
    assert!(retry(&log, "a", 1));
    log.record_outcome(&node("a"), &get(&log, "a", 1), delivered(2));
    until("the file to go", || disk.files("dead").is_empty().then_some(()));
    wait(log.close()).unwrap();
    drop(log);
    let log = open(&disk).unwrap();
    assert!(sequences(&log, "a").is_empty() && letters(&log, "a").is_empty());
    assert_eq!(state(&log, "a", 1), DeliveryState::Delivered);
}

#[test]
fn many_dead_letters_are_removed_with_one_sync() {
    let (disk, log) = two_nodes();
    for sequence in 1..=3 {
        append(&log, new_write("one", 10));
        ["a", "b"].iter().for_each(|name| give_up(&log, name, sequence));
    }
    wait(log.unsubscribe(&node("b"), false)).unwrap();
    let syncs = Arc::new(AtomicU64::new(0));
    let counted = syncs.clone();
    disk.faults(move |op, name| {
        counted.fetch_add(u64::from(op == Op::SyncFolder && name == "dead"), Ordering::Relaxed);
        None
    });
    assert_eq!(wait(log.rewind(&node("a"), None)).unwrap(), 3);
    assert_eq!(syncs.swap(0, Ordering::Relaxed), 1, "those of a node that gets all of it again");
    wait(log.rename(&node("a"), &node("b"))).unwrap();
    assert_eq!(syncs.load(Ordering::Relaxed), 1, "those of a node that is replaced");
    assert!(disk.files("dead").is_empty());
}

#[test]
fn unremovable_dead_letter_does_not_block_others() {
    let (disk, log) = two_nodes();
    for sequence in [1, 2] {
        append(&log, new_write("one", 10));
        give_up(&log, "b", sequence);
    }
    wait(log.unsubscribe(&node("b"), false)).unwrap();
    disk.faults(|op, name| (op == Op::Remove && name.ends_with("2.dead")).then_some(Fault::Error(EIO)));
    assert!(wait(log.rename(&node("a"), &node("b"))).is_err());
    assert_eq!(letters(&log, "b"), [2]);
    disk.no_faults();
    wait(log.rename(&node("a"), &node("b"))).unwrap();
    assert!(letters(&log, "b").is_empty() && disk.files("dead").is_empty());
}

#[test]
fn delivered_dead_letter_is_not_resent_after_a_later_write() {
    let disk = MemDisk::default();
    let options = LogOptions { retain: Duration::ZERO, retain_bytes: 0, ..options() };
    let log = UpdateLog::open_on(Arc::new(disk.clone()), options, None).unwrap();
    for name in ["a", "b"] {
        wait(log.subscribe(&node(name))).unwrap();
    }
    append(&log, new_write("one", 10));
    give_up(&log, "a", 1);
    log.record_outcome(&node("b"), &get(&log, "b", 1), delivered(1));
    for number in [2, 3] {
        append(&log, new_write("filler", 2000));
        for name in ["a", "b"] {
            log.record_outcome(&node(name), &get(&log, name, number), delivered(1));
        }
    }
    until("its segment to go", || (log.shared.core().state.first() > 1).then_some(()));
    assert!(retry(&log, "a", 1));
    append(&log, new_write("four", 10));
    // Another node's dead letter cannot be written meanwhile.
    disk.faults(|op, name| (op == Op::Write && name.starts_with("dead/")).then_some(Fault::Error(ENOSPC)));
    let dead = DeliveryOutcome::Dead { attempts: 1, status: 503, error: "no".into() };
    log.record_outcome(&node("b"), &get(&log, "b", 4), dead);
    log.record_outcome(&node("a"), &get(&log, "a", 1), delivered(2));
    log.record_outcome(&node("a"), &get(&log, "a", 4), delivered(1));
    append(&log, new_write("five", 10));
    assert_eq!(sequences(&open(&disk.killed()).unwrap(), "a"), [5]);
}

#[test]
fn a_dead_letter_that_is_dropped_while_it_is_given_up_again_does_not_come_back() {
    let (disk, log) = two_nodes();
    append(&log, new_write("one", 10));
    give_up(&log, "a", 1);
    assert!(retry(&log, "a", 1));
    let again = get(&log, "a", 1);
    disk.faults(|op, name| (op == Op::Write && name.starts_with("dead/")).then_some(Fault::Error(ENOSPC)));
    log.record_outcome(
        &node("a"),
        &again,
        DeliveryOutcome::Dead { attempts: 2, status: 503, error: "still".into() },
    );
    assert!(wait(log.drop_dead_letter(&node("a"), Sequence(1))).unwrap());
    disk.no_faults();
    wait(log.close()).unwrap();
    drop(log);
    let log = open(&disk).unwrap();
    assert!(letters(&log, "a").is_empty() && sequences(&log, "a").is_empty());
}

#[test]
fn overtaken_mark_survives_restart_and_discard_keeps_dead_letters() {
    let (disk, log) = two_nodes();
    append(&log, new_write("one", 10));
    give_up(&log, "a", 1);
    wait(log.overtake_dead_letters(&node("a"), &[Sequence(1), Sequence(9)], Sequence(7))).unwrap();
    wait(log.overtake_dead_letters(&node("a"), &[Sequence(1)], Sequence(8))).unwrap();
    assert!(retry(&log, "a", 1));
    wait(log.discard(&node("a"))).unwrap();
    assert_eq!((letters(&log, "a"), sequences(&log, "a")), (vec![1], vec![]));
    drop(log);
    let log = open(&disk.killed()).unwrap();
    assert_eq!((letters(&log, "a"), sequences(&log, "a")), (vec![1], vec![]));
    assert_eq!(wait(log.dead_letters(None)).unwrap()[0].overtaken, Some(Sequence(7)));
    assert!(retry(&log, "a", 1));
    wait(log.unsubscribe(&node("a"), true)).unwrap();
    assert_eq!(letters(&log, "a"), [1]);
    let gone = wait(log.retry_dead_letter(&node("a"), Sequence(1), false));
    assert!(matches!(gone, Err(LogError::Node(_))));
}

#[test]
fn damaged_dead_letter_prevents_opening() {
    let (disk, log) = two_nodes();
    append(&log, new_write("one", 10));
    give_up(&log, "a", 1);
    let disk = disk.killed();
    let (name, bytes) = disk.files("dead").remove(0);
    for at in 0..bytes.len() {
        let mut bent = bytes.clone();
        bent[at] ^= 1;
        disk.put(&name, &bent);
        assert!(matches!(open(&disk), Err(OpenError::Damaged { .. })), "bent at {at}");
    }
    disk.put(&name, &bytes);
    assert_eq!(letters(&open(&disk).unwrap(), "a"), [1]);
}

#[test]
fn rename_counts_an_attempt_of_a_retried_dead_letter() {
    let (disk, log) = two_nodes();
    append(&log, new_write("one", 10));
    append(&log, new_write("two", 10));
    give_up(&log, "a", 1);
    assert!(retry(&log, "a", 1));
    for sequence in [1, 2] {
        assert!(wait(log.begin_attempt(&node("a"), Sequence(sequence))));
    }
    wait(log.rename(&node("a"), &node("z"))).unwrap();
    let attempts = |log| read(log, "z").iter().map(|pending| pending.progress.attempts).collect::<Vec<_>>();
    assert_eq!(attempts(&log), [2, 1], "one to the old name may be under way");
    wait(log.close()).unwrap();
    assert_eq!(attempts(&open(&disk).unwrap()), [2, 1], "and is not forgotten");
}
