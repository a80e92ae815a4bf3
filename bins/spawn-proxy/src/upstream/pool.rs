//! The pool of connections to nodes. Each thread has its own, so no lock is needed.
//!
//! The task that uses a connection also drives it, so that an exchange needs no wake-ups between tasks. Idle
//! connections are not watched: one that the node has closed is detected at its next use.

use std::cell::{Cell, RefCell};
use std::future::poll_fn;
use std::io;
use std::net::IpAddr;
use std::pin::Pin;
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::Ordering::SeqCst;
use std::task::{Context, Poll};
use std::time::{Duration, Instant};

use bytes::Bytes;
use common::node::NodeId;
use http::{Method, StatusCode};
use http_body::{Body, Frame, SizeHint};
use http1::body::BadBody;
use http1::client::{Client, ClientError};
use http1::joined::Joined;
use http1::server::Early;
use http1::{AnswerHead, Fields};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use update_log::ReadCounter;

use super::body::OutBody;
use super::headers;
use super::state::NodeState;
use super::stream::{self, Connected, NodeStream, is_out_of_files};
use crate::tls::upstream::NodeTls;

/// Maximum number of idle connections to one node. Further ones are closed.
const MAX_IDLE: usize = 256;
/// An idle connection is not reused after this time, because many servers close theirs after 60 s or 75 s.
const IDLE_FOR: Duration = Duration::from_secs(50);
/// The same for a request that cannot be sent again. If a server closed the connection just then, which some do
/// after 2 s, nobody could tell whether it got the request.
const IDLE_FOR_WRITES: Duration = Duration::from_secs(1);
/// Interval for retrying when no file descriptor is free.
const DESCRIPTOR_RETRY_INTERVAL: Duration = Duration::from_millis(20);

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
    #[error("{node} gave no answer within {after:?}")]
    TimedOut {
        /// The node.
        node: NodeId,
        /// The timeout.
        after: Duration,
        /// Whether connecting took too long. Nothing was sent then.
        connecting: bool,
    },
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

/// A node's answer.
pub struct NodeAnswer {
    /// Its head.
    pub head: AnswerHead,
    /// Its body.
    pub body: NodeBody,
}

/// A connection to a node.
struct Upstream {
    client: Client<NodeStream, OutBody>,
    peer: IpAddr,
    tls: Option<Arc<NodeTls>>,
    reused: bool,
    /// The node may serve further requests on it as the user of this one.
    logged_in: bool,
    idle_since: Instant,
}

impl Upstream {
    async fn connect(live: &NodeState) -> io::Result<Self> {
        let Connected { stream, peer, tls } = stream::connect(live).await?;
        Ok(Self {
            client: Client::new(stream),
            peer,
            tls,
            reused: false,
            logged_in: false,
            idle_since: Instant::now(),
        })
    }

    /// Sends a request and waits for the head of the answer.
    async fn send(&mut self, request: &NodeRequest, body: OutBody) -> Result<AnswerHead, ClientError> {
        self.client.begin(&request.method, &request.target, &request.fields, body);
        loop {
            let mut head = poll_fn(|context| self.client.poll_head(context)).await?;
            if !head.status.is_informational() || head.status == StatusCode::SWITCHING_PROTOCOLS {
                return Ok(head);
            }
            headers::prepare_answer(&mut head.fields);
            request.early.send(&head);
        }
    }

    /// Whether the node's TLS settings and addresses are still those of this connection.
    fn is_current(&self, tls: Option<&Arc<NodeTls>>, addresses: Option<&Arc<Vec<IpAddr>>>) -> bool {
        let same = match (&self.tls, tls) {
            (None, None) => true,
            (Some(own), Some(now)) => Arc::ptr_eq(own, now),
            _ => false,
        };
        same && addresses.is_none_or(|now| now.contains(&self.peer))
    }
}

/// The idle connections of one thread.
#[derive(Clone, Default)]
pub struct Pool(Rc<PoolState>);

#[derive(Default)]
struct PoolState {
    #[expect(clippy::vec_box, reason = "a connection comes and goes with each request, and is large")]
    idle: RefCell<foldhash::HashMap<NodeId, Vec<Box<Upstream>>>>,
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
        for upstream in self.0.idle.take().into_values().flatten() {
            let (mut stream, _) = upstream.client.into_parts();
            if stream.shutdown().await.is_ok() {
                // Resolves when the node has closed its side, too.
                let _ = stream.read(&mut [0]).await;
            }
        }
    }

    /// An idle connection to the node that still works.
    fn take(&self, live: &NodeState, idle_for: Duration) -> Option<Box<Upstream>> {
        let mut idle = self.0.idle.borrow_mut();
        let waiting = idle.get_mut(&live.id)?;
        let (tls, addresses) = (live.tls(), live.addresses.load());
        while let Some(mut upstream) = waiting.pop() {
            let current = upstream.is_current(tls.as_ref(), addresses.as_ref());
            if current && upstream.idle_since.elapsed() < idle_for && upstream.client.is_free() {
                upstream.reused = true;
                return Some(upstream);
            }
        }
        None
    }

    /// Opens a connection. If there is no free file descriptor, closes idle ones.
    async fn connect<T>(
        &self,
        live: &NodeState,
        connect: impl AsyncFn() -> io::Result<T>,
    ) -> Result<T, ExchangeError> {
        loop {
            match connect().await {
                Err(source) if is_out_of_files(&source) => {
                    self.0.idle.borrow_mut().clear();
                    tokio::time::sleep(DESCRIPTOR_RETRY_INTERVAL).await;
                }
                connected => {
                    return connected
                        .map_err(|source| ExchangeError::Connect { node: live.id.clone(), source });
                }
            }
        }
    }

    fn give_back(&self, node: &NodeId, mut upstream: Box<Upstream>) {
        // If the node has closed it, that is detected at its next use.
        if !upstream.client.is_whole() || upstream.logged_in {
            return;
        }
        upstream.client.release_buffers();
        upstream.idle_since = Instant::now();
        let mut idle = self.0.idle.borrow_mut();
        match idle.get_mut(node) {
            Some(waiting) if waiting.len() < MAX_IDLE => waiting.push(upstream),
            Some(_) => {}
            None => drop(idle.insert(node.clone(), vec![upstream])),
        }
    }

    /// Closes connections that are broken, or have been idle for too long.
    pub fn sweep(&self) {
        self.0.idle.borrow_mut().retain(|_, waiting| {
            waiting
                .retain_mut(|upstream| upstream.idle_since.elapsed() < IDLE_FOR && upstream.client.is_free());
            !waiting.is_empty()
        });
    }

    /// Sends `request` to a node and waits for the head of its answer, no longer than `timeout`. The answer
    /// is 101 only if the request asked for an `Upgrade`.
    ///
    /// # Errors
    /// [`ExchangeError`], which says whether anything was sent.
    pub async fn exchange(
        &self,
        live: &NodeState,
        request: NodeRequest,
        timeout: Duration,
    ) -> Result<NodeAnswer, ExchangeError> {
        let connecting = Cell::new(true);
        let attempt = self.attempt(live, request, &connecting);
        tokio::time::timeout(timeout, attempt).await.unwrap_or_else(|_| {
            Err(ExchangeError::TimedOut {
                node: live.id.clone(),
                after: timeout,
                connecting: connecting.get(),
            })
        })
    }

    /// As [`exchange`](Self::exchange), without a timeout. `connecting` says at any time whether nothing has
    /// been sent yet.
    ///
    /// # Errors
    /// [`ExchangeError`].
    pub async fn attempt(
        &self,
        live: &NodeState,
        mut request: NodeRequest,
        connecting: &Cell<bool>,
    ) -> Result<NodeAnswer, ExchangeError> {
        let upgrade = request.fields.has("upgrade");
        let logs_in = headers::logs_in_connection(&request.fields);
        let idle_for = if request.again { IDLE_FOR } else { IDLE_FOR_WRITES };
        // Neither an upgraded connection nor one with a login returns to a shared pool, so open a new one.
        let mut taken =
            if upgrade || logs_in && !self.0.of_one_client { None } else { self.take(live, idle_for) };
        let mut body = std::mem::replace(&mut request.body, OutBody::empty());
        loop {
            let mut upstream = match taken.take() {
                Some(upstream) => upstream,
                None => self.connect(live, async || Upstream::connect(live).await.map(Box::new)).await?,
            };
            connecting.set(false);
            let spare = if upstream.reused && request.again { body.copy() } else { None };
            match upstream.send(&request, body).await {
                Ok(head) if head.status == StatusCode::SWITCHING_PROTOCOLS && !upgrade => {
                    let (node, reason) =
                        (live.id.clone(), "it switched protocols without being asked".into());
                    return Err(ExchangeError::Broken { node, reason, status: None, is_malformed: true });
                }
                Ok(head) => {
                    let goes_on = self.0.of_one_client && head.status == StatusCode::UNAUTHORIZED;
                    upstream.logged_in = logs_in && !goes_on;
                    let body = NodeBody::new(upstream, self.clone(), live.id.clone());
                    return Ok(NodeAnswer { head, body });
                }
                Err(ClientError::Request(error)) => return Err(ExchangeError::Body(error.to_string())),
                Err(error) => match spare {
                    // The node had closed the connection before, so it did not get the request.
                    Some(spare) if !upstream.client.has_response_data() => {
                        body = spare;
                        connecting.set(true);
                    }
                    _ => {
                        let (node, status) = (live.id.clone(), upstream.client.status());
                        return Err(ExchangeError::Broken {
                            node,
                            reason: error.to_string(),
                            status,
                            is_malformed: is_malformed(&error),
                        });
                    }
                },
            }
        }
    }
}

/// The body of a node's answer. Returns its connection to the pool when it has been read to the end.
pub struct NodeBody {
    /// `None` once the connection has been returned.
    upstream: Option<Box<Upstream>>,
    pool: Pool,
    node: NodeId,
    /// Counts each part, if a client gets this answer.
    reads: Option<ReadCounter>,
}

impl NodeBody {
    fn new(upstream: Box<Upstream>, pool: Pool, node: NodeId) -> Self {
        let mut body = Self { upstream: Some(upstream), pool, node, reads: None };
        body.release();
        body
    }

    /// For an answer that goes to a client: counts each part, because the client may then depend on what the
    /// node has applied.
    #[must_use]
    pub fn read_by_client(self, live: &NodeState) -> Self {
        live.reads.fetch_add(1, SeqCst);
        Self { reads: self.upstream.is_some().then(|| live.reads.clone()), ..self }
    }

    /// The connection itself, after the node has switched protocols.
    pub fn into_stream(self) -> Option<Joined<NodeStream>> {
        let (stream, first) = self.upstream?.client.into_parts();
        Some(Joined::new(first, stream))
    }

    /// Returns the connection to the pool if the answer is complete.
    fn release(&mut self) {
        if let Some(upstream) = self.upstream.take_if(|upstream| upstream.client.is_done()) {
            self.pool.give_back(&self.node, upstream);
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
                tracing::warn!(node = %self.node, %error, "the rest of an answer cannot be read");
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
