//! The proxy is killed or stopped with writes in flight: no reader sees one twice.
//!
//! A power cut leaves the log as a kill does, which `update-log` tests on a disk that forgets.

use std::collections::BTreeSet;
use std::time::Duration;

use super::{SHORT_TIMEOUT, await_writes, counters, start, writes};
use crate::copies::service::Fault;
use crate::copies::{in_front_of, post, three};

#[tokio::test]
async fn a_kill_while_the_primary_works_doubles_nothing() {
    let copies = three(false);
    let mut proxy = start(&copies).await;
    copies[0].fail(Fault::Lingers(Duration::MAX));
    let client = tokio::spawn(post("/counter", "").try_of(proxy.addr));
    await_writes(&copies[0], 1).await;

    proxy.restart().await;
    assert!(client.await.unwrap().is_err());
    assert!(proxy.counter().await <= 1);

    proxy.caught_up().await;
    assert_eq!(proxy.counter().await, 1);
    assert_eq!(proxy.post("/counter", "").await.json()["value"], 2);
}

#[tokio::test]
async fn a_kill_while_both_followers_work_leaves_the_primary_serving() {
    let copies = three(false);
    let mut proxy = start(&copies).await;
    copies[1..].iter().for_each(|copy| copy.fail(Fault::Lingers(Duration::MAX)));
    assert_eq!(proxy.post("/counter", "").await.status, 200);
    for copy in &copies {
        await_writes(copy, 1).await;
    }

    proxy.restart().await;
    assert_eq!(proxy.counter().await, 1);

    for copy in &copies[1..] {
        assert_eq!(proxy.out_of_sync(copy.addr).await["reason"], "repeated");
    }
    assert_eq!((proxy.counter().await, copies[0].writes()), (1, 1));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn after_a_kill_under_load_each_acknowledged_order_is_there_once_under_its_id() {
    let copies = three(false);
    copies.iter().for_each(|copy| copy.slow_down(Duration::from_millis(2)));
    let mut proxy = start(&copies).await;

    let addr = proxy.addr;
    let order_until_the_kill = move |client: usize| async move {
        let mut acknowledged = Vec::new();
        loop {
            let order = format!("order {} of client {client}", acknowledged.len());
            let Ok(response) = post("/items", &order).try_of(addr).await else { return acknowledged };
            assert_eq!(response.status, 201, "{}", response.text());
            acknowledged.push((response.header("location").unwrap().to_owned(), order));
        }
    };
    let clients: Vec<_> = (0..4).map(|client| tokio::spawn(order_until_the_kill(client))).collect();
    await_writes(&copies[0], 40).await;

    proxy.process.kill9();
    let acknowledged = futures_util::future::try_join_all(clients).await.unwrap().concat();
    proxy.restart().await;

    for (item, order) in acknowledged {
        assert_eq!(proxy.read_when_served(&item).await, order);
    }

    let ids: Vec<String> = serde_json::from_str(&proxy.read_when_served("/items").await).unwrap();
    let mut orders = BTreeSet::new();
    for id in ids {
        let order = proxy.read_when_served(&format!("/items/{id}")).await;
        assert!(orders.insert(order.clone()), "{order} is there twice");
    }
}

#[tokio::test]
async fn a_kill_during_a_backlog_repeats_at_most_one_write_and_shows_it_to_nobody() {
    const BACKLOG: u64 = 40;
    let copies = three(false);
    let mut proxy = start(&copies).await;
    proxy.lose(&copies[..1]).await;
    for _ in 0..BACKLOG {
        assert_eq!(proxy.post("/silent", "").await.status, 200);
    }

    copies[0].slow_down(Duration::from_millis(20));
    copies[0].resume();
    await_writes(&copies[0], 10).await;
    proxy.restart().await;
    proxy.caught_up().await;

    assert_eq!(proxy.counter().await, BACKLOG);
    let applied = copies[0].data().counter;
    let is_out_of_sync = proxy.queue(copies[0].addr).await["state"] == "out-of-sync";
    assert!(applied == BACKLOG || applied == BACKLOG + 1 && is_out_of_sync, "it has applied {applied}");
}

#[tokio::test]
async fn a_planned_stop_waits_for_the_write_in_flight_and_costs_no_node() {
    let copies = three(false);
    let mut proxy = start(&copies).await;
    copies[0].fail(Fault::Lingers(Duration::from_secs(2)));
    let client = tokio::spawn(post("/counter", "").of(proxy.addr));
    await_writes(&copies[0], 1).await;

    assert!(proxy.process.stop().await.success());
    assert_eq!(client.await.unwrap().status, 200);

    proxy.restart().await;
    proxy.all_serve().await;
    assert_eq!((writes(&copies), counters(&copies)), ([1; 3], [1; 3]));
}

#[tokio::test]
async fn a_planned_stop_that_cannot_wait_for_a_long_write_doubles_nothing() {
    let copies = three(false);
    let mut proxy = in_front_of(&copies).and(&SHORT_TIMEOUT).and(&["--drain-timeout", "1s"]).spawn().await;
    copies[0].fail(Fault::Lingers(Duration::MAX));
    let client = tokio::spawn(post("/counter", "").try_of(proxy.addr));
    await_writes(&copies[0], 1).await;

    proxy.process.stop().await;
    let response = client.await.unwrap();
    assert!(response.as_ref().ok().is_none_or(|response| response.status == 504), "{response:?}");

    proxy.restart().await;
    proxy.caught_up().await;
    assert_eq!(proxy.counter().await, 1);
}
