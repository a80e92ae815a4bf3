//! The HTTP API.
//!
//! | module | what it does |
//! | --- | --- |
//! | [`route`], [`body`] | paths and bodies of requests; pure |
//! | [`lists`] | lists: immediate, long poll or event stream |
//! | [`answer`] | responses and errors |

pub mod answer;
pub mod body;
pub mod lists;
pub mod route;

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use daemon::drain::Drain;
use daemon::http::{BodyLimits, Buffer, ConnectionId, Forbidden, Guard, Refusal, RefusalCause, read_body};
use http::header::{ACCEPT, HeaderMap};
use http::request::Parts;
use http::{Method, Request, Response, StatusCode};
use hyper::body::Incoming;
use reception::{Client, Name, Service};
use serde_json::json;
use tokio::sync::{Semaphore, watch};

use super::candidates::Candidates;
use super::keyed_tasks::{InstanceKey, LimitReached};
use super::metrics::{Counted, Counters};
use super::registrations::{RegistrationStatus, Registrations};
use super::watched_lists::{ListHandle, TooManyLists, WatchedLists};
use crate::config::Bounds;
use crate::output::{self, millis};
use crate::store::ELECTION_NEEDS_A_STORE;
use answer::Content;
use lists::{ListFormat, Query, Select};
use route::Route;

/// Memory budget for all request bodies, in bytes.
const MAX_BUFFER: u64 = 64 * 1024 * 1024;
/// Response header: how long a caller may rely on its leadership, in milliseconds from when it sent the
/// request.
const LEADER_FOR: &str = "leader-for-ms";

/// State of the API.
pub struct Api {
    /// Client for the store.
    pub client: Client,
    /// Whether that store was given, which elections require.
    pub has_given_store: bool,
    /// The watched lists.
    pub lists: WatchedLists,
    /// Instances held for callers.
    pub registrations: Registrations,
    /// Candidates held for callers.
    pub candidates: Candidates,
    /// Checks who may make changes.
    pub guard: watch::Receiver<Guard>,
    /// Limits of request bodies.
    pub body: BodyLimits,
    /// Tracks the memory used by request bodies.
    pub buffer: Buffer,
    /// Limits of lists and waits.
    pub bounds: Bounds,
    /// Permits for event streams.
    pub streams: Arc<Semaphore>,
    /// Permits for pending long polls.
    pub polls: Arc<Semaphore>,
    /// Default ttl of registrations and candidates.
    pub ttl: Duration,
    /// How long to wait for the store.
    pub timeout: Duration,
    /// The metrics.
    pub counters: Counters,
    /// Signals shutdown.
    pub drain: Drain,
}

/// The caller of a request.
#[derive(Clone, Copy, Debug)]
pub struct Caller {
    /// The address of the caller.
    pub peer: SocketAddr,
    /// The address of this agent that the caller has connected to.
    pub local: SocketAddr,
    /// Whether the caller has a client certificate that this agent trusts.
    pub has_certificate: bool,
    /// Tells the user of a caller on this host.
    pub connection: ConnectionId,
}

impl Api {
    /// Answers one request.
    pub async fn answer(&self, request: Request<Incoming>, caller: Caller) -> Response<Content> {
        let (head, body) = request.into_parts();
        let answered = self.act(&head, body, caller).await;
        let response = answered.unwrap_or_else(|refusal| {
            let counters = &self.counters;
            match refusal.cause {
                RefusalCause::Request => {}
                RefusalCause::Forbidden => drop(counters.forbidden.inc()),
                RefusalCause::Limit => drop(counters.refused.inc()),
                RefusalCause::Store => drop(counters.unanswered.inc()),
            }
            answer::refused(&refusal)
        });
        let (method, path, status) = (&head.method, head.uri.path(), response.status().as_u16());
        tracing::debug!(peer = %caller.peer, %method, path, status, "API request");
        response
    }

    async fn act(&self, head: &Parts, body: Incoming, caller: Caller) -> Result<Response<Content>, Refusal> {
        let route = Route::parse(head.uri.path())?;
        Refusal::check_method(&head.method, route.allow())?;
        self.allow(&head.method, &head.headers, caller)?;
        let query = Query::parse(head.uri.query(), self.bounds.wait)?;
        if !query.tags.is_empty() && !matches!(route, Route::Service(_)) {
            return Err(Refusal::bad(
                "the parameter 'tag' selects instances: use it with GET /v1/services/NAME",
            ));
        }

        match (route, &head.method) {
            (Route::Services, _) => self.names(&head.headers, query).await,
            (Route::Service(name), _) => self.services(&name, &head.headers, query).await,
            (Route::Instance(key), &Method::DELETE) => self.delete(&key).await,
            (Route::Instance(key), _) => self.put(&key, &self.read(body).await?).await,
            (Route::Heartbeat(key), _) => self.heartbeat(&key).await,
            (Route::Leader(_), _) if !self.has_given_store => {
                let sentence =
                    format!("this agent was started without a store, and {ELECTION_NEEDS_A_STORE}");
                Err(Refusal::new(StatusCode::CONFLICT, sentence))
            }
            (Route::Leader(name), &Method::POST) => {
                self.enter_candidate(&name, &self.read(body).await?).await
            }
            (Route::Leader(name), _) => self.leader(&name).await,
            (Route::Candidate(key), _) => self.resign(&key).await,
        }
    }

    fn allow(&self, method: &Method, headers: &HeaderMap, caller: Caller) -> Result<(), Refusal> {
        let guard = self.guard.borrow();
        if guard.certificates && !caller.has_certificate {
            return Err(Refusal::no_certificate());
        }

        let checked = if route::changes(method) {
            guard.check(headers, caller.has_certificate, caller.local, caller.connection)
        } else {
            check_read(&guard, headers, caller)
        };
        checked.map_err(|forbidden| explain(&forbidden))
    }

    async fn read(&self, body: Incoming) -> Result<Bytes, Refusal> {
        Ok(read_body(body, self.body, &mut self.buffer.reserve(), MAX_BUFFER).await?)
    }

    async fn names(&self, headers: &HeaderMap, query: Query) -> Result<Response<Content>, Refusal> {
        let index = |names: &reception::backend::Names| names.index;
        let list_format = ListFormat { index, render: Arc::new(output::names), select: None };
        self.respond_list(self.lists.names(), list_format, headers, query).await
    }

    async fn services(
        &self,
        name: &Name,
        headers: &HeaderMap,
        query: Query,
    ) -> Result<Response<Content>, Refusal> {
        let handle = self.lists.open(name).map_err(|TooManyLists { most }| {
            Refusal::unavailable(format!(
                "already watching {most} lists (--max-watches): retry when one has been idle for --watch-idle"
            ))
        })?;
        let of = name.clone();
        let index = |list: &reception::Snapshot| list.index;
        let tags = query.tags.clone();
        let select =
            (!tags.is_empty()).then(|| Box::new(move |view| output::with_tags(view, &tags)) as Select<_>);
        let list_format = ListFormat { index, render: Arc::new(move |view| output::list(&of, view)), select };
        self.respond_list(handle, list_format, headers, query).await
    }

    async fn respond_list<T>(
        &self,
        handle: ListHandle<T>,
        list_format: ListFormat<T>,
        headers: &HeaderMap,
        query: Query,
    ) -> Result<Response<Content>, Refusal>
    where
        T: Clone + PartialEq + Send + Sync + 'static,
    {
        if wants_events(headers) {
            let permit = self.stream_permit()?;
            let (heartbeat, drain) = (self.bounds.heartbeat, self.drain.clone());
            return lists::stream(handle, list_format, self.timeout, heartbeat, drain, permit).await;
        }
        lists::once(handle, list_format, query, self.timeout, &self.drain, || self.poll_permit()).await
    }

    /// The resources that a stream holds until it ends.
    fn stream_permit(&self) -> Result<impl Send + 'static, Refusal> {
        let permit = self
            .streams
            .clone()
            .try_acquire_owned()
            .map_err(|_| Refusal::unavailable("too many event streams (--max-streams): poll instead"))?;
        Ok((permit, Counted::new(&self.counters.streams), self.drain.guard()))
    }

    /// The resources that a long poll holds while it waits.
    fn poll_permit(&self) -> Result<impl Send + 'static, Refusal> {
        let permit = self.polls.clone().try_acquire_owned().map_err(|_| {
            Refusal::unavailable("too many long polls (--max-polls): retry later, or without wait")
        })?;
        Ok((permit, Counted::new(&self.counters.polls)))
    }

    async fn put(&self, key: &InstanceKey, body: &[u8]) -> Result<Response<Content>, Refusal> {
        let (service, ttl) = body::put(key, body, self.ttl)?;
        let status =
            self.registrations.put(service.clone(), ttl).await.map_err(|LimitReached| self.full())?;
        if status.new && status.registered {
            self.wait_until_listed(&service).await;
        }
        Ok(status_answer(key, &status))
    }

    /// If this agent watches the service, waits until its list contains the instance, so that callers read
    /// their own writes. Gives up if the list is stale, or after the timeout.
    async fn wait_until_listed(&self, service: &Service) {
        let Some(mut watcher) = self.lists.peek(&service.name) else { return };
        let shown = async {
            while let Some(view) = watcher.next().await {
                if view.is_stale() || view.services().contains(&service) {
                    return;
                }
            }
        };
        tokio::select! {
            () = shown => {}
            () = tokio::time::sleep(self.timeout) => {}
            () = self.drain.draining() => {}
        }
    }

    async fn heartbeat(&self, key: &InstanceKey) -> Result<Response<Content>, Refusal> {
        let status = self.registrations.heartbeat(key).await;
        status.map(|status| status_answer(key, &status)).ok_or_else(|| {
            Refusal::not_found(
                "this instance is not registered with this agent, or has expired: register it again with PUT",
            )
        })
    }

    async fn delete(&self, key: &InstanceKey) -> Result<Response<Content>, Refusal> {
        if self.registrations.delete(key).await {
            return Ok(answer::done());
        }
        Err(Refusal::not_found(
            "this instance is not registered with this agent: only the agent that registered it \
             can remove it",
        ))
    }

    async fn leader(&self, name: &Name) -> Result<Response<Content>, Refusal> {
        let leader = self.client.leader(name).await;
        let leader =
            leader.map_err(|error| Refusal::unanswered(format!("cannot read the leader: {error}")))?;
        Ok(answer::ok(&output::leader(name, leader.as_ref())))
    }

    async fn enter_candidate(&self, name: &Name, body: &[u8]) -> Result<Response<Content>, Refusal> {
        let (service, brief, ttl) = body::candidate(name.as_str(), body, self.ttl)?;
        let status = self.candidates.enter(service, brief, ttl).await.map_err(|LimitReached| self.full())?;
        let Some(status) = status else {
            let sentence = "this id is already a candidate with a different address, port or attributes: \
                DELETE it first, or omit them";
            return Err(Refusal::new(StatusCode::CONFLICT, sentence));
        };
        if let (None, Some(why)) = (status.leads, status.error) {
            return Err(Refusal::unanswered(format!("not in the candidate queue: {why}")));
        }
        let (token, time) = status.leads.unwrap_or_default();
        let mut response = answer::ok(&json!({ "leader": status.leads.is_some(), "token": token }));
        if status.leads.is_some() {
            response.headers_mut().insert(LEADER_FOR, millis(time).into());
        }
        Ok(response)
    }

    async fn resign(&self, key: &InstanceKey) -> Result<Response<Content>, Refusal> {
        if self.candidates.resign(key).await {
            return Ok(answer::done());
        }
        Err(Refusal::not_found("this id is not a candidate on this agent"))
    }

    fn full(&self) -> Refusal {
        if self.drain.is_draining() {
            return Refusal::unavailable("this agent is shutting down");
        }
        Refusal::unavailable(format!(
            "this agent already holds {} instances and candidates (--max-registrations)",
            self.bounds.registrations
        ))
    }
}

/// Where there is a token, only trusted users on loopback may read without it.
fn check_read(guard: &Guard, headers: &HeaderMap, caller: Caller) -> Result<(), Forbidden> {
    let is_trusted = || {
        caller.peer.ip().to_canonical().is_loopback() && guard.local_users.check(caller.connection).is_ok()
    };

    match guard.check_credentials(headers, caller.has_certificate) {
        Err(_) if is_trusted() => Ok(()),
        checked => checked,
    }
}

/// 200 if the store has the instance; 202 while the agent is still trying to register it.
fn status_answer(key: &InstanceKey, status: &RegistrationStatus) -> Response<Content> {
    let (name, id) = key;
    let mut value =
        json!({ "name": name, "id": id, "registered": status.registered, "ttl_ms": millis(status.ttl) });
    if let (Some(why), serde_json::Value::Object(fields)) = (&status.error, &mut value) {
        fields.insert("error".to_owned(), json!(why));
    }
    answer::answer(if status.registered { StatusCode::OK } else { StatusCode::ACCEPTED }, &value)
}

fn wants_events(headers: &HeaderMap) -> bool {
    let accepted = headers.get_all(ACCEPT).iter().filter_map(|value| value.to_str().ok());
    accepted.flat_map(|value| value.split(',')).any(|kind| {
        kind.split(';').next().is_some_and(|kind| kind.trim().eq_ignore_ascii_case("text/event-stream"))
    })
}

fn explain(forbidden: &Forbidden) -> Refusal {
    match forbidden {
        Forbidden::OpenAddress(local) => Refusal::forbidden(format!(
            "changes are not allowed on {local}: authenticate callers with --api-token-file or \
             --tls-client-ca, listen on 127.0.0.1 (--api), or allow unauthenticated changes \
             with --insecure-api"
        )),
        Forbidden::NoCertificate => Refusal::no_certificate(),
        Forbidden::NoToken => Refusal::unauthorized(
            "a valid token is required: send Authorization: Bearer TOKEN (--api-token-file)",
        ),
        Forbidden::ForeignOrigin(origin) => {
            Refusal::forbidden(format!("cross-origin changes are not allowed (origin: {origin})"))
        }
        Forbidden::User(user) => Refusal::forbidden(user.to_string()),
    }
}
