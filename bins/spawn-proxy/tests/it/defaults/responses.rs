//! A client gets a node's response, 503 or 504, and 202 only if it has asked for that.

use std::time::Duration;

use testkit::http::ask;
use testkit::{FaultLink, RedisServer, TempDir, eventually};

use super::{SHORT_TIMEOUT, counters, start, start_with_short_timeout, writes};
use crate::copies::service::{Data, Fault, Reply, Request};
use crate::copies::{in_front_of, post, three};
use crate::harness::{EVENTUAL, SOON};
use crate::shared_log::{Database, leader};

/// Longer than [`SHORT_TIMEOUT`].
const SLOW: Duration = Duration::from_secs(3);

#[tokio::test]
async fn a_slow_refusal_reaches_its_client_also_with_an_idempotency_key() {
    let copies = three(false);
    for copy in &copies {
        copy.slow_down(SLOW);
        copy.fail(Fault::Answers(402));
    }
    let proxy = start_with_short_timeout(&copies).await;

    let charge = post("/counter", "").header("Idempotency-Key", "first-charge");
    assert_eq!(charge.of(proxy.addr).await.status, 402);
}

#[tokio::test]
async fn a_client_that_prefers_it_gets_202_for_a_slow_write() {
    let copies = three(false);
    copies[0].slow_down(SLOW);
    let proxy = start_with_short_timeout(&copies).await;

    assert_eq!(post("/counter", "").header("Prefer", "respond-async").of(proxy.addr).await.status, 202);
    proxy.all_serve().await;
    assert_eq!(counters(&copies), [1; 3]);
}

#[tokio::test]
async fn a_write_while_no_node_serves_gets_503_and_is_never_applied() {
    let copies = three(false);
    let proxy = start_with_short_timeout(&copies).await;
    proxy.lose(&copies).await;

    assert_eq!(proxy.post("/counter", "").await.status, 503);
    assert_eq!(proxy.get("/counter").await.status, 503);

    copies.iter().for_each(|copy| copy.resume());
    proxy.all_serve().await;
    assert_eq!(writes(&copies), [0; 3]);
}

#[tokio::test]
async fn a_write_that_gets_404_during_a_deploy_is_stored_nowhere() {
    let copies = three(false);
    let proxy = start(&copies).await;
    copies[0].fail(Fault::Answers(404));

    assert_eq!(proxy.post("/items", "pen").await.status, 404);
    assert_eq!(proxy.create("ink").await, "/items/1");

    proxy.all_serve().await;
    assert_eq!(writes(&copies), [2, 1, 1]);
}

#[tokio::test]
async fn a_purge_reaches_every_cache_and_costs_none_that_lacked_the_page() {
    let cache = |status| {
        move |_: &mut Data, request: &Request| (request.method == "PURGE").then(|| Reply::new(status, ""))
    };

    for statuses in [[200, 404, 200], [404, 200, 404]] {
        let copies = three(false);
        copies.iter().zip(statuses).for_each(|(copy, status)| copy.route(cache(status)));
        let proxy = start(&copies).await;

        assert_eq!(ask("PURGE", "/page").of(proxy.addr).await.status, statuses[0]);
        proxy.all_serve().await;
        assert_eq!(writes(&copies), [1; 3], "{statuses:?}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_proxy_without_its_leader_refuses_reads_unless_they_may_be_stale() {
    let server = RedisServer::start().await;
    let link = FaultLink::to(server.addr());
    let url_of_link = server.log_url().replace(&server.addr().to_string(), &link.addr().to_string());
    let copies = three(false);
    let flags = |url: &str| in_front_of(&copies).and(&SHORT_TIMEOUT).and(&["--log", url]);
    let dir = TempDir::new();

    let leading = [flags(&server.log_url()).spawn().await];
    leader(&leading).await;
    let strong = flags(&url_of_link).spawn().await;
    let eventual = flags(&url_of_link).settings(&dir, EVENTUAL).spawn().await;
    assert_eq!(strong.post("/counter", "").await.status, 200);
    assert_eq!(strong.counter().await, 1);

    link.cut();
    let read = ask("GET", "/counter").within(SOON * 2).of(strong.addr).await;
    assert_eq!(read.status, 503, "{}", read.text());

    eventually("a read that is marked as stale", SOON, async || {
        let read = eventual.get("/counter").await;
        assert_eq!(read.status, 200, "{}", read.text());
        (read.header("spawn-stale") == Some("true")).then_some(())
    })
    .await;

    link.heal();
    assert_eq!(strong.counter().await, 1);
}
