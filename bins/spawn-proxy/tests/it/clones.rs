//! Cloning: filling a node with another node's data while clients keep reading and writing.

use std::net::SocketAddr;
use std::time::Duration;

use serde_json::Value;
use testkit::http::{Response, ask};
use testkit::recorder::{duplicates, inversions_per_path, missing};
use testkit::{Act, Load, RecorderNode, Rule, Store, eventually, seed};

use crate::harness::{Flags, Proxy, SOON};
use crate::shared_log::{Database, kill_and_end_lease};

fn path(node: SocketAddr) -> String {
    format!("/nodes/{}/{}", node.ip(), node.port())
}

async fn clone_from(proxy: &Proxy, from: &RecorderNode, to: &RecorderNode) -> Response {
    ask("POST", &format!("{}/clone?from={}", path(to.addr()), from.addr())).of(proxy.api).await
}

async fn done(proxy: &Proxy, to: &RecorderNode) -> Response {
    ask("POST", &format!("{}/clone/done", path(to.addr()))).of(proxy.api).await
}

async fn record(proxy: &Proxy, node: &RecorderNode) -> Value {
    proxy.results(&path(node.addr())).await.remove(0)
}

/// Waits for the clone to `to` to reach this state. Returns its sequence and message.
async fn state(proxy: &Proxy, to: &RecorderNode, expected: &str) -> (u64, String) {
    eventually(format!("the clone to be {expected}"), SOON, async || {
        let clone = &record(proxy, to).await["clone"];
        let text = |key: &str| clone[key].as_str().unwrap_or_default().to_owned();
        (text("state") == expected).then(|| (clone["sequence"].as_u64().unwrap_or_default(), text("message")))
    })
    .await
}

/// Waits until a node is active and its clone has ended. A clone command needs no `clone/done` call.
async fn is_filled(proxy: &Proxy, to: &RecorderNode) {
    eventually("the node to be active", SOON, async || {
        let record = record(proxy, to).await;
        (record["active"] == true && record.get("clone").is_none()).then_some(())
    })
    .await;
}

fn sequences(node: &RecorderNode) -> Vec<u64> {
    let taken = node.entries().into_iter().filter(|entry| entry.applied);
    let mut sequences: Vec<u64> = taken.filter_map(|entry| entry.sequence).collect();
    sequences.sort_unstable();
    // A write may be delivered again after a kill.
    sequences.dedup();
    sequences
}

/// Asserts that the copied writes plus those delivered to `new` equal each other node's writes.
fn assert_equal(copied: &[u64], new: &RecorderNode, others: &[&RecorderNode]) {
    let mut whole = copied.to_vec();
    whole.extend(sequences(new));
    for other in others {
        assert_eq!(whole, sequences(other), "{} and {}", new.name(), other.name());
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_new_node_is_filled_while_clients_write_and_read() {
    let (seed, nodes) = (seed(), RecorderNode::start_many(3));
    let [a, b, new] = &nodes[..] else { unreachable!() };
    let proxy = Flags::new().nodes([a, b]).and(&["--round-robin"]).spawn().await;
    let load =
        Load::to(proxy.addr, seed).writers(8).requests(u64::MAX).pause(Duration::from_millis(2)).start();
    eventually("some writes", SOON, async || (a.applied() > 200).then_some(())).await;
    let answer = clone_from(&proxy, b, new).await;
    assert_eq!(answer.status, 202, "{}", answer.text());
    let (last, _) = state(&proxy, new, "copying").await;
    let copied = sequences(b);
    assert_eq!(
        copied,
        (1..=last).collect::<Vec<_>>(),
        "seed {seed}: nothing is missing and nothing is beyond it"
    );
    let before = a.applied();
    eventually("the others to go on", SOON, async || (a.applied() > before + 200).then_some(())).await;
    assert_eq!(sequences(b), copied, "seed {seed}: its data stands still");
    assert_eq!(proxy.get("/kv/1").await.status, 200);
    assert!(new.entries().is_empty() && new.reads() == 0, "the new one gets nothing before it has the data");
    let states: Vec<Value> =
        proxy.results("/queues").await.iter().map(|queue| queue["state"].clone()).collect();
    assert_eq!(states, ["flowing", "cloning", "cloning"]);
    let (of_source, of_target) = (proxy.status_detail(b.addr()).await, proxy.status_detail(new.addr()).await);
    assert!(of_source.contains(&format!("source of the clone to {}", new.addr())), "{of_source}");
    assert!(
        of_target.contains(&format!("copied the data: POST {}/clone/done", path(new.addr()))),
        "{of_target}"
    );

    assert_eq!(done(&proxy, new).await.status, 202);
    let before = new.applied();
    eventually("the new one to get writes", SOON, async || (new.applied() > before + 200).then_some(()))
        .await;
    let report = load.stop().await;
    proxy.caught_up().await;
    assert_equal(&copied, new, &[a, b]);
    let records: Vec<_> = nodes.iter().map(RecorderNode::entries).collect();
    assert_eq!((inversions_per_path(&records), duplicates(&records)), (vec![], vec![]), "seed {seed}");
    assert_eq!(missing(report.accepted(), &records[1]), [] as [String; 0], "seed {seed}");
    assert!(report.sent.iter().all(|sent| sent.accepted()), "seed {seed}: no client was refused");
}

#[tokio::test]
async fn a_clone_goes_on_after_a_kill_in_each_of_its_phases() {
    let nodes = RecorderNode::start_many(3);
    let [a, b, new] = &nodes[..] else { unreachable!() };
    // If the refused write became a dead letter, the clone would stop waiting for it.
    let flags = ["--retry-max", "50ms", "--max-attempts", "1000000"];
    let mut proxy = Flags::new().nodes([a, b]).and(&flags).spawn().await;
    b.rule(Rule::new(Act::Status(503)).writes().path("/refused"));
    for target in ["/k", "/refused"] {
        assert_eq!(proxy.put(target, "v").await.status, 200);
    }
    assert_eq!(clone_from(&proxy, b, new).await.status, 202);
    assert_eq!(proxy.put("/k", "v").await.status, 200);
    // The delivery is recorded just after its answer. A kill in between would leave the only serving node in doubt.
    tokio::time::sleep(std::time::Duration::from_millis(500)).await;
    proxy.restart().await;
    assert_eq!(state(&proxy, new, "waiting").await.0, 2);
    let early = done(&proxy, new).await;
    assert_eq!(
        (early.status, early.text().contains("cannot be copied yet")),
        (409, true),
        "{}",
        early.text()
    );
    b.heal();
    state(&proxy, new, "copying").await;
    proxy.restart().await;
    assert_eq!(state(&proxy, new, "copying").await.0, 2);
    assert_eq!(proxy.put("/k", "v").await.status, 200);
    assert_eq!(sequences(b), [1, 2], "it is left alone");
    assert_eq!(done(&proxy, new).await.status, 202);
    proxy.restart().await;
    is_filled(&proxy, new).await;
    proxy.caught_up().await;
    assert_eq!((sequences(new), sequences(b)), (vec![3, 4], vec![1, 2, 3, 4]));
}

#[tokio::test]
async fn a_dead_letter_that_is_tried_again_does_not_hold_a_clone_up() {
    let nodes = RecorderNode::start_many(3);
    let [a, b, new] = &nodes[..] else { unreachable!() };
    let proxy = Flags::new().nodes([a, b]).and(&["--max-attempts", "1"]).spawn().await;
    // The `Retry-After` makes the clone start between two attempts.
    b.rule(Rule::new(Act::RetryAfter(503, 1)).writes());
    assert_eq!(proxy.put("/refused", "v").await.status, 200);
    eventually("a dead letter", SOON, async || {
        (proxy.results("/dead-letters").await.len() == 1).then_some(())
    })
    .await;
    let (before, retry) = (b.count(), format!("/dead-letters/{}/1/retry", b.addr()));
    assert_eq!(ask("POST", &retry).of(proxy.api).await.status, 202);
    eventually("another attempt", SOON, async || (b.count() > before).then_some(())).await;
    assert_eq!(clone_from(&proxy, b, new).await.status, 202);
    assert_eq!(state(&proxy, new, "copying").await.0, 1);
}

#[tokio::test]
async fn invalid_clone_requests_are_refused_and_change_nothing() {
    let nodes = RecorderNode::start_many(3);
    let [a, b, new] = &nodes[..] else { unreachable!() };
    let proxy = Flags::new().nodes([a, b]).spawn().await;
    let post = async |target: String| ask("POST", &target).of(proxy.api).await.status;
    assert_eq!(post(format!("{}/clone", path(new.addr()))).await, 400, "from nowhere");
    assert_eq!(post(format!("{}/clone?from=nowhere", path(new.addr()))).await, 400);
    assert_eq!(post(format!("{}/clone?from=h:1", path(new.addr()))).await, 404);
    assert_eq!(clone_from(&proxy, a, b).await.status, 409, "it has data");
    assert_eq!(done(&proxy, new).await.status, 404);
    assert_eq!(done(&proxy, b).await.status, 409, "there is no clone");
    assert_eq!(proxy.results("/nodes").await.len(), 2);

    assert_eq!(clone_from(&proxy, b, new).await.status, 202);
    assert_eq!(clone_from(&proxy, a, new).await.status, 409, "it is being filled");
    for from in [b, new] {
        let status = post(format!("/nodes/h/1/clone?from={}", from.addr())).await;
        assert_eq!((status, proxy.results("/nodes").await.len()), (409, 3), "{}", from.name());
    }
    assert_eq!(proxy.change(new.addr(), r#"{"active":true}"#).await, 409);
    assert_eq!(post(format!("{}/sync?from=start", path(b.addr()))).await, 409, "its data is being copied");
    let given_up = ask("DELETE", &format!("{}/clone", path(new.addr()))).of(proxy.api).await;
    assert_eq!((given_up.status, given_up.json()["data"]["discarded"].as_u64()), (200, Some(0)));
    assert_eq!(ask("DELETE", &format!("{}/clone", path(new.addr()))).of(proxy.api).await.status, 409);
    assert_eq!(proxy.put("/k", "v").await.status, 200);
    eventually("the copied node to go on", SOON, async || (sequences(b) == [1]).then_some(())).await;
    let late = done(&proxy, new).await;
    assert_eq!((late.status, new.applied()), (409, 0), "{}", late.text());
    assert_eq!(record(&proxy, new).await["clone"]["state"], "failed");
    // Activated despite the failed clone, it is treated like any other new node.
    assert_eq!(proxy.change(new.addr(), r#"{"active":true}"#).await, 202);
    is_filled(&proxy, new).await;
}

#[tokio::test]
async fn a_clone_that_takes_too_long_or_whose_nodes_go_leaves_the_copied_one_as_it_was() {
    let nodes = RecorderNode::start_many(3);
    let [a, b, new] = &nodes[..] else { unreachable!() };
    let proxy = Flags::new().nodes([a, b]).and(&["--clone-timeout", "1s"]).spawn().await;
    assert_eq!(clone_from(&proxy, b, new).await.status, 202);
    assert_eq!(proxy.put("/k", "v").await.status, 200);
    let (_, why) = state(&proxy, new, "failed").await;
    assert!(why.contains("clone-timeout"), "{why}");
    proxy.caught_up().await;
    assert_eq!((sequences(b), new.applied()), (vec![1], 0));
    assert_eq!(clone_from(&proxy, b, new).await.status, 202, "once more");
    assert_eq!(proxy.put("/k", "v").await.status, 200);
    assert_eq!(ask("DELETE", &path(new.addr())).of(proxy.api).await.status, 200);
    eventually("the copied node to go on", SOON, async || (sequences(b) == [1, 2]).then_some(())).await;
    proxy.caught_up().await;
}

#[tokio::test]
async fn the_command_copies_is_begun_anew_after_a_kill_and_its_failure_is_reported() {
    let nodes = RecorderNode::start_many(3);
    let [a, b, new] = &nodes[..] else { unreachable!() };
    let dir = testkit::TempDir::new();
    let (begun, go) = (dir.join("begun"), dir.join("go"));
    let command = format!(
        "echo $$ $SPAWN_CLONE_FROM $SPAWN_CLONE_TO $SPAWN_CLONE_SEQUENCE >>{begun}; printf '40%%\\r'; \
         while [ ! -s {go} ]; do sleep 0.05; done; read code <{go}; echo the disk is full >&2; exit $code",
        begun = begun.display(),
        go = go.display()
    );
    let mut proxy = Flags::new().nodes([a, b]).and(&["--clone-command", &command]).spawn_in(dir).await;
    assert_eq!(proxy.put("/k", "v").await.status, 200);
    let runs =
        || std::fs::read_to_string(&begun).unwrap_or_default().lines().map(str::to_owned).collect::<Vec<_>>();
    let alive = |line: &str| std::fs::exists(format!("/proc/{}", line.split(' ').next().unwrap())).unwrap();

    assert_eq!(clone_from(&proxy, b, new).await.status, 202);
    eventually("its progress", SOON, async || (state(&proxy, new, "copying").await.1 == "40%").then_some(()))
        .await;
    assert!(runs()[0].ends_with(&format!("{} {} 1", b.addr(), new.addr())), "{:?}", runs());
    proxy.restart().await;
    eventually("the command to run again, alone", SOON, async || {
        let runs = runs();
        (runs.len() == 2 && !alive(&runs[0]) && alive(&runs[1])).then_some(())
    })
    .await;
    let early = done(&proxy, new).await;
    assert_eq!(early.status, 409, "the data is not there: {}", early.text());
    std::fs::write(&go, "3\n").unwrap();
    // The message briefly shows the command's last output first.
    let why = "the clone-command exited with code 3: the disk is full";
    eventually("why it failed", SOON, async || (state(&proxy, new, "failed").await.1 == why).then_some(()))
        .await;
    assert_eq!(proxy.put("/k", "v").await.status, 200);
    eventually("the copied node to go on", SOON, async || (sequences(b) == [1, 2]).then_some(())).await;

    std::fs::write(&go, "0\n").unwrap();
    assert_eq!(clone_from(&proxy, b, new).await.status, 202);
    is_filled(&proxy, new).await;
    assert_eq!(proxy.put("/k", "v").await.status, 200);
    proxy.caught_up().await;
    assert_eq!((runs().len(), sequences(new), sequences(b)), (3, vec![3], vec![1, 2, 3]));
}

#[tokio::test]
async fn full_log_ends_the_clone_and_parks_no_node() {
    for when_full in ["park", "refuse"] {
        let nodes = RecorderNode::start_many(3);
        let [a, b, new] = &nodes[..] else { unreachable!() };
        let flags = ["--max-pending-bytes", "100KiB", "--when-full", when_full];
        let proxy = Flags::new().nodes([a, b]).and(&flags).spawn().await;
        assert_eq!(clone_from(&proxy, b, new).await.status, 202);
        for number in 0..60 {
            let put = async || proxy.put(&format!("/k/{number}"), &"x".repeat(4000)).await.status;
            let ended = record(&proxy, new).await["clone"]["state"] == "failed";
            let mut status = put().await;
            // After the clone has failed, the log fills up again if the client outpaces the node.
            if ended && status == 503 {
                proxy.caught_up().await;
                status = put().await;
            }
            assert_eq!(status, 200, "{when_full}");
            if number == 0 {
                // Long enough for the source to count as lagging. The clone must be blamed, not the node.
                tokio::time::sleep(Duration::from_millis(1100)).await;
            }
        }
        let (_, why) = state(&proxy, new, "failed").await;
        assert!(why.contains("full"), "{why}");
        proxy.caught_up().await;
        assert_eq!((sequences(b).len(), new.applied()), (60, 0));
        let queues = proxy.results("/queues").await;
        assert!(queues.len() == 2 && queues.iter().all(|queue| queue["state"] == "flowing"), "{queues:?}");
    }
}

#[tokio::test]
async fn a_log_that_fills_up_ends_the_clone_of_the_only_node() {
    let nodes = RecorderNode::start_many(2);
    let [only, new] = &nodes[..] else { unreachable!() };
    let flags = ["--max-pending-bytes", "100KiB", "--ack", "queued"];
    let proxy = Flags::new().node(only.addr()).and(&flags).spawn().await;
    assert_eq!(clone_from(&proxy, only, new).await.status, 202);
    // One more than the log has space for.
    for number in 0..13 {
        assert_eq!(proxy.put(&format!("/k/{number}"), &"x".repeat(8000)).await.status, 202, "{number}");
    }
    let (_, why) = state(&proxy, new, "failed").await;
    assert!(why.contains("full"), "{why}");
    proxy.caught_up().await;
    assert_eq!((sequences(only).len(), new.applied()), (13, 0));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn any_of_the_proxies_can_fill_a_node_whichever_is_killed() {
    let (seed, server, nodes) = (seed(), Store::Redis.share().await, RecorderNode::start_many(3));
    let [a, b, new] = &nodes[..] else { unreachable!() };
    let dir = testkit::TempDir::new();
    let (begun, go) = (dir.join("begun"), dir.join("go"));
    let command =
        format!("echo begun >>{}; while [ ! -e {} ]; do sleep 0.05; done", begun.display(), go.display());
    let log = server.log_url();
    let start = || Flags::new().nodes([a, b]).and(&["--log", &log, "--clone-command", &command]).spawn();
    let mut proxies = [start().await, start().await];
    let load =
        Load::to(proxies[0].addr, seed).writers(4).requests(u64::MAX).pause(Duration::from_millis(3)).start();
    eventually("some writes", SOON, async || (a.applied() > 100).then_some(())).await;
    // Ask the second proxy, which does not deliver to any node yet.
    let answer = clone_from(&proxies[1], b, new).await;
    assert_eq!(answer.status, 202, "{}", answer.text());
    let runs = || std::fs::read_to_string(&begun).unwrap_or_default().lines().count();
    eventually("the command to run", SOON, async || (runs() == 1).then_some(())).await;
    let copied = sequences(b);
    load.stop().await;
    kill_and_end_lease(&mut proxies[0], &server).await;
    eventually("the other one to run it", SOON, async || (runs() == 2).then_some(())).await;
    assert_eq!(proxies[1].put("/k", "v").await.status, 200);
    let (last, _) = state(&proxies[1], new, "copying").await;
    assert_eq!((sequences(b), copied.last()), (copied.clone(), Some(&last)), "seed {seed}");
    std::fs::write(&go, "").unwrap();
    is_filled(&proxies[1], new).await;
    proxies[0].restart().await;
    for proxy in &proxies {
        assert_eq!(proxy.put("/k", "v").await.status, 200);
        is_filled(proxy, new).await;
        proxy.caught_up().await;
    }
    assert_equal(&copied, new, &[b]);
}
