//! Clones across restarts, while older segments are trimmed.

use super::*;
use basic::two_nodes;

fn deliver_all(log: &UpdateLog, name: &str) {
    for one in read(log, name) {
        log.record_outcome(&node(name), &one.write, delivered(1));
    }
}

#[test]
fn a_clone_outlives_the_segment_in_which_it_began() {
    let (disk, log) = two_nodes();
    for _ in 0..30 {
        append(&log, new_write("filler", 200));
    }
    ["a", "b"].iter().for_each(|name| deliver_all(&log, name));
    wait(log.park(&node("b"))).unwrap();
    wait(log.begin_clone(&node("a"), &node("new"))).unwrap();
    wait(log.close()).unwrap();
    drop(log);
    let options = LogOptions { retain: Duration::ZERO, retain_bytes: 0, ..options() };
    let log = UpdateLog::open_on(Arc::new(disk.clone()), options, None).unwrap();
    until("all before it to go", || wait(log.status(Sequence(30))).unwrap().is_none().then_some(()));
    append(&log, new_write("late", 10));
    let again = open(&disk.killed()).unwrap();
    for log in [&log, &again] {
        let clones = log.clones();
        assert!(clones.len() == 1 && clones[0].ready && clones[0].sequence == Sequence(30), "{clones:?}");
        assert!(sequences(log, "a").is_empty() && log.is_parked(&node("b")));
        assert!(wait(log.finish_clone(&node("new"))).unwrap());
        assert_eq!((sequences(log, "a"), sequences(log, "new")), (vec![31], vec![31]));
    }
    drop(again);
    assert!(open(&disk.killed()).unwrap().clones().is_empty());
}

#[test]
fn interrupted_clone_leaves_no_dead_letters() {
    let (disk, log) = two_nodes();
    append(&log, spooled(&log, "large", 5000));
    let dead = DeliveryOutcome::Dead { attempts: 1, status: 503, error: "no".into() };
    log.record_outcome(&node("a"), &get(&log, "a", 1), dead);
    until("the dead letter", || (log.usage().dead_letters == 1).then_some(()));
    wait(log.begin_clone(&node("a"), &node("new"))).unwrap();
    let copied = wait(super::super::clone::copy_dead_letters(log.shared.clone(), node("new"))).unwrap();
    assert_eq!(copied.len(), 1);
    let letters = |log: &UpdateLog| wait(log.dead_letters(None)).unwrap().len();
    let cut_short = open(&disk.killed()).unwrap();
    assert_eq!((letters(&cut_short), disk.killed().files("dead").len()), (1, 4), "both with their bodies");
    assert!(wait(cut_short.finish_clone(&node("new"))).unwrap());
    assert_eq!(letters(&cut_short), 2);
    wait(log.finish_clone(&node("new"))).unwrap();
    let log = open(&disk.killed()).unwrap();
    assert!(wait(log.drop_dead_letter(&node("a"), Sequence(1))).unwrap());
    let letter = wait(log.dead_letter(&node("new"), Sequence(1))).unwrap().unwrap();
    let WriteBody::Spooled(body) = &letter.body else { panic!("it has a file of its own") };
    let name = body.path.strip_prefix("/log").unwrap().to_str().unwrap().to_owned();
    assert_eq!(disk_of(&log, &name), body_of("large", 5000));
}

#[test]
fn writes_go_on_while_a_dead_letter_is_copied() {
    let (_disk, log) = two_nodes();
    let _copying = log.shared.lock_dead_letter_files();
    let appending =
        async { tokio::time::timeout(Duration::from_secs(20), log.append(new_write("one", 10))).await };
    assert!(matches!(wait(appending), Ok(Ok(Appended::New { .. }))));
}

/// The content of a file of the log.
fn disk_of(log: &UpdateLog, name: &str) -> Bytes {
    let file = log.shared.disk.open(name).unwrap();
    crate::disk::read(&*file, 0, 1 << 20).unwrap().into()
}
