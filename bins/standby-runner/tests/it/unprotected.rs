//! Services that do more, or less, than serve one port from one directory.

use std::fs;
use std::os::unix::fs::symlink;

use testkit::{eventually, free_port};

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
async fn what_is_not_protected_is_named_until_it_is_ignored() {
    testkit::needs::root();
    let mut group = Group::new();
    symlink("/srv/uploads", group.dir.join("seed/uploads")).unwrap();
    fs::create_dir(group.dir.join("second")).unwrap();
    let port = free_port();
    group.dir.write(
        "more.py",
        format!(
            "import socket, time
kept = [open('second/table', 'a'), open('second/debug.log', 'a'), open('notes.py')]
kept += [socket.create_server(('0.0.0.0', {port})), socket.socket(type=socket.SOCK_DGRAM)]
kept[-1].bind(('0.0.0.0', {port}))
time.sleep(600)"
        ),
    );
    group.service = format!("python3 -S more.py & {}", group.service);
    let mut group = group.up().await;

    let second = group.dir.canonicalize().unwrap().join("second").display().to_string();
    let warnings = [
        format!("writes in {second},"),
        "leads to /srv/uploads".into(),
        format!("on port {port}"),
        format!("UDP port {port}"),
    ];
    for warning in &warnings {
        assert_eq!(group.status(warning).await.0, 0);
        group.runner(0).logs(warning).await;
    }
    assert_eq!(group.done("status").await.matches("warning:").count(), warnings.len());

    let ignored = format!("ignore-unprotected = ['/srv', '{second}', '{port}']");
    group.dir.write("settings.toml", format!("secret-file = 'secret'\n{ignored}\n"));
    group.runner(0).hup();
    group.status("there is nothing to do").await;
}

#[tokio::test]
async fn a_file_that_is_open_only_for_a_moment_is_named_too() {
    testkit::needs::root();
    let mut group = Group::new();
    for directory in ["settings", "strangers"] {
        fs::create_dir(group.dir.join(directory)).unwrap();
    }
    group.service = format!("while sleep 1; do echo >settings/rules; done & {}", group.service);
    let group = group.up().await;

    group.dir.write("strangers/file", "");
    let (code, said) = group.status("/settings, which no standby gets").await;
    assert!(code == 0 && !said.contains("strangers"), "{said}");
}

#[tokio::test]
async fn only_paths_and_ports_can_be_ignored() {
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
