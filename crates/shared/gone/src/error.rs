//! Errors of lock stores and lock URLs.

use std::time::Duration;

/// Why a request to the store, or a connection attempt, failed. The request may still have taken effect.
#[derive(Debug, thiserror::Error)]
pub enum LockError {
    /// Connecting failed, or the session broke.
    #[error("{lock}: {what}")]
    Unreachable {
        /// The lock's address, without secrets.
        lock: String,
        /// The operation, and why it failed.
        what: String,
    },
    /// The request timed out.
    #[error("{lock}: no response within {within:?}")]
    Silent {
        /// The lock's address, without secrets.
        lock: String,
        /// The timeout.
        within: Duration,
    },
    /// The response is not valid.
    #[error("{lock}: unexpected response: {what}")]
    Answer {
        /// The lock's address, without secrets.
        lock: String,
        /// The response, truncated.
        what: String,
    },
    /// A file operation failed.
    #[error("{doing} {path}: {source}")]
    File {
        /// The operation, such as `reading`.
        doing: &'static str,
        /// The file or directory.
        path: String,
        /// The underlying error.
        source: std::io::Error,
    },
}

impl LockError {
    /// A failed request, with the cause in its plainest words. A failure to connect loses its error number.
    pub(crate) fn unreachable(lock: &str, what: &str) -> Self {
        let plain = |what: &str| {
            let Some((before, cause)) = what.split_once("cannot connect: ") else { return what.to_owned() };
            format!("{before}{}", cause.split(" (os error ").next().unwrap_or(cause))
        };
        let what = what.split("; ").map(plain).collect::<Vec<_>>().join("; ");
        Self::Unreachable { lock: lock.to_owned(), what }
    }
}

/// Why a lock URL is invalid.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum UrlError {
    /// The URL has no scheme.
    #[error(
        "{0:?} is not a lock URL: write redis://HOST:PORT, rediss://HOST:PORT, consul://HOST:PORT, \
         etcd://HOST:PORT, postgres://USER@HOST/DATABASE, kubernetes://NAMESPACE or file:DIR"
    )]
    NoKind(String),
    /// The scheme is unknown.
    #[error(
        "unknown lock scheme {0:?}; use redis://, rediss://, consul://, etcd://, postgres://, kubernetes:// or file:"
    )]
    UnknownKind(String),
    /// The rest of the URL is invalid.
    #[error("lock {0}")]
    Wrong(#[from] http_fetch::url::UrlError),
}
