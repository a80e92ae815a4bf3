//! A failover on each real store.

use testkit::{KubernetesServer, PostgresServer, Store};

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
    needs_fuse!();
    fails_over(Store::Etcd.share().await.url()).await;
}

#[tokio::test]
async fn consul() {
    needs_fuse!();
    fails_over(Store::Consul.share().await.url()).await;
}

#[tokio::test]
async fn postgres() {
    needs_fuse!();
    fails_over(PostgresServer::start().await.url()).await;
}

#[tokio::test]
async fn kubernetes() {
    needs_fuse!();
    let server = KubernetesServer::start().await;
    fails_over(server.url_at(server.addr())).await;
}
