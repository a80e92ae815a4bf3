//! The only server runs the service with whatever files it finds, so its backup must keep what it has lost.

use std::fs;
use std::time::Duration;

use testkit::{eventually, snapshot};

use crate::follower::Follower;
use crate::harness::{Group, SOON};

/// The machine that a [`Follower`] is told of.
const SERVER: usize = 2;

async fn followed_server() -> (Group, Follower) {
    follow(Group::new()).await
}

async fn follow(mut group: Group) -> (Group, Follower) {
    testkit::needs::root();
    fs::create_dir(group.dir.join("seed/photos")).unwrap();
    group.dir.write("seed/photos/old", "as it was");
    group.done("init --state-dir state2 --from seed --min-copies 1").await;
    group.start(SERVER);

    let follower = Follower::of(&group, &[]);
    follower.until_current().await;
    (group, follower)
}

async fn expect_photo_is_kept(group: &Group, follower: &Follower) {
    group.status("has differed from the server's").await;
    let dispute = follower.entries("disputed").remove(0);
    assert_eq!(fs::read_to_string(dispute.join("of-backup/photos/old")).unwrap(), "as it was");
}

/// The top directory is then in use as a whole, and the backup has later marks than a power cut leaves in the trail.
async fn work(group: &Group, follower: &Follower) {
    for number in 0..10 {
        assert_eq!(group.ask(SERVER, &format!("put note-{number} text")).await, "ok");
    }
    follower.until_current().await;
}

#[tokio::test]
async fn files_that_the_only_server_loses_while_it_is_stopped_are_kept_and_status_fails() {
    let (mut group, follower) = followed_server().await;
    group.runner(SERVER).stop().await;
    fs::remove_file(group.data(SERVER).join("photos/old")).unwrap();

    group.start(SERVER);
    expect_photo_is_kept(&group, &follower).await;
}

#[tokio::test]
async fn a_loss_in_a_crash_is_remembered_until_the_backup_connects_and_is_reported_once() {
    let (mut group, mut follower) = followed_server().await;
    follower.process.kill9();
    group.cut_power(&[SERVER]);
    fs::remove_file(group.data(SERVER).join("photos/old")).unwrap();
    tokio::time::sleep(Duration::from_millis(50)).await;

    group.start(SERVER).logs("the service has started").await;
    group.runner(SERVER).stop().await;
    group.start(SERVER);
    follower.process.restart();
    expect_photo_is_kept(&group, &follower).await;

    follower.until_current().await;
    fs::remove_dir_all(follower.path("disputed")).unwrap();
    group.cut_power(&[SERVER]);
    group.start(SERVER);
    follower.until_current().await;
    assert!(!follower.path("disputed").exists());
}

#[tokio::test]
async fn a_directory_that_a_crash_drops_from_a_busy_one_is_kept() {
    drop_directory_from_busy_one(Duration::ZERO).await;
}

/// The trail then has the backup's last mark, and would narrow the comparison to the busy directory.
#[tokio::test]
async fn a_directory_that_a_crash_drops_just_after_a_checkpoint_is_kept() {
    drop_directory_from_busy_one(Duration::from_secs(5)).await;
}

async fn drop_directory_from_busy_one(idle_time: Duration) {
    // With slow syncs, the trail would count the whole tree as in use.
    let in_memory = tempfile::tempdir_in("/dev/shm").unwrap();
    let group = Group::new();
    std::os::unix::fs::symlink(in_memory.path(), group.dir.join("state2")).unwrap();

    let (mut group, follower) = follow(group).await;
    work(&group, &follower).await;
    tokio::time::sleep(idle_time).await;
    group.cut_power(&[SERVER]);
    let photos = group.data(SERVER).join("photos");
    eventually("the seal to be lifted", SOON, async || fs::remove_dir_all(&photos).ok()).await;

    group.start(SERVER);
    expect_photo_is_kept(&group, &follower).await;
}

#[tokio::test]
async fn files_that_a_crash_drops_together_with_the_trail_are_kept() {
    let (mut group, follower) = followed_server().await;
    group.cut_power(&[SERVER]);
    fs::remove_dir_all(group.dir.join("state2/trail")).unwrap();
    fs::remove_file(group.data(SERVER).join("photos/old")).unwrap();

    group.start(SERVER);
    expect_photo_is_kept(&group, &follower).await;
}

#[tokio::test]
async fn what_the_service_itself_deletes_around_a_crash_is_no_loss() {
    let (mut group, mut follower) = followed_server().await;
    work(&group, &follower).await;
    follower.process.kill9();
    fs::remove_dir_all(group.mount(SERVER).join("photos")).unwrap();

    group.cut_power(&[SERVER]);
    group.start(SERVER).logs("the service has started").await;
    fs::remove_file(group.mount(SERVER).join("note-0")).unwrap();

    follower.process.restart();
    let second = follower.until_current().await;
    follower.restore(second).await.unwrap().assert_equals(&snapshot(&group.data(SERVER)));
    assert!(!follower.path("disputed").exists());
}
