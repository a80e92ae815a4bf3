//! etcd-specific tests against a real server: records on leases, watches from a revision, elections by
//! creation order.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use etcd_gateway::{Etcd, EtcdUrl, LeaseId, Limits, Put, Txn};
use reception::backend::{Backend, Renewal, etcd};
use reception::{Attributes, Name, Options, Scope, Service};
use supervise::Boottime;
use testkit::{EtcdServer, FaultLink, Store, eventually, http};
use tokio::time::timeout;

const LIMIT: Duration = Duration::from_secs(20);
/// Longer than any reaction, but far shorter than a third of [`ttl`], so a result within it came from an
/// event and not from a renewal.
const EVENT_TIMEOUT: Duration = Duration::from_secs(5);

fn ttl(secs: u64) -> Options {
    Options { ttl: Duration::from_secs(secs), timeout: Duration::from_secs(10), ..Options::default() }
}

fn dial(url: &str, options: &Options) -> Arc<dyn Backend> {
    etcd::dial(&format!("{url}/p"), options).unwrap()
}

fn client(server: SocketAddr) -> Etcd {
    let url = EtcdUrl::parse(&format!("etcd://{server}"), "").unwrap();
    Etcd::new(url.config(LIMIT, Limits::default())).unwrap()
}

fn web(id: &str) -> Service {
    let attributes: Attributes = [("k".to_owned(), "v".to_owned())].into();
    Service::new("web", "10.0.0.7", 80).unwrap().with_id(id).unwrap().with_attributes(attributes).unwrap()
}

async fn write(etcd: &Etcd, key: &str, value: &str) {
    let put = vec![Put { key: key.into(), value: value.into(), lease: None }];
    assert!(etcd.commit(&Txn { put, ..Txn::default() }).await.unwrap().succeeded);
}

async fn ids(backend: &dyn Backend) -> Vec<String> {
    let list = backend.list(&Name::new("web").unwrap(), Scope::Passing).await.unwrap();
    list.instances.iter().map(|instance| instance.service.id.clone()).collect()
}

#[tokio::test]
async fn records_have_the_legacy_format_and_other_keys_are_ignored() {
    let server = Store::Etcd.share().await;
    let at = |key: &str| format!("/{}{key}", server.prefix());
    let (etcd, backend) = (client(server.addr()), dial(&server.url(), &ttl(30)));
    let mut record = backend.register(&web("b"));
    let stored = record.enter().await.unwrap();
    let entry = etcd.get(at("/p/web/b").as_bytes()).await.unwrap().unwrap();
    let value = r#"{"address":"10.0.0.7","port":80,"attributes":{"k":"v"}}"#;
    assert_eq!(String::from_utf8(entry.value).unwrap(), value);
    assert_eq!(entry.create_revision.unsigned_abs(), stored.created);
    assert_ne!(entry.lease, 0);
    // A record of the legacy library, and keys that are not records.
    write(&etcd, &at("/p/web/a"), r#"{"address":"h","port":1000,"attributes":null}"#).await;
    for (key, value) in
        [("/p/web/x", "nonsense"), ("/p/web/c/d", value), ("/p/webs/e", value), ("/q/other/f", value)]
    {
        write(&etcd, &at(key), value).await;
    }
    let list = backend.list(&Name::new("web").unwrap(), Scope::All).await.unwrap();
    assert_eq!(list.instances[0].service, web("b"));
    assert_eq!(list.instances[1].service.address, "h");
    assert_eq!(list.instances.len(), 2, "{list:?}");
    let names = backend.names().await.unwrap().names;
    assert_eq!(names, [Name::new("web").unwrap(), Name::new("webs").unwrap()]);
    record.leave().await.unwrap();
    record.leave().await.unwrap();
    assert_eq!(ids(&*backend).await, ["a"]);
    let prefix = Some(format!("{}/q", server.prefix()));
    let bare = etcd::dial(&format!("etcd://{}", server.addr()), &Options { prefix, ..ttl(30) }).unwrap();
    assert_eq!(bare.names().await.unwrap().names, [Name::new("other").unwrap()]);
    assert_eq!(bare.address(), format!("{}/q", server.url()));
}

#[tokio::test]
async fn a_removed_record_is_reported_at_once_and_entered_anew_behind_the_others() {
    let server = Store::Etcd.share().await;
    let key = format!("/{}/p/web/a", server.prefix());
    let (etcd, backend) = (client(server.addr()), dial(&server.url(), &ttl(60)));
    let mut record = backend.register(&web("a"));
    let sent = Boottime::now();
    let first = record.enter().await.unwrap();
    let ttl = Duration::from_secs(60);
    assert!(first.until >= sent + ttl && first.until <= Boottime::now() + ttl);
    assert_eq!(record.enter().await.unwrap().created, first.created, "what stands is adopted");
    let mut other = backend.register(&web("b"));
    other.enter().await.unwrap();
    assert!(matches!(record.renew().await.unwrap(), Renewal::Kept(until) if until > first.until));

    let lease = etcd.get(key.as_bytes()).await.unwrap().unwrap().lease;
    etcd.revoke(LeaseId(lease)).await.unwrap();
    timeout(EVENT_TIMEOUT, record.alarm()).await.expect("the end of the lease is reported");
    assert!(matches!(record.renew().await.unwrap(), Renewal::Lost(why) if why.contains("lease of a ended")));
    let second = record.enter().await.unwrap();
    assert!(second.created > first.created);
    assert_eq!(ids(&*backend).await, ["b", "a"]);

    etcd.commit(&Txn { delete: vec![key.into_bytes()], ..Txn::default() }).await.unwrap();
    timeout(EVENT_TIMEOUT, record.alarm()).await.expect("the end of the key is reported");
    assert!(matches!(record.renew().await.unwrap(), Renewal::Lost(why) if why.contains("deleted")));
    let third = record.enter().await.unwrap();
    assert!(third.created > second.created);

    // Another process registers the same id, and does not inherit its position.
    let mut twin = dial(&server.url(), &Options { ttl, ..Options::default() }).register(&web("b"));
    assert!(twin.enter().await.unwrap().created > third.created);
    assert_eq!(ids(&*backend).await, ["a", "b"]);
    timeout(EVENT_TIMEOUT, other.alarm()).await.expect("the other owner is notified");
    assert!(matches!(other.renew().await.unwrap(), Renewal::Lost(why) if why.contains("another process")));
    other.leave().await.unwrap();
    assert_eq!(ids(&*backend).await, ["a", "b"], "it leaves what is another's");
}

#[tokio::test]
async fn a_watch_reports_each_change_and_goes_on_after_compaction() {
    // Compaction affects the whole server.
    let server = EtcdServer::start().await;
    let (etcd, backend) = (client(server.addr()), dial(&server.url(), &ttl(60)));
    let mut watch = backend.watch(&Name::new("web").unwrap());
    let mut names = backend.watch_names();
    let first = watch.next().await.unwrap();
    assert!(first.instances.is_empty() && names.next().await.unwrap().names.is_empty());
    assert!(timeout(Duration::from_millis(50), watch.next()).await.is_err(), "nothing changed");
    let mut record = backend.register(&web("a"));
    record.enter().await.unwrap();
    let second = timeout(EVENT_TIMEOUT, watch.next()).await.expect("it is reported").unwrap();
    assert_eq!(second.instances.len(), 1);
    assert_ne!(second.index, first.index);
    assert_eq!(timeout(EVENT_TIMEOUT, names.next()).await.expect("it is reported").unwrap().names.len(), 1);

    // This watch reads now, but opens its stream only after that revision is compacted.
    let mut late = backend.watch(&Name::new("web").unwrap());
    assert_eq!(late.next().await.unwrap(), second);
    for number in 0..5 {
        write(&etcd, "/elsewhere", &number.to_string()).await;
    }
    record.leave().await.unwrap();
    let revision = etcd.range(b"/elsewhere").await.unwrap().revision;
    let body = format!(r#"{{"revision":"{revision}","physical":true}}"#);
    assert_eq!(http::ask("POST", "/v3/kv/compaction").body(body).of(server.addr()).await.status, 200);
    let error = timeout(EVENT_TIMEOUT, late.next()).await.expect("it is reported").unwrap_err();
    assert!(error.to_string().contains("compacted"), "{error}");
    assert!(
        timeout(EVENT_TIMEOUT, late.next()).await.expect("it reads at once").unwrap().instances.is_empty()
    );
    record.enter().await.unwrap();
    assert_eq!(
        timeout(EVENT_TIMEOUT, late.next()).await.expect("it is reported").unwrap().instances.len(),
        1
    );
}

#[tokio::test]
async fn a_dead_link_is_noticed_by_a_watch_within_the_ttl_and_a_store_that_begins_anew_is_followed() {
    let mut server = EtcdServer::start().await;
    let link = FaultLink::to(server.addr());
    let options = Options { timeout: Duration::from_secs(3), ..ttl(4) };
    let backend = etcd::dial(&format!("etcd://{}/p", link.addr()), &options).unwrap();
    let mut watch = backend.watch(&Name::new("web").unwrap());
    let mut record = dial(&server.url(), &ttl(600)).register(&web("a"));
    record.enter().await.unwrap();
    assert_eq!(watch.next().await.unwrap().instances.len(), 1);
    assert!(timeout(Duration::from_millis(300), watch.next()).await.is_err(), "its stream stands");
    link.blackhole();
    let error = timeout(options.ttl * 3, async {
        loop {
            if let Err(error) = watch.next().await {
                return error;
            }
        }
    });
    let error = error.await.expect("silence is noticed").to_string();
    assert!(error.contains("no response within"), "{error}");
    link.heal();
    let healed = timeout(LIMIT, async {
        loop {
            if let Ok(list) = watch.next().await {
                return list;
            }
        }
    });
    assert_eq!(healed.await.expect("it reads again").instances.len(), 1);
    // Revisions restart at 1.
    server.restart_empty().await;
    let etcd = client(server.addr());
    assert!(etcd.get(b"/p/web/a").await.unwrap().is_none());
    let emptied =
        timeout(LIMIT, async { while !watch.next().await.is_ok_and(|list| list.instances.is_empty()) {} });
    emptied.await.expect("the store's own word empties it");
    record.enter().await.unwrap();
    let back =
        timeout(LIMIT, async { while !watch.next().await.is_ok_and(|list| list.instances.len() == 1) {} });
    back.await.expect("it is reported");
}

#[tokio::test]
async fn a_watch_does_not_read_again_after_an_event() {
    // The server counts the reads of all its clients.
    let server = EtcdServer::start().await;
    let backend = dial(&server.url(), &ttl(60));
    let mut watch = backend.watch(&Name::new("web").unwrap());
    assert!(watch.next().await.unwrap().instances.is_empty());
    let ranges = async || -> f64 {
        let metrics = http::get(server.addr(), "/metrics").await.text();
        let line = metrics.lines().find(|line| line.starts_with("etcd_debugging_mvcc_range_total "));
        line.and_then(|line| line.rsplit_once(' ')).unwrap().1.parse().unwrap()
    };
    let etcd = client(server.addr());
    let before = ranges().await;
    for number in 0..20 {
        let value = format!(r#"{{"address":"h","port":{number},"attributes":null}}"#);
        write(&etcd, "/p/web/a", &value).await;
        let list = timeout(EVENT_TIMEOUT, watch.next()).await.expect("it is reported").unwrap();
        assert_eq!(list.instances[0].service.port, number);
    }
    // Neither an unreadable key nor an equivalent value counts as a change.
    write(&etcd, "/p/web/x", "nonsense").await;
    let value = r#"{"address":"h","port":19,"attributes":{}}"#;
    write(&etcd, "/p/web/a", value).await;
    eventually("the unreadable key to arrive", LIMIT, async || {
        assert!(timeout(Duration::from_millis(200), watch.next()).await.is_err());
        (backend.unreadable() > 0).then_some(())
    })
    .await;
    assert!((ranges().await - before).abs() < 10.0, "each change was read");
    assert_eq!(backend.unreadable(), 1);
    drop(watch);
    assert_eq!(backend.unreadable(), 0, "its list has ended");
}

#[tokio::test]
async fn a_stream_that_died_in_silence_is_found_out_and_replaced() {
    let server = Store::Etcd.share().await;
    let (dead, good) = (FaultLink::to(server.addr()), FaultLink::to(server.addr()));
    // Long enough for one endpoint to time out.
    let options = Options { timeout: Duration::from_secs(4), ..ttl(4) };
    let url = format!("etcd://{},{}/{}/p", dead.addr(), good.addr(), server.prefix());
    let (reader, other) = (etcd::dial(&url, &options).unwrap(), dial(&server.url(), &ttl(60)));
    let (mut watch, mut names) = (reader.watch(&Name::new("web").unwrap()), reader.watch_names());
    assert!(watch.next().await.unwrap().instances.is_empty() && names.next().await.unwrap().names.is_empty());
    let nothing = async || {
        timeout(Duration::from_millis(300), watch.next()).await.is_err()
            && timeout(Duration::from_millis(300), names.next()).await.is_err()
    };
    let mut nothing = nothing;
    assert!(nothing().await, "their streams stand");
    dead.blackhole();
    let mut record = other.register(&web("a"));
    record.enter().await.unwrap();
    let found = async {
        let list = watch.next().await.expect("the other endpoint answers");
        let named = names.next().await.expect("the other endpoint answers");
        (list.instances.len(), named.names.len())
    };
    assert_eq!(timeout(LIMIT, found).await.expect("the silence is found out"), (1, 1));
    // A live stream reports the loss at once.
    record.leave().await.unwrap();
    let changes = async { (watch.next().await.unwrap(), names.next().await.unwrap()) };
    let (list, named) = timeout(LIMIT, changes).await.expect("it is reported");
    assert!(list.instances.is_empty() && named.names.is_empty());
}

#[tokio::test]
async fn of_several_endpoints_a_dead_one_costs_no_record() {
    let server = Store::Etcd.share().await;
    let (dead, good) = (FaultLink::to(server.addr()), FaultLink::to(server.addr()));
    let options = Options { ttl: Duration::from_secs(6), ..Options::default() };
    let client =
        reception::dial(&format!("etcd://{},{}/{}/p", dead.addr(), good.addr(), server.prefix()), options)
            .unwrap();
    let registration = client.register(web("a"));
    timeout(LIMIT, registration.registered()).await.unwrap();
    let created = async || client.list_services(&Name::new("web").unwrap(), Scope::Passing).await;
    let before = created().await.unwrap();
    dead.blackhole();
    // Several renewals fall due; the record's own watch may or may not use the dead link.
    tokio::time::sleep(Duration::from_secs(9)).await;
    assert_eq!(created().await.unwrap(), before, "the same record still stands");
}

#[test]
fn invalid_options_are_refused_at_once() {
    let error = |url: &str, options| reception::dial(url, options).unwrap_err().to_string();
    let short = Options { ttl: Duration::from_millis(1999), ..Options::default() };
    assert!(error("etcd://h", short).contains("at least 2s"));
    let broken = Options { ttl: Duration::from_millis(2500), ..Options::default() };
    assert!(error("etcd://h", broken).contains("whole seconds"));
    let secret = error("etcd://u:topsecret@h:x/p", Options::default());
    assert!(secret.starts_with("backend etcd://h:x/p: ") && !secret.contains("topsecret"), "{secret}");
}
