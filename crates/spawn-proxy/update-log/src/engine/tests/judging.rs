//! The records for judging: what is in doubt after a crash, and what outlives segments.

use super::*;
use crate::Evidence;

fn with_writes(disk: &MemDisk, count: usize) -> Arc<UpdateLog> {
    let log = open(disk).unwrap();
    ["a", "b"].iter().for_each(|name| wait(log.subscribe(&node(name))).unwrap());
    for number in 0..count {
        append(&log, new_write(&format!("w{number}"), 100));
    }
    log
}

fn send(log: &UpdateLog, name: &str, sequence: u64) {
    assert!(wait(log.begin_attempt(&node(name), Sequence(sequence))));
    log.announce_attempt(&node(name), Sequence(sequence));
    wait(log.write_records()).unwrap();
}

fn deliver(log: &UpdateLog, name: &str, sequence: u64) {
    send(log, name, sequence);
    log.record_outcome(&node(name), &get(log, name, sequence), delivered(1));
}

fn unjudged(log: &UpdateLog, name: &str) -> Vec<u64> {
    log.unjudged(&node(name)).iter().map(|sequence| sequence.0).collect()
}

fn notes(log: &UpdateLog, name: &str) -> Vec<String> {
    let text = |(key, value): (Bytes, Bytes)| format!("{}={}", key.escape_ascii(), value.escape_ascii());
    let mut notes: Vec<_> = log.copy_of_notes(&node(name)).others.to_vec().into_iter().map(text).collect();
    notes.sort();
    notes
}

#[test]
fn a_kill_leaves_only_the_attempt_in_flight_in_doubt_and_a_power_cut_the_backlog() {
    let disk = MemDisk::default();
    let log = with_writes(&disk, 5);
    (1..=2).for_each(|sequence| deliver(&log, "a", sequence));
    send(&log, "a", 3);
    send(&log, "b", 1);
    log.end_attempt(&node("b"), Sequence(1));
    wait(log.write_records()).unwrap();
    let killed = disk.killed();
    for _ in 0..2 {
        let log = open(&killed).unwrap();
        assert_eq!(sequences(&log, "a"), [3, 4, 5]);
        assert_eq!((unjudged(&log, "a"), unjudged(&log, "b")), (vec![3], vec![]));
    }
    let options = LogOptions { boot: "another".into(), ..options() };
    let log = UpdateLog::open_on(Arc::new(disk.killed()), options, None).unwrap();
    assert_eq!((unjudged(&log, "a"), unjudged(&log, "b")), (vec![3, 4, 5], vec![1, 2, 3, 4, 5]));
}

fn open_in_boot(disk: &MemDisk, boot: &str, syncs_attempts: bool) -> Arc<UpdateLog> {
    // In one segment, since the end of a segment causes a sync.
    let options = LogOptions { boot: boot.into(), syncs_attempts, ..LogOptions::new("/log") };
    UpdateLog::open_on(Arc::new(disk.clone()), options, None).unwrap()
}

/// Five writes, of which node `a` has got two. The announcement of the third is synced.
fn with_third_write_in_flight(disk: &MemDisk, syncs_attempts: bool) -> Arc<UpdateLog> {
    let log = open_in_boot(disk, "before", syncs_attempts);
    ["a", "b"].iter().for_each(|name| wait(log.subscribe(&node(name))).unwrap());
    for _ in 0..5 {
        append(&log, new_write("w", 1));
    }

    (1..=2).for_each(|sequence| deliver(&log, "a", sequence));
    send(&log, "a", 3);
    wait(log.sync_records()).unwrap();
    log
}

#[test]
fn with_synced_attempts_a_power_cut_leaves_only_the_announced_ones_in_doubt() {
    let disk = MemDisk::default();
    let _running = with_third_write_in_flight(&disk, true);

    // What counts is the run that has written the log.
    for syncs_attempts in [true, false] {
        let log = open_in_boot(&disk.synced_only(), "after", syncs_attempts);
        assert_eq!(sequences(&log, "a"), [3, 4, 5]);
        assert_eq!((unjudged(&log, "a"), unjudged(&log, "b")), (vec![3], vec![]));
    }
}

#[test]
fn a_log_that_was_written_without_synced_attempts_doubts_its_backlog_after_a_power_cut() {
    let disk = MemDisk::default();
    let _running = with_third_write_in_flight(&disk, false);

    let log = open_in_boot(&disk.synced_only(), "after", true);
    assert_eq!((unjudged(&log, "a"), unjudged(&log, "b")), (vec![3, 4, 5], vec![1, 2, 3, 4, 5]));
}

#[test]
fn the_last_delivery_of_a_quiet_log_is_synced_unasked() {
    let disk = MemDisk::default();
    let log = with_third_write_in_flight(&disk, true);
    log.record_outcome(&node("a"), &get(&log, "a", 3), delivered(1));

    let after_power_cut = until("the delivery to be synced", || {
        let log = open_in_boot(&disk.synced_only(), "after", true);
        (sequences(&log, "a") == [4, 5]).then_some(log)
    });
    assert!(unjudged(&after_power_cut, "a").is_empty());
}

#[test]
fn a_power_cut_repeats_a_bounded_number_of_writes_and_leaves_each_in_doubt() {
    const MOST_REPEATED: usize = 16_384;
    const BACKLOG: usize = MOST_REPEATED + 2000;

    // In one segment, and with no write during the deliveries, only that bound causes a sync.
    let options = |boot: &str| LogOptions { boot: boot.into(), ..LogOptions::new("/log") };
    let disk = MemDisk::default();
    let log = UpdateLog::open_on(Arc::new(disk.clone()), options("before"), None).unwrap();
    wait(log.subscribe(&node("a"))).unwrap();
    for _ in 0..BACKLOG {
        append(&log, new_write("w", 1));
    }

    (1..=BACKLOG as u64).for_each(|sequence| deliver(&log, "a", sequence));
    wait(log.write_records()).unwrap();

    let log = UpdateLog::open_on(Arc::new(disk.synced_only()), options("after"), None).unwrap();
    let repeated = sequences(&log, "a");
    assert!((1..=MOST_REPEATED).contains(&repeated.len()), "{} writes are repeated", repeated.len());
    assert_eq!(unjudged(&log, "a"), repeated);
}

#[test]
fn evidence_and_references_survive_a_kill() {
    let disk = MemDisk::default();
    let log = with_writes(&disk, 1);
    let evidence = Evidence { fingerprint: u64::MAX - 1, open: true, told: true, ..Evidence::default() };
    log.set_reference(Sequence(1), Bytes::from_static(b"ids"));
    log.set_evidence(&node("a"), Sequence(1), evidence);
    deliver(&log, "a", 1);
    wait(log.write_records()).unwrap();
    let log = open(&disk.killed()).unwrap();
    let mut found = Vec::new();
    log.outcomes(Sequence(1), &mut |outcome| found.push(outcome.progress.evidence));
    assert_eq!(found, [evidence, Evidence::default()]);
    assert_eq!((unjudged(&log, "a"), log.reference(Sequence(1))), (vec![1], Some("ids".into())));
}

#[test]
fn a_write_is_rejected_despite_only_the_nodes_that_are_named() {
    let log = with_writes(&MemDisk::default(), 1);
    send(&log, "b", 1);
    assert!(!wait(log.reject_despite(Sequence(1), answer(500, "no"), vec![node("a")])));
    assert!(wait(log.reject_despite(Sequence(1), answer(500, "no"), vec![node("b")])));
    assert!(sequences(&log, "a").is_empty() && sequences(&log, "b").is_empty());
}

#[test]
fn notes_follow_clones_and_renames_and_outlive_their_segments() {
    let disk = MemDisk::default();
    let options = || LogOptions { retain_bytes: 0, ..options() };
    let log = UpdateLog::open_on(Arc::new(disk.clone()), options(), None).unwrap();
    wait(log.subscribe(&node("a"))).unwrap();
    let set = |name, key: &'static str, value: Option<&'static str>| {
        log.set_note(&node(name), key.into(), value.map(Into::into))
    };
    set("a", "kept", Some("1"));
    set("a", "gone", Some("1"));
    for sequence in 1..=40 {
        append(&log, new_write("w", 200));
        deliver(&log, "a", sequence);
    }
    wait(log.begin_clone(&node("a"), &node("b"))).unwrap();
    assert!(wait(log.finish_clone(&node("b"))).unwrap());
    set("a", "gone", None);
    set("a", "later", Some("2"));
    wait(log.rename(&node("b"), &node("c"))).unwrap();
    until("old segments are removed", || (log.usage().segments == 1).then_some(()));
    let again = open(&disk.killed()).unwrap();
    for log in [&log, &again] {
        assert_eq!(notes(log, "a"), ["kept=1", "later=2"]);
        assert_eq!(notes(log, "c"), ["gone=1", "kept=1"]);
    }
    wait(log.unsubscribe(&node("c"), true)).unwrap();
    wait(log.forget(&node("c"))).unwrap();
    wait(log.subscribe(&node("c"))).unwrap();
    assert!(notes(&log, "c").is_empty());
    let damaged = disk.killed();
    damaged.put("notes", b"damaged");
    assert!(matches!(open(&damaged), Err(OpenError::Damaged { .. })));
}
