//! Proxies that run the program of the last release get this one, one at a time.

use std::path::{Path, PathBuf};
use std::time::Duration;

use serde_json::Value;
use testkit::http::ask;
use testkit::recorder::{duplicates, inversions_per_path, missing};
use testkit::{Load, Program, RecorderNode, Store, TempDir, eventually, free_port, seed};

use super::{flags, leader};
use crate::harness::{Flags, Proxy, ProxyProcess, SOON};

fn old() -> PathBuf {
    testkit::last_release("spawn-proxy")
}

fn new() -> PathBuf {
    env!("CARGO_BIN_EXE_spawn-proxy").into()
}

/// The sorted states of the proxies, as this program's `status` prints them.
async fn states_of_proxies(executable: &Path, proxy: &Proxy) -> Vec<String> {
    let arguments = ["status", "--json", "--api-port", &proxy.api.port().to_string()];
    let mut status = Program::new(executable).args(arguments).start();
    status.ended(SOON).await;

    let report: Value = serde_json::from_str(&status.stdout().concat()).unwrap();
    let rows = report["parts"].as_array().unwrap().iter().filter(|part| part["kind"] == "proxy");
    let mut states: Vec<String> = rows.map(|row| row["state"].as_str().unwrap().to_owned()).collect();
    states.sort();
    states
}

/// Uses each kind of call that a proxy makes to the leader, and the commands of both releases.
async fn assert_work_together(proxies: &[ProxyProcess; 2], nodes: &[RecorderNode]) {
    for (writer, reader) in [(&proxies[0], &proxies[1]), (&proxies[1], &proxies[0])] {
        for executable in [old(), new()] {
            eventually("a leader and a follower", SOON, async || {
                (states_of_proxies(&executable, writer).await == ["follower", "leader"]).then_some(())
            })
            .await;
        }

        let written = writer.put("/large", &"x".repeat(200_000)).await;
        assert_eq!(written.status, 200, "{}", written.text());
        let sequence = written.header("spawn-sequence").unwrap();
        let read = ask("GET", "/large").header("Spawn-Min-Sequence", sequence).of(reader.addr).await;
        assert_eq!(read.status, 200, "{}", read.text());

        let priority = writer.api.port();
        assert_eq!(writer.change(nodes[1].addr(), &format!(r#"{{"priority":{priority}}}"#)).await, 202);
        assert_eq!(reader.results("/nodes").await[1]["priority"], priority);
    }
}

async fn upgrade_under_load(mode: &str) {
    let seed = seed();
    let redis = Store::Redis.share().await;
    let nodes = RecorderNode::start_many(3);
    let all_flags: [Flags; 2] = std::array::from_fn(|_| {
        let ports = ["--port", &free_port().to_string(), "--api-port", &free_port().to_string()];
        flags(&redis).nodes(&nodes).and(&["--mode", mode]).and(&ports)
    });
    let start_old = async |flags: &Flags| {
        let dir = TempDir::new();
        ProxyProcess::of(flags.program_of(&old(), &dir).start(), dir).await
    };
    let mut proxies = [start_old(&all_flags[0]).await, start_old(&all_flags[1]).await];

    // This node's backlog is written by both releases, and delivered by the new one.
    assert_eq!(proxies[0].put("/kv/0", "v").await.status, 200);
    proxies[0].caught_up().await;
    assert_eq!(proxies[0].change(nodes[2].addr(), r#"{"maintenance":true}"#).await, 202);

    let loads = [0, 1].map(|index: usize| {
        let load =
            Load::to(proxies[index].addr, seed.wrapping_add(index as u64)).writers(2).methods(&["PUT"]);
        load.paths((0..8).map(|n| format!("/kv/{n}"))).pause(Duration::from_millis(50)).retry().start()
    });

    // Each release leads the other, and takes over from it.
    for (restarted, executable) in [(1, new()), (0, old()), (1, new()), (0, new())] {
        assert!(proxies[restarted].process.stop().await.success());
        leader(std::slice::from_ref(&proxies[1 - restarted])).await;

        let program = all_flags[restarted].program_of(&executable, &proxies[restarted].dir);
        proxies[restarted].replace_with(&program).await;
        assert_work_together(&proxies, &nodes).await;
    }

    let mut reports = Vec::new();
    for load in loads {
        reports.push(load.stop().await);
    }
    assert_eq!(proxies[0].change(nodes[2].addr(), r#"{"maintenance":false}"#).await, 202);
    proxies[0].caught_up().await;

    let records: Vec<_> = nodes.iter().map(RecorderNode::entries).collect();
    assert_eq!(inversions_per_path(&records), [], "seed {seed}");
    assert_eq!(duplicates(&records), [], "seed {seed}");
    for report in &reports {
        assert!(report.accepted().count() > 10, "the client was hardly served");
        for record in &records {
            assert_eq!(missing(report.accepted(), record), [] as [String; 0], "seed {seed}");
        }
    }
    for queue in proxies[0].results("/queues").await {
        assert_eq!(queue["state"], "flowing", "{queue}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn in_primary_mode_each_write_reaches_each_node_once() {
    upgrade_under_load("primary").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn in_broadcast_mode_each_write_reaches_each_node_once() {
    upgrade_under_load("broadcast").await;
}
