//! Faults with Consul and etcd: dead holders, killed sessions and leases, restarts, lost data, dead links. What
//! follows an expiry after such a fault is tested in `src/keeper/tests.rs`.

use std::time::{Duration, Instant};

use gone::lease::rules::Standing;
use gone::lease::{End, State, Timing};
use gone::{Handle, clock};
use testkit::{ConsulServer, FaultLink, TempDir, eventually, http, scaled};

use crate::support::LIMIT;
use crate::support::contenders::{
    SLACK, contend_apart, contend_for, held, id, look, stopping, until, waits, waits_out,
};
use crate::support::servers::Server;

fn contend(url: &str, expiry: Duration) -> Handle {
    contend_for(url, Timing::of(expiry))
}

async fn hands_over_at_once(server: Server) {
    // Long enough that no runner polls in between.
    let (url, expiry) = (server.url(), Duration::from_secs(240));
    let mut a = contend(&url, expiry);
    let mut last = held(&mut a).await;
    let mut slowest = Duration::ZERO;
    for _ in 0..5 {
        let mut b = contend(&url, expiry);
        until(&b, "b waits", waits).await;
        a.stop();
        until(&a, "a stops", stopping).await;
        let dead = Instant::now();
        a.child_dead();
        let token = held(&mut b).await;
        slowest = slowest.max(dead.elapsed());
        assert!(token > last, "{token} after {last}");
        until(&a, "a has ended", |state| *state == State::Ended(End::Stopped)).await;
        (a, last) = (b, token);
    }
    eprintln!("{url}: slowest hand-over of five {slowest:?}");
    assert!(slowest < scaled(SLACK * 4), "{slowest:?}");
}

/// The one test of this crate that waits for an expiry in these stores, apart from the kill loop.
async fn replaces_the_dead(server: Server) {
    let (url, expiry) = (server.url(), server.expiry());
    let other_expiry = expiry + Duration::from_secs(1);
    // Nobody waits for this lease, so only the store can end its TTL session.
    let unwanted = format!("{url}/unwanted");
    let (lone_runtime, mut lone) = contend_apart(&unwanted, expiry);
    held(&mut lone).await;
    lone_runtime.shutdown_background();

    let (runtime, mut a) = contend_apart(&url, expiry);
    let first = held(&mut a).await;
    let mut b = contend(&url, expiry);
    until(&b, "b waits", waits).await;
    let (_, deadline) = a.held().unwrap();
    runtime.shutdown_background();
    let died = Instant::now();
    let second = held(&mut b).await;
    assert!(clock::now() > deadline, "before the dead one's deadline");
    assert!(second > first);
    eprintln!("{url}: replaced {:?} after the death, expiry {expiry:?}", died.elapsed());
    assert!(died.elapsed() < scaled(expiry + SLACK), "{:?}", died.elapsed());

    // Another expiry is refused only while the holder's TTL session lives.
    let view = look(&url).await.unwrap();
    assert_eq!((view.standing, view.token, view.address.as_str()), (Standing::Held, second, "tcp://here:1"));
    let refused = State::Ended(End::OtherExpiry { recorded: expiry });
    until(&contend(&url, other_expiry), "another expiry is refused", |state| *state == refused).await;
    eventually("the dead one's TTL session to end", LIMIT * 3, async || {
        (look(&unwanted).await.unwrap().standing == Standing::Quarantine).then_some(())
    })
    .await;
    until(&contend(&unwanted, other_expiry), "another expiry waits", waits_out).await;
}

async fn an_ended_ttl_session_ends_the_lease_and_frees_nothing(server: Server) {
    let (url, timing) = (server.url(), renewed_often());
    let mut a = contend_for(&url, timing);
    held(&mut a).await;
    let b = contend_for(&url, timing);
    until(&b, "b waits", waits).await;
    server.end_the_holders_ttl_session().await;
    until(&a, "a loses it at a renewal", stopping).await;
    until(&b, "b waits for a's child", waits_out).await;
}

/// No test waits for this expiry, so a holder that loses its lease was told so by the store.
fn renewed_often() -> Timing {
    Timing::of(Duration::from_secs(600)).extend_every(Duration::from_secs(4))
}

async fn a_restart_is_no_loss(mut server: Server) {
    // Longer than a slow restart, and than a hand-over may take.
    let (url, expiry) = (server.url(), SLACK * 2);
    let mut a = contend(&url, expiry);
    let first = held(&mut a).await;
    let mut b = contend(&url, expiry);
    until(&b, "b waits", waits).await;
    server.restart(false).await;
    until(&b, "b waits again", waits).await;
    let (token, before) = a.held().expect("a restart within the expiry is no loss");
    assert_eq!(token, first);
    until(&a, "a renews", |state| matches!(state, State::Held { deadline, .. } if *deadline > before)).await;
    // And the waiter is notified of a release as before.
    a.stop();
    let dead = Instant::now();
    a.child_dead();
    assert!(held(&mut b).await > first);
    assert!(dead.elapsed() < scaled(SLACK), "{:?}", dead.elapsed());
}

async fn lost_data_is_waited_out(mut server: Server) {
    let (url, timing) = (server.url(), renewed_often());
    let mut a = contend_for(&url, timing);
    let first = held(&mut a).await;
    // The server tells its time in whole seconds.
    let clock_has_moved = tokio::time::sleep(Duration::from_secs(1));
    let b = contend_for(&url, timing);
    until(&b, "b waits", waits).await;
    server.restart(true).await;
    until(&a, "a loses it", stopping).await;
    until(&b, "b does not trust an empty store", waits_out).await;
    assert_eq!(look(&url).await.unwrap().token, first, "the store forgot, the waiter did not");
    // No runner remembers a token, so the server's clock is the lower bound.
    for gone in [a, b] {
        gone.stop();
        gone.child_dead();
        until(&gone, "it has ended", |state| matches!(state, State::Ended(_))).await;
    }
    server.restart(true).await;
    clock_has_moved.await;
    let next = held(&mut contend_for(&url, timing)).await;
    assert!(next > first, "{next} after {first}");
}

async fn a_dead_link_is_noticed_and_replaced(server: Server) {
    // The timeout of a request follows from the expiry, and is 8 s here.
    let timing = Timing::of(Duration::from_secs(45)).extend_every(Duration::from_secs(4));
    let link = FaultLink::to(server.addr());
    let mut a = contend_for(&server.url_at(link.addr()), timing);
    let first = held(&mut a).await;
    let mut b = contend_for(&server.url_at(link.addr()), timing);
    until(&b, "b waits", waits).await;
    link.blackhole();
    eventually("a to notice", LIMIT, async || a.outages().borrow().clone()).await;
    let (_, before) = a.held().unwrap();
    link.heal();
    until(&a, "a renews", |state| matches!(state, State::Held { deadline, .. } if *deadline > before)).await;
    // A connection that is reset and comes back immediately does no harm.
    link.reset();
    until(&b, "b waits again", waits).await;
    let (_, before) = a.held().unwrap();
    until(&a, "a renews", |state| matches!(state, State::Held { deadline, .. } if *deadline > before)).await;
    drop(a);
    assert!(held(&mut b).await > first);
}

async fn what_is_no_record_is_an_error(server: Server) {
    server.write_nonsense("{\"format\":9}").await;
    let error = look(&server.url()).await.unwrap_err().to_string();
    assert!(
        error.contains(&format!("jobs/{}", id())) && error.contains("move or delete that key"),
        "{error}"
    );
}

#[tokio::test]
async fn a_consul_token_needs_no_more_than_the_docs_say() {
    let acl = "acl { enabled = true default_policy = \"deny\" tokens { master = \"the-test-s-master\" } }";
    let server = ConsulServer::with(acl).await;
    let put = async |path: &str, body: &str| {
        let path = path.to_owned();
        eventually(format!("PUT {path}"), LIMIT, async || {
            let ask = http::ask("PUT", &path).header("X-Consul-Token", "the-test-s-master").body(body);
            Some(ask.of(server.addr()).await).filter(|answer| answer.status == 200)
        })
        .await
    };
    let rules = r#"key_prefix \"gone/\" { policy = \"write\" } session_prefix \"\" { policy = \"write\" }
                   node_prefix \"\" { policy = \"read\" }"#
        .replace('\n', " ");
    put("/v1/acl/policy", &format!("{{\"Name\":\"gone\",\"Rules\":\"{rules}\"}}")).await;
    let token = put("/v1/acl/token", "{\"Policies\":[{\"Name\":\"gone\"}]}").await.json();
    let folder = TempDir::new();
    let file = folder.write("token", token["SecretID"].as_str().unwrap());
    let url = format!("{}?token-file={}", server.url(), file.display());
    let mut a = contend(&url, Duration::from_secs(10));
    let first = held(&mut a).await;
    a.stop();
    a.child_dead();
    assert!(held(&mut contend(&url, Duration::from_secs(10))).await > first);
    let elsewhere = url.replace('?', "/elsewhere?");
    assert!(look(&elsewhere).await.unwrap_err().to_string().contains("not allowed"));
}

macro_rules! on_both {
    (shared: $($shared:ident),*; own: $($own:ident),*;) => {
        on_both!(etcd, Etcd, $($shared)*, $($own)*);
        on_both!(consul, Consul, $($shared)*, $($own)*);
    };
    ($kind:ident, $store:ident, $($shared:ident)*, $($own:ident)*) => {
        mod $kind {
            use super::Server;
            $(#[tokio::test] async fn $shared() { super::$shared(Server::shared(testkit::Store::$store).await).await; })*
            $(#[tokio::test] async fn $own() { super::$own(Server::$kind().await).await; })*
        }
    };
}

on_both! {
    shared: hands_over_at_once, replaces_the_dead, an_ended_ttl_session_ends_the_lease_and_frees_nothing,
        a_dead_link_is_noticed_and_replaced, what_is_no_record_is_an_error;
    own: a_restart_is_no_loss, lost_data_is_waited_out;
}
