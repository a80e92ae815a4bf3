//! One interface to Consul and etcd servers, for tests that run on both.

use std::net::SocketAddr;
use std::time::Duration;

use consul_client::kv::Put;
use consul_client::{Consul, Query};
use etcd_gateway::{Etcd, LeaseId, Txn};
use testkit::{ConsulServer, EtcdServer, Share, Store};

use super::contenders::id;

/// A real server of either kind.
pub(crate) enum Server {
    Etcd(EtcdServer),
    Consul(ConsulServer),
    /// Cannot be restarted.
    Shared(Share),
}

impl Server {
    pub(crate) async fn etcd() -> Self {
        Self::Etcd(EtcdServer::start().await)
    }

    pub(crate) async fn consul() -> Self {
        Self::Consul(ConsulServer::start().await)
    }

    pub(crate) async fn shared(store: Store) -> Self {
        Self::Shared(store.share().await)
    }

    fn is_etcd(&self) -> bool {
        match self {
            Self::Shared(share) => share.store() == Store::Etcd,
            own => matches!(own, Self::Etcd(_)),
        }
    }

    /// The root of the leases' keys.
    fn root(&self) -> String {
        if let Self::Shared(share) = self { format!("{}/jobs", share.prefix()) } else { "jobs".to_owned() }
    }

    pub(crate) fn addr(&self) -> SocketAddr {
        match self {
            Self::Etcd(server) => server.addr(),
            Self::Consul(server) => server.addr(),
            Self::Shared(share) => share.addr(),
        }
    }

    pub(crate) fn url(&self) -> String {
        self.url_at(self.addr())
    }

    pub(crate) fn url_at(&self, addr: SocketAddr) -> String {
        let kind = if self.is_etcd() { "etcd" } else { "consul" };
        format!("{kind}://{addr}/{}", self.root())
    }

    /// The shortest supported expiry that outlasts a restart of the server.
    pub(crate) fn expiry(&self) -> Duration {
        Duration::from_secs(if self.is_etcd() { 4 } else { 10 })
    }

    pub(crate) async fn restart(&mut self, empty: bool) {
        match (self, empty) {
            (Self::Etcd(server), false) => server.restart().await,
            (Self::Etcd(server), true) => server.restart_empty().await,
            (Self::Consul(server), false) => server.restart().await,
            (Self::Consul(server), true) => server.restart_empty().await,
            (Self::Shared(_), _) => panic!("other tests use this server"),
        }
    }

    pub(crate) fn consul_client(&self) -> Consul {
        Consul::new(consul_client::Config::at(self.addr().to_string())).unwrap()
    }

    pub(crate) fn etcd_client(&self) -> Etcd {
        let endpoints = vec![self.addr().to_string()];
        let (timeout, limits) = (Duration::from_secs(5), Default::default());
        Etcd::new(etcd_gateway::Config { endpoints, tls: None, login: None, timeout, limits }).unwrap()
    }

    /// Ends the holder's session or lease, if there is one, as an operator can.
    pub(crate) async fn end_the_holders_ttl_session(&self) {
        let key = format!("{}/{}", self.root(), id());
        if self.is_etcd() {
            let etcd = self.etcd_client();
            let found = etcd.range(format!("{key}/holder").as_bytes()).await.unwrap();
            if let Some(holder) = found.entries.first() {
                etcd.revoke(LeaseId(holder.lease)).await.unwrap();
            }
        } else {
            let consul = self.consul_client();
            let entry = consul.kv_get(&key, Query::consistent()).await.unwrap().value;
            if let Some(session) = entry.and_then(|entry| entry.session) {
                consul.destroy_session(&session).await.unwrap();
            }
        }
    }

    pub(crate) async fn write_nonsense(&self, text: &str) {
        let key = format!("{}/{}", self.root(), id());
        if self.is_etcd() {
            let (key, value) = (format!("{key}/record").into_bytes(), text.as_bytes().to_vec());
            let put = vec![etcd_gateway::Put { key, value, lease: None }];
            self.etcd_client().commit(&Txn { put, ..Txn::default() }).await.unwrap();
        } else {
            assert!(self.consul_client().kv_put(&key, text.to_owned(), Put::Always).await.unwrap());
        }
    }
}
