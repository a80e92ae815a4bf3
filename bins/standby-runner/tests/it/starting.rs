//! A service that starts slowly, exits, or has clients that never finish.

use std::time::{Duration, Instant};

use testkit::{eventually, http};
use tokio::io::AsyncWriteExt;
use tokio::time::timeout;

use crate::harness::{Group, SOON, rest};

#[tokio::test]
async fn a_slow_start_is_no_failure_and_clients_wait_for_the_first_good_check() {
    testkit::needs::root();
    let mut group = Group::new();
    group.flags = vec!["--check-cmd", "test -e loaded", "--check-interval", "300ms"];
    group.done("init --state-dir state0").await;
    (0..3).for_each(|machine| _ = group.start(machine));
    assert_eq!(group.status("has not passed its health check yet").await.0, 1);

    let mut client = group.connect(1).await;
    client.write_all(b"hello\n").await.unwrap();
    client.shutdown().await.unwrap();
    assert!(timeout(Duration::from_secs(3), client.peek(&mut [0])).await.is_err());
    let api = group.runner(0).listening("api").await;
    assert_eq!(http::get(api, "/primary").await.status, 503);

    group.dir.write("loaded", "");
    assert_eq!(rest(&mut client).await.unwrap(), "hello");
    assert_eq!(group.whole().await, 0);
    assert_eq!(starts(&mut group, 0), 1);
}

#[tokio::test]
async fn a_check_that_comes_through_the_runner_does_not_wait_for_itself() {
    testkit::needs::root();
    let mut group = Group::new();
    let check = format!(
        "import socket
client = socket.create_connection(('127.0.0.1', {}))
client.sendall(b'ping\\n')
assert client.recv(4) == b'ping'",
        group.machines[0].public
    );
    group.dir.write("check.py", check);
    group.flags = vec!["--check-cmd", "python3 -S check.py", "--check-interval", "10s"];

    assert_eq!(group.up().await.ask(1, "hello").await, "hello");
}

#[tokio::test]
async fn a_service_that_never_passes_its_check_fails_after_the_startup_period() {
    testkit::needs::root();
    let mut group = Group::new();
    group.flags = vec!["--check-cmd", "false", "--check-interval", "100ms", "--check-start", "1s"];
    group.done("init --state-dir state0").await;
    (0..3).for_each(|machine| _ = group.start(machine));
    group.runner(0).logs("raise --check-start").await;
    group.status("the service failed its health check").await;
}

fn starts(group: &mut Group, machine: usize) -> usize {
    group.runner(machine).log().iter().filter(|line| line.contains("the service has started")).count()
}

#[tokio::test]
async fn a_service_that_exits_is_restarted_in_place_once() {
    testkit::needs::root();
    let mut group = Group::new().up().await;

    // This service has no handler for SIGUSR1, so it exits.
    group.done("reload --signal USR1").await;
    eventually("the restart", SOON, async || (starts(&mut group, 0) == 2).then_some(())).await;
    assert_eq!(group.whole().await, 0);

    group.done("reload --signal USR1").await;
    group.runner(0).logs("no longer the primary: the service failed here").await;
    assert_eq!(group.ask(0, "put a 1").await, "ok");
}

#[tokio::test]
async fn a_long_poll_does_not_hold_up_a_switchover() {
    testkit::needs::root();
    let group = Group::new().up().await;
    // The service answers `echo` only when the client closes.
    let mut poll = group.connect(1).await;
    poll.write_all(b"put polling 1\n").await.unwrap();
    poll.peek(&mut [0]).await.unwrap();
    poll.write_all(b"echo\n").await.unwrap();

    let began = Instant::now();
    let drain = async {
        let _closed_or_reset = rest(&mut poll).await;
        began.elapsed()
    };
    let (_, drain_took) = tokio::join!(group.done("switchover"), drain);
    assert!(drain_took < Duration::from_secs(10), "it has used up the default drain-timeout");
}
