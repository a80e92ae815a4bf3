//! Clients cannot use up the proxy's descriptors or ports, and a lack of them is never blamed on a node.

use std::time::Duration;

use futures_util::future::join_all;
use rustix::process::{Pid, Resource, Rlimit, prlimit};
use testkit::http::ask;
use testkit::{Act, Program, Raw, RecorderNode, Rule, TempDir};

use crate::harness::{ProxyProcess, SOON};

const FILES: u64 = 200;
const READ: &str = "GET /x HTTP/1.1\r\nHost: h\r\n\r\n";
const WRITE: &str = "PUT /x HTTP/1.1\r\nHost: h\r\nContent-Length: 0\r\n\r\n";

async fn start(nodes: &[RecorderNode]) -> ProxyProcess {
    let dir = TempDir::new();
    let program = Program::new("prlimit")
        .args([&format!("--nofile={FILES}:{FILES}"), env!("CARGO_BIN_EXE_spawn-proxy")])
        .args(["--log-format=json", "--host=127.0.0.1", "--port=0", "--api-port=0", "--workers=2"])
        .args(["--check-sec=1", "--round-robin"])
        .args(nodes.iter().map(|node| format!("--node={}", node.addr())))
        .arg("--data-dir")
        .arg(dir.join("data"));
    ProxyProcess::of(program.start(), dir).await
}

fn assert_never_logged(proxy: &ProxyProcess, texts: &[&str]) {
    let log = proxy.process.log();
    let found = log.iter().find(|line| texts.iter().any(|text| line.contains(text)));
    assert_eq!(found, None);
}

fn assert_no_node_was_blamed(proxy: &ProxyProcess) {
    assert_never_logged(proxy, &["health check", "cannot reach the node"]);
}

#[tokio::test]
async fn more_long_polls_than_files_wait_their_turn() {
    let nodes = RecorderNode::start_many(3);
    for node in &nodes {
        node.rule(Rule::new(Act::Delay(Duration::from_millis(1500))).path("/poll"));
    }
    let proxy = start(&nodes).await;

    let polls = (0..FILES).map(|_| ask("GET", "/poll").within(SOON).of(proxy.addr));
    assert!(join_all(polls).await.iter().all(|response| response.status == 200));

    assert_no_node_was_blamed(&proxy);
    assert_never_logged(&proxy, &["open files"]);
}

#[tokio::test]
async fn tunnels_leave_room_for_writes() {
    let nodes = RecorderNode::start_many(2);
    for node in &nodes {
        node.rule(Rule::new(Act::Echo).path("/tunnel"));
    }
    let proxy = start(&nodes).await;

    let mut tunnels = Vec::new();
    let refusal = loop {
        let mut raw = Raw::connect(proxy.addr).await;
        raw.send("GET /tunnel HTTP/1.1\r\nHost: h\r\nConnection: upgrade\r\nUpgrade: echo\r\n\r\n").await;
        match raw.answer().await.unwrap().status {
            101 => tunnels.push(raw),
            status => break status,
        }
    };
    assert!(refusal == 503 && tunnels.len() > 20, "{refusal} after {}", tunnels.len());

    let writes = join_all((0..50).map(|_| proxy.put("/x", "1"))).await;
    assert!(writes.iter().all(|response| response.status == 200));
    assert_no_node_was_blamed(&proxy);
    assert_never_logged(&proxy, &["cannot accept"]);

    tunnels.clear();
    assert_eq!(proxy.get("/x").await.status, 200);
}

#[tokio::test]
async fn without_any_free_descriptor_reads_get_503_and_writes_wait() {
    let nodes = RecorderNode::start_many(2);
    let mut proxy = start(&nodes).await;
    let mut client = Raw::connect(proxy.addr).await;
    client.send(WRITE).await;
    assert_eq!(client.answer().await.unwrap().status, 200);
    proxy.caught_up().await;

    let pid = Pid::from_raw(proxy.process.pid().try_into().unwrap());
    let limit_to =
        |files| prlimit(pid, Resource::Nofile, Rlimit { current: Some(files), maximum: Some(FILES) });
    limit_to(3).unwrap();
    proxy.process.logs("cannot connect to nodes").await;

    client.send(READ).await;
    assert_eq!(client.answer().await.unwrap().status, 503);
    client.send(WRITE).await;
    tokio::time::sleep(Duration::from_millis(1500)).await;

    limit_to(FILES).unwrap();
    assert_eq!(client.answer().await.unwrap().status, 200);
    proxy.caught_up().await;
    assert_no_node_was_blamed(&proxy);
}
