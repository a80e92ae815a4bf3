//! The management API: reads and changes nodes, and shows queues and writes.
//!
//! A request goes through these steps, all but the last two pure: [`access`] identifies the caller, [`call`]
//! parses the request, [`guard`] authorizes it, [`patch`] parses the body, [`plan`] computes the change, the
//! nodes apply it, and [`envelope`] renders the response.

mod absent_nodes;
mod access;
mod call;
mod clones;
mod collector;
mod complete;
mod counters;
mod dead_letters;
mod envelope;
mod events;
mod fault;
mod forward;
mod forwarded;
mod guard;
mod handle;
mod help;
mod info;
mod logins;
mod missing_nodes;
mod nodes_json;
pub mod panel;
mod patch;
mod plan;
mod query;
mod queues;
mod resend;
mod roles;
mod routes;
mod secrets;
mod status;
mod timestamps;
mod translations;
mod verify;
mod whole_log;
mod writes_json;

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::{Duration, Instant};

use arc_swap::ArcSwap;
use bytes::Bytes;
use daemon::http::{BodyLimits, Buffer, Guard, Peer, read_body};
use http::{Request, Response, StatusCode, Uri};
use hyper::body::Incoming;
use tokio::sync::Semaphore;

use crate::auth::Auth;
use crate::frontend::Frontend;
use crate::state::worker::Spawner;

use access::Caller;
use call::Call;
use envelope::{Reply, Style};
use fault::Fault;
use query::Query;
use secrets::Viewer;

pub use collector::collector;
pub use envelope::ApiBody;
pub(crate) use envelope::{gzip, takes_gzip};
pub use forwarded::serve as serve_forwarded;
pub use handle::Executor;

/// Limits for request bodies.
const BODY: BodyLimits = BodyLimits { max_bytes: 1024 * 1024, timeout: Duration::from_secs(10) };
/// Limits for the body of a login request.
const LOGIN: BodyLimits = BodyLimits { max_bytes: 16 * 1024, ..BODY };
/// Total memory for request bodies, in bytes.
const MAX_BUFFER: u64 = 64 * 1024 * 1024;

/// State shared by the API handlers.
pub struct Api {
    frontend: Arc<Frontend>,
    spawner: Spawner,
    /// Who may change nodes; a reload replaces these rules.
    guard: Arc<ArcSwap<Guard>>,
    auth: Arc<Auth>,
    buffer: Buffer,
    /// One permit for each event stream.
    streams: Arc<Semaphore>,
}

impl Api {
    /// The API of this proxy.
    pub fn new(
        frontend: Arc<Frontend>,
        spawner: Spawner,
        guard: Arc<ArcSwap<Guard>>,
        auth: Arc<Auth>,
    ) -> Self {
        let streams = Arc::new(Semaphore::new(events::MAX_STREAMS));
        Self { frontend, spawner, guard, auth, buffer: Buffer::default(), streams }
    }
}

/// Whether this is a `/metrics` request with a `format` parameter, which this module handles.
pub fn is_own_metrics(uri: &Uri) -> bool {
    uri.path() == "/metrics" && Query::of(uri).get("format").is_some()
}

/// What handlers need to know about a request besides the call itself.
struct RequestContext<'a> {
    head: &'a http::request::Parts,
    guard: &'a Guard,
    peer: &'a Peer,
    caller: &'a Caller,
    viewer: &'a Viewer,
}

/// Answers one request that came from `peer` to `local`.
pub async fn answer(
    api: &Api,
    request: Request<Incoming>,
    peer: &Peer,
    local: SocketAddr,
) -> Response<ApiBody> {
    let begun = Instant::now();
    let (head, body) = request.into_parts();
    let style = Style::of(&head.method, &head.uri, &head.headers);
    let found = routes::find(head.uri.path()).map(|(route, _)| route);
    let call = Call::parse(&head.method, &head.uri);
    let (route, changes) = match &call {
        Ok(Call::Options(route)) => (Some(*route), false),
        Ok(call) => (None, call.changes() && !matches!(call, Call::Verify | Call::Translations(_))),
        Err(_) => (None, false),
    };
    // A reload may replace the rules at any time: use one snapshot for the whole request.
    let rules = api.guard.load_full();
    let caller = Caller::of(&api.auth, &rules, &head.headers);
    let reply = async {
        if let Some(route) = found {
            access::ask_for_login(&api.auth, route, &head.method, &head.headers, &caller)?;
        }
        let call = call?;
        guard::check(&api.auth, &rules, &call, &head.headers, &caller, peer, local)?;
        let limits = if matches!(call, Call::LogIn) { LOGIN } else { BODY };
        let body = match call.takes_body() {
            true => read_body(body, limits, &mut api.buffer.reserve(), MAX_BUFFER).await?,
            false => Bytes::new(),
        };
        let viewer = Viewer::new(&head.headers, peer, local);
        let masked = call.lists_requests() && !viewer.sees_secrets(&api.auth, &rules);
        let context = RequestContext { head: &head, guard: &rules, peer, caller: &caller, viewer: &viewer };
        let mut reply = handle::handle(api, call, &body, &context).await?;
        if masked {
            secrets::mask_list(&mut reply);
        }
        Ok(reply)
    };
    // A token in the path stays out of the log.
    let path = found.filter(|route| route.resource.holds_token()).map_or(head.uri.path(), |route| route.path);
    let peer_addr = peer.addr;
    let reply = reply.await.unwrap_or_else(|fault: Fault| {
        // 501 says that this API does not support the request, not that the request failed.
        if fault.status().is_server_error() && fault.status() != StatusCode::NOT_IMPLEMENTED {
            tracing::error!(peer = %peer_addr, method = %head.method, path, reason = %fault.data(), "an API request failed");
        }
        Reply::from(fault)
    });
    let status = reply.status.as_u16();
    let user = caller.session().map(|session| session.person.uid.as_str());
    if changes {
        tracing::info!(peer = %peer_addr, user, method = %head.method, path, status, "change requested");
    } else {
        tracing::debug!(peer = %peer_addr, user, method = %head.method, path, status, "API request");
    }
    let mut response = envelope::render(reply, style, begun.elapsed());
    let allow = route.map(|route| route.allow());
    rules.add_cors(&head.headers, allow.as_deref(), "Allow, WWW-Authenticate", response.headers_mut());
    response
}
