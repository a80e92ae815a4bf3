//! Write ordering: no write overtakes a conflicting one on any node.

use std::time::Duration;

use testkit::recorder::{duplicates, inversions_per_path, missing};
use testkit::{Act, Load, RecorderNode, Rule, seed};

use crate::harness::Flags;

/// Writes per load test. Long runs use 100,000.
fn writes() -> u64 {
    std::env::var("MUSTER_UPDATES").map_or(2_000, |text| text.parse().unwrap())
}

async fn sixteen_writers(paths: Vec<String>, flags: &[&str]) {
    let seed = seed();
    let nodes = RecorderNode::start_many(3);
    let proxy = Flags::new().nodes(&nodes).and(flags).start().await;
    let load = Load::to(proxy.addr, seed)
        .writers(16)
        .requests(writes())
        .paths(paths)
        .methods(&["PUT", "POST", "DELETE"]);
    let report = load.run().await;
    assert_eq!(report.answered(200) as u64, writes(), "seed {seed}");
    proxy.caught_up().await;
    let records: Vec<_> = nodes.iter().map(RecorderNode::entries).collect();
    assert_eq!(inversions_per_path(&records), [], "seed {seed}");
    assert_eq!(duplicates(&records), [], "seed {seed}");
    for record in &records {
        assert_eq!(missing(report.accepted(), record), [] as [String; 0], "seed {seed}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn sixteen_writers_on_one_path() {
    sixteen_writers(vec!["/kv/a".into()], &["--ordering", "path"]).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn sixteen_writers_on_many_paths_that_contain_each_other() {
    let mut paths: Vec<String> = (0..200).map(|n| format!("/kv/{}/{}", n % 20, n)).collect();
    paths.extend((0..20).map(|n| format!("/kv/{n}")));
    paths.push("/kv".into());
    sixteen_writers(paths, &["--ordering", "path"]).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn sixteen_writers_are_in_one_order_by_default() {
    let nodes = RecorderNode::start_many(3);
    let proxy = Flags::new().nodes(&nodes).start().await;
    let paths = (0..50).map(|n| format!("/kv/{n}"));
    let report = Load::to(proxy.addr, seed()).writers(16).requests(writes() / 4).paths(paths).run().await;
    assert_eq!(report.answered(200) as u64, writes() / 4);
    proxy.caught_up().await;
    for node in &nodes {
        let sequences: Vec<_> = node.entries().iter().map(|entry| entry.sequence.unwrap()).collect();
        assert!(sequences.is_sorted(), "{} got writes in another order than the log's", node.name());
    }
}

/// The paths that a node received, in order.
fn paths(node: &RecorderNode) -> Vec<String> {
    node.entries().iter().map(|entry| entry.path().to_owned()).collect()
}

/// A write sent after a response follows that write, even in catch-up. Concurrent writes stay concurrent.
#[tokio::test]
async fn causal_order_keeps_what_clients_build_on_answers() {
    let mut nodes = RecorderNode::start_many(2);
    let proxy = Flags::new().nodes(&nodes).and(&["--ordering", "causal"]).start().await;
    nodes[1].stop();
    proxy.healthy(nodes[1].addr(), false).await;
    nodes[0].rule(Rule::new(Act::Delay(Duration::from_millis(300))).writes().path("/together"));
    for round in 0..5 {
        assert_eq!(proxy.put(&format!("/customers/{round}"), "x").await.status, 200);
        assert_eq!(proxy.put(&format!("/orders/{round}"), "x").await.status, 200);
        let puts = (0..8).map(|n| async move { format!("/together/{round}/{n}") });
        let puts = puts.map(|target| async { proxy.put(&target.await, "x").await.status });
        assert!(futures_util::future::join_all(puts).await.iter().all(|status| *status == 200));
    }
    // Slow enough to show which writes are delivered in parallel.
    nodes[1].rule(Rule::new(Act::Delay(Duration::from_millis(100))).writes());
    nodes[1].restart();
    // Delivery begins with the next health check.
    proxy.healthy(nodes[1].addr(), true).await;
    let begun = std::time::Instant::now();
    proxy.caught_up().await;
    let took = begun.elapsed();
    let got = paths(&nodes[1]);
    assert_eq!(got.len(), 50);
    for round in 0..5 {
        let place = |path: String| got.iter().position(|got| *got == path).unwrap();
        let (customer, order) = (place(format!("/customers/{round}")), place(format!("/orders/{round}")));
        let together: Vec<_> = (0..8).map(|n| place(format!("/together/{round}/{n}"))).collect();
        assert!(customer < order && together.iter().all(|one| order < *one), "round {round}: {got:?}");
    }
    // Serial delivery would take five seconds.
    assert!(took < Duration::from_secs(4), "{took:?}");
}

#[tokio::test]
async fn a_path_with_an_order_of_its_own_holds_nothing_up() {
    let nodes = RecorderNode::start_many(1);
    let dir = testkit::TempDir::new();
    let file = dir.write("spawn.toml", "[[updates.order]]\npath = \"/logs\"\nordering = \"path\"\n");
    let proxy = Flags::new()
        .nodes(&nodes)
        .and(&["--config", file.to_str().unwrap(), "--timeout", "30s"])
        .start()
        .await;
    nodes[0].rule(Rule::new(Act::Delay(Duration::from_secs(6))).writes().path("/logs"));
    let slow = proxy.put("/logs/1", "x");
    let quick = async {
        testkit::eventually("the slow one to be sent", crate::harness::SOON, async || {
            (!proxy.results("/updates").await.is_empty()).then_some(())
        })
        .await;
        let begun = std::time::Instant::now();
        assert_eq!(proxy.put("/users/1", "x").await.status, 200);
        begun.elapsed()
    };
    let (slow, took) = tokio::join!(slow, quick);
    assert_eq!(slow.status, 200);
    assert!(took < Duration::from_millis(4500), "{took:?}");
}
