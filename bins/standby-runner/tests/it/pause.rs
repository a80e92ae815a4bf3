//! Repairs and migrations while the service does not run.

use std::fs;
use std::net::TcpStream;

use testkit::eventually;

use crate::harness::{Group, SOON};

fn runs_anywhere(group: &Group) -> bool {
    group.machines.iter().any(|machine| TcpStream::connect(("127.0.0.1", machine.service)).is_ok())
}

/// A group whose service does not start while its data has the file `bad`.
async fn fragile_group() -> Group {
    let mut group = Group::new();
    group.service = format!("[ -e $0/bad ] && exit 9; {}", group.service);
    group.up().await
}

#[tokio::test]
async fn a_pause_keeps_the_files_mirrored_and_outlasts_a_failover() {
    testkit::needs::root();
    let mut group = Group::new().up().await;
    group.says("resume", 0, "is not paused").await;
    group.says("pause", 0, &group.machines[0].address).await;
    group.done("pause").await;
    assert!(!runs_anywhere(&group));
    group.says("status", 1, "The service is paused").await;

    group.dir.write("job", "printf migrated >mount0/a");
    group.done("exec -- sh job").await;
    assert_eq!(fs::read(group.data(2).join("a")).unwrap(), b"migrated");

    group.done(&format!("switchover --to {}", group.machines[1].address)).await;
    group.lose(1);
    group.start(1);
    let is_mounted = |machine: usize| group.mount(machine).join("a").exists();
    eventually("the failover", SOON, async || (is_mounted(0) || is_mounted(2)).then_some(())).await;
    group.status("The service is paused").await;
    assert!(!runs_anywhere(&group));

    let (answer, _) = tokio::join!(group.ask(2, "get a"), group.says("resume", 0, "runs again"));
    assert_eq!(answer, "migrated");
}

#[tokio::test]
async fn a_pause_needs_no_response_from_a_member_which_keeps_it_on_its_return() {
    testkit::needs::root();
    let mut group = Group::new().up().await;
    group.runner(2).kill9();
    group.done("pause").await;

    group.start(2);
    let switchover = format!("switchover --to {}", group.machines[2].address);
    eventually("the switchover", SOON, async || (group.call(&switchover).await.0 == 0).then_some(())).await;
    assert!(!runs_anywhere(&group));
}

#[tokio::test]
async fn resume_says_that_the_repair_has_not_worked() {
    testkit::needs::root();
    let group = fragile_group().await;
    group.done("pause").await;
    group.done("exec -- touch mount0/bad").await;
    group.says("resume", 1, "the service exited with code 9").await;
}

#[tokio::test]
async fn exec_repairs_a_service_that_cannot_start() {
    testkit::needs::root();
    let group = fragile_group().await;
    group.ask(0, "put bad 1").await;
    group.done("reload --signal USR1").await;
    group.status("the service exited with code 9").await;

    group.dir.write("job", "rm mount?/bad");
    eventually("the repair", SOON, async || {
        group.call("exec -- sh job").await;
        (0..3).all(|machine| !group.data(machine).join("bad").exists()).then_some(())
    })
    .await;
    assert_eq!(group.ask(1, "get bad").await, "none");
}
