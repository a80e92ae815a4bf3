//! Errors of a request.

use std::time::Duration;

use http::StatusCode;

/// Why a request failed. It omits the URL, which may contain secrets: the caller adds what is safe to show.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum FetchError {
    /// Certificates or a key that cannot be used.
    #[error("TLS: {what}")]
    Tls {
        /// What is wrong with them.
        what: String,
    },
    /// The connection could not be established.
    #[error("cannot connect: {what}")]
    Connect {
        /// The underlying error.
        what: String,
    },
    /// The request timed out.
    #[error("no response within {within:?}")]
    Silent {
        /// The timeout.
        within: Duration,
    },
    /// The connection ended before the response did, or it is not HTTP.
    #[error("the connection broke: {what}")]
    Broken {
        /// What went wrong.
        what: String,
    },
    /// The response exceeds the size limit.
    #[error("the response is longer than {limit} bytes")]
    TooLarge {
        /// The limit in bytes.
        limit: usize,
    },
    /// A streaming request got a status other than 200.
    #[error("{status}: {what}")]
    Status {
        /// The status.
        status: StatusCode,
        /// The header `Retry-After`.
        retry_after: Option<String>,
        /// The beginning of the body.
        what: String,
    },
}

/// The innermost cause of an error. Those around it only name the layers of the client.
pub(crate) fn root_cause(error: &(dyn std::error::Error + 'static)) -> String {
    std::iter::successors(Some(error), |error| error.source()).last().unwrap_or(error).to_string()
}

/// Formats an error with its causes, because hyper's own message says little.
pub(crate) fn with_causes(error: &(dyn std::error::Error + 'static)) -> String {
    let mut text = error.to_string();
    let mut cause = error.source();
    while let Some(error) = cause {
        let more = error.to_string();
        if !text.ends_with(&more) {
            text = format!("{text}: {more}");
        }
        cause = error.source();
    }
    text
}
