//! With a log in Redis, trouble with Redis costs no copy, and the loss of the leader's machine doubles nothing.

use std::time::{Duration, Instant};

use testkit::{RedisServer, Store, TempDir, eventually};
use tokio::time::sleep;

use super::service::{Fault, Service};
use super::{post, primary_mode, three};
use crate::harness::{Flags, SOON};
use crate::shared_log::{Database, kill_and_end_lease};

async fn arrived(copy: &Service, writes: usize) {
    eventually("the write to arrive", SOON, async || (copy.writes() >= writes).then_some(())).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_pause_or_a_restart_of_redis_beyond_the_lease_repeats_no_write() {
    let (mut server, copies, dir) = (RedisServer::start().await, three(false), TempDir::new());
    let flags = primary_mode(&copies).and(&["--log", &server.log_url()]);
    let mut proxy = flags.settings(&dir, "updates.takeover = '5s'").spawn().await;
    for round in 1..=2 {
        // The node answers while Redis is away.
        copies[1].fail(Fault::Lingers(Duration::from_secs(1)));
        assert_eq!(proxy.post("/counter", "").await.status, 200);
        arrived(&copies[1], round).await;
        if round == 1 {
            server.process().sigstop();
        } else {
            server.process().kill9();
        }
        let lapses =
            |log: Vec<String>| log.iter().filter(|line| line.contains("deliveries wait for Redis")).count();
        eventually("the lease to run out", SOON, async || {
            (lapses(proxy.process.log()) >= round).then_some(())
        })
        .await;
        if round == 1 {
            server.process().sigcont()
        } else {
            server.restart().await
        }
        eventually("the leader", SOON, async || crate::shared_log::leads(&proxy).await.then_some(())).await;
        proxy.all_serve().await;
        assert_eq!(copies.each_ref().map(Service::writes), [round; 3]);
    }
    server.process().sigstop();
    assert!(proxy.process.stop().await.success(), "a stop does not wait for Redis");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn whichever_node_is_lost_with_the_leader_clients_see_each_write_once() {
    for (working, lost) in [(0, 1), (0, 2), (1, 0), (1, 2)] {
        let (server, copies) = (Store::Redis.share().await, three(false));
        let start = || primary_mode(&copies).and(&["--log", &server.log_url()]).spawn();
        let (mut leader, other) = (start().await, start().await);
        for copy in &copies {
            (0..2).for_each(|_| copy.fail(Fault::Lingers(Duration::from_millis(700))));
        }
        let clients = [(); 2].map(|()| tokio::spawn(post("/counter", "").try_of(other.addr)));
        eventually("both to be stored", SOON, async || {
            (other.results("/updates").await.len() == 2).then_some(())
        })
        .await;
        arrived(&copies[working], 2 - working).await;
        sleep(Duration::from_millis(100)).await;
        kill_and_end_lease(&mut leader, &server).await;
        copies[lost].kill().await;
        futures_util::future::join_all(clients).await;
        let next = eventually("a write", SOON, async || {
            Some(other.put("/items/a", "1").await).filter(|answer| answer.status < 300)
        });
        next.await;
        assert_eq!(other.get("/counter").await.json()["value"], 2, "{working} worked, and {lost} was lost");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn with_a_proxy_beside_each_node_the_loss_of_the_leaders_machine_applies_nothing_twice() {
    // The primary works on a write alone, and then the other two work on it together.
    for (working, lost) in [(&[0][..], 2), (&[1, 2], 0)] {
        let (server, copies, dir) = (Store::Redis.share().await, three(false), TempDir::new());
        let mut beside = Vec::new();
        for copy in &copies {
            beside.push(Flags::new().node(copy.addr).and(&["--timeout", "10m"]).spawn().await);
        }
        let front = beside.iter().fold(Flags::new(), |flags, proxy| flags.node(proxy.addr));
        let front = front
            .and(&["--mode", "primary", "--log", &server.log_url()])
            .settings(&dir, "updates.idempotent = true");
        let (mut leader, other) = (front.clone().spawn().await, front.spawn().await);

        working.iter().for_each(|at| copies[*at].fail(Fault::Lingers(Duration::from_secs(2))));
        let client = tokio::spawn(post("/counter", "").try_of(other.addr));
        for at in working {
            arrived(&copies[*at], 1).await;
        }

        kill_and_end_lease(&mut leader, &server).await;
        beside[lost].process.kill9();
        copies[lost].kill().await;
        let _ = client.await.unwrap();

        for at in (0..3).filter(|at| *at != lost) {
            eventually("the node to have the write and to serve", SOON, async || {
                let queue = other.queue(beside[at].addr).await;
                assert_ne!(queue["state"], "out-of-sync", "{queue}");
                let is_cleared = queue["sync"].is_null() || queue["sync"]["state"] == "unchecked";
                (queue["state"] == "flowing" && queue["pending"] == 0 && is_cleared).then_some(())
            })
            .await;
            assert_eq!((copies[at].writes(), copies[at].data().counter), (1, 1), "{at}, with {lost} lost");
        }
        assert_eq!(other.get("/counter").await.json()["value"], 1);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_slow_node_keeps_its_turn_for_five_seconds_and_then_lets_the_next_one_go() {
    let (server, copies, dir) = (Store::Redis.share().await, three(false), TempDir::new());
    // A failed check or a lost lease would end the turn too.
    let settings = "health-check.timeout = '60s'\nupdates.takeover = '60s'";
    let flags = primary_mode(&copies).and(&["--log", &server.log_url()]);
    let proxy = flags.settings(&dir, settings).spawn().await;
    proxy.all_serve().await;

    // Either may get the first turn after the primary's, and neither responds during the test.
    copies[1..].iter().for_each(|copy| copy.fail(Fault::Lingers(SOON * 4)));
    let began = Instant::now();
    assert_eq!(proxy.post("/counter", "").await.status, 200);

    arrived(&copies[1], 1).await;
    arrived(&copies[2], 1).await;
    assert!(began.elapsed() >= Duration::from_secs(5), "both had the write after {:?}", began.elapsed());
}
