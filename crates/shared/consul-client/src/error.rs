//! Errors of requests to Consul.

use http_fetch::FetchError;

/// Why a request to Consul failed. Request errors name the operation and the server.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ConsulError {
    /// No response. The request may or may not have taken effect.
    #[error("Consul at {server}: {doing}: {source}")]
    NoAnswer {
        /// The agent's base URL.
        server: String,
        /// The operation, such as "reading a key".
        doing: &'static str,
        /// The transport error.
        source: FetchError,
    },
    /// 403: the token is missing, unknown or lacks permission.
    #[error("Consul at {server}: {doing}: not allowed ({what}); check the ACL token")]
    Denied {
        /// The agent's base URL.
        server: String,
        /// The operation, such as "reading a key".
        doing: &'static str,
        /// Consul's error message.
        what: String,
    },
    /// Any other error status, such as 500 (no leader) or 400 (bad request).
    #[error("Consul at {server}: {doing}: {status}: {what}")]
    Refused {
        /// The agent's base URL.
        server: String,
        /// The operation, such as "reading a key".
        doing: &'static str,
        /// The HTTP status code.
        status: u16,
        /// Consul's error message.
        what: String,
    },
    /// A response that Consul would not send.
    #[error("Consul at {server}: {doing}: unexpected response: {what}")]
    Answer {
        /// The agent's base URL.
        server: String,
        /// The operation, such as "reading a key".
        doing: &'static str,
        /// What is wrong with it.
        what: String,
    },
    /// The configuration is invalid.
    #[error("{0}")]
    Config(String),
    /// A name that cannot be expressed in a URL path.
    #[error("{0:?} cannot be used in a URL path: empty, \".\" and \"..\" segments are removed in transit")]
    Name(String),
}
