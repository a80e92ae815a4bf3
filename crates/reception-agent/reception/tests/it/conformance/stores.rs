//! The stores under test.

use std::sync::Arc;
use std::time::Duration;

use reception::backend::Backend;
use reception::{Options, Service};
use testkit::{ConsulServer, EtcdServer, Exhibitor, Share, TempDir, ZooKeeperServer, http};

/// Default timeout for waits. Generous, so that only events that never happen fail a test.
pub(crate) const LIMIT: Duration = Duration::from_secs(20);

/// A ttl far longer than any stall of a busy machine, so no record expires by accident.
const LONG: Duration = Duration::from_secs(20);

/// An empty store.
pub(crate) trait Store: Send + Sync + Sized {
    /// A short ttl, for tests that wait for expiry or renewals.
    const TTL: Duration;

    async fn start() -> Self;

    /// A separate client, as if in another process.
    fn dial(&self) -> Arc<dyn Backend> {
        self.dial_for(LONG)
    }

    /// A client whose records outlive their process by `ttl`.
    fn dial_for(&self, ttl: Duration) -> Arc<dyn Backend>;

    /// An instance's name or id, changed if the store would otherwise mix it up with another test's.
    fn unique(&self, text: &str) -> String {
        text.to_owned()
    }
}

/// A store that the test has for itself, and may break.
pub(crate) trait OwnStore: Store {
    /// Whether records survive a restart, as long as their sessions last.
    const KEEPS: bool;

    /// Removes a record behind its owner's back.
    async fn lose(&self, service: &Service);

    /// Kills the store, runs `while_down`, and starts it again.
    async fn restart(&mut self, while_down: impl AsyncFnOnce());
}

fn options(ttl: Duration) -> Options {
    Options { ttl, prefix: Some("test/suite".to_owned()), ..Options::default() }
}

/// A directory. Its "restart" removes the whole directory.
pub(crate) struct FileDirectory {
    folder: TempDir,
}

impl Store for FileDirectory {
    const TTL: Duration = Duration::from_secs(1);

    async fn start() -> Self {
        Self { folder: TempDir::new() }
    }

    fn dial_for(&self, ttl: Duration) -> Arc<dyn Backend> {
        let url = format!("file:{}", self.folder.join("services").display());
        reception::backend::file::dial(&url, &options(ttl)).unwrap()
    }
}

impl OwnStore for FileDirectory {
    const KEEPS: bool = false;

    async fn lose(&self, service: &Service) {
        let folder = self.folder.join(format!("services/test/suite/{}", service.name));
        for entry in std::fs::read_dir(folder).unwrap() {
            let entry = entry.unwrap();
            if entry.file_name().to_str().unwrap().ends_with(&format!("-{}.json", service.id)) {
                std::fs::remove_file(entry.path()).unwrap();
            }
        }
    }

    async fn restart(&mut self, while_down: impl AsyncFnOnce()) {
        std::fs::remove_dir_all(self.folder.join("services")).unwrap();
        while_down().await;
    }
}

impl Store for EtcdServer {
    const TTL: Duration = Duration::from_secs(4);

    async fn start() -> Self {
        Self::start().await
    }

    fn dial_for(&self, ttl: Duration) -> Arc<dyn Backend> {
        reception::backend::etcd::dial(&self.url(), &options(ttl)).unwrap()
    }
}

impl OwnStore for EtcdServer {
    const KEEPS: bool = true;

    async fn lose(&self, service: &Service) {
        let endpoints = vec![self.addr().to_string()];
        let (timeout, limits) = (LIMIT, Default::default());
        let etcd = etcd_gateway::Etcd::new(etcd_gateway::Config {
            endpoints,
            tls: None,
            login: None,
            timeout,
            limits,
        })
        .unwrap();
        let key = format!("/test/suite/{}/{}", service.name, service.id);
        let record = etcd.get(key.as_bytes()).await.unwrap().expect("the record is there");
        etcd.revoke(etcd_gateway::LeaseId(record.lease)).await.unwrap();
    }

    async fn restart(&mut self, while_down: impl AsyncFnOnce()) {
        self.process().kill9();
        while_down().await;
        self.restart().await;
    }
}

impl Store for ConsulServer {
    /// Consul's minimum.
    const TTL: Duration = Duration::from_secs(10);

    async fn start() -> Self {
        Self::start().await
    }

    fn dial_for(&self, ttl: Duration) -> Arc<dyn Backend> {
        reception::backend::consul::dial(&self.url(), &options(ttl)).unwrap()
    }
}

impl OwnStore for ConsulServer {
    const KEEPS: bool = true;

    async fn lose(&self, service: &Service) {
        let target = format!("/v1/agent/service/deregister/{}", service.id);
        assert_eq!(http::ask("PUT", &target).of(self.addr()).await.status, 200);
    }

    async fn restart(&mut self, while_down: impl AsyncFnOnce()) {
        self.process().kill9();
        while_down().await;
        self.restart().await;
    }
}

impl Store for ZooKeeperServer {
    const TTL: Duration = Duration::from_secs(4);

    async fn start() -> Self {
        Self::with_tick(Duration::from_millis(500)).await
    }

    fn dial_for(&self, ttl: Duration) -> Arc<dyn Backend> {
        reception::backend::zookeeper::dial(&self.url(), &options(ttl)).unwrap()
    }
}

impl OwnStore for ZooKeeperServer {
    const KEEPS: bool = true;

    async fn lose(&self, service: &Service) {
        let client = zookeeper_client::Client::connect(&self.addr().to_string()).await.unwrap();
        let folder = format!("/test/suite/{}", service.name);
        for node in client.list_children(&folder).await.unwrap() {
            if node.contains(&format!("-{}-", service.id)) {
                client.delete(&format!("{folder}/{node}"), None).await.unwrap();
            }
        }
    }

    async fn restart(&mut self, while_down: impl AsyncFnOnce()) {
        self.process().kill9();
        while_down().await;
        self.restart().await;
    }
}

/// A ZooKeeper server discovered through Exhibitor.
pub(crate) struct BehindExhibitor {
    server: ZooKeeperServer,
    exhibitor: Exhibitor,
}

impl Store for BehindExhibitor {
    const TTL: Duration = ZooKeeperServer::TTL;

    async fn start() -> Self {
        let server = <ZooKeeperServer as Store>::start().await;
        let exhibitor = Exhibitor::start(&["127.0.0.1"], server.addr().port());
        Self { server, exhibitor }
    }

    fn dial_for(&self, ttl: Duration) -> Arc<dyn Backend> {
        reception::backend::zookeeper::dial(&self.exhibitor.url(), &options(ttl)).unwrap()
    }
}

impl OwnStore for BehindExhibitor {
    const KEEPS: bool = true;

    async fn lose(&self, service: &Service) {
        self.server.lose(service).await;
    }

    async fn restart(&mut self, while_down: impl AsyncFnOnce()) {
        OwnStore::restart(&mut self.server, while_down).await;
    }
}

/// A part of the run's etcd.
pub(crate) struct SharedEtcd(pub(crate) Share);

impl Store for SharedEtcd {
    const TTL: Duration = EtcdServer::TTL;

    async fn start() -> Self {
        Self(testkit::Store::Etcd.share().await)
    }

    fn dial_for(&self, ttl: Duration) -> Arc<dyn Backend> {
        reception::backend::etcd::dial(&self.0.url(), &options_in(&self.0, ttl)).unwrap()
    }
}

/// A part of the run's Consul. The prefix separates only elections: all tests have one catalog.
pub(crate) struct SharedConsul(pub(crate) Share);

impl Store for SharedConsul {
    const TTL: Duration = ConsulServer::TTL;

    async fn start() -> Self {
        Self(testkit::Store::Consul.share().await)
    }

    fn dial_for(&self, ttl: Duration) -> Arc<dyn Backend> {
        reception::backend::consul::dial(&self.0.url(), &options_in(&self.0, ttl)).unwrap()
    }

    fn unique(&self, text: &str) -> String {
        format!("{text}-{}", self.0.prefix())
    }
}

/// A part of the run's ZooKeeper, which clients may discover through Exhibitor.
pub(crate) struct SharedZooKeeper<const BEHIND_EXHIBITOR: bool>(pub(crate) Share, Option<Exhibitor>);

impl<const BEHIND_EXHIBITOR: bool> Store for SharedZooKeeper<BEHIND_EXHIBITOR> {
    const TTL: Duration = ZooKeeperServer::TTL;

    async fn start() -> Self {
        let share = testkit::Store::ZooKeeper.share().await;
        let exhibitor = BEHIND_EXHIBITOR.then(|| Exhibitor::start(&["127.0.0.1"], share.addr().port()));
        Self(share, exhibitor)
    }

    fn dial_for(&self, ttl: Duration) -> Arc<dyn Backend> {
        let url = self.1.as_ref().map_or_else(|| self.0.url(), Exhibitor::url);
        reception::backend::zookeeper::dial(&url, &options_in(&self.0, ttl)).unwrap()
    }
}

fn options_in(share: &Share, ttl: Duration) -> Options {
    Options { prefix: Some(format!("{}/suite", share.prefix())), ..options(ttl) }
}
