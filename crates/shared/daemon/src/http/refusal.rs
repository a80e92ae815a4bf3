//! The error responses of APIs.
use http::header::{ALLOW, CONNECTION, RETRY_AFTER, WWW_AUTHENTICATE};
use http::{HeaderValue, Method, Response, StatusCode};

use super::BodyFault;

/// The category under which a refusal is counted.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum RefusalCause {
    /// The request is invalid.
    Request,
    /// The caller is not authorized.
    Forbidden,
    /// A limit was reached.
    Limit,
    /// A required store did not answer.
    Store,
}

/// An error response. Each daemon wraps the message in its own JSON format.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Refusal {
    /// The status.
    pub status: StatusCode,
    /// What is wrong, and what to do.
    pub sentence: String,
    /// The category under which it is counted.
    pub cause: RefusalCause,
    /// For 405, the methods that the route allows.
    pub allow: Option<&'static str>,
    /// The value of `Retry-After`, in seconds.
    pub retry_after: Option<u64>,
    /// Whether the connection has to be closed, because the rest of the request is not read.
    pub close: bool,
}

impl Refusal {
    /// An error with this status, which also determines the cause. A 503 gets `Retry-After: 1`.
    pub fn new(status: StatusCode, sentence: impl Into<String>) -> Self {
        let cause = match status {
            StatusCode::UNAUTHORIZED | StatusCode::FORBIDDEN => RefusalCause::Forbidden,
            StatusCode::TOO_MANY_REQUESTS | StatusCode::SERVICE_UNAVAILABLE => RefusalCause::Limit,
            _ => RefusalCause::Request,
        };
        let retry_after = (status == StatusCode::SERVICE_UNAVAILABLE).then_some(1);
        Self { status, sentence: sentence.into(), cause, allow: None, retry_after, close: false }
    }

    /// 400.
    pub fn bad(sentence: impl Into<String>) -> Self {
        Self::new(StatusCode::BAD_REQUEST, sentence)
    }

    /// 401.
    pub fn unauthorized(sentence: impl Into<String>) -> Self {
        Self::new(StatusCode::UNAUTHORIZED, sentence)
    }

    /// 403.
    pub fn forbidden(sentence: impl Into<String>) -> Self {
        Self::new(StatusCode::FORBIDDEN, sentence)
    }

    /// 403 for a client without a certificate. It closes the connection, because only a new handshake asks for a
    /// certificate, and this connection may be older than the setting.
    pub fn no_certificate() -> Self {
        Self { close: true, ..Self::forbidden("a client certificate is required") }
    }

    /// 404.
    pub fn not_found(sentence: impl Into<String>) -> Self {
        Self::new(StatusCode::NOT_FOUND, sentence)
    }

    /// 503: a limit was reached.
    pub fn unavailable(sentence: impl Into<String>) -> Self {
        Self::new(StatusCode::SERVICE_UNAVAILABLE, sentence)
    }

    /// 503: the store did not answer.
    pub fn unanswered(sentence: impl Into<String>) -> Self {
        Self { cause: RefusalCause::Store, ..Self::unavailable(sentence) }
    }

    /// Checks that `allow`, a list such as `GET, HEAD`, has this method.
    ///
    /// # Errors
    /// 405.
    pub fn check_method(method: &Method, allow: &'static str) -> Result<(), Self> {
        if allow.split(", ").any(|allowed| allowed == method.as_str()) {
            return Ok(());
        }
        let refusal = Self::new(StatusCode::METHOD_NOT_ALLOWED, format!("method not allowed; use {allow}"));
        Err(Self { allow: Some(allow), ..refusal })
    }

    /// Sets the status and the headers of the response.
    pub fn apply<B>(&self, answer: &mut Response<B>) {
        *answer.status_mut() = self.status;
        let headers = answer.headers_mut();
        if let Some(allow) = self.allow {
            headers.insert(ALLOW, HeaderValue::from_static(allow));
        }
        if let Some(seconds) = self.retry_after {
            headers.insert(RETRY_AFTER, seconds.into());
        }
        if self.status == StatusCode::UNAUTHORIZED {
            headers.insert(WWW_AUTHENTICATE, HeaderValue::from_static("Bearer"));
        }
        if self.close {
            headers.insert(CONNECTION, HeaderValue::from_static("close"));
        }
    }
}

impl From<BodyFault> for Refusal {
    /// Closes the connection, because the rest of the body is not read.
    fn from(fault: BodyFault) -> Self {
        let refusal = Self::new(fault.status(), fault.to_string());
        Self { cause: RefusalCause::Request, close: true, ..refusal }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn refusals_have_their_headers() {
        let headers = |refusal: Refusal| {
            let mut answer = Response::new(());
            refusal.apply(&mut answer);
            assert_eq!(answer.status(), refusal.status);
            let pairs = answer.headers().iter();
            pairs.map(|(name, value)| format!("{name}: {}", value.to_str().unwrap())).collect::<Vec<_>>()
        };
        assert!(Refusal::check_method(&Method::HEAD, "GET, HEAD").is_ok());
        let other = Refusal::check_method(&Method::POST, "GET, HEAD").unwrap_err();
        assert_eq!(other.sentence, "method not allowed; use GET, HEAD");
        assert_eq!(headers(other), ["allow: GET, HEAD"]);
        assert_eq!(headers(Refusal::unauthorized("")), ["www-authenticate: Bearer"]);
        assert_eq!(
            headers(BodyFault::BufferFull { limit: 1 }.into()),
            ["retry-after: 1", "connection: close"]
        );
        assert!(
            headers(BodyFault::TooLarge { limit: 1 }.into()).len() == 1
                && headers(Refusal::bad("")).is_empty()
        );
    }
}
