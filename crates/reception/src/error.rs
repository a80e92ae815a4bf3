//! Errors, worded for operators.

use std::time::Duration;

/// Why a request to a store failed. None of them tells whether the request had its effect, unless it says so.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Error {
    /// The store's answer is none that it gives by its own rules.
    #[error("{backend}: unexpected response: {what}")]
    BadResponse {
        /// The store's address, without secrets.
        backend: String,
        /// The answer, shortened.
        what: String,
    },
    /// Exhibitor lives, but knows no ZooKeeper server.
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
    /// No address by which others could reach the health server.
    #[error(
        "the host {host:?} cannot be advertised: give an address at which Consul's agent can reach this host"
    )]
    IllegalHost {
        /// The host in the options.
        host: String,
    },
    /// Consul's agent never queried the health server.
    #[error("{backend}: no health check received for {within:?}: can Consul's agent reach {url}?")]
    NoHealthCheck {
        /// The store's address.
        backend: String,
        /// For how long.
        within: Duration,
        /// The URL that the agent should request.
        url: String,
    },
    /// No connection, or it broke, or the session behind it ended.
    #[error("{backend}: {what}")]
    Disconnected {
        /// The store's address.
        backend: String,
        /// The operation and its error.
        what: String,
    },
    /// No answer in time.
    #[error("{backend}: no answer within {within:?}")]
    Silent {
        /// The store's address.
        backend: String,
        /// The time-out.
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
    /// The text is not the address of a store.
    #[error("backend {url}: {what}")]
    Url {
        /// The text without its password.
        url: String,
        /// What is wrong with it, and what to write.
        what: String,
    },
    /// A name, id, address or attribute that cannot be used.
    #[error("{0}")]
    Illegal(String),
}

impl Error {
    /// Whether retries will fail until somebody changes something, such as a setting or an access right.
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
