//! With a log in Redis, trouble with Redis costs no copy, and the loss of the leader's machine doubles nothing.

use std::time::Duration;

use testkit::{RedisServer, Store, TempDir, eventually};
use tokio::time::sleep;

use super::service::{Fault, Service};
use super::{post, primary_mode, three};
use crate::harness::SOON;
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
