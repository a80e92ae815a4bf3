//! Errors, worded for operators.

use std::time::Duration;

/// Why a request to a store failed. Unless a variant says otherwise, the request may still have taken effect.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Error {
    /// The response violates the store's protocol.
    #[error("{backend}: unexpected response: {what}")]
    BadResponse {
        /// The store's address, without secrets.
        backend: String,
        /// An excerpt of the response.
        what: String,
    },
    /// Exhibitor is up, but lists no ZooKeeper servers.
    #[error("{backend}: Exhibitor is up but returned no servers")]
    NoServers {
        /// The address of Exhibitor.
        backend: String,
    },
    /// The candidate was withdrawn.
    #[error("the election of {name} was cancelled")]
    Cancelled {
        /// The name whose leader was to be elected.
        name: String,
    },
    /// The advertised host of the health server is invalid.
    #[error(
        "the host {host:?} cannot be advertised: give an address at which Consul's agent can reach this host"
    )]
    IllegalHost {
        /// The host in the options.
        host: String,
    },
    /// Consul's agent has not queried the health server for too long.
    #[error("{backend}: no health check received for {within:?}: can Consul's agent reach {url}?")]
    NoHealthCheck {
        /// The store's address.
        backend: String,
        /// How long no check has arrived.
        within: Duration,
        /// The URL that the agent should request.
        url: String,
    },
    /// An instance at another address is listed with this id, so nothing was registered. It may have died just now.
    #[error("the id {id} is in use by the instance at {address}, port {port}")]
    IdInUse {
        /// The id that both have.
        id: String,
        /// The host of the listed instance.
        address: String,
        /// Its port.
        port: u16,
    },
    /// The connection failed or broke, or its session ended.
    #[error("{backend}: {what}")]
    Disconnected {
        /// The store's address.
        backend: String,
        /// The operation and its error.
        what: String,
    },
    /// The request timed out.
    #[error("{backend}: no response within {within:?}")]
    Silent {
        /// The store's address.
        backend: String,
        /// The timeout that expired.
        within: Duration,
    },
    /// The store refused the request, or this library did before sending it. A retry would be refused too.
    #[error("{backend}: refused: {what}")]
    Refused {
        /// The store's address.
        backend: String,
        /// The reason, and what to do.
        what: String,
    },
    /// The store's URL is invalid.
    #[error("backend {url}: {what}")]
    Url {
        /// The URL without its password.
        url: String,
        /// What is wrong with it, and what to write.
        what: String,
    },
    /// An invalid name, id, address or attribute.
    #[error("{0}")]
    Illegal(String),
}

impl Error {
    /// Whether retries will fail until an operator changes something, such as a setting or a permission.
    pub fn is_permanent(&self) -> bool {
        matches!(
            self,
            Self::Refused { .. }
                | Self::Url { .. }
                | Self::Illegal(_)
                | Self::IllegalHost { .. }
                | Self::Cancelled { .. }
        )
    }
}
