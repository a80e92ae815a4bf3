//! Every call, against a real etcd.
#![expect(clippy::unwrap_used, reason = "a test fails by panicking")]

use std::time::Duration;

use etcd_gateway::{
    Change, Compare, Config, Entry, Etcd, EtcdError, EtcdUrl, Events, Limits, Login, Password, Put, Txn,
};
use testkit::{EtcdServer, FaultLink, Share, Store, TempDir, eventually, http};

const LIMIT: Duration = Duration::from_secs(20);

fn client(endpoints: Vec<String>) -> Etcd {
    let (timeout, limits) = (Duration::from_secs(3), Limits::default());
    Etcd::new(Config { endpoints, tls: None, login: None, timeout, limits }).unwrap()
}

fn key_in(share: &Share, key: &str) -> Vec<u8> {
    format!("{}/{key}", share.prefix()).into_bytes()
}

fn put(key: impl Into<Vec<u8>>, value: &[u8]) -> Put {
    Put { key: key.into(), value: value.to_vec(), lease: None }
}

/// The written entry, if the events hold exactly one put.
fn written(events: &Events) -> Option<&Entry> {
    match &events.changes[..] {
        [Change::Put(entry)] => Some(entry),
        _ => None,
    }
}

#[tokio::test]
async fn keys_change_together_or_not_at_all() {
    let server = Store::Etcd.share().await;
    let at = |key| key_in(&server, key);
    let etcd = client(vec![server.addr().to_string()]);
    assert!(etcd.range(&at("a/")).await.unwrap().entries.is_empty());
    let make = Txn {
        when: vec![Compare::Missing(at("a/x"))],
        put: vec![put(at("a/x"), &[0, 255]), put(at("a/y"), b""), put(at("a0"), b"not under a/")],
        get_else: Some(at("a/x")),
        ..Txn::default()
    };
    let made = etcd.commit(&make).await.unwrap();
    assert!(made.succeeded && made.found.is_none());
    let found = etcd.range(&at("a/")).await.unwrap();
    let keys: Vec<&[u8]> = found.entries.iter().map(|entry| entry.key.as_slice()).collect();
    assert_eq!(keys, [at("a/x"), at("a/y")]);
    let named = etcd.range_keys(&at("a/")).await.unwrap().entries;
    assert_eq!(named.iter().map(|entry| entry.value.len()).collect::<Vec<_>>(), [0, 0]);
    assert_eq!((&named[0].key, named[0].mod_revision), (&found.entries[0].key, made.revision));
    assert_eq!(etcd.get(&at("a/x")).await.unwrap().as_ref(), Some(&found.entries[0]));
    assert_eq!(etcd.get(&at("a/")).await.unwrap(), None);
    let x = &found.entries[0];
    assert_eq!(
        (x.value.as_slice(), x.create_revision, x.mod_revision),
        (&[0, 255][..], made.revision, made.revision)
    );
    assert!(found.revision >= made.revision && found.date.is_some());
    let again = etcd.commit(&make).await.unwrap();
    assert_eq!((again.succeeded, again.found.as_ref()), (false, Some(x)));
    let swap = |revision| Txn {
        when: vec![Compare::Unchanged(at("a/x"), revision)],
        put: vec![put(at("a/x"), b"2")],
        delete: vec![at("a/y")],
        get_else: None,
    };
    assert!(!etcd.commit(&swap(x.mod_revision - 1)).await.unwrap().succeeded);
    assert!(etcd.commit(&swap(x.mod_revision)).await.unwrap().succeeded);
    let after = etcd.range(&at("a/")).await.unwrap();
    assert_eq!((after.entries.len(), after.entries[0].value.as_slice()), (1, &b"2"[..]));
    assert_ne!(after.cluster, 0);
    let since = async |revision| {
        let since = etcd.since(&at("a/"), revision).await.unwrap();
        assert_eq!((since.cluster, since.count), (after.cluster, 1));
        assert!(since.revision >= after.revision);
        since.written
    };
    assert_eq!((since(made.revision).await, since(after.revision).await), (true, false));
    let twice = Txn { put: vec![put(at("a/x"), b"1"), put(at("a/x"), b"2")], ..Txn::default() };
    let error = etcd.commit(&twice).await.unwrap_err();
    assert!(matches!(&error, EtcdError::Refused { what, .. } if what.contains("duplicate key")), "{error:?}");
}

#[tokio::test]
async fn ended_lease_deletes_its_keys_and_the_watch_reports_it() {
    let server = Store::Etcd.share().await;
    let at = |key| key_in(&server, key);
    let etcd = client(vec![server.addr().to_string()]);
    let (lease, ttl) = etcd.grant(Duration::from_secs(60)).await.unwrap();
    assert_eq!(ttl, Duration::from_secs(60));
    let before = etcd.range(&at("a/")).await.unwrap().revision;
    let leased = Txn { put: vec![Put { lease: Some(lease), ..put(at("a/x"), b"1") }], ..Txn::default() };
    assert!(etcd.commit(&leased).await.unwrap().succeeded);
    assert_eq!(etcd.range(&at("a/")).await.unwrap().entries[0].lease, lease.0);
    assert!(etcd.keep_alive(lease).await.unwrap());
    // A watch from an earlier revision also reports changes from before it began.
    let mut watch = etcd.watch(&at("a/"), before + 1).await.unwrap();
    let mut next = async || loop {
        let events = tokio::time::timeout(LIMIT, watch.next()).await.unwrap().unwrap();
        if !events.changes.is_empty() {
            return events;
        }
    };
    assert_eq!(written(&next().await).unwrap().value, b"1");
    let held = etcd.range(&at("a/")).await.unwrap().revision;
    etcd.revoke(lease).await.unwrap();
    let revoked = held + 1..=etcd.range(&at("a/")).await.unwrap().revision;
    let gone = next().await.changes;
    assert!(
        matches!(&gone[..], [Change::Deleted { key, revision }] if *key == at("a/x") && revoked.contains(revision)),
        "{gone:?}"
    );
    assert!(!etcd.keep_alive(lease).await.unwrap());
    etcd.revoke(lease).await.unwrap();
    let error = etcd.commit(&leased).await.unwrap_err();
    assert!(matches!(error, EtcdError::Refused { code: 5, .. }), "{error:?}");
    // Puts and deletes are reported in the order in which they happened.
    let all =
        [put(at("a/z"), b"1"), put(at("a/z"), b"2")].map(|put| Txn { put: vec![put], ..Txn::default() });
    let delete = Txn { delete: vec![at("a/z")], ..Txn::default() };
    let mut revisions = Vec::new();
    for txn in [&all[0], &delete, &all[1]] {
        let done = etcd.commit(txn).await.unwrap();
        assert!(done.succeeded);
        revisions.push(done.revision);
    }
    let (mut late, mut changes) = (etcd.watch(&at("a/"), revisions[0]).await.unwrap(), Vec::new());
    while changes.len() < 3 {
        changes.extend(tokio::time::timeout(LIMIT, late.next()).await.unwrap().unwrap().changes);
    }
    assert_eq!(changes.iter().map(Change::revision).collect::<Vec<_>>(), revisions);
    assert!(
        matches!(&changes[..], [Change::Put(_), Change::Deleted { .. }, Change::Put(last)] if last.value == b"2")
    );
}

#[tokio::test]
async fn a_watch_ends_with_its_server_and_goes_on_from_where_it_was() {
    let mut server = EtcdServer::start().await;
    let etcd = client(vec![server.addr().to_string()]);
    let mut watch = etcd.watch(b"a/", 1).await.unwrap();
    let made = etcd.commit(&Txn { put: vec![put("a/x", b"1")], ..Txn::default() }).await.unwrap();
    let next = async |watch: &mut etcd_gateway::Watch| loop {
        match tokio::time::timeout(LIMIT, watch.next()).await.unwrap() {
            Ok(events) if events.changes.is_empty() => {}
            other => return other,
        }
    };
    assert_eq!(written(&next(&mut watch).await.unwrap()).unwrap().value, b"1");
    // Revisions count the writes of the whole server, so only an unshared one gives exact numbers.
    assert_eq!(etcd.range(b"a/").await.unwrap().revision, made.revision);
    assert_eq!(etcd.since(b"a/", made.revision).await.unwrap().revision, made.revision);
    server.restart().await;
    assert!(matches!(next(&mut watch).await, Err(EtcdError::WatchEnded(_))));
    assert!(etcd.commit(&Txn { put: vec![put("a/x", b"2")], ..Txn::default() }).await.unwrap().succeeded);
    let mut watch = etcd.watch(b"a/", made.revision + 1).await.unwrap();
    assert_eq!(written(&next(&mut watch).await.unwrap()).unwrap().value, b"2");
}

#[tokio::test]
async fn endpoints_are_tried_in_order_and_a_bad_one_only_once() {
    let server = Store::Etcd.share().await;
    let key = key_in(&server, "a");
    let hung = FaultLink::to(server.addr());
    hung.blackhole();
    let endpoints = vec!["127.0.0.1:1".into(), hung.addr().to_string(), server.addr().to_string()];
    let etcd = client(endpoints.clone());
    eventually("the good one to answer", LIMIT, async || etcd.range(&key).await.ok()).await;
    // Each endpoint gets 20 s of the timeout.
    let (patient, again) = (etcd.timeout(Duration::from_secs(60)), std::time::Instant::now());
    assert!(patient.range(&key).await.unwrap().entries.is_empty());
    assert!(again.elapsed() < Duration::from_secs(10), "the good one is tried first from then on");
    // The caller gives up before the endpoint's share of the timeout has passed.
    let impatient = client(vec![hung.addr().to_string(), server.addr().to_string()]);
    assert!(tokio::time::timeout(Duration::from_millis(100), impatient.range(&key)).await.is_err());
    assert!(impatient.timeout(Duration::from_secs(60)).range(&key).await.unwrap().entries.is_empty());
    let all_bad = client(endpoints[..2].to_vec()).timeout(Duration::from_millis(400));
    let error = all_bad.range(&key).await.unwrap_err().to_string();
    assert!(
        error.contains("127.0.0.1:1: cannot connect") && error.contains("no response within 200ms"),
        "{error}"
    );
    hung.heal();
    eventually("a healed one to answer", LIMIT, async || all_bad.range(&key).await.ok()).await;
    assert!(matches!(
        Etcd::new(Config {
            endpoints: Vec::new(),
            tls: None,
            login: None,
            timeout: LIMIT,
            limits: Limits::default()
        }),
        Err(EtcdError::Config(_))
    ));
}

/// Enables authentication; user `me` may read and write under `a/`.
async fn enable_users(server: &EtcdServer) {
    // "a/" to "a0".
    let folder = r#"{"name":"own","perm":{"permType":"READWRITE","key":"YS8=","range_end":"YTA="}}"#;
    for (path, body) in [
        ("role/add", r#"{"name":"root"}"#),
        ("role/add", r#"{"name":"own"}"#),
        ("role/grant", folder),
        ("user/add", r#"{"name":"root","password":"r"}"#),
        ("user/add", r#"{"name":"me","password":"s/cret"}"#),
        ("user/grant", r#"{"user":"root","role":"root"}"#),
        ("user/grant", r#"{"user":"me","role":"own"}"#),
        ("enable", "{}"),
    ] {
        let answer = http::ask("POST", &format!("/v3/auth/{path}")).body(body).of(server.addr()).await;
        assert_eq!(answer.status, 200, "{path} {body}: {}", answer.text());
    }
}

#[tokio::test]
async fn a_user_logs_in_and_again_when_the_token_ends() {
    let mut server = EtcdServer::start().await;
    let folder = TempDir::new();
    let file = folder.write("password", "s/cret\n");
    let url = format!("etcd://{}?user=me&password-file={}", server.addr(), file.display());
    let etcd = Etcd::new(EtcdUrl::parse(&url, "").unwrap().config(LIMIT, Limits::default())).unwrap();
    // Before there are users, no login is needed.
    assert!(etcd.commit(&Txn { put: vec![put("a/x", b"1")], ..Txn::default() }).await.unwrap().succeeded);
    enable_users(&server).await;
    let stranger = client(vec![server.addr().to_string()]).range(b"a/").await.unwrap_err();
    assert!(matches!(stranger, EtcdError::Refused { code: 3, .. }), "{stranger:?}");
    assert_eq!(etcd.range(b"a/").await.unwrap().entries.len(), 1);
    let mut watch = etcd.watch(b"a/", 0).await.unwrap();
    let (lease, _) = etcd.grant(Duration::from_secs(60)).await.unwrap();
    // A restart invalidates the server's tokens.
    server.restart().await;
    assert!(etcd.keep_alive(lease).await.unwrap());
    assert!(matches!(etcd.range(b"b/").await, Err(EtcdError::Refused { code: 7, .. })));
    while watch.next().await.is_ok() {}
    let mut watch = etcd.watch(b"a/", 0).await.unwrap();
    for key in ["a/y", "a/x"] {
        assert!(etcd.commit(&Txn { put: vec![put(key, b"2")], ..Txn::default() }).await.unwrap().succeeded);
        let events = eventually("a change of either key", LIMIT, async || {
            watch.next().await.ok().filter(|events| !events.changes.is_empty())
        });
        assert_eq!(written(&events.await).unwrap().key, key.as_bytes());
    }
    let wrong = Login { user: "me".into(), password: Password::Text("s/ecret".into()) };
    let endpoints = vec![server.addr().to_string()];
    let wrong =
        Config { endpoints, tls: None, login: Some(wrong), timeout: LIMIT, limits: Limits::default() };
    let error = Etcd::new(wrong).unwrap().range(b"a/").await.unwrap_err().to_string();
    assert!(error.contains("logging in") && error.contains("invalid user ID or password"), "{error}");
    assert!(!error.contains("ecret"), "{error}");
}
