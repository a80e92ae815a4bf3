//! What the service needs besides the mirror fails `status` until each machine has it, and `protect` carries it there.

use std::fs;
use std::os::unix::fs::symlink;

use crate::harness::Group;

async fn group() -> Group {
    testkit::needs::root();
    Group::with_own_files().up().await
}

fn write(group: &Group, machine: usize, path: &str, text: &str) {
    let file = group.own_file(machine, path);
    fs::create_dir_all(file.parent().unwrap()).unwrap();
    fs::write(file, text).unwrap();
}

async fn switch_to(group: &Group, machine: usize) {
    group.done(&format!("switchover --to {}", group.machines[machine].address)).await;
}

#[tokio::test]
async fn a_certificate_behind_a_link_is_settled_once() {
    let mut group = group().await;
    write(&group, 0, "/srv/tls/archive/key1", "key1");
    fs::create_dir(group.own_file(0, "/srv/tls/live")).unwrap();
    symlink("../archive/key1", group.own_file(0, "/srv/tls/live/key")).unwrap();

    assert_eq!(group.ask(0, "get /srv/tls/live/key").await, "key1");
    group.status("/srv/tls/archive/key1").await;
    group.says("protect", 1, "add --yes").await;
    group.says("protect --yes", 0, "/srv/tls is mirrored now").await;

    assert_eq!(group.ask(0, "put /srv/tls/live/key renewed").await, "ok");
    group.whole().await;
    group.lose(0);
    assert_eq!(group.ask(1, "get /srv/tls/live/key").await, "renewed");
}

#[tokio::test]
async fn a_link_without_a_directory_of_its_own_is_copied_with_its_target() {
    let group = group().await;
    write(&group, 0, "/srv/first.conf", "first");
    symlink("first.conf", group.own_file(0, "/srv/current.conf")).unwrap();

    assert_eq!(group.ask(0, "get /srv/current.conf").await, "first");
    group.status("/srv/current.conf").await;
    group.done("protect --yes").await;

    group.whole().await;
    switch_to(&group, 2).await;
    assert_eq!(group.ask(2, "get /srv/current.conf").await, "first");
}

#[tokio::test]
async fn a_directory_that_is_only_listed_follows() {
    let mut group = group().await;
    write(&group, 0, "/srv/photos/cat", "");

    assert_eq!(group.ask(0, "list /srv/photos").await, "cat");
    assert!(group.failing("files_equal").await.contains("lists the directory /srv/photos"));
    group.done("protect --yes").await;

    group.whole().await;
    group.lose(0);
    assert_eq!(group.ask(1, "list /srv/photos").await, "cat");
}

#[tokio::test]
async fn an_edit_that_a_failover_has_left_behind_is_not_overwritten() {
    let group = group().await;
    (0..3).for_each(|machine| write(&group, machine, "/srv/notes.conf", "old"));
    write(&group, 0, "/srv/notes.conf", "edited");
    assert_eq!(group.ask(0, "get /srv/notes.conf").await, "edited");
    group.failing("files_equal").await;

    switch_to(&group, 1).await;
    group.says("protect --yes", 0, "The primary has changed too").await;

    group.whole().await;
    for machine in 0..3 {
        assert_eq!(fs::read_to_string(group.own_file(machine, "/srv/notes.conf")).unwrap(), "edited");
    }
    let kept = group.own_file(1, "/var/lib/standby-runner/replaced.files/srv/notes.conf.1");
    assert_eq!(fs::read_to_string(kept).unwrap(), "old");
}

#[tokio::test]
async fn the_owner_says_whether_an_edit_on_a_standby_counts() {
    let group = group().await;
    (0..3).for_each(|machine| write(&group, machine, "/srv/notes.conf", "old"));
    assert_eq!(group.ask(0, "get /srv/notes.conf").await, "old");

    write(&group, 2, "/srv/notes.conf", "edited");
    let from = format!("protect --file /srv/notes.conf --from {}", group.machines[2].address);
    assert!(group.failing("files_equal").await.contains(&from));

    group.says("protect --yes", 1, "left to you").await;
    assert_eq!(fs::read_to_string(group.own_file(2, "/srv/notes.conf")).unwrap(), "edited");

    group.says("protect --dir /srv/other --from 127.0.0.1:1", 2, "with --file alone").await;
    group.says("protect --file /srv/notes.conf --from 127.0.0.1:1 --yes", 1, "no runner of the group").await;
    group.done(&format!("{from} --yes")).await;
    group.whole().await;
    assert_eq!(group.ask(0, "get /srv/notes.conf").await, "edited");
}

/// Gives a machine a database of dpkg in which `/usr/bin/env` belongs to the package `plugin`, if it has a version.
fn install_plugin(group: &Group, machine: usize, version: Option<&str>) {
    let entry = |name: &str, version: &str| {
        format!("Package: {name}\nStatus: install ok installed\nVersion: {version}\n\n")
    };
    let plugin = version.map(|version| entry("plugin", version)).unwrap_or_default();

    write(group, machine, "/var/lib/dpkg/info/plugin.list", version.map_or("", |_| "/usr/bin/env\n"));
    write(group, machine, "/var/lib/dpkg/status", &(entry("base", "1") + &plugin));
}

#[tokio::test]
async fn a_missing_package_fails_and_another_version_warns() {
    testkit::needs::root();
    let mut group = Group::with_own_files();
    group.service = group.service.replace("exec ", "exec env ");
    (0..3).for_each(|machine| install_plugin(&group, machine, Some("1.10")));
    let group = group.up().await;
    let last = &group.machines[2].address;

    install_plugin(&group, 2, None);
    assert!(group.failing("packages_present").await.contains(&format!("{last} lacks")));
    group.says("protect --yes", 1, "`apt-get install plugin`").await;

    install_plugin(&group, 2, Some("1.9"));
    let (code, _) = group.status(&format!("--only-upgrade plugin` on {last}")).await;
    assert_eq!(code, 0);

    install_plugin(&group, 2, None);
    group.done("ignore package:plugin").await;
    group.status("there is nothing to do").await;
}

#[tokio::test]
async fn a_program_that_was_replaced_fails_status_until_the_service_has_restarted() {
    testkit::needs::root();
    let mut group = Group::with_own_files();
    group.has_ports = false;
    group.service = "exec /srv/sleep 600".to_owned();
    let install = |group: &Group, machine| {
        fs::copy("/bin/sleep", group.own_file(machine, "/srv/new")).unwrap();
        fs::rename(group.own_file(machine, "/srv/new"), group.own_file(machine, "/srv/sleep")).unwrap();
    };
    (0..3).for_each(|machine| install(&group, machine));
    let group = group.up().await;

    (0..3).for_each(|machine| install(&group, machine));
    assert!(group.failing("programs_current").await.contains("the old /srv/sleep"));

    group.done("pause").await;
    group.done("resume").await;
    group.whole().await;
}
