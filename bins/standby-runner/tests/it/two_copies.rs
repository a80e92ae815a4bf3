//! A group of two machines with `min-copies` 1, as `setup` makes it when the third is only a witness.

use std::fs;
use std::time::Duration;

use crate::commands::damage;
use crate::harness::Group;

/// Longer than the lease (5 s), and than the time for which a majority waits for an absent machine (30 s).
const LONGER_THAN_ANY_TIMEOUT: Duration = Duration::from_secs(40);

/// Machine 0 is the primary, and machine 1 its standby. Machine 2 is never started.
async fn pair() -> Group {
    let mut group = Group::new();
    group.done("init --state-dir state0 --from seed --min-copies 1").await;
    group.start(1);
    group.start(0);

    group.status("Any one machine can be lost").await;
    group
}

/// Asserts that no machine leads, and that `status` asks for this one, however long it stays away.
async fn assert_group_waits_for(group: &Group, absent: usize) {
    let advice = format!("No machine leads: bring back {}", group.machines[absent].address);
    group.status(&advice).await;

    tokio::time::sleep(LONGER_THAN_ANY_TIMEOUT).await;
    group.says("status", 1, &advice).await;
}

/// The primary has acknowledged a write that the standby lacks, and is down. The standby is back.
async fn pair_with_outdated_standby() -> Group {
    let mut group = pair().await;
    assert_eq!(group.ask(0, "put a old").await, "ok");

    group.runner(1).kill9();
    assert_eq!(group.ask(0, "put a new").await, "ok");
    group.runner(0).kill9();

    group.start(1);
    assert_group_waits_for(&group, 0).await;
    group
}

#[tokio::test]
async fn a_pair_survives_the_loss_of_its_primary() {
    testkit::needs::root();
    let mut group = pair().await;
    assert_eq!(group.ask(1, "put a 1").await, "ok");

    group.lose(0);

    assert_eq!(group.ask(1, "get a").await, "1");
    assert_eq!(group.ask(1, "put a 2").await, "ok");
}

#[tokio::test]
async fn the_outdated_standby_of_a_pair_waits_for_the_primary() {
    testkit::needs::root();
    let mut group = pair_with_outdated_standby().await;

    group.start(0);

    assert_eq!(group.ask(1, "get a").await, "new");
}

#[tokio::test]
async fn the_outdated_standby_of_a_pair_can_be_promoted() {
    testkit::needs::root();
    let group = pair_with_outdated_standby().await;

    group.done("promote --state-dir state1 --accept-loss").await;

    assert_eq!(group.ask(1, "get a").await, "old");
}

#[tokio::test]
async fn after_a_power_cut_a_pair_resumes_when_both_are_back() {
    testkit::needs::root();
    let mut group = pair().await;
    assert_eq!(group.ask(0, "put a 1").await, "ok");
    group.cut_power(&[0, 1]);

    group.start(0);
    assert_group_waits_for(&group, 1).await;

    group.start(1);
    assert_eq!(group.ask(0, "get a").await, "1");
}

#[tokio::test]
async fn a_pair_that_differs_in_a_file_keeps_both_versions() {
    testkit::needs::root();
    let mut group = pair().await;
    assert_eq!(group.ask(0, "put a good").await, "ok");
    damage(&group, 0);

    group.says("verify", 1, "all copies are kept").await;
    group.runner(0).logs("no copy agrees with the primary").await;

    let versions = [0, 1].map(|machine| fs::read_to_string(group.data(machine).join("a")).unwrap());
    assert_eq!(versions, ["evil", "good"]);
    assert_eq!(group.call("status").await.0, 1);
}
