//! One leader and growing tokens, when the store loses its data and beside candidates of 0.6.0.

use std::time::Duration;

use etcd_gateway::{Etcd, EtcdUrl, Limits, Put, Txn};
use testkit::beats::now;
use testkit::http::ask;
use testkit::{Beats, ConsulServer, EtcdServer, Process, Program, Store, ZooKeeperServer};

use crate::harness::{Folder, SOON, agent, beating, json, send, spawn_serve};
use crate::role;

/// Longer than the wait of an election without a record.
const WAIT: Duration = Duration::from_secs(90);
const FLAGS: &[&str] = &["--ttl", "10s", "--grace", "100ms"];

/// A candidate with the default caution, which `beating` lacks.
fn cautious(store: &str, id: &str, beats: &Beats) -> Process {
    let program = agent(store, &["elect", "job", "--id", id]).name(id).args(FLAGS);
    program.env(testkit::beats::FOLDER, beats.folder()).arg("--").args(role::words()).start()
}

/// The first leader is stopped, so it does not notice the loss, and only its guard ends its command.
async fn a_newcomer_waits_for_the_forgotten_leader(store: &str, lose_data: impl AsyncFnOnce()) {
    let beats = Beats::new();
    let first = beating(store, "a", FLAGS, &beats).start();
    let led = beats.after(0, SOON).await;
    first.sigstop();

    lose_data().await;
    let mut second = cautious(store, "b", &beats);
    second.logs("waiting until any earlier term is over").await;
    assert!(json(store, &["leader", "job", "--json"]).await["leader"].is_null());

    let successor = testkit::eventually("a second term", WAIT, async || beats.lives().get(1).cloned()).await;
    assert!(successor.token > led.token, "{led:?}, then {successor:?}");
    assert_eq!(json(store, &["leader", "job", "--json"]).await["token"], successor.token);
    first.sigcont();
    assert_eq!(beats.assert_one_at_a_time(), 2);
}

#[tokio::test]
async fn etcd_loses_its_data() {
    let mut etcd = EtcdServer::start().await;
    a_newcomer_waits_for_the_forgotten_leader(&etcd.url(), async || etcd.restart_empty().await).await;
}

#[tokio::test]
async fn consul_loses_its_data() {
    let mut consul = ConsulServer::start().await;
    a_newcomer_waits_for_the_forgotten_leader(&consul.url(), async || consul.restart_empty().await).await;
}

#[tokio::test]
async fn zookeeper_loses_its_data() {
    let mut server = ZooKeeperServer::start().await;
    a_newcomer_waits_for_the_forgotten_leader(&server.url(), async || server.restart_empty().await).await;
}

#[tokio::test]
async fn a_directory_is_deleted() {
    let store = Folder::new();
    let beats = Beats::new();
    let mut first = cautious(&store.url(), "a", &beats);
    let led = beats.after(0, SOON).await;

    std::fs::remove_dir_all(store.dir().join("store")).unwrap();
    let mut second = cautious(&store.url(), "b", &beats);
    assert!(beats.next(led.last).await.token > led.token);
    first.stop().await;
    second.stop().await;
    beats.assert_one_at_a_time();

    // No process remembers a token now, as after a reboot.
    let highest = beats.lives().iter().map(|life| life.token).max().unwrap();
    std::fs::remove_dir_all(store.dir().join("store")).unwrap();
    let lost = now();
    let _third = cautious(&store.url(), "c", &beats);
    assert!(beats.next(lost).await.token > highest);
}

/// That is how the deletion of the whole directory may begin.
#[tokio::test]
async fn in_a_directory_the_next_candidate_waits_for_a_leader_whose_record_is_deleted() {
    let store = Folder::new();
    let beats = Beats::new();
    let first = beating(&store.url(), "a", FLAGS, &beats).start();
    beats.after(0, SOON).await;
    let mut second = cautious(&store.url(), "b", &beats);
    second.logs("another candidate leads").await;

    first.sigstop();
    let deleted = now();
    let find = Program::new("find").arg(store.dir().join("store")).args(["-name", "*-a~*.json", "-delete"]);
    assert!(find.start().ended(SOON).await.success());
    tokio::time::sleep(Duration::from_secs(2)).await;
    first.sigcont();

    beats.next(deleted).await;
    assert_eq!(beats.assert_one_at_a_time(), 2);
}

#[tokio::test]
async fn in_etcd_a_candidate_of_0_6_can_follow_with_a_larger_token() {
    let share = Store::Etcd.share().await;
    let etcd = Etcd::new(EtcdUrl::parse(&share.url(), "").unwrap().config(SOON, Limits::default())).unwrap();
    let old_candidate_enters = async || {
        let lease = etcd.grant(WAIT).await.unwrap().0;
        let key = format!("/{}/job/leader/old~0123456789abcdef", share.prefix()).into_bytes();
        let put =
            Put { key, value: br#"{"address":"","port":0,"attributes":{}}"#.to_vec(), lease: Some(lease) };
        let revision = etcd.commit(&Txn { put: vec![put], ..Txn::default() }).await.unwrap().revision;
        (lease, revision.unsigned_abs())
    };

    let (lease, token_before) = old_candidate_enters().await;
    assert_eq!(json(&share.url(), &["leader", "job", "--json"]).await["token"], token_before);
    let beats = Beats::new();
    let mut upgraded = cautious(&share.url(), "a", &beats);
    upgraded.logs("in the candidate queue").await;
    // It reads the queue right after that line.
    tokio::time::sleep(Duration::from_secs(2)).await;
    etcd.revoke(lease).await.unwrap();

    let token = beats.after(0, WAIT).await.token;
    let (_, token_after) = old_candidate_enters().await;
    assert!(token_before < token && token < token_after, "{token_before}, {token}, {token_after}");
}

#[tokio::test]
async fn in_consul_a_candidate_of_0_6_can_follow_with_a_larger_token() {
    let share = Store::Consul.share().await;
    let key = format!("/v1/kv/{}/service/job/leader", share.prefix());
    let old_candidate_writes = async || {
        let value = r#"{"id":"old","address":"","port":0,"attributes":{}}"#;
        assert_eq!(ask("PUT", &key).body(value).of(share.addr()).await.status, 200);
        ask("GET", &key).of(share.addr()).await.json()[0]["ModifyIndex"].as_u64().unwrap()
    };

    let token_before = old_candidate_writes().await;
    let beats = Beats::new();
    let mut upgraded = cautious(&share.url(), "a", &beats);
    let token = beats.after(0, WAIT).await.token;
    upgraded.stop().await;

    let token_after = old_candidate_writes().await;
    assert!(token_before < token && token < token_after, "{token_before}, {token}, {token_after}");
}

#[tokio::test]
async fn in_a_directory_a_promise_outlasts_the_agent_that_made_it() {
    let store = Folder::new();
    let (mut promising, api) = spawn_serve(&store.url(), &["--fresh"]).await;
    let stand = async || send(api, "POST", "/v1/leader/job", r#"{"id":"a","ttl":"60s"}"#).await;
    testkit::eventually("a to lead", SOON, async || (stand().await.json()["leader"] == true).then_some(()))
        .await;
    let beats = Beats::new();
    let mut second = cautious(&store.url(), "b", &beats);
    second.logs("another candidate leads").await;

    let sent = now();
    let promised_ms: u64 = stand().await.header("leader-for-ms").unwrap().parse().unwrap();
    promising.kill9();

    assert!(beats.after(0, SOON).await.first > sent + promised_ms * 1_000_000);
}
