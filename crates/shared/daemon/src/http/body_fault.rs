//! Why the body of a request was refused.
use std::time::Duration;

use http::StatusCode;

/// Minimum average rate of a body.
pub(super) const BYTES_PER_SECOND: u64 = 500;

/// Why the body of a request was refused. The rest of it is not read, so the connection has to be closed.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum BodyFault {
    /// The body exceeds the size limit: 413.
    #[error("the body is larger than {limit} bytes (max-body)")]
    TooLarge {
        /// The limit.
        limit: u64,
    },
    /// It paused for too long: 408.
    #[error(
        "the body arrived too slowly: it may pause for {timeout:?} and must average {BYTES_PER_SECOND} bytes \
         a second (body-timeout)"
    )]
    TooSlow {
        /// The longest pause.
        timeout: Duration,
    },
    /// It ended early, or its framing is invalid: 400.
    #[error("the request's body ended early: {0}")]
    EndedEarly(String),
    /// The bodies of all requests together would take too much memory: 503.
    #[error("the request buffer is full: requests in flight may use {limit} bytes (max-buffer)")]
    BufferFull {
        /// The limit.
        limit: u64,
    },
}

impl BodyFault {
    /// The status of the error response.
    pub fn status(&self) -> StatusCode {
        match self {
            Self::TooLarge { .. } => StatusCode::PAYLOAD_TOO_LARGE,
            Self::TooSlow { .. } => StatusCode::REQUEST_TIMEOUT,
            Self::EndedEarly(_) => StatusCode::BAD_REQUEST,
            Self::BufferFull { .. } => StatusCode::SERVICE_UNAVAILABLE,
        }
    }
}
