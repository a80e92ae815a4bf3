//! The group goes on from a copy that may lack changes: after a power cut, or by a promotion.

use std::fs;

use crate::commands::damage_file;
use crate::harness::{Group, SOON};

/// More than `outvoted` takes.
const MANY: usize = 1100;

/// Machine 0 is down, and has the only copy of so many files. The others serve without them.
async fn group_after_promotion(files: usize) -> Group {
    let mut group = Group::new().up().await;
    group.runner(2).stop().await;
    (0..files).for_each(|number| fs::write(group.mount(0).join(number.to_string()), "lost").unwrap());
    assert_eq!(group.ask(0, "get 0").await, "lost");

    group.lose(1);
    group.cut_power(&[0]);
    group.done("promote --state-dir state2 --accept-loss").await;
    (1..3).for_each(|machine| _ = group.start(machine));
    group.status("The service runs").await;
    group
}

#[tokio::test]
async fn what_a_promotion_gives_up_is_rescued_and_shown_until_it_is_removed() {
    testkit::needs::root();
    let mut group = group_after_promotion(MANY).await;
    group.done("switchover").await;
    group.start(0);
    group.whole().await;

    let rescued = group.dir.join("state0/rescued/1");
    assert!((0..MANY).all(|number| fs::read(rescued.join(format!("files/{number}"))).unwrap() == b"lost"));
    assert_eq!(group.ask(0, "get 0").await, "none");

    group.runner(0).kill9();
    group.start(0);
    group.status("state0/rescued has versions of files").await;
    fs::remove_dir_all(rescued).unwrap();
    group.status("there is nothing to do").await;
}

#[tokio::test]
async fn a_copy_without_room_for_a_rescue_is_not_overwritten() {
    testkit::needs::root();
    let mut group = group_after_promotion(20).await;
    group.prelude = Some("mkdir state0/rescued; mount -t tmpfs -o size=64k small state0/rescued; exec");
    group.start(0);
    group.prelude = None;

    assert_eq!(group.status("needs 1 MiB more free space): make room there").await.0, 1);
    assert_eq!(group.data(0).read_dir().unwrap().count(), 20);

    group.runner(0).kill9();
    group.start(0);
    group.whole().await;
    assert_eq!(group.dir.join("state0/rescued/1/files").read_dir().unwrap().count(), 20);
}

#[tokio::test]
async fn an_ordinary_failover_rescues_nothing() {
    testkit::needs::root();
    let mut group = Group::with_links().up().await;
    group.machines[0].link().blackhole();
    fs::File::create(group.mount(0).join("unacknowledged")).unwrap();
    group.runner(0).kill9();

    group.machines[0].link().cut();
    assert_eq!(group.ask(1, "get unacknowledged").await, "none");
    group.machines[0].link().heal();
    group.start(0);
    group.whole().await;
    assert!(!group.data(0).join("unacknowledged").exists());
    assert!(!group.dir.join("state0/rescued").exists());
}

#[tokio::test]
async fn a_restart_of_the_whole_group_rescues_nothing() {
    testkit::needs::root();
    let mut group = Group::new().up().await;
    assert_eq!(group.ask(0, "put a 1").await, "ok");
    group.runner(2).kill9();
    assert_eq!(group.ask(0, "put a 2").await, "ok");

    (0..2).for_each(|machine| group.runner(machine).signal(rustix::process::Signal::TERM));
    for machine in 0..2 {
        group.runner(machine).ended(SOON).await;
    }
    (0..2).for_each(|machine| _ = group.start(machine));
    group.status("The service runs").await;
    assert_eq!(group.ask(0, "put a 3").await, "ok");

    group.start(2);
    group.whole().await;
    assert!((0..3).all(|machine| !group.dir.join(format!("state{machine}/rescued")).exists()));
}

#[tokio::test]
async fn old_bytes_that_a_power_cut_leaves_under_a_new_mtime_are_not_damage() {
    testkit::needs::root();
    let mut group = Group::new().up().await;
    assert_eq!(group.ask(0, "put a good").await, "ok");

    group.cut_power(&[0, 1, 2]);
    (1..3).for_each(|standby| damage_file(&group, standby, "a"));
    (0..3).for_each(|machine| _ = group.start(machine));
    group.whole().await;

    for machine in 0..3 {
        assert_eq!(fs::read(group.data(machine).join("a")).unwrap(), b"good");
        assert!(!group.dir.join(format!("state{machine}/outvoted")).exists());
    }
}
