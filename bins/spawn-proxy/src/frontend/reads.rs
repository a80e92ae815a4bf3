//! Serves reads from one node, and fails over to another if it cannot be reached.

use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use bytes::BytesMut;
use common::queue::Sequence;
use daemon::http::{Intake, Reserved};
use http::{Method, StatusCode};
use http_body::Body;
use http_body_util::BodyExt;
use http1::server::{Early, Request, Upgrade};
use http1::{AnswerHead, Fields, Incoming, RequestHead, framing};
use replication::{Probe, ProbeKind, may_show_loss};
use tracing::Span;
use translate::Direction;

use super::client::Client;
use super::read_choice::ReadChoice;
use super::sample::Sample;
use super::tunnel;
use crate::config::ReloadableConfig;
use crate::config::rules::path;
use crate::frontend::Frontend;
use crate::refusal::Refusal;
use crate::response::body::ClientBody;
use crate::response::reply::Answer;
use crate::sequencer::delivery::retry::is_final;
use crate::sequencer::driver::probes;
use crate::state::Shared;
use crate::state::worker::Worker;
use crate::upstream::body::OutBody;
use crate::upstream::body_relay::{RelayState, RelayedBody};
use crate::upstream::descriptors::ReadBudget;
use crate::upstream::headers::{self, SPAWN_LAG, SPAWN_NODE, SPAWN_STALE};
use crate::upstream::pool::{ExchangeError, NodeAnswer, NodeBody, NodeRequest, Pool};
use crate::upstream::route::Choice;
use crate::upstream::state::{NodeState, RequestKind};
use crate::upstream::table::NodeEntry;
use crate::upstream::translation::{TranslatedBody, Translation};

/// Bodies up to this size are kept in memory, so that they can be sent to a second node.
const REPLAYABLE: u64 = 64 * 1024;

/// Serves a read. With `min_sequence`, from a node that has applied that write. With `upgrade`, it asks the
/// node to switch to one of these protocols.
///
/// # Errors
/// If no node answered; the status says why.
pub(super) async fn serve(
    worker: &Rc<Worker>,
    frontend: &Arc<Frontend>,
    client: &Client,
    request: Request,
    upgrade: Option<String>,
    min_sequence: Option<Sequence>,
    span: &Span,
) -> Result<Answer, Refusal> {
    let config = worker.config();
    let Request { head, body, early } = request;
    let mut outgoing = OutgoingRead::new(head, early);
    // Counts a held body against `max-buffer` until the read is over.
    let _reserved = if body.is_end_stream() {
        None
    } else {
        Some(Box::pin(outgoing.take_body(body, &worker.shared, &config)).await?)
    };
    if let Some(protocols) = &upgrade {
        tunnel::ask(&mut outgoing.request.fields, protocols);
    }
    let logs_in = headers::logs_in_connection(&outgoing.request.fields);
    let pool = if logs_in { client.login_pool() } else { &worker.pool };
    let is_plain = upgrade.is_none() && !logs_in && outgoing.can_go_again();
    let mut compared =
        is_plain && Sample::is_due(&config.verify, &outgoing.request.method, path(&outgoing.request.target));
    let (mut choice, mut last) = (ReadChoice::new(frontend, &config, min_sequence), None);
    if let Some(peers) = frontend.leader() {
        Box::pin(choice.begin_with(peers)).await?;
    }
    let mut attempt = 0u32;
    loop {
        let table = worker.table();
        let choices = choice.nodes(&table);
        let Some(Choice { entry: NodeEntry { node_state, .. }, lag }) = choices.first() else {
            Box::pin(choice.wait(&mut last)).await?;
            continue;
        };
        let request_to = |second: &NodeState| outgoing.request_to(second, config.host_of_node);
        let sample = std::mem::take(&mut compared)
            .then(|| Sample::begin(worker, frontend, &config, &table, node_state, request_to))
            .flatten();
        attempt += 1;
        span.record("node", node_state.id.as_str());
        span.record("attempt", attempt);
        outgoing.has_others = table.entries().len() > 1;
        let NodeRequest { method, target, fields, .. } = &outgoing.request;
        let translation = node_state
            .dictionary
            .is_in_use()
            .then(|| Box::new(Translation::new(node_state, &config.translate, method, target)));
        // Most reads go to every node as they are, and need no copy for the next one.
        let mut changed = (translation.is_some() || config.host_of_node || !fields.has("host")).then(|| {
            let mut request = Box::new(outgoing.request_to(node_state, config.host_of_node));
            translation.iter().for_each(|translation| translation.request(&mut request));
            request
        });
        let request = changed.as_deref_mut().unwrap_or(&mut outgoing.request);
        let budget = &frontend.read_budget;
        let answer = match &outgoing.relay {
            None => pool.read(node_state, request, config.timeout, budget).await,
            Some(relay) => {
                Box::pin(pass_on(pool, node_state, request, relay, config.timeout, budget)).await?
            }
        };
        let answer = match answer {
            Ok(answer) => answer,
            Err(error) => {
                let (refusal, another) = classify_failure(node_state, error, &outgoing);
                frontend.nodes_changed();
                if !another {
                    return Err(refusal);
                }
                last = Some(refusal);
                choice.exclude(&node_state.id);
                continue;
            }
        };
        if is_final(answer.head.status) {
            node_state.answered(RequestKind::Get)
        } else {
            node_state.failed(RequestKind::Get)
        }
        let is_plain_get = is_plain && outgoing.request.method == Method::GET;
        if may_show_loss(answer.head.status.as_u16())
            && frontend.sequencer.is_probed(&outgoing.request.target)
        {
            frontend.offer_probe(Probe::new(ProbeKind::Missing, &outgoing.request.target, 0));
        }
        if let Some(peers) = frontend.leader() {
            Box::pin(choice.end_with(peers)).await?;
        }
        if !choice.may_show(node_state) && !Box::pin(choice.hold(node_state, outgoing.can_go_again())).await?
        {
            continue;
        }
        let NodeAnswer { mut head, body } = match tunnel::join(answer, node_state, &worker.shared) {
            Ok((head, join)) => return Ok(switched(head, node_state, join)),
            Err(answer) => answer,
        };
        if !config.safe_reads.is_empty() && is_plain_get && head.status.is_success() {
            outgoing.offer_as_probe(worker, frontend, &config, node_state);
        }
        let (is_open, body) = (body.size_hint().upper().is_none(), body.read_by_client(node_state));
        let mut body = match (translation, sample.filter(|sample| sample.includes(&node_state.id, &head))) {
            (Some(translation), _) => {
                Box::pin(translated(&translation, &mut head.fields, body, config.timeout)).await?
            }
            (None, Some(sample)) => ClientBody::Summarized(Box::new(sample.watch(&head, body))),
            (None, None) => ClientBody::Node(body),
        };
        if is_open {
            body = ClientBody::Open(Box::new(body), node_state.role.clone());
        }
        let mut head = to_client(head, node_state, *lag);
        if choice.is_stale {
            head.fields.set(SPAWN_STALE, "true");
        }
        return Ok(Answer { head, body, upgrade: None });
    }
}

/// Translates an answer. A small one keeps a `Content-Length`.
async fn translated(
    translation: &Translation,
    fields: &mut Fields,
    body: NodeBody,
    timeout: Duration,
) -> Result<ClientBody, Refusal> {
    *fields = translation.fields(Direction::ToClient, fields);
    let Some(translator) =
        translation.translator(Direction::ToClient, fields).filter(|_| !body.is_end_stream())
    else {
        return Ok(ClientBody::Node(body));
    };
    fields.remove(framing::LENGTH);
    if body.size_hint().exact().is_none_or(|length| length > REPLAYABLE) {
        return Ok(ClientBody::Translated(TranslatedBody::new(body, translator)));
    }
    let Ok(Ok(whole)) = tokio::time::timeout(timeout, body.collect()).await else {
        return Err(Refusal::unavailable("The node broke the connection", "Its response is incomplete"));
    };
    Ok(ClientBody::Whole(Some(translation.body(Direction::ToClient, fields, &whole.to_bytes()))))
}

/// Handles a failed exchange with a node. Returns the error to send if no other node answers, and whether to
/// try another node.
fn classify_failure(
    node_state: &NodeState,
    error: ExchangeError,
    outgoing: &OutgoingRead,
) -> (Refusal, bool) {
    let info = error.to_string();
    let replayable = outgoing.can_go_again();
    match error {
        _ if error.is_shortage() => {
            (Refusal::unavailable("The proxy is short of descriptors or ports", info), false)
        }
        ExchangeError::Connect { .. } => {
            node_state.failed(RequestKind::Get);
            node_state.unreachable();
            (Refusal::unavailable("The node could not be reached", info), replayable)
        }
        ExchangeError::Broken { .. } => {
            node_state.failed(RequestKind::Get);
            node_state.ask_for_check();
            (Refusal::unavailable("The node broke the connection", info), replayable)
        }
        ExchangeError::TimedOut { connecting, .. } => {
            node_state.failed(RequestKind::Get);
            if connecting {
                node_state.unreachable();
            } else {
                node_state.ask_for_check();
            }
            (
                Refusal::new(StatusCode::GATEWAY_TIMEOUT, "The node did not respond in time", info),
                connecting && replayable,
            )
        }
        ExchangeError::Body(_) => {
            (Refusal::new(StatusCode::BAD_REQUEST, "The request's body ended early", info).closing(), false)
        }
    }
}

fn to_client(mut head: AnswerHead, node_state: &NodeState, lag: Option<Duration>) -> AnswerHead {
    headers::prepare_answer(&mut head.fields);
    head.fields.set(SPAWN_NODE, &node_state.header);
    if let Some(lag) = lag {
        head.fields.set(SPAWN_LAG, lag.as_millis().to_string());
    }
    head
}

/// The answer when the node has switched to another protocol.
fn switched(head: AnswerHead, node_state: &NodeState, join: Upgrade) -> Answer {
    let protocol = head.fields.get("upgrade").map(<[u8]>::to_vec);
    let mut head = to_client(head, node_state, None);
    tunnel::name(&mut head.fields, protocol.as_deref().unwrap_or_default());
    Answer { head, body: ClientBody::Whole(None), upgrade: Some(join) }
}

/// A read as it is sent to nodes, once or several times.
struct OutgoingRead {
    request: NodeRequest,
    /// The state of the body, if that is large or has trailers. It is then streamed, and can be sent only once.
    relay: Option<Rc<RelayState>>,
    /// Whether there may be another node to send it to.
    has_others: bool,
}

impl OutgoingRead {
    /// A read without a body.
    fn new(RequestHead { method, target, fields, .. }: RequestHead, early: Early) -> Self {
        let request = NodeRequest { method, target, fields, body: OutBody::empty(), again: true, early };
        Self { request, relay: None, has_others: true }
    }

    /// Receives a small body completely, or the beginning of one to stream. Returns the memory that this takes.
    async fn take_body(
        &mut self,
        body: Incoming,
        shared: &Shared,
        config: &ReloadableConfig,
    ) -> Result<Reserved, Refusal> {
        let mut intake = Intake::new(body, config.body_limits())?;
        let (mut held, mut reserved) = (BytesMut::new(), shared.buffer.reserve());
        while intake.declared().is_none_or(|length| length <= REPLAYABLE) && held.len() as u64 <= REPLAYABLE {
            let part = match intake.next().await? {
                Some(part) => part,
                None if intake.has_trailers() => break,
                None => {
                    self.request.body = OutBody::Whole(Some(held.freeze()));
                    return Ok(reserved);
                }
            };
            reserved.grow(part.len() as u64, config.max_buffer)?;
            held.extend_from_slice(&part);
        }
        let (body, relay) = RelayedBody::new(held.freeze(), intake);
        (self.request.body, self.request.again) = (OutBody::Limited(Box::new(body)), false);
        self.relay = Some(relay);
        Ok(reserved)
    }

    /// A copy for one node. It takes a streamed body with it.
    fn request_to(&mut self, node_state: &NodeState, host_of_node: bool) -> NodeRequest {
        let NodeRequest { method, target, fields, body, again, early } = &mut self.request;
        let body = body.copy().unwrap_or_else(|| std::mem::replace(body, OutBody::empty()));
        let mut fields = fields.clone();
        if host_of_node || !fields.has("host") {
            fields.set("host", &node_state.header);
        }
        let (method, target, early) = (method.clone(), target.clone(), early.clone());
        NodeRequest { method, target, fields, body, again: *again, early }
    }

    fn offer_as_probe(
        &self,
        worker: &Worker,
        frontend: &Frontend,
        config: &ReloadableConfig,
        node_state: &NodeState,
    ) {
        let NodeRequest { target, fields, .. } = &self.request;
        if worker.may_sample_read() && probes::is_allowed(config, ProbeKind::Read, target) {
            let probe = Probe::new(ProbeKind::Read, target, node_state.applied_before().saturating_sub(1));
            frontend.offer_probe(probes::with_fields(probe, fields));
        }
    }

    fn can_go_again(&self) -> bool {
        self.request.again && self.has_others
    }
}

/// Sends a read with a streamed body. The node's timeout restarts with each part, because the node is not to
/// blame for a slow client.
async fn pass_on(
    pool: &Pool,
    node_state: &NodeState,
    request: &mut NodeRequest,
    relay: &RelayState,
    timeout: Duration,
    budget: &ReadBudget,
) -> Result<Result<NodeAnswer, ExchangeError>, Refusal> {
    let answer = tokio::select! {
        answer = pool.read(node_state, request, Duration::MAX, budget) => answer,
        () = relay.stalled(timeout) => {
            Err(ExchangeError::TimedOut { node: node_state.id.clone(), after: timeout, connecting: false })
        }
    };
    match relay.fault() {
        Some(fault) => Err(fault.into()),
        None => Ok(answer),
    }
}
