//! Servers that all tests of a run share, each test under a prefix of its own.

use std::fmt::Debug;
use std::net::SocketAddr;
use std::time::Duration;

use crate::process::Process;
use crate::raw::Raw;
use crate::redis::DATABASES;
use crate::{ConsulServer, EtcdServer, RedisServer, ZooKeeperServer};

/// Short, so that tests can wait for the end of a session.
const ZOOKEEPER_TICK: Duration = Duration::from_millis(200);

/// A kind of server that tests can share.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Store {
    /// A share is a database. Channels and key notifications span all databases.
    Redis,
    /// A share is a root of keys. The catalog has none: put the prefix into the names of services.
    Consul,
    /// A share is a root of keys.
    Etcd,
    /// A share is a root node, which does not exist yet.
    ZooKeeper,
}

impl Store {
    /// Every kind.
    pub const ALL: [Self; 4] = [Self::Redis, Self::Consul, Self::Etcd, Self::ZooKeeper];

    /// The environment variable that has the address of the shared server.
    pub fn variable(self) -> String {
        format!("MUSTER_SHARED_{self:?}").to_uppercase()
    }

    /// Starts a server that can be shared.
    pub async fn start(self) -> Box<dyn Server> {
        match self {
            Self::Redis => Box::new(RedisServer::start().await),
            Self::Consul => Box::new(ConsulServer::with("limits { http_max_conns_per_client = 2000 }").await),
            Self::Etcd => Box::new(EtcdServer::start().await),
            Self::ZooKeeper => Box::new(ZooKeeperServer::with_tick(ZOOKEEPER_TICK).await),
        }
    }

    /// An empty part of the shared server, or of a new one if the run has none.
    ///
    /// For tests that do not kill, freeze or configure the server, and do not count its requests.
    pub async fn share(self) -> Share {
        let (addr, own) = match std::env::var(self.variable()) {
            Ok(addr) => (addr.parse().expect("the address of a shared server is IP:PORT"), None),
            Err(_) => {
                let server = self.start().await;
                (server.addr(), Some(server))
            }
        };
        let prefix = match self {
            Self::Redis => unused_database(addr).await.to_string(),
            _ => format!("test-{:016x}", rand::random::<u64>()),
        };
        Share { store: self, addr, prefix, _own: own }
    }
}

/// A running server of any kind. Killed on drop.
pub trait Server: Debug + Send + Sync {
    /// The address for clients.
    fn addr(&self) -> SocketAddr;
    /// Its process.
    fn process(&mut self) -> &mut Process;
}

macro_rules! servers {
    ($($server:ty),*) => {$(
        impl Server for $server {
            fn addr(&self) -> SocketAddr {
                self.addr()
            }

            fn process(&mut self) -> &mut Process {
                self.process()
            }
        }
    )*};
}
servers!(RedisServer, ConsulServer, EtcdServer, ZooKeeperServer);

/// One test's part of a server.
#[derive(Debug)]
pub struct Share {
    store: Store,
    addr: SocketAddr,
    prefix: String,
    _own: Option<Box<dyn Server>>,
}

impl Share {
    /// The kind of the server.
    pub fn store(&self) -> Store {
        self.store
    }

    /// The address of the server.
    pub fn addr(&self) -> SocketAddr {
        self.addr
    }

    /// The database or root, without slashes.
    pub fn prefix(&self) -> &str {
        &self.prefix
    }

    /// `SCHEME://127.0.0.1:PORT/PREFIX`.
    pub fn url(&self) -> String {
        self.url_at(self.addr)
    }

    /// The URL for a client that connects through `addr`, such as a [`FaultLink`](crate::FaultLink).
    pub fn url_at(&self, addr: SocketAddr) -> String {
        let scheme = match self.store {
            Store::Redis => "redis",
            Store::Consul => "consul",
            Store::Etcd => "etcd",
            Store::ZooKeeper => "zk",
        };
        format!("{scheme}://{addr}/{}", self.prefix)
    }
}

/// Database 0 counts the others.
async fn unused_database(addr: SocketAddr) -> u32 {
    let mut redis = Raw::connect(addr).await;
    redis.send("INCR databases\r\n").await;
    let answer = redis.read_until(b"\r\n").await.expect("Redis answers");
    let number = String::from_utf8_lossy(&answer[1..]).trim().parse().expect("INCR returns a number");
    assert!(number < DATABASES, "all {DATABASES} databases of the shared Redis are taken: raise DATABASES");
    number
}
