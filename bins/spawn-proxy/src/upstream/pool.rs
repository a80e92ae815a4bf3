//! The pool of connections to nodes. Each thread has its own, so no lock is needed.
//!
//! The task that uses a connection also drives it, so that an exchange needs no wake-ups between tasks. Idle
//! connections are not watched: one that the node has closed is detected at its next use.

use std::cell::{Cell, RefCell};
use std::future::poll_fn;
use std::io;
use std::pin::Pin;
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::Ordering::SeqCst;
use std::task::{Context, Poll};
use std::time::Duration;

use beside::protocol::{Refusal, TICKET};
use bytes::Bytes;
use common::node::NodeId;
use http::{Method, StatusCode};
use http_body::{Body, Frame, SizeHint};
use http1::body::BadBody;
use http1::client::ClientError;
use http1::joined::Joined;
use http1::server::Early;
use http1::{AnswerHead, Fields};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::time::{Instant, timeout_at};
use update_log::ReadCounter;

use super::body::OutBody;
use super::connections::{Idle, Upstream};
use super::descriptors::{self, ReadBudget, ReadPermit};
use super::headers;
use super::keep_alive::ServedConnection;
use super::state::NodeState;
use super::stream::{self, NodeStream};

/// The time that the threads get to close their idle connections when no descriptor or port is free.
const SHORTAGE_RETRY_DELAY: Duration = Duration::from_millis(20);

/// Why an exchange gave no answer.
#[derive(Debug, thiserror::Error)]
pub enum ExchangeError {
    /// No connection could be made: nothing was sent.
    #[error("cannot connect to {node}: {source}")]
    Connect {
        /// The node.
        node: NodeId,
        /// The I/O error.
        source: io::Error,
    },
    /// The connection broke before the answer's head was complete.
    #[error("{node} broke the connection: {reason}")]
    Broken {
        /// The node.
        node: NodeId,
        /// What happened.
        reason: String,
        /// The answer's status, if it was received.
        status: Option<StatusCode>,
        /// Whether the answer was invalid, and did not just end.
        is_malformed: bool,
    },
    /// The body of the request could not be read: the client disconnected, or sent an invalid body.
    #[error("the request's body ended early: {0}")]
    Body(String),
    /// No answer in time.
    #[error("{node} did not respond within {after:?}")]
    TimedOut {
        /// The node.
        node: NodeId,
        /// The timeout.
        after: Duration,
        /// Whether connecting took too long. Nothing was sent then.
        connecting: bool,
    },
}

impl ExchangeError {
    /// A wrapper's refusal is what the same fault would be at a bare node.
    #[cold]
    fn of_wrapper(node_state: &NodeState, refusal: Refusal) -> Self {
        let node = node_state.id.clone();
        let reason = refusal.to_string();

        match refusal {
            Refusal::Broke => Self::Broken { node, reason, status: None, is_malformed: false },
            Refusal::Stranger | Refusal::Closed | Refusal::Stale => {
                Self::Connect { node, source: io::Error::other(reason) }
            }
        }
    }

    /// Whether nothing was sent because the proxy is short of descriptors or ports. That says nothing about the node.
    pub fn is_shortage(&self) -> bool {
        matches!(self, Self::Connect { source, .. } if descriptors::is_shortage(source))
    }
}

/// Whether an answer could not be read because it was invalid, and not because it broke off.
pub fn is_malformed(error: &ClientError) -> bool {
    !matches!(error, ClientError::Closed | ClientError::Broken(_) | ClientError::BadBody(BadBody::EndedEarly))
}

/// A request to a node.
pub struct NodeRequest {
    /// The method.
    pub method: Method,
    /// The target, in origin form.
    pub target: Arc<str>,
    /// The header fields, without `Content-Length` and `Transfer-Encoding`.
    pub fields: Fields,
    /// The body.
    pub body: OutBody,
    /// Whether it may be sent again if the node has closed the idle connection that was used.
    pub again: bool,
    /// The receiver of interim answers.
    pub early: Early,
}

impl NodeRequest {
    /// A GET with these fields.
    pub fn get(target: impl Into<Arc<str>>, fields: Fields) -> Self {
        let (method, target, body) = (Method::GET, target.into(), OutBody::empty());
        Self { method, target, fields, body, again: true, early: Early::NONE }
    }
}

/// A write that does harm twice has a connection to itself. If a node closed an idle one just as the write went out,
/// nobody could tell whether the node has it.
fn wants_new_connection(request: &NodeRequest) -> bool {
    !request.again && request.fields.get("connection") == Some(b"close")
}

/// A node's answer.
pub struct NodeAnswer {
    /// Its head.
    pub head: AnswerHead,
    /// Its body.
    pub body: NodeBody,
}

/// The idle connections of one thread.
#[derive(Clone, Default)]
pub struct Pool(Rc<PoolState>);

#[derive(Default)]
struct PoolState {
    idle: RefCell<foldhash::HashMap<NodeId, Rc<Idle>>>,
    /// Whether all its requests come from one client connection.
    of_one_client: bool,
}

impl Pool {
    /// A pool for those requests of one client connection that [log in a connection](headers::logs_in_connection).
    /// It keeps a connection after a 401, because NTLM needs the same one for its next step.
    pub fn of_one_client() -> Self {
        Self(Rc::new(PoolState { of_one_client: true, ..PoolState::default() }))
    }

    /// Ends the idle connections in order: a node logs an error if one is reset, or lacks the closing alert of TLS.
    pub async fn close(self) {
        for upstream in self.0.idle.take().into_values().flat_map(|idle| idle.take_all()) {
            let (mut stream, _) = upstream.client.into_parts();
            if stream.shutdown().await.is_ok() {
                // Resolves when the node has closed its side, too.
                let _ = stream.read(&mut [0]).await;
            }
        }
    }

    fn idle(&self, node: &NodeId) -> Rc<Idle> {
        let mut all = self.0.idle.borrow_mut();
        if let Some(idle) = all.get(node) {
            return idle.clone();
        }
        let idle = Rc::new(Idle::new(node.clone()));
        all.insert(node.clone(), idle.clone());
        idle
    }

    /// Opens a connection. If this process is short of descriptors or ports, closes idle ones and tries once more.
    async fn connect(&self, node_state: &NodeState) -> Result<Box<Upstream>, ExchangeError> {
        let mut connected = Upstream::connect(node_state).await;
        if connected.as_ref().is_err_and(descriptors::is_shortage) {
            descriptors::announce_shortage();
            tokio::time::sleep(SHORTAGE_RETRY_DELAY).await;
            connected = Upstream::connect(node_state).await;
        }

        connected
            .map(Box::new)
            .map_err(|source| ExchangeError::Connect { node: node_state.id.clone(), source })
    }

    /// Closes all idle connections.
    pub fn close_idle(&self) {
        self.0.idle.borrow().values().for_each(|idle| drop(idle.take_all()));
    }

    /// Closes connections that are broken, have been idle for too long, or [may block others](super::keep_alive).
    pub fn sweep(&self) {
        self.0.idle.borrow_mut().retain(|_, idle| {
            idle.sweep();
            // A connection that is in use will return to this list.
            !idle.is_empty() || Rc::strong_count(idle) > 1
        });
    }

    /// Sends `request` to a node and waits for the head of its answer, no longer than `timeout`. The answer
    /// is 101 only if the request asked for an `Upgrade`.
    ///
    /// # Errors
    /// [`ExchangeError`], which says whether anything was sent.
    pub async fn exchange(
        &self,
        node_state: &NodeState,
        mut request: NodeRequest,
        timeout: Duration,
    ) -> Result<NodeAnswer, ExchangeError> {
        self.send(node_state, &mut request, timeout, None, None).await
    }

    /// As [`exchange`](Self::exchange), without a timeout. `connecting` says at any time whether nothing has
    /// been sent yet.
    ///
    /// # Errors
    /// [`ExchangeError`].
    pub async fn attempt(
        &self,
        node_state: &NodeState,
        mut request: NodeRequest,
        connecting: &Cell<bool>,
    ) -> Result<NodeAnswer, ExchangeError> {
        self.send(node_state, &mut request, Duration::MAX, Some(connecting), None).await
    }

    /// As [`exchange`](Self::exchange), for a client's read, whose connection counts against `budget`. The caller keeps
    /// the request. If it may go `again` and its body is complete, it is unchanged afterwards.
    ///
    /// # Errors
    /// [`ExchangeError`].
    pub fn read(
        &self,
        node_state: &NodeState,
        request: &mut NodeRequest,
        timeout: Duration,
        budget: &ReadBudget,
    ) -> impl Future<Output = Result<NodeAnswer, ExchangeError>> {
        self.send(node_state, request, timeout, None, Some(budget))
    }

    async fn send(
        &self,
        node_state: &NodeState,
        request: &mut NodeRequest,
        timeout: Duration,
        connecting: Option<&Cell<bool>>,
        budget: Option<&ReadBudget>,
    ) -> Result<NodeAnswer, ExchangeError> {
        let mut now = Instant::now();
        let timed_out =
            |connecting| ExchangeError::TimedOut { node: node_state.id.clone(), after: timeout, connecting };
        let ticket = match node_state.wrapper.permit() {
            Some(permit) => {
                Some(permit.ticket.ok_or_else(|| ExchangeError::of_wrapper(node_state, Refusal::Closed))?)
            }
            None => None,
        };

        let upgrade = request.fields.has("upgrade");
        let logs_in = headers::logs_in_connection(&request.fields);
        let idle = self.idle(&node_state.id);
        // Neither an upgraded connection nor one with a login returns to a shared pool, so open a new one.
        let mut taken = if upgrade || logs_in && !self.0.of_one_client || wants_new_connection(request) {
            None
        } else {
            idle.take(node_state, now, request.again)
        };

        let mut permit = taken.as_mut().and_then(|upstream| upstream.permit.take());
        if let (Some(budget), None) = (budget, &permit) {
            let acquired = Box::pin(budget.acquire(upgrade)).await;
            permit = Some(
                acquired.map_err(|source| ExchangeError::Connect { node: node_state.id.clone(), source })?,
            );
            // The wait is not the node's time.
            now = Instant::now();
        }

        let deadline = now.checked_add(timeout);
        loop {
            let mut upstream = match (taken.take(), deadline) {
                (Some(upstream), _) => upstream,
                // Boxed, because connecting is rare and its future is large.
                (None, None) => Box::pin(self.connect(node_state)).await?,
                (None, Some(deadline)) => Box::pin(timeout_at(deadline, self.connect(node_state)))
                    .await
                    .map_err(|_| timed_out(true))??,
            };
            if let Some(connecting) = connecting {
                connecting.set(false);
                // Otherwise the kernel goes on sending a write that was given up, even after a kill, and it
                // arrives when a partition ends: long after the writes that follow it.
                stream::drop_unsent_on_close(upstream.client.stream(), true);
            }
            let copy = if request.again { request.body.copy() } else { None };
            let can_resend = upstream.reused && copy.is_some();
            let body = copy.unwrap_or_else(|| std::mem::replace(&mut request.body, OutBody::empty()));
            if let Some(ticket) = ticket {
                request.fields.set(TICKET, ticket.to_string());
            }
            upstream.client.begin(&request.method, &request.target, &request.fields, body);
            if ticket.is_some() {
                request.fields.remove(TICKET);
            }
            let is_reused = upstream.reused;
            let head = poll_fn(|context| upstream.poll_head(context, &request.early, deadline));
            let head =
                if is_reused { head.await } else { Box::pin(node_state.keep_alive.unblock(head)).await };
            match head.ok_or_else(|| timed_out(false))? {
                Ok(head) if head.status == StatusCode::SWITCHING_PROTOCOLS && !upgrade => {
                    let (node, reason) =
                        (node_state.id.clone(), "it switched protocols without being asked".into());
                    return Err(ExchangeError::Broken { node, reason, status: None, is_malformed: true });
                }
                Ok(head) if let Some(refusal) = node_state.wrapper.refusal_in(&head) => {
                    return Err(ExchangeError::of_wrapper(node_state, refusal));
                }
                Ok(head) => {
                    let new = || ServedConnection::new(&node_state.keep_alive);
                    upstream.served.get_or_insert_with(new).note_response(now);
                    let goes_on = self.0.of_one_client && head.status == StatusCode::UNAUTHORIZED;
                    upstream.logged_in = logs_in && !goes_on;
                    upstream.permit = permit;
                    if connecting.is_some() {
                        stream::drop_unsent_on_close(upstream.client.stream(), false);
                    }
                    let body = NodeBody::new(upstream, idle);
                    return Ok(NodeAnswer { head, body });
                }
                Err(ClientError::Request(error)) => return Err(ExchangeError::Body(error.to_string())),
                // The node had closed the connection before, so it did not get the request.
                Err(_) if can_resend && !upstream.client.has_response_data() => {
                    connecting.inspect(|connecting| connecting.set(true));
                }
                Err(error) => {
                    return Err(ExchangeError::Broken {
                        node: node_state.id.clone(),
                        reason: error.to_string(),
                        status: upstream.client.status(),
                        is_malformed: is_malformed(&error),
                    });
                }
            }
        }
    }
}

/// The body of a node's answer. Returns its connection to the pool when it has been read to the end.
pub struct NodeBody {
    /// `None` once the connection has been returned.
    upstream: Option<Box<Upstream>>,
    home: Rc<Idle>,
    /// Counts each part, if a client gets this answer.
    reads: Option<ReadCounter>,
}

impl NodeBody {
    fn new(upstream: Box<Upstream>, home: Rc<Idle>) -> Self {
        let mut body = Self { upstream: Some(upstream), home, reads: None };
        body.release();
        body
    }

    /// For an answer that goes to a client: counts each part, because the client may then depend on what the
    /// node has applied.
    #[must_use]
    pub fn read_by_client(self, node_state: &NodeState) -> Self {
        node_state.reads.fetch_add(1, SeqCst);
        Self { reads: self.upstream.is_some().then(|| node_state.reads.clone()), ..self }
    }

    /// The connection itself, after the node has switched protocols. Keep the permit while it is open.
    pub fn into_stream(self) -> Option<(Joined<NodeStream>, Option<ReadPermit>)> {
        let upstream = self.upstream?;
        let (stream, first) = upstream.client.into_parts();
        Some((Joined::new(first, stream), upstream.permit))
    }

    /// Returns the connection to the pool if the answer is complete.
    fn release(&mut self) {
        if let Some(upstream) = self.upstream.take_if(|upstream| upstream.client.is_done()) {
            self.home.give_back(upstream);
        }
    }
}

impl Body for NodeBody {
    type Data = Bytes;
    type Error = ClientError;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, ClientError>>> {
        let Some(upstream) = &mut self.upstream else { return Poll::Ready(None) };
        let mut frame = upstream.client.poll_frame(context);
        if let Poll::Ready(Some(Ok(frame))) = &mut frame
            && let Some(trailers) = frame.trailers_mut()
        {
            *trailers = headers::prepare_trailers(trailers);
        }
        match &frame {
            Poll::Ready(Some(Err(error))) => {
                tracing::warn!(node = %self.home.node, %error, "the rest of a response cannot be read");
                self.upstream = None;
            }
            Poll::Ready(_) => self.release(),
            Poll::Pending => {}
        }
        if let (Some(reads), Poll::Ready(Some(Ok(_)))) = (&self.reads, &frame) {
            reads.fetch_add(1, SeqCst);
        }
        frame
    }

    fn is_end_stream(&self) -> bool {
        self.upstream.is_none()
    }

    fn size_hint(&self) -> SizeHint {
        let left = self.upstream.as_ref().map_or(Some(0), |upstream| upstream.client.left());
        left.map_or_else(SizeHint::default, SizeHint::with_exact)
    }
}
