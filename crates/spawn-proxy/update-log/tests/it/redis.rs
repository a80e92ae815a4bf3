//! What Redis as a store adds to the engine: terms, commits, and its own ways to fail.

use std::time::Duration;

use common::queue::Sequence;
use testkit::{FaultLink, Process, Program, RedisServer, TempDir, eventually, free_port};
use update_log::{RedisOptions, StoreError};

use crate::support::redis::{Relay, ask, connect, lead, look, open_log, options};
use crate::support::{LIMIT, append, begin, delivered, new_write, node, open_at, sequences};

/// The pending writes of node 1, as a new leader finds them.
async fn stored(server: &RedisServer) -> Vec<u64> {
    let dir = TempDir::new();
    let term = lead(&options(&server.url(), &dir)).await;
    sequences(&open_at(&open_log(&term), &node(1)).await)
}

#[tokio::test]
async fn a_deposed_leader_cannot_commit() {
    let (server, dirs) = (RedisServer::start().await, [TempDir::new(), TempDir::new()]);
    let first = lead(&options(&server.url(), &dirs[0])).await;
    let log = open_log(&first);
    log.subscribe(&node(1)).await.unwrap();
    append(&log, new_write("/in-time", b"")).await;

    let second = lead(&options(&server.url(), &dirs[1])).await;
    assert!(second.number() > first.number());
    assert!(log.append(new_write("/too-late", b"")).await.is_err());
    assert!(first.ended().await.contains("another proxy leads"));
    assert_eq!(stored(&server).await, [1]);
}

#[tokio::test]
async fn a_commit_whose_answer_is_lost_is_applied_once() {
    let (server, dir) = (RedisServer::start().await, TempDir::new());
    let relay = Relay::to(&server);
    let term = lead(&options(&relay.url(), &dir)).await;
    let log = open_log(&term);
    log.subscribe(&node(1)).await.unwrap();

    relay.cut_after(|words| words.iter().any(|word| word.windows(5).any(|part| part == b"/once")));
    let _: () = ask(&server, &["CONFIG", "RESETSTAT"]).await;
    assert_eq!(append(&log, new_write("/once", b"")).await.0, Sequence(1));
    assert!(relay.has_cut());
    let calls: String = ask(&server, &["INFO", "commandstats"]).await;
    assert!(calls.contains("cmdstat_setrange:calls=1,"), "{calls}");
    assert_eq!(append(&log, new_write("/next", b"")).await.0, Sequence(2));
    assert_eq!(stored(&server).await, [1, 2]);
}

#[tokio::test]
async fn a_reservation_that_is_not_used_stops_no_commit() {
    let (server, dir) = (RedisServer::start().await, TempDir::new());
    let term = lead(&options(&server.url(), &dir)).await;
    let log = open_log(&term);
    log.subscribe(&node(1)).await.unwrap();

    let mut unused = Vec::new();
    for target in ["/first", "/second", "/third"] {
        unused.push(term.reserve());
        tokio::time::timeout(LIMIT, append(&log, new_write(target, b""))).await.expect("a commit");
    }
    assert_eq!(stored(&server).await, [1, 2, 3]);
}

#[tokio::test]
async fn nothing_is_confirmed_without_the_replica() {
    let (master, replica, dir) = (RedisServer::start().await, RedisServer::start().await, TempDir::new());
    let link = FaultLink::to(master.addr());
    let _: () = ask(&master, &["CONFIG", "SET", "repl-diskless-sync-delay", "0"]).await;
    let _: () = ask(&replica, &["REPLICAOF", "127.0.0.1", &link.addr().port().to_string()]).await;
    eventually("the replica to follow", LIMIT, async || {
        let (_, confirmed): ((), u32) = redis::pipe()
            .set("probe", 1)
            .add_command(redis::cmd("WAIT").arg(1).arg(100).clone())
            .query_async(&mut crate::support::redis::connection(&master).await)
            .await
            .unwrap();
        (confirmed == 1).then_some(())
    })
    .await;
    let term = lead(&RedisOptions { replicas: 1, ..options(&master.url(), &dir) }).await;
    let log = open_log(&term);
    log.subscribe(&node(1)).await.unwrap();

    link.blackhole();
    let mut appended = log.append(new_write("/waits", b""));
    assert!(tokio::time::timeout(Duration::from_millis(500), &mut appended).await.is_err());
    assert!(open_at(&log, &node(1)).await.is_empty(), "no node may get it either");
    link.heal();
    appended.await.unwrap();
    assert_eq!(sequences(&open_at(&log, &node(1)).await), [1]);
}

async fn master_and_replicas() -> (RedisServer, [RedisServer; 2]) {
    let (master, replicas) =
        (RedisServer::start().await, [RedisServer::start().await, RedisServer::start().await]);
    for server in replicas.iter().chain([&master]) {
        let _: () = ask(server, &["CONFIG", "SET", "repl-diskless-sync-delay", "0"]).await;
    }
    for replica in &replicas {
        let _: () = ask(replica, &["REPLICAOF", "127.0.0.1", &master.addr().port().to_string()]).await;
    }
    eventually("the replicas to follow", LIMIT, async || {
        (ask::<String>(&master, &["INFO", "replication"]).await.matches("=online").count() == 2).then_some(())
    })
    .await;
    (master, replicas)
}

fn sentinel(of: &RedisServer, quorum: u8, port: u16, dir: &TempDir) -> Process {
    let settings = format!(
        "port {port}\nbind 127.0.0.1\ndir {}\nsentinel monitor log 127.0.0.1 {} {quorum}\n",
        dir.display(),
        of.addr().port()
    );
    Program::new("redis-server").arg(dir.write("sentinel.conf", settings)).arg("--sentinel").start()
}

/// Waits until the obstacle and the problems of the members contain `words`. "none" stands for no obstacle.
async fn redundancy_says(options: &RedisOptions, words: &str) {
    eventually(words, LIMIT * 3, async || {
        let redundancy = connect(options).await.ok()?.redundancy().await.ok()?;
        let problems: Vec<_> = redundancy.members.into_iter().filter_map(|member| member.problem).collect();
        let text = redundancy.obstacle.map_or("none".to_owned(), |obstacle| obstacle + &problems.concat());
        text.contains(words).then_some(())
    })
    .await;
}

/// Three Sentinels with these ids, and the options of a log behind them.
fn sentinels(master: &RedisServer, ids: [&str; 3], dir: &TempDir) -> ([Process; 3], RedisOptions) {
    let mut hosts = Vec::new();
    let processes = ids.map(|id| {
        let port = free_port();
        hosts.push(format!("127.0.0.1:{port}"));
        let settings = format!(
            "port {port}\nbind 127.0.0.1\ndir {}\nsentinel myid {}\nsentinel monitor log 127.0.0.1 {} 2\n",
            dir.display(),
            id.repeat(40),
            master.addr().port()
        );
        Program::new("redis-server")
            .arg(dir.write(format!("{port}.conf"), settings))
            .arg("--sentinel")
            .start()
    });
    (processes, options(&format!("redis://{}?sentinel=log&replicas=1", hosts.join(",")), dir))
}

#[tokio::test]
async fn sentinels_with_the_same_id_are_an_obstacle() {
    let (master, _replicas) = master_and_replicas().await;
    let dir = TempDir::new();
    let (_sentinels, options) = sentinels(&master, ["a", "a", "a"], &dir);
    redundancy_says(&options, "sentinel myid").await;
}

#[tokio::test]
async fn replica_that_cannot_replace_the_master_is_an_obstacle() {
    let (master, replicas) = master_and_replicas().await;
    let dir = TempDir::new();
    let (_sentinels, options) = sentinels(&master, ["a", "b", "c"], &dir);
    redundancy_says(&options, "none").await;

    for (setting, wrong, right, words) in [
        ("appendonly", "no", "yes", "set `appendonly yes`"),
        ("replica-priority", "0", "100", "replica-priority 0"),
        ("min-replicas-to-write", "2", "0", "needs 3"),
    ] {
        let _: () = ask(&replicas[1], &["CONFIG", "SET", setting, wrong]).await;
        redundancy_says(&options, words).await;
        let _: () = ask(&replicas[1], &["CONFIG", "SET", setting, right]).await;
        redundancy_says(&options, "none").await;
    }
}

#[tokio::test]
async fn settings_that_change_at_the_master_after_the_start_are_an_obstacle() {
    let (master, _replicas) = master_and_replicas().await;
    let dir = TempDir::new();
    let (_sentinels, options) = sentinels(&master, ["a", "b", "c"], &dir);
    redundancy_says(&options, "none").await;
    let connection = connect(&options).await.unwrap();

    // The password comes last, because only the connections that are open can go on without it.
    for (setting, wrong, right) in [("appendfsync", "no", Some("always")), ("requirepass", "new", None)] {
        let _: () = ask(&master, &["CONFIG", "SET", setting, wrong]).await;
        let redundancy = connection.redundancy().await.unwrap();
        assert!(redundancy.obstacle.unwrap().contains("the master"));
        assert!(redundancy.members[0].problem.as_ref().unwrap().contains(setting));

        if let Some(right) = right {
            let _: () = ask(&master, &["CONFIG", "SET", setting, right]).await;
        }
    }
}

#[tokio::test]
async fn after_a_failover_commits_do_not_wait_for_the_sentinel_to_ask_the_new_master_for_its_run_id() {
    let ((master, _replicas), dir, port) = (master_and_replicas().await, TempDir::new(), free_port());
    let _sentinel = sentinel(&master, 1, port, &dir);
    let options = options(&format!("redis://127.0.0.1:{port}?sentinel=log&replicas=1"), &dir);
    eventually("the Sentinel to know the replicas", LIMIT, async || {
        let members = connect(&options).await.ok()?.redundancy().await.ok()?.members;
        // This is the last thing that is checked, and a single Sentinel never has others.
        let is_ready = |problem: &String| problem.contains("0 other Sentinel(s)");
        members.iter().all(|member| member.problem.as_ref().is_none_or(is_ready)).then_some(())
    })
    .await;
    let term = lead(&options).await;
    let log = open_log(&term);
    log.subscribe(&node(1)).await.unwrap();

    let client = redis::Client::open(format!("redis://127.0.0.1:{port}")).unwrap();
    let mut at_sentinel = client.get_connection().unwrap();
    let mut tell =
        |words: &str| redis::cmd("SENTINEL").arg(Vec::from_iter(words.split(' '))).exec(&mut at_sentinel);
    tell("SET log down-after-milliseconds 1000 failover-timeout 2000").unwrap();
    // It then never asks. Redis 6 has no such command, and asks after 10 s.
    let _ = tell("DEBUG info-period 3600000");
    term.wait_for_redis_while(|| true);
    drop(master);
    let appended = tokio::time::timeout(LIMIT * 3, append(&log, new_write("/after", b"")));
    appended.await.expect("the term goes on at the new master");
}

/// The order in which Sentinel loses writes: one replica is promoted, and the other still follows the old master.
#[tokio::test]
async fn a_master_that_the_sentinels_have_replaced_confirms_nothing_although_a_replica_follows_it() {
    let ((master, replicas), dir, port) = (master_and_replicas().await, TempDir::new(), free_port());
    // Its quorum is out of reach, so it does nothing by itself.
    let start_sentinel = |of: &RedisServer| sentinel(of, 9, port, &dir);
    let mut sentinel = start_sentinel(&master);
    let options = options(&format!("redis://127.0.0.1:{port}?sentinel=log&replicas=1"), &dir);
    eventually("the Sentinel", LIMIT, async || look(&options).await.ok()).await;
    let term = lead(&options).await;
    let log = open_log(&term);
    log.subscribe(&node(1)).await.unwrap();

    sentinel.kill9();
    tokio::time::sleep(Duration::from_secs(1)).await;
    let appended = tokio::time::timeout(LIMIT, append(&log, new_write("/on-all-replicas", b"")));
    appended.await.expect("what all replicas have needs no Sentinel");

    let _: () = ask(&replicas[0], &["REPLICAOF", "NO", "ONE"]).await;
    let mut appended = log.append(new_write("/would-be-lost", b""));
    assert!(tokio::time::timeout(Duration::from_secs(2), &mut appended).await.is_err());

    let _sentinel = start_sentinel(&replicas[0]);
    let _: () = ask(&replicas[1], &["REPLICAOF", "127.0.0.1", &replicas[0].addr().port().to_string()]).await;
    appended.await.expect("the term goes on at the new master");
    drop(master);
    assert_eq!(stored(&replicas[0]).await, [1, 2]);
}

#[tokio::test]
async fn a_body_beyond_the_size_of_a_string_is_refused_alone() {
    let (server, dir) = (RedisServer::start().await, TempDir::new());
    let _: () = ask(&server, &["CONFIG", "SET", "proto-max-bulk-len", "2mb"]).await;
    let term = lead(&options(&server.url(), &dir)).await;
    let log = open_log(&term);
    log.subscribe(&node(1)).await.unwrap();
    let (mut spool, piece) = (log.spool().await.unwrap(), bytes::Bytes::from(vec![7; 1 << 20]));
    spool.write(piece.clone()).await.and(spool.write(piece.clone()).await).unwrap();
    let refusal = spool.write(piece).await.unwrap_err().to_string();
    assert!(refusal.contains("proto-max-bulk-len"), "{refusal}");
    for _ in 0..50 {
        append(&log, new_write("/small", &[7; 60_000])).await;
    }
    assert_eq!(stored(&server).await.len(), 50);
}

#[tokio::test]
async fn near_maxmemory_only_appends_fail() {
    let (server, dir) = (RedisServer::start().await, TempDir::new());
    let term = lead(&options(&server.url(), &dir)).await;
    let log = open_log(&term);
    log.subscribe(&node(1)).await.unwrap();
    append(&log, new_write("/before", b"")).await;

    let _: () = ask(&server, &["CONFIG", "SET", "maxmemory", "1"]).await;
    let refusal =
        eventually("a refusal", LIMIT, async || log.append(new_write("/more", b"")).await.err()).await;
    assert!(refusal.to_string().contains("maxmemory"), "{refusal}");
    for pending in open_at(&log, &node(1)).await {
        begin(&log, &node(1), &pending.write).await;
        log.record_outcome(&node(1), &pending.write, delivered(1));
    }
    log.sync_records().await.unwrap();
    assert!(stored(&server).await.is_empty(), "deliveries are recorded, and a new leader can begin");

    let _: () = ask(&server, &["CONFIG", "SET", "maxmemory", "0"]).await;
    let other = TempDir::new();
    let term = lead(&options(&server.url(), &other)).await;
    append(&open_log(&term), new_write("/after", b"")).await;
}

#[tokio::test]
async fn a_missing_permission_is_named() {
    let (server, dir) = (RedisServer::start().await, TempDir::new());
    let limited = options(&format!("redis://log:secret@{}", server.addr()), &dir);
    let allow = async |except: &str| {
        let rights = format!(
            "ACL SETUSER log reset on >secret ~{{muster:spawn}}:* &{{muster:spawn}}:news +@read +@write +@scripting \
             +@pubsub +info +wait +config|get +hello +auth +select +ping {except}"
        );
        ask::<()>(&server, &rights.split_whitespace().collect::<Vec<_>>()).await;
    };
    for command in ["EVAL", "INFO", "SETRANGE", "HGETALL", "UNLINK", "PUBLISH", "SUBSCRIBE"] {
        allow(&format!("-{command}")).await;
        let error = look(&limited).await.unwrap_err();
        assert!(matches!(error, StoreError::Forbidden { .. }), "{command}: {error}");
        assert!(error.to_string().contains(command) && !error.to_string().contains("secret"), "{error}");
    }
    allow("").await;
    let term = lead(&limited).await;
    open_log(&term).subscribe(&node(1)).await.unwrap();
}

#[tokio::test]
async fn a_flushed_redis_is_refused() {
    let (server, dir) = (RedisServer::start().await, TempDir::new());
    let options = options(&server.url(), &dir);
    let (term, connection) = (lead(&options).await, connect(&options).await.unwrap());
    let (log, before) = (open_log(&term), connection.look(None).await.unwrap());
    log.subscribe(&node(1)).await.unwrap();

    let _: () = ask(&server, &["FLUSHALL"]).await;
    assert!(log.append(new_write("/nowhere", b"")).await.is_err());
    let error = connection.look(Some(&before)).await.unwrap_err().to_string();
    assert!(error.contains("not in this Redis any more"), "{error}");
    assert_eq!(ask::<u64>(&server, &["DBSIZE"]).await, 0);

    look(&options).await.unwrap();
    let error = connection.look(Some(&before)).await.unwrap_err().to_string();
    assert!(error.contains("replaced by a different one"), "{error}");
}
