//! Writes through `mmap`, which the service never syncs.

use std::fs;

use crate::harness::Group;

/// A mapping is kept, or is removed again before the response.
const REQUESTS: [&str; 2] = ["map", "map-once"];

async fn each_response_follows_its_pages(mut group: Group) {
    for round in 0..100 {
        // Half of the files are new.
        let request = REQUESTS[round % 2];
        let name = format!("{request}-{}", round / 4);
        let text = format!("{round:03}");
        assert_eq!(group.ask(0, &format!("{request} {name} {text}")).await, "ok");

        let has_it =
            |standby| fs::read_to_string(group.data(standby).join(&name)).is_ok_and(|found| found == text);
        assert!((1..3).any(has_it), "{name} in round {round}");
    }

    group.lose(0);
    assert_eq!(group.ask(1, "get map-24").await, "098");
}

#[tokio::test]
async fn mapped_writes_are_on_the_standbys_before_the_response() {
    testkit::needs::root();
    let mut group = Group::new().up().await;
    assert!(!group.runner(0).log().concat().contains("perf_event_open"));
    each_response_follows_its_pages(group).await;
}

#[tokio::test]
async fn so_they_are_where_the_kernel_announces_no_mappings() {
    testkit::needs::root();
    let mut group = Group::new();
    group.prelude = Some("mount -t tmpfs none /sys/devices/system/cpu; exec");
    let mut group = group.up().await;
    group.runner(0).logs("perf_event_open is not allowed").await;
    each_response_follows_its_pages(group).await;
}

#[tokio::test]
async fn a_mapped_file_is_followed_through_a_rename_and_a_quiet_time() {
    testkit::needs::root();
    let group = Group::new().up().await;
    assert_eq!(group.ask(0, "map table 1").await, "ok");
    fs::rename(group.mount(0).join("table"), group.mount(0).join("renamed")).unwrap();
    tokio::time::sleep(std::time::Duration::from_secs(1)).await;

    assert_eq!(group.ask(0, "map table 2").await, "ok");
    assert_eq!(fs::read(group.data(0).join("renamed")).unwrap(), b"2");
}

#[tokio::test]
async fn the_table_of_readers_of_a_database_is_no_change() {
    testkit::needs::root();
    let group = Group::new().up().await;
    assert_eq!(group.ask(0, "put data.mdb 1").await, "ok");

    assert_eq!(group.ask(0, "map lock.mdb 1").await, "ok");
    assert_eq!(fs::read(group.data(0).join("lock.mdb")).unwrap(), [0]);
}
