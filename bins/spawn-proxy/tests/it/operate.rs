//! Nodes that are synced, parked and drained, with kills of the proxy in between.

use std::collections::BTreeSet;
use std::time::Duration;

use futures_util::future::join_all;
use serde_json::Value;
use testkit::http::{Response, ask, get};
use testkit::recorder::inversions_per_path;
use testkit::{Act, Entry, RecorderNode, Rng, Rule, Store, eventually};

use crate::harness::{Flags, Proxy, ProxyProcess, SOON};
use crate::shared_log::Database;

async fn post(proxy: &Proxy, node: &RecorderNode, what: &str) -> Response {
    let target = format!("/nodes/{}/{}/{what}", node.addr().ip(), node.addr().port());
    ask("POST", &target).of(proxy.api).await
}

async fn queue(proxy: &Proxy, node: &RecorderNode) -> Value {
    let name = node.addr().to_string();
    let queues = proxy.results("/queues").await;
    queues.into_iter().find(|queue| queue["node"] == name.as_str()).unwrap_or_default()
}

fn sequences(node: &RecorderNode) -> BTreeSet<u64> {
    node.entries().iter().filter(|entry| entry.applied).filter_map(|entry| entry.sequence).collect()
}

/// The last arrival of each write, in order.
fn last_of_each(node: &RecorderNode) -> Vec<Entry> {
    let mut known = BTreeSet::new();
    let entries = node.entries();
    let mut last: Vec<_> =
        entries.into_iter().rev().filter(|entry| entry.applied && known.insert(entry.sequence)).collect();
    last.reverse();
    last
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_added_later_catches_up_through_kills_while_writes_go_on() {
    let mut rng = Rng::from_env();
    let nodes = RecorderNode::start_many(3);
    let ports = [testkit::free_port().to_string(), testkit::free_port().to_string()];
    let flags = Flags::new().nodes(&nodes[..2]).and(&["--port", &ports[0], "--api-port", &ports[1]]);
    let mut proxy = flags.spawn().await;
    for number in 0..150 {
        assert_eq!(proxy.put(&format!("/k/{}", number % 7), &number.to_string()).await.status, 200);
    }
    let new = &nodes[2];
    new.rule(Rule::new(Act::Delay(Duration::from_millis(15))).writes());
    assert_eq!(post(&proxy, new, "sync?from=start").await.status, 404);
    assert_eq!(proxy.change(new.addr(), "{}").await, 201);
    assert_eq!(post(&proxy, new, "sync?from=start").await.status, 409);
    assert_eq!(proxy.change(new.addr(), r#"{"active":true}"#).await, 202);
    for bad in ["sync", "sync?from=x", "sync?from=0", "sync?from=1000"] {
        assert_eq!(post(&proxy, new, bad).await.status, 400, "{bad}");
    }
    let load =
        testkit::Load::to(proxy.addr, rng.number()).writers(4).paths((0..7).map(|n| format!("/k/{n}")));
    let load = load.retry().start();
    let synced = post(&proxy, new, "sync?from=1").await;
    assert_eq!(synced.status, 202, "{}", synced.text());
    assert_eq!(synced.json()["data"]["results"][0]["node"], new.addr().to_string());
    for _ in 0..3 {
        tokio::time::sleep(Duration::from_millis(rng.within(30..250))).await;
        proxy.restart().await;
    }
    eventually("writes to go on", SOON, async || (sequences(&nodes[0]).len() > 170).then_some(())).await;
    load.stop().await;
    proxy.caught_up().await;
    let all = sequences(&nodes[0]);
    assert_eq!(sequences(new), all);
    assert_eq!(
        inversions_per_path(&[last_of_each(&nodes[0]), last_of_each(new)]),
        [],
        "seed {}",
        rng.number()
    );
    // A repaired node can be synced again from the middle of the log.
    new.forget();
    assert_eq!(post(&proxy, new, "sync?from=100").await.status, 202);
    proxy.caught_up().await;
    assert_eq!(sequences(new), all.range(100..).copied().collect());
}

/// A node's queue is not read during maintenance, but it may get reads as soon as maintenance ends.
#[tokio::test]
async fn a_synced_node_is_behind_before_its_queue_is_read() {
    let nodes = RecorderNode::start_many(2);
    let proxy = Flags::new().nodes(&nodes).start().await;
    assert_eq!(proxy.put("/k", "x").await.status, 200);
    proxy.caught_up().await;
    assert_eq!(proxy.change(nodes[1].addr(), r#"{"maintenance":true}"#).await, 202);
    assert_eq!(post(&proxy, &nodes[1], "sync?from=1").await.status, 202);
    let lag = format!("spawn_proxy_node_lag_seconds{{node=\"{}\"}} ", nodes[1].addr());
    eventually("the node to be behind", SOON, async || {
        let text = get(proxy.api, "/metrics").await.text();
        let seconds: f64 = text.lines().find_map(|line| line.strip_prefix(&lag))?.parse().ok()?;
        (seconds > 1.0).then_some(())
    })
    .await;
}

#[tokio::test]
async fn sync_from_a_trimmed_sequence_is_refused() {
    let nodes = RecorderNode::start_many(2);
    let dir = testkit::TempDir::new();
    let file = dir.join("spawn.toml");
    std::fs::write(&file, "[updates]\nretain = \"0s\"\nretain-bytes = \"0B\"\n").unwrap();
    let file = file.to_str().unwrap().to_owned();
    let mut proxy = Flags::new().nodes(&nodes).and(&["--config", &file]).spawn_in(dir).await;
    // Once it holds writes, it may go at any time.
    let old = proxy.dir.join("data/log/log/0000000000000001.log");
    assert!(old.exists());
    for _ in 0..5 {
        assert_eq!(proxy.put("/k", "x").await.status, 200);
    }
    proxy.caught_up().await;
    // A restart begins a new segment, so the old one can be deleted.
    assert!(proxy.process.stop().await.success());
    proxy.restart().await;
    assert_eq!(proxy.put("/k", "x").await.status, 200);
    // A sync requested before then would keep the segment and resend all of it.
    eventually("the old file to go", SOON, async || (!old.exists()).then_some(())).await;
    let gone = post(&proxy, &nodes[1], "sync?from=1").await;
    assert_eq!(gone.status, 410);
    assert_eq!(gone.json()["data"]["first"], 6, "{}", gone.text());
    assert_eq!(post(&proxy, &nodes[1], "sync?from=6").await.status, 202);
    proxy.caught_up().await;
}

/// Writes more than twice the log's capacity. Returns the number of accepted writes.
async fn fill(proxy: &Proxy) -> usize {
    let mut taken = 0;
    for number in 0..60 {
        taken += usize::from(proxy.put(&format!("/k/{number}"), &"x".repeat(4000)).await.status == 200);
    }
    taken
}

#[tokio::test]
async fn a_node_that_blocks_a_full_log_is_parked_until_a_sync() {
    let mut nodes = RecorderNode::start_many(3);
    let flags = ["--max-pending-bytes", "100KiB", "--round-robin"];
    let mut proxy = Flags::new().nodes(&nodes).and(&flags).spawn().await;
    nodes[2].stop();
    proxy.healthy(nodes[2].addr(), false).await;
    assert_eq!(fill(&proxy).await, 60);
    // There is also space for a body that is spooled to disk.
    assert_eq!(proxy.put("/large", &"x".repeat(80_000)).await.status, 200);
    for restart in [false, true] {
        if restart {
            proxy.restart().await;
        }
        let blocking = queue(&proxy, &nodes[2]).await;
        assert_eq!(
            (blocking["state"].as_str(), blocking["pending"].as_u64()),
            (Some("parked"), Some(0)),
            "{blocking}"
        );
        assert_eq!(queue(&proxy, &nodes[1]).await["state"], "flowing");
        let metric = format!("spawn_proxy_queue_parked{{node=\"{}\"}} 1", nodes[2].addr());
        assert!(get(proxy.api, "/metrics").await.text().contains(&metric));
        eventually("the readiness to tell", SOON, async || {
            get(proxy.api, "/readyz").await.text().contains("parked").then_some(())
        })
        .await;
    }
    nodes[2].restart();
    proxy.healthy(nodes[2].addr(), true).await;
    let reads = nodes[2].reads();
    nodes[2].keep_headers();
    for _ in 0..6 {
        assert_eq!(proxy.get("/x").await.status, 200);
    }
    assert!(nodes[2].read_entries().iter().all(|entry| entry.target == "/"), "only checks: {reads}");
    assert_eq!(post(&proxy, &nodes[2], "sync?from=start").await.status, 202);
    proxy.caught_up().await;
    assert_eq!(sequences(&nodes[2]), sequences(&nodes[0]));
    assert_eq!(queue(&proxy, &nodes[2]).await["state"], "flowing");
}

/// Several clients find the log full at once.
#[tokio::test]
async fn no_more_nodes_are_parked_than_the_log_needs() {
    let server = Store::Redis.share().await;
    let redis = server.log_url();
    for log in [None, Some(&*redis)] {
        let mut nodes = RecorderNode::start_many(3);
        let log: Vec<&str> = log.into_iter().flat_map(|log| ["--log", log]).collect();
        let flags = Flags::new().nodes(&nodes).and(&["--max-pending-bytes", "100KiB"]).and(&log);
        let proxy = flags.start().await;
        for (stopped, writes) in [(2, 18), (1, 12)] {
            // Earlier writes would count as its backlog.
            eventually("the node to have all writes", SOON, async || {
                (queue(&proxy, &nodes[stopped]).await["pending"] == 0).then_some(())
            })
            .await;
            nodes[stopped].stop();
            proxy.healthy(nodes[stopped].addr(), false).await;
            let (proxy, body) = (&proxy, &"x".repeat(4000));
            let write = async |number: usize| proxy.put(&format!("/k/{number}"), body).await.status;
            let answers = join_all((0..writes).map(write)).await;
            assert_eq!(answers, vec![200; writes], "{log:?}");
        }
        assert_eq!(queue(&proxy, &nodes[2]).await["state"], "parked", "{log:?}");
        assert_eq!(queue(&proxy, &nodes[1]).await["state"], "waiting", "{log:?}");
    }
}

#[tokio::test]
async fn write_larger_than_the_log_is_413_and_parks_no_node() {
    let mut nodes = RecorderNode::start_many(2);
    let proxy = Flags::new().nodes(&nodes).and(&["--max-pending-bytes", "100KiB"]).start().await;
    nodes[1].stop();
    proxy.healthy(nodes[1].addr(), false).await;
    for size in [102_400, 200_000] {
        let refused = proxy.put("/large", &"x".repeat(size)).await;
        assert_eq!((refused.status, refused.header("retry-after")), (413, None), "{}", refused.text());
        assert!(refused.text().contains("max-pending-bytes"), "{}", refused.text());
    }
    assert_eq!(queue(&proxy, &nodes[1]).await["state"], "waiting");
}

#[tokio::test]
async fn a_full_log_refuses_with_when_full_refuse_or_when_no_node_keeps_up() {
    let mut nodes = RecorderNode::start_many(2);
    let flags = ["--max-pending-bytes", "100KiB", "--when-full", "refuse"];
    let proxy = Flags::new().nodes(&nodes).and(&flags).start().await;
    nodes[1].stop();
    proxy.healthy(nodes[1].addr(), false).await;
    let taken = fill(&proxy).await;
    assert!(taken < 30, "{taken}");
    assert_eq!(queue(&proxy, &nodes[1]).await["state"], "waiting");
    drop(proxy);
    let parking = ["--max-pending-bytes", "100KiB", "--ack", "queued"];
    nodes[0].stop();
    let proxy = Flags::new().nodes(&nodes).and(&parking).start().await;
    proxy.healthy(nodes[0].addr(), false).await;
    proxy.healthy(nodes[1].addr(), false).await;
    let mut last = 202;
    for number in 0..60 {
        last = proxy.put(&format!("/k/{number}"), &"x".repeat(4000)).await.status;
    }
    assert_eq!(last, 503);
    assert!(
        queue(&proxy, &nodes[0]).await["state"] == "waiting"
            && queue(&proxy, &nodes[1]).await["state"] == "waiting"
    );
}

#[tokio::test]
async fn a_parked_node_goes_on_with_what_comes_after_a_discard() {
    let mut nodes = RecorderNode::start_many(2);
    let proxy = Flags::new().nodes(&nodes).and(&["--max-pending-bytes", "100KiB"]).start().await;
    nodes[1].stop();
    proxy.healthy(nodes[1].addr(), false).await;
    assert_eq!(fill(&proxy).await, 60);
    let target = format!("/queues/{}", nodes[1].addr());
    assert_eq!(ask("DELETE", &target).of(proxy.api).await.status, 200);
    nodes[1].restart();
    let answer = proxy.put("/k/1", "new").await;
    proxy.caught_up().await;
    let new: u64 = answer.header("spawn-sequence").unwrap().parse().unwrap();
    assert_eq!(sequences(&nodes[1]), BTreeSet::from([new]));
}

#[tokio::test]
async fn drained_node_gets_its_queue_then_maintenance() {
    let nodes = RecorderNode::start_many(2);
    // No write is dead-lettered, however long this takes.
    let flags = ["--round-robin", "--retry-max", "50ms", "--max-attempts", "10000"];
    let mut proxy = Flags::new().nodes(&nodes).and(&flags).spawn().await;
    nodes[1].fail_with(503);
    for number in 0..5 {
        assert_eq!(proxy.put(&format!("/k/{number}"), "x").await.status, 200);
    }
    let record = async |proxy: &ProxyProcess| {
        let target = format!("/nodes/{}/{}", nodes[1].addr().ip(), nodes[1].addr().port());
        proxy.results(&target).await.remove(0)
    };
    assert!(record(&proxy).await.get("draining").is_none());
    assert_eq!(post(&proxy, &nodes[1], "drain").await.status, 202);
    assert_eq!(ask("POST", "/nodes/h/1/drain").of(proxy.api).await.status, 404);
    nodes[1].keep_headers();
    for restart in [false, true] {
        if restart {
            proxy.restart().await;
        }
        let now = record(&proxy).await;
        assert_eq!((&now["draining"], &now["maintenance"]), (&true.into(), &false.into()), "{now}");
        for _ in 0..4 {
            assert_eq!(proxy.get("/x").await.status, 200);
        }
    }
    assert!(nodes[1].read_entries().iter().all(|entry| entry.target != "/x"), "a client's read came");
    // Changing the priority keeps the drain; setting `maintenance` to false cancels it.
    assert_eq!(proxy.change(nodes[1].addr(), r#"{"priority":3}"#).await, 202);
    assert_eq!(record(&proxy).await["draining"], true);
    assert_eq!(proxy.change(nodes[1].addr(), r#"{"maintenance":false}"#).await, 202);
    assert!(record(&proxy).await.get("draining").is_none());
    assert_eq!(post(&proxy, &nodes[1], "drain").await.status, 202);
    nodes[1].heal();
    let rested = eventually("maintenance", SOON, async || {
        Some(record(&proxy).await).filter(|now| now["maintenance"] == true)
    })
    .await;
    assert!(rested.get("draining").is_none(), "{rested}");
    assert_eq!(sequences(&nodes[1]), (1..=5).collect());
    assert_eq!(proxy.put("/k/9", "x").await.status, 200);
    assert_eq!(queue(&proxy, &nodes[1]).await["pending"], 1);
}

#[tokio::test]
async fn a_drain_ends_although_the_log_was_begun_anew() {
    let nodes = RecorderNode::start_many(2);
    let mut proxy = Flags::new().nodes(&nodes).and(&["--max-attempts", "10000"]).spawn().await;
    nodes[1].fail_with(503);
    assert_eq!(proxy.put("/k", "x").await.status, 200);
    assert_eq!(post(&proxy, &nodes[1], "drain").await.status, 202);
    proxy.process.kill9();
    std::fs::remove_dir_all(proxy.dir.join("data/log")).unwrap();
    proxy.restart().await;
    let target = format!("/nodes/{}/{}", nodes[1].addr().ip(), nodes[1].addr().port());
    eventually("maintenance", SOON, async || {
        (proxy.results(&target).await[0]["maintenance"] == true).then_some(())
    })
    .await;
}
