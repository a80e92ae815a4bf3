//! Client for the node routes of a spawn-proxy's API.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::time::Duration;

use common::node::NodeId;
use http::header::{AUTHORIZATION, CONTENT_TYPE};
use http::{HeaderValue, Method, Request, StatusCode};
use http_fetch::{Fetch, FetchError, Limits, Response, Tls};
use serde::Deserialize;
use serde_json::Value;

use super::plan::ListedNode;

/// Timeout for each request.
const TIMEOUT: Duration = Duration::from_secs(5);
/// Maximum response size, in bytes. 10,000 nodes take a tenth of it.
const LONGEST: usize = 16 << 20;

/// Why a call failed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ApiError {
    /// The token file is unreadable or invalid.
    #[error("token file {0}")]
    Token(String),
    /// No response.
    #[error(transparent)]
    Fetch(#[from] FetchError),
    /// An error response.
    #[error("the proxy returned {status}: {what}")]
    Refused {
        /// The HTTP status.
        status: StatusCode,
        /// The proxy's error message and advice.
        what: String,
    },
    /// A response that a spawn-proxy would not send.
    #[error("unexpected response (is this a spawn-proxy API?): {0}")]
    Odd(String),
}

impl ApiError {
    /// Whether the error concerns this node only, so that requests for other nodes may succeed.
    pub fn is_about_this_node(&self) -> bool {
        matches!(self, Self::Refused { status, .. }
            if !matches!(*status, StatusCode::UNAUTHORIZED | StatusCode::FORBIDDEN) && status.is_client_error())
    }
}

/// Result of removing a node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Removal {
    /// The node is removed, or was not there.
    Gone,
    /// The proxy has undelivered writes for the node, and keeps it.
    Waiting(String),
}

/// The API of one spawn-proxy.
#[derive(Clone, Debug)]
pub struct Api {
    fetch: Fetch,
    base: String,
    token_file: Option<PathBuf>,
}

#[derive(Deserialize)]
struct Envelope {
    data: List,
}

#[derive(Deserialize)]
struct List {
    results: Vec<Record>,
}

#[derive(Deserialize)]
struct Record {
    host: String,
    port: u16,
    active: bool,
    maintenance: bool,
}

impl Api {
    /// A client for the API at `base`, which has no trailing slash. The token is reread for each request, so
    /// that it can be rotated.
    ///
    /// # Errors
    /// [`FetchError::Tls`].
    pub fn new(base: &str, tls: Option<&Tls>, token_file: Option<PathBuf>) -> Result<Self, FetchError> {
        let limits = Limits { body: LONGEST, ..Limits::default() };
        Ok(Self { fetch: Fetch::new(tls, limits)?, base: base.to_owned(), token_file })
    }

    /// Lists all nodes.
    ///
    /// # Errors
    /// [`ApiError`].
    pub async fn nodes(&self) -> Result<BTreeMap<NodeId, ListedNode>, ApiError> {
        let response = self.call(Method::GET, "/nodes", None).await?;
        if response.status != StatusCode::OK {
            return Err(refused(&response));
        }
        let odd = |what: String| ApiError::Odd(what);
        let envelope: Envelope =
            serde_json::from_slice(&response.body).map_err(|error| odd(error.to_string()))?;
        let nodes = envelope.data.results.into_iter().map(|record| {
            let id = NodeId::new(&record.host, record.port).map_err(|error| odd(error.to_string()))?;
            Ok((id, ListedNode { active: record.active, maintenance: record.maintenance }))
        });
        nodes.collect()
    }

    /// Adds or changes a node; returns whether it is new.
    ///
    /// # Errors
    /// [`ApiError`].
    pub async fn put(&self, node: &NodeId, change: &Value) -> Result<bool, ApiError> {
        let response = self.call(Method::PUT, &path(node), Some(change)).await?;
        match response.status {
            StatusCode::CREATED => Ok(true),
            StatusCode::ACCEPTED => Ok(false),
            _ => Err(refused(&response)),
        }
    }

    /// Removes a node, unless the proxy has undelivered writes for it.
    ///
    /// # Errors
    /// [`ApiError`].
    pub async fn remove(&self, node: &NodeId) -> Result<Removal, ApiError> {
        let response = self.call(Method::DELETE, &path(node), None).await?;
        match response.status {
            StatusCode::OK | StatusCode::NOT_FOUND => Ok(Removal::Gone),
            StatusCode::CONFLICT => Ok(Removal::Waiting(error_text(&response))),
            _ => Err(refused(&response)),
        }
    }

    async fn call(&self, method: Method, path: &str, body: Option<&Value>) -> Result<Response, ApiError> {
        let mut request = Request::builder().method(method).uri(format!("{}{path}", self.base));
        if let Some(file) = &self.token_file {
            request = request.header(AUTHORIZATION, token(file)?);
        }
        if body.is_some() {
            request = request.header(CONTENT_TYPE, "application/json");
        }
        let body = body.map(Value::to_string).unwrap_or_default();
        let request = request.body(body.into()).map_err(|error| ApiError::Odd(error.to_string()))?;
        Ok(self.fetch.send(request, TIMEOUT).await?)
    }
}

fn token(file: &Path) -> Result<HeaderValue, ApiError> {
    let wrong = |what: String| ApiError::Token(format!("{}: {what}", file.display()));
    let text = text_file::secret::token(file).map_err(|error| ApiError::Token(error.to_string()))?;
    let mut value = HeaderValue::from_str(&format!("Bearer {}", text.as_str()))
        .map_err(|_| wrong("contains characters that are invalid in a token".to_owned()))?;
    value.set_sensitive(true);
    Ok(value)
}

/// The node's URL path. An IPv6 address goes in percent-encoded brackets.
fn path(node: &NodeId) -> String {
    let host = node.host();
    if host.contains(':') {
        return format!("/nodes/%5B{host}%5D/{}", node.port());
    }
    format!("/nodes/{host}/{}", node.port())
}

fn refused(response: &Response) -> ApiError {
    ApiError::Refused { status: response.status, what: error_text(response) }
}

/// Extracts `message` and `info` from an error response, with or without an envelope.
fn error_text(response: &Response) -> String {
    let Ok(body) = serde_json::from_slice::<Value>(&response.body) else { return response.excerpt() };
    let error = body.get("data").unwrap_or(&body);
    let texts = ["message", "info"].into_iter().filter_map(|key| error.get(key)?.as_str());
    let texts: Vec<_> = texts.filter(|text| !text.is_empty()).collect();
    if texts.is_empty() { response.excerpt() } else { texts.join(". ") }
}
