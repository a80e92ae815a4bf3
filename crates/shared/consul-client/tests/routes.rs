//! Every route, against a real Consul.
#![expect(clippy::unwrap_used, reason = "a test fails by panicking")]

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::time::{Duration, Instant};

use consul_client::agent::{Check, Probe, Service, Status};
use consul_client::blocking::{Cursor, IndexChange};
use consul_client::kv::{Change, Put};
use consul_client::session::{Behavior, NewSession};
use consul_client::{Config, Consistency, Consul, ConsulError, Limits, Query, Token};
use testkit::{ConsulServer, FaultLink, NewerConsul, RecorderNode, Share, Store, TempDir, eventually, http};

const LIMIT: Duration = Duration::from_secs(30);

fn client(server: SocketAddr) -> Consul {
    Consul::new(Config { token: Token::None, ..Config::at(server.to_string()) }).unwrap()
}

/// A service name or id that no other test has: the catalog knows no prefixes.
fn unique(share: &Share, text: &str) -> String {
    format!("{text} {}", share.prefix())
}

fn ttl_check(id: &str) -> Check {
    let probe = Probe::Ttl(Duration::from_secs(10));
    let deregister_after = Some(Duration::from_secs(60));
    Check { id: id.into(), name: "alive".into(), probe, status: Some(Status::Passing), deregister_after }
}

fn service(name: &str, id: &str, port: u16) -> Service {
    Service {
        id: id.into(),
        name: name.into(),
        address: "10.0.0.7".into(),
        port,
        tags: vec!["{\"zone\":\"ü\"}".into(), "second".into()],
        meta: BTreeMap::from([("weight".to_owned(), "3 of 4".to_owned())]),
        checks: vec![ttl_check(&format!("{id} check"))],
    }
}

#[tokio::test]
async fn services_and_their_checks() {
    let server = Store::Consul.share().await;
    let [name, one, two] = ["web api", "web/1 ü", "web/2"].map(|text| unique(&server, text));
    let consul = client(server.addr());
    assert!(consul.leader().await.unwrap().is_some());
    let nobody = consul.health_service(&name, true, Query::consistent()).await.unwrap();
    assert!(nobody.value.is_empty() && nobody.index > 0 && !nobody.is_stale());
    for (id, port) in [(&one, 80), (&two, 81)] {
        consul.register_service(&service(&name, id, port)).await.unwrap();
    }
    let list = async |passing| consul.health_service(&name, passing, Query::consistent()).await.unwrap();
    let ids = |reply: &consul_client::Reply<Vec<consul_client::health::Instance>>| {
        reply.value.iter().map(|found| found.id.clone()).collect::<Vec<_>>()
    };
    let both = list(true).await;
    assert_eq!(ids(&both), [one.as_str(), two.as_str()]);
    let first = &both.value[0];
    let expected = service(&name, &one, 80);
    assert_eq!(
        (&first.tags, &first.meta, &first.address),
        (&expected.tags, &expected.meta, &expected.address)
    );
    assert_eq!((first.name.as_str(), first.port, first.node.as_str()), (name.as_str(), 80, "one"));
    assert!(first.created < both.value[1].created && both.date.is_some());

    // A check that is not passing removes its instance from the passing list.
    for (status, passing) in [(Status::Critical, 1), (Status::Warning, 1), (Status::Passing, 2)] {
        assert!(consul.check_update(&format!("{two} check"), status, "says the test").await.unwrap());
        let all = list(false).await;
        assert_eq!(all.value.iter().find(|found| found.id == two).unwrap().status, status);
        assert_eq!(list(true).await.value.len(), passing, "{status:?}");
    }
    assert!(!consul.check_update("nobody's", Status::Passing, "").await.unwrap());

    assert_eq!(consul.agent_service(&two).await.unwrap().unwrap().port, 81);
    assert_eq!(consul.agent_service("nobody's").await.unwrap(), None);
    let catalog = consul.catalog_services(Query::default()).await.unwrap();
    assert_eq!(catalog.value[&name].len(), 2, "each tag once: {:?}", catalog.value);
    let stale = Query { consistency: Consistency::Stale, wait: None };
    assert_eq!(consul.health_service(&name, true, stale).await.unwrap().value.len(), 2);

    for _ in 0..2 {
        consul.deregister_service(&one).await.unwrap();
    }
    assert_eq!(ids(&list(false).await), [two.as_str()]);
    consul.deregister_service(&two).await.unwrap();
    for name in ["", ".", ".."] {
        assert_eq!(consul.deregister_service(name).await.unwrap_err(), ConsulError::Name(name.into()));
    }
}

#[tokio::test]
async fn agent_runs_a_check_over_http() {
    let (server, mut target) = (Store::Consul.share().await, RecorderNode::start("target"));
    let [name, id, check_id] = ["web api", "one", "probed"].map(|text| unique(&server, text));
    let consul = client(server.addr());
    let probe = Probe::Http {
        url: format!("http://{}/health", target.addr()),
        interval: Duration::from_millis(1000),
        timeout: Duration::from_millis(500),
    };
    let check = Check { probe, status: None, deregister_after: None, ..ttl_check(&check_id) };
    let service = Service { checks: vec![check], ..service(&name, &id, 80) };
    consul.register_service(&service).await.unwrap();
    eventually("the agent to find it well", LIMIT, async || {
        let reply = consul.health_service(&name, true, Query::default()).await.unwrap();
        (reply.value.len() == 1).then_some(())
    })
    .await;
    target.stop();
    eventually("the agent to find it gone", LIMIT, async || {
        let reply = consul.health_service(&name, true, Query::default()).await.unwrap();
        reply.value.is_empty().then_some(())
    })
    .await;
    consul.deregister_service(&id).await.unwrap();
}

fn session(behavior: Behavior, lock_delay: Duration) -> NewSession {
    NewSession { name: "a test's".into(), ttl: Duration::from_millis(10_500), lock_delay, behavior }
}

#[tokio::test]
async fn sessions_and_locks() {
    let server = Store::Consul.share().await;
    let [x, y] = ["x", "y"].map(|key| format!("{}/lock/{key}", server.prefix()));
    let consul = client(server.addr());
    let a = consul.create_session(&session(Behavior::Release, Duration::ZERO)).await.unwrap();
    let info = consul.session_info(&a, Query::consistent()).await.unwrap().value.unwrap();
    assert_eq!((info.id.as_str(), info.node.as_str(), info.name.as_str()), (a.as_str(), "one", "a test's"));
    assert_eq!((info.ttl.as_str(), info.behavior), ("10500ms", Behavior::Release));
    assert!(consul.renew_session(&a).await.unwrap());
    let b = consul.create_session(&session(Behavior::Delete, Duration::ZERO)).await.unwrap();
    let later = consul.session_info(&b, Query::consistent()).await.unwrap().value.unwrap();
    assert!(later.create_index > info.create_index);
    assert!(consul.kv_put(&x, "by a", Put::Acquire(&a)).await.unwrap());
    assert!(!consul.kv_put(&x, "by b", Put::Acquire(&b)).await.unwrap());
    let read = async || consul.kv_get(&x, Query::consistent()).await.unwrap().value;
    let held = read().await.unwrap();
    assert_eq!((held.value.as_slice(), held.session.as_ref(), held.lock_index), (&b"by a"[..], Some(&a), 1));
    assert!(!consul.kv_put(&x, "", Put::Release(&b)).await.unwrap());
    assert!(consul.kv_put(&x, "free", Put::Release(&a)).await.unwrap());
    assert!(consul.kv_put(&x, "by b", Put::Acquire(&b)).await.unwrap());

    // Transactions are atomic.
    let held = read().await.unwrap();
    let key = || x.clone();
    let unlock = |index| {
        let unlock = Change::Unlock { key: key(), value: b"together".to_vec(), session: b.clone() };
        [Change::CheckIndex { key: key(), index }, unlock]
    };
    assert_eq!(consul.change(&unlock(held.modify_index - 1)).await.unwrap(), None);
    assert_eq!(read().await.unwrap(), held, "nothing was done");
    let done = consul.change(&unlock(held.modify_index)).await.unwrap().unwrap();
    let freed = read().await.unwrap();
    assert_eq!((freed.value.as_slice(), freed.session.as_ref()), (&b"together"[..], None));
    assert_eq!(done.last().unwrap().modify_index, freed.modify_index);

    // What happens to a key when its session ends.
    let lock = Change::Lock { key: key(), value: b"again".to_vec(), session: b.clone() };
    assert!(consul.change(&[lock]).await.unwrap().is_some());
    consul.destroy_session(&b).await.unwrap();
    assert_eq!(read().await, None, "its behavior is to delete");
    assert!(!consul.renew_session(&b).await.unwrap());
    assert_eq!(consul.session_info(&b, Query::default()).await.unwrap().value, None);
    consul.destroy_session(&b).await.unwrap();
    // The lock delay applies after a session that held a lock ends.
    let slow = consul.create_session(&session(Behavior::Release, Duration::from_secs(60))).await.unwrap();
    assert!(consul.kv_put(&y, "", Put::Acquire(&slow)).await.unwrap());
    consul.destroy_session(&slow).await.unwrap();
    assert!(!consul.kv_put(&y, "", Put::Acquire(&a)).await.unwrap(), "not before the delay is over");
}

#[tokio::test]
async fn keys_and_values() {
    let server = Store::Consul.share().await;
    let [odd, big] = ["a/b c%20ü", "big"].map(|key| format!("{}/{key}", server.prefix()));
    let consul = client(server.addr());
    let none = consul.kv_get(&odd, Query::consistent()).await.unwrap();
    assert!(none.value.is_none() && none.index > 0);
    let read = async || consul.kv_get(&odd, Query::consistent()).await.unwrap().value.unwrap();
    assert!(consul.kv_put(&odd, vec![0, 255, b'\n'], Put::Cas(0)).await.unwrap());
    assert!(!consul.kv_put(&odd, "twice", Put::Cas(0)).await.unwrap());
    let first = read().await;
    assert_eq!((first.key.as_str(), first.value.as_slice()), (odd.as_str(), &[0, 255, b'\n'][..]));
    assert!(consul.kv_put(&odd, "", Put::Cas(first.modify_index)).await.unwrap());
    let second = read().await;
    assert!(second.value.is_empty() && second.modify_index > first.modify_index);
    assert_eq!(second.create_index, first.create_index);
    assert!(consul.kv_put(&odd, "always", Put::Always).await.unwrap());
    assert!(matches!(consul.kv_get("a//b", Query::default()).await, Err(ConsulError::Name(_))));

    // An oversized response is an explicit error, not a truncated value.
    assert!(consul.kv_put(&big, vec![b'x'; 100_000], Put::Always).await.unwrap());
    let limits = Limits { body: 50_000, ..Limits::default() };
    let small = Consul::new(Config { limits, ..Config::at(server.addr().to_string()) }).unwrap();
    let error = small.kv_get(&big, Query::default()).await.unwrap_err().to_string();
    assert!(error.contains("longer than 50000 bytes") && error.contains("reading a key"), "{error}");
    assert_eq!(consul.kv_get(&big, Query::default()).await.unwrap().value.unwrap().value.len(), 100_000);
}

#[tokio::test]
async fn a_blocking_query_comes_back_at_once_and_lives_through_a_restart() {
    let mut server = ConsulServer::start().await;
    let consul = client(server.addr());
    let mut cursor = Cursor::new(Duration::from_secs(30));
    let first = consul.kv_get("x", cursor.query(0.5)).await.unwrap();
    assert_eq!(cursor.update(first.index), IndexChange::Changed);
    // A wait that ends without a change.
    let short = Query { wait: Some((cursor.index(), Duration::from_millis(300))), ..Query::default() };
    let start = Instant::now();
    let same = consul.kv_get("x", short).await.unwrap();
    assert!(start.elapsed() >= Duration::from_millis(300) && cursor.update(same.index) == IndexChange::Same);
    // A change ends the wait.
    let waiting = tokio::spawn({
        let (consul, query) = (consul.clone(), cursor.query(0.5));
        async move { consul.kv_get("x", query).await }
    });
    assert!(consul.kv_put("x", "1", Put::Always).await.unwrap());
    let reply = tokio::time::timeout(LIMIT, waiting).await.unwrap().unwrap().unwrap();
    assert_eq!(
        (cursor.update(reply.index), reply.value.unwrap().value),
        (IndexChange::Changed, b"1".to_vec())
    );

    // A restart causes an error, never an empty result. The series then continues from the same index.
    let waiting = tokio::spawn({
        let (consul, query) = (consul.clone(), cursor.query(0.5));
        async move { consul.kv_get("x", query).await }
    });
    // Give the query time to reach the server and block.
    tokio::time::sleep(Duration::from_millis(300)).await;
    server.restart().await;
    let broken = tokio::time::timeout(LIMIT, waiting).await.unwrap().unwrap();
    assert!(matches!(broken, Err(ConsulError::NoAnswer { .. })), "{broken:?}");
    let waiting = tokio::spawn({
        let (consul, query) = (consul.clone(), cursor.query(0.5));
        async move { consul.kv_get("x", query).await }
    });
    assert!(consul.kv_put("x", "2", Put::Always).await.unwrap());
    let reply = tokio::time::timeout(LIMIT, waiting).await.unwrap().unwrap().unwrap();
    assert_eq!(
        (cursor.update(reply.index), reply.value.unwrap().value),
        (IndexChange::Changed, b"2".to_vec())
    );

    // After data loss the index goes backwards, and the series restarts instead of waiting for the old index.
    server.restart_empty().await;
    for big in [cursor.index() + 1000, u64::MAX - 1] {
        let mut cursor = Cursor::new(Duration::from_millis(300)).after(big);
        let back = consul.kv_get("x", cursor.query(0.5)).await.unwrap();
        assert_eq!((cursor.update(back.index), back.value), (IndexChange::Changed, None));
        assert_eq!(cursor.query(0.5).wait, None);
        let anew = consul.kv_get("x", cursor.query(0.5)).await.unwrap();
        assert!(cursor.update(anew.index) == IndexChange::Changed && cursor.index() == anew.index);
    }
}

#[tokio::test]
async fn tokens_datacenters_and_unhealthy_servers() {
    let acl = "acl { enabled = true default_policy = \"deny\" tokens { master = \"the-test-s-master\" } }";
    let server = ConsulServer::with(acl).await;
    let at = || Config { token: Token::None, ..Config::at(server.addr().to_string()) };
    let denied = eventually("the server to know its ACLs", LIMIT, async || {
        Consul::new(at()).unwrap().kv_put("x", "1", Put::Always).await.err()
    })
    .await;
    assert!(matches!(&denied, ConsulError::Denied { what, .. } if what.contains("denied")), "{denied}");
    assert!(denied.to_string().contains("ACL token"), "{denied}");
    let folder = TempDir::new();
    let file = folder.write("token", "replaced\n");
    let allowed = Consul::new(Config { token: Token::File(file), ..at() }).unwrap();
    let replaced = allowed.kv_put("x", "1", Put::Always).await.unwrap_err();
    assert!(matches!(replaced, ConsulError::Denied { .. }), "{replaced}");
    folder.write("token", "the-test-s-master\n");
    eventually("the master token to be read and known", LIMIT, async || {
        allowed.kv_put("x", "1", Put::Always).await.ok().filter(|done| *done)
    })
    .await;
    assert!(!format!("{:?} {allowed:?}", Token::Text("the-test-s-master".into())).contains("master"));
    let missing = Consul::new(Config { token: Token::File(folder.join("none")), ..at() }).unwrap_err();
    assert!(missing.to_string().contains("token file"), "{missing}");

    let token = || Token::Text("the-test-s-master".into());
    let here = Config { datacenter: Some("test".into()), token: token(), ..at() };
    assert!(Consul::new(here).unwrap().kv_put("x", "2", Put::Always).await.unwrap());
    let elsewhere = Config { datacenter: Some("nowhere".into()), token: token(), ..at() };
    let error = Consul::new(elsewhere).unwrap().kv_get("x", Query::default()).await.unwrap_err();
    assert!(matches!(&error, ConsulError::Refused { status: 500, .. }), "{error:?}");

    // Timeouts and connection failures are each reported as such.
    let link = FaultLink::to(server.addr());
    let short = Duration::from_millis(300);
    let through = Config { address: link.addr().to_string(), timeout: short, token: token(), ..at() };
    let through = Consul::new(through).unwrap();
    eventually("an answer in so short a time", LIMIT, async || through.leader().await.ok()?).await;
    link.blackhole();
    let error = through.leader().await.unwrap_err().to_string();
    assert!(
        error.contains("no response within 300ms") && error.contains(&link.addr().to_string()),
        "{error}"
    );
    link.heal();
    link.cut();
    assert!(matches!(through.leader().await, Err(ConsulError::NoAnswer { .. })));
    link.heal();
    eventually("an answer again", LIMIT, async || through.leader().await.ok()?).await;
}

#[tokio::test]
async fn keys_that_a_newer_server_refuses_go_by_transactions() {
    let server = Store::Consul.share().await;
    let newer = NewerConsul::before(server.addr());
    let consul = Consul::new(Config { token: Token::None, ..Config::at(newer.addr().to_string()) }).unwrap();
    let (key, old) = (&format!("{}/gone/nightly%2Dreport", server.prefix()), client(server.addr()));
    let mut cursor = Cursor::new(Duration::from_secs(30)).consistency(Consistency::Consistent);
    let none = consul.kv_get(key, cursor.query(0.0)).await.unwrap();
    assert!(none.value.is_none() && none.index > 0 && !none.is_stale());
    cursor.update(none.index);
    let waiting = tokio::spawn({
        let (consul, key) = (consul.clone(), key.clone());
        async move {
            // While the folder is empty, a write to any key of the server ends the wait.
            loop {
                let reply = consul.kv_get(&key, cursor.query(0.0)).await.unwrap();
                let change = cursor.update(reply.index);
                if let Some(entry) = reply.value {
                    return (change, entry.value);
                }
            }
        }
    });
    assert!(consul.kv_put(key, "1", Put::Cas(0)).await.unwrap());
    assert!(!consul.kv_put(key, "twice", Put::Cas(0)).await.unwrap());
    let woken = tokio::time::timeout(LIMIT, waiting).await.unwrap().unwrap();
    assert_eq!(woken, (IndexChange::Changed, b"1".to_vec()));
    // A client of a server that accepts the key sees the same entry.
    let session = consul.create_session(&session(Behavior::Release, Duration::ZERO)).await.unwrap();
    assert!(consul.kv_put(key, "locked", Put::Acquire(&session)).await.unwrap());
    let entry = old.kv_get(key, Query::consistent()).await.unwrap().value.unwrap();
    assert_eq!((entry.value.as_slice(), entry.session.as_ref()), (&b"locked"[..], Some(&session)));
    assert!(consul.kv_put(key, "free", Put::Release(&session)).await.unwrap());
    assert_eq!(old.kv_get(key, Query::consistent()).await.unwrap().value.unwrap().session, None);
}

#[tokio::test]
async fn a_waiting_list_of_a_newer_server_is_as_fresh_as_any() {
    let server = Store::Consul.share().await;
    let name = unique(&server, "web api");
    let newer = NewerConsul::before(server.addr());
    let consul = Consul::new(Config { token: Token::None, ..Config::at(newer.addr().to_string()) }).unwrap();
    let first = consul.health_service(&name, true, Query::consistent()).await.unwrap();
    let wait = Some((first.index, Duration::from_millis(100)));
    let waited = Query { wait, ..Query::consistent() };
    let waited = consul.health_service(&name, true, waited).await.unwrap();
    assert!(!first.is_stale() && !waited.is_stale(), "{waited:?}");
}

#[tokio::test]
async fn what_a_token_may_not_do_or_see_is_an_error() {
    let acl = "acl { enabled = true default_policy = \"deny\" tokens { master = \"the-test-s-master\" } }";
    let server = ConsulServer::with(acl).await;
    let newer = NewerConsul::before(server.addr());
    let as_token =
        |token: Token| Consul::new(Config { token, ..Config::at(newer.addr().to_string()) }).unwrap();
    let master = as_token(Token::Text("the-test-s-master".into()));
    let put = async |path: &str, body: &str| {
        let path = path.to_owned();
        eventually(format!("PUT {path}"), LIMIT, async || {
            let ask = http::ask("PUT", &path).header("X-Consul-Token", "the-test-s-master").body(body);
            Some(ask.of(server.addr()).await).filter(|answer| answer.status == 200)
        })
        .await
    };
    let rules = r#"key_prefix \"\" { policy = \"read\" } session_prefix \"\" { policy = \"write\" }"#;
    put("/v1/acl/policy", &format!("{{\"Name\":\"reader\",\"Rules\":\"{rules}\"}}")).await;
    let token = put("/v1/acl/token", "{\"Policies\":[{\"Name\":\"reader\"}]}").await.json();
    let reader = as_token(Token::Text(token["SecretID"].as_str().unwrap().to_owned()));

    // A denial must not look like a failed condition, or the caller would wait forever for it to change.
    let session = reader.create_session(&session(Behavior::Release, Duration::ZERO)).await.unwrap();
    let lock = [Change::Lock { key: "x".into(), value: b"1".to_vec(), session }];
    let denied = reader.change(&lock).await.unwrap_err();
    assert!(matches!(denied, ConsulError::Denied { .. }), "{denied}");
    assert!(denied.to_string().contains("ACL token"), "{denied}");

    master.register_service(&service("web api", "web/1", 80)).await.unwrap();
    eventually("the service to be listed", LIMIT, async || {
        let list = master.health_service("web api", true, Query::consistent()).await.unwrap();
        (!list.value.is_empty()).then_some(())
    })
    .await;
    let hidden = reader.health_service("web api", true, Query::consistent()).await.unwrap_err();
    assert!(matches!(hidden, ConsulError::Denied { .. }), "an empty list is no truth: {hidden}");
    assert!(!master.check_update("nobody's", Status::Passing, "").await.unwrap(), "an unknown check");
}
