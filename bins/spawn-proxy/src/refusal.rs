//! Error responses from the proxy itself, on its data path and in its API.

use http::StatusCode;
use http::header::{self, HeaderName};
use serde_json::{Value, json};

/// Why a request was not carried out: a status, what happened, and what to do about it.
#[derive(Debug, Clone)]
pub struct Refusal {
    /// The status.
    pub status: StatusCode,
    /// What happened.
    pub message: String,
    /// What to do about it.
    pub info: String,
    /// The value of `Retry-After`, in seconds.
    pub retry_after: Option<u64>,
    /// Whether to close the connection after the answer, because the rest of the request is not read.
    pub close: bool,
}

impl Refusal {
    /// A refusal without `Retry-After` that keeps the connection open.
    pub fn new(status: StatusCode, message: impl Into<String>, info: impl Into<String>) -> Self {
        Self { status, message: message.into(), info: info.into(), retry_after: None, close: false }
    }

    /// 503 with `Retry-After: 1`.
    pub fn unavailable(message: impl Into<String>, info: impl Into<String>) -> Self {
        Self { retry_after: Some(1), ..Self::new(StatusCode::SERVICE_UNAVAILABLE, message, info) }
    }

    /// Closes the connection after the answer, because the rest of the request is not read.
    #[must_use]
    pub fn closing(mut self) -> Self {
        self.close = true;
        self
    }

    /// The body. Keys are in alphabetical order.
    pub fn json(&self) -> Value {
        json!({
            "error": self.status.as_u16(),
            "info": self.info,
            "message": self.message,
            "success": false,
        })
    }

    /// The `Retry-After` and `Connection` headers, where needed.
    pub fn headers(&self) -> impl Iterator<Item = (HeaderName, String)> + use<> {
        let retry_after = self.retry_after.map(|seconds| (header::RETRY_AFTER, seconds.to_string()));
        let close = self.close.then(|| (header::CONNECTION, "close".to_owned()));
        retry_after.into_iter().chain(close)
    }
}
