//! Faults with Consul and etcd: dead holders, killed sessions and leases, restarts, lost data, dead links.

use std::time::{Duration, Instant};

use gone::lease::rules::Standing;
use gone::lease::{End, State, Timing};
use gone::lock::{Id, dial};
use gone::{Handle, Keeper, Options, Order, clock};
use testkit::{ConsulServer, FaultLink, TempDir, eventually, http, scaled};

use crate::support::servers::Server;
use crate::support::{LIMIT, REQUEST_TIMEOUT};

/// Allowance for a hand-over beyond the expiry. The guaranteed 100 ms assume an idle machine.
const SLACK: Duration = Duration::from_secs(5);

fn contend(url: &str, expiry: Duration) -> Handle {
    let timing = Timing::of(expiry);
    let options = Options { timing, address: "tcp://here:1".into(), fresh: true, compat: false };
    Keeper::new(dial(url).unwrap(), "it", options).unwrap().start().unwrap()
}

/// Waits until the lease is held, and returns its token.
async fn held(handle: &mut Handle) -> u64 {
    let orders = async {
        loop {
            if let Order::Start { token } = handle.order().await.unwrap() {
                return token;
            }
        }
    };
    tokio::time::timeout(scaled(LIMIT * 3), orders).await.expect("the lease is held at last")
}

async fn until(handle: &Handle, what: &str, condition: impl Fn(&State) -> bool) -> State {
    let mut states = handle.watch();
    let state = tokio::time::timeout(scaled(LIMIT * 3), states.wait_for(condition)).await;
    state.unwrap_or_else(|_| panic!("in vain: {what}")).unwrap().clone()
}

fn waits(state: &State) -> bool {
    matches!(state, State::Waiting { standing: Some(Standing::Held), .. })
}

/// A holder on its own runtime. Dropping the runtime simulates a killed runner.
fn contend_apart(url: &str, expiry: Duration) -> (tokio::runtime::Runtime, Handle) {
    let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(1).enable_all().build().unwrap();
    let handle = {
        let _inside = runtime.enter();
        contend(url, expiry)
    };
    (runtime, handle)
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
        until(&a, "a stops", |state| matches!(state, State::Stopping { .. })).await;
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

async fn replaces_the_dead(server: Server) {
    let (url, expiry) = (server.url(), server.expiry());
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

    // No runner was waiting, and the next one uses a different expiry. It is rejected only while the holder's
    // TTL session lives.
    let look = async || {
        gone::keeper::look(&*dial(&url).unwrap(), &Id::new("it").unwrap(), false, REQUEST_TIMEOUT).await
    };
    let view = look().await.unwrap();
    assert_eq!((view.standing, view.token, view.address.as_str()), (Standing::Held, second, "tcp://here:1"));
    let other = contend(&url, expiry + Duration::from_secs(1));
    until(&other, "another expiry is refused", |state| {
        *state == State::Ended(End::OtherExpiry { recorded: expiry })
    })
    .await;
    b.stop();
    b.child_dead();
    let (runtime, mut c) = contend_apart(&url, expiry);
    let third = held(&mut c).await;
    runtime.shutdown_background();
    eventually("the dead one's TTL session to end", LIMIT * 3, async || {
        (look().await.unwrap().standing == Standing::Quarantine).then_some(())
    })
    .await;
    let mut d = contend(&url, expiry + Duration::from_secs(1));
    assert!(held(&mut d).await > third);
}

async fn an_ended_ttl_session_is_no_overlap(server: Server) {
    let (url, expiry) = (server.url(), SLACK * 2);
    let mut a = contend(&url, expiry);
    let first = held(&mut a).await;
    let mut b = contend(&url, expiry);
    until(&b, "b waits", waits).await;
    let killed = clock::now();
    server.end_the_holders_ttl_session().await;
    until(&a, "a loses it at its next renewal", |state| matches!(state, State::Stopping { .. })).await;
    let stopped = clock::now();
    assert!(stopped - killed < scaled(expiry / 2), "{:?}", stopped - killed);
    assert!(matches!(*b.watch().borrow(), State::Waiting { .. }), "b began before a had to stop");
    // a's child is slow to exit and is killed at the deadline; b must not start before that.
    let second = held(&mut b).await;
    assert!(clock::now() - killed > expiry - Timing::of(expiry).extend_every, "b began at once");
    assert!(second > first);
    a.child_dead();
    until(&a, "a waits again", waits).await;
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
    let (url, expiry) = (server.url(), server.expiry());
    let mut a = contend(&url, expiry);
    let first = held(&mut a).await;
    let mut b = contend(&url, expiry);
    until(&b, "b waits", waits).await;
    let lost = clock::now();
    server.restart(true).await;
    until(&a, "a loses it", |state| matches!(state, State::Stopping { .. })).await;
    a.stop();
    let second = held(&mut b).await;
    assert!(clock::now() - lost > expiry - Duration::from_secs(1), "an empty store was trusted");
    assert!(second > first, "{second} after {first}: the store forgot, the waiter did not");
    // No runner remembers a token, so the server's clock is the lower bound.
    b.stop();
    b.child_dead();
    drop(a);
    server.restart(true).await;
    let mut c = contend(&url, expiry);
    let third = held(&mut c).await;
    assert!(third > first, "{third} after {first}");
}

async fn a_dead_link_ends_it_in_time(server: Server) {
    let expiry = server.expiry();
    let link = FaultLink::to(server.addr());
    let mut a = contend(&server.url_at(link.addr()), expiry);
    let first = held(&mut a).await;
    let mut b = contend(&server.url(), expiry);
    until(&b, "b waits", waits).await;
    link.blackhole();
    let State::Stopping { deadline, .. } =
        until(&a, "a stops by itself", |state| matches!(state, State::Stopping { .. })).await
    else {
        panic!()
    };
    let second = held(&mut b).await;
    assert!(clock::now() > deadline, "b holds it before a's deadline");
    assert!(second > first);
    a.child_dead();
    link.heal();
    until(&a, "a waits again", waits).await;
    // A connection that is reset and comes back immediately does no harm.
    let (token, _) = b.held().unwrap();
    link.reset();
    b.stop();
    b.child_dead();
    assert!(held(&mut a).await > token);
}

async fn what_is_no_record_is_an_error(server: Server) {
    server.write_nonsense("{\"format\":9}").await;
    let lock = dial(&server.url()).unwrap();
    let error =
        gone::keeper::look(&*lock, &Id::new("it").unwrap(), false, REQUEST_TIMEOUT).await.unwrap_err();
    assert!(
        error.to_string().contains("jobs/it") && error.to_string().contains("move or delete that key"),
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
    let look =
        gone::keeper::look(&*dial(&elsewhere).unwrap(), &Id::new("it").unwrap(), false, REQUEST_TIMEOUT)
            .await;
    assert!(look.unwrap_err().to_string().contains("not allowed"));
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
    shared: hands_over_at_once, replaces_the_dead, an_ended_ttl_session_is_no_overlap, a_dead_link_ends_it_in_time,
        what_is_no_record_is_an_error;
    own: a_restart_is_no_loss, lost_data_is_waited_out;
}
