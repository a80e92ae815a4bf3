//! Logs that earlier versions wrote.

use std::path::Path;

use super::*;
use crate::Unanswered;

fn copy(from: &Path, to: &Path) {
    std::fs::create_dir_all(to).unwrap();
    for entry in std::fs::read_dir(from).unwrap() {
        let path = entry.unwrap().path();
        let to = to.join(path.file_name().unwrap());
        if path.is_dir() {
            copy(&path, &to);
        } else {
            std::fs::copy(path, to).unwrap();
        }
    }
}

/// Format 1 does not record unanswered writes, so a node gets its backlog one write at a time.
#[test]
fn a_log_of_format_1_opens_whole_and_goes_on() {
    opens_whole_and_goes_on("tests/data/format-1");
}

#[test]
fn a_log_of_format_2_opens_whole_and_goes_on() {
    opens_whole_and_goes_on("tests/data/format-2");
}

#[test]
fn a_log_of_format_3_opens_whole_and_its_notes_move_into_pages() {
    let dir = tempfile::tempdir().unwrap();
    copy(&Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/data/format-3"), dir.path());
    let options = || LogOptions { retain: Duration::ZERO, ..LogOptions::new(dir.path()) };
    let all_notes = |log: &UpdateLog| {
        let mut all = Vec::new();
        for notes in log.nodes().iter().map(|node| log.copy_of_notes(node)) {
            all.extend(notes.others.to_vec());
            all.extend(notes.ids.pairs_from(0).map(<(Bytes, Bytes)>::from));
        }
        all.sort();
        all
    };
    let log = UpdateLog::open(options()).unwrap();
    let before = all_notes(&log);
    // Twenty ids at each of the two nodes that were not primary.
    assert_eq!(log.nodes().iter().map(|node| log.count_pairs(node)).sum::<usize>(), 40);
    until("a page", || dir.path().join("notes-0").exists().then_some(()));
    wait(log.close()).unwrap();
    drop(log);
    assert_eq!(all_notes(&UpdateLog::open(options()).unwrap()), before);
}

/// Each sample has the same history: three nodes, one unreachable, a key, a dead letter and a large body.
fn opens_whole_and_goes_on(sample: &str) {
    let dir = tempfile::tempdir().unwrap();
    copy(&Path::new(env!("CARGO_MANIFEST_DIR")).join(sample), dir.path());
    let options = || LogOptions::new(dir.path());
    let unreachable = "127.0.0.1:18083".parse().unwrap();
    for opened in 1..3 {
        let log = UpdateLog::open(options()).unwrap();
        assert_eq!(log.nodes().len(), 3);
        let pending = wait(log.read(&unreachable, Sequence::FIRST, 9)).unwrap();
        let targets: Vec<_> = pending.iter().map(|one| (&*one.write.target, one.write.body.len())).collect();
        let expected = [("/a", 3), ("/poison", 3), ("/b", 5), ("/a", 0), ("/large", 70_000)];
        assert_eq!(targets[..5], expected, "opened {opened} times");
        assert!(pending[..5].iter().all(|one| one.write.unanswered == Unanswered::NONE));
        assert_eq!(&*pending[0].write.id, "key-1");
        let letters = wait(log.dead_letters(None)).unwrap();
        assert_eq!(letters.iter().map(|letter| letter.sequence.0).collect::<Vec<_>>(), [2]);
        if opened == 1 {
            append(&log, new_write("new", 0));
        } else {
            assert_eq!(&*pending[5].write.target, "/things/new?x=1");
        }
        wait(log.close()).unwrap();
    }
    assert_eq!(std::fs::read_to_string(dir.path().join("update-log.format")).unwrap(), "4\n");
}
