//! Backups that share files with an earlier one.

use std::fs;
use std::os::unix::fs::MetadataExt;

use testkit::{eventually, snapshot};

use crate::harness::{Group, SOON};

async fn group_with_first_backup() -> Group {
    let group = Group::new();
    group.dir.write("seed/archive", vec![7; 8 << 20]);
    let group = group.up().await;
    group.ask(0, "put a monday").await;
    group
        .says("backup monday --share-with sunday", 0, "sunday does not exist, so all files are fetched")
        .await;
    group
}

#[tokio::test]
async fn only_what_differs_is_fetched() {
    testkit::needs::root();
    let group = group_with_first_backup().await;
    group.ask(0, "put a tuesday").await;

    group.says("backup tuesday --share-with monday", 0, " B were fetched").await;
    assert_eq!(group.dir.join("tuesday/archive").metadata().unwrap().nlink(), 2);
    for day in ["monday", "tuesday"] {
        assert_eq!(fs::read_to_string(group.dir.join(day).join("a")).unwrap(), day);
    }

    group
        .says("backup next --share-with state1/data --state-dir state1", 1, "inside the state directory")
        .await;
    group.says("backup ../next --share-with . --state-dir state1", 1, "contains the state directory").await;
    group.says("backup next --share-with mount0", 1, "inside the service's own files").await;
    group.says("backup monday/next --share-with monday", 1, "name an earlier backup itself").await;
    group.says("backup next --share-with secret", 1, "cannot use").await;
}

#[tokio::test]
async fn the_primary_does_not_read_what_has_not_changed() {
    testkit::needs::root();
    let mut group = group_with_first_backup().await;
    let statistics = format!("/proc/{}/io", group.runner(0).pid());
    let bytes_read = || -> u64 {
        fs::read_to_string(&statistics).unwrap().split_whitespace().nth(1).unwrap().parse().unwrap()
    };
    group.ask(0, "put a tuesday").await;

    let before = bytes_read();
    group.done("backup tuesday --share-with monday").await;
    assert!(bytes_read() - before < 4 << 20, "it has read the archive of 8 MiB");
    assert_eq!(fs::read_to_string(group.dir.join("tuesday/a")).unwrap(), "tuesday");

    // What someone has changed in a backup is not in the trail.
    fs::remove_file(group.dir.join("tuesday/archive")).unwrap();
    group.done("backup wednesday --share-with tuesday").await;
    assert!(fs::read(group.dir.join("wednesday/archive")).unwrap() == vec![7; 8 << 20]);
}

#[tokio::test]
async fn an_interrupted_run_leaves_the_earlier_backup_as_it_was() {
    testkit::needs::root();
    let group = group_with_first_backup().await;
    let before = snapshot(&group.dir.join("monday"));
    fs::write(group.mount(0).join("archive"), vec![8; 64 << 20]).unwrap();

    let mut backup = group.spawn("backup tuesday --share-with monday");
    let has_grown = |entry: fs::DirEntry| {
        let is_partial = entry.file_name().to_string_lossy().starts_with("tuesday.partial");
        (is_partial && entry.path().join("archive").metadata().ok()?.len() > 8 << 20).then_some(entry.path())
    };
    let partial = eventually("the first changes", SOON, async || {
        group.dir.read_dir().unwrap().flatten().find_map(has_grown)
    });
    let partial = partial.await;
    backup.kill9();

    assert!(!group.dir.join("tuesday").exists());
    fs::remove_dir_all(partial).unwrap();
    assert_eq!(snapshot(&group.dir.join("monday")), before);
}
