//! Why a request to etcd did not succeed.

/// Why a request to etcd did not succeed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum EtcdError {
    /// No endpoint responded. The request may still have taken effect.
    #[error("etcd: {doing}: {what}")]
    NoAnswer {
        /// The operation, such as "reading keys".
        doing: &'static str,
        /// Each endpoint that was tried, with its failure.
        what: String,
    },
    /// The server rejected the request as invalid or not permitted.
    #[error("etcd: {doing}: {what}")]
    Refused {
        /// The operation, such as "reading keys".
        doing: &'static str,
        /// etcd's error message.
        what: String,
        /// The gRPC status code; for example, 5 is "not found".
        code: u32,
    },
    /// The response is not one that etcd would send.
    #[error("etcd: {doing}: unexpected response: {what}")]
    Answer {
        /// The operation, such as "reading keys".
        doing: &'static str,
        /// What is wrong with it.
        what: String,
    },
    /// The watch ended: its start revision was compacted, or the server closed it.
    #[error("etcd: the watch ended: {0}")]
    WatchEnded(String),
    /// The configuration is invalid.
    #[error("etcd: {0}")]
    Config(String),
}
