//! A log in a Redis that is unavailable, loses data or is out of memory.

use std::sync::Arc;
use std::time::{Duration, Instant};

use common::queue::Sequence;
use testkit::{Program, RedisServer, Share, Store, TempDir, eventually, free_port};
use update_log::roles::*;
use update_log::{
    AppendError, Appended, DeliveryState, Durability, LogError, RedisLog, RedisLogOptions, RedisOpenError,
    WriteBody,
};

use crate::support::proxy::{Database, Proxy, ask, failure};
use crate::support::{
    LIMIT, NewWrite, Tokens, append, begin, delivered, keyed, new_write, node, open_at, sequences,
};

#[tokio::test]
async fn without_redis_writes_are_refused_at_once_and_all_goes_on_when_it_is_back() {
    let mut server = RedisServer::start().await;
    let a = Proxy::with(&server, |options| options.timeout = LIMIT);
    a.log.subscribe(&node(1)).await.unwrap();
    a.claim(&node(1), 1).await;
    append(&*a.log, new_write("/1", b"x")).await;
    let pending = open_at(&*a.log, &node(1)).await;
    begin(&*a.log, &node(1), &pending[0].write).await;
    server.process().kill9();
    let mut outage = a.log.outage();
    tokio::time::timeout(LIMIT, outage.wait_for(Option::is_some)).await.unwrap().unwrap();
    // A moment later, appends no longer wait for a reconnect.
    eventually("refusals", LIMIT, async || {
        matches!(
            a.log.append(new_write("/no", b"x")).await,
            Err(AppendError::Log(LogError::Unavailable { .. }))
        )
        .then_some(())
    })
    .await;
    let begun = Instant::now();
    for _ in 0..20 {
        let refused = a.log.append(new_write("/no", b"x")).await;
        assert!(matches!(refused, Err(AppendError::Log(LogError::Unavailable { .. }))));
    }
    assert!(begun.elapsed() < LIMIT, "refused {:?} later", begun.elapsed());
    // What was delivered meanwhile is recorded later; what is in memory can be read.
    assert_eq!(sequences(&open_at(&*a.log, &node(1)).await), [1]);
    assert_eq!((a.log.nodes(), a.log.queue(&node(1)).is_some()), (vec![node(1)], true));
    a.log.record_outcome(&node(1), &pending[0].write, delivered(1));
    assert!(a.log.failed(&node(1), Sequence(1), failure(1)).await.is_err());
    server.restart().await;
    eventually("the log to be back", LIMIT, async || {
        a.log.append(new_write("/2", b"x")).await.ok().map(drop)
    })
    .await;
    assert_eq!(sequences(&open_at(&*a.log, &node(1)).await), [2], "no refused write is there");
    eventually("the finishing to be recorded", LIMIT, async || {
        let status = a.log.status(Sequence(1)).await.ok()??;
        (status.nodes[0].1.state == DeliveryState::Delivered).then_some(())
    })
    .await;
    assert_eq!(a.log.usage().lost, 0);
}

#[tokio::test]
async fn a_write_whose_answer_is_lost_is_there_once_or_never() {
    let server = Store::Redis.share().await;
    let a = Proxy::new(&server);
    a.log.subscribe(&node(1)).await.unwrap();
    append(&*a.log, new_write("/1", b"x")).await;
    // A disconnect or stall shorter than the reconnect timeout: the append is answered once the link is back.
    // On a busy machine that may take longer, and the append is then refused or in doubt.
    let (mut refused, mut in_doubt) = (Vec::new(), Vec::new());
    for wait in [0u64, 400, 100] {
        for round in 0.. {
            assert!(round < 100, "none was answered after {wait} ms");
            let log = a.log.clone();
            if wait > 0 {
                a.link.blackhole();
            }
            let target = format!("/{wait}/{round}");
            let next = new_write(&target, b"x");
            let appending = tokio::spawn(async move { log.append(next).await });
            tokio::time::sleep(Duration::from_millis(wait)).await;
            a.link.reset();
            a.link.heal();
            match appending.await.unwrap() {
                Ok(Appended::New { .. }) => break,
                Err(AppendError::Log(LogError::Unavailable { .. })) => refused.push(target),
                Err(AppendError::InDoubt { .. }) => in_doubt.push(target),
                other => panic!("{:?}", other.err()),
            }
            // Otherwise a busy machine is still connecting when the next round breaks the link.
            eventually("the log to be back", LIMIT, async || {
                a.log.append(new_write("/sound", b"x")).await.ok().map(drop)
            })
            .await;
        }
    }
    // A longer outage leaves it in doubt. Data that the link held back arrives late, and must not be
    // executed.
    let before = in_doubt.len();
    for round in 0.. {
        assert!(round < 40, "none was in doubt");
        a.link.blackhole();
        let target = format!("/in-doubt/{round}");
        match a.log.append(new_write(&target, b"x")).await {
            Err(AppendError::InDoubt { .. }) => in_doubt.push(target),
            // It had not been sent when the link was found dead.
            Err(AppendError::Log(LogError::Unavailable { .. })) => refused.push(target),
            other => panic!("{:?}", other.err()),
        }
        a.link.heal();
        eventually("the log to be back", LIMIT, async || {
            a.log.append(new_write("/sound", b"x")).await.ok().map(drop)
        })
        .await;
        if in_doubt.len() == before + 3 {
            break;
        }
    }
    let pending = open_at(&*a.log, &node(1)).await;
    let times = |target: &str| pending.iter().filter(|one| *one.write.target == *target).count();
    for one in pending.iter().filter(|one| &*one.write.target != "/sound") {
        assert_eq!(times(&one.write.target), 1, "{}", one.write.target);
    }
    for target in &refused {
        assert_eq!(times(target), 0, "{target} was known not to be taken");
    }
}

#[tokio::test]
async fn a_redis_that_lost_its_end_is_noticed_and_no_sequence_is_given_twice() {
    let mut server = RedisServer::start().await;
    let (a, b) = (Proxy::with_long_timeouts(&server), Proxy::with_long_timeouts(&server));
    a.log.subscribe(&node(1)).await.unwrap();
    a.claim(&node(1), 1).await;
    for number in 1..=5 {
        append(&*a.log, new_write(&format!("/{number}"), b"x")).await;
    }
    let kept = TempDir::new();
    copy(server.folder(), &kept);
    for number in 6..=9 {
        append(&*a.log, new_write(&format!("/{number}"), b"lost")).await;
    }
    eventually("b to know them", LIMIT, async || (b.log.tail().borrow().0 == 10).then_some(())).await;
    // Another server with the same data, except for the end of the log.
    server.process().kill9();
    std::fs::remove_dir_all(server.folder().join("appendonlydir")).unwrap();
    copy(&kept, server.folder());
    server.restart().await;
    for log in [&a.log, &b.log] {
        eventually("the loss to be reported", LIMIT, async || (log.usage().lost > 0).then_some(())).await;
        assert_eq!(log.usage().lost, 4);
    }
    let (sequence, _) = append(&*b.log, new_write("/10", b"new")).await;
    assert_eq!(sequence, Sequence(10));
    eventually("the claim to be read anew", LIMIT, async || {
        let pending = a.log.read(&node(1), Sequence::FIRST, 100).await.ok()?;
        (sequences(&pending) == [1, 2, 3, 4, 5, 10]).then_some(())
    })
    .await;
    let pending = open_at(&*a.log, &node(1)).await;
    assert!(pending[0].progress.attempts >= 1, "an attempt may have been lost with the end");
    for one in &pending {
        begin(&*a.log, &node(1), &one.write).await;
        a.log.record_outcome(&node(1), &one.write, delivered(one.progress.attempts + 1));
    }
    eventually("all to be delivered", LIMIT, async || {
        let queue = b.log.queue(&node(1))?;
        (queue.pending == 0 && queue.cursor.low() == Sequence(11)).then_some(())
    })
    .await;
    assert!(a.log.status(Sequence(7)).await.unwrap().is_none());
    // A restart that loses nothing does not report it again.
    server.restart().await;
    eventually("the log to be back", LIMIT, async || {
        a.log.append(new_write("/11", b"x")).await.ok().map(drop)
    })
    .await;
    assert_eq!(a.log.usage().lost, 4);
}

#[tokio::test]
async fn a_clock_that_is_set_back_after_a_failover_keeps_nobody_waiting() {
    let server = Store::Redis.share().await;
    let a = Proxy::with_long_timeouts(&server);
    a.log.subscribe(&node(1)).await.unwrap();
    let time: Vec<u64> = ask(&server, &["TIME"]).await;
    let in_a_minute = ((time[0] + 60) * 1000).to_string();
    let _: u64 = ask(&server, &["HSET", &server.key("meta"), "gather_until", &in_a_minute]).await;
    tokio::time::timeout(LIMIT, append(&*a.log, new_write("/1", b"x"))).await.unwrap();
}

fn copy(from: &std::path::Path, to: &std::path::Path) {
    let copied = std::process::Command::new("cp").arg("-a").arg(from.join("appendonlydir")).arg(to).status();
    assert!(copied.unwrap().success());
}

#[tokio::test]
async fn a_process_whose_session_has_expired_has_lost_nothing() {
    let server = Store::Redis.share().await;
    let a = Proxy::with_long_timeouts(&server);
    a.log.subscribe(&node(1)).await.unwrap();
    append(&*a.log, new_write("/1", b"x")).await;
    a.link.cut();
    let sessions: Vec<String> = ask(&server, &["KEYS", &server.key("s:*")]).await;
    assert_eq!(sessions.len(), 1);
    let _: u64 = ask(&server, &["DEL", &sessions[0], &server.key("sessions")]).await;
    a.link.heal();
    eventually("the log to be back", LIMIT, async || {
        a.log.append(new_write("/2", b"x")).await.ok().map(drop)
    })
    .await;
    assert_eq!(a.log.usage().lost, 0);
    assert_eq!(sequences(&open_at(&*a.log, &node(1)).await), [1, 2]);
}

#[tokio::test]
async fn lost_log_is_reported_not_recreated() {
    let server = RedisServer::start().await;
    let a = Proxy::with(&server, |options| options.timeout = LIMIT);
    a.log.subscribe(&node(1)).await.unwrap();
    append(&*a.log, new_write("/1", b"x")).await;
    let _: String = ask(&server, &["FLUSHALL"]).await;
    eventually("refusals", LIMIT, async || {
        let refused = a.log.append(new_write("/2", b"x")).await.err()?.to_string();
        refused.contains("not in this Redis any more").then_some(())
    })
    .await;
    assert_eq!(ask::<u64>(&server, &["DBSIZE"]).await, 0);
}

#[tokio::test]
async fn a_redis_that_may_lose_writes_is_refused_unless_durability_is_relaxed() {
    let server = RedisServer::start().await;
    for (setting, value, sound) in [
        ("appendfsync", "everysec", "always"),
        ("maxmemory-policy", "allkeys-lru", "noeviction"),
        ("appendonly", "no", "yes"),
    ] {
        let _: String = ask(&server, &["CONFIG", "SET", setting, value]).await;
        let dir = TempDir::new();
        let mut options = RedisLogOptions::new(&server.url(), dir.join("spool")).unwrap();
        let refused = RedisLog::open(options.clone(), Arc::new(Tokens::default())).unwrap_err();
        assert!(matches!(refused, RedisOpenError::Unsafe { .. }) && refused.exit_code() == 78);
        assert!(refused.to_string().contains(&format!("{setting} {value}")), "{refused}");
        options.durability = Durability::Relaxed;
        RedisLog::open(options, Arc::new(Tokens::default())).unwrap();
        let _: String = ask(&server, &["CONFIG", "SET", setting, sound]).await;
    }
    let dir = TempDir::new();
    let nowhere = format!("redis://127.0.0.1:{}", free_port());
    let options = RedisLogOptions::new(&nowhere, dir.join("spool")).unwrap();
    let refused = RedisLog::open(options, Arc::new(Tokens::default())).unwrap_err();
    assert!(matches!(refused, RedisOpenError::Unavailable { .. }) && refused.exit_code() == 1);
    assert!(RedisLogOptions::new("redis://h?stream=a{b", dir.join("spool")).is_err());
}

#[tokio::test]
async fn what_waits_for_a_replica_survives_the_failover() {
    let (master, replica) = (RedisServer::start().await, RedisServer::start().await);
    let port = master.addr().port().to_string();
    let _: String = ask(&replica, &["REPLICAOF", "127.0.0.1", &port]).await;
    let folder = TempDir::new();
    let sentinel_port = free_port().to_string();
    let config = format!(
        "port {sentinel_port}\nbind 127.0.0.1\ndir {}\nsentinel monitor log 127.0.0.1 {port} 1\n\
         sentinel down-after-milliseconds log 30000\nsentinel failover-timeout log 3000\n",
        folder.display()
    );
    let path = folder.write("sentinel.conf", config);
    let _sentinel = Program::new("redis-server").arg(path.as_os_str()).arg("--sentinel").start();
    let url = format!("redis://127.0.0.1:{sentinel_port}?sentinel=log&replicas=1&stream=it");
    let (dir, tokens) = (TempDir::new(), Arc::new(Tokens::default()));
    let options = RedisLogOptions::new(&url, dir.join("spool")).unwrap();
    let log = eventually("the log by way of the Sentinel", LIMIT, async || {
        RedisLog::open(options.clone(), tokens.clone()).ok()
    })
    .await;
    log.subscribe(&node(1)).await.unwrap();
    eventually("the replica to have caught up", LIMIT, async || {
        log.append(new_write("/0", b"x")).await.ok().map(drop)
    })
    .await;
    let before = log.tail().borrow().0;
    for number in before..before + 20 {
        let (sequence, _) = append(&*log, new_write(&format!("/{number}"), b"x")).await;
        assert_eq!(sequence.0, number);
    }
    let client = redis::Client::open(format!("redis://127.0.0.1:{sentinel_port}")).unwrap();
    eventually("the Sentinel to know the replica", LIMIT, async || {
        let mut sentinel = client.get_multiplexed_async_connection().await.ok()?;
        let mut command = redis::cmd("SENTINEL");
        command.arg("replicas").arg("log");
        let replicas: redis::Value = command.query_async(&mut sentinel).await.ok()?;
        matches!(replicas, redis::Value::Array(ref all) if !all.is_empty()).then_some(())
    })
    .await;
    drop(master);
    // Only now may the Sentinel be quick: earlier, it would have replaced a master that merely stalled.
    eventually("the Sentinel to take the setting", LIMIT, async || {
        let mut sentinel = client.get_multiplexed_async_connection().await.ok()?;
        let mut command = redis::cmd("SENTINEL");
        command.arg("set").arg("log").arg("down-after-milliseconds").arg(500);
        let reply: redis::Value = command.query_async(&mut sentinel).await.ok()?;
        matches!(reply, redis::Value::Okay).then_some(())
    })
    .await;
    // The new master has no replicas, so its writes are reported as in doubt.
    let missing_replicas = eventually("the new master to take writes", LIMIT * 2, async || {
        match log.append(new_write("/after", b"x")).await {
            Err(AppendError::InDoubt { what }) if what.contains("0 of 1 replicas") => Some(what),
            _ => None,
        }
    })
    .await;
    assert!(missing_replicas.contains("Redis has it"), "{missing_replicas}");
    assert_eq!(log.usage().lost, 0);
    let pending = open_at(&*log, &node(1)).await;
    assert!(sequences(&pending).starts_with(&(1..before + 20).collect::<Vec<_>>()));
}

#[tokio::test]
async fn a_redis_without_memory_refuses_writes_and_what_was_delivered_is_recorded_later() {
    let server = RedisServer::start().await;
    let a = Proxy::with(&server, |options| options.timeout = LIMIT);
    a.log.subscribe(&node(1)).await.unwrap();
    a.claim(&node(1), 1).await;
    append(&*a.log, keyed("/1", b"x", 1)).await;
    let pending = open_at(&*a.log, &node(1)).await;
    begin(&*a.log, &node(1), &pending[0].write).await;
    let _: String = ask(&server, &["CONFIG", "SET", "maxmemory", "1"]).await;
    eventually("a refusal that says why", LIMIT, async || {
        let refused = a.log.append(keyed("/2", b"x", 2)).await.err()?.to_string();
        refused.contains("maxmemory").then_some(())
    })
    .await;
    a.log.record_outcome(&node(1), &pending[0].write, delivered(1));
    let refused = a.log.append(keyed("/3", b"x", 3)).await;
    assert!(matches!(refused, Err(AppendError::Log(LogError::Unavailable { .. }))));
    let _: String = ask(&server, &["CONFIG", "SET", "maxmemory", "0"]).await;
    // With a key, so that an unanswered attempt is deduplicated.
    eventually("the log to be back", LIMIT, async || a.log.append(keyed("/4", b"x", 4)).await.ok().map(drop))
        .await;
    let pending = open_at(&*a.log, &node(1)).await;
    let targets: Vec<_> = pending.iter().map(|one| &*one.write.target).collect();
    assert_eq!((targets, pending[0].write.sequence), (vec!["/4"], Sequence(2)));
    eventually("the finishing to be recorded", LIMIT, async || {
        let queue = a.log.queue(&node(1))?;
        // With memory short, the log drops what every node has.
        let status = a.log.status(Sequence(1)).await.ok()?;
        let is_delivered = status.is_none_or(|status| status.nodes[0].1.state == DeliveryState::Delivered);
        (queue.pending == 1 && is_delivered).then_some(())
    })
    .await;
}

#[tokio::test]
async fn results_after_a_loss_are_not_recorded_without_the_lost_ones() {
    let mut server = RedisServer::start().await;
    let a = Proxy::with_long_timeouts(&server);
    a.log.subscribe(&node(1)).await.unwrap();
    a.claim(&node(1), 1).await;
    for number in 1..=2 {
        append(&*a.log, new_write(&format!("/{number}"), b"x")).await;
    }
    let kept = TempDir::new();
    copy(server.folder(), &kept);
    let pending = open_at(&*a.log, &node(1)).await;
    begin(&*a.log, &node(1), &pending[0].write).await;
    a.log.record_outcome(&node(1), &pending[0].write, delivered(1));
    eventually("the first to be recorded", LIMIT, async || {
        // One was pending between the two appends as well.
        a.log.refresh().await;
        (a.log.queue(&node(1))?.pending == 1).then_some(())
    })
    .await;
    server.process().kill9();
    std::fs::remove_dir_all(server.folder().join("appendonlydir")).unwrap();
    copy(&kept, server.folder());
    // Delivered while Redis is unavailable: recording it and resending the first write would undo it.
    begin(&*a.log, &node(1), &pending[1].write).await;
    a.log.record_outcome(&node(1), &pending[1].write, delivered(1));
    server.restart().await;
    eventually("the claim to end", LIMIT, async || (!a.log.is_claimed(&node(1))).then_some(())).await;
    a.claim(&node(1), 2).await;
    assert_eq!(sequences(&open_at(&*a.log, &node(1)).await), [1, 2], "both again, in order");
}

#[tokio::test]
async fn full_redis_recovers_once_pending_writes_are_delivered() {
    let server = RedisServer::start().await;
    let a = Proxy::with_long_timeouts(&server);
    a.log.subscribe(&node(1)).await.unwrap();
    a.claim(&node(1), 1).await;
    let used: String = ask(&server, &["INFO", "memory"]).await;
    let used = used.lines().find_map(|line| line.strip_prefix("used_memory:")).unwrap();
    let limit = used.trim().parse::<u64>().unwrap() + (4 << 20);
    let _: String = ask(&server, &["CONFIG", "SET", "maxmemory", &limit.to_string()]).await;
    let body = [7; 50_000];
    let refused = loop {
        match a.log.append(new_write("/k", &body)).await {
            Ok(_) => {}
            Err(error) => break error.to_string(),
        }
    };
    assert!(refused.contains("maxmemory"), "{refused}");
    // A new process can still connect.
    let b = Proxy::with_long_timeouts(&server);
    for one in open_at(&*a.log, &node(1)).await {
        begin(&*a.log, &node(1), &one.write).await;
        a.log.record_outcome(&node(1), &one.write, delivered(1));
    }
    eventually("writes to be taken again", LIMIT, async || {
        b.log.append(new_write("/k", &body)).await.ok().map(drop)
    })
    .await;
}

async fn bodies(server: &Share) -> usize {
    ask::<Vec<String>>(server, &["KEYS", "*:b:*"]).await.len()
}

async fn spooled(log: &RedisLog) -> WriteBody {
    let mut spool = log.spool().await.unwrap();
    spool.write(vec![7; 2 << 20].into()).await.unwrap();
    WriteBody::Spooled(spool.finish().await.unwrap())
}

#[tokio::test]
async fn a_large_body_that_no_write_has_takes_no_space() {
    let server = Store::Redis.share().await;
    let a = Proxy::with_long_timeouts(&server);
    a.log.subscribe(&node(1)).await.unwrap();
    let taken = append(&*a.log, NewWrite { body: spooled(&a.log).await, ..keyed("/1", b"x", 1) }).await;
    // A duplicate; one refused because its key belongs to another write; and one aborted halfway.
    let again = a.log.append(NewWrite { body: spooled(&a.log).await, ..keyed("/1", b"x", 1) }).await;
    assert!(matches!(again, Ok(Appended::Known { .. })));
    let other = a.log.append(NewWrite { body: spooled(&a.log).await, ..keyed("/1", b"y", 1) }).await;
    assert!(matches!(other, Ok(Appended::KeyReused { .. })));
    let mut broken_off = a.log.spool().await.unwrap();
    broken_off.write(vec![7; 2 << 20].into()).await.unwrap();
    drop(broken_off);
    eventually("one body to be left", LIMIT, async || (bodies(&server).await == 1).then_some(())).await;
    assert_eq!((taken.0, open_at(&*a.log, &node(1)).await[0].write.body.len()), (Sequence(1), 2 << 20));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn what_was_delivered_is_recorded_however_much_is_written() {
    // Its own: 250 writers saturate it.
    let server = RedisServer::start().await;
    let a = Proxy::with(&server, |options| {
        Proxy::set_long_timeouts(options);
        options.max_pending_bytes = 64 << 20;
    });
    a.log.subscribe(&node(1)).await.unwrap();
    a.claim(&node(1), 1).await;
    append(&*a.log, new_write("/1", b"x")).await;
    let pending = open_at(&*a.log, &node(1)).await;
    begin(&*a.log, &node(1), &pending[0].write).await;
    let writers: Vec<_> = (0..250)
        .map(|_| {
            let log = a.log.clone();
            tokio::spawn(async move {
                loop {
                    // Full or not: it goes into a batch.
                    let _ = log.append(new_write("/k", &[7; 60_000])).await;
                }
            })
        })
        .collect();
    eventually("the writers to write", LIMIT, async || (a.log.tail().borrow().0 > 250).then_some(())).await;
    a.log.record_outcome(&node(1), &pending[0].write, delivered(1));
    eventually("the finishing to be recorded", LIMIT, async || {
        let status = a.log.status(Sequence(1)).await.ok()??;
        (status.nodes[0].1.state == DeliveryState::Delivered).then_some(())
    })
    .await;
    writers.iter().for_each(tokio::task::JoinHandle::abort);
}
