//! Why a lock could not be reached or was refused.

use std::time::Duration;

/// Why a request to the store, or a connection attempt, failed. The request may still have had its effect.
#[derive(Debug, thiserror::Error)]
pub enum LockError {
    /// No session, or it broke.
    #[error("{lock}: {what}")]
    Unreachable {
        /// The lock's address, without secrets.
        lock: String,
        /// The operation, and why it failed.
        what: String,
    },
    /// No answer in time.
    #[error("{lock}: no answer within {within:?}")]
    Silent {
        /// The lock's address, without secrets.
        lock: String,
        /// The timeout.
        within: Duration,
    },
    /// The answer is not a valid reply.
    #[error("{lock}: unexpected response: {what}")]
    Answer {
        /// The lock's address, without secrets.
        lock: String,
        /// The answer, shortened.
        what: String,
    },
    /// A file could not be used.
    #[error("{doing} {path}: {source}")]
    File {
        /// What was being done.
        doing: &'static str,
        /// On which file.
        path: String,
        /// The underlying error.
        source: std::io::Error,
    },
}

/// Why the text is not the address of a lock.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum UrlError {
    /// No `kind:` at its start.
    #[error(
        "{0:?} is not a lock URL: write redis://HOST:PORT, rediss://HOST:PORT, consul://HOST:PORT, \
         etcd://HOST:PORT or file:DIR"
    )]
    NoKind(String),
    /// An unknown kind.
    #[error("unknown lock scheme {0:?}; use redis://, rediss://, consul://, etcd:// or file:")]
    UnknownKind(String),
    /// Something in it is invalid.
    #[error("lock {0}")]
    Wrong(#[from] http_fetch::url::UrlError),
}
