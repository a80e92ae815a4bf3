//! Serves reads from one node, and fails over to another if it cannot be reached.

use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use common::queue::Sequence;
use daemon::http::{Intake, Reserved};
use http::{Method, StatusCode};
use http_body::Body;
use http1::server::{Early, Request, Upgrade};
use http1::{AnswerHead, Fields, Incoming};
use tracing::Span;

use super::body::ClientBody;
use super::client::Client;
use super::min_sequence;
use super::reply::Answer;
use super::target::path;
use super::tunnel;
use crate::config::ReloadableConfig;
use crate::delivery::retry::is_final;
use crate::refusal::Refusal;
use crate::route;
use crate::upstream::body::OutBody;
use crate::upstream::body_relay::{RelayState, RelayedBody};
use crate::upstream::headers::{self, SPAWN_LAG, SPAWN_NODE};
use crate::upstream::pool::{ExchangeError, NodeAnswer, NodeRequest, Pool};
use crate::upstream::state::{NodeState, RequestKind};
use crate::upstream::table::NodeEntry;
use crate::verify::sample::Sample;
use crate::worker::Worker;

/// Bodies up to this size are kept in memory, so that they can be sent to a second node.
const REPLAYABLE: u64 = 64 * 1024;

/// Serves a read. With `min_sequence`, from a node that has applied that write. With `upgrade`, it asks the
/// node to switch to one of these protocols.
///
/// # Errors
/// If no node answered; the status says why.
pub(super) async fn serve(
    worker: &Rc<Worker>,
    client: &Client,
    request: Request,
    upgrade: Option<String>,
    min_sequence: Option<Sequence>,
    span: &Span,
) -> Result<Answer, Refusal> {
    let config = worker.config();
    let Request { head, body, early } = request;
    let mut reserved = worker.shared.buffer.reserve();
    let body = ReadBody::of(body, &config, &mut reserved).await?;
    let mut outgoing =
        OutgoingRead { method: head.method, target: head.target, fields: head.fields, body, early };
    if let Some(protocols) = &upgrade {
        tunnel::ask(&mut outgoing.fields, protocols);
    }
    let relay = outgoing.relay();
    let shared = &worker.shared;
    if let Some(min_sequence) = min_sequence {
        Box::pin(min_sequence::wait(shared, &config, min_sequence)).await?;
    }
    let table = worker.table();
    let fits = |entry: &NodeEntry| {
        min_sequence.is_none_or(|min_sequence| min_sequence::has_applied(shared, entry, min_sequence))
    };
    let choices = route::candidates(&table, config.mode, &shared.ring, config.max_lag, fits);
    let logs_in = headers::logs_in_connection(&outgoing.fields);
    let pool = if logs_in { client.login_pool() } else { &worker.pool };
    let compared = upgrade.is_none()
        && !logs_in
        && outgoing.can_go_again()
        && Sample::is_due(&config.verify, &outgoing.method, path(&outgoing.target));
    let request_to = |second: &NodeState| outgoing.request_to(second, config.host_of_node, true);
    let mut sample = if compared { Sample::begin(worker, &config, &choices, request_to) } else { None };
    let mut choices = choices.into_iter().zip(1u32..).peekable();
    let mut last: Option<Refusal> = None;
    while let Some((choice, attempt)) = choices.next() {
        let live = &choice.entry.live;
        span.record("node", live.id.as_str());
        span.record("attempt", attempt);
        let request = outgoing.request_to(live, config.host_of_node, choices.peek().is_some());
        let answer = match &relay {
            None => pool.exchange(live, request, config.timeout).await,
            Some(relay) => Box::pin(pass_on(pool, live, request, relay, config.timeout)).await?,
        };
        match answer {
            Ok(answer) => {
                if is_final(answer.head.status) {
                    live.answered(RequestKind::Get);
                } else {
                    live.failed(RequestKind::Get);
                }
                let NodeAnswer { head, body } = match tunnel::join(answer, live) {
                    Ok((head, join)) => return Ok(switched(head, live, join)),
                    Err(answer) => answer,
                };
                let body = body.read_by_client(live);
                let body = match sample.take().filter(|sample| sample.includes(&live.id, &head)) {
                    Some(sample) => ClientBody::Summarized(Box::new(sample.watch(&head, body))),
                    None => ClientBody::Node(body),
                };
                return Ok(Answer { head: to_client(head, live, choice.lag), body, upgrade: None });
            }
            Err(error) => {
                let (refusal, another) = classify_failure(live, error, &outgoing);
                last = Some(refusal);
                if !another {
                    break;
                }
            }
        }
    }
    Err(last.unwrap_or_else(|| {
        Refusal::unavailable(
            "No node can serve this read",
            "There is no node, or every node is inactive, in maintenance or failing its health check",
        )
    }))
}

/// Handles a failed exchange with a node. Returns the error to send if no other node answers, and whether to
/// try another node.
fn classify_failure(live: &NodeState, error: ExchangeError, outgoing: &OutgoingRead) -> (Refusal, bool) {
    let info = error.to_string();
    let replayable = outgoing.can_go_again();
    match error {
        ExchangeError::Connect { .. } => {
            live.failed(RequestKind::Get);
            live.unreachable();
            (Refusal::new(StatusCode::BAD_GATEWAY, "The node could not be reached", info), replayable)
        }
        ExchangeError::Broken { .. } => {
            live.failed(RequestKind::Get);
            (
                Refusal::new(StatusCode::BAD_GATEWAY, "The node broke the connection", info),
                outgoing.may_be_repeated(),
            )
        }
        ExchangeError::TimedOut { connecting, .. } => {
            live.failed(RequestKind::Get);
            if connecting {
                live.unreachable();
            } else {
                live.ask_for_check();
            }
            (
                Refusal::new(StatusCode::GATEWAY_TIMEOUT, "The node did not answer in time", info),
                connecting && replayable,
            )
        }
        ExchangeError::Body(_) => {
            (Refusal::new(StatusCode::BAD_REQUEST, "The request's body ended early", info).closing(), false)
        }
    }
}

fn to_client(mut head: AnswerHead, live: &NodeState, lag: Option<Duration>) -> AnswerHead {
    headers::prepare_answer(&mut head.fields);
    head.fields.set(SPAWN_NODE, &live.header);
    if let Some(lag) = lag {
        head.fields.set(SPAWN_LAG, lag.as_millis().to_string());
    }
    head
}

/// The answer when the node has switched to another protocol.
fn switched(head: AnswerHead, live: &NodeState, join: Upgrade) -> Answer {
    let protocol = head.fields.get("upgrade").map(<[u8]>::to_vec);
    let mut head = to_client(head, live, None);
    tunnel::name(&mut head.fields, protocol.as_deref().unwrap_or_default());
    Answer { head, body: ClientBody::Whole(None), upgrade: Some(join) }
}

/// A read as it is sent to nodes, once or several times.
struct OutgoingRead {
    method: Method,
    target: Arc<str>,
    fields: Fields,
    body: ReadBody,
    early: Early,
}

impl OutgoingRead {
    /// The request for one node. `more` says that another node may need it later.
    fn request_to(&mut self, live: &NodeState, host_of_node: bool, more: bool) -> NodeRequest {
        let more = more && self.can_go_again();
        let again = self.may_be_repeated();
        let body = self.body.take(more);
        let mut fields = if more { self.fields.clone() } else { std::mem::take(&mut self.fields) };
        if host_of_node || !fields.has("host") {
            fields.set("host", &live.header);
        }
        let (method, target, early) = (self.method.clone(), self.target.clone(), self.early.clone());
        NodeRequest { method, target, fields, body, again, early }
    }

    /// The state of a streamed body.
    fn relay(&self) -> Option<Rc<RelayState>> {
        match &self.body {
            ReadBody::Stream(_, relay) => Some(relay.clone()),
            ReadBody::Held(_) | ReadBody::Gone => None,
        }
    }

    /// Whether a node may get the read twice without harm.
    fn may_be_repeated(&self) -> bool {
        self.can_go_again() && (self.method.is_idempotent() || self.method.as_str() == "PURGE")
    }

    fn can_go_again(&self) -> bool {
        matches!(self.body, ReadBody::Held(_))
    }
}

/// The body of a read.
enum ReadBody {
    /// Complete, or empty: can be sent again.
    Held(Option<Bytes>),
    /// Large, or with trailers: streamed, so it can be sent only once.
    Stream(Box<RelayedBody>, Rc<RelayState>),
    Gone,
}

impl ReadBody {
    async fn of(body: Incoming, config: &ReloadableConfig, reserved: &mut Reserved) -> Result<Self, Refusal> {
        if body.is_end_stream() {
            return Ok(Self::Held(None));
        }
        let mut intake = Intake::new(body, config.body_limits())?;
        let mut held = BytesMut::new();
        while intake.declared().is_none_or(|length| length <= REPLAYABLE) && held.len() as u64 <= REPLAYABLE {
            let part = match intake.next().await? {
                Some(part) => part,
                None if intake.has_trailers() => break,
                None => return Ok(Self::Held(Some(held.freeze()))),
            };
            reserved.grow(part.len() as u64, config.max_buffer)?;
            held.extend_from_slice(&part);
        }
        let (body, relay) = RelayedBody::new(held.freeze(), intake);
        Ok(Self::Stream(Box::new(body), relay))
    }

    fn take(&mut self, again: bool) -> OutBody {
        if let (Self::Held(bytes), true) = (&*self, again) {
            return OutBody::Whole(bytes.clone());
        }
        match std::mem::replace(self, Self::Gone) {
            Self::Held(bytes) => OutBody::Whole(bytes),
            Self::Stream(body, _) => OutBody::Limited(body),
            Self::Gone => OutBody::empty(),
        }
    }
}

/// Sends a read with a streamed body. The node's timeout restarts with each part, because the node is not to
/// blame for a slow client.
async fn pass_on(
    pool: &Pool,
    live: &NodeState,
    request: NodeRequest,
    relay: &RelayState,
    timeout: Duration,
) -> Result<Result<NodeAnswer, ExchangeError>, Refusal> {
    let answer = tokio::select! {
        answer = pool.exchange(live, request, Duration::MAX) => answer,
        () = relay.stalled(timeout) => {
            Err(ExchangeError::TimedOut { node: live.id.clone(), after: timeout, connecting: false })
        }
    };
    match relay.fault() {
        Some(fault) => Err(fault.into()),
        None => Ok(answer),
    }
}
