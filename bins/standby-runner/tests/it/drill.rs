//! A start is evidence: `drill`, `switchover`, and what `status` says of both.

use std::fs;

use serde_json::Value;

use crate::harness::Group;

/// The service exits at once on a machine that has a file `broken` beside its mount.
async fn group_with_a_picky_service() -> Group {
    testkit::needs::root();
    let mut group = Group::new();
    group.service = format!("test ! -e $0.broken || exit 3; {}", group.service);
    group.up().await
}

fn break_machine(group: &Group, machine: usize) {
    fs::write(group.mount(machine).with_extension("broken"), "").unwrap();
}

fn mend_machine(group: &Group, machine: usize) {
    fs::remove_file(group.mount(machine).with_extension("broken")).unwrap();
}

async fn machines_that_ran_it(group: &Group) -> usize {
    let status: Value = serde_json::from_str(&group.done("status --json").await).unwrap();
    status["machines"].as_array().unwrap().iter().filter(|machine| machine["last_ran"].is_u64()).count()
}

async fn until_all_are_in_sync(group: &Group) {
    testkit::eventually("all machines to be in sync", crate::harness::SOON, async || {
        let status: Value = serde_json::from_str(&group.call("status --json").await.1).ok()?;
        let in_sync = status["machines"].as_array()?.iter().filter(|machine| machine["in_sync"] == true);
        (in_sync.count() == 3).then_some(())
    })
    .await;
}

#[tokio::test]
async fn a_drill_starts_the_service_everywhere_and_ends_where_it_began() {
    let group = group_with_a_picky_service().await;
    assert_eq!(group.ask(1, "put a 1").await, "ok");
    assert_eq!(machines_that_ran_it(&group).await, 1);

    let said = group.done("drill").await;
    assert_eq!(said.matches("started the service; clients waited").count(), 3, "{said}");

    assert_eq!(group.whole().await, 0);
    assert_eq!(machines_that_ran_it(&group).await, 3);
    assert_eq!(group.ask(2, "get a").await, "1");
}

#[tokio::test]
async fn a_failed_start_fails_status_until_that_machine_has_started_the_service() {
    let mut group = group_with_a_picky_service().await;
    let broken = group.machines[2].address.clone();
    break_machine(&group, 2);

    group.says("drill", 1, &format!("{broken}  FAILED: the service exited with code 3")).await;
    assert!(group.failing("starts_succeed").await.contains(&broken));
    testkit::eventually("the last line to name the check", crate::harness::SOON, async || {
        group
            .call("status")
            .await
            .1
            .trim_end()
            .ends_with("`standby-runner drill`. [starts_succeed]")
            .then_some(())
    })
    .await;

    // Neither the repair nor a restart of the runner proves anything.
    mend_machine(&group, 2);
    group.runner(2).kill9();
    group.start(2);
    group.status(&format!("the last start on {broken} has failed")).await;

    group.done("drill").await;
    group.status("there is nothing to do").await;
}

#[tokio::test]
async fn a_switchover_that_comes_back_fails_and_the_next_prefers_the_other_standby() {
    let group = group_with_a_picky_service().await;
    break_machine(&group, 1);
    break_machine(&group, 2);

    let to_broken = format!("switchover --to {}", group.machines[2].address);
    group.says(&to_broken, 1, &format!("has come back to {}", group.machines[0].address)).await;
    group.failing("starts_succeed").await;

    mend_machine(&group, 1);
    let to_mended = format!("switchover --to {}", group.machines[1].address);
    testkit::eventually("the switchover", crate::harness::SOON, async || {
        (group.call(&to_mended).await.0 == 0).then_some(())
    })
    .await;

    // The choice is among the standbys in sync, and the former primary needs a moment to become one.
    until_all_are_in_sync(&group).await;
    group.says("switchover", 0, &format!("{} is the primary now.", group.machines[0].address)).await;
}

#[tokio::test]
async fn a_drill_goes_on_without_a_machine_that_is_away_and_says_so() {
    let mut group = group_with_a_picky_service().await;
    group.runner(1).kill9();

    let said = group.says("drill", 1, "FAILED: it was not tried, because its runner does not respond").await;
    assert_eq!(said.matches("started the service; clients waited").count(), 2, "{said}");
}

#[tokio::test]
async fn a_drill_with_crashes_asks_first_and_gives_the_service_no_warning() {
    testkit::needs::root();
    let mut group = Group::new();
    group.service = "trap 'sleep 0.2; touch stopped' TERM; python3 -S notes.py $0 $1 & wait".into();
    let mut group = group.up().await;
    assert_eq!(group.ask(1, "put a 1").await, "ok");
    group.runner(1).kill9();

    let refusal = group.says("drill --crash", 1, "lost for good").await;
    assert!(refusal.contains("add --yes"), "{refusal}");

    // Without one of the machines, it takes a move less.
    let said = group.call("drill --crash --yes").await.1;
    assert_eq!(said.matches("started the service; clients waited").count(), 2, "{said}");
    assert_eq!(group.ask(2, "get a").await, "1");
    assert!(!group.dir.join("stopped").exists());
    assert!(!group.runner(0).log().concat().contains("stop-grace"));
}
