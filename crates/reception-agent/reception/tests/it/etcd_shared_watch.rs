//! Many lists on one etcd client share a watch stream, and all go stale when it falls silent.

use std::time::Duration;

use reception::backend::etcd;
use reception::{Client, Name, Options, Service, Snapshot, Watcher};
use testkit::{EtcdServer, FaultLink, eventually, http};

const LIMIT: Duration = Duration::from_secs(40);
const LISTS: usize = 30;

fn service(number: usize, id: &str) -> Service {
    Service::new(&format!("s{number}"), "10.0.0.1", 80).unwrap().with_id(id).unwrap()
}

async fn read_until(watcher: &Watcher<Snapshot>, what: &str, ids: &[&str]) {
    eventually(what, LIMIT, async || {
        let view = watcher.latest().ok().filter(|view| !view.is_stale())?;
        view.services().iter().map(|service| service.id.as_str()).eq(ids.iter().copied()).then_some(())
    })
    .await;
}

/// The number of watches that the server reports. They are those of all its clients, so it cannot be shared.
async fn watches(server: &EtcdServer) -> Option<f64> {
    let metrics = http::get(server.addr(), "/metrics").await.text();
    let line = metrics.lines().find(|line| line.starts_with("etcd_debugging_mvcc_watcher_total "))?;
    line.rsplit(' ').next()?.parse().ok()
}

async fn registered(client: &Client, service: Service) -> reception::Registration {
    let registration = client.register(service);
    tokio::time::timeout(LIMIT, registration.registered()).await.unwrap();
    registration
}

#[tokio::test(flavor = "multi_thread")]
async fn lists_share_one_stream_and_its_freshness() {
    let server = EtcdServer::start().await;
    let link = FaultLink::to(server.addr());
    let options =
        Options { ttl: Duration::from_secs(6), timeout: Duration::from_secs(2), ..Options::default() };
    let reader = reception::dial(&format!("etcd://{}/p", link.addr()), options).unwrap();
    let writer = reception::dial(&format!("{}/p", server.url()), Options::default()).unwrap();
    let first = registered(&writer, service(3, "a")).await;
    let names = reader.names_watcher();
    let lists: Vec<_> =
        (0..LISTS).map(|number| reader.watcher(&Name::new(&format!("s{number}")).unwrap())).collect();
    read_until(&lists[3], "what was there before", &["a"]).await;
    for list in &lists {
        eventually("a list", LIMIT, async || list.latest().ok()).await;
    }
    let second = registered(&writer, service(3, "b")).await;
    let other = registered(&writer, service(7, "c")).await;
    read_until(&lists[3], "what came", &["a", "b"]).await;
    read_until(&lists[7], "what came elsewhere", &["c"]).await;
    first.leave().await;
    read_until(&lists[3], "what left", &["b"]).await;
    assert_eq!(names.latest().unwrap().value.names.len(), 2);
    // One for all lists, and one for the alarms of the writer's records.
    eventually("two streams", LIMIT, async || (watches(&server).await? - 2.0).abs().lt(&0.1).then_some(()))
        .await;

    link.blackhole();
    let silent = tokio::time::Instant::now();
    let age = eventually("the silence to be found out", LIMIT, async || {
        let silence = silent.elapsed();
        lists[3].latest().ok().filter(|view| view.is_stale()).map(|view| (view.age(), silence))
    });
    let (age, silence) = age.await;
    assert!(age + Duration::from_millis(300) >= silence, "{age:?} of {silence:?}");
    second.leave().await;
    link.heal();
    read_until(&lists[3], "what left meanwhile", &[]).await;
    read_until(&lists[7], "what stayed", &["c"]).await;
    other.leave().await;
    read_until(&lists[7], "what left after that", &[]).await;
    // Without a watch of the names, each list has a stream of its own.
    drop(names);
    let last = registered(&writer, service(3, "d")).await;
    read_until(&lists[3], "what came at last", &["d"]).await;
    last.leave().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_list_is_read_while_the_names_cannot_be_and_shares_their_stream_after_that() {
    let server = EtcdServer::start().await;
    let url = format!("{}/p", server.url());
    let options = Options { timeout: Duration::from_secs(3), ..Options::default() };
    let reader = etcd::dial(&url, &options).unwrap();
    let writer = reception::dial(&url, Options::default()).unwrap();
    // It is not polled yet, so its read never completes.
    let mut names = reader.follow_names();
    let mut list = reader.watch(&Name::new("s1").unwrap());
    let mut count = async || tokio::time::timeout(LIMIT, list.next()).await.unwrap().unwrap().instances.len();
    assert_eq!(count().await, 0);
    let mut other = reader.watch(&Name::new("s2").unwrap());
    assert!(tokio::time::timeout(options.timeout, other.next()).await.is_ok(), "only the first one waits");
    drop(other);
    let first = registered(&writer, service(1, "a")).await;
    assert_eq!(count().await, 1);
    tokio::spawn(async move { while names.next().await.is_ok() {} });
    assert_eq!(count().await, 1, "read anew, with what the other stream tells");
    let second = registered(&writer, service(1, "b")).await;
    assert_eq!(count().await, 2);
    // One for the names, and one for the alarms of the writer's records.
    eventually("the list's own to end", LIMIT, async || {
        (watches(&server).await? - 2.0).abs().lt(&0.1).then_some(())
    })
    .await;
    first.leave().await;
    second.leave().await;
}
