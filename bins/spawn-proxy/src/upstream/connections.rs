//! A connection to a node, and the rules for keeping it in a [pool](super::pool) and using it again.

use std::cell::RefCell;
use std::future::poll_fn;
use std::io;
use std::net::IpAddr;
use std::pin::pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use common::node::NodeId;
use http::StatusCode;
use http1::AnswerHead;
use http1::client::{Client, ClientError};
use http1::server::Early;
use tokio::task::coop::unconstrained;
use tokio::time::Instant;

use super::alarm::Alarm;
use super::body::OutBody;
use super::descriptors::ReadPermit;
use super::headers;
use super::keep_alive::ServedConnection;
use super::state::NodeState;
use super::stream::{self, Connected, NodeStream};
use crate::config::tls::upstream::NodeTls;

/// Maximum number of idle connections to one node. Further ones are closed.
const MAX_IDLE: usize = 256;
/// An idle connection is not reused after this time, because many servers close theirs after 60 s or 75 s.
const IDLE_FOR: Duration = Duration::from_secs(50);
/// The limit of idle time for a request that cannot be sent again. If a server closed the connection just then, which
/// some do after 2 s, nobody could tell whether it got the request.
const IDLE_FOR_WRITES: Duration = Duration::from_secs(1);

/// A connection to a node.
pub(super) struct Upstream {
    pub(super) client: Client<NodeStream, OutBody>,
    peer: IpAddr,
    tls: Option<Arc<NodeTls>>,
    pub(super) reused: bool,
    /// The node may serve further requests on it as the user of this one.
    pub(super) logged_in: bool,
    idle_since: Instant,
    alarm: Alarm,
    /// `None` until its first response.
    pub(super) served: Option<ServedConnection>,
    /// Set from its first read for a client.
    pub(super) permit: Option<ReadPermit>,
}

impl Upstream {
    pub(super) async fn connect(node_state: &NodeState) -> io::Result<Self> {
        let Connected { stream, peer, tls } =
            node_state.keep_alive.unblock(stream::connect(node_state)).await?;
        Ok(Self {
            client: Client::new(stream),
            peer,
            tls,
            reused: false,
            logged_in: false,
            idle_since: Instant::now(),
            alarm: Alarm::default(),
            served: None,
            permit: None,
        })
    }

    /// Polls for the final head of the answer, and passes on interim ones; `None` at the deadline.
    pub(super) fn poll_head(
        &mut self,
        context: &mut Context<'_>,
        early: &Early,
        deadline: Option<Instant>,
    ) -> Poll<Option<Result<AnswerHead, ClientError>>> {
        loop {
            match self.client.poll_head(context) {
                Poll::Ready(Ok(mut head))
                    if head.status.is_informational() && head.status != StatusCode::SWITCHING_PROTOCOLS =>
                {
                    headers::prepare_answer(&mut head.fields);
                    early.send(&head);
                }
                Poll::Ready(head) => return Poll::Ready(Some(head)),
                Poll::Pending => {
                    let Some(deadline) = deadline else { return Poll::Pending };
                    // A node that keeps sending uses up the task's budget, which would hide the timer.
                    let alarm = unconstrained(poll_fn(|context| self.alarm.poll(context, deadline)));
                    return pin!(alarm).poll(context).map(|()| None);
                }
            }
        }
    }

    fn may_idle(&self) -> bool {
        self.served.as_ref().is_some_and(ServedConnection::may_idle)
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

/// The idle connections to one node.
pub(super) struct Idle {
    pub(super) node: NodeId,
    #[expect(clippy::vec_box, reason = "a connection comes and goes with each request, and is large")]
    waiting: RefCell<Vec<Box<Upstream>>>,
}

impl Idle {
    pub(super) fn new(node: NodeId) -> Self {
        Self { node, waiting: RefCell::default() }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.waiting.borrow().is_empty()
    }

    pub(super) fn take_all(&self) -> impl Iterator<Item = Box<Upstream>> + use<> {
        self.waiting.take().into_iter()
    }

    /// Closes those that cannot be used again.
    pub(super) fn sweep(&self) {
        self.waiting.borrow_mut().retain_mut(|upstream| {
            upstream.idle_since.elapsed() < IDLE_FOR && upstream.may_idle() && upstream.client.is_free()
        });
    }

    /// A connection that still works. `may_resend` is false for a write, which a closed connection would leave in
    /// doubt. So its connection is checked more closely.
    pub(super) fn take(
        &self,
        node_state: &NodeState,
        now: Instant,
        may_resend: bool,
    ) -> Option<Box<Upstream>> {
        let idle_for = if may_resend { IDLE_FOR } else { IDLE_FOR_WRITES };
        let mut waiting = self.waiting.borrow_mut();
        let (tls, addresses) = (node_state.tls(), node_state.addresses.load());
        while let Some(mut upstream) = waiting.pop() {
            if upstream.is_current(tls.as_ref(), addresses.as_ref())
                && !node_state.is_address_outdated()
                && now < upstream.idle_since + idle_for
                && (stream::is_silent(upstream.client.stream()) || upstream.client.is_free())
                && (may_resend || !stream::is_closed(upstream.client.stream()))
            {
                upstream.reused = true;
                return Some(upstream);
            }
        }
        None
    }

    pub(super) fn give_back(&self, mut upstream: Box<Upstream>) {
        let mut waiting = self.waiting.borrow_mut();
        // If the node has closed it, that is detected at its next use.
        if upstream.client.is_whole()
            && !upstream.logged_in
            && upstream.may_idle()
            && !upstream.permit.as_ref().is_some_and(ReadPermit::is_needed)
            && waiting.len() < MAX_IDLE
        {
            upstream.client.release_buffers();
            upstream.idle_since = Instant::now();
            waiting.push(upstream);
        }
    }
}
