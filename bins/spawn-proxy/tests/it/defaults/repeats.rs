//! A response is lost, or is a 5xx: no reader sees that write twice, and no client can cost a node that way.

use std::collections::HashMap;
use std::time::{Duration, Instant};

use serde_json::json;
use testkit::http::ask;

use super::{await_writes, counters, start, start_with_short_timeout, writes};
use crate::copies::service::{Data, Fault, Reply, Request};
use crate::copies::three;

/// Books a payment. The response to a second copy is the same as that to the first.
fn payments(data: &mut Data, request: &Request) -> Option<Reply> {
    (request.path == "/payments").then(|| {
        data.counter += 1;
        Reply::new(201, request.body.clone())
    })
}

/// Remembers each `Idempotency-Key`, and responds with 409 while the first attempt is at work. That takes this long for
/// `/jobs/slow`.
fn jobs(slow: Duration) -> impl FnMut(&mut Data, &Request) -> Option<Reply> {
    let mut done_at: HashMap<String, Instant> = HashMap::new();

    move |data, request| {
        let name = request.path.strip_prefix("/jobs/")?;
        let key = &request.headers["idempotency-key"];
        let now = Instant::now();

        match done_at.get(key) {
            Some(end) if now < *end => return Some(Reply::new(409, "")),
            Some(_) => {}
            None => {
                assert!(
                    done_at.values().all(|end| *end <= now),
                    "{name} has overtaken a job that is at work"
                );
                done_at.insert(key.clone(), if name == "slow" { now + slow } else { now });
                data.counter += 1;
            }
        }
        Some(Reply::new(200, "done"))
    }
}

#[tokio::test]
async fn a_primary_that_loses_or_fails_its_response_shows_nobody_the_write_twice() {
    for fault in [Fault::DiesAfter, Fault::FailsAfter] {
        let copies = three(false);
        let proxy = start(&copies).await;
        copies[0].fail(fault);

        let response = proxy.post("/counter", "").await;
        assert_eq!((response.status, &response.json()["value"]), (200, &json!(1)), "{fault:?}");
        assert_eq!(proxy.counter().await, 1, "{fault:?}");

        proxy.out_of_sync(copies[0].addr).await;
        assert_eq!(proxy.counter().await, 1, "{fault:?}");
    }
}

#[tokio::test]
async fn a_repeat_that_echoes_a_number_proves_nothing() {
    let copies = three(false);
    copies.iter().for_each(|copy| copy.route(payments));
    let proxy = start_with_short_timeout(&copies).await;
    copies[2].fail(Fault::DiesAfter);

    assert_eq!(proxy.post("/payments", r#"{"amount":50}"#).await.status, 201);
    assert_eq!(proxy.out_of_sync(copies[2].addr).await["reason"], "unproven");
    proxy.caught_up().await;
    assert_eq!(counters(&copies), [1, 1, 2]);

    proxy.lose(&copies[..2]).await;
    assert_eq!(proxy.get("/counter").await.status, 503);
}

#[tokio::test]
async fn a_repeat_with_the_right_counted_id_brings_the_node_back() {
    let copies = three(false);
    let proxy = start(&copies).await;
    copies[2].fail(Fault::DiesBefore);

    let item = proxy.create("pen").await;
    proxy.all_serve().await;
    assert_eq!(writes(&copies), [1, 1, 2]);

    proxy.lose(&copies[..2]).await;
    assert_eq!(proxy.read_when_served(&item).await, "pen");
    assert_eq!(proxy.read_when_served("/items").await, r#"["1"]"#);
}

#[tokio::test]
async fn a_repeat_with_the_next_counted_id_takes_the_node_out() {
    let copies = three(false);
    let proxy = start(&copies).await;
    copies[2].fail(Fault::DiesAfter);

    proxy.create("pen").await;
    assert_eq!(proxy.out_of_sync(copies[2].addr).await["reason"], "repeated");
}

#[tokio::test]
async fn a_follower_in_doubt_gets_no_repeat_while_the_primary_is_down_and_serves_once_declared() {
    let copies = three(false);
    let proxy = start_with_short_timeout(&copies[..2]).await;
    copies[1].fail(Fault::Lingers(Duration::MAX));
    assert_eq!(proxy.post("/counter", "").await.status, 200);
    await_writes(&copies[1], 1).await;

    proxy.lose(&copies[..1]).await;
    proxy.lose(&copies[1..2]).await;
    proxy.bring_back(&copies[1], copies[1].data()).await;
    proxy.await_offer_of_in_sync(&copies[1]).await;
    assert_eq!(proxy.get("/counter").await.status, 503);
    assert_eq!(copies[1].writes(), 1);

    proxy.declare_in_sync(&copies[1]).await;
    assert_eq!(proxy.counter().await, 1);
    assert_eq!(proxy.post("/counter", "").await.json()["value"], 2);
    assert_eq!(copies[1].writes(), 2);
}

#[tokio::test]
async fn a_single_node_that_loses_its_response_serves_as_it_is() {
    let copies = three(false);
    let proxy = start(&copies[..1]).await;
    copies[0].fail(Fault::DiesAfter);

    assert_eq!(proxy.post("/counter", "").await.status, 504);
    assert_eq!(proxy.counter().await, 1);
    assert_eq!(proxy.post("/counter", "").await.json()["value"], 2);
}

#[tokio::test]
async fn a_post_that_kills_its_handler_reaches_each_node_once_and_costs_none() {
    let copies = three(false);
    let proxy = start(&copies).await;
    let item = proxy.create("pen").await;
    proxy.all_serve().await;

    for round in 1..=3 {
        copies.iter().for_each(|copy| copy.fail(Fault::DiesBefore));
        assert_eq!(proxy.post("/counter", "").await.status, 504);
        proxy.all_serve().await;
        assert_eq!(writes(&copies), [1 + round; 3]);
    }

    assert_eq!(proxy.read_when_served(&item).await, "pen");
    assert_eq!(proxy.post("/counter", "").await.status, 200);
    proxy.all_serve().await;
    assert_eq!(counters(&copies), [1; 3]);
}

#[tokio::test]
async fn an_operator_cannot_retry_a_post_that_a_node_may_have_applied() {
    let copies = three(false);
    let proxy = start(&copies).await;
    copies.iter().for_each(|copy| copy.fail(Fault::DiesBefore));
    assert_eq!(proxy.post("/counter", "").await.status, 504);
    proxy.all_serve().await;

    let refused = ask("POST", &format!("/dead-letters/{}/1/retry", copies[0].addr)).of(proxy.api).await;
    assert_eq!(refused.status, 409);
    assert_eq!(refused.json()["data"]["message"], "The node may have applied the write");
    assert_eq!(writes(&copies), [1; 3]);
}

#[tokio::test]
async fn an_idle_connection_that_closes_as_a_write_arrives_costs_nothing() {
    let copies = three(false);
    copies.iter().for_each(|copy| copy.drop_reused_connections());
    let proxy = start(&copies).await;

    for value in 1..=5 {
        assert_eq!(proxy.put("/items/a", "1").await.status, 200);
        assert_eq!(proxy.post("/counter", "").await.json()["value"], value);
        assert_eq!(proxy.counter().await, value);
    }

    proxy.all_serve().await;
    assert_eq!(counters(&copies), [5; 3]);
}

#[tokio::test]
async fn a_repeat_that_meets_409_waits_for_the_first_attempt_and_costs_no_node() {
    let copies = three(false);
    copies[..2].iter().for_each(|copy| copy.route(jobs(Duration::ZERO)));
    copies[2].route(jobs(Duration::from_secs(5)));
    copies[2].fail(Fault::DiesAfter);
    let proxy = start(&copies).await;

    assert_eq!(proxy.post("/jobs/slow", "").await.status, 200);
    assert_eq!(proxy.post("/jobs/next", "").await.status, 200);

    proxy.all_serve().await;
    assert_eq!(counters(&copies), [2; 3]);
}
