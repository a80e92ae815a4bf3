//! The etcd client: tries the endpoints in turn for each request, within one overall timeout.

use std::fmt;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::{Duration, SystemTime};

use bytes::Bytes;
use http::{HeaderValue, Request, StatusCode};
use http_fetch::{Fetch, FetchError, Limits, Lines, Response, Tls};
use serde::Deserialize;
use serde::de::DeserializeOwned;
use serde_json::json;

use crate::error::EtcdError;
use crate::login::{Login, Session, Token};

/// For so long at most, a member is waited for while others are untried.
const LONGEST_TRY: Duration = Duration::from_secs(3);
/// gRPC status codes after which another endpoint may succeed: unavailable, deadline exceeded, cancelled.
const TRY_ANOTHER: [u32; 3] = [14, 4, 1];
/// gRPC status code of a login when authentication is disabled.
const NO_USERS: u32 = 9;
const LOGGING_IN: &str = "logging in";
/// Minimum login timeout: the server's password hashing is deliberately slow.
const LEAST_LOGIN_TIME: Duration = Duration::from_secs(5);

/// How to reach etcd.
#[derive(Clone, Debug)]
pub struct Config {
    /// `HOST:PORT` of the members' client addresses, IPv6 in brackets. At least one.
    pub endpoints: Vec<String>,
    /// TLS settings; `None` for plain HTTP.
    pub tls: Option<Tls>,
    /// Credentials, if authentication is enabled. The gateway does not take user names from client
    /// certificates.
    pub login: Option<Login>,
    /// Timeout of one request, across all endpoints.
    pub timeout: Duration,
    /// Limits on response sizes and connection time.
    pub limits: Limits,
}

/// A client of an etcd cluster. Clones share connections and the preferred endpoint.
#[derive(Clone)]
pub struct Etcd {
    fetch: Fetch,
    config: Arc<(Option<Tls>, Limits)>,
    endpoints: Arc<[String]>,
    first: Arc<AtomicUsize>,
    session: Option<Arc<Session>>,
    timeout: Duration,
    /// The number of endpoints that one request tries.
    attempts: usize,
}

impl fmt::Debug for Etcd {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Etcd({})", self.endpoints.join(","))
    }
}

/// An error response. Old gateways put the text in `error`, those up to 3.5 in both fields, and 3.6 and later
/// only in `message`.
#[derive(Deserialize)]
struct Refusal {
    #[serde(default)]
    error: String,
    #[serde(default)]
    message: String,
    #[serde(default, alias = "grpc_code")]
    code: u32,
}

/// The error that ends a stream, such as a keep-alive. Its code is `grpc_code` up to 3.5, and `code` later.
#[derive(Deserialize)]
struct StreamEnd {
    error: Refusal,
}

impl Refusal {
    /// `None` if the response is not from etcd, but perhaps from a proxy.
    fn of(body: &[u8]) -> Option<(String, u32)> {
        let of_stream = |_| serde_json::from_slice(body).map(|StreamEnd { error }| error);
        let Self { error, message, code } = serde_json::from_slice(body).or_else(of_stream).ok()?;
        let text = if message.is_empty() { error } else { message };
        (!text.is_empty()).then_some((text, code))
    }
}

#[derive(Deserialize)]
struct Authenticated {
    token: String,
}

impl Etcd {
    /// Validates the configuration. Does not connect yet.
    ///
    /// # Errors
    /// [`EtcdError::Config`].
    pub fn new(config: Config) -> Result<Self, EtcdError> {
        let Config { endpoints, tls, login, timeout, limits } = config;
        if endpoints.is_empty() {
            return Err(EtcdError::Config("no endpoints configured".into()));
        }
        let scheme = if tls.is_some() { "https" } else { "http" };
        let endpoints: Arc<[String]> = endpoints.iter().map(|at| format!("{scheme}://{at}")).collect();
        for endpoint in endpoints.iter() {
            endpoint
                .parse::<http::Uri>()
                .map_err(|error| EtcdError::Config(format!("{endpoint}: {error}")))?;
        }
        let fetch = Fetch::new(tls.as_ref(), limits).map_err(|error| EtcdError::Config(error.to_string()))?;
        let config = Arc::new((tls, limits));
        Ok(Self {
            fetch,
            config,
            attempts: endpoints.len(),
            endpoints,
            first: Arc::default(),
            session: login.map(Session::new),
            timeout,
        })
    }

    /// A clone with a different request timeout.
    pub fn timeout(&self, timeout: Duration) -> Self {
        Self { timeout, ..self.clone() }
    }

    /// A clone that sends each request to one endpoint only. After a failure, the next request goes to another.
    pub fn without_retries(&self) -> Self {
        Self { attempts: 1, ..self.clone() }
    }

    /// The URLs of the configured endpoints.
    pub(crate) fn endpoints(&self) -> &[String] {
        &self.endpoints
    }

    /// A clone that asks only this URL. `None` if that would use TLS differently than configured, so that a token
    /// is never sent in the clear by mistake.
    pub(crate) fn only_at(&self, url: &str) -> Option<Self> {
        let scheme = if self.config.0.is_some() { "https://" } else { "http://" };
        url.starts_with(scheme).then(|| Self {
            endpoints: [url.to_owned()].into(),
            first: Arc::default(),
            attempts: 1,
            ..self.clone()
        })
    }

    /// The index of the endpoint that the next request tries first.
    pub fn preferred_endpoint(&self) -> usize {
        self.first.load(Ordering::Relaxed)
    }

    /// A client with a fresh connection pool, which closes with its last clone. It shares the preferred
    /// endpoint.
    ///
    /// # Errors
    /// [`EtcdError::Config`]: the configuration was valid before, but the system's certificates may have
    /// disappeared.
    pub fn reconnected(&self) -> Result<Self, EtcdError> {
        let (tls, limits) = &*self.config;
        let fetch =
            Fetch::new(tls.as_ref(), *limits).map_err(|error| EtcdError::Config(error.to_string()))?;
        Ok(Self { fetch, ..self.clone() })
    }

    /// Tries the endpoints in turn until one responds. Also returns that server's clock time.
    pub(crate) async fn call<T: DeserializeOwned>(
        &self,
        doing: &'static str,
        path: &str,
        body: &serde_json::Value,
    ) -> Result<(T, Option<SystemTime>), EtcdError> {
        let mut again = true;
        loop {
            let token = self.token().await?;
            match self.call_as(doing, path, body, token.header()).await {
                Err(error) if again && self.ended(&token, &error) => again = false,
                response => return response,
            }
        }
    }

    /// The oldest version among the members, such as `3.5.0`. A program that is older cannot join them.
    ///
    /// # Errors
    /// [`EtcdError`]
    pub async fn cluster_version(&self) -> Result<String, EtcdError> {
        #[derive(serde::Deserialize)]
        struct Versions {
            etcdcluster: String,
        }
        let doing = "reading the version";

        let mut rotation = EndpointRotation::new(self, doing);
        while let Some((endpoint, within)) = rotation.next() {
            let request = Request::get(format!("{endpoint}/version")).body(Bytes::new());
            let request = request.map_err(|error| EtcdError::Config(error.to_string()))?;

            match self.fetch.send(request, within).await {
                Ok(response) => {
                    rotation.asking = false;
                    return read_json(doing, &response).map(|versions: Versions| versions.etcdcluster);
                }
                Err(error) => rotation.failed(error.to_string()),
            }
        }
        Err(rotation.over())
    }

    /// Like `call`, for streaming responses.
    pub(crate) async fn stream(
        &self,
        doing: &'static str,
        path: &str,
        body: &serde_json::Value,
    ) -> Result<Lines, EtcdError> {
        let (body, mut again) = (Bytes::from(body.to_string()), true);
        loop {
            let token = self.token().await?;
            match self.stream_as(doing, path, &body, token.header()).await {
                Err(error) if again && self.ended(&token, &error) => again = false,
                response => return response,
            }
        }
    }

    /// The auth token. Logs in if there is none yet; the login continues even if the request that needed it
    /// times out.
    async fn token(&self) -> Result<Token, EtcdError> {
        let Some(session) = &self.session else { return Ok(Token::None) };
        let known = session.token().clone();
        if known != Token::Unknown {
            return Ok(known);
        }
        let (etcd, session) = (self.clone(), Arc::clone(session));
        let login = tokio::spawn(async move { etcd.log_in(&session).await });
        login.await.unwrap_or_else(|error| Err(login_failed(error.to_string())))
    }

    async fn log_in(&self, session: &Session) -> Result<Token, EtcdError> {
        let _guard = session.login_lock.lock().await;
        let known = session.token().clone();
        if known != Token::Unknown {
            return Ok(known);
        }
        let password = session.login.password.read().map_err(login_failed)?;
        let body = json!({ "name": session.login.user, "password": password });
        let patient =
            Self { attempts: self.endpoints.len(), ..self.timeout(LEAST_LOGIN_TIME.max(self.timeout)) };
        let request = patient.call_as::<Authenticated>(LOGGING_IN, "/v3/auth/authenticate", &body, None);
        let token = match request.await {
            Ok((Authenticated { token }, _)) => {
                let mut value = HeaderValue::from_str(&token)
                    .map_err(|error| EtcdError::Answer { doing: LOGGING_IN, what: error.to_string() })?;
                value.set_sensitive(true);
                Token::Known(value)
            }
            Err(EtcdError::Refused { code: NO_USERS, .. }) => Token::None,
            Err(error) => return Err(error),
        };
        *session.token() = token.clone();
        Ok(token)
    }

    /// Whether a refusal means that the token has expired, so that a new one may work.
    fn ended(&self, token: &Token, error: &EtcdError) -> bool {
        self.session.as_ref().is_some_and(|session| session.ended(token, error))
    }

    async fn call_as<T: DeserializeOwned>(
        &self,
        doing: &'static str,
        path: &str,
        body: &serde_json::Value,
        token: Option<HeaderValue>,
    ) -> Result<(T, Option<SystemTime>), EtcdError> {
        let (mut rotation, body) = (EndpointRotation::new(self, doing), Bytes::from(body.to_string()));
        while let Some((endpoint, within)) = rotation.next() {
            let request = post(&endpoint, path, &body, token.as_ref())?;
            match self.fetch.send(request, within).await {
                // A stream may have sent its status before it fails.
                Ok(response) if response.status.is_success() && !response.body.starts_with(b"{\"error\"") => {
                    rotation.asking = false;
                    let read: T = read_json(doing, &response)?;
                    return Ok((read, response.date()));
                }
                Ok(response) => rotation.refused(response.status, &response.body, &response.excerpt())?,
                Err(error) => rotation.failed(error.to_string()),
            }
        }
        Err(rotation.over())
    }

    async fn stream_as(
        &self,
        doing: &'static str,
        path: &str,
        body: &Bytes,
        token: Option<HeaderValue>,
    ) -> Result<Lines, EtcdError> {
        let mut rotation = EndpointRotation::new(self, doing);
        while let Some((endpoint, within)) = rotation.next() {
            match self.fetch.lines(post(&endpoint, path, body, token.as_ref())?, within).await {
                Ok(lines) => {
                    rotation.asking = false;
                    return Ok(lines);
                }
                Err(FetchError::Status { status, what, .. }) => {
                    rotation.refused(status, what.as_bytes(), &what)?
                }
                Err(error) => rotation.failed(error.to_string()),
            }
        }
        Err(rotation.over())
    }
}

/// Endpoint failover for one request. Each endpoint gets an equal share of the timeout.
struct EndpointRotation<'a> {
    etcd: &'a Etcd,
    doing: &'static str,
    at: usize,
    /// True while waiting for the endpoint's response.
    asking: bool,
    failures: Vec<String>,
}

impl<'a> EndpointRotation<'a> {
    fn new(etcd: &'a Etcd, doing: &'static str) -> Self {
        Self { etcd, doing, at: 0, asking: false, failures: Vec::new() }
    }

    /// The next endpoint and its timeout; `None` once all have been tried.
    fn next(&mut self) -> Option<(String, Duration)> {
        let endpoints = &self.etcd.endpoints;
        if self.failures.len() == self.etcd.attempts {
            return None;
        }
        self.at = self.etcd.first.load(Ordering::Relaxed) % endpoints.len();
        let share = self.etcd.timeout / u32::try_from(self.etcd.attempts).unwrap_or(u32::MAX);
        // The timeout of a long lease must not be spent on one member that is gone. The last one gets its share.
        let share = if self.failures.len() + 1 < self.etcd.attempts { share.min(LONGEST_TRY) } else { share };
        self.asking = true;
        Some((endpoints[self.at].clone(), share))
    }

    /// Prefers the next endpoint from now on, unless another request has already moved on.
    fn move_on(&self) {
        let next = (self.at + 1) % self.etcd.endpoints.len();
        let _ = self.etcd.first.compare_exchange(self.at, next, Ordering::Relaxed, Ordering::Relaxed);
    }

    fn failed(&mut self, what: String) {
        self.asking = false;
        self.failures.push(format!("{}: {what}", self.etcd.endpoints[self.at]));
        self.move_on();
    }

    /// Returns the refusal as an error, unless another endpoint may accept the request.
    fn refused(&mut self, status: StatusCode, body: &[u8], excerpt: &str) -> Result<(), EtcdError> {
        self.asking = false;
        match Refusal::of(body) {
            Some((what, code)) if !TRY_ANOTHER.contains(&code) => {
                return Err(EtcdError::Refused { doing: self.doing, what, code });
            }
            Some((what, _)) => self.failed(what),
            // etcd 3.4 disables the gateway by default when it uses a configuration file.
            None if status == StatusCode::NOT_FOUND => self.failed(
                "404: the server is not etcd, or its HTTP gateway is disabled; check the address, \
                 or set enable-grpc-gateway: true in etcd's configuration file"
                    .to_owned(),
            ),
            None => self.failed(format!("{status}: {excerpt}")),
        }
        Ok(())
    }

    fn over(&self) -> EtcdError {
        EtcdError::NoAnswer { doing: self.doing, what: self.failures.join("; ") }
    }
}

impl Drop for EndpointRotation<'_> {
    fn drop(&mut self) {
        // The caller timed out before the endpoint did: send the next request to another one.
        if self.asking {
            self.move_on();
        }
    }
}

/// A retryable login failure.
fn login_failed(what: String) -> EtcdError {
    EtcdError::NoAnswer { doing: LOGGING_IN, what }
}

fn post(
    endpoint: &str,
    path: &str,
    body: &Bytes,
    token: Option<&HeaderValue>,
) -> Result<Request<Bytes>, EtcdError> {
    let mut request = Request::post(format!("{endpoint}{path}")).header("content-type", "application/json");
    if let Some(token) = token {
        request = request.header("authorization", token);
    }
    request.body(body.clone()).map_err(|error| EtcdError::Config(error.to_string()))
}

fn read_json<T: DeserializeOwned>(doing: &'static str, response: &Response) -> Result<T, EtcdError> {
    serde_json::from_slice(&response.body).map_err(|error| {
        let what = format!("{:?} ({error}); check the address", response.excerpt());
        EtcdError::Answer { doing, what }
    })
}

#[cfg(test)]
mod tests {
    use super::Refusal;

    /// The responses of etcd 3.4 and 3.6 for an expired lease (grpc-gateway's `DefaultHTTPErrorHandler`
    /// and `handleForwardResponseStreamError`, versions 1 and 2).
    #[test]
    fn a_refusal_is_read_in_every_generation_of_the_gateway() {
        let what = "etcdserver: requested lease not found";
        for body in [
            format!(r#"{{"error":"{what}","code":5}}"#),
            format!(r#"{{"error":"{what}","message":"{what}","code":5}}"#),
            format!(r#"{{"code":5,"message":"{what}","details":[]}}"#),
            format!(r#"{{"error":{{"grpc_code":5,"http_code":404,"message":"{what}"}}}}"#),
            format!(r#"{{"error":{{"code":5,"message":"{what}"}}}}"#),
        ] {
            assert_eq!(Refusal::of(body.as_bytes()), Some((what.to_owned(), 5)), "{body}");
        }
        for other in ["{}", "404 page not found", r#"{"status":"bad"}"#] {
            assert_eq!(Refusal::of(other.as_bytes()), None);
        }
    }
}
