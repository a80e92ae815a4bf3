//! Writes that miss the mount: to the bare directory below it, or to another mount.

use std::fs::{self, File};

use rustix::fs::{Mode, OFlags, openat};
use rustix::mount::{MountFlags, mount};
use testkit::{Process, Program, eventually};
use tokio::io::AsyncWriteExt;

use crate::harness::{Group, SOON, rest};

#[tokio::test]
async fn the_empty_directories_of_a_package_stop_no_machine() {
    testkit::needs::root();
    let group = Group::new();
    (0..3).for_each(|machine| fs::create_dir_all(group.mount(machine).join("metrics/wal")).unwrap());

    group.up().await.status("there is nothing to do").await;
}

#[tokio::test]
async fn no_response_follows_a_write_to_the_bare_directory() {
    testkit::needs::root();
    let group = Group::new();
    fs::create_dir_all(group.mount(0).join("tables")).unwrap();
    let entered_before = File::open(group.mount(0).join("tables")).unwrap();
    let mut group = group.up().await;

    // The service has this request, and responds after two seconds.
    let mut client = group.connect(0).await;
    client.write_all(b"slow begun\n").await.unwrap();
    while group.ask(0, "get begun").await == "none" {}
    openat(&entered_before, "row", OFlags::CREATE | OFlags::WRONLY, Mode::RWXU).unwrap();

    assert_eq!(rest(&mut client).await.unwrap_or_default(), "");
    group.runner(0).logs("has written to the bare directory").await;
    assert_eq!(group.ask(1, "put a 1").await, "ok");
}

/// A process that has the bare directory of machine 1 as a volume.
async fn container(group: &Group, access: &str) -> Process {
    let line =
        format!("mkdir -p mount1; mount --bind -o {access} mount1 seed && echo ready >&2 && exec sleep 600");
    let mut container =
        Program::new("unshare").args(["--mount", "sh", "-c", &line]).folder(&*group.dir).start();
    container.logs("ready").await;
    container
}

#[tokio::test]
async fn a_container_that_only_reads_is_no_obstacle() {
    testkit::needs::root();
    let group = Group::new();
    let _backups = container(&group, "ro").await;

    let group = group.up().await;
    group.done(&format!("switchover --to {}", group.machines[1].address)).await;
}

#[tokio::test]
async fn the_service_does_not_start_beside_a_container_that_has_the_bare_directory() {
    testkit::needs::root();
    let mut group = Group::new().up().await;
    let mut container = container(&group, "rw").await;
    assert_eq!(group.status("has the bare directory").await.0, 1);

    // Without its last rival, this machine gets the lease.
    group.done("min-copies 1").await;
    assert!(group.runner(2).stop().await.success());
    assert!(group.runner(0).stop().await.success());
    group.runner(1).logs("the service was not started").await;

    container.kill9();
    assert_eq!(group.ask(1, "put a 1").await, "ok");
}

#[tokio::test]
async fn no_response_follows_a_foreign_mount_in_or_over_the_mirrored_directory() {
    testkit::needs::root();
    let group = Group::new();
    fs::create_dir(group.dir.join("seed/uploads")).unwrap();
    let mut group = group.up().await;

    for place in ["uploads", ""] {
        let primary = group.whole().await;
        let mut client = group.connect(primary).await;
        client.write_all(format!("slow begun-{place}\n").as_bytes()).await.unwrap();
        while group.ask(primary, &format!("get begun-{place}")).await == "none" {}
        mount("larger", group.mount(primary).join(place), "tmpfs", MountFlags::empty(), None).unwrap();

        assert_eq!(rest(&mut client).await.unwrap_or_default(), "");
        group.runner(primary).logs("another file system was mounted at").await;
        assert_eq!(group.ask(primary, "put uploads/a 1").await, "ok");
        assert!(group.mount(primary).read_dir().unwrap().next().is_none(), "nothing is left mounted");
    }
}

#[tokio::test]
async fn a_mount_that_the_command_makes_itself_is_foreign_too() {
    testkit::needs::root();
    let mut group = Group::new();
    fs::create_dir(group.dir.join("seed/uploads")).unwrap();
    // As without systemd, the machine's mounts do not propagate.
    group.prelude = Some("mount --make-rprivate /; exec");
    group.service = format!("case $0 in *mount0) mount -t tmpfs none $0/uploads ;; esac; {}", group.service);
    group.done("init --state-dir state0 --from seed").await;
    (0..3).for_each(|machine| _ = group.start(machine));

    group.runner(0).logs("another file system was mounted at").await;
    assert_eq!(group.ask(1, "put uploads/a 1").await, "ok");
    assert!((1..3).any(|machine| group.data(machine).join("uploads/a").exists()));
}

#[tokio::test]
async fn a_standby_has_no_old_files_and_a_write_there_fails_status() {
    testkit::needs::root();
    let group = Group::with_own_files();
    fs::write(group.own_file(1, "/srv/notes/old"), "from before").unwrap();
    let mut group = group.up().await;

    let note = group.own_file(1, "/srv/notes/NOT-THE-LIVE-FILES.txt");
    let note = eventually("the note", SOON, async || fs::read_to_string(&note).ok()).await;
    assert!(note.contains(&group.machines[0].address), "{note}");
    assert!(!group.own_file(1, "/srv/notes/old").exists());
    assert_eq!(fs::read(group.own_file(1, "/srv/.notes.before-the-group/old")).unwrap(), b"from before");

    let mail = group.own_file(1, "/srv/notes/mail");
    fs::write(&mail, "hello").unwrap();
    assert!(group.failing("standbys_untouched").await.contains("/srv/notes/mail"));

    group.runner(1).kill9();
    group.start(1);
    group.status("/srv/notes/mail was changed").await;
    fs::remove_file(mail).unwrap();
    group.whole().await;
}
