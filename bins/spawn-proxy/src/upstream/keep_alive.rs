//! Decides whether connections to a node may be kept open between requests.
//!
//! Some servers serve one connection at a time, for as long as it is open. An idle connection in one pool then blocks all
//! other pools, and the health checks. So when a new connection stalls while an earlier one is still open, keep-alive
//! is suspended for a while, and all pools close their connections to that node.
//!
//! A slow request looks the same. So this ends as soon as a node has shown that it serves two connections at once, which
//! an ordinary one does within its first few requests.

use std::collections::HashMap;
use std::pin::pin;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::sync::{Arc, LazyLock, Mutex, MutexGuard, PoisonError, Weak};
use std::time::Duration;

use common::Backoff;
use common::node::NodeId;
use tokio::sync::watch;
use tokio::time::{Instant, timeout};

/// A new connection counts as stalled if it has had no response for this long.
const STALL: Duration = Duration::from_millis(250);
/// The lengths of the suspensions. The first is short, because an ordinary node may just have been slow.
const SUSPENSIONS: Backoff = Backoff::up_to(Duration::from_secs(60));

/// By address. The leader of a shared log has two states of each node, and their connections block each other.
static NODES: LazyLock<Mutex<HashMap<NodeId, Weak<KeepAlive>>>> = LazyLock::new(Mutex::default);
static SUSPENDED: LazyLock<watch::Sender<()>> = LazyLock::new(watch::Sender::default);

/// Changes whenever pools have to [close connections](super::pool::Pool::sweep).
pub fn suspensions() -> watch::Receiver<()> {
    SUSPENDED.subscribe()
}

/// What all connections of this process to one address have shown.
#[derive(Debug)]
pub(super) struct KeepAlive {
    node: NodeId,
    /// The node serves several connections at once. This spares its requests the lock.
    is_concurrent: AtomicBool,
    observed: Mutex<Observed>,
}

#[derive(Debug)]
struct Observed {
    /// The number of connections that have had a response, and how many of them are open.
    served: u64,
    open: usize,
    last_response: Option<Exchange>,
    suspended_until: Option<Instant>,
    suspensions: Backoff,
}

#[derive(Debug, Clone, Copy)]
struct Exchange {
    connection: u64,
    began: Instant,
}

impl Observed {
    fn is_suspended(&self) -> bool {
        self.suspended_until.is_some_and(|until| Instant::now() < until)
    }
}

impl KeepAlive {
    pub(super) fn of(node: &NodeId) -> Arc<Self> {
        let mut nodes = NODES.lock().unwrap_or_else(PoisonError::into_inner);
        nodes.retain(|_, known| known.strong_count() > 0);
        if let Some(known) = nodes.get(node).and_then(Weak::upgrade) {
            return known;
        }

        let observed = Observed {
            served: 0,
            open: 0,
            last_response: None,
            suspended_until: None,
            suspensions: SUSPENSIONS,
        };
        let new =
            Arc::new(Self { node: node.clone(), is_concurrent: false.into(), observed: observed.into() });
        nodes.insert(node.clone(), Arc::downgrade(&new));
        new
    }

    /// The node is down, and another server may take its place.
    pub(super) fn forget_concurrency(&self) {
        self.is_concurrent.store(false, Relaxed);
    }

    /// Waits for a step on a new connection, and clears the way for it if it stalls.
    pub(super) async fn unblock<T>(&self, step: impl Future<Output = T>) -> T {
        let mut step = pin!(step);
        while !self.is_concurrent.load(Relaxed) {
            match timeout(STALL, &mut step).await {
                Ok(result) => return result,
                Err(_) => self.suspend(),
            }
        }
        step.await
    }

    fn suspend(&self) {
        let mut observed = self.observed();
        if observed.open == 0 || observed.is_suspended() || self.is_concurrent.load(Relaxed) {
            return;
        }

        if observed.suspended_until.is_none() {
            tracing::info!(node = %self.node, "a new connection to the node stalls, so it may serve only one at a time: closing idle connections whenever that happens");
        }
        observed.suspended_until = Some(Instant::now() + observed.suspensions.next(1.0));
        drop(observed);
        SUSPENDED.send_replace(());
    }

    fn observed(&self) -> MutexGuard<'_, Observed> {
        self.observed.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// A connection that has had a response, and so may block others until it is dropped.
pub(super) struct ServedConnection {
    node: Arc<KeepAlive>,
    number: u64,
    first_response: Instant,
    /// Another connection has had a whole exchange since this one's first response.
    is_overtaken: bool,
}

impl ServedConnection {
    pub(super) fn new(node: &Arc<KeepAlive>) -> Self {
        let mut observed = node.observed();
        observed.served += 1;
        observed.open += 1;
        Self {
            node: node.clone(),
            number: observed.served,
            first_response: Instant::now(),
            is_overtaken: false,
        }
    }

    /// Notes the response to a request that was made at `began`.
    pub(super) fn note_response(&mut self, began: Instant) {
        if self.node.is_concurrent.load(Relaxed) {
            return;
        }
        // That the other exchange came in between is certain only now. Until this response, the node might have closed
        // this connection to serve the other.
        if self.is_overtaken {
            self.is_overtaken = false;
            return self.node.is_concurrent.store(true, Relaxed);
        }

        let previous =
            self.node.observed().last_response.replace(Exchange { connection: self.number, began });
        self.is_overtaken = previous
            .is_some_and(|other| other.connection != self.number && other.began > self.first_response);
    }

    /// Whether the connection may stay open without a request.
    pub(super) fn may_idle(&self) -> bool {
        self.node.is_concurrent.load(Relaxed) || !self.node.observed().is_suspended()
    }
}

impl Drop for ServedConnection {
    fn drop(&mut self) {
        self.node.observed().open -= 1;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Two open connections get responses in this order, and then a third one stalls.
    async fn may_idle_after_a_stall(host: &str, responses: &[usize]) -> bool {
        let node = KeepAlive::of(&NodeId::new(host, 80).unwrap());
        let mut connections = [None, None];
        for &connection in responses {
            tokio::time::sleep(Duration::from_millis(2)).await;
            let began = Instant::now();
            connections[connection].get_or_insert_with(|| ServedConnection::new(&node)).note_response(began);
        }

        node.suspend();
        connections[0].as_ref().unwrap().may_idle()
    }

    #[tokio::test]
    async fn only_responses_that_interleave_prove_that_a_node_is_concurrent() {
        assert!(may_idle_after_a_stall("interleaved", &[0, 1, 0, 0]).await);
        assert!(!may_idle_after_a_stall("in-turn", &[0, 0, 0, 1, 1, 1]).await);
    }
}
