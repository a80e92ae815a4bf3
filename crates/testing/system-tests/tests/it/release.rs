//! Upgrade test: the state that commit defec78 stored, in `tests/data/release`, is complete and still usable.
//!
//! Its spawn-proxy had two configured nodes, and a third, added through the API, that never answered. It got
//! writes to /kv/a, /kv/poison (refused by the second node), /kv/b and /kv/large, and a DELETE of /kv/b.

use std::net::SocketAddr;
use std::process::Command;
use std::time::Duration;

use system_tests::root;
use testkit::http::{ask, get};
use testkit::{Process, Program, RedisServer, TempDir, binary, eventually};

const SOON: Duration = Duration::from_secs(30);

/// A temporary copy of one directory of the stored state.
fn stored(part: &str) -> TempDir {
    let (folder, from) =
        (TempDir::new(), root().join("crates/testing/system-tests/tests/data/release").join(part));
    let copied = Command::new("cp").arg("-rT").arg(from).arg(&*folder).status().unwrap();
    assert!(copied.success());
    folder
}

/// Starts spawn-proxy on its old data, with its nodes at their original `host`, and checks that it resumes.
async fn goes_on(host: &str, data: &TempDir, log: Option<&str>) {
    let nodes = [9101, 9102, 9103].map(|port| SocketAddr::new(host.parse().unwrap(), port));
    let demo = |addr: &SocketAddr| {
        Program::new(binary("demo", "demo")).args(["--address", &addr.to_string()]).start()
    };
    let _nodes: Vec<Process> = nodes.iter().map(demo).collect();
    let mut proxy = Program::new(binary("spawn-proxy", "spawn-proxy"))
        .args(["--host", "127.0.0.1", "--port", "0", "--api-port", "0", "--check-sec", "1s"])
        .args(["--node", &nodes[0].to_string(), "--node", &nodes[1].to_string(), "--data-dir"])
        .arg(&**data)
        .args(log.map(|log| ["--log", log]).into_iter().flatten())
        .start();
    let (clients, api) = (proxy.listening("proxy").await, proxy.listening("api").await);

    // The third node gets its backlog in order. The others had those writes already.
    eventually("the last write to reach the third node", SOON, async || {
        (get(nodes[2], "/kv/large").await.body == [b'l'; 70_000]).then_some(())
    })
    .await;
    assert_eq!(get(nodes[2], "/kv/a").await.text(), "1");
    eventually("the DELETE to reach it", SOON, async || {
        (get(nodes[2], "/kv/b").await.status == 404).then_some(())
    })
    .await;
    assert_eq!(get(nodes[0], "/kv/a").await.status, 404);
    let letters = get(api, "/dead-letters").await.json();
    let letter = &letters["data"]["results"][0];
    assert_eq!(
        (&letter["node"], &letter["sequence"], &letter["path"]),
        (&nodes[1].to_string().into(), &2.into(), &"/kv/poison".into())
    );

    assert!(ask("PUT", "/kv/new").body("new").of(clients).await.status < 300);
    for node in nodes {
        eventually("a new write to reach every node", SOON, async || {
            (get(node, "/kv/new").await.text() == "new").then_some(())
        })
        .await;
    }
}

/// The last holder's fencing token. It is ahead of the clock, so only the old record can yield its successor.
const LAST_TOKEN: u64 = 4_102_444_800_001;

/// Asserts that the job gets a fencing token just above the old one. It need not be the very next: on a busy
/// machine, a lease may expire before the command starts.
async fn token_grows(lock: &str) {
    let job = ["--id", "job", "--lock", lock, "--expiry", "1s", "--on-exit", "exit"];
    let mut runner = Program::new(binary("gone-runner", "gone-runner"))
        .arg("run")
        .args(job)
        .args(["--", "sh", "-c", "echo $GONE_FENCING_TOKEN"])
        .start();
    assert!(runner.ended(SOON).await.success());
    let token: u64 = runner.stdout().concat().parse().unwrap();
    assert!((LAST_TOKEN + 1..LAST_TOKEN + 100).contains(&token), "{lock}: {token}");
}

#[tokio::test]
async fn file_state_of_the_previous_release_is_usable() {
    goes_on("127.0.78.1", &stored("spawn-proxy"), None).await;
    let locks = stored("locks");
    token_grows(&format!("file:{}", locks.display())).await;
}

#[tokio::test]
async fn redis_state_of_the_previous_release_is_usable() {
    let redis = RedisServer::start_in(stored("redis")).await;
    let log = format!("{}?stream=release", redis.url());
    goes_on("127.0.78.2", &stored("spawn-proxy-redis"), Some(&log)).await;
    token_grows(&redis.url()).await;
}
