//! Disks that fill up.

use std::fs;
use std::io::Write;
use std::process::Command;

use rustix::mount::{MountFlags, UnmountFlags};
use testkit::eventually;
use tokio::io::AsyncWriteExt;

use crate::harness::{Group, SOON, rest};

/// A group whose primary has the largest disk.
struct SmallDisks(Group);

impl SmallDisks {
    async fn up() -> Self {
        let group = Group::new();
        for (machine, size) in
            [c"size=16m,mode=700", c"size=8m,mode=700", c"size=6m,mode=700"].into_iter().enumerate()
        {
            let state = group.dir.join(format!("state{machine}"));
            fs::create_dir(&state).unwrap();
            rustix::mount::mount("small", &state, "tmpfs", MountFlags::empty(), size).unwrap();
        }
        Self(group.up().await)
    }
}

impl Drop for SmallDisks {
    fn drop(&mut self) {
        for machine in 0..3 {
            let _ = rustix::mount::unmount(self.0.dir.join(format!("state{machine}")), UnmountFlags::DETACH);
        }
    }
}

#[tokio::test]
async fn a_change_on_its_way_fits_although_another_program_has_just_filled_the_standbys() {
    testkit::needs::root();
    let mut disks = SmallDisks::up().await;
    let group = &mut disks.0;
    let mut late = fs::File::create(group.mount(0).join("late")).unwrap();
    group.ask(0, "put a 1").await;

    // While they are stopped, the primary cannot learn that they are full.
    for standby in 1..3 {
        group.runner(standby).sigstop();
        fs::write(group.dir.join(format!("state{standby}/ballast")), vec![1; 9 << 20]).unwrap_err();
    }
    // The call may wait for them.
    let writer = std::thread::spawn(move || late.write_all(&[1; 50_000]));
    let is_written = || group.dir.join("state0/data/late").metadata().unwrap().len() == 50_000;
    eventually("the write", SOON, async || is_written().then_some(())).await;
    (1..3).for_each(|standby| group.runner(standby).sigcont());
    writer.join().unwrap().unwrap();

    assert_eq!(group.ask(0, "get a").await, "1");
}

#[tokio::test]
async fn status_fails_as_soon_as_the_disk_of_a_standby_is_full() {
    testkit::needs::root();
    let disks = SmallDisks::up().await;
    let group = &disks.0;

    // A runner also measures by itself, ten times a second, so a single round could pass by luck.
    for round in 0..10 {
        let standby = (group.whole().await + 1) % 3;
        let ballast = group.dir.join(format!("state{standby}/ballast"));
        fs::write(&ballast, vec![1; 17 << 20]).unwrap_err();

        let (code, said) = group.call("status").await;
        assert_eq!(code, 1, "in round {round}: {said}");

        fs::remove_file(ballast).unwrap();
    }
}

#[tokio::test]
async fn when_the_data_outgrows_the_disks_reads_go_on_and_deleting_heals_the_group() {
    testkit::needs::root();
    let mut disks = SmallDisks::up().await;
    let group = &mut disks.0;
    group.ask(0, "put a 1").await;
    let mount = group.mount(0);
    let file = |n: usize| mount.join(n.to_string());

    let (count, error) = (0..100).find_map(|n| Some((n, fs::write(file(n), [1; 200_000]).err()?))).unwrap();
    assert_eq!(error.kind(), std::io::ErrorKind::StorageFull);

    // The smallest disk holds 30 files, and the next one 40. The smallest is needed only while the other standby
    // is away, which it is after a stall of a second.
    let roomier = group.machines[1].address.clone();
    let is_loss = |line: &String| line.contains("lost a standby") && line.contains(&roomier);
    let least = if group.runner(0).log().iter().any(is_loss) { 28 } else { 36 };
    assert!(count >= least, "only {count} files fit");

    assert_eq!(group.ask(0, "get a").await, "1");
    let (_, status) = group.status("too few standbys have room").await;
    assert!(!status.contains("partial"), "{status}");

    (0..count).for_each(|n| fs::remove_file(file(n)).unwrap());
    fs::write(file(0), [1; 200_000]).unwrap();
    assert_eq!(group.whole().await, 0);
}

#[tokio::test]
async fn a_mapped_write_that_does_not_fit_gets_no_response_and_ends_the_service() {
    testkit::needs::root();
    let mut disks = SmallDisks::up().await;
    let group = &mut disks.0;
    group.ask(0, "put a 1").await;

    let mut client = group.connect(0).await;
    client.write_all(format!("map large {}\n", "x".repeat(12 << 20)).as_bytes()).await.unwrap();
    assert_eq!(rest(&mut client).await.unwrap_or_default(), "");

    group.runner(0).logs("a write through a mapping could not be stored").await;
    assert_eq!(group.ask(0, "get a").await, "1");
}

/// As the operations page describes it.
#[tokio::test]
async fn the_machines_move_to_larger_disks_one_at_a_time() {
    testkit::needs::root();
    let mut disks = SmallDisks::up().await;
    let group = &mut disks.0;
    group.ask(0, "put a 1").await;

    for machine in 0..3 {
        assert!(group.runner(machine).stop().await.success());
        let state = group.dir.join(format!("state{machine}"));
        rustix::mount::unmount(&state, UnmountFlags::empty()).unwrap();
        rustix::mount::mount("large", &state, "tmpfs", MountFlags::empty(), c"size=64m,mode=700").unwrap();
        group.start(machine);
        group.whole().await;
    }

    let primary = group.whole().await;
    fs::write(group.mount(primary).join("large"), vec![1; 20 << 20]).unwrap();
    assert_eq!(group.ask(0, "get a").await, "1");
}

#[tokio::test]
async fn a_single_server_takes_its_copy_along_to_a_larger_disk() {
    testkit::needs::root();
    let mut group = Group::new();
    group.done("init --state-dir state0 --from seed").await;
    group.done("min-copies 1").await;
    group.start(0).logs("the service has started").await;
    assert_eq!(group.ask(0, "put a 1").await, "ok");

    assert!(group.runner(0).stop().await.success());
    fs::rename(group.dir.join("state0"), group.dir.join("old")).unwrap();
    let copied = Command::new("cp").args(["-a", "old", "state0"]).current_dir(&*group.dir).status();
    assert!(copied.unwrap().success());
    group.done("promote --state-dir state0 --accept-loss").await;

    group.start(0).logs("the service has started").await;
    assert_eq!(group.ask(0, "get a").await, "1");
}
