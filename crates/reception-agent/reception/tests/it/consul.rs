//! Consul-specific tests against a real server: services with checks, blocking queries, elections by session
//! locks.

mod checks;
mod elections;
mod many;
mod records;

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use consul_client::{Config, Consul};
use reception::backend::{Backend, consul};
use reception::{Attributes, Name, Options, Scope, Service};
use testkit::{ConsulServer, Share, Store};

const LIMIT: Duration = Duration::from_secs(30);
/// Longer than any reaction, but far shorter than a third of [`ttl`], so a result within it came from an
/// event and not from a renewal.
const EVENT_TIMEOUT: Duration = Duration::from_secs(5);

fn ttl(secs: u64) -> Options {
    Options { ttl: Duration::from_secs(secs), ..Options::default() }
}

fn dial(server: &ConsulServer, options: &Options) -> Arc<dyn Backend> {
    consul::dial(&server.url(), options).unwrap()
}

fn client(server: SocketAddr) -> Consul {
    Consul::new(Config::at(server.to_string())).unwrap()
}

fn named(name: &str) -> Name {
    Name::new(name).unwrap()
}

fn web(id: &str) -> Service {
    let attributes: Attributes = [("k".to_owned(), "v".to_owned())].into();
    Service::new("web", "10.0.0.7", 80).unwrap().with_id(id).unwrap().with_attributes(attributes).unwrap()
}

async fn ids(backend: &dyn Backend, scope: Scope) -> Vec<String> {
    let list = backend.list(&named("web"), scope).await.unwrap();
    list.instances.iter().map(|instance| instance.service.id.clone()).collect()
}

/// A part of the run's Consul, with one service. The catalog knows no prefixes, so the service's name and ids
/// carry the share's.
struct Shared(Share);

impl Shared {
    async fn new() -> Self {
        Self(Store::Consul.share().await)
    }

    fn addr(&self) -> SocketAddr {
        self.0.addr()
    }

    fn dial(&self, options: &Options) -> Arc<dyn Backend> {
        consul::dial(&self.0.url(), options).unwrap()
    }

    fn name(&self) -> Name {
        named(self.0.prefix())
    }

    fn id(&self, short: &str) -> String {
        format!("{}-{short}", self.name())
    }

    fn web(&self, short: &str) -> Service {
        Service { name: self.name(), ..web(&self.id(short)) }
    }

    fn leader_key(&self) -> String {
        format!("{}/service/{}/leader", self.0.prefix(), self.name())
    }

    /// The listed ids, without the prefix.
    async fn ids(&self, backend: &dyn Backend, scope: Scope) -> Vec<String> {
        let (list, prefix) = (backend.list(&self.name(), scope).await.unwrap(), self.id(""));
        list.instances.iter().map(|one| one.service.id.strip_prefix(&prefix).unwrap().to_owned()).collect()
    }
}
