//! The client: configuration, requests and error handling.

use std::fmt;
use std::path::PathBuf;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use bytes::Bytes;
use http::{Method, Request, StatusCode};
use http_fetch::{Fetch, Limits, Response, Tls};
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use serde::de::DeserializeOwned;

use crate::error::ConsulError;
use crate::query::{Query, Reply};

/// Everything but these characters is percent-encoded in a path or query.
const PLAIN: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'_').remove(b'.').remove(b'~');

/// The variable that Consul's own tools read the token from.
const TOKEN_VARIABLE: &str = "CONSUL_HTTP_TOKEN";

/// Where the ACL token comes from.
#[derive(Clone, Default, PartialEq, Eq)]
pub enum Token {
    /// The `CONSUL_HTTP_TOKEN` environment variable; no token if it is unset.
    #[default]
    Environment,
    /// This file, without trailing whitespace. It is read when the client is created, and again after each
    /// denied request.
    File(PathBuf),
    /// A literal token.
    Text(String),
    /// No token: anonymous access.
    None,
}

impl fmt::Debug for Token {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Environment => f.write_str("Environment"),
            Self::File(path) => write!(f, "File({})", path.display()),
            Self::Text(_) => f.write_str("Text(...)"),
            Self::None => f.write_str("None"),
        }
    }
}

impl Token {
    /// Reads the token from its source as a header value; `None` if there is no token.
    fn read(&self) -> Result<Option<http::HeaderValue>, String> {
        let text = match self {
            Self::None => None,
            Self::Text(text) => Some(text.clone()),
            Self::Environment => std::env::var(TOKEN_VARIABLE).ok(),
            Self::File(path) => Some(
                text_file::secret::token(path)
                    .map_err(|error| format!("token file {error}"))?
                    .as_str()
                    .to_owned(),
            ),
        };
        match text.as_deref().map(str::trim_end) {
            None | Some("") => Ok(None),
            Some(text) => {
                let mut value = http::HeaderValue::from_str(text).map_err(|_| {
                    "the token contains characters that are invalid in an HTTP header".to_owned()
                })?;
                value.set_sensitive(true);
                Ok(Some(value))
            }
        }
    }
}

/// How to reach a Consul agent.
#[derive(Clone, Debug)]
pub struct Config {
    /// `HOST:PORT`, IPv6 in brackets.
    pub address: String,
    /// `None` for plain HTTP.
    pub tls: Option<Tls>,
    /// The ACL token.
    pub token: Token,
    /// The datacenter to query; `None` means the agent's own.
    pub datacenter: Option<String>,
    /// Timeout for each request. A blocking query adds its wait to this.
    pub timeout: Duration,
    /// Limits on response size.
    pub limits: Limits,
}

impl Config {
    /// Plain HTTP to this `HOST:PORT`, with a 5 s timeout.
    pub fn at(address: impl Into<String>) -> Self {
        Self {
            address: address.into(),
            tls: None,
            token: Token::default(),
            datacenter: None,
            timeout: Duration::from_secs(5),
            limits: Limits::default(),
        }
    }
}

/// A client of one Consul agent. Clones share connections and the token.
#[derive(Clone)]
pub struct Consul {
    fetch: Fetch,
    base: String,
    token_source: Token,
    token: Arc<Mutex<Option<http::HeaderValue>>>,
    datacenter: Option<String>,
    timeout: Duration,
}

impl fmt::Debug for Consul {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Consul({})", self.base)
    }
}

/// A request under construction.
pub(crate) struct Call {
    method: Method,
    doing: &'static str,
    path: String,
    parameters: Vec<(&'static str, String)>,
    body: Bytes,
    timeout: Duration,
}

impl Consul {
    /// Validates the configuration without connecting.
    ///
    /// # Errors
    /// [`ConsulError::Config`].
    pub fn new(config: Config) -> Result<Self, ConsulError> {
        let Config { address, tls, token, datacenter, timeout, limits } = config;
        let wrong = |what: String| ConsulError::Config(format!("Consul at {address}: {what}"));
        let current = token.read().map_err(wrong)?;
        let scheme = if tls.is_some() { "https" } else { "http" };
        let base = format!("{scheme}://{address}");
        base.parse::<http::Uri>().map_err(|error| wrong(error.to_string()))?;
        let fetch = Fetch::new(tls.as_ref(), limits).map_err(|error| wrong(error.to_string()))?;
        let (token_source, token) = (token, Arc::new(Mutex::new(current)));
        Ok(Self { fetch, base, token_source, token, datacenter, timeout })
    }

    /// The server, as `http://HOST:PORT`.
    pub fn server(&self) -> &str {
        &self.base
    }

    /// The address of the Raft leader; `None` while there is none.
    ///
    /// # Errors
    /// [`ConsulError`].
    pub async fn leader(&self) -> Result<Option<String>, ConsulError> {
        let call = self.call(Method::GET, "querying the leader", "/v1/status/leader");
        let leader: String = self.read(call).await?;
        Ok(Some(leader).filter(|leader| !leader.is_empty()))
    }

    pub(crate) fn call(&self, method: Method, doing: &'static str, path: impl Into<String>) -> Call {
        let parameters = self.datacenter.iter().map(|name| ("dc", name.clone())).collect();
        let (path, timeout) = (path.into(), self.timeout);
        Call { method, doing, path, parameters, body: Bytes::new(), timeout }
    }

    /// Sends the request. Any status other than 2xx, 404 and 409 is an error.
    pub(crate) async fn send(&self, call: Call) -> Result<Response, ConsulError> {
        let Call { method, doing, path, parameters, body, timeout } = call;
        let mut address = format!("{}{path}", self.base);
        for (index, (name, value)) in parameters.iter().enumerate() {
            address.push(if index == 0 { '?' } else { '&' });
            address.push_str(name);
            if !value.is_empty() {
                address.push('=');
                address.extend(utf8_percent_encode(value, PLAIN));
            }
        }
        let mut request = Request::builder().method(method).uri(address);
        let token = self.token.lock().unwrap_or_else(PoisonError::into_inner).clone();
        if let Some(token) = token {
            request = request.header("x-consul-token", token);
        }
        let server = || self.base.clone();
        let request = request.body(body).map_err(|error| ConsulError::Config(error.to_string()))?;
        let response = self.fetch.send(request, timeout).await.map_err(|source| ConsulError::NoAnswer {
            server: server(),
            doing,
            source,
        })?;
        match response.status {
            StatusCode::FORBIDDEN | StatusCode::UNAUTHORIZED => Err(self.denied(doing, response.excerpt())),
            status if status.is_success() => Ok(response),
            StatusCode::NOT_FOUND | StatusCode::CONFLICT => Ok(response),
            status => Err(self.refused(doing, status, &response)),
        }
    }

    /// Sends the request and parses the JSON response. 404 and 409 are errors too.
    pub(crate) async fn read<T: DeserializeOwned>(&self, call: Call) -> Result<T, ConsulError> {
        let doing = call.doing;
        let response = self.send_found(call).await?;
        self.json(doing, &response)
    }

    /// Sends the request. 404 and 409 are errors too.
    pub(crate) async fn send_found(&self, call: Call) -> Result<Response, ConsulError> {
        let doing = call.doing;
        let response = self.send(call).await?;
        if response.status.is_success() {
            Ok(response)
        } else {
            Err(self.refused(doing, response.status, &response))
        }
    }

    /// Sends the request and parses a list, with its freshness.
    pub(crate) async fn list<T: DeserializeOwned>(
        &self,
        call: Call,
        query: Query,
    ) -> Result<Reply<T>, ConsulError> {
        let doing = call.doing;
        let response = self.send_found(call.query(query)).await?;
        let hidden = response.header("x-consul-results-filtered-by-acls") == Some("true");
        // This excludes the catalog (`{}`), which always contains Consul's own service that few tokens may
        // see.
        if hidden && matches!(response.body.trim_ascii(), b"[]" | b"null") {
            let what = "all results were filtered by ACLs";
            return Err(self.denied(doing, what.to_owned()));
        }
        Ok(Reply::of(&response, self.json(doing, &response)?))
    }

    /// Builds the error, and rereads the token in case it was rotated. An empty file keeps the old token.
    pub(crate) fn denied(&self, doing: &'static str, what: String) -> ConsulError {
        if let Ok(Some(token)) = self.token_source.read() {
            *self.token.lock().unwrap_or_else(PoisonError::into_inner) = Some(token);
        }
        ConsulError::Denied { server: self.base.clone(), doing, what }
    }

    pub(crate) fn json<T: DeserializeOwned>(
        &self,
        doing: &'static str,
        response: &Response,
    ) -> Result<T, ConsulError> {
        serde_json::from_slice(&response.body)
            .map_err(|error| self.not_understood(doing, format!("{error}: {}", response.excerpt())))
    }

    pub(crate) fn not_understood(&self, doing: &'static str, what: String) -> ConsulError {
        ConsulError::Answer { server: self.base.clone(), doing, what }
    }

    fn refused(&self, doing: &'static str, status: StatusCode, response: &Response) -> ConsulError {
        let (server, what) = (self.base.clone(), response.excerpt());
        ConsulError::Refused { server, doing, status: status.as_u16(), what }
    }
}

impl Call {
    pub(crate) fn parameter(mut self, name: &'static str, value: impl Into<String>) -> Self {
        self.parameters.push((name, value.into()));
        self
    }

    pub(crate) fn query(mut self, query: Query) -> Self {
        self.parameters.extend(query.parameters());
        self.timeout += query.extra();
        self
    }

    pub(crate) fn body(mut self, body: impl Into<Bytes>) -> Self {
        self.body = body.into();
        self
    }
}

/// Percent-encodes a name as one path segment.
pub(crate) fn part(name: &str) -> Result<String, ConsulError> {
    if matches!(name, "" | "." | "..") {
        return Err(ConsulError::Name(name.to_owned()));
    }
    Ok(utf8_percent_encode(name, PLAIN).to_string())
}

/// Percent-encodes a key, keeping its slashes.
pub(crate) fn parts(key: &str) -> Result<String, ConsulError> {
    let parts: Result<Vec<String>, _> = key.split('/').map(part).collect();
    parts.map(|parts| parts.join("/")).map_err(|_| ConsulError::Name(key.to_owned()))
}
