//! Startup with a log in Redis: rejected settings, passwords, and Sentinel failover.

use testkit::{Process, Program, RecorderNode, RedisServer, TempDir, eventually, free_port};

use super::{flags, leads};
use crate::harness::{Flags, ProxyProcess, SOON};

async fn ends(flags: Flags) -> (i32, String) {
    let dir = TempDir::new();
    let mut process = flags.program(&dir).start();
    let status = process.ended(SOON).await;
    (status.code().unwrap_or(-1), process.log().join("\n"))
}

async fn set(server: &RedisServer, setting: &str, value: &str) {
    let client = redis::Client::open(server.url()).unwrap();
    let mut connection = client.get_multiplexed_async_connection().await.unwrap();
    let mut command = redis::cmd("CONFIG");
    command.arg("SET").arg(setting).arg(value);
    command.query_async::<()>(&mut connection).await.unwrap();
}

#[tokio::test]
async fn a_redis_that_may_lose_writes_is_refused_unless_durability_is_relaxed() {
    let (server, nodes) = (RedisServer::start().await, RecorderNode::start_many(1));
    set(&server, "appendfsync", "everysec").await;
    let (code, said) = ends(flags(&server).nodes(&nodes)).await;
    assert_eq!(code, 78, "{said}");
    assert!(said.contains("appendfsync everysec") && said.contains("updates.durability"), "{said}");
    let dir = TempDir::new();
    let config = dir.write("spawn.toml", "[updates]\ndurability = \"relaxed\"\n");
    let proxy = flags(&server).nodes(&nodes).and(&["--config", config.to_str().unwrap()]).start_in(dir).await;
    assert_eq!(proxy.put("/k", "v").await.status, 200);
}

#[tokio::test]
async fn a_redis_that_closes_idle_connections_costs_no_large_write() {
    let (server, nodes) = (RedisServer::start().await, RecorderNode::start_many(1));
    set(&server, "timeout", "2").await;
    let proxy = flags(&server).nodes(&nodes).start().await;
    for quiet in [0, 7] {
        tokio::time::sleep(std::time::Duration::from_secs(quiet)).await;
        assert_eq!(proxy.put("/k", &"v".repeat(100_000)).await.status, 200);
    }
}

#[tokio::test]
async fn a_missing_permission_is_named_at_the_start_and_one_channel_is_enough() {
    let (server, nodes) = (RedisServer::start().await, RecorderNode::start_many(1));
    let mut redis =
        redis::Client::open(server.url()).unwrap().get_multiplexed_async_connection().await.unwrap();
    let mut allow = async |rules: &str| {
        let rules: Vec<_> = rules.split(' ').collect();
        redis::cmd("ACL").arg("SETUSER").arg("default").arg(rules).exec_async(&mut redis).await.unwrap();
    };
    allow(
        "resetkeys resetchannels -@all +acl ~{muster:it}:* &{muster:it}:news +@read +@write +@scripting +@pubsub +info \
         +wait +config|get +hello +auth +select +ping -setrange",
    )
    .await;
    let (code, said) = ends(flags(&server).nodes(&nodes)).await;
    assert!(code == 78 && said.contains("may not use SETRANGE"), "{code} {said}");

    allow("+setrange -config|get").await;
    let (code, said) = ends(flags(&server).nodes(&nodes)).await;
    assert!(code == 78 && said.contains("allow CONFIG GET"), "{code} {said}");

    allow("+config|get").await;
    let (code, said) = ends(Flags::new().and(&["--log", &format!("{}?stream=other", server.url())])).await;
    assert!(code == 78 && said.contains("{muster:other}:*"), "{code} {said}");

    for proxy in &super::two(&server, &nodes, &[]).await {
        assert_eq!(proxy.put("/k", "v").await.status, 200);
    }
}

#[tokio::test]
async fn the_log_says_why_a_redis_cannot_be_used_any_more() {
    let (server, nodes) = (RedisServer::start().await, RecorderNode::start_many(1));
    let mut proxy = flags(&server).nodes(&nodes).spawn().await;
    let mut redis =
        redis::Client::open(server.url()).unwrap().get_multiplexed_async_connection().await.unwrap();
    let mut break_and_flush = redis::pipe();
    break_and_flush.atomic().cmd("CLIENT").arg(&["KILL", "TYPE", "pubsub"]).cmd("FLUSHALL");
    break_and_flush.exec_async(&mut redis).await.unwrap();
    proxy.process.logs("the log is not in this Redis any more").await;
}

#[tokio::test]
async fn a_proxy_with_another_mode_than_the_leader_says_so() {
    let (server, nodes) = (RedisServer::start().await, RecorderNode::start_many(1));
    let first = flags(&server).nodes(&nodes).spawn().await;
    let mut second = flags(&server).nodes(&nodes).and(&["--mode", "broadcast"]).spawn().await;
    let line = second.process.logs("other settings than the leader").await;
    assert!(line.contains("--mode broadcast --ordering global") && line.contains("--mode primary"), "{line}");
    assert!(!first.process.log().join("\n").contains("other settings"));
}

#[tokio::test]
async fn a_mistake_in_the_address_is_reported_at_the_start() {
    let url = format!("redis://127.0.0.1:{}", free_port());
    let (code, said) = ends(Flags::new().and(&["--log", &url])).await;
    assert!(code == 1 && said.contains(&url), "{code} {said}");
    let (code, said) = ends(Flags::new().and(&["--log", "redis://:geheim@127.0.0.1/0"])).await;
    assert!(code == 2 && said.contains("SPAWN_PROXY_LOG") && !said.contains("geheim"), "{code} {said}");
    for (url, expected) in [
        ("redis://127.0.0.1/0?stream=a{b", "stream"),
        ("redis://127.0.0.1/0?strem=a", "stream=NAME"),
        ("etcd://127.0.0.1", "file:DIR"),
        ("file:", "file:DIR"),
    ] {
        let (code, said) = ends(Flags::new().and(&["--log", url])).await;
        assert!(matches!(code, 2 | 78) && said.contains(expected), "{url}: {code} {said}");
    }
}

#[tokio::test]
async fn a_password_comes_by_file_or_environment() {
    let (server, nodes) = (RedisServer::start().await, RecorderNode::start_many(1));
    set(&server, "requirepass", "geheim").await;
    let dir = TempDir::new();
    let secret = dir.write("secret", "geheim\n");
    let url = format!("{}/0?stream=it&password-file={}", server.url(), secret.display());
    let by_file = Flags::new().and(&["--log", &url]).nodes(&nodes).spawn_in(dir).await;
    assert_eq!(by_file.put("/k", "v").await.status, 200);
    let dir = TempDir::new();
    let url = format!("redis://:geheim@{}/0?stream=it", server.addr());
    let process = Flags::new().nodes(&nodes).program(&dir).env("SPAWN_PROXY_LOG", url).start();
    let by_environment = ProxyProcess::of(process, dir).await;
    assert_eq!(by_environment.put("/k", "v").await.status, 200);
    assert!(!by_environment.process.log().join("\n").contains("geheim"));
}

/// Starts a Sentinel for this server. Returns it, a connection to it, and the log URL that uses it.
async fn sentinel(
    server: &RedisServer,
    folder: &TempDir,
) -> (Process, redis::aio::MultiplexedConnection, String) {
    let port = free_port();
    let config = format!(
        "port {port}\nbind 127.0.0.1\ndir {}\nsentinel monitor log 127.0.0.1 {} 1\n\
         sentinel down-after-milliseconds log 500\nsentinel failover-timeout log 3000\n",
        folder.display(),
        server.addr().port()
    );
    let path = folder.write("sentinel.conf", config);
    let process = Program::new("redis-server").arg(path.as_os_str()).arg("--sentinel").start();
    let client = redis::Client::open(format!("redis://127.0.0.1:{port}")).unwrap();
    let connection =
        eventually("the Sentinel", SOON, async || client.get_multiplexed_async_connection().await.ok()).await;
    (process, connection, format!("redis://127.0.0.1:{port}/0?sentinel=log&stream=it"))
}

#[tokio::test]
async fn behind_a_sentinel_a_master_without_replicas_accepts_no_write_by_default() {
    let (master, replica) = (RedisServer::start().await, RedisServer::start().await);
    let folder = TempDir::new();
    let (_sentinel, _, url) = sentinel(&master, &folder).await;
    let nodes = RecorderNode::start_many(1);
    let mut proxy = Flags::new().and(&["--log", &url, "--timeout", "2s"]).nodes(&nodes).spawn().await;

    let problem = proxy.process.logs("only 0 of 1 replica(s) confirm writes").await;
    assert!(problem.contains("replicas=0"), "{problem}");
    assert_eq!(proxy.put("/k", "refused").await.status, 503);
    assert_eq!(nodes[0].applied(), 0);

    let client = redis::Client::open(replica.url()).unwrap();
    let mut at_replica = client.get_multiplexed_async_connection().await.unwrap();
    let mut follow = redis::cmd("REPLICAOF");
    follow.arg("127.0.0.1").arg(master.addr().port()).exec_async(&mut at_replica).await.unwrap();
    eventually("a write to be accepted", SOON, async || {
        (proxy.put("/k", "v").await.status == 200).then_some(())
    })
    .await;
}

#[tokio::test]
async fn behind_a_sentinel_the_log_goes_on_at_the_replica() {
    let (master, replica) = (RedisServer::start().await, RedisServer::start().await);
    let port = master.addr().port().to_string();
    let client = redis::Client::open(replica.url()).unwrap();
    let mut at_replica = client.get_multiplexed_async_connection().await.unwrap();
    let mut follow = redis::cmd("REPLICAOF");
    follow.arg("127.0.0.1").arg(&port).query_async::<()>(&mut at_replica).await.unwrap();
    let folder = TempDir::new();
    let (_sentinel, mut at_sentinel, url) = sentinel(&master, &folder).await;
    let nodes = RecorderNode::start_many(2);
    // The new master will have no replica.
    let url = format!("{url}&replicas=0");
    let proxies = [0, 1].map(|_| Flags::new().and(&["--log", &url]).nodes(&nodes).start());
    let [first, second] = proxies;
    let (first, second) = (first.await, second.await);
    for proxy in [&first, &second, &first] {
        assert_eq!(proxy.put("/k", "v").await.status, 200);
    }
    first.caught_up().await;
    eventually("the replica to have all, and the Sentinel to know it", SOON, async || {
        let mut view = redis::cmd("HGET");
        let view: String =
            view.arg("{muster:it}:meta").arg("view").query_async(&mut at_replica).await.ok()?;
        let mut list = redis::cmd("SENTINEL");
        let known: Vec<redis::Value> =
            list.arg("replicas").arg("log").query_async(&mut at_sentinel).await.ok()?;
        (view.contains(r#""tail":4"#) && !known.is_empty()).then_some(())
    })
    .await;
    drop(master);
    for proxy in [&first, &second] {
        eventually("the new master to take writes", SOON * 2, async || {
            (proxy.put("/k", "v").await.status == 200).then_some(())
        })
        .await;
    }
    first.caught_up().await;
    for node in &nodes {
        let entries = node.entries();
        let mut sequences: Vec<u64> = entries.iter().filter_map(|entry| entry.sequence).collect();
        assert!(sequences.is_sorted(), "{sequences:?}");
        sequences.dedup();
        assert!(sequences.len() >= 5 && sequences[..3] == [1, 2, 3], "{sequences:?}");
    }
    assert_ne!(leads(&first).await, leads(&second).await);
}
