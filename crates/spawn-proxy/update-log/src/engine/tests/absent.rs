//! What is kept of a node whose queue has ended, also after a crash or a failing disk.

use super::mem::{EIO, Fault};
use super::*;

/// A log that keeps no delivered write, with the nodes `a` and `b`, of which `b` has a note.
fn start(disk: &MemDisk) -> Arc<UpdateLog> {
    let options = LogOptions { retain_bytes: 0, ..options() };
    let log = UpdateLog::open_on(Arc::new(disk.clone()), options, None).unwrap();
    wait(log.subscribe(&node("a"))).unwrap();
    wait(log.subscribe(&node("b"))).unwrap();
    log.set_note(&node("b"), "id".into(), Some("of b".into()));
    wait(log.sync_records()).unwrap();
    log
}

fn has_note(log: &UpdateLog, name: &str) -> bool {
    log.note(&node(name), b"id").is_some_and(|note| note == "of b")
}

fn write_to(log: &UpdateLog, names: &[&str]) {
    let sequence = append(log, new_write("w", 200));
    for name in names {
        log.record_outcome(&node(name), &get(log, name, sequence), delivered(1));
    }
}

/// Writes to `a` until the earlier segments are gone, so that only the pages have the notes.
fn trim(log: &UpdateLog) {
    (0..40).for_each(|_| write_to(log, &["a"]));
    until("old segments are removed", || (log.usage().segments == 1).then_some(()));
}

#[test]
fn notes_outlast_the_queue_its_segments_and_a_crash_until_they_are_forgotten() {
    let disk = MemDisk::default();
    let log = start(&disk);
    wait(log.unsubscribe(&node("b"), false)).unwrap();
    trim(&log);

    let reopened = open(&disk.crashed(&mut Dice(1))).unwrap();
    assert_eq!(reopened.absent_nodes(), [node("b")]);
    wait(reopened.subscribe(&node("b"))).unwrap();
    assert!(has_note(&reopened, "b") && reopened.absent_nodes().is_empty());

    wait(log.forget(&node("b"))).unwrap();
    assert!(!open(&disk.crashed(&mut Dice(2))).unwrap().knows(&node("b")));
    trim(&log);
    assert!(!open(&disk.crashed(&mut Dice(3))).unwrap().knows(&node("b")));
    assert!(wait(log.forget(&node("a"))).is_err(), "it has a queue");
}

#[test]
fn only_writes_that_another_node_takes_are_missed() {
    let disk = MemDisk::default();
    let log = start(&disk);
    write_to(&log, &["a", "b"]);
    wait(log.unsubscribe(&node("b"), false)).unwrap();
    assert_eq!(log.first_missed(&node("b")), None);

    let rejected = append(&log, new_write("rejected", 0));
    assert!(wait(log.reject_despite(Sequence(rejected), answer(500, "no"), Vec::new())));
    assert_eq!(log.first_missed(&node("b")), None);

    write_to(&log, &["a"]);
    wait(log.subscribe(&node("b"))).unwrap();
    assert_eq!(open(&disk.crashed(&mut Dice(1))).unwrap().first_missed(&node("b")), Some(Sequence(2)));

    log.set_first_missed(&node("b"), None);
    assert_eq!(log.first_missed(&node("b")), None);
}

#[test]
fn discarded_writes_are_missed_also_if_the_node_was_parked() {
    for is_parked in [false, true] {
        let log = start(&MemDisk::default());
        write_to(&log, &["a"]);
        if is_parked {
            wait(log.park(&node("b"))).unwrap();
        }

        wait(log.unsubscribe(&node("b"), true)).unwrap();
        assert_eq!(log.first_missed(&node("b")), Some(Sequence(1)), "parked: {is_parked}");
    }
}

#[test]
fn absent_node_can_be_renamed() {
    let disk = MemDisk::default();
    let log = start(&disk);
    wait(log.unsubscribe(&node("b"), false)).unwrap();
    assert!(wait(log.rename(&node("b"), &node("a"))).is_err(), "that name has a queue");
    wait(log.rename(&node("b"), &node("c"))).unwrap();

    let reopened = open(&disk.crashed(&mut Dice(1))).unwrap();
    assert!(has_note(&reopened, "c") && !reopened.knows(&node("b")));
}

#[test]
fn only_a_finished_clone_replaces_the_notes_of_its_target() {
    let log = start(&MemDisk::default());
    write_to(&log, &["a", "b"]);
    wait(log.unsubscribe(&node("b"), false)).unwrap();

    wait(log.begin_clone(&node("a"), &node("b"))).unwrap();
    let held_back = append(&log, new_write("held back", 0));
    log.record_outcome(&node("a"), &get(&log, "b", held_back), delivered(1));
    assert!(!wait(log.finish_clone(&node("b"))).unwrap(), "the source got a write");
    wait(log.unsubscribe(&node("b"), true)).unwrap();
    assert!(has_note(&log, "b"));
    assert_eq!(log.first_missed(&node("b")), Some(Sequence(1)), "any of its data may be overwritten");

    wait(log.begin_clone(&node("a"), &node("b"))).unwrap();
    assert!(wait(log.finish_clone(&node("b"))).unwrap());
    assert!(!has_note(&log, "b"));
    assert_eq!(log.first_missed(&node("b")), None);
}

#[test]
fn change_that_the_disk_refuses_neither_loses_notes_nor_gives_them_to_another_node() {
    let disk = MemDisk::default();
    let log = start(&disk);
    let fail = || disk.faults(|_, _| Some(Fault::Error(EIO)));

    fail();
    assert!(wait(log.unsubscribe(&node("b"), false)).is_err());
    disk.no_faults();
    assert!(log.absent_nodes().is_empty());
    wait(log.unsubscribe(&node("b"), false)).unwrap();

    fail();
    assert!(wait(log.forget(&node("b"))).is_err());
    assert!(wait(log.rename(&node("b"), &node("c"))).is_err());
    assert!(wait(log.subscribe(&node("b"))).is_err());
    disk.no_faults();
    wait(log.subscribe(&node("c"))).unwrap();

    for log in [&log, &open(&disk.crashed(&mut Dice(1))).unwrap()] {
        assert!(has_note(log, "b") && !has_note(log, "c"));
    }
}
