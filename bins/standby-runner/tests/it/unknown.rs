//! No command reports success for what it does not know.

use std::fs;
use std::time::Duration;

use testkit::{eventually, free_port};

use crate::harness::{Group, SOON};

#[tokio::test]
async fn status_does_not_pass_before_the_first_look() {
    testkit::needs::root();
    let mut group = Group::new();
    let port = free_port();
    let listen =
        format!("import socket, time; port = socket.create_server(('0.0.0.0', {port})); time.sleep(600)");
    group.dir.write("more.py", listen);
    group.service = format!("python3 -S more.py & {}", group.service);
    group.done("init --state-dir state0 --from seed").await;
    (0..3).for_each(|machine| _ = group.start(machine));

    eventually("status to name the port", SOON, async || {
        tokio::time::sleep(Duration::from_millis(50)).await;
        group.says("status", 1, "").await.contains(&format!("on port {port}")).then_some(())
    })
    .await;
    group.says("protect --yes", 1, "left to you").await;
}

#[tokio::test]
async fn a_switchover_fails_if_the_service_listens_and_then_exits() {
    testkit::needs::root();
    let mut group = Group::new();
    group.service = "python3 -S notes.py $0 $1 & case $0 in *mount1) sleep 1.5; exit 1 ;; esac; wait".into();
    let group = group.up().await;

    group.says(&format!("switchover --to {}", group.machines[1].address), 1, "").await;
}

#[tokio::test]
async fn verify_fails_if_it_has_skipped_a_standby() {
    testkit::needs::root();
    let mut group = Group::new().up().await;
    group.runner(2).kill9();
    group.failing("spare_copy").await;

    group.says("verify", 1, "run this again when it is in sync").await;
}

#[tokio::test]
async fn files_in_var_log_count_as_data_until_the_service_has_other_data() {
    testkit::needs::root();
    let mut group = Group::with_own_files();
    for machine in 0..3 {
        fs::create_dir_all(group.own_file(machine, "/var/log/remote")).unwrap();
    }
    let own_logs = "mount --bind $own/var/log /var/log; exec";
    group.prelude = group.prelude.map(|line| &*line.replace("exec", own_logs).leak());
    let group = group.up().await;

    assert_eq!(group.ask(1, "put /var/log/remote/host entry").await, "ok");
    assert!(group.failing("writes_mirrored").await.contains("protect --dir /var/log/remote`"));

    assert_eq!(group.ask(1, "put note text").await, "ok");
    group.whole().await;
}

#[tokio::test]
async fn a_runner_that_cannot_watch_the_service_fails_status_until_that_is_accepted() {
    testkit::needs::root();
    // Its own /var/lib has no dpkg.
    let mut group = Group::with_own_files();
    group.dir.write("settings.toml", "secret-file = 'secret'\n");
    group.done("init --state-dir state0 --dir /srv/notes").await;
    (0..3).for_each(|machine| _ = group.start(machine));

    assert!(group.failing("needs_known").await.contains("ignore unknown:packages"));
    group.status("\"primary\":\"").await;
    group.done("ignore unknown:packages").await;
    group.whole().await;
}
