//! Planned stops of a service that takes its time.

use std::fs;

use rustix::process::Signal;

use crate::harness::{Group, SOON};

/// At SIGTERM, the service takes so many seconds, and then saves and syncs its state.
fn group_that_saves_in(seconds: u32) -> Group {
    let mut group = Group::new();
    let save = format!("sleep {seconds}; echo state >$0/saved; sync $0/saved && echo >$0/synced; exit");
    group.service = format!("trap '{save}' TERM; python3 -S notes.py $0 $1 & wait");
    group
}

#[tokio::test]
async fn a_switchover_waits_for_a_service_that_saves_slowly() {
    testkit::needs::fuse();
    let group = group_that_saves_in(12).up().await;

    group.done("switchover").await;
    assert_eq!(group.ask(0, "get saved").await, "state");
}

#[tokio::test]
async fn switchover_and_pause_fail_if_the_service_was_killed() {
    testkit::needs::fuse();
    let mut group = group_that_saves_in(600);
    group.flags = vec!["--stop-grace", "1s"];
    let group = group.up().await;

    group.says("switchover", 1, "was killed before it had stopped").await;
    assert_ne!(group.whole().await, 0);
    group.says("pause", 1, "was killed before it had stopped").await;
}

#[tokio::test]
async fn when_all_machines_shut_down_the_standbys_stay_until_the_service_has_saved() {
    testkit::needs::fuse();
    let mut group = group_that_saves_in(7).up().await;

    [2, 1, 0].into_iter().for_each(|machine| group.runner(machine).signal(Signal::TERM));
    for machine in 0..3 {
        assert!(group.runner(machine).ended(SOON).await.success());
    }
    assert!((1..3).any(|standby| group.data(standby).join("synced").exists()));
}

#[tokio::test]
async fn the_last_machine_to_stop_lets_its_service_write() {
    testkit::needs::fuse();
    let mut group = Group::new();
    group.service = "trap 'for n in 1 2 3; do sleep 0.1; echo $n >>$0/saved; done' TERM; \
                     python3 -S notes.py $0 $1 & wait"
        .into();
    let mut group = group.up().await;

    for machine in [2, 1, 0] {
        assert!(group.runner(machine).stop().await.success());
    }
    assert_eq!(fs::read_to_string(group.data(0).join("saved")).unwrap(), "1\n2\n3\n");
}
