//! Machines that are lost, and a store that forgets. `scripts/soak --standby` has the faults of the network.

use std::process::Command;

use testkit::snapshot;

use crate::harness::{Group, refuses};

#[tokio::test]
async fn a_lost_primary_costs_no_write_and_only_itself_a_refill() {
    testkit::needs::fuse();
    let mut group = Group::new().up().await;
    assert_eq!(group.ask(1, "put a 1").await, "ok");
    group.lose(0);
    assert_eq!(group.ask(1, "get a").await, "1");
    assert_eq!(group.status("no machine can be lost now").await.0, 1);
    group.start(0).logs("removed the stale mount").await;
    group.whole().await;
    for machine in 0..3 {
        assert_eq!(snapshot(&group.data(machine)), snapshot(&group.data(1)));
        assert_eq!(
            group.runner(machine).log().iter().filter(|line| line.contains("is being refilled")).count(),
            1
        );
    }
}

#[tokio::test]
async fn a_rolling_restart_fails_no_request_and_needs_no_refill() {
    testkit::needs::fuse();
    let mut group = Group::new().up().await;
    for machine in 0..3 {
        group.runner(machine).signal(rustix::process::Signal::TERM);
        for n in 0..20 {
            assert_eq!(group.ask((machine + 1) % 3, &format!("put a {n}")).await, "ok");
        }
        assert_eq!(crate::harness::ending(group.runner(machine)).await.0, 0);
        group.start(machine);
        group.whole().await;
        assert!(!group.runner(machine).log().concat().contains("refilled"));
    }
}

#[tokio::test]
async fn an_outdated_copy_leads_only_at_the_operators_word() {
    testkit::needs::fuse();
    let mut group = Group::new().up().await;
    group.ask(0, "put a old").await;
    group.runner(2).stop().await;
    group.ask(0, "put a new").await;
    group.says("promote --state-dir state2 --accept-loss", 1, "needs no promotion").await;
    group.lose(1);
    group.lose(0);
    group.start(2);
    group.start(1);
    group.status("No machine leads: bring back").await;
    group.says("promote --state-dir state1 --accept-loss", 1, "is empty").await;
    group.says("promote --state-dir state2", 2, "add --accept-loss").await;
    group.done("promote --state-dir state2 --accept-loss").await;
    assert_eq!(group.ask(1, "get a").await, "old");
}

#[tokio::test]
async fn a_copy_that_was_changed_by_hand_does_not_lead() {
    testkit::needs::fuse();
    let group = Group::new();
    group.dir.write("seed/a", "good");
    let mut group = group.up().await;
    std::fs::remove_file(group.data(1).join("a")).unwrap();
    group.runner(0).kill9();
    group.runner(1).logs("another program has changed").await;
    assert_eq!(group.ask(1, "get a").await, "good");

    group.runner(1).stop().await;
    std::fs::write(group.data(1).join("a"), "evil").unwrap();
    std::fs::remove_file(group.data(0).join("a")).unwrap();
    for machine in 0..2 {
        group.start(machine).logs("was changed while no runner ran").await;
    }
    assert_eq!(group.whole().await, 2);
    std::fs::rename(group.dir.join("state2"), group.dir.join("moved")).unwrap();
    group.runner(2).logs("has gone while the runner ran").await;
    assert_eq!(group.ask(1, "get a").await, "good");
}

#[tokio::test]
async fn a_store_that_forgets_stops_all_until_a_promotion() {
    testkit::needs::fuse();
    let mut group = Group::new().up().await;
    assert!(
        Command::new("cp").args(["-a", "lock", "old"]).current_dir(&*group.dir).status().unwrap().success()
    );
    group.done("switchover").await;
    group.done("min-copies 1").await;
    for (store, complaint) in [("old", "has an older record"), ("empty", "has no record")] {
        let primary = group.whole().await;
        group.ask(0, &format!("put a {store}")).await;
        group.lock = format!("file:{}", group.dir.join(store).display());
        for machine in (1..=3).map(|n| (primary + n) % 3) {
            group.runner(machine).stop().await;
            refuses(group.start(machine), complaint).await;
        }
        group
            .says(&format!("promote --state-dir state{primary} --accept-loss"), 0, "with min-copies 1")
            .await;
        (0..3).for_each(|machine| _ = group.start(machine));
        assert_eq!((group.whole().await, group.ask(0, "get a").await), (primary, store.to_owned()));
    }
}

#[tokio::test]
async fn the_service_moves_when_it_loses_its_mount_or_fails_its_check() {
    testkit::needs::root();
    let mut group = Group::new();
    group.flags = vec!["--check-cmd", "! rm sick", "--check-failures", "1"];
    let mut group = group.up().await;
    group.ask(0, "put a 1").await;
    assert!(Command::new("umount").arg("-l").arg(group.mount(0)).status().unwrap().success());
    group.runner(0).logs("was unmounted under the service").await;
    let primary = group.whole().await;
    group.dir.write("sick", "");
    group.runner(primary).logs("no longer the primary: the service failed here").await;
    assert_eq!(group.ask(0, "get a").await, "1");
}
