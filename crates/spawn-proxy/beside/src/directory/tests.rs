use std::time::Duration;

use super::*;
use crate::protocol::Id;
use crate::scratch::{Scratch, mode, set_mode, set_modified, write};

const FIRST: Admission = Admission { log: Id(1), ticket: Id(11) };
const SECOND: Admission = Admission { log: Id(1), ticket: Id(12) };
const PROGRESS_MADE: Progress = Progress { settled: 6, newest: 7 };
const LONG_AGO: Duration = Duration::from_secs(1_000_000_000);

fn open() -> (Scratch, Directory) {
    let scratch = Scratch::new();
    let directory = Directory::open(&scratch.directory("data")).unwrap();
    (scratch, directory)
}

/// With a database that has had some writes.
fn running() -> (Scratch, Directory) {
    let (scratch, directory) = open();
    write(directory.root.join("database"), "old");
    write(directory.root.join("logs/today"), "old");
    set_modified(directory.root.join("database"), LONG_AGO);

    directory.begin_run(FIRST, Progress::default()).unwrap();
    directory.commit(PROGRESS_MADE, false).unwrap();
    (scratch, directory)
}

fn stopped() -> (Scratch, Directory) {
    let (scratch, directory) = running();
    directory.end_run(Condition::Intact).unwrap();
    (scratch, directory)
}

/// As the next wrapper finds it.
fn reopen(directory: Directory) -> Directory {
    let root = directory.root.clone();
    drop(directory);
    Directory::open(&root).unwrap()
}

fn first_run(condition: Condition) -> Data {
    Data::Recorded(Recorded { admission: FIRST, condition, progress: PROGRESS_MADE })
}

fn refilled() -> Data {
    Data::Recorded(Recorded {
        admission: SECOND,
        condition: Condition::Intact,
        progress: Progress::default(),
    })
}

fn fetch(directory: &Directory, content: &str) {
    directory.prepare_incoming().unwrap();
    write(directory.incoming().join("database"), content);
    write(directory.incoming().join("logs/tomorrow"), content);
}

/// Each file with its content.
fn files(root: &Path) -> Vec<String> {
    let describe = |entry: listing::Listed| {
        format!("{}: {}", entry.path.display(), fs::read_to_string(root.join(&entry.path)).unwrap())
    };
    listing::all(root).unwrap().into_iter().filter(|entry| entry.metadata.is_file()).map(describe).collect()
}

fn remove_visible_files(directory: &Directory) {
    listing::remove(&directory.root.join("database")).unwrap();
    listing::remove(&directory.root.join("logs")).unwrap();
}

#[test]
fn lost_and_found_is_no_data_and_looking_leaves_no_trace() {
    let (_scratch, directory) = open();
    write(directory.root.join("lost+found/#12"), "debris");
    set_mode(directory.root.join("lost+found"), 0o500);

    assert_eq!(directory.inspect().unwrap(), Data::Empty);
    assert_eq!(fs::read_dir(&directory.root).unwrap().count(), 1);

    write(directory.root.join(".hidden"), "data");
    assert_eq!(directory.inspect().unwrap(), Data::Unrecorded);
}

#[test]
fn a_second_wrapper_is_refused_while_the_service_has_the_lock() {
    let (_scratch, directory) = open();
    let root = directory.root.clone();
    let _of_service = directory.lock().unwrap();
    drop(directory);

    let error = Directory::open(&root).err().unwrap().to_string();
    assert!(error.starts_with("another wrapper or its service uses"), "{error}");
}

#[test]
fn a_directory_that_was_removed_is_made_and_locked_anew() {
    let (_scratch, directory) = stopped();
    listing::remove(&directory.root).unwrap();
    assert_eq!(directory.inspect().unwrap(), Data::Empty);

    let error = Directory::open(&directory.root).err().unwrap().to_string();
    assert!(error.starts_with("another wrapper or its service uses"), "{error}");
}

#[test]
fn after_an_orderly_stop_the_files_are_intact() {
    let (_scratch, directory) = stopped();
    write(directory.root.join("lost+found/#12"), "debris");

    assert_eq!(reopen(directory).inspect().unwrap(), first_run(Condition::Intact));
}

#[test]
fn any_change_after_a_stop_is_noticed() {
    let changes: [fn(&Path); 5] = [
        |root| write(root.join("database"), "new"),
        |root| write(root.join("logs/another"), ""),
        |root| fs::remove_file(root.join("logs/today")).unwrap(),
        |root| fs::rename(root.join("database"), root.join("database.old")).unwrap(),
        |root| {
            write(root.join("database"), "longer");
            set_modified(root.join("database"), LONG_AGO);
        },
    ];

    for (index, change) in changes.iter().enumerate() {
        let (_scratch, directory) = stopped();
        change(&directory.root);

        assert_eq!(directory.inspect().unwrap(), first_run(Condition::Changed), "change {index}");
    }
}

#[test]
fn a_stopped_directory_may_be_moved() {
    let (scratch, directory) = stopped();
    let elsewhere = scratch.directory("elsewhere");
    fs::rename(&directory.root, &elsewhere).unwrap();
    drop(directory);

    assert_eq!(Directory::open(&elsewhere).unwrap().inspect().unwrap(), first_run(Condition::Intact));
}

#[test]
fn a_crash_of_the_service_or_of_the_wrapper_keeps_the_progress() {
    let (_scratch, directory) = running();
    directory.end_run(Condition::Crashed).unwrap();
    assert_eq!(directory.inspect().unwrap(), first_run(Condition::Crashed));

    let (_scratch, directory) = running();
    assert_eq!(reopen(directory).inspect().unwrap(), first_run(Condition::Crashed));
}

#[test]
fn a_commit_that_was_overtaken_does_not_set_the_progress_back() {
    let (_scratch, directory) = running();
    directory.commit(Progress { settled: 5, newest: 6 }, true).unwrap();

    assert_eq!(reopen(directory).inspect().unwrap(), first_run(Condition::Crashed));
}

#[test]
fn files_that_are_removed_under_the_service_are_missed() {
    let (_scratch, directory) = running();
    write(directory.root.join(".hidden"), "spared");
    assert!(!directory.has_vanished());

    remove_visible_files(&directory);
    assert!(directory.has_vanished());
    assert_eq!(directory.inspect().unwrap(), first_run(Condition::Changed));

    // A service may write its files anew as it stops.
    write(directory.root.join("database"), "");
    directory.end_run(Condition::Changed).unwrap();
    assert_eq!(directory.inspect().unwrap(), first_run(Condition::Changed));
}

#[test]
fn a_record_that_is_removed_under_the_service_is_missed() {
    let (_scratch, directory) = running();
    listing::remove(&directory.own("")).unwrap();
    assert!(directory.has_vanished());

    directory.end_run(Condition::Changed).unwrap();
    assert_eq!(directory.inspect().unwrap(), Data::Unrecorded);
}

#[test]
fn a_write_may_remove_the_last_file() {
    let (_scratch, directory) = running();
    remove_visible_files(&directory);
    directory.commit(PROGRESS_MADE, false).unwrap();

    assert!(!directory.has_vanished());
    assert_eq!(directory.inspect().unwrap(), first_run(Condition::Crashed));
}

#[test]
fn a_service_may_replace_all_of_its_files_between_writes() {
    let (_scratch, directory) = running();
    write(directory.root.join("compacted"), "old");
    remove_visible_files(&directory);

    assert!(!directory.has_vanished());
    assert_eq!(directory.inspect().unwrap(), first_run(Condition::Crashed));
}

#[test]
fn a_damaged_record_counts_as_none_and_a_newer_one_is_refused() {
    let (_scratch, directory) = stopped();
    write(directory.own(RECORD), "{\"format\":1,\"admi");
    assert_eq!(directory.inspect().unwrap(), Data::Unrecorded);

    write(directory.own(RECORD), "{\"format\":2}");
    let error = directory.inspect().unwrap_err().to_string();
    assert!(error.contains("is from a newer release"), "{error}");
}

#[test]
fn an_install_keeps_the_old_files_until_the_next_refill() {
    let (_scratch, directory) = stopped();
    write(directory.root.join("lost+found/#12"), "debris");
    write(directory.own(RESPONSES).join("7"), "response");
    fetch(&directory, "new");
    set_mode(directory.incoming(), 0o710);
    assert_eq!(directory.inspect().unwrap(), first_run(Condition::Intact));

    let aside = directory.install(SECOND, false).unwrap().unwrap();
    assert_eq!(directory.inspect().unwrap(), refilled());
    assert_eq!(files(&directory.root), ["database: new", "logs/tomorrow: new"]);
    assert_eq!(files(&aside), ["database: old", "logs/today: old"]);
    assert_eq!(mode(&directory.root), 0o710);
    assert!(directory.root.join("lost+found/#12").exists());
    assert!(!directory.own(RESPONSES).exists());

    directory.prepare_incoming().unwrap();
    assert!(!aside.exists());
}

#[test]
fn files_that_are_kept_for_good_outlast_further_refills() {
    let (_scratch, directory) = stopped();
    fetch(&directory, "new");
    let kept = directory.install(SECOND, true).unwrap().unwrap();

    fetch(&directory, "newer");
    directory.install(SECOND, false).unwrap();
    directory.prepare_incoming().unwrap();

    assert_eq!(files(&kept), ["database: old", "logs/today: old"]);
    assert_eq!(files(&directory.root), ["database: newer", "logs/tomorrow: newer"]);
}

#[test]
fn an_empty_directory_stays_empty_until_the_install_and_has_nothing_to_keep() {
    let (_scratch, directory) = open();
    fetch(&directory, "new");
    assert_eq!(directory.inspect().unwrap(), Data::Empty);

    assert_eq!(directory.install(SECOND, true).unwrap(), None);
    assert_eq!(directory.inspect().unwrap(), refilled());
}

#[test]
fn read_only_directories_are_moved_and_removed() {
    let (_scratch, directory) = stopped();
    fetch(&directory, "new");
    set_mode(directory.root.join("logs"), 0o555);
    set_mode(directory.incoming().join("logs"), 0o500);

    let aside = directory.install(SECOND, false).unwrap().unwrap();
    assert_eq!(mode(directory.root.join("logs")), 0o500);
    assert_eq!(mode(aside.join("logs")), 0o555);

    directory.prepare_incoming().unwrap();
    assert!(!aside.exists());
}

#[test]
fn the_next_wrapper_finishes_an_install_that_was_interrupted_anywhere() {
    const ENTRIES: [&str; 2] = ["database", "logs"];

    for (steps, moved) in (0..2).flat_map(|steps| (0..=ENTRIES.len()).map(move |moved| (steps, moved))) {
        let (_scratch, directory) = stopped();
        fetch(&directory, "new");
        let aside = directory.begin_install(SECOND, false).unwrap();
        (0..steps).for_each(|_| assert!(directory.advance_install().unwrap()));

        let places = [directory.incoming(), directory.root.clone(), aside.clone()];
        let (from, to) = (&places[1 - steps], &places[2 - steps]);
        for name in &ENTRIES[..moved] {
            fs::create_dir_all(to).unwrap();
            fs::rename(from.join(name), to.join(name)).unwrap();
        }

        let Data::Recorded(halfway) = directory.inspect().unwrap() else { panic!("the record is gone") };
        assert_eq!(halfway.condition, Condition::Changed);

        let directory = reopen(directory);
        assert_eq!(directory.inspect().unwrap(), refilled(), "{steps} steps and {moved} entries");
        assert_eq!(files(&directory.root), ["database: new", "logs/tomorrow: new"]);
        assert_eq!(files(&aside), ["database: old", "logs/today: old"]);
    }
}

#[test]
fn a_copy_whose_install_has_not_begun_is_dropped_by_the_next_refill() {
    let (_scratch, directory) = stopped();
    fetch(&directory, "new");

    let directory = reopen(directory);
    directory.prepare_incoming().unwrap();

    assert_eq!(directory.inspect().unwrap(), first_run(Condition::Intact));
    assert_eq!(files(&directory.incoming()), [""; 0]);
}
