//! Mirrors a sample of client reads to a second node, and compares the two answers. No client waits for that.

use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use common::node::NodeId;
use http::{HeaderName, Method};
use http1::AnswerHead;
use http1::server::Early;
use rand::RngExt;
use rand::seq::IteratorRandom;
use replication::{Probe, ProbeKind};
use tokio::sync::{OwnedSemaphorePermit, oneshot};

use crate::config::{ReloadableConfig, VerifyConfig};
use crate::frontend::Frontend;
use crate::sequencer::driver::probes;
use crate::state::comparisons::Summary;
use crate::state::worker::Worker;
use crate::upstream::pool::{NodeBody, NodeRequest};
use crate::upstream::state::NodeState;
use crate::upstream::table::NodeTable;
use crate::verify::answer::{SummarizedBody, summarize};
use crate::verify::{LONGEST, QuietPoint};

/// A read that is also sent to a second node.
pub(super) struct Sample {
    first: NodeId,
    names: Arc<[HeaderName]>,
    summary: oneshot::Sender<Summary>,
}

impl Sample {
    /// Whether to compare the answers to this read.
    pub(super) fn is_due(config: &VerifyConfig, method: &Method, path: &str) -> bool {
        config.share > 0.0
            && rand::rng().random::<f64>() < config.share
            && method != Method::TRACE
            && method.as_str() != "PURGE"
            && config.covers(path)
    }

    /// Sends `request` to a serving node other than `first`, although that one may be the only choice for the client.
    /// `None` if there is no other, if a write is pending for one of the two,
    /// if one has other ids, or if too many comparisons are running.
    pub(super) fn begin(
        worker: &Rc<Worker>,
        frontend: &Arc<Frontend>,
        config: &ReloadableConfig,
        table: &NodeTable,
        first: &Arc<NodeState>,
        request: impl FnOnce(&NodeState) -> NodeRequest,
    ) -> Option<Self> {
        let shared = &worker.shared;
        let ready = || {
            let serving = table.entries().iter().filter(|entry| entry.serves_clients());
            let second = serving.filter(|entry| entry.node.id != first.id).choose(&mut rand::rng())?;
            let nodes = [first.clone(), second.node_state.clone()];
            if nodes.iter().any(|node_state| node_state.dictionary.is_in_use()) {
                return None;
            }
            let before = quiet_point(frontend, &nodes)?;
            Some((nodes, before, shared.comparisons.begin()?))
        };
        let Some((nodes, before, permit)) = ready() else {
            shared.metrics.reads_unverified.inc();
            return None;
        };
        let (summary, first) = oneshot::channel();
        let sample = Self { first: nodes[0].id.clone(), names: config.verify.headers.clone(), summary };
        let comparison = Comparison {
            worker: worker.clone(),
            frontend: frontend.clone(),
            // The client must not get interim answers of this node.
            request: NodeRequest { early: Early::NONE, ..request(&nodes[1]) },
            nodes,
            before,
            names: sample.names.clone(),
            timeout: config.timeout,
            _permit: permit,
        };
        tokio::task::spawn_local(comparison.run(first));
        Some(sample)
    }

    /// Whether the answer to the client can be compared: not if another node had to serve the client, or if
    /// the answer is an event stream.
    pub(super) fn includes(&self, node: &NodeId, head: &AnswerHead) -> bool {
        let kind = head.fields.get("content-type");
        *node == self.first && !kind.is_some_and(|kind| kind.starts_with(b"text/event-stream"))
    }

    /// The body for the client, which is summarized while it streams.
    pub(super) fn watch(self, head: &AnswerHead, body: NodeBody) -> SummarizedBody {
        SummarizedBody::new(head, body, &self.names, self.summary)
    }
}

/// A comparison of the answers of two nodes.
struct Comparison {
    worker: Rc<Worker>,
    frontend: Arc<Frontend>,
    request: NodeRequest,
    nodes: [Arc<NodeState>; 2],
    before: QuietPoint,
    names: Arc<[HeaderName]>,
    timeout: Duration,
    _permit: OwnedSemaphorePermit,
}

impl Comparison {
    async fn run(self, first: oneshot::Receiver<Summary>) {
        let Self { worker, frontend, request, nodes, before, names, timeout, _permit } = self;
        let shared = &worker.shared;
        let (method, path) = (request.method.to_string(), request.target.to_string());
        let probe = probes::with_fields(
            Probe::new(ProbeKind::Verified, &path, before.tail.0.saturating_sub(1)),
            &request.fields,
        );
        let second = async {
            let answer = worker.pool.exchange(&nodes[1], request, timeout).await.map_err(drop)?;
            summarize(answer, None, &names).await.map_err(drop)
        };
        let both = async { tokio::try_join!(async { first.await.map_err(drop) }, second) };
        let Ok(Ok((first, second))) = tokio::time::timeout(LONGEST, both).await else {
            shared.metrics.reads_unverified.inc();
            return;
        };
        if first != second {
            if !are_alike(&frontend, &nodes, &before).await {
                shared.metrics.reads_unverified.inc();
                return;
            }
            shared.metrics.read_divergences.inc();
            let answers = nodes.iter().map(|node_state| node_state.id.clone()).zip([first, second]).collect();
            shared.comparisons.add(&method, &path, answers);
            if method == "GET" {
                frontend.offer_probe(probe);
            }
        }
        shared.metrics.reads_verified.inc();
    }
}

fn quiet_point(frontend: &Frontend, nodes: &[Arc<NodeState>; 2]) -> Option<QuietPoint> {
    let sequencer = &frontend.sequencer;
    QuietPoint::of(sequencer.tail(), |node| sequencer.queue(node), nodes.iter().map(Arc::as_ref))
}

/// Whether the nodes had applied the same writes before and after they answered, so that a difference means
/// something.
async fn are_alike(frontend: &Frontend, nodes: &[Arc<NodeState>; 2], before: &QuietPoint) -> bool {
    if let Some(peers) = frontend.leader()
        && !peers.catch_up().await
    {
        return false;
    }
    if quiet_point(frontend, nodes).as_ref() != Some(before) {
        return false;
    }
    // A node that never got a dead-lettered write differs for a known reason.
    let lacks = |node_state: &NodeState| node_state.newest_missing(usize::MAX);
    lacks(&nodes[0]) == lacks(&nodes[1])
}
