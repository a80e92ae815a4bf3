//! A failover on each real store, and stores that are away.

use std::time::Duration;

use testkit::{FaultLink, KubernetesServer, PostgresServer, Store};

use crate::harness::Group;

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
