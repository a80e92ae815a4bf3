//! Services that do more, or less, than serve one port from one directory.

use std::fs;
use std::os::unix::fs::symlink;
use std::process::Command;

use testkit::{eventually, free_port, http};

use crate::harness::{Group, SOON, ending};

#[tokio::test]
async fn a_worker_needs_no_port() {
    testkit::needs::root();
    let mut group = Group::new();
    group.has_ports = false;
    group.service = "echo $0 >>$0/ran; sync $0/ran; exec sleep 600".into();
    let mut group = group.up().await;
    let runs =
        |group: &Group| fs::read_to_string(group.data(2).join("ran")).unwrap_or_default().lines().count();
    eventually("the first run", SOON, async || (runs(&group) == 1).then_some(())).await;

    group.lose(0);
    eventually("the second run", SOON, async || (runs(&group) == 2).then_some(())).await;
}

#[tokio::test]
async fn what_is_not_protected_fails_status_until_it_is_ignored() {
    testkit::needs::root();
    let mut group = Group::with_own_files();
    symlink("/srv/uploads", group.own_file(0, "/srv/notes/uploads")).unwrap();
    for directory in ["/srv/uploads", "/srv/cache"] {
        fs::create_dir(group.own_file(0, directory)).unwrap();
    }
    let port = free_port();
    group.dir.write(
        "more.py",
        format!(
            "import socket, time
kept = [open('/srv/cache/000001.log', 'a'), open('/run/pid', 'a'), open('notes.py')]
kept += [socket.create_server(('0.0.0.0', {port})), socket.socket(type=socket.SOCK_DGRAM)]
kept[-1].bind(('0.0.0.0', {port}))
time.sleep(600)"
        ),
    );
    group.service = format!("python3 -S more.py & {}", group.service);
    group.done("init --state-dir state0 --dir /srv/notes").await;
    (0..3).for_each(|machine| _ = group.start(machine));

    let findings = [
        "writes in /srv/cache,".to_owned(),
        "leads to /srv/uploads".to_owned(),
        format!("on port {port}"),
        format!("UDP port {port}"),
    ];
    for finding in &findings {
        assert_eq!(group.status(finding).await.0, 1);
        group.runner(0).logs(finding).await;
    }
    assert_eq!(group.says("status", 1, "").await.matches("standby-runner ignore").count(), findings.len());

    group.dir.write(
        "settings.toml",
        format!("secret-file = 'secret'\nignore-unprotected = ['/srv', '{port}', 'unknown:packages']\n"),
    );
    group.runner(0).hup();
    group.status("there is nothing to do").await;
}

#[tokio::test]
async fn a_file_that_is_open_only_for_a_moment_is_named_too_and_still_after_a_failover() {
    testkit::needs::root();
    let mut group = Group::with_own_files().up().await;
    for directory in ["/srv/mail", "/srv/strangers"] {
        fs::create_dir(group.own_file(0, directory)).unwrap();
    }
    let stranger = format!("/proc/{}/root/srv/strangers/file", group.runner(0).pid());
    fs::write(stranger, "").unwrap();

    assert_eq!(group.ask(1, "put /srv/mail/ann hello").await, "ok");
    let findings = group.failing("writes_mirrored").await;
    assert!(findings.contains("protect --dir /srv/mail`") && !findings.contains("strangers"), "{findings}");
    let api = group.runner(0).listening("api").await;
    let series = r#"standby_runner_check_failed{check="writes_mirrored"} 1"#;
    eventually(series, SOON, async || http::get(api, "/metrics").await.text().contains(series).then_some(()))
        .await;

    group.runner(0).kill9();
    assert_eq!(group.ask(1, "get /srv/mail/ann").await, "none");
    group.start(0);
    assert!(group.failing("writes_mirrored").await.contains(&group.machines[0].address));

    // The new primary's version would hide the mail.
    (1..3).for_each(|machine| fs::create_dir(group.own_file(machine, "/srv/mail")).unwrap());
    let way_out = format!("switchover --to {}", group.machines[0].address);
    group.says("protect --dir /srv/mail --yes", 1, &way_out).await;

    group.done("ignore /srv/mail").await;
    group.whole().await;
}

#[tokio::test]
async fn a_service_that_hangs_fails_status_until_it_reads_again() {
    testkit::needs::root();
    let mut group = Group::new();
    group.service = format!("echo $$ >pid; {}", group.service);
    let group = group.up().await;
    let signal = |name: &str| {
        let pid = fs::read_to_string(group.dir.join("pid")).unwrap();
        assert!(Command::new("kill").args([name, pid.trim()]).status().unwrap().success());
    };

    signal("-STOP");
    let _client = group.connect(1).await;
    assert!(group.failing("service_reads").await.contains("switchover"));

    signal("-CONT");
    group.whole().await;
}

#[tokio::test]
async fn only_paths_ports_and_units_can_be_ignored() {
    let mut group = Group::new();
    group.flags = vec!["--ignore-unprotected", "uploads"];
    assert!(ending(group.start(0)).await.1.contains("neither an absolute path nor"));
}

#[tokio::test]
async fn the_syncs_of_a_worker_must_wait_for_the_standbys() {
    let mut group = Group::new();
    group.has_ports = false;
    group.flags = vec!["--fsync-waits-for", "disk"];
    assert!(ending(group.start(0)).await.1.contains("nothing of its work would be protected"));
}

#[tokio::test]
async fn a_slow_start_gets_no_warning_about_its_port() {
    testkit::needs::root();
    let mut group = Group::new();
    group.service = format!("until [ -e go ]; do sleep 0.1; done; {}", group.service);
    group.done("init --state-dir state0").await;
    (0..2).for_each(|machine| _ = group.start(machine));

    group.runner(0).logs("does not listen on").await;
    assert!(!group.runner(0).log().iter().any(|line| line.contains("check --port")));

    group.dir.write("go", "");
    assert_eq!(group.ask(0, "put a 1").await, "ok");
}
