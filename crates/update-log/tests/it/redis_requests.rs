//! Admin requests on a log in Redis, racing with other activity.

use std::sync::Arc;
use std::time::Duration;

use common::queue::Sequence;
use testkit::{RedisServer, Store, eventually};
use tokio::task::JoinSet;
use update_log::roles::*;
use update_log::{DeliveryState, LogError, PendingWrite, RedisLog, RewindError};

use crate::support::proxy::{Database, Proxy, ask};
use crate::support::{LIMIT, append, delivered, new_write, node, sequences};

/// Scripts over thousands of writes would stall the other clients of a shared server.
async fn server_for_bulk() -> RedisServer {
    RedisServer::start().await
}

/// A process that delivers to node 1 and records nothing before its next request.
async fn lazy(server: &impl Database) -> Proxy {
    let proxy = Proxy::with(server, |options| {
        Proxy::set_long_timeouts(options);
        options.outcome_delay = LIMIT;
    });
    proxy.log.subscribe(&node(1)).await.unwrap();
    proxy.claim(&node(1), 1).await;
    proxy
}

/// A process that retains nothing.
fn lets_go(server: &impl Database) -> Proxy {
    Proxy::with(server, |options| {
        Proxy::set_long_timeouts(options);
        (options.retain, options.retain_bytes) = (Duration::ZERO, 0);
    })
}

/// Appends this many writes.
async fn fill(log: &Arc<RedisLog>, count: usize) {
    let mut appends = JoinSet::new();
    for _ in 0..count {
        let log = log.clone();
        appends.spawn(async move { append(&*log, new_write("/a", b"x")).await });
    }
    appends.join_all().await;
}

/// Reads the pending writes of node 1, expecting `count`.
async fn pending(log: &Arc<RedisLog>, count: usize) -> Vec<PendingWrite> {
    let mut pending: Vec<PendingWrite> = Vec::new();
    while pending.len() < count {
        let from = pending.last().map_or(Sequence::FIRST, |last| last.write.sequence.next());
        let more = log.read(&node(1), from, count).await.unwrap();
        assert!(!more.is_empty(), "writes from {from} on are missing");
        pending.extend(more);
    }
    pending
}

/// Appends this many writes, and delivers them to node 1.
async fn deliver(log: &Arc<RedisLog>, count: usize) {
    fill(log, count).await;
    for one in pending(log, count).await {
        log.record_outcome(&node(1), &one.write, delivered(1));
    }
}

async fn all_recorded(log: &RedisLog) {
    eventually("all to be recorded", LIMIT, async || {
        log.refresh().await;
        (log.queue(&node(1))?.pending == 0).then_some(())
    })
    .await;
}

/// Stores an admin request for node 1 as another process would; `words` are the items of its Lua table.
async fn request(server: &impl Database, id: &str, words: &str) {
    let script = format!("return redis.call('HSET', KEYS[1], '{id}', cmsgpack.pack({{ {words} }}))");
    let _: u64 = ask(server, &["EVAL", &script, "1", &server.key("q:0")]).await;
}

#[tokio::test]
async fn a_sync_covers_what_was_delivered_a_moment_before() {
    let server = server_for_bulk().await;
    let a = lazy(&server).await;
    // More than one batch can record.
    deliver(&a.log, 5000).await;
    request(&server, "id", "'rewind', '1', '0'").await;
    a.log.run_admin_requests(&node(1)).await.unwrap();
    let last = a.log.read(&node(1), Sequence(4990), 20).await.unwrap();
    assert_eq!(sequences(&last), (4990..=5000).collect::<Vec<_>>());
}

#[tokio::test]
async fn a_batch_records_more_deliveries_than_it_appends() {
    let server = server_for_bulk().await;
    let a = lazy(&server).await;
    deliver(&a.log, 1000).await;
    append(&*a.log, new_write("/a", b"x")).await;
    let status = a.log.status(Sequence(1000)).await.unwrap().unwrap();
    assert_eq!(status.nodes[0].1.state, DeliveryState::Delivered);
}

#[tokio::test]
async fn the_cursor_passes_all_that_was_delivered_behind_an_open_write() {
    let server = server_for_bulk().await;
    let a = lazy(&server).await;
    fill(&a.log, 2500).await;
    let pending = pending(&a.log, 2500).await;
    // The first one last, and never the last one.
    for one in pending[1..2499].iter().chain(&pending[..1]) {
        a.log.record_outcome(&node(1), &one.write, delivered(1));
    }
    eventually("the cursor to follow", LIMIT, async || {
        a.log.refresh().await;
        let low: u64 = ask(&server, &["HGET", &server.key("slot:0"), "low"]).await;
        (low == 2500).then_some(())
    })
    .await;
}

/// The node had more writes than fit in one key.
#[tokio::test]
async fn nothing_is_left_of_a_removed_node() {
    let server = server_for_bulk().await;
    let a = lazy(&server).await;
    deliver(&a.log, 2500).await;
    all_recorded(&a.log).await;
    a.log.unsubscribe(&node(1), false).await.unwrap();
    let _b = lets_go(&server);
    eventually("all of the node to go", LIMIT, async || {
        let mut left = Vec::new();
        for keys in [&server.key("c:0:*"), &server.key("slot:0")] {
            left.extend(ask::<Vec<String>>(&server, &["KEYS", keys]).await);
        }
        left.is_empty().then_some(())
    })
    .await;
}

#[tokio::test]
async fn what_a_sync_has_not_come_to_yet_is_kept() {
    let server = Store::Redis.share().await;
    let a = lazy(&server).await;
    deliver(&a.log, 4).await;
    all_recorded(&a.log).await;
    // The rewind has started, and has yet to make 3 and 4 pending.
    request(&server, "begun", "'rewind', '3', '0', '5', '1'").await;
    let _b = lets_go(&server);
    eventually("the log to let go of the first", LIMIT, async || {
        a.log.status(Sequence(1)).await.unwrap().is_none().then_some(())
    })
    .await;
    a.log.run_admin_requests(&node(1)).await.unwrap();
    assert_eq!(sequences(&a.log.read(&node(1), Sequence::FIRST, 9).await.unwrap()), [3, 4]);
    // A rewind whose writes are gone anyway reports that.
    request(&server, "late", "'rewind', '1', '0', '5', '1'").await;
    a.log.run_admin_requests(&node(1)).await.unwrap();
    assert_eq!(ask::<String>(&server, &["GET", &server.key("a:late")]).await, "trimmed 3");
}

#[tokio::test]
async fn a_clone_does_not_end_a_sync_that_has_begun() {
    let server = Store::Redis.share().await;
    let a = lazy(&server).await;
    deliver(&a.log, 4).await;
    all_recorded(&a.log).await;
    // The rewind has yet to make 1 and 2 pending.
    request(&server, "begun", "'rewind', '1', '0', '3', '1'").await;
    a.log.begin_clone(&node(1), &node(2)).await.unwrap();
    assert_eq!(ask::<String>(&server, &["GET", &server.key("a:begun")]).await, "ok 2");
    assert_eq!(sequences(&a.log.read(&node(1), Sequence::FIRST, 9).await.unwrap()), [1, 2]);
}

#[tokio::test]
async fn a_sync_is_finished_after_an_outage_while_the_lease_is_held() {
    let server = Store::Redis.share().await;
    let a = lazy(&server).await;
    deliver(&a.log, 4).await;
    all_recorded(&a.log).await;
    // The rewind has started, and has yet to make 1 and 2 pending.
    request(&server, "begun", "'rewind', '1', '0', '3', '1'").await;
    a.link.cut();
    let mut outage = a.log.outage();
    tokio::time::timeout(LIMIT, outage.wait_for(Option::is_some)).await.unwrap().unwrap();
    let heal = async {
        // Longer than requests wait for a broken connection.
        tokio::time::sleep(Duration::from_millis(600)).await;
        a.link.heal();
    };
    let node = node(1);
    let (done, ()) = tokio::join!(a.log.run_admin_requests(&node), heal);
    done.unwrap();
    assert_eq!(sequences(&a.log.read(&node, Sequence::FIRST, 9).await.unwrap()), [1, 2]);
}

#[tokio::test]
async fn a_sync_of_a_node_that_is_being_parked_counts_every_write_once() {
    let server = server_for_bulk().await;
    let a = lazy(&server).await;
    fill(&a.log, 2500).await;
    // Another process has begun to park it, and has dropped nothing yet.
    let _: u64 = ask(&server, &["HSET", &server.key("slot:0"), "parked", "2501"]).await;
    assert_eq!(a.log.rewind(&node(1), None).await.unwrap(), 2500);
    for one in pending(&a.log, 2500).await {
        a.log.record_outcome(&node(1), &one.write, delivered(one.progress.attempts + 1));
    }
    all_recorded(&a.log).await;
    assert_eq!(a.log.usage().pending_bytes, 0);
}

#[tokio::test]
async fn a_node_that_is_synced_while_it_is_being_parked_is_not_parked_again() {
    let server = server_for_bulk().await;
    let (a, b) = (lazy(&server).await, Proxy::with_long_timeouts(&server));
    // More than one step can drop.
    fill(&a.log, 2500).await;
    b.link.delay(Duration::from_secs(1));
    let sync = async {
        eventually("the node to be parked", LIMIT, async || a.log.is_parked(&node(1)).then_some(())).await;
        assert_eq!(a.log.rewind(&node(1), None).await.unwrap(), 2500);
        b.link.heal();
    };
    let (parked, ()) = tokio::join!(b.log.park(&node(1)), sync);
    parked.unwrap();
    a.log.refresh().await;
    assert!(!a.log.is_parked(&node(1)));
    assert_eq!(a.log.queue(&node(1)).unwrap().pending, 2500);
}

#[tokio::test]
async fn nobody_waits_for_a_result_that_is_gone() {
    let server = Store::Redis.share().await;
    let (a, b) = (lazy(&server).await, Proxy::with_long_timeouts(&server));
    let syncing = tokio::spawn(async move { b.log.rewind(&node(1), None).await });
    eventually("the request", LIMIT, async || a.log.take_admin_request(&node(1)).then_some(())).await;
    let _: u64 = ask(&server, &["DEL", &server.key("q:0")]).await;
    let gone = tokio::time::timeout(LIMIT, syncing).await.unwrap().unwrap();
    assert!(matches!(gone, Err(RewindError::Log(LogError::Unanswered { .. }))), "{gone:?}");
}
