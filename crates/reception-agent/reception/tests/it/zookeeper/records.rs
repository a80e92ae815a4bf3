//! Records and watches on a healthy server: their format, cost, permissions and end.

use std::time::Duration;

use reception::backend::{Renewal, Standing};
use supervise::Boottime;
use testkit::{Store, ZooKeeperServer, eventually};
use zookeeper_client::{Acl, Acls, CreateMode, Permission};

use super::harness::{LIMIT, dial, dial_for, enter, ids, list, name, put_raw, raw, read_until, service};

#[tokio::test(flavor = "multi_thread")]
async fn records_have_the_legacy_format() {
    let server = Store::ZooKeeper.share().await;
    let backend = dial(&format!("{}/apps/prod", server.url()));
    assert!(list(&backend).await.is_empty(), "a name that nobody registered");
    let raw = raw(&server.url()).await;
    let own = service("new").with_attributes([("k".to_owned(), "v".to_owned())].into()).unwrap();
    let mut presence = backend.register(&own);
    let stored = presence.enter().await.unwrap();

    let nodes = raw.list_children("/apps/prod/web").await.unwrap();
    assert_eq!(nodes.len(), 1, "{nodes:?}");
    let (guid, rest) = nodes[0].strip_prefix("_c_").unwrap().split_at(32);
    assert!(guid.bytes().all(|byte| byte.is_ascii_hexdigit()), "{nodes:?}");
    assert_eq!(rest, "-new-0000000000");
    let path = format!("/apps/prod/web/{}", nodes[0]);
    let (value, stat) = raw.get_data(&path).await.unwrap();
    assert_eq!(String::from_utf8_lossy(&value), r#"{"address":"10.0.0.1","port":80,"attributes":{"k":"v"}}"#);
    assert_ne!(stat.ephemeral_owner, 0);
    assert_eq!(stat.czxid.unsigned_abs(), stored.created);
    let (acl, _) = raw.get_acl(&path).await.unwrap();
    assert_eq!((acl[0].scheme(), acl[0].id()), ("world", "anyone"));
    assert_eq!(raw.check_stat("/apps/prod/web").await.unwrap().unwrap().ephemeral_owner, 0);

    // A record of the legacy library, and nodes that are not records.
    put_raw(&raw, "/apps/prod/web", "old", r#"{"address":"h","port":1000,"attributes":null}"#).await;
    put_raw(&raw, "/apps/prod/web", "odd", "no JSON").await;
    let other = CreateMode::Ephemeral.with_acls(Acls::anyone_all());
    raw.create("/apps/prod/web/lock", b"{}", &other).await.unwrap();
    let directory = CreateMode::Persistent.with_acls(Acls::anyone_all());
    raw.create("/apps/prod/empty", b"", &directory).await.unwrap();

    let listed = list(&backend).await;
    assert_eq!(ids(&listed), ["new", "old"]);
    assert_eq!(listed[0].service, own);
    assert_eq!((listed[1].service.address.as_str(), listed[1].service.port), ("h", 1000));
    assert!(listed[0].created < listed[1].created);
    assert_eq!(backend.names().await.unwrap().names, [name()]);
    let leader = backend.leader(&name()).await.unwrap().unwrap();
    assert_eq!((leader.service.id.as_str(), leader.token), ("new", stored.created));
    assert_eq!(backend.unreadable(), 2, "odd and lock");

    presence.leave().await.unwrap();
    presence.leave().await.unwrap();
    assert_eq!(ids(&list(&backend).await), ["old"]);

    // Nodes in the format of Curator's service discovery.
    let id = "0f3b0e0a-9a0f-4d5b-8a54-0123456789ab";
    let value = format!(
        r#"{{"name":"shop","id":"{id}","address":"10.0.0.9","port":8080,"sslPort":null,"payload":null,"uriSpec":null}}"#
    );
    for parent in ["/apps/prod/shop", "/apps/prod/web"] {
        let _ = raw.create(parent, b"", &directory).await;
        raw.create(&format!("{parent}/{id}"), value.as_bytes(), &other).await.unwrap();
    }
    assert_eq!(ids(&list(&backend).await), ["old", id]);
    assert_eq!(backend.names().await.unwrap().names, [reception::Name::new("shop").unwrap(), name()]);
    let shop = reception::Name::new("shop").unwrap();
    assert_eq!(backend.leader(&shop).await.unwrap(), None, "it stands for no election");

    let job = reception::Name::new("job").unwrap();
    put_raw(&raw, "/apps/prod/job", "odd", r#"{"address":"h;\n x","port":1}"#).await;
    assert!(backend.list(&job, reception::Scope::Passing).await.unwrap().instances.is_empty());
    assert_eq!(backend.leader(&job).await.unwrap().unwrap().service.id, "odd", "every candidate counts");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_watch_sees_every_change_once_the_name_is_there() {
    let server = Store::ZooKeeper.share().await;
    let backend = dial(&server.url());
    let mut lists = backend.watch(&name());
    let mut names = backend.watch_names();
    assert!(lists.next().await.unwrap().instances.is_empty());
    assert!(names.next().await.unwrap().names.is_empty());

    let mut presence = backend.register(&service("a"));
    presence.enter().await.unwrap();
    let first = read_until(&mut *lists, |list| ids(&list.instances) == ["a"]).await;
    read_until(&mut *names, |names| names.names == [name()]).await;

    // A write to the record by another client is seen too.
    let raw = raw(&server.url()).await;
    let node = raw.list_children("/web").await.unwrap().remove(0);
    raw.set_data(&format!("/web/{node}"), br#"{"address":"moved","port":1}"#, None).await.unwrap();
    let second = read_until(&mut *lists, |list| list.instances[0].service.address == "moved").await;
    assert_ne!(first.index, second.index);

    // A cancelled wait loses nothing.
    assert!(tokio::time::timeout(Duration::from_millis(20), lists.next()).await.is_err());
    presence.leave().await.unwrap();
    let early = tokio::time::timeout(Duration::from_nanos(1), lists.next()).await;
    if !early.is_ok_and(|list| list.unwrap().instances.is_empty()) {
        read_until(&mut *lists, |list| list.instances.is_empty()).await;
    }
    read_until(&mut *names, |names| names.names.is_empty()).await;

    // Watches also survive the removal of the name's own node.
    raw.delete("/web", None).await.unwrap();
    presence.enter().await.unwrap();
    read_until(&mut *lists, |list| ids(&list.instances) == ["a"]).await;
    read_until(&mut *names, |names| names.names == [name()]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_change_costs_the_same_however_long_the_list_is() {
    let server = ZooKeeperServer::with_tick(Duration::from_secs(2)).await;
    let backend = dial(&server.url());
    // Without a prefix, the names are beside ZooKeeper's own node.
    let mut names = backend.watch_names();
    assert!(names.next().await.unwrap().names.is_empty());
    let mut presence = backend.register(&service("a"));
    enter(&mut *presence).await;
    read_until(&mut *names, |names| names.names == [name()]).await;
    presence.leave().await.unwrap();
    read_until(&mut *names, |names| names.names.is_empty()).await;
    drop((names, presence));

    let raw = raw(&server.url()).await;
    let value = r#"{"address":"h","port":1,"attributes":{}}"#;
    let mut lists = backend.watch(&name());
    let mut costs = Vec::new();
    for filler in [0, 200] {
        for number in 0..filler {
            put_raw(&raw, "/web", &format!("filler-{number}"), value).await;
        }
        let before = list(&backend).await.len();
        read_until(&mut *lists, |list| list.instances.len() == before).await;
        let start = server.requests().await;
        for number in 1..=10 {
            put_raw(&raw, "/web", &format!("{filler}-{number}"), value).await;
            read_until(&mut *lists, |list| list.instances.len() == before + number).await;
        }
        costs.push(server.requests().await - start);
    }
    // Per change: one request to create it; sync, children and the new value for the watch; plus pings.
    assert!(costs[0] < 80 && costs[1] < 80, "{costs:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_that_may_not_be_read_is_counted_and_requested_once() {
    let server = ZooKeeperServer::with_tick(Duration::from_secs(2)).await;
    let backend = dial(&server.url());
    let raw = raw(&server.url()).await;
    let value = r#"{"address":"h","port":1,"attributes":{}}"#;
    put_raw(&raw, "/web", "a", value).await;
    let write_only = [Acl::new_const(Permission::WRITE, "world", "anyone")];
    let hidden = CreateMode::Ephemeral.with_acls(Acls::new(&write_only));
    raw.create("/web/hidden", b"secret", &hidden).await.unwrap();
    let mut lists = backend.watch(&name());
    read_until(&mut *lists, |list| ids(&list.instances) == ["a"]).await;
    assert_eq!(backend.unreadable(), 1);
    let start = server.requests().await;
    for number in 1..=10 {
        put_raw(&raw, "/web", &number.to_string(), value).await;
        read_until(&mut *lists, |list| list.instances.len() == 1 + number).await;
    }
    let cost = server.requests().await - start;
    assert!(cost < 80, "{cost} requests for 10 changes");
    drop(lists);
    assert_eq!(backend.unreadable(), 0, "its list has ended");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_record_that_somebody_deletes_alarms_its_owner() {
    let server = Store::ZooKeeper.share().await;
    let backend = dial(&server.url());
    let raw = raw(&server.url()).await;
    let mut presence = backend.register(&service("a"));
    for _ in 0..2 {
        let stored = presence.enter().await.unwrap();
        assert!(matches!(presence.renew().await.unwrap(), Renewal::Kept(until) if until >= stored.until));
        assert!(tokio::time::timeout(Duration::from_millis(50), presence.alarm()).await.is_err());
        let node = raw.list_children("/web").await.unwrap().remove(0);
        raw.delete(&format!("/web/{node}"), None).await.unwrap();
        tokio::time::timeout(LIMIT, presence.alarm()).await.expect("the alarm");
        assert!(matches!(presence.renew().await.unwrap(), Renewal::Lost(_)));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_dropped_record_ends_but_not_before_the_instant_that_its_owner_relies_on() {
    let server = Store::ZooKeeper.share().await;
    let ttl = Duration::from_millis(1500);
    let ours = dial_for(&server.url(), ttl);
    let mut presence = ours.register(&service("a"));
    let stored = enter(&mut *presence).await;
    drop(presence);
    let theirs = dial(&server.url());
    eventually("the record to end", LIMIT, async || list(&theirs).await.is_empty().then_some(())).await;
    assert!(Boottime::now() >= stored.until);

    // Without a runtime to remove the record, it expires on the server.
    let url = server.url();
    let elsewhere = std::thread::spawn(move || {
        let runtime = tokio::runtime::Runtime::new().unwrap();
        let ours = dial_for(&url, ttl);
        let mut presence = ours.register(&service("b"));
        let stored = runtime.block_on(enter(&mut *presence));
        drop((presence, ours));
        (runtime, stored)
    });
    let (runtime, stored) = elsewhere.join().unwrap();
    eventually("the record to end", LIMIT, async || list(&theirs).await.is_empty().then_some(())).await;
    assert!(Boottime::now() >= stored.until);
    runtime.shutdown_background();
}

#[tokio::test(flavor = "multi_thread")]
async fn a_watch_that_outlives_the_runtime_of_its_session_stays_quiet_and_the_record_expires() {
    let server = Store::ZooKeeper.share().await;
    let mut presence = dial_for(&server.url(), Duration::from_millis(1500)).register(&service("a"));
    let elsewhere = std::thread::spawn(move || {
        tokio::runtime::Runtime::new().unwrap().block_on(enter(&mut *presence));
        presence
    });
    let mut presence = elsewhere.join().unwrap();
    let theirs = dial(&server.url());
    tokio::select! {
        biased;
        () = presence.alarm() => panic!("an alarm, although nothing serves the session"),
        () = eventually("the record to end", LIMIT, async || list(&theirs).await.is_empty().then_some(())) => {}
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn one_id_in_two_processes_is_listed_once_and_its_oldest_leads() {
    let server = Store::ZooKeeper.share().await;
    let (one, two) = (dial(&server.url()), dial(&server.url()));
    let (mut first, mut second) = (one.candidate(&service("a")), two.candidate(&service("a")));
    let (old, new) = (first.enter().await.unwrap(), second.enter().await.unwrap());
    let listed = list(&one).await;
    assert_eq!((listed.len(), listed[0].created), (1, new.created));
    assert_eq!(two.leader(&name()).await.unwrap().unwrap().token, old.created);
    assert_eq!(second.standing().await.unwrap(), Standing::Waits);
    assert_eq!(first.standing().await.unwrap(), Standing::Leads(old.created));
    assert!(matches!(first.renew().await.unwrap(), Renewal::Kept(until) if until > old.until));
    first.leave().await.unwrap();
    assert_eq!(second.standing().await.unwrap(), Standing::Leads(new.created));
}

#[tokio::test(flavor = "multi_thread")]
async fn what_the_server_forbids_is_refused_for_good() {
    let server = Store::ZooKeeper.share().await;
    let readable = CreateMode::Persistent.with_acls(Acls::anyone_read());
    raw(&server.url()).await.create("/web", b"", &readable).await.unwrap();
    let backend = dial(&server.url());
    let error = backend.register(&service("a")).enter().await.unwrap_err();
    assert!(error.is_permanent(), "{error}");
    assert!(list(&backend).await.is_empty());
}
