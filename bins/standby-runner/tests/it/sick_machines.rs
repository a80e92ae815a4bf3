//! Machines that are not what they say: snapshots and clones. `scripts/soak --standby` has hung and slow disks.

use std::fs::File;
use std::process::Command;
use std::time::{Duration, SystemTime};

use crate::harness::Group;

fn shell(group: &Group, line: &str) {
    let status = Command::new("sh").args(["-ec", line]).current_dir(&*group.dir).status().unwrap();
    assert!(status.success(), "{line}");
}

/// Puts the snapshot in place of a stopped machine's state. As on a disk that was rolled back, `data` stays the same
/// directory, and no file is newer than the marks.
fn roll_back(group: &Group, machine: usize) {
    let state = format!("state{machine}");
    let data = group.data(machine);
    shell(group, &format!("rm {0}/*; cp -a snapshot/data/. {0}; rm -r snapshot/data", data.display()));
    shell(group, &format!("cp -a snapshot/. {state}"));

    let marks = File::options().write(true).open(group.dir.join(state).join("copy.json")).unwrap();
    marks.set_modified(SystemTime::now() + Duration::from_secs(1)).unwrap();
}

async fn rolled_back_copy_waits_for_a_newer_one(runs_at_snapshot: bool) {
    let mut group = Group::new().up().await;
    assert_eq!(group.ask(0, "put a old").await, "ok");
    if runs_at_snapshot {
        shell(&group, "cp -a state1 snapshot");
    } else {
        group.runner(1).stop().await;
        shell(&group, "cp -a state1 snapshot");
        group.start(1);
        group.whole().await;
    }

    assert_eq!(group.ask(0, "put a new").await, "ok");
    for machine in [2, 1, 0] {
        group.runner(machine).stop().await;
    }
    roll_back(&group, 1);

    group.start(1).logs("as after a rollback to a snapshot").await;
    group.start(2);
    group.status("No machine leads: bring back").await;

    group.start(0);
    assert_eq!(group.whole().await, 0);
    assert_eq!(std::fs::read_to_string(group.data(1).join("a")).unwrap(), "new");
}

#[tokio::test]
async fn a_snapshot_of_a_stopped_machine_does_not_lead() {
    testkit::needs::root();
    rolled_back_copy_waits_for_a_newer_one(false).await;
}

#[tokio::test]
async fn a_snapshot_of_a_running_machine_does_not_lead() {
    testkit::needs::root();
    rolled_back_copy_waits_for_a_newer_one(true).await;
}

/// Waits until the store has the last response.
async fn until_floor_is_raised() {
    tokio::time::sleep(testkit::scaled(Duration::from_secs(4))).await;
}

#[tokio::test]
async fn a_snapshot_that_the_floor_has_not_passed_makes_the_others_rescue_their_files() {
    testkit::needs::root();
    let mut group = Group::new().up().await;
    assert_eq!(group.ask(0, "put a old").await, "ok");
    until_floor_is_raised().await;
    shell(&group, "cp -a state1 snapshot; cp -a lock old-lock");

    assert_eq!(group.ask(0, "put a new").await, "ok");
    (0..3).for_each(|machine| group.runner(machine).sigstop());
    (0..3).for_each(|machine| _ = group.runner(machine).kill9());
    // The files are as old as the trail again, and the floor has not moved.
    shell(&group, "cp -a old-lock/. lock");
    shell(&group, &format!("cp -a snapshot/data/. {}", group.data(1).display()));
    shell(&group, "rm -r snapshot/data state1/trail; cp -R snapshot/. state1");

    group.start(1).logs("this machine is the primary").await;
    [0, 2].into_iter().for_each(|machine| _ = group.start(machine));
    group.whole().await;
    for machine in [0, 2] {
        let rescued = group.dir.join(format!("state{machine}/rescued/1/files/a"));
        assert_eq!(std::fs::read_to_string(rescued).unwrap(), "new");
    }
}

#[tokio::test]
async fn a_last_primary_that_was_rolled_back_after_a_power_cut_leaves_the_lead_to_a_promoted_copy() {
    testkit::needs::root();
    let mut group = Group::new().up().await;
    assert_eq!(group.ask(0, "put a old").await, "ok");
    shell(&group, "cp -a state0 snapshot");
    assert_eq!(group.ask(0, "put a new").await, "ok");
    until_floor_is_raised().await;

    group.cut_power(&[0, 1, 2]);
    roll_back(&group, 0);
    group.mark_as_rebooted(0);
    (0..3).for_each(|machine| _ = group.start(machine));
    group.status("on another machine that was in sync").await;
    group.done("promote --state-dir state1 --accept-loss").await;

    group.whole().await;
    for machine in 0..3 {
        assert_eq!(std::fs::read_to_string(group.data(machine).join("a")).unwrap(), "new");
    }
}

#[tokio::test]
async fn a_clone_of_a_member_is_not_used_and_says_so() {
    testkit::needs::root();
    let mut group = Group::new().up().await;
    group.runner(2).stop().await;

    // The disk of a clone has the same inodes, so its marks match its directory.
    let marks = |machine| group.dir.join(format!("state{machine}/copy.json"));
    let read = |machine| {
        serde_json::from_slice::<serde_json::Value>(&std::fs::read(marks(machine)).unwrap()).unwrap()
    };
    let mut cloned = read(2);
    cloned["copy"] = read(1)["copy"].clone();
    std::fs::write(marks(2), format!("{:511}\n", cloned.to_string())).unwrap();

    let original = group.machines[1].address.clone();
    group.start(2).logs(&format!("this disk is a clone of that of {original}")).await;
    assert_eq!(group.ask(0, "put a 1").await, "ok");

    group.lose(0);
    group.start(0);
    assert_eq!(group.ask(1, "get a").await, "1");
    assert!(!group.runner(2).log().concat().contains("this machine is the primary"));
}
