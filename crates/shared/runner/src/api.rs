//! The read-only API of `run`: `/status`, probes and the admin routes.

use std::convert::Infallible;
use std::sync::Arc;

use bytes::Bytes;
use daemon::admin::Admin;
use daemon::drain::Drain;
use daemon::http::{Limits, Listener, Peer, Refusal, Server, Token, bind, uncached};
use daemon::log::log_listening;
use daemon::settings::{Address, Problems, Values, key};
use daemon::tls::{ClientAuth, ListenerTls, Tls, TlsKeys};
use http::{Method, Request, Response, StatusCode};
use http_body_util::Full;
use hyper::body::Incoming;
use hyper::service::service_fn;
use serde_json::json;
use tokio::sync::watch;

pub use crate::settings::{FLAGS, SETTINGS};

/// Maximum number of concurrent connections.
const CONNECTIONS: usize = 256;

/// The HTTP API of `run`.
#[derive(Clone, Debug)]
pub struct ApiConfig {
    /// The listen address.
    pub address: Address,
    /// The bearer token that `/status` requires.
    pub token: Option<Token>,
    /// TLS settings; `None` for plain HTTP.
    pub tls: Option<ListenerTls>,
}

impl ApiConfig {
    /// Reads [`SETTINGS`]. `None` if a problem was reported, `Some(None)` without an API.
    pub fn from_values(values: &Values, problems: &mut Problems) -> Option<Option<Self>> {
        let token = values.opt_path(key!("api.token-file")).map(|path| Token::read(&path)).transpose();
        if let Err(error) = &token {
            problems.report(values, key!("api.token-file"), error.clone());
        }
        let tls = ListenerTls::from_values(values, problems, TlsKeys::ONE, ClientAuth::Optional);
        let Some(address) = values.opt_address(key!("api.address")) else { return Some(None) };
        Some(Some(Self { address, token: token.ok()?, tls: tls? }))
    }
}

/// What a daemon serves besides the admin routes.
pub trait Routes: Send + Sync + 'static {
    /// The body of `/status`.
    fn status(&self) -> serde_json::Value;

    /// Whether the probe at this path passes (200) or fails (503); `None` if there is no such probe. Probes are for
    /// load balancers, and need no credentials.
    fn probe(&self, _path: &str) -> Option<bool> {
        None
    }
}

/// The credentials that `/status` requires.
#[derive(Clone, Debug, Default)]
struct ApiAccess {
    token: Option<Token>,
    certificate: bool,
}

impl ApiAccess {
    /// Takes the token and the client certificate requirement from `config`.
    fn new(config: &ApiConfig) -> Self {
        let certificate = config.tls.as_ref().is_some_and(|tls| tls.asks);
        Self { token: config.token.clone(), certificate }
    }

    /// Checks the path, method and credentials of a request.
    fn check(&self, request: &Request<Incoming>, has_certificate: bool) -> Result<(), Refusal> {
        if request.uri().path() != "/status" {
            return Err(Refusal::not_found("no such route; this API serves /status and the admin routes"));
        }
        if request.method() != Method::GET && request.method() != Method::HEAD {
            let refusal = Refusal::new(StatusCode::METHOD_NOT_ALLOWED, "only GET and HEAD are allowed");
            return Err(Refusal { allow: Some("GET, HEAD"), ..refusal });
        }
        if self.certificate && !has_certificate {
            return Err(Refusal::no_certificate());
        }
        if self.token.as_ref().is_some_and(|token| !token.is_in(request.headers())) {
            return Err(Refusal::unauthorized("the bearer token from --api-token-file is required"));
        }
        Ok(())
    }
}

/// An API that is bound, but not served yet.
#[derive(Debug)]
pub struct BoundApi {
    listener: Listener,
    api: Api,
    watched: watch::Receiver<ApiAccess>,
}

/// The reloadable parts of the API.
#[derive(Debug)]
pub struct Api {
    access: watch::Sender<ApiAccess>,
    tls: Option<Tls>,
}

impl BoundApi {
    /// Binds the address. Called before contending, so that there is no lease to release if it fails.
    ///
    /// # Errors
    /// When the address cannot be bound, or the certificate is invalid.
    pub fn new(config: &ApiConfig) -> anyhow::Result<Self> {
        let listener = bind(&config.address)?;
        let (access, watched) = watch::channel(ApiAccess::new(config));
        Ok(Self { listener, api: Api { access, tls: Tls::of(config.tls.as_ref()) }, watched })
    }

    /// Serves until `drain` has begun.
    pub fn serve(self, routes: Arc<dyn Routes>, admin: Admin, drain: Drain) -> Api {
        let Self { listener, api, watched } = self;
        log_listening("api", listener.addr());
        let server = Server::new(listener, Limits::new(CONNECTIONS), drain).with_tls(api.tls.clone());
        let make = move |peer: &Peer| {
            let (routes, admin, access) = (routes.clone(), admin.clone(), watched.clone());
            let has_certificate = peer.tls.as_ref().is_some_and(|tls| tls.certificate.is_some());
            service_fn(move |request: Request<Incoming>| {
                let response = admin.respond(request.method(), request.uri().path()).unwrap_or_else(|| {
                    if let Some(passes) = routes.probe(request.uri().path()) {
                        return probe_answer(request.method(), passes);
                    }
                    match access.borrow().check(&request, has_certificate) {
                        Ok(()) if request.method() == Method::HEAD => json_answer(String::new()),
                        Ok(()) => json_answer(routes.status().to_string()),
                        Err(refusal) => refused(&refusal),
                    }
                });
                std::future::ready(Ok::<_, Infallible>(response.map(Full::new)))
            })
        };
        tokio::spawn(async move {
            if let Err(error) = server.serve(make).await {
                tracing::error!(%error, "the API's listener failed");
            }
        });
        api
    }
}

impl Api {
    /// Replaces the token and the certificate.
    ///
    /// # Errors
    /// Why the new settings were rejected. The old ones stay in effect.
    pub fn reload(&self, config: &ApiConfig) -> Result<(), String> {
        Tls::can_become(self.tls.as_ref(), config.tls.as_ref())?;
        if let (Some(tls), Some(new)) = (&self.tls, &config.tls) {
            tls.replace(new.config.clone());
        }
        self.access.send_replace(ApiAccess::new(config));
        Ok(())
    }
}

fn probe_answer(method: &Method, passes: bool) -> Response<Bytes> {
    // HAProxy checks with OPTIONS by default.
    if !matches!(*method, Method::GET | Method::HEAD | Method::OPTIONS) {
        let refusal = Refusal::new(StatusCode::METHOD_NOT_ALLOWED, "only GET, HEAD and OPTIONS are allowed");
        return refused(&Refusal { allow: Some("GET, HEAD, OPTIONS"), ..refusal });
    }
    let mut response = uncached("text/plain", Bytes::new());
    *response.status_mut() = if passes { StatusCode::OK } else { StatusCode::SERVICE_UNAVAILABLE };
    response
}

fn refused(refusal: &Refusal) -> Response<Bytes> {
    let mut response = json_answer(json!({ "error": refusal.sentence }).to_string());
    refusal.apply(&mut response);
    response
}

fn json_answer(body: String) -> Response<Bytes> {
    uncached("application/json", body.into())
}
