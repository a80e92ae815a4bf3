//! Files that rot on one disk.

use std::fs;

use testkit::eventually;

use crate::commands::{damage, damage_file};
use crate::harness::{Group, SOON};

async fn group_with_rotten_primary() -> Group {
    let group = Group::new().up().await;
    group.ask(0, "put a good").await;
    damage(&group, 0);
    group
}

fn kept(group: &Group, machine: usize) -> Vec<String> {
    let files = group.dir.join(format!("state{machine}/outvoted")).read_dir().into_iter().flatten();
    files.map(|file| fs::read_to_string(file.unwrap().path()).unwrap()).collect()
}

/// A runner would notice that by itself, unless the service works in the same directory.
async fn remove_unnoticed(group: &Group, machines: &[usize], directory: &str, name: &str) {
    assert_eq!(group.ask(0, &format!("put {directory}/before 1")).await, "ok");
    for machine in machines {
        fs::remove_file(group.data(*machine).join(directory).join(name)).unwrap();
    }
    assert_eq!(group.ask(0, &format!("put {directory}/after 1")).await, "ok");
}

async fn assert_repaired(group: &Group) {
    let is_good = |machine| fs::read(group.data(machine).join("a")).is_ok_and(|content| content == b"good");
    eventually("the repair", SOON, async || (0..3).all(is_good).then_some(())).await;
    assert_ne!(group.whole().await, 0);
    assert_eq!(group.ask(0, "get a").await, "good");
    assert_eq!(kept(group, 0), ["evil"]);
    group.status("state0/outvoted has versions of files").await;
}

#[tokio::test]
async fn a_primary_that_both_standbys_outvote_hands_over_and_is_repaired() {
    testkit::needs::root();
    let group = group_with_rotten_primary().await;
    group.says("verify", 1, "differs at ./a").await;
    assert_repaired(&group).await;
}

#[tokio::test]
async fn a_refill_asks_the_third_copy_before_it_spreads_damage() {
    testkit::needs::root();
    let mut group = group_with_rotten_primary().await;
    group.runner(1).kill9();
    group.start(1);
    assert_repaired(&group).await;
    assert!(kept(&group, 1).is_empty());
}

#[tokio::test]
async fn without_a_third_copy_the_overwritten_version_is_kept() {
    testkit::needs::root();
    let mut group = group_with_rotten_primary().await;
    group.lose(2);
    group.runner(1).kill9();
    group.start(1).logs("this copy is refilled").await;
    assert_eq!(kept(&group, 1), ["good"]);
}

#[tokio::test]
async fn files_that_only_the_primary_has_are_not_voted_away() {
    testkit::needs::root();
    let group = Group::new();
    fs::create_dir(group.dir.join("seed/d")).unwrap();
    group.dir.write("seed/d/a", "good");
    let mut group = group.up().await;
    remove_unnoticed(&group, &[1, 2], "d", "a").await;
    group.says("verify", 1, "all copies are kept").await;
    group.runner(0).logs("no copy agrees with the primary").await;
}

#[tokio::test]
async fn verify_finds_a_file_that_another_program_deleted_deep_in_a_standby() {
    testkit::needs::root();
    let group = Group::new();
    fs::create_dir(group.dir.join("seed/pages")).unwrap();
    group.dir.write("seed/pages/home.txt", "good");
    let group = group.up().await;
    let page = group.data(1).join("pages/home.txt");
    remove_unnoticed(&group, &[1], "pages", "home.txt").await;

    group.says("verify", 1, "differed at ./pages").await;

    eventually("the repair", SOON, async || (fs::read(&page).ok()? == b"good").then_some(())).await;
}

#[tokio::test]
async fn a_different_rotten_file_on_each_machine_is_repaired() {
    testkit::needs::root();
    let group = Group::new().up().await;
    let names = ["c", "a", "b"];
    for (machine, name) in names.iter().enumerate() {
        group.ask(0, &format!("put {name} good")).await;
        damage_file(&group, machine, name);
    }

    let is_good =
        |machine| names.iter().all(|name| fs::read(group.data(machine).join(name)).unwrap() == b"good");
    eventually("the repair", SOON, async || {
        group.whole().await;
        group.call("verify").await;
        (0..3).all(is_good).then_some(())
    })
    .await;
}

#[tokio::test]
async fn a_full_outvoted_directory_stops_no_refill_and_loses_no_version() {
    testkit::needs::root();
    let mut group = group_with_rotten_primary().await;
    fs::create_dir(group.dir.join("state1/outvoted")).unwrap();
    (0..1000).for_each(|number| _ = group.dir.write(format!("state1/outvoted/{number}"), ""));

    group.lose(2);
    group.runner(1).kill9();
    group.start(1).logs("this copy is refilled").await;
    assert_eq!(fs::read(group.dir.join("state1/rescued/1/files/a")).unwrap(), b"good");
}
