//! Collects the nodes' responses to a write for the client that waits for them.

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::SeqCst};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use bytes::Bytes;
use common::node::NodeId;
use http::StatusCode;
use http1::chunks::Piece;
use http1::{AnswerHead, Fields};
use smallvec::SmallVec;
use tokio::sync::{Notify, mpsc};

/// Interim responses that may wait for a client. Further ones are dropped.
const MAX_INTERIM: usize = 64;

/// A node's response to a write.
#[derive(Debug)]
pub struct UpdateResponse {
    /// The status.
    pub status: StatusCode,
    /// The end-to-end headers.
    pub headers: Fields,
    /// The body.
    pub body: ResponseBody,
}

impl UpdateResponse {
    /// Whether another reader has taken its body.
    pub fn is_taken(&self) -> bool {
        match &self.body {
            ResponseBody::Whole(_) => false,
            ResponseBody::Streamed(parts) => parts.lock().unwrap_or_else(PoisonError::into_inner).is_none(),
        }
    }
}

/// The body of an [`UpdateResponse`].
#[derive(Debug)]
pub enum ResponseBody {
    /// All of it.
    Whole(Bytes),
    /// Too large to hold: the first reader that takes the receiver gets it as it comes.
    Streamed(Mutex<Option<mpsc::Receiver<std::io::Result<Piece>>>>),
}

/// What one node made of the write, once.
#[derive(Debug, Clone)]
pub struct Report {
    /// The node.
    pub node: NodeId,
    /// The attempt that was answered or failed, from 1.
    pub attempt: u32,
    /// Whether this finishes the write there.
    pub finished: bool,
    /// Whether the response has begun and may still come; another report follows when the log knows that the node is done.
    pub begun: bool,
    /// Whether the node was caught up with the log, so that its response may be the client's.
    pub caught_up: bool,
    /// Whether every node refused the write, so that this response is the client's although it is an error.
    pub rejected: bool,
    /// Compares first responses between nodes; 0 when not to be compared.
    pub digest: u64,
    /// The response, if one came.
    pub answer: Option<Arc<UpdateResponse>>,
}

/// Collects the reports of one write while a client may be waiting for them.
///
/// It lives as long as its write is in memory, the responses in it only until the waiting clients have
/// what they waited for: a response holds on to the buffer that it was read into.
#[derive(Debug)]
pub struct Tracker {
    /// The nodes that were subscribed at the append.
    pub nodes: Arc<[NodeId]>,
    /// Whether the write's client is one of this process.
    pub own: bool,
    inner: Mutex<Inner>,
    changed: Notify,
    answered: AtomicBool,
}

/// How many reads a node has answered.
pub type ReadCounter = Arc<AtomicU64>;

#[derive(Debug, Default)]
struct Inner {
    reports: Vec<Report>,
    /// The nodes that it was sent to, each with the reads that it had answered before.
    sent: SmallVec<[(ReadCounter, u64); 3]>,
    /// The node whose interim responses go to the client, and those that have not gone yet.
    interim: Option<Box<(NodeId, Vec<AnswerHead>)>>,
    waiting: usize,
    waited: bool,
}

impl Inner {
    fn wants_answers(&self) -> bool {
        self.waiting > 0 || !self.waited
    }
}

impl Tracker {
    /// A tracker for a write that `nodes` are to get, and that a client of this process sent.
    pub fn new(nodes: Arc<[NodeId]>) -> Self {
        let (inner, changed, answered) = Default::default();
        Self { nodes, own: true, inner, changed, answered }
    }

    /// The same for a write of another process.
    pub(crate) fn of_another(nodes: Arc<[NodeId]>) -> Self {
        Self { own: false, ..Self::new(nodes) }
    }

    /// The write is about to be sent to a node. Reads from there may see its effect from now on.
    pub fn sent(&self, reads: &ReadCounter) {
        if !self.answered.load(SeqCst) {
            self.lock().sent.push((reads.clone(), reads.load(SeqCst)));
        }
    }

    /// The client of the write gets a response now, or has gone.
    pub fn answer(&self) {
        self.answered.store(true, SeqCst);
    }

    /// Whether any client can know the result of the write: a node answered it, its client got a response or left, or
    /// a read was answered by a node that it had been sent to.
    pub(crate) fn is_answered(&self) -> bool {
        self.answered.load(SeqCst)
            || self.lock().sent.iter().any(|(reads, before)| reads.load(SeqCst) != *before)
    }

    /// Adds a report and wakes waiting callers.
    pub fn report(&self, report: Report) {
        if report.answer.is_some() {
            self.answer();
        }
        let mut inner = self.lock();
        let answer = report.answer.clone().filter(|_| inner.wants_answers());
        inner.reports.push(Report { answer, ..report });
        drop(inner);
        self.changed.notify_waiters();
    }

    /// Offers an interim response (1xx) to the client. It gets those of the first node that sends any.
    pub fn report_interim(&self, node: &NodeId, head: &AnswerHead) {
        let mut inner = self.lock();
        if inner.wants_answers() {
            let (first, heads) =
                &mut **inner.interim.get_or_insert_with(|| Box::new((node.clone(), Vec::new())));
            if first == node && heads.len() < MAX_INTERIM {
                heads.push(head.clone());
                self.changed.notify_waiters();
            }
        }
    }

    /// Calls `decide` with all reports so far, now and after each new one, until it gives a value.
    pub async fn wait_for<T>(&self, decide: impl FnMut(&[Report]) -> Option<T>) -> T {
        self.wait_with_interim(|_| {}, decide).await
    }

    /// The same, and calls `pass_on` with each interim response that comes before.
    pub async fn wait_with_interim<T>(
        &self,
        pass_on: impl Fn(&AnswerHead),
        mut decide: impl FnMut(&[Report]) -> Option<T>,
    ) -> T {
        let _waiting = Waiting::begin(self);
        loop {
            let changed = self.changed.notified();
            tokio::pin!(changed);
            changed.as_mut().enable();
            let (interim, decided) = {
                let mut inner = self.lock();
                (inner.interim.as_mut().map(|interim| std::mem::take(&mut interim.1)), decide(&inner.reports))
            };
            interim.iter().flatten().for_each(&pass_on);
            if let Some(value) = decided {
                return value;
            }
            changed.await;
        }
    }

    /// Whether a client waits for responses, or (where the write is this process's `own`) has yet to start waiting.
    pub fn is_awaited(&self, own: bool) -> bool {
        let inner = self.lock();
        inner.waiting > 0 || own && !inner.waited
    }

    /// Looks at the reports so far.
    pub fn look<T>(&self, at: impl FnOnce(&[Report]) -> T) -> T {
        at(&self.lock().reports)
    }

    /// The reports so far.
    pub fn reports(&self) -> Vec<Report> {
        self.lock().reports.clone()
    }

    fn lock(&self) -> MutexGuard<'_, Inner> {
        self.inner.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Counts a waiting caller.
struct Waiting<'a>(&'a Tracker);

impl<'a> Waiting<'a> {
    fn begin(tracker: &'a Tracker) -> Self {
        let mut inner = tracker.lock();
        inner.waiting += 1;
        inner.waited = true;
        Self(tracker)
    }
}

impl Drop for Waiting<'_> {
    fn drop(&mut self) {
        let mut inner = self.0.lock();
        inner.waiting -= 1;
        if inner.waiting == 0 {
            inner.reports.iter_mut().for_each(|report| report.answer = None);
            inner.interim = None;
        }
    }
}
