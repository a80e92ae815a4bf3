//! Options of a client.

use std::net::SocketAddr;
use std::time::Duration;

/// Options for registrations, watches and elections.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Options {
    /// Time without a renewal after which a record or a leader's term expires; some stores take longer.
    /// Default 10 s. Consul needs at least 10 s. ZooKeeper may grant a different timeout.
    pub ttl: Duration,
    /// Timeout of a request, and of a connection attempt. Default 5 s.
    pub timeout: Duration,
    /// Prefix of every name in the store (in Consul, only of election keys), without a leading or trailing
    /// slash. `None` uses the path of the store's URL.
    pub prefix: Option<String>,
    /// Whether an election without the record of a term is known to be new, so that its first leader need not
    /// wait for one that the store has forgotten. Default false.
    pub fresh: bool,
    /// Options for Consul only.
    pub consul: ConsulOptions,
}

impl Default for Options {
    fn default() -> Self {
        Self {
            ttl: Duration::from_secs(10),
            timeout: Duration::from_secs(5),
            prefix: None,
            fresh: false,
            consul: ConsulOptions::default(),
        }
    }
}

/// Options for Consul.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ConsulOptions {
    /// The health check of an instance.
    pub check: ConsulCheck,
    /// Interval between two HTTP checks. Default 5 s.
    pub check_interval: Duration,
    /// Timeout of an HTTP check. Default 10 s.
    pub check_timeout: Duration,
    /// How long an instance may be critical before Consul deregisters it (Consul's minimum is a minute).
    /// Default 30 s.
    pub deregister_after: Duration,
    /// How long the lock stays unavailable after a leader's session expires. Default 1 s.
    pub lock_delay: Duration,
}

impl Default for ConsulOptions {
    fn default() -> Self {
        Self {
            check: ConsulCheck::Ttl,
            check_interval: Duration::from_secs(5),
            check_timeout: Duration::from_secs(10),
            deregister_after: Duration::from_secs(30),
            lock_delay: Duration::from_secs(1),
        }
    }
}

/// The health check of an instance.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ConsulCheck {
    /// This process reports the instance as healthy at least once per `ttl`.
    Ttl,
    /// Consul's agent requests this URL.
    Http(String),
    /// Consul's agent requests the URL of a health server that this process runs (`{"alive": true}` at
    /// `/health`), as the legacy library did.
    Own {
        /// The address that the health server listens on; port 0 picks a free port.
        listen: SocketAddr,
        /// The host name or address at which Consul's agent reaches the health server.
        host: String,
    },
}
