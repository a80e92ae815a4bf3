//! `protect` and `ignore`, on machines that each have files of their own.

use std::fs;
use std::net::TcpListener;
use std::os::unix::fs::{MetadataExt, chown, symlink};
use std::time::Duration;

use testkit::{Program, eventually, free_port};

use crate::harness::{Group, SOON};

#[tokio::test]
async fn a_directory_that_is_added_under_load_follows_a_failover_with_every_write() {
    testkit::needs::root();
    let mut group = Group::with_own_files().up().await;
    let later = group.own_file(0, "/srv/site/later");
    fs::create_dir_all(&later).unwrap();
    fs::write(later.join("old"), "kept").unwrap();
    fs::hard_link(later.join("old"), later.join("twin")).unwrap();
    symlink("old", later.join("link")).unwrap();

    let mut written = 0;
    let write = async {
        loop {
            assert_eq!(group.ask(1, &format!("put /srv/site/later/{written} text")).await, "ok");
            written += 1;
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
    };
    tokio::select! {
        _ = group.done("protect --dir /srv/site/later --yes") => {}
        () = write => {}
    }
    assert_eq!(group.whole().await, 0);
    assert_eq!(group.ask(1, "put /srv/site/later/new text").await, "ok");
    group.done("protect --dir /srv/site/later --yes").await;

    group.lose(0);
    for name in (0..written).map(|number| number.to_string()).chain(["new".to_owned()]) {
        assert_eq!(group.ask(1, &format!("get /srv/site/later/{name}")).await, "text", "{name}");
    }
    assert_eq!(group.ask(1, "get /srv/site/later/link").await, "kept");
    assert_eq!(group.data(1).join("srv/site/later/twin").metadata().unwrap().nlink(), 2);

    // A machine that has never heard of it learns it from the group.
    group.start(0);
    group.whole().await;
    group.done(&format!("switchover --to {}", group.machines[0].address)).await;
    assert_eq!(group.ask(0, "get /srv/site/later/new").await, "text");
}

#[tokio::test]
async fn a_primary_that_is_lost_in_the_middle_leaves_no_half_directory() {
    testkit::needs::root();
    let mut group = Group::with_own_files().up().await;
    let later = group.own_file(0, "/srv/later");
    fs::create_dir(&later).unwrap();
    (0..100).for_each(|number| fs::write(later.join(number.to_string()), "text").unwrap());

    let mut command = group.spawn("protect --dir /srv/later --yes");
    let stage = group.data(1).join(".standby-runner-stage");
    eventually("the copy to begin", SOON, async || stage.join("srv/later").exists().then_some(())).await;
    group.runner(0).kill9();
    command.ended(SOON).await;

    assert_eq!(group.ask(1, "put a 1").await, "ok");
    eventually("the stage to go", SOON, async || (!stage.exists()).then_some(())).await;
    group.start(0);
    group.whole().await;
    group.done(&format!("switchover --to {}", group.machines[0].address)).await;

    group.done("protect --dir /srv/later --yes").await;
    assert_eq!(group.data(2).join("srv/later").read_dir().unwrap().count(), 100);
}

/// Gives a machine these files, each with its own path as its text.
fn put(group: &Group, machine: usize, paths: &[&str]) {
    for path in paths {
        let file = group.own_file(machine, path);
        fs::create_dir_all(file.parent().unwrap()).unwrap();
        fs::write(file, path).unwrap();
    }
}

fn has_amendment(group: &Group, text: &str) -> bool {
    fs::read_to_string(group.dir.join("lock/notes.register.json")).unwrap().contains(text)
}

#[tokio::test]
async fn a_directory_is_refused_while_it_has_another_user_or_would_hide_files() {
    testkit::needs::root();
    let mut group = Group::with_own_files().up().await;
    (0..3).for_each(|machine| put(&group, machine, &["/srv/app/index"]));
    let protect = "protect --yes --dir /srv/app";

    let as_in_container =
        "exec unshare -m sh -c 'mount --bind /srv /mnt; exec 3</mnt/app/index; echo ready; exec sleep 600'";
    for (machine, usage) in [(0, "exec 3</srv/app/index"), (1, "cd /srv/app"), (2, as_in_container)] {
        let line = format!("{usage}; echo ready; exec sleep 600");
        let in_machine = format!("--mount=/proc/{}/ns/mnt", group.runner(machine).pid());
        let user = Program::new("nsenter").args([&in_machine, "sh", "-ec", &line]).start();
        eventually("the user to be ready", SOON, async || user.stdout().first().cloned()).await;

        group.says(protect, 1, &format!("process {} (sleep) uses /srv/app", user.pid())).await;
    }

    put(&group, 2, &["/srv/app/pictures/1"]);
    let refusal = format!(
        "{} has files that the primary lacks, such as /srv/app/pictures/1",
        group.machines[2].address
    );
    group.says(protect, 1, &refusal).await;

    // The service may have made this link, and so may not choose what root mirrors.
    symlink("/srv/app", group.own_file(0, "/srv/app/link")).unwrap();
    chown(group.own_file(0, "/srv/app"), Some(54_101), None).unwrap();
    group.says("protect --yes --dir /srv/app/link", 1, "root does not follow").await;
    assert!(!has_amendment(&group, "/srv/app"));

    fs::create_dir(group.own_file(0, "/srv/app/pictures")).unwrap();
    fs::write(group.own_file(0, "/srv/app/pictures/1"), "another version").unwrap();
    group.says(protect, 0, "may have other versions of some files, such as /srv/app/pictures/1").await;
}

#[tokio::test]
async fn a_directory_is_taken_out_with_its_data_and_one_inside_it_hides_nothing() {
    testkit::needs::root();
    let group = Group::with_own_files().up().await;
    put(&group, 0, &["/srv/site/app/index", "/srv/site/app/uploads/1"]);
    group.done("protect --yes --dir /srv/site/app").await;
    assert_eq!(group.ask(1, "put /srv/site/app/later text").await, "ok");

    group.says("protect --undo --dir /srv/site/app", 1, "add --yes").await;
    group.says("protect --undo --yes --dir /srv/site/app", 0, "state0.before-1").await;
    assert_eq!(fs::read_to_string(group.own_file(0, "/srv/site/app/later")).unwrap(), "text");
    assert!(!group.data(1).join("srv/site").exists());

    // That would pass for a write below the mount, if the primary still watched the directory.
    assert_eq!(group.ask(1, "put /srv/site/app/uploads/2 text").await, "ok");
    group.done("protect --yes --dir /srv/site/app/uploads").await;
    assert_eq!(group.ask(1, "get /srv/site/app/index").await, "/srv/site/app/index");
    assert_eq!(fs::read_to_string(group.data(2).join("srv/site/app/uploads/2")).unwrap(), "text");

    // So is a directory that the settings name.
    group.done("pause").await;
    group.done("protect --undo --yes --dir /srv/notes").await;
    group.done("resume").await;
    assert_eq!(group.ask(1, "put a 1").await, "ok");
    assert!(group.own_file(0, "/srv/notes/a").exists() && !group.data(0).join("srv/notes").exists());
}

#[tokio::test]
async fn an_attempt_that_fails_leaves_the_group_as_it_was() {
    testkit::needs::root();
    let mut group = Group::with_own_files();
    group.service = format!("! mountpoint -q /srv/fatal && {}", group.service);
    let group = group.up().await;
    put(&group, 0, &["/srv/fatal/page", "/srv/settings/notes.conf"]);

    group.says("protect --yes --dir /srv/fatal", 1, "the group is as it was").await;
    assert!(!has_amendment(&group, "/srv/fatal"));
    let primary = group.whole().await;
    assert!(!group.data(primary).join("srv/fatal").exists() && group.own_file(0, "/srv/fatal/page").exists());

    // The first standby gets the file, and the second cannot.
    let mut standbys: Vec<usize> = (0..3).filter(|machine| *machine != primary).collect();
    standbys.sort_by_key(|machine| &group.machines[*machine].address);
    (0..3).for_each(|machine| put(&group, machine, &["/srv/settings/notes.conf"]));
    let [first, second] = [0, 1].map(|place| group.own_file(standbys[place], "/srv/settings/notes.conf"));
    fs::write(&first, "own").unwrap();
    fs::remove_file(&second).and_then(|()| fs::create_dir(&second)).unwrap();

    group.says("protect --yes --file /srv/settings/notes.conf", 1, "the group is as it was").await;
    assert_eq!(fs::read_to_string(first).unwrap(), "own");
    assert!(!has_amendment(&group, "notes.conf"));
}

#[tokio::test]
async fn a_command_that_is_killed_during_the_copy_has_no_effect_later() {
    testkit::needs::root();
    let group = Group::with_own_files().up().await;
    let later = group.own_file(0, "/srv/later");
    fs::create_dir(&later).unwrap();
    (0..3000).for_each(|number| fs::write(later.join(number.to_string()), "text").unwrap());

    let mut command = group.spawn("protect --dir /srv/later --yes");
    let stage = group.data(0).join(".standby-runner-stage");
    eventually("the copy to begin", SOON, async || stage.exists().then_some(())).await;
    command.kill9();

    eventually("the stage to go", SOON, async || (!stage.exists()).then_some(())).await;
    assert!(!group.data(0).join("srv/later").exists());
}

#[tokio::test]
async fn a_file_that_differs_is_copied_and_each_machine_keeps_its_own() {
    testkit::needs::root();
    let group = Group::with_own_files().up().await;
    for (machine, text) in [(0, "new"), (1, "old")] {
        fs::write(group.own_file(machine, "/srv/notes.conf"), text).unwrap();
    }

    assert_eq!(group.ask(0, "get /srv/notes.conf").await, "new");
    assert!(group.failing("files_equal").await.contains("protect --file /srv/notes.conf`"));
    group.says("protect --file /srv/notes.conf", 1, "add --yes").await;
    group.says("protect --file /srv/notes.conf --yes", 0, "has kept its own").await;
    group.whole().await;

    let read = |machine, path| fs::read_to_string(group.own_file(machine, path)).unwrap();
    assert_eq!([read(1, "/srv/notes.conf"), read(2, "/srv/notes.conf")], ["new", "new"]);
    assert_eq!(read(1, "/var/lib/standby-runner/replaced.files/srv/notes.conf.1"), "old");

    fs::write(group.own_file(2, "/srv/notes.conf"), "drifted").unwrap();
    assert!(group.failing("files_equal").await.contains(&group.machines[2].address));
    group.done("ignore /srv/notes.conf").await;
    group.whole().await;
    group.done("ignore --undo /srv/notes.conf").await;
    group.failing("files_equal").await;
}

#[tokio::test]
async fn what_cannot_be_protected_is_refused_before_anything_changes() {
    testkit::needs::root();
    let group = Group::with_own_files().up().await;
    let taken = TcpListener::bind("127.0.0.1:0").unwrap();
    let taken = taken.local_addr().unwrap();

    for (words, code, why) in [
        ("protect --yes", 0, "nothing that `protect` could do"),
        ("protect --yes --undo", 2, "name what to undo"),
        ("protect --yes --dir /srv/missing", 1, "cannot use /srv/missing"),
        ("protect --yes --dir /srv", 1, "not the service's alone"),
        ("protect --yes --dir /tmp", 1, "not the service's alone"),
        ("protect --yes --undo --dir /srv/missing", 1, "those are /srv/notes"),
        ("protect --yes --undo --dir /srv/notes", 1, "a group needs one directory"),
        ("protect --yes --file /etc/hosts", 1, "describes the machine"),
        ("protect --yes --unit backup", 1, "consists of units"),
        (&format!("protect --yes --port {}", free_port()), 1, "nothing listens"),
        (&format!("protect --yes --port {taken}=127.0.0.1:1"), 1, "another program listens"),
        ("protect --undo --port 81", 1, "has added that"),
        ("ignore uploads", 2, "neither an absolute path"),
    ] {
        group.says(words, code, why).await;
    }
    assert!(!fs::read_to_string(group.dir.join("state0/record.json")).unwrap().contains("amendments"));
}

#[tokio::test]
async fn a_port_that_a_runner_cannot_take_does_not_keep_it_from_starting() {
    testkit::needs::root();
    let mut group = Group::new().up().await;
    group.says("protect --undo --yes --dir /srv/notes", 1, "a group with `mount`").await;

    let public = free_port();
    group.done(&format!("protect --yes --port 127.0.0.1:{public}=127.0.0.1:1")).await;
    assert!(group.failing("machines_agree").await.contains("restart the runners"));

    let _taken = TcpListener::bind(("127.0.0.1", public)).unwrap();
    group.runner(2).kill9();
    group.start(2);
    group.status("protect --undo").await;

    group.done(&format!("protect --undo --port {public}")).await;
    group.whole().await;
}
