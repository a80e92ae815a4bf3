//! Calls that wait inside the mount, and what ends them.

use std::fs;
use std::os::unix::fs::MetadataExt;
use std::time::Duration;

use rustix::process::Signal;
use testkit::{Process, Program, eventually};
use tokio::time::sleep;

use crate::harness::{Group, SOON};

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
    needs_fuse!();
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
    needs_fuse!();
    let mut group = Group::new();
    group.flags = vec!["--fsync-waits-for", "disk"];
    let mut group = group.up().await;
    (1..3).for_each(|standby| group.runner(standby).sigstop());

    assert!(python(&group, WORKER).ended(SOON).await.success());
}

#[tokio::test]
async fn a_process_that_waits_in_fsync_can_be_killed() {
    needs_fuse!();
    let mut group = Group::new().up().await;
    (1..3).for_each(|standby| group.lose(standby));

    let mut worker = python(&group, WORKER);
    assert_waits(&group, &mut worker).await;
    worker.signal(Signal::TERM);
    assert!(!worker.ended(SOON).await.success());
}

#[tokio::test]
async fn a_primary_stops_although_its_service_waits_in_fsync() {
    needs_fuse!();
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
    needs_fuse!();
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
    needs_fuse!();
    let mut group = Group::new().up().await;
    let mut writer = make_runner_wait_for_its_mount(&group).await;

    group.runner(0).signal(Signal::KILL);
    group.runner(0).ended(SOON).await;
    writer.ended(SOON).await;
}

#[tokio::test]
async fn the_next_runner_frees_one_that_was_killed_with_its_watchdog() {
    needs_fuse!();
    let mut group = Group::new().up().await;
    let runner = group.runner(0).pid().to_string();
    let mut pkill = Program::new("pkill").args(["-KILL", "--parent", &runner, "mount-watchdog"]).start();
    assert!(pkill.ended(SOON).await.success());
    let mut writer = make_runner_wait_for_its_mount(&group).await;

    let mut killed = group.take_runner(0);
    killed.signal(Signal::KILL);
    sleep(Duration::from_millis(500)).await;
    group.start(0);

    killed.ended(SOON).await;
    writer.ended(SOON).await;
    group.whole().await;
}
