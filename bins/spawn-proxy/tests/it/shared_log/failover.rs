//! Changes of the leader that clients should not notice, and a Redis that loses commits or its replica.

use std::path::Path;
use std::time::{Duration, Instant};

use testkit::http::{ask, get};
use testkit::{Act, RecorderNode, RedisServer, Rule, Store, TempDir, eventually};

use super::{Database, HeldLease, flags, kill_and_end_lease, leader, leads};
use crate::harness::{Flags, SOON};

const QUICK: &str = "updates.takeover = '3s'";

async fn connect(server: &RedisServer) -> redis::aio::MultiplexedConnection {
    redis::Client::open(server.url()).unwrap().get_multiplexed_async_connection().await.unwrap()
}

fn copy(from: &Path, to: &Path) {
    assert!(std::process::Command::new("cp").arg("-rT").args([from, to]).status().unwrap().success());
}

fn sequences(node: &RecorderNode) -> Vec<u64> {
    node.entries().iter().filter_map(|entry| entry.sequence).collect()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_write_whose_leader_dies_is_stored_once_and_answered_by_the_next() {
    let (server, nodes) = (Store::Redis.share().await, RecorderNode::start_many(1));
    let start = || flags(&server).nodes(&nodes).and(&["--timeout", "20s"]);
    let (mut first, follower) = (start().spawn().await, start().start().await);
    nodes[0].rule(Rule::new(Act::Late(Duration::from_secs(5))).writes().times(1));
    let writes = ["/a", "/b"].map(|target| tokio::spawn(ask("PUT", target).body("v").of(follower.addr)));
    eventually("both to be stored", SOON, async || {
        (follower.pending(nodes[0].addr()).await == 2).then_some(())
    })
    .await;

    kill_and_end_lease(&mut first, &server).await;
    for write in writes {
        let answer = write.await.unwrap();
        // The answer is 202 if the node was quicker than the repeated call.
        assert!([200, 202].contains(&answer.status), "{}", answer.text());
    }
    follower.caught_up().await;
    assert_eq!(follower.results("/updates").await.len(), 2);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_new_leader_compares_a_node_that_is_on_probation() {
    let (server, nodes) = (Store::Redis.share().await, RecorderNode::start_many(2));
    let dir = TempDir::new();
    let start = || {
        flags(&server).nodes(&nodes).settings(&dir, "timeout = '4s'\nreads.safe = [{path = '/item'}]").spawn()
    };
    let (mut first, second) = (start().await, start().await);
    first.change(nodes[1].addr(), r#"{"maintenance":true}"#).await;
    assert_eq!(second.get("/item").await.status, 200);
    // Until a report has told the leader of that read.
    tokio::time::sleep(Duration::from_secs(1)).await;
    nodes[1].rule(Rule::new(Act::Status(404)).path("/item"));
    first.change(nodes[1].addr(), r#"{"maintenance":false}"#).await;

    kill_and_end_lease(&mut first, &server).await;
    eventually("the node to be out of sync", SOON, async || {
        (second.results("/queues").await[1]["state"] == "out-of-sync").then_some(())
    })
    .await;
    let log = second.process.log().join("\n");
    assert!(!log.contains("back in service"), "{log}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_leader_that_reaches_no_node_hands_over() {
    let (server, nodes, dir) = (Store::Redis.share().await, RecorderNode::start_many(2), TempDir::new());
    nodes.iter().for_each(|node| node.rule(Rule::new(Act::Status(503)).path("/cut-off")));
    let cut_off = format!("{QUICK}\nhealth-check.url = '/cut-off'");
    let first = flags(&server).nodes(&nodes).settings(&dir, &cut_off).start().await;
    assert!(leads(&first).await);
    let second = flags(&server).nodes(&nodes).settings(&dir, QUICK).start().await;
    leader(std::slice::from_ref(&second)).await;
    assert_eq!(first.put("/k", "v").await.status, 200);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn nothing_is_delivered_or_acknowledged_that_the_replica_lacks() {
    let (master, mut replica) = (RedisServer::start().await, RedisServer::start().await);
    let (nodes, dir) = (RecorderNode::start_many(1), TempDir::new());
    redis::cmd("CONFIG")
        .arg(&["SET", "repl-diskless-sync-delay", "0"])
        .exec_async(&mut connect(&master).await)
        .await
        .unwrap();
    let mut follow = redis::cmd("REPLICAOF");
    follow.arg("127.0.0.1").arg(master.addr().port()).exec_async(&mut connect(&replica).await).await.unwrap();
    let log = format!("{}&replicas=1", master.log_url());
    let proxy = Flags::new()
        .and(&["--log", &log, "--timeout", "2s"])
        .nodes(&nodes)
        .settings(&dir, QUICK)
        .start()
        .await;
    let is_taken = async || (proxy.put("/k", "v").await.status == 200).then_some(());
    eventually("a write", SOON, is_taken).await;
    proxy.caught_up().await;

    replica.process().sigstop();
    let before = sequences(&nodes[0]);
    let answer = proxy.put("/k", "unconfirmed").await;
    assert!([503, 504].contains(&answer.status), "{}", answer.text());
    assert_eq!(sequences(&nodes[0]), before);
    assert_eq!(ask("GET", "/k").within(SOON).of(proxy.addr).await.status, 503);

    replica.process().sigcont();
    eventually("a write", SOON, is_taken).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn lost_sequences_are_skipped_and_a_node_that_lacks_their_writes_is_out_of_sync() {
    let (mut server, mut nodes, dir) =
        (RedisServer::start().await, RecorderNode::start_many(2), TempDir::new());
    let mut proxy = flags(&server).nodes(&nodes).settings(&dir, QUICK).spawn().await;
    assert_eq!(proxy.put("/kept", "v").await.status, 200);
    proxy.caught_up().await;
    // What a replica would have that stopped here.
    let (folder, backup) = (server.folder().to_owned(), dir.join("backup"));
    server.process().sigstop();
    copy(&folder, &backup);
    server.process().sigcont();

    nodes[1].stop();
    for _ in 0..3 {
        assert_eq!(proxy.put("/lost", "v").await.status, 200);
    }
    eventually("the view to show them", SOON, async || {
        let read = ask("GET", "/lost").header("Spawn-Min-Sequence", 4).of(proxy.addr).await;
        (read.status == 200).then_some(())
    })
    .await;
    server.process().kill9();
    copy(&backup, &folder);
    server.restart().await;
    nodes[1].restart();

    let next = eventually("a write", SOON, async || {
        Some(proxy.put("/next", "v").await).filter(|answer| answer.status == 200)
    })
    .await;
    assert!(next.header("spawn-sequence").unwrap().parse::<u64>().unwrap() >= 5);
    let queues = proxy.results("/queues").await;
    assert_eq!(queues[0]["state"], "flowing", "{queues:?}");
    assert_eq!(queues[1]["sync"]["reason"], "lost", "{queues:?}");
    assert!(get(proxy.api, "/metrics").await.text().contains("spawn_proxy_log_lost_total 3"));

    let line = proxy.process.logs("Redis has lost acknowledged changes").await;
    assert!(line.contains(r#""level":"ERROR""#) && line.contains(r#""lost":3,"first":2"#), "{line}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_write_whose_delivery_redis_forgets_is_not_repeated_over_later_ones() {
    let (mut server, nodes, dir) = (RedisServer::start().await, RecorderNode::start_many(1), TempDir::new());
    let proxy = flags(&server).nodes(&nodes).and(&["--ack", "queued"]).settings(&dir, QUICK).start().await;
    assert_eq!(proxy.change(nodes[0].addr(), r#"{"maintenance":true}"#).await, 202);
    assert_eq!(proxy.put("/k", "old").await.status, 202);
    let (folder, backup) = (server.folder().to_owned(), dir.join("backup"));
    server.process().sigstop();
    copy(&folder, &backup);
    server.process().sigcont();

    assert_eq!(proxy.change(nodes[0].addr(), r#"{"maintenance":false}"#).await, 202);
    assert_eq!(proxy.put("/k", "new").await.status, 202);
    let has = async |sequence: u64| {
        let read = ask("GET", "/k").header("Spawn-Min-Sequence", sequence).of(proxy.addr).await;
        (read.status == 200).then_some(())
    };
    eventually("the view to show both", SOON, async || has(2).await).await;
    server.process().kill9();
    copy(&backup, &folder);
    server.restart().await;

    eventually("a leader", SOON, async || {
        (proxy.change(nodes[0].addr(), r#"{"maintenance":false}"#).await == 202).then_some(())
    })
    .await;
    assert_eq!(proxy.put("/other", "v").await.status, 202);
    proxy.caught_up().await;
    assert_eq!(sequences(&nodes[0]), [1, 2, 3]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_proxy_that_was_cut_off_from_two_nodes_does_not_unseat_them() {
    let (server, nodes) = (Store::Redis.share().await, RecorderNode::start_many(3));
    let start = |url| flags(&server).nodes(&nodes).and(&["--check-sec", "1", "--check-url", url]).spawn();
    let (first, mut second) = (start("/from-here").await, start("/from-there").await);
    assert_eq!(first.put("/k", "v").await.status, 200);
    nodes[1..].iter().for_each(|node| node.rule(Rule::new(Act::Status(503)).path("/from-there")));
    let returns = || first.process.log().iter().filter(|line| line.contains("back in service")).count();
    eventually("the first report to be dealt with", SOON, async || (returns() == 2).then_some(())).await;
    tokio::time::sleep(Duration::from_secs(3)).await;

    nodes[1..].iter().for_each(RecorderNode::heal);
    second.process.logs("node is healthy").await;
    tokio::time::sleep(Duration::from_secs(3)).await;
    assert_eq!(returns(), 2);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_new_leader_does_not_wait_for_a_primary_that_its_proxy_knows_to_be_silent() {
    let (server, dir) = (Store::Redis.share().await, TempDir::new());
    let mut nodes = RecorderNode::start_many(3);
    let settings = "mode = 'primary'\nhealth-check.timeout = '5s'\nupdates.takeover = '60s'";
    let flags = flags(&server).nodes(&nodes).settings(&dir, settings);
    let mut first = flags.clone().spawn().await;
    let second = flags.start().await;
    assert_eq!(second.put("/k", "v").await.status, 200);
    second.caught_up().await;

    // Leader and primary fall silent together, and the follower finds that out while nobody takes its reports.
    let lease = HeldLease::of(&first, &server).await;
    first.process.kill9();
    nodes[0].pause();
    second.healthy(nodes[0].addr(), false).await;

    lease.end(&server).await;
    let began = Instant::now();
    assert_eq!(second.put("/k", "w").await.status, 200);
    assert!(began.elapsed() < Duration::from_secs(4), "it took {:?}, as long as a check", began.elapsed());
}
