//! Elections: which candidate leads, and when commands run.

use std::time::Duration;

use etcd_gateway::{Etcd, EtcdUrl, LeaseId, Limits};
use rustix::process::Signal;
use testkit::beats::now;
use testkit::http::{ask, get};
use testkit::{Beats, Share, Store, eventually};

use crate::harness::{Folder, SOON, agent, beating, done, fails, is_gone, json, prints, signal};

fn assert_tokens_grow(beats: &Beats) {
    for pair in beats.lives().windows(2) {
        assert!(pair[0].token < pair[1].token, "{pair:?}");
    }
}

/// A ttl short enough to wait for, but longer than a busy machine stalls.
const FLAGS: &[&str] = &["--ttl", "6s", "--grace", "100ms"];
/// Longer than any test waits.
const LONG: &[&str] = &["--ttl", "40s", "--grace", "100ms"];
/// Ample for a killed agent's command to end, but less than is left of a term with the ttl of [`LONG`].
const KILLED: Duration = Duration::from_secs(10);

async fn a_stop_hands_over(store: &str) {
    let beats = Beats::new();
    let mut first = beating(store, "a", LONG, &beats).start();
    let led = beats.after(0, SOON).await;
    let mut second = beating(store, "b", LONG, &beats).start();
    let leader = json(store, &["leader", "job", "--json"]).await;
    assert_eq!(
        (&leader["leader"]["id"], leader["token"].as_u64()),
        (&"a".into(), Some(led.token)),
        "{store}"
    );
    // Candidates have no address unless they are given one.
    assert_eq!(done(store, &["leader", "job"]).await, format!("a token {}\n", led.token));
    second.logs("another candidate leads").await;
    assert!(first.stop().await.success());
    let stopped = now();
    let successor = beats.next(led.last).await;
    let took = Duration::from_nanos(successor.first.saturating_sub(stopped));
    assert!(
        took < Duration::from_secs(10),
        "{store}: a stop hands over without waiting for a ttl, not in {took:?}"
    );
    let log = first.log();
    let place = |part: &str| log.iter().position(|line| line.contains(part));
    assert!(place("the command exited").is_some_and(|end| place("drained") > Some(end)), "{log:#?}");
    assert!(second.stop().await.success());
    assert_eq!(beats.assert_one_at_a_time(), 2, "{store}");
    assert_tokens_grow(&beats);
}

async fn the_killed_are_replaced(store: &str, expire: impl AsyncFnOnce()) {
    let beats = Beats::new();
    let mut first = beating(store, "a", LONG, &beats).start();
    let led = beats.after(0, SOON).await;
    let mut second = beating(store, "b", LONG, &beats).start();
    // Join the queue before the fault, so that the test does not have to wait for that as well.
    second.logs("another candidate leads").await;
    first.kill9();
    eventually("the command to be gone", KILLED, async || is_gone(led.pid).then_some(())).await;
    expire().await;
    beats.after(now(), SOON).await;
    assert!(second.stop().await.success());
    assert_eq!(beats.assert_one_at_a_time(), 2, "{store}");
    assert_tokens_grow(&beats);
}

/// Does to the leader of `job` what the store would do after its ttl.
async fn expire_leader(share: &Share) {
    let prefix = share.prefix();
    match share.store() {
        Store::Etcd => {
            let url = EtcdUrl::parse(&share.url(), "").unwrap();
            let etcd = Etcd::new(url.config(SOON, Limits::default())).unwrap();
            let queue = etcd.range(format!("/{prefix}/job/").as_bytes()).await.unwrap().entries;
            let leader = queue.iter().min_by_key(|entry| entry.create_revision).unwrap();
            etcd.revoke(LeaseId(leader.lease)).await.unwrap();
        }
        Store::ZooKeeper => {
            let client = zookeeper_client::Client::connect(&share.addr().to_string()).await.unwrap();
            let queue = client.list_children(&format!("/{prefix}/job")).await.unwrap();
            let leader = queue.iter().min_by_key(|node| node.rsplit('-').next()).unwrap();
            client.delete(&format!("/{prefix}/job/{leader}"), None).await.unwrap();
        }
        Store::Consul => {
            let lock = get(share.addr(), &format!("/v1/kv/{prefix}/service/job/leader")).await.json();
            let destroy = format!("/v1/session/destroy/{}", lock[0]["Session"].as_str().unwrap());
            assert_eq!(ask("PUT", &destroy).of(share.addr()).await.status, 200);
        }
        Store::Redis => unreachable!("Redis holds no elections"),
    }
}

#[tokio::test]
async fn one_of_two_leads_and_a_stop_hands_over() {
    a_stop_hands_over(&Folder::new().url()).await;
    for store in [Store::Etcd, Store::ZooKeeper] {
        a_stop_hands_over(&store.share().await.url()).await;
    }
}

#[tokio::test]
async fn a_killed_leaders_command_is_dead_before_the_next_starts() {
    // A file's lock ends with its holder.
    the_killed_are_replaced(&Folder::new().url(), async || {}).await;
}

#[tokio::test]
async fn a_killed_leader_is_replaced_in_etcd_and_zookeeper() {
    for store in [Store::Etcd, Store::ZooKeeper] {
        let share = store.share().await;
        the_killed_are_replaced(&share.url(), async || expire_leader(&share).await).await;
    }
}

#[tokio::test]
async fn one_of_two_leads_and_a_stop_hands_over_in_consul() {
    let consul = Store::Consul.share().await;
    a_stop_hands_over(&consul.url()).await;
}

#[tokio::test]
async fn a_killed_leader_is_replaced_in_consul() {
    let consul = Store::Consul.share().await;
    the_killed_are_replaced(&consul.url(), async || expire_leader(&consul).await).await;
}

#[tokio::test]
async fn a_stopped_leaders_command_dies_at_its_deadline() {
    let etcd = Store::Etcd.share().await;
    let beats = Beats::new();
    // SIGTERM comes early enough that a guard that wakes up late is still in time.
    let flags = ["--ttl", "7s", "--grace", "2200ms"];
    let mut first = beating(&etcd.url(), "a", &flags, &beats).start();
    let led = beats.after(0, SOON).await;
    let mut second = beating(&etcd.url(), "b", &flags, &beats).start();
    second.logs("another candidate leads").await;
    let stopped = now();
    first.sigstop();
    let successor = beats.next(stopped).await;
    let old = beats.lives()[0].clone();
    assert!(old.pid == led.pid && old.last < successor.first, "{old:?}, then {successor:?}");
    // Once resumed, it rejoins the queue and runs no command.
    let in_queue = || first.log().iter().filter(|line| line.contains("in the candidate queue")).count();
    let before = in_queue();
    first.sigcont();
    eventually("the first to be in the queue again", SOON, async || (in_queue() > before).then_some(()))
        .await;
    second.stop().await;
    beats.next(successor.first).await;
    first.stop().await;
    assert_eq!(beats.assert_one_at_a_time(), 3);
    assert_tokens_grow(&beats);
}

#[tokio::test]
async fn a_command_is_not_ended_between_two_renewals_however_long_its_grace() {
    let said =
        fails(78, "zk://127.0.0.1:1", &["elect", "job", "--ttl", "10s", "--grace", "4s", "--check-config"]);
    assert!(said.await.contains("2.89s is the longest grace"));
    // This server caps sessions at a minute, less than the requested grace period.
    let zookeeper = Store::ZooKeeper.share().await;
    let beats = Beats::new();
    let mut only = beating(&zookeeper.url(), "a", &["--ttl", "400s", "--grace", "90s"], &beats).start();
    let led = beats.after(0, SOON).await;
    only.logs("shortening the command's grace").await;
    let later = beats.after(led.first + 1_000_000_000, SOON).await;
    assert_eq!(later.pid, led.pid);
    assert!(only.stop().await.success());
}

fn guard_of(child: i32) -> i32 {
    let stat = std::fs::read_to_string(format!("/proc/{child}/stat")).unwrap();
    stat.rsplit_once(") ").unwrap().1.split(' ').nth(1).unwrap().parse().unwrap()
}

#[tokio::test]
async fn guard_keeps_the_file_lock_of_a_leader() {
    let store = Folder::new();
    let beats = Beats::new();
    let _candidate = beating(&store.url(), "a", FLAGS, &beats).start();
    let led = beats.after(0, SOON).await;
    // The guard closes the lock file only after the command is dead, so nobody else can lead before that.
    let open = std::fs::read_dir(format!("/proc/{}/fd", guard_of(led.pid))).unwrap();
    let files: Vec<_> = open.filter_map(|fd| std::fs::read_link(fd.ok()?.path()).ok()).collect();
    assert!(files.iter().any(|file| file.starts_with(store.dir().join("store"))), "{files:?}");
}

#[tokio::test]
async fn a_command_that_ends_resigns_and_another_candidate_leads() {
    let store = Folder::new();
    let (dir, go) = (store.dir().join("runs"), store.dir().join("go"));
    std::fs::create_dir(&dir).unwrap();
    let script = format!(
        "echo run; touch {}/$RECEPTION_TOKEN-$RECEPTION_ID; until test -e {}; do sleep 0.02; done; sleep 0.1",
        dir.display(),
        go.display()
    );
    let start = |id: &str| {
        agent(&store.url(), &["elect", "job", "--id", id])
            .name(id)
            .args(["--", "/bin/sh", "-c", &script])
            .start()
    };
    let first = start("a");
    prints(&first, "the first run", |lines| lines.first().cloned()).await;
    let mut second = start("b");
    second.logs("in the candidate queue").await;
    std::fs::write(&go, "").unwrap();
    let runs = eventually("three runs", SOON, async || {
        let files =
            std::fs::read_dir(&dir).unwrap().map(|file| file.unwrap().file_name().into_string().unwrap());
        let mut runs: Vec<(u64, String)> = files
            .filter_map(|name| {
                name.split_once('-').map(|(token, id)| (token.parse().unwrap(), id.to_owned()))
            })
            .collect();
        runs.sort();
        (runs.len() >= 3).then_some(runs)
    })
    .await;
    // The first candidate pauses for at least a second, and the other does not wait for it.
    assert_ne!(runs[0].1, runs[1].1, "{runs:?}");
}

#[tokio::test]
async fn a_killed_guard_takes_the_command_along_and_leadership_goes_on() {
    let store = Folder::new();
    let beats = Beats::new();
    let mut first = beating(&store.url(), "a", FLAGS, &beats).start();
    let led = beats.after(0, SOON).await;
    let mut second = beating(&store.url(), "b", FLAGS, &beats).start();
    second.logs("in the candidate queue").await;
    signal(guard_of(led.pid), Signal::KILL);
    beats.next(led.last).await;
    first.logs("GuardLost").await;
    first.stop().await;
    second.stop().await;
    beats.assert_one_at_a_time();
    assert_tokens_grow(&beats);
}

#[tokio::test]
async fn without_a_command_each_change_is_a_line() {
    let store = Folder::new();
    let elect = |id| agent(&store.url(), &["elect", "job", "--id", id]).name(id).start();
    let state = |lines: &[String]| -> Option<serde_json::Value> { serde_json::from_str(lines.last()?).ok() };
    let mut first = elect("a");
    let led = prints(&first, "a leads", |lines| state(lines).filter(|state| state["leader"] == true)).await;
    let second = elect("b");
    prints(&second, "b waits", |lines| state(lines).filter(|state| state["leader"] == false)).await;
    assert!(first.stop().await.success());
    assert_eq!(state(&first.stdout()).unwrap()["leader"], false, "{:?}", first.stdout());
    let next = prints(&second, "b leads", |lines| state(lines).filter(|state| state["leader"] == true)).await;
    assert!(next["token"].as_u64() > led["token"].as_u64());
    assert_eq!(second.stdout().len(), 2, "one line a change: {:?}", second.stdout());
}

#[tokio::test]
async fn the_end_stops_the_command_with_its_grace_and_a_second_signal_does_not_wait() {
    let store = Folder::new();
    let script = "trap 'echo term' TERM; echo up; while :; do sleep 0.02; done";
    let mut candidate = agent(&store.url(), &["elect", "job", "--ttl", "60s", "--grace", "25s"])
        .args(["--", "/bin/sh", "-c", script])
        .start();
    prints(&candidate, "up", |lines| lines.contains(&"up".to_owned()).then_some(())).await;
    candidate.signal(Signal::TERM);
    prints(&candidate, "term", |lines| lines.contains(&"term".to_owned()).then_some(())).await;
    // A repeat within a moment would be treated as the same signal.
    tokio::time::sleep(std::time::Duration::from_millis(300)).await;
    candidate.signal(Signal::TERM);
    assert_eq!(candidate.ended(SOON).await.code(), Some(1));
}
