//! Calls that wait inside the mount, and what ends them.

use std::fs;
use std::os::unix::fs::MetadataExt;
use std::time::Duration;

use rustix::process::Signal;
use testkit::{Process, Program, eventually};
use tokio::time::sleep;

use crate::harness::{Group, SOON, ending};

/// Writes the file `result`, syncs it, and exits with 0 if that has worked. It survives SIGUSR1.
const WORKER: &str = "import os, signal, sys
signal.signal(signal.SIGUSR1, lambda *_: None)
file = os.open(sys.argv[1] + '/result', os.O_WRONLY | os.O_CREAT)
os.write(file, b'done')
os.fsync(file)";

fn python(group: &Group, script: &str) -> Process {
    Program::new("python3").args(["-S", "-c", script]).arg(group.mount(0)).start()
}

fn has_result(group: &Group, machine: usize) -> bool {
    fs::read(group.data(machine).join("result")).is_ok_and(|content| content == b"done")
}

async fn assert_waits(group: &Group, worker: &mut Process) {
    eventually("the write", SOON, async || has_result(group, 0).then_some(())).await;
    sleep(Duration::from_millis(700)).await;
    assert_eq!(worker.exit_status(), None);
}

#[tokio::test]
async fn fsync_returns_only_when_a_standby_has_the_changes() {
    testkit::needs::root();
    let mut group = Group::new().up().await;
    (1..3).for_each(|standby| group.runner(standby).sigstop());

    let mut worker = python(&group, WORKER);
    assert_waits(&group, &mut worker).await;
    worker.signal(Signal::USR1);
    assert_waits(&group, &mut worker).await;

    group.runner(2).sigcont();
    assert!(worker.ended(SOON).await.success());
    assert!(has_result(&group, 2));
}

#[tokio::test]
async fn a_setting_lets_fsync_wait_for_the_disk_alone() {
    testkit::needs::root();
    let mut group = Group::new();
    group.flags = vec!["--fsync-waits-for", "disk"];
    let mut group = group.up().await;
    (1..3).for_each(|standby| group.runner(standby).sigstop());

    assert!(python(&group, WORKER).ended(SOON).await.success());
}

#[tokio::test]
async fn a_process_that_waits_in_fsync_can_be_killed() {
    testkit::needs::root();
    let mut group = Group::new().up().await;
    (1..3).for_each(|standby| group.lose(standby));

    let mut worker = python(&group, WORKER);
    assert_waits(&group, &mut worker).await;
    worker.signal(Signal::TERM);
    assert!(!worker.ended(SOON).await.success());
}

#[tokio::test]
async fn a_primary_stops_although_its_service_waits_in_fsync() {
    testkit::needs::root();
    let mut group = Group::new();
    group.flags = vec!["--stop-grace", "1s"];
    group.service =
        "trap 'echo >$0/last; sync $0/last; touch went-on' TERM; python3 -S notes.py $0 $1 & wait".into();
    let mut group = group.up().await;
    (1..3).for_each(|standby| group.lose(standby));

    assert!(group.runner(0).stop().await.success());
    assert!(!group.dir.join("went-on").exists());
}

#[tokio::test]
async fn another_process_that_waits_in_fsync_does_not_keep_the_service_alive() {
    testkit::needs::root();
    let mut group = Group::new();
    group.flags = vec!["--stop-grace", "1s"];
    group.service = "trap 'echo >>$0/result' TERM; python3 -S notes.py $0 $1 & wait".into();
    let mut group = group.up().await;
    (1..3).for_each(|standby| group.lose(standby));

    // It holds the kernel's lock of the file, so the service's last write waits for it.
    let mut worker = python(&group, WORKER);
    assert_waits(&group, &mut worker).await;

    assert!(group.runner(0).stop().await.success());
    assert!(!worker.ended(SOON).await.success());
}

/// Setting the time makes a thread of the runner wait for the pages, each of which another thread has to take.
async fn make_runner_wait_for_its_mount(group: &Group) -> Process {
    let script = "import mmap, os, sys
file = os.open(sys.argv[1] + '/download', os.O_RDWR | os.O_CREAT)
os.ftruncate(file, 64 << 20)
pages = mmap.mmap(file, 0)
pages[:] = b'x' * len(pages)
os.utime(file, (1, 1))";
    let writer = python(group, script);

    let file = group.data(0).join("download");
    eventually("the first pages", SOON, async || (file.metadata().ok()?.blocks() > 0).then_some(())).await;
    writer
}

#[tokio::test]
async fn a_runner_that_is_killed_while_it_waits_for_its_own_mount_ends() {
    testkit::needs::root();
    let mut group = Group::new().up().await;
    let mut writer = make_runner_wait_for_its_mount(&group).await;

    group.runner(0).signal(Signal::KILL);
    group.runner(0).ended(SOON).await;
    writer.ended(SOON).await;
}

/// systemd and Docker kill it together with the runner.
async fn kill_watchdog(group: &mut Group) {
    let runner = group.runner(0).pid().to_string();
    let mut pkill = Program::new("pkill").args(["-KILL", "--parent", &runner, "mount-watchdog"]).start();
    assert!(pkill.ended(SOON).await.success());
}

#[tokio::test]
async fn a_runner_that_writes_mapped_pages_back_ends_without_its_watchdog() {
    testkit::needs::root();
    let mut group = Group::new().up().await;
    kill_watchdog(&mut group).await;

    let script = "import mmap, os, sys
file = os.open(sys.argv[1] + '/table', os.O_RDWR | os.O_CREAT)
os.ftruncate(file, 1 << 20)
pages = mmap.mmap(file, 0)
while True:
    pages[:] = b'x' * len(pages)";
    let mut writer = python(&group, script);
    let file = group.data(0).join("table");
    eventually("the first pages", SOON, async || (file.metadata().ok()?.blocks() > 0).then_some(())).await;

    group.runner(0).signal(Signal::KILL);
    group.runner(0).ended(SOON).await;
    writer.signal(Signal::KILL);
    writer.ended(SOON).await;
}

#[tokio::test]
async fn the_next_runner_frees_one_that_was_killed_with_its_watchdog() {
    testkit::needs::root();
    let mut group = Group::new().up().await;
    kill_watchdog(&mut group).await;
    let mut writer = make_runner_wait_for_its_mount(&group).await;

    let mut killed = group.take_runner(0);
    killed.signal(Signal::KILL);
    sleep(Duration::from_millis(500)).await;
    group.start(0);

    killed.ended(SOON).await;
    writer.ended(SOON).await;
    group.whole().await;
}

/// A group in which [`hold_syncs`] stops the disks.
async fn group_with_slow_disks(flags: &[&'static str]) -> Group {
    let mut group = Group::new();
    group.dir.write("hold_syncs.c", include_str!("hold_syncs.c"));
    let compiler = Program::new("cc").args(["-shared", "-fPIC", "-o", "hold_syncs.so", "hold_syncs.c"]);
    assert!(compiler.folder(&*group.dir).start().ended(SOON).await.success());

    group.preload = Some(group.dir.join("hold_syncs.so"));
    group.flags = [&["--expiry", "20s"], flags].concat();
    group.up().await
}

fn hold_syncs(group: &Group, machine: usize, holds: bool) {
    let path = group.dir.join(format!("state{machine}/hold"));
    if holds { fs::write(path, "") } else { fs::remove_file(path) }.unwrap();
}

async fn is_answered_soon(group: &Group, request: &str) -> bool {
    tokio::time::timeout(Duration::from_secs(1), group.ask(0, request)).await.is_ok()
}

#[tokio::test]
async fn a_response_waits_for_the_syncs_that_have_returned_and_for_no_others() {
    testkit::needs::root();
    let group = group_with_slow_disks(&[]).await;
    (0..3).for_each(|machine| hold_syncs(&group, machine, true));
    let mut worker = python(&group, WORKER);
    assert_waits(&group, &mut worker).await;
    assert_eq!(group.ask(0, "put other 1").await, "ok");

    hold_syncs(&group, 0, false);
    assert!(worker.ended(SOON).await.success());
    assert!(!is_answered_soon(&group, "get other").await);

    (1..3).for_each(|standby| hold_syncs(&group, standby, false));
    assert_eq!(group.ask(0, "get other").await, "1");
}

#[tokio::test]
async fn with_syncs_in_the_background_only_later_changes_and_a_takeover_wait() {
    testkit::needs::root();
    let mut group = group_with_slow_disks(&["--standbys-sync", "background"]).await;
    (1..3).for_each(|standby| hold_syncs(&group, standby, true));
    assert!(python(&group, WORKER).ended(SOON).await.success());
    assert_eq!(group.ask(0, "get result").await, "done");

    assert!(!is_answered_soon(&group, "put later 1").await);
    assert!(!group.data(1).join("later").exists());

    group.runner(0).signal(Signal::TERM);
    sleep(Duration::from_secs(2)).await;
    for standby in 1..3 {
        assert!(!group.runner(standby).log().concat().contains("this machine is the primary"));
    }
    (1..3).for_each(|standby| hold_syncs(&group, standby, false));
    assert_eq!(group.ask(1, "get result").await, "done");
}

#[tokio::test]
async fn if_only_synced_writes_are_kept_fsync_waits_for_the_standbys_disks_and_responses_do_not() {
    testkit::needs::root();
    let mut group = group_with_slow_disks(&["--failover-keeps", "synced"]).await;
    (1..3).for_each(|standby| hold_syncs(&group, standby, true));

    let mut worker = python(&group, WORKER);
    assert_waits(&group, &mut worker).await;
    assert_eq!(group.ask(1, "put unsynced 1").await, "ok");
    assert!(!group.data(1).join("unsynced").exists());

    (1..3).for_each(|standby| hold_syncs(&group, standby, false));
    assert!(worker.ended(SOON).await.success());
    group.lose(0);
    assert_eq!(group.ask(2, "get result").await, "done");
}

#[tokio::test]
async fn if_only_synced_writes_are_kept_a_switchover_loses_none_and_a_lone_primary_takes_none() {
    testkit::needs::root();
    let mut group = Group::new();
    group.flags = vec!["--failover-keeps", "synced"];
    let mut group = group.up().await;
    assert_eq!(group.ask(0, "put a 1").await, "ok");

    group.done("switchover").await;
    let primary = group.whole().await;
    assert_eq!(group.ask(primary, "get a").await, "1");

    (0..3).filter(|machine| *machine != primary).for_each(|standby| group.lose(standby));
    group.runner(primary).logs("waiting for a second machine").await;
    assert!(tokio::time::timeout(Duration::from_secs(1), group.ask(primary, "put b 1")).await.is_err());
}

#[tokio::test]
async fn settings_with_which_nothing_would_wait_for_the_standbys_are_refused() {
    let mut group = Group::new();
    group.flags = vec!["--failover-keeps", "synced", "--fsync-waits-for", "disk"];
    let (code, said) = ending(group.start(0)).await;
    assert!(code != 0 && said.contains("nothing would wait for the standbys"), "{said}");
}

#[tokio::test]
async fn status_points_out_an_access_log_and_still_succeeds() {
    testkit::needs::root();
    let group = Group::new().up().await;
    let script = "import sys
log = open(sys.argv[1] + '/access.log', 'ab', buffering=0)
for _ in range(6000): log.write(b'GET / 200\\n')";
    assert!(python(&group, script).ended(SOON).await.success());

    group.whole().await;
    let said = group.done("status").await;
    assert!(said.contains(&format!("lines a minute to {}/access.log", group.mount(0).display())), "{said}");
}
