//! Requests for the Leases of one namespace.

use std::time::Duration;

use bytes::Bytes;
use http::{HeaderValue, Method, Request, StatusCode};
use http_fetch::{Fetch, FetchError, Limits, Lines};
use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};
use serde_json::Value;
use tokio::time::Instant;

use super::kubeconfig::Token;
use super::throttle::{self, Throttle};
use super::url::KubernetesUrl;
use crate::error::LockError;
use crate::lock::cas_store::millis;

/// Maximum size of an answer; the annotations of an object have 256 KiB at most.
const LONGEST_ANSWER: usize = 1 << 20;
/// So many ordinary Leases are far below that size.
const PAGE_SIZE: usize = 100;
/// The server ends a watch after this time.
pub(super) const WATCH_TIME: Duration = Duration::from_secs(300);

/// A client with its own connections.
pub(super) struct Api {
    url: KubernetesUrl,
    fetch: Fetch,
    pub(super) throttle: Throttle,
    timeout: Duration,
}

pub(super) struct Answer {
    /// The Lease; `None` if there is none, or it has changed.
    pub(super) object: Option<Value>,
    /// The server's time.
    pub(super) clock_ms: u64,
}

impl Api {
    /// Checks the certificates and the token's file. Connects to nothing yet.
    pub(super) fn new(url: &KubernetesUrl, throttle: &Throttle, timeout: Duration) -> Result<Self, String> {
        let fetch = Fetch::new(url.tls.as_ref(), Limits { connect: timeout, body: LONGEST_ANSWER });
        let fetch = fetch.map_err(|error| error.to_string())?;
        let api = Self { url: url.clone(), fetch, throttle: throttle.clone(), timeout };
        api.request(Method::GET, "", Bytes::new()).map(|_| api)
    }

    pub(super) fn lock(&self) -> String {
        self.url.to_string()
    }

    pub(super) async fn get(&self, name: &str) -> Result<Answer, LockError> {
        self.send("get", Method::GET, &format!("/{name}"), Bytes::new()).await
    }

    /// A page of all Leases in the namespace, from where the last page said to continue.
    pub(super) async fn list(&self, from: &str) -> Result<Value, LockError> {
        let query = format!("?limit={PAGE_SIZE}&continue={}", utf8_percent_encode(from, NON_ALPHANUMERIC));
        let answer = self.send("list", Method::GET, &query, Bytes::new()).await?;
        answer.object.ok_or_else(|| self.failed("the server has no Leases; check the address"))
    }

    pub(super) async fn create(&self, object: &Value) -> Result<Answer, LockError> {
        self.send("create", Method::POST, "", object.to_string().into()).await
    }

    pub(super) async fn update(&self, name: &str, object: &Value) -> Result<Answer, LockError> {
        self.send("update", Method::PUT, &format!("/{name}"), object.to_string().into()).await
    }

    /// One line for the Lease's present state, if it exists, and one for each change. Version 0 is never too old
    /// or too new for the server.
    pub(super) async fn watch(&self, name: &str) -> Result<Lines, LockError> {
        let seconds = WATCH_TIME.as_secs();
        let query = format!(
            "?watch=1&resourceVersion=0&timeoutSeconds={seconds}&fieldSelector=metadata.name%3D{name}"
        );
        self.throttle.wait(Instant::now() + WATCH_TIME).await.map_err(|what| self.failed(&what))?;
        let request = self.request(Method::GET, &query, Bytes::new()).map_err(|what| self.failed(&what))?;
        self.fetch.lines(request, self.timeout).await.map_err(|error| match error {
            FetchError::Status { status, retry_after, .. } => {
                self.throttle.pause_watches(retry_after.as_deref().and_then(throttle::seconds));
                self.refused("watch", status, "the watch was refused")
            }
            error => self.failed(&error.to_string()),
        })
    }

    async fn send(&self, verb: &str, method: Method, rest: &str, body: Bytes) -> Result<Answer, LockError> {
        let latest = Instant::now() + self.timeout / 2;
        let response = loop {
            self.throttle.wait(latest).await.map_err(|what| self.failed(&what))?;
            let request =
                self.request(method.clone(), rest, body.clone()).map_err(|what| self.failed(&what))?;
            let response = self.fetch.send(request, self.timeout).await;
            let response = response.map_err(|error| self.failed(&error.to_string()))?;
            let (status, retry_after) = (response.status, response.header("retry-after"));
            let refusal = format!("Kubernetes says {status}; waiting before the next request");
            match status {
                StatusCode::TOO_MANY_REQUESTS => self.throttle.pause(retry_after, refusal),
                // Such a write may have been made, so it is not repeated here.
                _ if status.is_server_error() && retry_after.is_some() => {
                    self.throttle.pause(retry_after, refusal);
                    break response;
                }
                _ => break response,
            }
        };
        let (status, clock_ms) = (response.status, millis(response.date()));
        let body: Value = serde_json::from_slice(&response.body).unwrap_or_default();
        // For `create`, 404 is about the namespace.
        let is_absent = status == StatusCode::CONFLICT || status == StatusCode::NOT_FOUND && verb != "create";
        match body["kind"].as_str() {
            Some("Lease" | "LeaseList") if status.is_success() => Ok(Answer { object: Some(body), clock_ms }),
            Some("Status") if is_absent => Ok(Answer { object: None, clock_ms }),
            Some("Status") => Err(self.refused(verb, status, body["message"].as_str().unwrap_or_default())),
            _ => {
                let what = format!("{status}: {}; check the address", response.excerpt());
                Err(LockError::Answer { lock: self.lock(), what })
            }
        }
    }

    fn request(&self, method: Method, rest: &str, body: Bytes) -> Result<Request<Bytes>, String> {
        let KubernetesUrl { server, namespace, tls, token } = &self.url;
        let scheme = if tls.is_some() { "https" } else { "http" };
        let uri =
            format!("{scheme}://{server}/apis/coordination.k8s.io/v1/namespaces/{namespace}/leases{rest}");
        let mut request =
            Request::builder().method(method).uri(uri).header("content-type", "application/json");
        if let Some(token) = token {
            let token = match token {
                Token::Given(token) => token.clone().into(),
                Token::InFile(path) => {
                    text_file::secret::token(path).map_err(|error| format!("the token in {error}"))?
                }
            };
            let mut header = HeaderValue::from_str(&format!("Bearer {}", token.as_str()))
                .map_err(|_| "the token has characters that no token has")?;
            header.set_sensitive(true);
            request = request.header("authorization", header);
        }
        request.header("user-agent", "gone").body(body).map_err(|error| error.to_string())
    }

    fn refused(&self, verb: &str, status: StatusCode, message: &str) -> LockError {
        let advice = match status {
            StatusCode::UNAUTHORIZED => {
                "; the token or certificate has expired or is not of this cluster".to_owned()
            }
            StatusCode::FORBIDDEN => {
                format!(
                    "; the account needs a Role with the verb `{verb}` on leases in {}",
                    self.url.namespace
                )
            }
            _ => String::new(),
        };
        self.failed(&format!("Kubernetes says {}: {message}{advice}", status.as_u16()))
    }

    pub(super) fn failed(&self, what: &str) -> LockError {
        LockError::unreachable(&self.lock(), what)
    }
}
