//! The HTTP API.
//!
//! | module | what it does |
//! | --- | --- |
//! | [`route`] | path parsing; pure |
//! | [`access`] | access control; pure |
//! | [`stream`] | server-sent events |
//! | [`queries`] | queries and replies |
//! | [`refusal`], [`answer`] | error mapping and responses |
//! | [`unread_body`] | discards the rest of a refused request |

pub mod access;
pub mod answer;
pub mod queries;
pub mod refusal;
pub mod route;
pub mod stream;
pub mod unread_body;

use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant, SystemTime};

use bytes::Bytes;
use cluster::{Manager, Payload, Receipt, Target};
use daemon::drain::Drain;
use daemon::http::{
    BodyFault, BodyLimits, Buffer, LoginLimiter, LoginLimits, Refusal, RefusalCause, read_body,
};
use http::header::{CONTENT_TYPE, SET_COOKIE};
use http::request::Parts;
use http::{HeaderValue, Method, Request, Response, StatusCode};
use hyper::body::Incoming;
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::registry::Registry;
use serde_json::{Value, json};
use tokio::sync::{Semaphore, mpsc, watch};

use crate::dispatcher::run_process_action;
use crate::event::{self, object};
use crate::query::Calls;
use crate::query::asker::Asker;
use crate::query::wire::LARGEST_PAYLOAD;
use crate::ring::Ring;
use crate::runtime_config::RuntimeConfig;
use crate::{members, status};
use access::{Access, COOKIE_NAME, Caller};
use answer::Content;
use refusal::{not_changed, not_sent};
use route::{Route, is_read};

/// Maximum body size of a request that is not a message.
const LONGEST_CALL: u64 = 64 * 1024;
/// Longest user name of a login.
const LONGEST_NAME: usize = 128;
/// Limits on failed logins per minute.
const WRONG_PASSWORDS: LoginLimits = LoginLimits { each: 5, total: 50_000 };
/// `Last-Event-ID`.
const LAST_EVENT_ID: &str = "last-event-id";

/// Counters of the API.
#[derive(Clone, Debug, Default)]
pub struct Counters {
    /// Requests denied by access control.
    pub forbidden: Counter,
    /// Requests refused because a limit was reached.
    pub refused: Counter,
    /// Logins with a wrong password.
    pub failed_logins: Counter,
    /// Open event streams.
    pub streams: Gauge,
    /// Events dropped because a reader was too slow.
    pub left_out: Counter,
}

impl Counters {
    /// Registers the metrics.
    pub fn register(&self, registry: &mut Registry) {
        let counters = [
            ("api_forbidden", "API requests denied by access control", &self.forbidden),
            ("api_refused", "API requests refused because a limit was reached", &self.refused),
            ("api_failed_logins", "Logins with a wrong password", &self.failed_logins),
            (
                "stream_events_left_out",
                "Events dropped because a stream's reader was too slow",
                &self.left_out,
            ),
        ];
        for (name, help, counter) in counters {
            registry.register(name, help, counter.clone());
        }
        registry.register("streams", "Open event streams", self.streams.clone());
    }
}

/// Everything that the API uses.
pub struct Api {
    /// The cluster.
    pub manager: Arc<Manager>,
    /// The access policy; a reload replaces it.
    pub access: watch::Receiver<Arc<Access>>,
    /// The current settings and peers.
    pub runtime_config: Arc<RuntimeConfig>,
    /// Recent events, for streams.
    pub ring: Ring,
    /// Sends calls to any node.
    pub calls: Calls,
    /// The open queries.
    pub asker: Arc<Asker>,
    /// Rate limiter for failed logins.
    pub limiter: Mutex<LoginLimiter>,
    /// Memory budget for request bodies.
    pub buffer: Buffer,
    /// Limit of that budget, in bytes.
    pub max_buffer: u64,
    /// How long a body may pause.
    pub body_timeout: Duration,
    /// One permit per open event stream.
    pub streams: Arc<Semaphore>,
    /// The API's metrics.
    pub counters: Counters,
    /// Starts the shutdown when a caller requests it.
    pub drain: Drain,
}

impl Api {
    /// Answers one request.
    pub async fn answer(&self, request: Request<Incoming>, caller: Caller) -> Response<Content> {
        let (head, mut body) = request.into_parts();
        let response = match self.act(&head, &mut body, caller).await {
            Ok(response) => response,
            Err(mut refusal) => {
                match refusal.cause {
                    RefusalCause::Forbidden => drop(self.counters.forbidden.inc()),
                    RefusalCause::Limit => drop(self.counters.refused.inc()),
                    RefusalCause::Request | RefusalCause::Store => {}
                }
                // Do not wait again for a body that has already timed out.
                let late = refusal.status == StatusCode::REQUEST_TIMEOUT;
                refusal.close = late || !unread_body::discard(&head, &mut body).await;
                answer::refused(&refusal)
            }
        };
        let (method, path, status) = (&head.method, head.uri.path(), response.status().as_u16());
        tracing::debug!(peer = %caller.peer, %method, path, status, "API request");
        response
    }

    async fn act(
        &self,
        head: &Parts,
        body: &mut Incoming,
        caller: Caller,
    ) -> Result<Response<Content>, Refusal> {
        let route = Route::parse(head.uri.path(), self.manager.name())?;
        Refusal::check_method(&head.method, route.allow())?;
        let (access, now) = (self.access.borrow().clone(), SystemTime::now());
        let mut who = String::new();
        if is_read(&head.method) {
            access.authorize_read(&head.headers, caller, now)?;
        } else if route != Route::Login {
            // Logins are authorized separately.
            who = access.authorize_write(&head.headers, caller, now)?;
        }

        let parameters = head.uri.query().unwrap_or_default();
        match route {
            Route::Login => self.log_in(&access, head, body, caller).await,
            Route::Names => Ok(answer::ok(&json!([self.manager.name()]))),
            Route::Cluster => {
                Ok(answer::ok(&status::cluster(&self.manager, &queries::required_tags(parameters)?)))
            }
            Route::Events => self.events(head, caller),
            Route::Broadcast => self.send(Target::Cluster, head, body).await,
            Route::Send(node) => self.send(Target::Node(node.into()), head, body).await,
            Route::Query(name) => {
                let payload = self.read(body, LARGEST_PAYLOAD as u64).await?;
                Ok(answer::ok(&queries::ask(&self.asker, &who, name, parameters, payload).await?))
            }
            Route::Reply { node, id } => {
                let payload = self.read(body, LARGEST_PAYLOAD as u64).await?;
                Ok(answer::ok(&queries::reply(&self.calls, &node, id, payload)?))
            }
            Route::Admin { node, action } => {
                let data = self.read(body, self.max_message()).await?;
                self.admin(&who, &node, &action, data)
            }
            Route::Node(name) if head.method == Method::DELETE => {
                self.runtime_config.remove_node(&name).await.map_err(not_changed)?;
                tracing::info!(by = who, peer = name, "a peer was removed");
                Ok(answer::ok(&json!({ "name": name, "kept": true })))
            }
            Route::Node(name) => self.put_node(&who, &name, &self.read(body, LONGEST_CALL).await?).await,
            Route::Settings if is_read(&head.method) => {
                Ok(answer::ok(&self.runtime_config.tunables().to_json()))
            }
            Route::Settings => {
                let changes = object(&self.read(body, LONGEST_CALL).await?).map_err(Refusal::bad)?;
                let tunables = self.runtime_config.change(&changes).map_err(not_changed)?;
                let changes = Value::from(changes);
                tracing::info!(by = who, %changes, "settings were changed");
                Ok(answer::ok(&tunables.to_json()))
            }
            Route::Statedump => {
                let dump = status::dump(&self.manager, &self.runtime_config.tunables(), &self.ring);
                tracing::info!(by = who, state = %dump, "state");
                Ok(answer::ok(&dump))
            }
        }
    }

    fn max_message(&self) -> u64 {
        self.manager.settings().max_message as u64
    }

    async fn read(&self, body: &mut Incoming, most: u64) -> Result<Bytes, Refusal> {
        let limits = BodyLimits { max_bytes: most, timeout: self.body_timeout };
        let read = read_body(body, limits, &mut self.buffer.reserve(), self.max_buffer).await;
        read.map_err(|fault| match fault {
            BodyFault::TooLarge { limit } => {
                let sentence = format!("the body exceeds the limit of {limit} bytes");
                Refusal { sentence, ..fault.into() }
            }
            _ => fault.into(),
        })
    }

    // --- logins

    async fn log_in(
        &self,
        access: &Access,
        head: &Parts,
        body: &mut Incoming,
        caller: Caller,
    ) -> Result<Response<Content>, Refusal> {
        let password = access.may_log_in(&head.headers, caller)?;
        let fields = object(&self.read(body, LONGEST_CALL).await?).map_err(Refusal::bad)?;
        let field = |name: &str| {
            let text = fields.get(name).and_then(Value::as_str);
            text.ok_or_else(|| Refusal::bad(format!("the body needs the string field '{name}'")))
        };
        let (username, given) = (field("username")?, field("password")?);
        if username.is_empty() || username.chars().count() > LONGEST_NAME {
            return Err(Refusal::bad(format!("the username must have 1 to {LONGEST_NAME} characters")));
        }
        let limiter = || self.limiter.lock().unwrap_or_else(PoisonError::into_inner);
        let ticket = limiter().begin(caller.peer.ip(), Instant::now(), WRONG_PASSWORDS).map_err(|wait| {
            let seconds = wait.as_secs() + 1;
            let sentence = format!("too many wrong passwords from {}: wait {seconds} s", caller.peer.ip());
            let refusal = Refusal::new(StatusCode::TOO_MANY_REQUESTS, sentence);
            Refusal { retry_after: Some(seconds), ..refusal }
        })?;
        if !password.is(given) {
            self.counters.failed_logins.inc();
            tracing::warn!(peer = %caller.peer, username, "login refused: wrong password");
            return Err(Refusal::unauthorized("the password is wrong"));
        }
        limiter().forgive(ticket);
        let lasts = self.runtime_config.tunables().token_duration;
        let (token, expires) = password
            .token(username, SystemTime::now(), lasts)
            .map_err(|error| Refusal::new(StatusCode::INTERNAL_SERVER_ERROR, error.to_string()))?;
        tracing::info!(peer = %caller.peer, username, "logged in");
        let mut response = answer::ok(&json!({ "token": token, "expires": event::time(expires) }));
        let secure = if caller.tls { "; Secure" } else { "" };
        let age = lasts.as_secs().max(1);
        let cookie =
            format!("{COOKIE_NAME}={token}; Path=/api; Max-Age={age}; HttpOnly; SameSite=Strict{secure}");
        if let Ok(cookie) = HeaderValue::from_str(&cookie) {
            response.headers_mut().insert(SET_COOKIE, cookie);
        }
        Ok(response)
    }

    // --- messages

    async fn send(
        &self,
        target: Target,
        head: &Parts,
        body: &mut Incoming,
    ) -> Result<Response<Content>, Refusal> {
        let content_type = match head.headers.get(CONTENT_TYPE).map(HeaderValue::to_str) {
            None => None,
            Some(Ok(text)) => Some(text),
            Some(Err(_)) => return Err(Refusal::bad("Content-Type is not printable ASCII")),
        };
        let mut payload = Payload::from(self.read(body, self.max_message()).await?);
        if let Some(content_type) = content_type {
            payload = payload.of_type(content_type);
        }
        let sent = self.manager.try_send(&target, &payload).map_err(not_sent)?;
        let Receipt { sequence, accepted, queued, undelivered } = sent;
        let names =
            |names: &cluster::Names| names.iter().map(|name| Value::from(&**name)).collect::<Vec<_>>();
        let mut data = json!({
            "sequence": sequence,
            "accepted": names(&accepted),
            "undelivered": names(&undelivered),
        });
        if !queued.is_empty() {
            data["queued"] = names(&queued).into();
        }
        Ok(answer::ok(&data))
    }

    fn events(&self, head: &Parts, caller: Caller) -> Result<Response<Content>, Refusal> {
        let resumed = match head.headers.get(LAST_EVENT_ID).map(HeaderValue::to_str) {
            None => None,
            Some(Ok(id)) => Some(self.ring.after(id.trim()).map_err(Refusal::bad)?),
            Some(Err(_)) => return Err(Refusal::bad("Last-Event-ID is not printable ASCII")),
        };
        let place = self
            .streams
            .clone()
            .try_acquire_owned()
            .map_err(|_| Refusal::unavailable("too many event streams (--max-streams)"))?;
        if head.method == Method::HEAD {
            return Ok(answer::events(mpsc::channel(1).1));
        }

        let (claim, first_waiting) = self.ring.custody().claim();
        let (reader, state) = match resumed {
            Some(reader) => (reader, None),
            None => {
                let start = self.ring.start(first_waiting);
                (self.ring.reader_from(start.number), Some(start.membership))
            }
        };
        let (access, headers) = (self.access.clone(), head.headers.clone());
        Ok(stream::respond(stream::StreamParts {
            reader,
            claim,
            state,
            ring: self.ring.clone(),
            left_out: self.counters.left_out.clone(),
            may_go_on: Box::new(move || {
                access.borrow().authorize_read(&headers, caller, SystemTime::now()).is_ok()
            }),
            held: Box::new((place, Counted::new(&self.counters.streams))),
        }))
    }

    // --- nodes

    fn admin(&self, who: &str, node: &str, action: &str, data: Bytes) -> Result<Response<Content>, Refusal> {
        tracing::info!(by = who, node, action, "an action was requested");
        if node == self.manager.name() {
            if matches!(action, "reconnect" | "admindown" | "adminup") {
                return Err(Refusal::bad(format!(
                    "{action} applies to the link to another node, but {node} is this node"
                )));
            }
            // Act at once: the event queue may be blocked by an application.
            if run_process_action(node, action, &self.drain) {
                return Ok(answer::ok(&json!({ "node": node, "action": action })));
            }
            self.calls.send(node, action, data).map_err(|_| {
                Refusal::unavailable("too many actions and queries are waiting on this node: retry later")
            })?;
        } else {
            self.manager.admin(node, action, data).map_err(not_sent)?;
        }
        Ok(answer::ok(&json!({ "node": node, "action": action })))
    }

    async fn put_node(&self, who: &str, name: &str, body: &[u8]) -> Result<Response<Content>, Refusal> {
        let fields = object(body).map_err(Refusal::bad)?;
        if let Some(unknown) = fields.keys().find(|key| !matches!(key.as_str(), "addr" | "key")) {
            return Err(Refusal::bad(format!(
                "unknown field '{unknown}': expected addr and, optionally, key"
            )));
        }
        let Some(addr) = fields.get("addr").and_then(Value::as_str) else {
            return Err(Refusal::bad(
                "the body needs the string field 'addr', as in {\"addr\":\"tcp://10.0.0.2:9654\"}",
            ));
        };
        let key = match fields.get("key") {
            None | Some(Value::Null) => None,
            Some(Value::String(text)) => Some(text.as_str()),
            Some(_) => return Err(Refusal::bad("'key' is not a string")),
        };
        let node = members::node(name, addr, key).map_err(Refusal::bad)?;
        self.runtime_config.put_node(node).await.map_err(not_changed)?;
        tracing::info!(by = who, peer = name, addr, "a peer was added");
        Ok(answer::ok(&json!({ "name": name, "addr": addr, "kept": true })))
    }
}

/// Increments a gauge until it is dropped.
#[derive(Debug)]
struct Counted(Gauge);

impl Counted {
    fn new(gauge: &Gauge) -> Self {
        gauge.inc();
        Self(gauge.clone())
    }
}

impl Drop for Counted {
    fn drop(&mut self) {
        self.0.dec();
    }
}
