//! `status` and the metrics, when all copies are in sync and a failover would still go wrong.

use std::fs;
use std::net::TcpListener;

use serde_json::Value;
use testkit::{EtcdServer, eventually, http};

use crate::harness::{Group, SOON};

async fn until_metric_is(group: &mut Group, can_lose_machine: u8) {
    let api = group.runner(0).listening("api").await;
    let line = format!("standby_runner_can_lose_machine {can_lose_machine}\n");
    eventually(&line, SOON, async || http::get(api, "/metrics").await.text().contains(&line).then_some(()))
        .await;
}

#[tokio::test]
async fn a_standby_that_could_not_start_the_service_is_named() {
    testkit::needs::root();
    let mut group = Group::new().up().await;
    let cannot_start = format!("could not start on {}, because", group.machines[2].address);
    until_metric_is(&mut group, 1).await;

    let old_installation = TcpListener::bind(("127.0.0.1", group.machines[2].service)).unwrap();
    assert_eq!(group.status(&format!("{cannot_start} another program listens")).await.0, 1);
    until_metric_is(&mut group, 0).await;
    group.says(&format!("switchover --to {}", group.machines[2].address), 1, &cannot_start).await;
    drop(old_installation);
    group.whole().await;

    fs::remove_dir(group.mount(2)).unwrap();
    assert_eq!(group.status(&format!("{cannot_start} its mount point")).await.0, 1);
    fs::create_dir(group.mount(2)).unwrap();
    group.whole().await;
    group.says("status", 0, "The store's own servers were not checked").await;
}

#[tokio::test]
async fn a_service_that_does_not_listen_does_not_work() {
    testkit::needs::root();
    let mut group = Group::new();
    group.service = format!("until [ -e recovered ]; do sleep 0.1; done; {}", group.service);
    group.done("init --state-dir state0").await;
    (0..3).for_each(|machine| _ = group.start(machine));
    assert_eq!(group.status("the service does not listen").await.0, 1);

    group.dir.write("recovered", "");
    assert_eq!(group.whole().await, 0);
}

#[tokio::test]
async fn the_members_of_etcd_are_listed() {
    testkit::needs::root();
    let etcd = EtcdServer::start().await;
    let mut group = Group::new();
    group.lock = etcd.url();
    let group = group.up().await;

    let (_, said) = group.status("Any one machine can be lost").await;
    let status: Value = serde_json::from_str(&said).unwrap();
    let member = &status["store_members"][0];
    assert_eq!((&member["name"], &member["is_healthy"]), (&"one".into(), &true.into()));
}
