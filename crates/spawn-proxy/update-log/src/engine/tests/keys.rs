//! Idempotency keys of writes that no node applied.

use super::mem::{EIO, Fault, Op};
use super::*;
use basic::two_nodes;

fn keyed() -> NewWrite {
    NewWrite { key: Some(key(1, 1)), ..new_write("keyed", 10) }
}

fn answered(log: &UpdateLog, status: u16) {
    for name in ["a", "b"] {
        for PendingWrite { write, progress } in read(log, name) {
            let (attempt, answer) = (progress.attempts + 1, answer(status, ""));
            log.record_outcome(
                &node(name),
                &write,
                DeliveryOutcome::Delivered { attempt, answer, digest: 0, caught_up: true },
            );
        }
    }
}

fn is_known(log: &UpdateLog) -> bool {
    matches!(wait(log.append(keyed())).unwrap(), Appended::Known { .. })
}

#[test]
fn key_is_valid_again_after_lost_refusals() {
    let (disk, log) = two_nodes();
    append(&log, keyed());
    // The answers file reaches the disk, but the delivery outcomes do not.
    disk.faults(|_, name| name.starts_with("log/").then_some(Fault::Error(EIO)));
    answered(&log, 401);
    until("the key to be written", || log.shared.core().unwritten_responses.is_empty().then_some(()));
    let killed = disk.killed();
    let log = open(&killed).unwrap();
    assert_eq!(sequences(&log, "a"), [1]);
    assert!(is_known(&log), "it is pending");
    answered(&log, 201);
    assert!(is_known(&log), "it was carried out");
    wait(log.close()).unwrap();
    drop(log);
    assert!(is_known(&open(&killed).unwrap()));
}

#[test]
fn key_is_valid_again_after_a_sync() {
    let (_disk, log) = two_nodes();
    append(&log, keyed());
    answered(&log, 401);
    assert_eq!(wait(log.rewind(&node("a"), None)).unwrap(), 1);
    assert!(is_known(&log), "it is pending");
    answered(&log, 201);
    assert!(is_known(&log), "it was carried out");
}

/// A log that trims a segment as soon as no node needs it, with a first write whose segment is full.
fn letting_go(disk: &MemDisk, outcome_delay: Duration) -> Arc<UpdateLog> {
    let options = LogOptions { retain: Duration::ZERO, retain_bytes: 0, outcome_delay, ..options() };
    let log = UpdateLog::open_on(Arc::new(disk.clone()), options, None).unwrap();
    wait(log.subscribe(&node("a"))).unwrap();
    append(&log, NewWrite { key: Some(key(1, 1)), ..new_write("keyed", 3000) });
    append(&log, new_write("next", 10));
    log
}

fn let_go(log: &UpdateLog) {
    log.record_outcome(&node("a"), &get(log, "a", 1), delivered(1));
    until("the segment to go", || (log.shared.core().state.first() > 1).then_some(()));
}

fn is_known_after(disk: &MemDisk) -> bool {
    matches!(
        wait(open(disk).unwrap().append(NewWrite { key: Some(key(1, 1)), ..new_write("keyed", 3000) })),
        Ok(Appended::Known { .. })
    )
}

#[test]
fn a_key_is_durable_elsewhere_before_its_segment_goes() {
    let disk = MemDisk::default();
    // Nothing else stores the key earlier.
    let log = letting_go(&disk, Duration::from_secs(60));
    let_go(&log);
    let crashed: Vec<_> = (0..50).map(|seed| disk.crashed(&mut Dice(seed))).collect();
    for (seed, disk) in crashed.iter().enumerate() {
        assert!(is_known_after(disk), "seed {seed}");
    }
}

#[test]
fn a_key_whose_answer_the_disk_refused_outlives_its_segment() {
    let disk = MemDisk::default();
    let log = letting_go(&disk, Duration::from_millis(1));
    // Creating the answers file takes one sync; the next one is for its entries.
    let mut syncs = 0;
    disk.faults(move |op, name| {
        syncs += u64::from(op == Op::Sync && name.starts_with("answers/"));
        (syncs == 2 && op == Op::Sync).then_some(Fault::Error(EIO))
    });
    let_go(&log);
    disk.no_faults();
    assert!(is_known_after(&disk.killed()));
}
