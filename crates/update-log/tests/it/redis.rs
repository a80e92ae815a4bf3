//! Several processes on one log in Redis: what each learns from the others.

use std::sync::Arc;
use std::time::Duration;

use common::queue::Sequence;
use testkit::{Program, RedisServer, Store, TempDir, eventually, free_port};
use update_log::roles::*;
use update_log::{
    Appended, DeliveryOutcome, DeliveryState, LogError, RedisLog, RedisLogOptions, ResponseBody, ShareError,
    Tracker, WriteBody,
};

use crate::support::proxy::{Proxy, ask, failure};
use crate::support::{
    LIMIT, NewWrite, Tokens, answer, append, begin, delivered, keyed, new_write, node, open_at, sequences,
};

#[tokio::test]
async fn client_gets_the_answer_received_by_another_process() {
    let server = Store::Redis.share().await;
    let (a, b) = (Proxy::with_long_timeouts(&server), Proxy::with_long_timeouts(&server));
    for port in [1, 2] {
        a.log.subscribe(&node(port)).await.unwrap();
    }
    b.claim(&node(1), 1).await;
    b.claim(&node(2), 1).await;
    let mut tail = b.log.tail();
    let (sequence, tracker) = append(&*a.log, new_write("/1", b"x")).await;
    assert_eq!(tracker.nodes.len(), 2);
    tokio::time::timeout(LIMIT, tail.wait_for(|tail| *tail > sequence)).await.unwrap().unwrap();
    let pending = open_at(&*b.log, &node(1)).await;
    assert!(pending[0].write.appended.is_some(), "it has only just come");
    // A streamed response is only for a client that is waiting or about to.
    let own = |tracker: &Tracker| (tracker.own, tracker.is_awaited(tracker.own));
    assert_eq!(own(&tracker), (true, true));
    assert_eq!(pending[0].write.tracker.as_deref().map(own), Some((false, false)));
    assert!(b.log.begin_attempt(&node(2), sequence).await);
    b.log.failed(&node(2), sequence, failure(1)).await.unwrap();
    begin(&*b.log, &node(1), &pending[0].write).await;
    b.log.record_outcome(&node(1), &pending[0].write, delivered(1));
    let received = tracker.wait_for(|reports| {
        let finished = reports.iter().find(|report| report.finished)?;
        Some((finished.caught_up, finished.digest, finished.answer.clone().unwrap()))
    });
    let (caught_up, digest, response) = tokio::time::timeout(LIMIT, received).await.unwrap();
    assert!(caught_up && response.status == 200 && response.headers.text("x-answer") == Some("yes"));
    assert_eq!(digest, 0x0102_0304_0506_0708);
    assert!(matches!(&response.body, ResponseBody::Whole(body) if body == "done"));
    assert!(tracker.reports().iter().any(|report| !report.finished && report.node == node(2)));
    // The other way around, and once more while the link is down: what was missed is read later.
    let (sequence, tracker) = append(&*a.log, new_write("/2", b"x")).await;
    eventually("the write to come", LIMIT, async || (*b.log.tail().borrow() > sequence).then_some(())).await;
    a.link.cut();
    let pending = open_at(&*b.log, &node(1)).await;
    begin(&*b.log, &node(1), &pending[0].write).await;
    b.log.record_outcome(&node(1), &pending[0].write, delivered(1));
    eventually("the finishing to be recorded", LIMIT, async || {
        (b.log.queue(&node(1))?.pending == 0).then_some(())
    })
    .await;
    assert!(tracker.reports().is_empty());
    a.link.heal();
    let received = tracker.wait_for(|reports| reports.iter().find(|report| report.finished)?.answer.clone());
    let response = tokio::time::timeout(LIMIT, received).await.unwrap();
    assert!(matches!(&response.body, ResponseBody::Whole(body) if body == "done"));
}

#[tokio::test]
async fn processes_that_race_for_a_key_make_one_write() {
    let server = Store::Redis.share().await;
    let proxies: Vec<_> = (0..3).map(|_| Proxy::with_long_timeouts(&server)).collect();
    proxies[0].log.subscribe(&node(1)).await.unwrap();
    for round in 1..=20u8 {
        let racing: Vec<_> = (0..24)
            .map(|racer| {
                let log = proxies[racer % 3].log.clone();
                tokio::spawn(async move { log.append(keyed("/k", b"same", round)).await.unwrap() })
            })
            .collect();
        let mut new = 0;
        for one in racing {
            match one.await.unwrap() {
                Appended::New { sequence, .. } => {
                    assert_eq!(sequence.0, u64::from(round));
                    new += 1;
                }
                Appended::Known { sequence, tracker, .. } => {
                    assert!(sequence.0 == u64::from(round) && tracker.is_some());
                }
                Appended::KeyReused { .. } => panic!("the body is the same"),
            }
        }
        assert_eq!(new, 1);
    }
    // A repeated request at another proxy waits for the response, and gets it.
    let Appended::Known { tracker: Some(tracker), answer: None, .. } =
        proxies[1].log.append(keyed("/k", b"same", 1)).await.unwrap()
    else {
        panic!("it is open")
    };
    proxies[2].claim(&node(1), 1).await;
    let pending = open_at(&*proxies[2].log, &node(1)).await;
    begin(&*proxies[2].log, &node(1), &pending[0].write).await;
    proxies[2].log.record_outcome(&node(1), &pending[0].write, delivered(1));
    let received = tracker.wait_for(|reports| reports.iter().find(|report| report.finished)?.answer.clone());
    assert_eq!(tokio::time::timeout(LIMIT, received).await.unwrap().status, 200);
}

#[tokio::test]
async fn stale_lease_cannot_record_results() {
    let server = Store::Redis.share().await;
    let (a, b) = (Proxy::with_long_timeouts(&server), Proxy::with_long_timeouts(&server));
    a.log.subscribe(&node(1)).await.unwrap();
    assert!(matches!(a.log.claim(&node(1)).await, Err(LogError::Stale(_))), "there is no lease");
    a.claim(&node(1), 5).await;
    for number in 1..=3 {
        append(&*a.log, new_write(&format!("/{number}"), b"x")).await;
    }
    let pending = open_at(&*a.log, &node(1)).await;
    for one in &pending {
        begin(&*a.log, &node(1), &one.write).await;
    }
    let claims = a.log.claims();
    b.claim(&node(1), 6).await;
    assert!(a.log.is_claimed(&node(1)), "it does not know of it yet");
    a.log.record_outcome(&node(1), &pending[0].write, delivered(1));
    assert!(matches!(a.log.failed(&node(1), Sequence(2), failure(1)).await, Err(LogError::Stale(_))));
    eventually("the lost claim to be noticed", LIMIT, async || {
        (!a.log.is_claimed(&node(1)) && claims.has_changed().unwrap()).then_some(())
    })
    .await;
    let dead = DeliveryOutcome::Dead { attempts: 1, status: 0, error: "x".into() };
    a.log.record_outcome(&node(1), &pending[2].write, dead);
    assert!(!a.log.reject(Sequence(2), answer(500, b"")).await);
    assert!(!a.log.begin_attempt(&node(1), Sequence(2)).await);
    assert!(matches!(a.log.claim(&node(1)).await, Err(LogError::Stale(_))), "its token is old");
    a.log.close().await.unwrap();
    let pending = open_at(&*b.log, &node(1)).await;
    assert_eq!(sequences(&pending), [1, 2, 3]);
    // An attempt may have been in flight at the takeover.
    assert!(pending.iter().all(|one| one.progress.attempts == 1 && one.progress.first_status == 0));
    assert!(b.log.dead_letters(None).await.unwrap().is_empty());
    // A clean release leaves the attempt counts unchanged.
    b.log.release(&node(1)).await.unwrap();
    let c = Proxy::with_long_timeouts(&server);
    c.claim(&node(1), 7).await;
    assert_eq!(open_at(&*c.log, &node(1)).await[0].progress.attempts, 1);
}

#[tokio::test]
async fn logs_of_one_name_in_two_databases_do_not_affect_each_other() {
    // Its own: it needs two databases of one server.
    let server = RedisServer::start().await;
    let [busy, quiet] = [0, 1].map(|database| {
        Proxy::with(&server, |options| {
            Proxy::set_long_timeouts(options);
            options.url.db = database;
        })
    });
    for proxy in [&busy, &quiet] {
        proxy.log.subscribe(&node(1)).await.unwrap();
    }
    for _ in 0..3 {
        append(&*busy.log, new_write("/busy", b"x")).await;
    }
    // Its answer arrives after the other log's notifications.
    let (sequence, _) = append(&*quiet.log, new_write("/quiet", b"x")).await;
    assert_eq!((sequence.0, quiet.log.tail().borrow().0), (1, 2));
}

#[tokio::test]
async fn a_process_whose_new_claim_is_refused_gives_up_the_old_one() {
    let server = Store::Redis.share().await;
    let (a, b) = (Proxy::with_long_timeouts(&server), Proxy::with_long_timeouts(&server));
    a.log.subscribe(&node(1)).await.unwrap();
    a.claim(&node(1), 5).await;
    b.claim(&node(1), 6).await;
    assert!(matches!(a.log.claim(&node(1)).await, Err(LogError::Stale(_))));
    assert!(!a.log.is_claimed(&node(1)), "else it shows the node as it was then");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_write_is_rejected_or_sent_and_never_both() {
    let server = Store::Redis.share().await;
    let (a, b) = (Proxy::with_long_timeouts(&server), Proxy::with_long_timeouts(&server));
    for port in [1, 2] {
        a.log.subscribe(&node(port)).await.unwrap();
    }
    a.claim(&node(1), 1).await;
    b.claim(&node(2), 1).await;
    let (mut rejected, mut sent) = (0, 0);
    for round in 0..40u64 {
        let (sequence, _) = append(&*a.log, new_write(&format!("/{round}"), b"x")).await;
        assert!(a.log.begin_attempt(&node(1), sequence).await);
        a.log.failed(&node(1), sequence, failure(1)).await.unwrap();
        b.log.tail().wait_for(|tail| *tail > sequence).await.unwrap();
        // The other node comes back at any moment.
        let returns = async {
            tokio::time::sleep(Duration::from_micros(round * 250)).await;
            b.log.begin_attempt(&node(2), sequence).await
        };
        let rejection = a.log.reject(sequence, answer(503, b"no"));
        // However slow the machine is, each side wins the race once.
        let (reject, begun) = match round {
            0 => {
                let begun = returns.await;
                (rejection.await, begun)
            }
            1 => (rejection.await, returns.await),
            _ => tokio::join!(rejection, returns),
        };
        assert!(!(reject && begun), "write {sequence} is rejected and on its way");
        (rejected, sent) = (rejected + u64::from(reject), sent + u64::from(begun));
    }
    assert!(rejected > 0 && sent > 0, "{rejected} rejected, {sent} sent");
}

#[tokio::test]
async fn what_is_shared_reaches_everybody_once() {
    let server = Store::Redis.share().await;
    let (a, b) = (Proxy::with_long_timeouts(&server), Proxy::with_long_timeouts(&server));
    assert_eq!(a.log.shared().borrow().version, 0);
    assert_eq!(a.log.share(0, b"one").await.unwrap(), 1);
    assert!(matches!(b.log.share(0, b"other").await, Err(ShareError::Changed(1))));
    let mut shared = b.log.shared();
    let changed = shared.wait_for(|shared| shared.version == 1);
    assert_eq!(&*tokio::time::timeout(LIMIT, changed).await.unwrap().unwrap().text, b"one");
    b.link.cut();
    assert_eq!(a.log.share(1, b"two").await.unwrap(), 2);
    assert_eq!(&*a.log.shared().borrow().text, b"two");
    b.link.heal();
    let changed = shared.wait_for(|shared| shared.version == 2);
    assert_eq!(&*tokio::time::timeout(LIMIT, changed).await.unwrap().unwrap().text, b"two");
    // Nodes too.
    a.log.subscribe(&node(1)).await.unwrap();
    eventually("the node to be known", LIMIT, async || (b.log.nodes() == [node(1)]).then_some(())).await;
    a.log.rename(&node(1), &node(2)).await.unwrap();
    eventually("its new name to be known", LIMIT, async || (b.log.nodes() == [node(2)]).then_some(())).await;
    let late = Proxy::with_long_timeouts(&server);
    eventually("what was shared before", LIMIT, async || {
        (late.log.shared().borrow().version == 2).then_some(())
    })
    .await;
}

#[tokio::test]
async fn a_user_with_few_rights_is_enough() {
    let server = RedisServer::start().await;
    let rights = "on >secret ~{muster:it}:* &{muster:it}:news -@all +@read +@write +@scripting +@transaction +@pubsub \
                  +time +info +wait +config|get +hello +auth +select +ping";
    let words: Vec<&str> = ["ACL", "SETUSER", "log"].into_iter().chain(rights.split_whitespace()).collect();
    let _: String = ask(&server, &words).await;
    let dir = TempDir::new();
    let secret = dir.write("secret", "secret\n");
    let url = format!("redis://log@{}?stream=it&password-file={}", server.addr(), secret.display());
    let options = RedisLogOptions::new(&url, dir.join("spool")).unwrap();
    assert!(!format!("{options:?}").contains("secret\""));
    let tokens = Arc::new(Tokens::default());
    let log = RedisLog::open(options, tokens.clone()).unwrap();
    log.subscribe(&node(1)).await.unwrap();
    tokens.set(&node(1), Some(1));
    log.claim(&node(1)).await.unwrap();
    append(&*log, keyed("/1", b"x", 1)).await;
    let mut spool = log.spool().await.unwrap();
    spool.write(vec![7; 200_000].into()).await.unwrap();
    let body = WriteBody::Spooled(spool.finish().await.unwrap());
    append(&*log, NewWrite { body, ..new_write("/2", b"") }).await;
    for one in open_at(&*log, &node(1)).await {
        begin(&*log, &node(1), &one.write).await;
        log.record_outcome(&node(1), &one.write, delivered(1));
    }
    eventually("all to be recorded", LIMIT, async || (log.queue(&node(1))?.pending == 0).then_some(())).await;
    log.share(0, b"text").await.unwrap();
    log.close().await.unwrap();
}

#[tokio::test]
async fn all_keys_are_in_one_slot_of_a_cluster() {
    let (folder, port) = (TempDir::new(), free_port().to_string());
    let _server = Program::new("redis-server")
        .args(["--bind", "127.0.0.1", "--port", &port, "--cluster-enabled", "yes", "--save", ""])
        .args(["--appendonly", "yes", "--appendfsync", "always", "--cluster-port", &free_port().to_string()])
        .arg("--dir")
        .arg(folder.as_os_str())
        .start();
    let url = format!("redis://127.0.0.1:{port}");
    let client = redis::Client::open(url.as_str()).unwrap();
    let mut connection = eventually("the cluster", LIMIT, async || {
        let mut connection = client.get_multiplexed_async_connection().await.ok()?;
        let mut command = redis::cmd("CLUSTER");
        command.arg("ADDSLOTSRANGE").arg(0).arg(16383);
        let _ = command.query_async::<String>(&mut connection).await;
        let mut command = redis::cmd("CLUSTER");
        let info: String = command.arg("INFO").query_async(&mut connection).await.ok()?;
        info.contains("cluster_state:ok").then_some(connection)
    })
    .await;
    let tokens = Arc::new(Tokens::default());
    let options = RedisLogOptions::new(&format!("{url}?stream=it"), folder.join("spool")).unwrap();
    let log = RedisLog::open(options, tokens.clone()).unwrap();
    log.subscribe(&node(1)).await.unwrap();
    tokens.set(&node(1), Some(1));
    log.claim(&node(1)).await.unwrap();
    append(&*log, keyed("/1", b"x", 1)).await;
    append(&*log, new_write("/2", b"x")).await;
    let pending = open_at(&*log, &node(1)).await;
    log.record_outcome(&node(1), &pending[0].write, delivered(1));
    let dead = DeliveryOutcome::Dead { attempts: 1, status: 500, error: "x".into() };
    log.record_outcome(&node(1), &pending[1].write, dead);
    eventually("all to be recorded", LIMIT, async || {
        // None was pending before the appends either.
        log.refresh().await;
        (log.queue(&node(1))?.pending == 0).then_some(())
    })
    .await;
    assert_eq!(log.dead_letters(None).await.unwrap().len(), 1);
    let keys: Vec<String> =
        redis::cmd("KEYS").arg("*").query_async(&mut connection).await.unwrap_or_default();
    assert!(keys.iter().all(|key| key.starts_with("{muster:it}:")), "{keys:?}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn what_a_node_has_is_not_sent_again_while_others_change_its_queue() {
    // Its own: it keeps the server busy with thousands of synced writes.
    let server = RedisServer::start().await;
    let (a, b) = (Proxy::with_long_timeouts(&server), Proxy::with_long_timeouts(&server));
    a.log.subscribe(&node(1)).await.unwrap();
    a.claim(&node(1), 1).await;
    let changing = tokio::spawn(async move {
        loop {
            b.log.discard(&node(1)).await.unwrap();
            tokio::time::sleep(Duration::from_millis(1)).await;
        }
    });
    let mut last = Sequence(0);
    for number in 1..=1000 {
        let (_, tracker) = append(&*a.log, new_write(&format!("/{number}"), b"x")).await;
        // Its client does not wait for more.
        tracker.wait_for(|_| Some(())).await;
        for one in open_at(&*a.log, &node(1)).await {
            let sequence = one.write.sequence;
            assert!(sequence > last, "write {sequence} is open again after {last} was delivered");
            if a.log.begin_attempt(&node(1), sequence).await {
                a.log.record_outcome(&node(1), &one.write, delivered(1));
            }
            last = sequence;
        }
    }
    changing.abort();
}

#[tokio::test]
async fn deliverer_rereads_when_another_process_reopens_its_queue() {
    let server = Store::Redis.share().await;
    let (a, b) = (Proxy::with_long_timeouts(&server), Proxy::with_long_timeouts(&server));
    a.log.subscribe(&node(1)).await.unwrap();
    a.log.subscribe(&node(2)).await.unwrap();
    a.claim(&node(1), 1).await;
    b.log.park(&node(1)).await.unwrap();
    append(&*a.log, new_write("/1", b"x")).await;
    eventually("the node to be parked", LIMIT, async || a.log.is_parked(&node(1)).then_some(())).await;
    while a.log.take_admin_request(&node(1)) {}
    b.log.discard(&node(1)).await.unwrap();
    append(&*b.log, new_write("/2", b"x")).await;
    // A deliverer that had read this far would miss the discard without a notification.
    eventually("the deliverer to be notified", LIMIT, async || {
        a.log.take_admin_request(&node(1)).then_some(())
    })
    .await;
    eventually("what came since", LIMIT, async || {
        (sequences(&open_at(&*a.log, &node(1)).await) == [2]).then_some(())
    })
    .await;
}

#[tokio::test]
async fn leftover_attempts_do_not_block_recording() {
    let server = Store::Redis.share().await;
    let (a, b) = (Proxy::with_long_timeouts(&server), Proxy::with_long_timeouts(&server));
    for port in [1, 2] {
        a.log.subscribe(&node(port)).await.unwrap();
        a.claim(&node(port), 1).await;
    }
    append(&*a.log, new_write("/1", b"x")).await;
    let pending = open_at(&*a.log, &node(1)).await;
    // One attempt is aborted with its claim; the next claim dead-letters the write without another attempt.
    begin(&*a.log, &node(1), &pending[0].write).await;
    a.claim(&node(1), 2).await;
    let dead = DeliveryOutcome::Dead { attempts: 1, status: 503, error: "x".into() };
    a.log.record_outcome(&node(1), &pending[0].write, dead);
    eventually("the dead letter", LIMIT, async || {
        (a.log.dead_letters(Some(&node(1))).await.ok()?.len() == 1).then_some(())
    })
    .await;
    // A write that was discarded while it was being sent ends no claim.
    begin(&*a.log, &node(2), &pending[0].write).await;
    b.log.park(&node(2)).await.unwrap();
    b.log.discard(&node(2)).await.unwrap();
    a.log.record_outcome(&node(2), &pending[0].write, delivered(1));
    append(&*a.log, new_write("/2", b"x")).await;
    // The end of the parking becomes known a moment later.
    let pending = eventually("the next one to be open", LIMIT, async || {
        Some(open_at(&*a.log, &node(2)).await).filter(|pending| !pending.is_empty())
    })
    .await;
    begin(&*a.log, &node(2), &pending[0].write).await;
    a.log.record_outcome(&node(2), &pending[0].write, delivered(1));
    eventually("the next one to be recorded", LIMIT, async || {
        let status = b.log.status(Sequence(2)).await.ok()??;
        status.nodes.iter().any(|(_, progress, _)| progress.state == DeliveryState::Delivered).then_some(())
    })
    .await;
    assert!(a.log.is_claimed(&node(2)));
}

#[tokio::test]
async fn damage_is_reported_with_the_sequence_of_the_write() {
    let server = Store::Redis.share().await;
    let writer = Proxy::with_long_timeouts(&server);
    writer.log.subscribe(&node(1)).await.unwrap();
    append(&*writer.log, new_write("/1", b"x")).await;
    append(&*writer.log, new_write("/2", b"x")).await;
    let keys: Vec<String> = ask(&server, &["KEYS", "*:updates"]).await;
    let _: u64 = ask(&server, &["XDEL", &keys[0], "2-0"]).await;
    // The writer still has the write in memory.
    let reader = Proxy::with_long_timeouts(&server);
    reader.claim(&node(1), 1).await;
    let error = reader.log.read(&node(1), Sequence::FIRST, 10).await.err().unwrap().to_string();
    assert!(error.ends_with("is damaged at write 2: it is missing"), "{error}");
}
