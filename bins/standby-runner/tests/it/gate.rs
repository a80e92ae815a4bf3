//! What clients see.

use std::io::ErrorKind;
use std::time::Duration;

use testkit::{eventually, http};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::time::timeout;

use crate::harness::{Group, SOON, rest};

/// A connection that has reached the service.
async fn established(group: &Group, machine: usize) -> TcpStream {
    let mut socket = group.connect(machine).await;
    socket.write_all(b"hi\n").await.unwrap();
    socket.read_exact(&mut [0; 3]).await.unwrap();
    socket
}

async fn is_silent(socket: &TcpStream) -> bool {
    timeout(Duration::from_millis(700), socket.peek(&mut [0])).await.is_err()
}

#[tokio::test]
async fn answers_reads_and_closes_wait_for_a_standby() {
    testkit::needs::root();
    let mut group = Group::new();
    // Only the gate is to hold anything back. Otherwise the write itself might not have returned before the read.
    group.flags = vec!["--fsync-waits-for", "disk"];
    let mut group = group.up().await;
    let mut clients =
        [established(&group, 0).await, established(&group, 0).await, established(&group, 0).await];
    (1..3).for_each(|standby| group.runner(standby).sigstop());
    for (client, line) in clients.iter_mut().zip(["put a 1\n", "get a\n", "put-and-close b\n"]) {
        client.write_all(line.as_bytes()).await.unwrap();
        client.shutdown().await.unwrap();
        eventually("the write", SOON, async || {
            (std::fs::read(group.data(0).join("a")).ok()? == b"1").then_some(())
        })
        .await;
        assert!(is_silent(client).await, "{line}");
    }
    group.runner(2).sigcont();
    for (client, answer) in clients.iter_mut().zip(["ok", "1", ""]) {
        assert_eq!(rest(client).await.unwrap(), answer);
    }
    assert!(group.data(2).join("b").exists());
}

#[tokio::test]
async fn an_answer_that_waits_too_long_becomes_a_reset_and_sighup_changes_the_limit() {
    testkit::needs::root();
    let mut group = Group::new().up().await;
    let mut client = established(&group, 0).await;
    group.dir.write("settings.toml", "secret-file = 'secret'\nclient-wait = '1s'\n");
    group.runner(0).hup();
    group.runner(0).logs("reloaded").await;
    (1..3).for_each(|standby| group.lose(standby));
    client.write_all(b"put-and-close a\n").await.unwrap();
    assert_eq!(rest(&mut client).await.unwrap_err().kind(), ErrorKind::ConnectionReset);
}

#[tokio::test]
async fn a_request_in_flight_is_not_repeated_on_the_next_primary() {
    testkit::needs::root();
    let mut group = Group::new().up().await;
    let mut client = established(&group, 1).await;

    // Outside the mirrored directory, the file has the attempts of all machines.
    let attempts = group.dir.join("attempts");
    let count_attempts = || std::fs::read_to_string(&attempts).unwrap_or_default().lines().count();
    client.write_all(format!("append-and-hang {}\n", attempts.display()).as_bytes()).await.unwrap();
    eventually("the request", SOON, async || (count_attempts() == 1).then_some(())).await;

    group.lose(0);

    assert_eq!(rest(&mut client).await.unwrap_or_default(), "");
    assert_eq!(group.ask(1, "put a 1").await, "ok");
    assert_eq!(count_attempts(), 1);
}

#[tokio::test]
async fn megabytes_pass_after_a_half_close_beside_a_client_that_does_not_read() {
    testkit::needs::root();
    let (group, text) = (Group::new().up().await, "0123456789".repeat(1 << 20));
    for machine in 0..2 {
        let mut stuck = group.connect(machine).await;
        stuck.write_all(format!("echo\n{text}").as_bytes()).await.unwrap();
        stuck.shutdown().await.unwrap();
        assert!(group.ask(machine, &format!("echo\n{text}")).await == text);
        assert!(rest(&mut stuck).await.unwrap() == text);
    }
}

#[tokio::test]
async fn the_proxy_protocol_names_the_client_and_those_beyond_the_limit_wait() {
    testkit::needs::root();
    let mut group = Group::new();
    group.flags = vec!["--proxy-protocol", "--max-connections", "1"];
    let group = group.up().await;
    for machine in 0..2 {
        let clients = [group.connect(machine).await, group.connect(machine).await];
        clients[0].peek(&mut [0]).await.unwrap();
        assert!(is_silent(&clients[1]).await);
        for mut client in clients {
            let (from, to) = (client.local_addr().unwrap().port(), group.machines[machine].public);
            client.shutdown().await.unwrap();
            assert_eq!(
                rest(&mut client).await.unwrap(),
                format!("PROXY TCP4 127.0.0.1 127.0.0.1 {from} {to}")
            );
        }
    }
}

#[tokio::test]
async fn the_api_tells_the_primary_from_a_standby() {
    testkit::needs::root();
    let mut group = Group::new().up().await;
    for (machine, status, standbys) in [(0, 200, 2), (1, 503, 0)] {
        let api = group.runner(machine).listening("api").await;
        eventually("readiness", SOON, async || (http::get(api, "/readyz").await.status == 200).then_some(()))
            .await;
        assert_eq!(http::get(api, "/primary").await.status, status);
        let metrics = http::get(api, "/metrics").await.text();
        assert!(metrics.contains(&format!("standby_runner_standbys_in_sync {standbys}\n")), "{metrics}");
    }
}
