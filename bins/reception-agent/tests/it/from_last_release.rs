//! Hosts that run the program of the last release get this one, one at a time.

use std::path::{Path, PathBuf};
use std::time::Duration;

use testkit::beats::now;
use testkit::{Beats, Process, Program, Store, eventually};

use crate::harness::{EXE, Folder, SOON, prints};
use crate::role;

/// Longer than the wait of an election without a record.
const WAIT: Duration = Duration::from_secs(90);

fn old() -> PathBuf {
    testkit::last_release("reception-agent")
}

fn new() -> PathBuf {
    EXE.into()
}

fn agent(executable: &Path, store: &str, words: &[&str]) -> Program {
    Program::new(executable).args(words).args(["--backend", store])
}

async fn output(executable: &Path, store: &str, words: &[&str]) -> String {
    let mut call = agent(executable, store, words).start();
    assert!(call.ended(SOON).await.success(), "{:?}", call.log());
    prints(&call, "the output", |lines| Some(lines.concat()).filter(|text| !text.is_empty())).await
}

async fn candidate(executable: &Path, store: &str, id: &str, beats: &Beats) -> Process {
    let program = agent(executable, store, &["elect", "job", "--id", id, "--ttl", "10s", "--grace", "100ms"]);
    let program = program.name(id).env(testkit::beats::FOLDER, beats.folder());

    let mut candidate = program.arg("--").args(role::words()).start();
    candidate.logs("in the candidate queue").await;
    candidate
}

/// Stops the leader, and waits for the next one. Both releases must name it, and its token must be larger.
async fn hand_over(leader: &mut Process, successor: &str, store: &str, beats: &Beats) {
    let before = beats.after(now(), SOON).await;
    leader.stop().await;

    let after = beats.after(now(), WAIT).await;
    assert!(after.token > before.token, "{before:?}, then {after:?}");
    for reader in [old(), new()] {
        assert!(output(&reader, store, &["leader", "job"]).await.contains(successor));
    }
}

async fn upgrade_election(store: &str) {
    let beats = Beats::new();
    let mut first = candidate(&old(), store, "first", &beats).await;
    beats.after(0, WAIT).await;
    let mut second = candidate(&old(), store, "second", &beats).await;

    hand_over(&mut first, "second", store, &beats).await;
    let mut first = candidate(&new(), store, "first", &beats).await;
    hand_over(&mut second, "first", store, &beats).await;

    // The other host is not upgraded yet, and leads once more.
    let mut second = candidate(&old(), store, "second", &beats).await;
    hand_over(&mut first, "second", store, &beats).await;
    let mut first = candidate(&new(), store, "first", &beats).await;
    hand_over(&mut second, "first", store, &beats).await;

    let _second = candidate(&new(), store, "second", &beats).await;
    hand_over(&mut first, "second", store, &beats).await;
    assert_eq!(beats.assert_one_at_a_time(), 6);
}

async fn assert_both_list_the_instances_of_both(store: &str) {
    let _instances = [(old(), "1"), (new(), "2")].map(|(executable, port)| {
        let id = format!("web-{port}");
        let words =
            ["register", "web", "--id", &id, "--address", "127.0.0.1", "--port", port, "--tag", "blue"];
        agent(&executable, store, &words).start()
    });

    for reader in [old(), new()] {
        eventually("both instances to be listed", SOON, async || {
            let list = output(&reader, store, &["list", "web", "--tag", "blue", "--json"]).await;
            (list.contains("web-1") && list.contains("web-2")).then_some(())
        })
        .await;
    }
}

async fn upgrade(store: &str) {
    assert_both_list_the_instances_of_both(store).await;
    upgrade_election(store).await;
}

#[tokio::test]
async fn in_a_directory() {
    upgrade(&Folder::new().url()).await;
}

#[tokio::test]
async fn in_consul() {
    upgrade(&Store::Consul.share().await.url()).await;
}

#[tokio::test]
async fn in_etcd() {
    upgrade(&Store::Etcd.share().await.url()).await;
}

#[tokio::test]
async fn in_zookeeper() {
    upgrade(&Store::ZooKeeper.share().await.url()).await;
}
