//! Proxy crashes and Redis outages.
//!
//! `MUSTER_KILLS` sets the number of kills; `SEED` replays a run.

use std::collections::HashSet;
use std::time::{Duration, Instant};

use testkit::http::{ask, get};
use testkit::{Load, RecorderNode, RecorderProcess, RedisServer, Rng, Store, TempDir, eventually, free_port};

use super::{flags, leader, two};
use crate::faults::{check_records, first_of_each};
use crate::harness::{EVENTUAL, ProxyProcess, SOON};

fn kills() -> u64 {
    std::env::var("MUSTER_KILLS").map_or(5, |text| text.parse().unwrap())
}

/// `Some` once the node has applied this write. After a proxy dies, it may arrive more than once.
fn has(node: &RecorderNode, sequence: u64) -> Option<()> {
    node.entries().iter().any(|entry| entry.applied && entry.sequence == Some(sequence)).then_some(())
}

/// The takeover limit on an idle machine. The tests allow ten times as much for a busy one.
const TAKEOVER: Duration = Duration::from_secs(5);

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_deliveries_of_a_dead_proxy_move_within_the_takeover_and_of_one_that_ends_at_once() {
    let (server, nodes) = (Store::Redis.share().await, RecorderNode::start_many(2));
    let mut first = flags(&server).nodes(&nodes).spawn().await;
    // Start the second proxy only after the first leads.
    leader(std::slice::from_ref(&first)).await;
    let second = flags(&server).nodes(&nodes).spawn().await;
    assert_eq!(first.put("/k", "v").await.status, 200);
    first.process.kill9();
    let begun = Instant::now();
    let written = ask("PUT", "/k").body("v").of(second.addr).await;
    assert!(matches!(written.status, 200 | 202), "{}", written.text());
    for node in &nodes {
        eventually("the second proxy to deliver", TAKEOVER * 10, async || has(node, 2)).await;
    }
    println!("taken over after {:?}", begun.elapsed());
    first.restart().await;
    let mut second = second;
    let begun = Instant::now();
    assert!(second.process.stop().await.success());
    assert_eq!(first.put("/k", "v").await.status, 200);
    for node in &nodes {
        eventually("the first proxy to deliver", SOON, async || has(node, 3)).await;
    }
    println!("handed over after {:?}", begun.elapsed());
    for node in &nodes {
        let entries = node.entries();
        let last = entries.last().unwrap();
        assert_eq!((last.sequence, last.attempt), (Some(3), Some(1)), "an orderly end repeats nothing");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn without_redis_eventual_reads_go_on_and_writes_are_refused_until_it_is_back() {
    let (mut server, nodes) = (RedisServer::start().await, RecorderNode::start_many(2));
    let dir = TempDir::new();
    let settings = dir.write("spawn.toml", format!("timeout = '2s'\nupdates.takeover = '3s'\n{EVENTUAL}"));
    let proxies = two(&server, &nodes, &["--config", settings.to_str().unwrap()]).await;
    assert_eq!(proxies[0].put("/k", "v").await.status, 200);
    proxies[1].caught_up().await;
    server.process().kill9();
    let in_doubt = std::cell::Cell::new(0);
    for proxy in &proxies {
        let refused = eventually("a refusal", SOON, async || {
            let answer = proxy.put("/k", "lost").await;
            // A write sent before the outage was detected is in doubt: it is applied once or never.
            in_doubt.set(in_doubt.get() + usize::from(answer.status == 504));
            Some(answer).filter(|answer| answer.status == 503)
        })
        .await;
        assert!(refused.header("retry-after").is_some(), "{}", refused.text());
        let read = proxy.get("/k").await;
        assert_eq!((read.status, read.header("spawn-stale")), (200, Some("true")));
        assert_eq!(proxy.results("/nodes").await.len(), 2, "the last known list");
        eventually("the condition", SOON, async || {
            let ready = get(proxy.api, "/readyz").await;
            (ready.status == 503 && ready.text().contains("writes cannot be stored")).then_some(())
        })
        .await;
        let refused = proxy.change(nodes[0].addr(), r#"{"priority":1}"#).await;
        assert_eq!(refused, 503, "a change that no other proxy would learn of");
    }
    let before: Vec<_> = nodes.iter().map(RecorderNode::applied).collect();
    server.restart().await;
    for proxy in &proxies {
        eventually("writes to be taken", SOON, async || {
            (proxy.put("/k", "v").await.status == 200).then_some(())
        })
        .await;
        eventually("readiness", SOON, async || (get(proxy.api, "/readyz").await.status == 200).then_some(()))
            .await;
        proxy.caught_up().await;
    }
    for (node, before) in nodes.iter().zip(before) {
        let keys: HashSet<_> = node.entries().iter().map(|entry| entry.sequence).collect();
        let made = keys.len() - before;
        assert!(
            (2..=2 + in_doubt.get()).contains(&made),
            "what was refused reached nobody: {made} beside {in_doubt:?}"
        );
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn whatever_is_killed_nothing_is_lost_or_reordered_and_deliveries_move() {
    let mut rng = Rng::from_env();
    let seed = rng.number();
    let mut server = RedisServer::start().await;
    let mut nodes = Vec::new();
    for number in 0..3 {
        nodes.push(RecorderProcess::start(&format!("node-{number}")).await);
    }
    let mut proxies: Vec<ProxyProcess> = Vec::new();
    for _ in 0..2 {
        let (port, api) = (free_port().to_string(), free_port().to_string());
        let flags = flags(&server).and(&[
            "--port",
            &port,
            "--api-port",
            &api,
            "--timeout",
            "2s",
            "--retry-max",
            "200ms",
        ]);
        proxies.push(nodes.iter().fold(flags, |flags, node| flags.node(node.addr())).spawn().await);
    }
    let paths = || (0..40).map(|n| format!("/kv/{}/{n}", n % 4)).chain(["/kv/1".to_owned()]);
    let loads = [0, 1].map(|index: usize| {
        Load::to(proxies[index].addr, seed.wrapping_add(index as u64))
            .writers(8)
            .paths(paths())
            .retry()
            .start()
    });
    let mut slowest = Duration::ZERO;
    for round in 0..kills() {
        for load in &loads {
            load.accepted((round + 1) * 5).await;
        }
        tokio::time::sleep(Duration::from_millis(rng.within(100..1500))).await;
        if round % 5 == 4 {
            if rng.percent(50) {
                server.process().sigstop();
                tokio::time::sleep(Duration::from_millis(rng.within(100..2500))).await;
                server.process().sigcont();
            } else {
                server.restart().await;
            }
            continue;
        }
        let victim = usize::try_from(rng.within(0..2)).unwrap();
        proxies[victim].process.kill9();
        let counts: Vec<_> = nodes.iter().map(|node| node.entries().len()).collect();
        let begun = Instant::now();
        if rng.percent(60) {
            // The surviving proxy takes over all deliveries.
            for (node, before) in nodes.iter().zip(&counts) {
                eventually("deliveries to move", TAKEOVER * 10, async || {
                    (node.entries().len() > before + 5).then_some(())
                })
                .await;
            }
            slowest = slowest.max(begun.elapsed());
        }
        proxies[victim].restart().await;
    }
    let mut reports = Vec::new();
    for load in loads {
        reports.push(load.stop().await);
    }
    for proxy in &proxies {
        proxy.caught_up().await;
    }
    let records: Vec<_> = nodes.iter().map(RecorderProcess::entries).collect();
    check_records(&nodes, &records, &reports, seed);
    for (node, record) in nodes.iter().zip(&records) {
        let first = first_of_each(record.iter());
        let keys: HashSet<_> = first.iter().map(|entry| &entry.key).collect();
        assert_eq!(
            keys.len(),
            first.len(),
            "seed {seed}: no write is there under two numbers at {}",
            node.name()
        );
    }
    let accepted: usize = reports.iter().map(|report| report.accepted().count()).sum();
    println!("kills={} accepted={accepted} slowest takeover={slowest:?}", kills());
}
