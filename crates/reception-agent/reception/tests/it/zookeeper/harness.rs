//! Helpers shared by the ZooKeeper tests.

use std::sync::Arc;
use std::time::Duration;

use reception::backend::{Backend, Presence, Source, StoredRecord, zookeeper};
use reception::{Instances, Name, Options, Scope, Service};
use testkit::eventually;
use zookeeper_client::{Acls, Client, CreateMode, Error};

/// A tick for short sessions.
pub(crate) const FAST: Duration = Duration::from_millis(300);
/// Timeout for events that should happen within a few session timeouts.
pub(crate) const LIMIT: Duration = Duration::from_secs(30);

/// Session timeout for tests that wait for expiry. The client drops a connection that is silent for two
/// fifths of it.
pub(crate) const SHORT: Duration = Duration::from_secs(3);

/// Options whose sessions outlast any stall of a busy machine.
pub(crate) fn options() -> Options {
    Options { ttl: Duration::from_secs(10), timeout: Duration::from_secs(10), ..Options::default() }
}

pub(crate) fn dial(url: &str) -> Arc<dyn Backend> {
    zookeeper::dial(url, &options()).unwrap()
}

pub(crate) fn dial_for(url: &str, ttl: Duration) -> Arc<dyn Backend> {
    zookeeper::dial(url, &Options { ttl, ..options() }).unwrap()
}

pub(crate) fn name() -> Name {
    Name::new("web").unwrap()
}

pub(crate) fn service(id: &str) -> Service {
    Service::new("web", "10.0.0.1", 80).unwrap().with_id(id).unwrap()
}

pub(crate) async fn list(backend: &Arc<dyn Backend>) -> Instances {
    backend.list(&name(), Scope::Passing).await.unwrap().instances
}

pub(crate) fn ids(instances: &Instances) -> Vec<&str> {
    instances.iter().map(|instance| instance.service.id.as_str()).collect()
}

/// A plain ZooKeeper client that bypasses this crate, rooted at the URL's prefix.
pub(crate) async fn raw(url: &str) -> Client {
    let rest = url.strip_prefix("zk://").unwrap();
    let (addr, root) = rest.split_at(rest.find('/').unwrap_or(rest.len()));
    let connector = Client::connector().with_session_timeout(Duration::from_secs(30));
    let client = connector.connect(addr).await.unwrap();
    if root.is_empty() {
        return client;
    }
    client.mkdir(root, &CreateMode::Persistent.with_acls(Acls::anyone_all())).await.unwrap();
    client.chroot(root).unwrap()
}

/// A record as the legacy library writes it.
pub(crate) async fn put_raw(client: &Client, parent: &str, id: &str, value: &str) {
    match client.create(parent, b"", &CreateMode::Persistent.with_acls(Acls::anyone_all())).await {
        Ok(_) | Err(Error::NodeExists) => {}
        Err(error) => panic!("{parent}: {error}"),
    }
    let stem = format!("{parent}/_c_{:032x}-{id}-", rand::random::<u128>());
    let ephemeral = CreateMode::EphemeralSequential.with_acls(Acls::anyone_all());
    client.create(&stem, value.as_bytes(), &ephemeral).await.unwrap();
}

/// Registers, retrying after connection losses.
pub(crate) async fn enter(presence: &mut dyn Presence) -> StoredRecord {
    eventually("the entry", LIMIT, async || presence.enter().await.ok()).await
}

/// Reads until the value is as expected, retrying after connection losses.
pub(crate) async fn read_until<T>(source: &mut dyn Source<T>, is_expected: impl Fn(&T) -> bool) -> T {
    eventually("the expected list", LIMIT, async || source.next().await.ok().filter(|read| is_expected(read)))
        .await
}
