//! HTTP request handling: access checks, dispatch and handlers.
//!
//! | route | response |
//! | --- | --- |
//! | `GET\|HEAD\|POST /service` | the names of all services, in the file's order |
//! | `GET\|HEAD\|POST /service/NAME` | the nodes of a key |
//! | `POST /batch/NAME` | the nodes of many keys |
//! | `GET\|HEAD /nodes/NAME` | all nodes of a service, and when they were loaded |
//! | `POST /confirm-empty/NAME` | the service's node count after its held nodes are dropped |
//! | `/livez`, `/readyz`, `/healthz`, `/metrics`, `/version` | the admin routes of every daemon |

pub mod answer;
pub mod batch;
mod route;

use std::cell::RefCell;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::sync::{Arc, Mutex};

use arc_swap::{ArcSwap, ArcSwapOption};
use bytes::Bytes;
use common::ring::{Algorithm, Ranking, Router as _};
use daemon::admin::Admin;
use daemon::http::{Buffer, ConnectionId, Forbidden, Guard, Peer, Refusal, read_body};
use http::{HeaderValue, Method, Request, Response, StatusCode, header};
use http_body::Body;
use http1::{BadRequest, Incoming};

use crate::arguments::batch::{self as batch_arguments, BatchError};
use crate::arguments::{self, Form};
use crate::config::{Bounds, Config};
use crate::metrics::Metrics;
use crate::services::select::{Shortage, count, select};
use crate::services::{Catalog, Service};
use crate::services_file::{ServicesFile, lock};
use answer::{AnswerBody, EXPOSED, GENERATION, KEY, json, name_nodes, refused};
use batch::{BatchBody, BatchSlot};
use route::{Route, route};

/// Smaller responses are not charged to `max-buffer`: a request head takes as much memory.
const SMALL: usize = 1024;

/// Taking the empty key instead would send all of a client's keys to one node.
const NO_KEY: &str = "key is missing: give the argument key, or the header Keyrouter-Key";

/// State shared by all worker threads.
pub struct Shared {
    /// The services; `None` until a valid file has been loaded.
    pub catalog: Arc<ArcSwapOption<Catalog>>,
    /// Reloads the services file.
    pub services_file: Arc<Mutex<ServicesFile>>,
    /// Access rules and limits; replaced on reload.
    pub reloadable: ArcSwap<ReloadableConfig>,
    /// Tracks the memory used by request and response bodies.
    pub buffer: Buffer,
    /// Request counters.
    pub metrics: Metrics,
    /// The admin routes.
    pub admin: Admin,
}

/// The part of the configuration that a reload changes: access and limits.
#[derive(Debug, Clone)]
pub struct ReloadableConfig {
    /// Access rules for lookups: a configured token or client certificate is required for reads too.
    guard: Guard,
    /// Access rules for mutating routes, which never allow cross-origin requests.
    guard_of_changes: Guard,
    bounds: Bounds,
}

impl ReloadableConfig {
    /// Builds it from `config`, reading the token file.
    ///
    /// # Errors
    /// The token file is unreadable or invalid. The message names it.
    pub fn read(config: &Config) -> Result<Self, String> {
        let certificates = config.tls.as_ref().is_some_and(|tls| tls.asks);
        let cors_origin = config.cors_origin.clone();
        let guard = Guard { token: config.read_token()?, certificates, cors_origin, ..Guard::default() };
        let guard_of_changes =
            Guard { cors_origin: None, local_users: config.local_users.clone(), ..guard.clone() };
        Ok(Self { guard, guard_of_changes, bounds: config.bounds })
    }
}

/// Handles the requests of one thread.
pub struct Worker {
    shared: Arc<Shared>,
    ranking: RefCell<Ranking>,
    slot: BatchSlot,
}

/// Per-connection information about the client.
#[derive(Debug, Clone, Copy)]
pub struct Client {
    /// Rewritten to loopback if the client connects from the listen address.
    addr: SocketAddr,
    has_certificate: bool,
    connection: ConnectionId,
}

impl Client {
    /// Describes `peer`, which connected to a listener on `own`.
    pub fn new(peer: &Peer, own: IpAddr) -> Self {
        let has_certificate = peer.tls.as_ref().is_some_and(|tls| tls.certificate.is_some());
        let mut addr = peer.addr;
        // Only this host has that address.
        if addr.ip() == own {
            addr.set_ip(Ipv4Addr::LOCALHOST.into());
        }
        Self { addr, has_certificate, connection: peer.connection }
    }
}

impl Worker {
    /// Creates the handler for one thread.
    pub fn new(shared: Arc<Shared>) -> Self {
        Self { shared, ranking: RefCell::default(), slot: BatchSlot::default() }
    }

    /// Handles one request.
    pub async fn answer(&self, client: Client, request: Request<Incoming>) -> Response<AnswerBody> {
        let (head, body) = request.into_parts();
        let path = head.uri.path();
        let route = route(path);
        if route == Route::Other
            && let Some(response) = self.shared.admin.respond(&head.method, path)
        {
            return response.map(|bytes| AnswerBody::Whole(Some(bytes)));
        }
        let allow = route.allow();
        let answered = match self.check(client, &head, &route) {
            Ok(()) if head.method == Method::OPTIONS => Ok(preflight()),
            Ok(()) => self.serve(&head, body, route).await,
            Err(refusal) => Err(refusal),
        };
        let mut answered = answered.unwrap_or_else(|refusal| {
            tracing::debug!(
                method = %head.method, path, status = refusal.status.as_u16(), error = refusal.sentence,
                "refused"
            );
            self.shared.metrics.refused(refusal.status);
            refused(&refusal)
        });
        let reloadable = self.shared.reloadable.load();
        reloadable.guard.add_cors(&head.headers, allow, EXPOSED, answered.headers_mut());
        if head.method == Method::HEAD { without_body(answered) } else { answered }
    }

    /// Checks the route, method and authorization.
    fn check(&self, client: Client, head: &http::request::Parts, route: &Route<'_>) -> Result<(), Refusal> {
        let Some(allowed) = route.allow() else {
            let sentence = format!(
                "no route has the path {:?}: the routes are /service, /service/NAME, /batch/NAME, \
                 /nodes/NAME and /confirm-empty/NAME",
                head.uri.path().chars().take(200).collect::<String>()
            );
            return Err(Refusal::not_found(sentence));
        };
        let reloadable = self.shared.reloadable.load();
        // A CORS preflight carries no token or cookie.
        if head.method == Method::OPTIONS && reloadable.guard.cors_origin.is_some() {
            return Ok(());
        }
        if !allowed.split(", ").any(|method| method == head.method.as_str()) {
            let sentence = format!("{} is not allowed on this route: use {allowed}", head.method);
            let refusal = Refusal::new(StatusCode::METHOD_NOT_ALLOWED, sentence);
            return Err(Refusal { allow: Some(allowed), ..refusal });
        }
        let checked = if route.changes() {
            // By the client's address: with no token or client CA configured, only this host may make changes.
            reloadable.guard_of_changes.check(
                &head.headers,
                client.has_certificate,
                client.addr,
                client.connection,
            )
        } else {
            reloadable.guard.check_credentials(&head.headers, client.has_certificate)
        };
        match checked {
            Err(Forbidden::NoCertificate) => Err(Refusal::no_certificate()),
            Err(Forbidden::NoToken) => {
                Err(Refusal::unauthorized("a valid token is required: send Authorization: Bearer TOKEN"))
            }
            Err(Forbidden::OpenAddress(_)) => Err(Refusal::forbidden(
                "only this host may use this route, over loopback or the host in --address, unless \
                 --api-token-file or --tls-client-ca is set",
            )),
            Err(Forbidden::ForeignOrigin(_)) => {
                Err(Refusal::forbidden("cross-origin requests may not use this route"))
            }
            Err(Forbidden::User(user)) => Err(Refusal::forbidden(user.to_string())),
            Ok(()) => Ok(()),
        }
    }

    async fn serve(
        &self,
        head: &http::request::Parts,
        body: Incoming,
        route: Route<'_>,
    ) -> Result<Response<AnswerBody>, Refusal> {
        match route {
            Route::Lookup(name) => self.lookup(head, body, &name).await,
            Route::Batch(name) => self.batch(body, &name).await,
            Route::Nodes(name) => {
                let service = self.service(&name)?;
                self.whole(&service, service.nodes_json())
            }
            Route::ConfirmEmpty(name) => self.confirm_empty(name.into_owned()).await,
            Route::Services | Route::Other => {
                let catalog = self.shared.catalog.load();
                let catalog = catalog.as_ref().ok_or_else(not_loaded)?;
                Ok(json(AnswerBody::Whole(Some(catalog.names_json().clone()))))
            }
        }
    }

    /// Drops the nodes that `--hold-empty` keeps for the service.
    async fn confirm_empty(&self, name: String) -> Result<Response<AnswerBody>, Refusal> {
        let (services_file, service) = (self.shared.services_file.clone(), name.clone());
        // Reading the file and building rings would block the worker thread.
        let confirmed = tokio::task::spawn_blocking(move || {
            let outcome = lock(&services_file).confirm(&service);
            outcome.map(|outcome| outcome.reason().map_or(Ok(()), Err))
        });
        let shown: String = name.chars().take(200).collect();
        match confirmed.await {
            Ok(Some(Ok(()))) => {}
            Ok(Some(Err(reason))) => {
                let sentence = format!("cannot load the services file, keeping the held nodes: {reason}");
                return Err(Refusal::new(StatusCode::CONFLICT, sentence));
            }
            Ok(None) => {
                let sentence =
                    format!("no nodes are held for {shown:?}: /readyz lists the services with held nodes");
                return Err(Refusal::not_found(sentence));
            }
            Err(_) => return Err(not_loaded()),
        }
        let nodes = self.service(&name).map_or(0, |service| service.rings.len());
        tracing::info!(service = shown, nodes, "confirm-empty: released the service's held nodes");
        let mut body = serde_json::json!({ "name": name, "nodes": nodes }).to_string();
        body.push('\n');
        Ok(json(AnswerBody::Whole(Some(body.into()))))
    }

    fn service(&self, name: &str) -> Result<Arc<Service>, Refusal> {
        let catalog = self.shared.catalog.load();
        let catalog = catalog.as_ref().ok_or_else(not_loaded)?;
        let unknown = || {
            let shown: String = name.chars().take(200).collect();
            Refusal::not_found(format!("unrecognized service: {shown}"))
        };
        catalog.service(name).cloned().ok_or_else(unknown)
    }

    async fn lookup(
        &self,
        head: &http::request::Parts,
        body: Incoming,
        name: &str,
    ) -> Result<Response<AnswerBody>, Refusal> {
        let mut service = self.service(name)?;
        let form = Form::of(&head.method, &head.headers);
        let mut received = Bytes::new();
        let unread = !form.takes_body() && !body.is_end_stream();
        if form.takes_body() && !body.is_end_stream() {
            let bounds = self.shared.reloadable.load().bounds;
            received =
                read_body(body, bounds.body, &mut self.shared.buffer.reserve(), bounds.max_buffer).await?;
            // The services may have been reloaded while the body was read.
            service = self.service(name)?;
        }
        // The header wins: a proxy sets it, and may pass on its client's query, whatever key that has.
        let key = head.headers.get(KEY).map(HeaderValue::as_bytes);
        let default_key = (service.algorithm == Algorithm::Keyrouter02).then_some(&b""[..]);
        let lenient = key.or(default_key).is_some();
        let bad_arguments = |error: &str| match unread {
            true => Refusal::bad(format!("{error}; {}", arguments::JSON_TYPE)),
            false => Refusal::bad(error),
        };
        let requested = arguments::parse(&head.uri, &form, &received, lenient)
            .map_err(|error| bad_arguments(&error.to_string()))?;
        let key = key.or(requested.key.as_deref()).or(default_key).ok_or_else(|| bad_arguments(NO_KEY))?;

        let mut ranking = self.ranking.borrow_mut();
        select(&service, key, requested.min, requested.max, &mut ranking).map_err(too_few)?;
        let mut nodes = Vec::new();
        service.write_nodes(ranking.nodes(), &mut nodes);
        nodes.push(b'\n');
        self.shared.metrics.lookups.inc();
        let mut response = self.whole(&service, nodes)?;
        name_nodes(&service, ranking.nodes(), response.headers_mut());
        Ok(response)
    }

    async fn batch(&self, body: Incoming, name: &str) -> Result<Response<AnswerBody>, Refusal> {
        self.service(name)?;
        let bounds = self.shared.reloadable.load().bounds;
        let mut reserved = self.shared.buffer.reserve();
        let body = read_body(body, bounds.body, &mut reserved, bounds.max_buffer).await?;
        let service = self.service(name)?;
        let requested = batch_arguments::parse(&body, bounds.max_batch).map_err(|error| match error {
            BatchError::Arguments(_) => Refusal::bad(error.to_string()),
            BatchError::TooMany(_) => Refusal::new(StatusCode::PAYLOAD_TOO_LARGE, error.to_string()),
        })?;
        let count = count(service.hosts(), requested.min, requested.max).map_err(too_few)?;
        let keys = requested.keys.len();
        // The key bytes are covered by the body's reservation; add the overhead per key.
        reserved.grow((keys * size_of::<Vec<u8>>()) as u64, bounds.max_buffer)?;
        let slot = self.slot.clone();
        let body =
            BatchBody::new(service.clone(), requested.keys, count, reserved, bounds.max_buffer, slot).await?;
        self.shared.metrics.batches.inc();
        self.shared.metrics.batch_keys.inc_by(keys as u64);
        Ok(of(&service, body.into()))
    }

    fn whole(&self, service: &Service, text: Vec<u8>) -> Result<Response<AnswerBody>, Refusal> {
        let held = if text.len() < SMALL {
            text.into()
        } else {
            let mut reserved = self.shared.buffer.reserve();
            reserved.grow(text.len() as u64, self.shared.reloadable.load().bounds.max_buffer)?;
            reserved.hold(text)
        };
        Ok(of(service, AnswerBody::Whole(Some(held))))
    }
}

/// The response to a request that is not valid HTTP.
pub fn refuse(why: BadRequest) -> Response<AnswerBody> {
    refused(&Refusal { close: true, ..Refusal::new(why.status(), why.to_string()) })
}

/// Strips the body for a HEAD request, keeping its `Content-Length`.
fn without_body(mut response: Response<AnswerBody>) -> Response<AnswerBody> {
    if let Some(length) = response.body().size_hint().exact() {
        response.headers_mut().insert(header::CONTENT_LENGTH, HeaderValue::from(length));
    }
    response.map(|_| AnswerBody::Whole(None))
}

fn of(service: &Service, body: AnswerBody) -> Response<AnswerBody> {
    let mut response = json(body);
    response.headers_mut().insert(GENERATION, service.generation_header.clone());
    response
}

/// The response to a CORS preflight; [`Guard::add_cors`] adds the headers.
fn preflight() -> Response<AnswerBody> {
    let mut response = Response::new(AnswerBody::Whole(None));
    *response.status_mut() = StatusCode::NO_CONTENT;
    response
}

fn too_few(shortage: Shortage) -> Refusal {
    Refusal::bad(shortage.to_string())
}

fn not_loaded() -> Refusal {
    Refusal::unavailable("no valid services file has been loaded yet: see /readyz for the reason")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn callers_from_the_address_listened_on_are_on_this_host() {
        for (caller, own, is_here) in [
            ("10.0.0.1:9", "10.0.0.1", true),
            ("[2001:db8::1]:9", "2001:db8::1", true),
            ("127.0.0.1:9", "10.0.0.1", true),
            ("10.0.0.2:9", "10.0.0.1", false),
            ("[::ffff:127.0.0.1]:9", "::", true),
            ("[::ffff:10.0.0.1]:9", "::", false),
        ] {
            let addr = caller.parse().unwrap();
            let peer = Peer { addr, tls: None, connection: ConnectionId::unknown(addr) };
            let client = Client::new(&peer, own.parse().unwrap());
            assert_eq!(Guard::default().may_change_on(client.addr.ip()), is_here, "{caller} at {own}");
        }
    }
}
