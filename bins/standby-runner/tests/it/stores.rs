//! A failover on each real store, and stores that are away.

use std::time::Duration;

use rustix::process::Signal;
use testkit::{FaultLink, KubernetesServer, PostgresServer, Share, Store, eventually};

use crate::harness::{Group, SOON};

async fn fails_over(lock: String) {
    let mut group = Group::new();
    group.lock = lock;
    group.status("has no group").await;
    let mut group = group.up().await;
    assert_eq!(group.ask(1, "put a 1").await, "ok");
    group.lose(0);
    assert_eq!(group.ask(2, "get a").await, "1");
    group.start(0);
    group.whole().await;
}

#[tokio::test]
async fn etcd() {
    testkit::needs::root();
    fails_over(Store::Etcd.share().await.url()).await;
}

#[tokio::test]
async fn consul() {
    testkit::needs::root();
    fails_over(Store::Consul.share().await.url()).await;
}

#[tokio::test]
async fn postgres() {
    testkit::needs::root();
    fails_over(PostgresServer::start().await.url()).await;
}

#[tokio::test]
async fn kubernetes() {
    testkit::needs::root();
    let server = KubernetesServer::start().await;
    fails_over(server.url_at(server.addr())).await;
}

/// Only a release can move the service of this group before the test gives up.
async fn with_a_long_lease(store: &Share) -> Group {
    let mut group = Group::new();
    group.lock = store.url();
    group.flags = vec!["--expiry", "20m"];
    group.up().await
}

#[tokio::test]
async fn a_killed_runners_lease_in_etcd_is_released() {
    testkit::needs::root();
    let store = Store::Etcd.share().await;
    let mut group = with_a_long_lease(&store).await;
    assert_eq!(group.ask(1, "put a 1").await, "ok");

    group.runner(0).signal(Signal::KILL);
    assert_eq!(group.ask(2, "get a").await, "1");
}

#[tokio::test]
async fn a_lease_in_etcd_is_not_released_while_a_job_may_be_running() {
    testkit::needs::root();
    let store = Store::Etcd.share().await;
    let mut group = with_a_long_lease(&store).await;
    group.dir.write("job", "touch began; exec sleep 600");
    let job = group.spawn(&format!("exec --advertise {} -- sh job", group.machines[0].address));
    eventually("the job", SOON, async || group.dir.join("began").exists().then_some(())).await;

    job.sigstop();
    group.runner(0).signal(Signal::KILL);
    assert!(tokio::time::timeout(Duration::from_secs(3), group.ask(2, "get a")).await.is_err());
    job.sigcont();
}

#[tokio::test]
async fn a_group_starts_on_an_etcd_that_is_slower_than_the_first_timeouts() {
    testkit::needs::root();
    let store = Store::Etcd.share().await;
    let link = FaultLink::to(store.addr());
    let mut group = Group::new();
    group.lock = store.url_at(link.addr());
    group.done("init --state-dir state0 --from seed").await;

    link.delay(Duration::from_millis(200));
    (0..3).for_each(|machine| _ = group.start(machine));
    group.runner(0).logs("the service has started").await;
    assert_eq!(group.ask(0, "put a 1").await, "ok");
}

#[tokio::test]
async fn a_command_outlasts_an_election_in_the_store() {
    testkit::needs::root();
    let store = Store::Etcd.share().await;
    let link = FaultLink::to(store.addr());
    let mut group = Group::new();
    group.lock = store.url_at(link.addr());
    let group = group.up().await;

    link.cut();
    let election = async {
        tokio::time::sleep(Duration::from_secs(1)).await;
        link.heal();
    };
    tokio::join!(group.done("switchover"), election);
}

/// Takes the store away until the lease has long run out, and brings it back.
async fn rides_out_an_outage(store: Store) {
    let store = store.share().await;
    let link = FaultLink::to(store.addr());
    let mut group = Group::new();
    group.lock = store.url_at(link.addr());
    let mut group = group.up().await;

    link.blackhole();
    group.runner(0).logs("the lease cannot be renewed").await;
    for number in 0..12 {
        tokio::time::sleep(Duration::from_secs(1)).await;
        assert_eq!(group.ask(number % 3, &format!("put a {number}")).await, "ok");
    }

    link.heal();
    group.runner(0).logs("the lease is held again").await;
    assert_eq!(group.whole().await, 0);
    let starts = group.runner(0).log().iter().filter(|line| line.contains("the service has started")).count();
    assert_eq!(starts, 1);

    group.lose(0);
    assert_eq!(group.ask(2, "get a").await, "11");
}

#[tokio::test]
async fn the_service_runs_on_while_etcd_is_away() {
    testkit::needs::root();
    rides_out_an_outage(Store::Etcd).await;
}

#[tokio::test]
async fn the_service_runs_on_while_consul_is_away() {
    testkit::needs::root();
    rides_out_an_outage(Store::Consul).await;
}

#[tokio::test]
async fn without_the_store_the_loss_of_a_standby_stops_the_service() {
    testkit::needs::root();
    let store = Store::Etcd.share().await;
    let link = FaultLink::to(store.addr());
    let mut group = Group::new();
    group.lock = store.url_at(link.addr());
    let mut group = group.up().await;
    assert_eq!(group.ask(0, "put a 1").await, "ok");

    link.blackhole();
    group.runner(0).logs("the lease cannot be renewed").await;
    group.runner(2).kill9();
    group.runner(0).logs("no longer the primary: the lease could not be renewed").await;

    link.heal();
    assert_eq!(group.ask(1, "get a").await, "1");
}
