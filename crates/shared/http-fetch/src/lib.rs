//! A small HTTP client for server APIs, with timeouts and size limits, over TCP or TLS.
//!
//! ```no_run
//! # async fn example() -> Result<(), http_fetch::FetchError> {
//! use std::time::Duration;
//! use http_fetch::{Fetch, Limits};
//!
//! let fetch = Fetch::new(None, Limits::default())?;
//! let request = http::Request::get("http://127.0.0.1:8500/v1/status/leader").body(Default::default());
//! let response = fetch.send(request.expect("a sound address"), Duration::from_secs(5)).await?;
//! assert_eq!(response.status, 200);
//! # Ok(())
//! # }
//! ```

#![forbid(unsafe_code)]

mod error;
mod lines;
pub mod pem;
mod tls;
pub mod url;

use std::time::{Duration, SystemTime};

use bytes::Bytes;
use http::{HeaderMap, Request, StatusCode};
use http_body_util::{BodyExt, Full, LengthLimitError, Limited};
use hyper::body::Incoming;
use hyper_rustls::{HttpsConnector, HttpsConnectorBuilder};
use hyper_util::client::legacy::Client;
use hyper_util::client::legacy::connect::HttpConnector;
use hyper_util::rt::{TokioExecutor, TokioTimer};

pub use error::FetchError;
pub use lines::Lines;
pub use tls::{Tls, explain_tls};

/// Maximum idle connections per server: as many as a busy caller uses concurrently. A connection that is
/// closed instead ties up its port for a minute.
const IDLE: usize = 32;
/// Idle timeout of pooled connections; shorter than the servers' own.
const IDLE_FOR: Duration = Duration::from_secs(30);
/// Idle time before TCP keepalive probes start.
const KEEPALIVE: Duration = Duration::from_secs(15);

/// Limits that apply in addition to each request's timeout.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Limits {
    /// Connect timeout, excluding the TLS handshake.
    pub connect: Duration,
    /// The longest body of a response, or line of a stream, in bytes.
    pub body: usize,
}

impl Default for Limits {
    /// 2 s, and 64 MiB: a list of 1,000 services with 20 instances each is a quarter of that.
    fn default() -> Self {
        Self { connect: Duration::from_secs(2), body: 64 << 20 }
    }
}

/// A client with a small connection pool. Clones share the pool, and dropping the last one closes it.
#[derive(Clone, Debug)]
pub struct Fetch {
    client: Client<HttpsConnector<HttpConnector>, Full<Bytes>>,
    limits: Limits,
}

/// A fully buffered response.
#[derive(Clone, Debug)]
pub struct Response {
    /// The status.
    pub status: StatusCode,
    /// The headers.
    pub headers: HeaderMap,
    /// The body.
    pub body: Bytes,
}

impl Response {
    /// The server's clock, to the second, if it sent it.
    pub fn date(&self) -> Option<SystemTime> {
        httpdate::parse_http_date(self.headers.get(http::header::DATE)?.to_str().ok()?).ok()
    }

    /// A header's value as text.
    pub fn header(&self, name: &str) -> Option<&str> {
        self.headers.get(name)?.to_str().ok()
    }

    /// The beginning of the body as one line of text, for error messages.
    pub fn excerpt(&self) -> String {
        let text = String::from_utf8_lossy(&self.body);
        text.split_whitespace().collect::<Vec<_>>().join(" ").chars().take(300).collect()
    }
}

impl Fetch {
    /// Creates a client without connecting. `tls` is used for `https` URLs.
    ///
    /// # Errors
    /// [`FetchError::Tls`] when certificates or a key cannot be used.
    pub fn new(tls: Option<&Tls>, limits: Limits) -> Result<Self, FetchError> {
        Ok(Self::with_tls_config(tls::client_config(tls)?, limits))
    }

    /// Like [`Self::new`], for a caller that checks the server's certificate in a way of its own.
    pub fn with_tls_config(tls: rustls::ClientConfig, limits: Limits) -> Self {
        let mut tcp = HttpConnector::new();
        tcp.enforce_http(false);
        tcp.set_nodelay(true);
        tcp.set_connect_timeout(Some(limits.connect));
        tcp.set_keepalive(Some(KEEPALIVE));
        tcp.set_keepalive_interval(Some(KEEPALIVE / 3));
        tcp.set_keepalive_retries(Some(3));
        let connector = HttpsConnectorBuilder::new()
            .with_tls_config(tls)
            .https_or_http()
            .enable_http1()
            .wrap_connector(tcp);
        let client = Client::builder(TokioExecutor::new())
            .pool_timer(TokioTimer::new())
            .pool_idle_timeout(IDLE_FOR)
            .pool_max_idle_per_host(IDLE)
            .build(connector);
        Self { client, limits }
    }

    /// Sends a request to an absolute URL and reads the whole response. `within` is the timeout for all of
    /// it.
    ///
    /// # Errors
    /// Any [`FetchError`]. Except after [`FetchError::Tls`], the server may or may not have executed the
    /// request.
    pub async fn send(&self, request: Request<Bytes>, within: Duration) -> Result<Response, FetchError> {
        let whole = async {
            let (head, body) = self.head(request, "ca").await?.into_parts();
            let limit = self.limits.body;
            let read = Limited::new(body, limit).collect().await.map_err(|error| {
                if error.is::<LengthLimitError>() {
                    return FetchError::TooLarge { limit };
                }
                FetchError::Broken { what: error::with_causes(&*error) }
            })?;
            Ok(Response { status: head.status, headers: head.headers, body: read.to_bytes() })
        };
        tokio::time::timeout(within, whole).await.map_err(|_| FetchError::Silent { within })?
    }

    /// Sends a request with a streaming response, and returns its lines as they arrive. `within` is the
    /// timeout for the response head only.
    ///
    /// # Errors
    /// Any [`FetchError`]. A status other than 200 is an error too, which contains the start of the body.
    pub async fn lines(&self, request: Request<Bytes>, within: Duration) -> Result<Lines, FetchError> {
        let whole = async {
            let response = self.head(request, "ca").await?;
            let status = response.status();
            let retry_after = response.headers().get(http::header::RETRY_AFTER);
            let retry_after = retry_after.and_then(|value| value.to_str().ok()).map(str::to_owned);
            let lines = Lines::new(response.into_body(), self.limits.body);
            if status == StatusCode::OK {
                return Ok(lines);
            }
            Err(FetchError::Status { status, retry_after, what: lines.first().await })
        };
        tokio::time::timeout(within, whole).await.map_err(|_| FetchError::Silent { within })?
    }

    /// Sends a request, and leaves the body of the response to the caller. `within` is the timeout for the head only.
    ///
    /// # Errors
    /// Any [`FetchError`] but those of a status or a size.
    pub async fn stream(
        &self,
        request: Request<Bytes>,
        within: Duration,
    ) -> Result<http::Response<Incoming>, FetchError> {
        let head = tokio::time::timeout(within, self.head(request, "ca"));
        head.await.map_err(|_| FetchError::Silent { within })?
    }

    /// Sends a request, and returns the status without waiting for the body. It consumes the client, so that the
    /// connection is closed: a health check has to show that the server still accepts new ones.
    ///
    /// # Errors
    /// Any [`FetchError`]. Its advice on an unknown CA is meant for a client that uses the system's.
    pub async fn probe(self, request: Request<Bytes>, within: Duration) -> Result<StatusCode, FetchError> {
        let head = tokio::time::timeout(within, self.head(request, "SSL_CERT_FILE"));
        let response = head.await.map_err(|_| FetchError::Silent { within })??;
        Ok(response.status())
    }

    /// `ca_option` is how the user can name a file of CAs.
    async fn head(
        &self,
        request: Request<Bytes>,
        ca_option: &str,
    ) -> Result<http::Response<Incoming>, FetchError> {
        self.client.request(request.map(Full::new)).await.map_err(|error| {
            let what =
                if error.is_connect() { error::root_cause(&error) } else { error::with_causes(&error) };
            let what = explain_tls(&what, ca_option).unwrap_or(what);
            if error.is_connect() { FetchError::Connect { what } } else { FetchError::Broken { what } }
        })
    }
}
