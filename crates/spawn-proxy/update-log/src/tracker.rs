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

/// Maximum number of interim responses queued for a client. Further ones are dropped.
const MAX_INTERIM: usize = 64;

/// A node's response to a write.
#[derive(Debug)]
pub struct WriteResponse {
    /// The status.
    pub status: StatusCode,
    /// The end-to-end headers.
    pub headers: Fields,
    /// The body.
    pub body: ResponseBody,
}

impl WriteResponse {
    /// Whether another reader has taken its body.
    pub fn is_taken(&self) -> bool {
        match &self.body {
            ResponseBody::Whole(_) => false,
            ResponseBody::Streamed(parts) => parts.lock().unwrap_or_else(PoisonError::into_inner).is_none(),
        }
    }
}

/// The body of a [`WriteResponse`].
#[derive(Debug)]
pub enum ResponseBody {
    /// The complete body, in memory.
    Whole(Bytes),
    /// Too large to buffer: streamed to the first reader that takes the receiver.
    Streamed(Mutex<Option<mpsc::Receiver<std::io::Result<Piece>>>>),
}

/// The result of one attempt on one node.
#[derive(Debug, Clone)]
pub struct Report {
    /// The node.
    pub node: NodeId,
    /// The attempt that got a response or failed, from 1.
    pub attempt: u32,
    /// The status of the response; 0 if none came. It is set from `answer`, which it outlives.
    pub status: u16,
    /// Whether this finishes the write there.
    pub finished: bool,
    /// Whether the response has started but is incomplete; another report follows when the node has finished.
    pub begun: bool,
    /// Whether the node was caught up with the log, so that its response may go to the client.
    pub caught_up: bool,
    /// Whether every node refused the write, so that this error response goes to the client.
    pub rejected: bool,
    /// For comparing first responses between nodes; 0 to skip the comparison.
    pub digest: u64,
    /// The response, if one came.
    pub answer: Option<Arc<WriteResponse>>,
}

/// Collects the reports of one write while a client may be waiting for them.
///
/// It lives as long as its write is in memory. Responses are dropped as soon as no client waits for them,
/// because each pins the buffer that it was read into.
#[derive(Debug)]
pub struct Tracker {
    /// The nodes that were subscribed at the append.
    pub nodes: Arc<[NodeId]>,

    inner: Mutex<Inner>,
    changed: Notify,
    /// See [`Tracker::is_answered`].
    answered: AtomicBool,
}

/// How many reads a node has responded to.
pub type ReadCounter = Arc<AtomicU64>;

#[derive(Debug, Default)]
struct Inner {
    reports: Vec<Report>,
    /// One for each node that the write was sent to.
    sent: SmallVec<ReadsAtSend, 3>,
    interim: Option<Box<InterimResponses>>,
    /// The number of callers that wait now.
    waiting: usize,
    /// Whether any caller has begun to wait. Until then, the write's own client is about to.
    waited: bool,
    /// A repeated request is about to wait.
    repeat_expected: bool,
}

impl Inner {
    fn wants_responses(&self) -> bool {
        self.waiting > 0 || !self.waited || self.repeat_expected
    }
}

/// A node's counter of reads, and its value when the write was sent there.
#[derive(Debug)]
struct ReadsAtSend {
    counter: ReadCounter,
    value: u64,
}

impl ReadsAtSend {
    /// Whether a read may have seen the effect of the write.
    fn has_read_since(&self) -> bool {
        self.counter.load(SeqCst) != self.value
    }
}

#[derive(Debug)]
struct InterimResponses {
    /// The node whose interim responses go to the client.
    node: NodeId,
    /// Those that are not yet forwarded.
    heads: Vec<AnswerHead>,
}

impl Tracker {
    /// A tracker for a write to `nodes`.
    pub fn new(nodes: Arc<[NodeId]>) -> Self {
        Self { nodes, inner: Mutex::default(), changed: Notify::new(), answered: AtomicBool::new(false) }
    }

    /// Call before sending the write to a node. Reads from there may see its effect from now on.
    pub fn sent(&self, reads: &ReadCounter) {
        if !self.answered.load(SeqCst) {
            self.lock().sent.push(ReadsAtSend { counter: reads.clone(), value: reads.load(SeqCst) });
        }
    }

    /// Marks the write as answered: its client is getting a response, or has gone.
    pub fn mark_answered(&self) {
        self.answered.store(true, SeqCst);
    }

    /// Whether any client can know the result of the write: a node responded to it, its client got a response or
    /// left, or a node that it had been sent to responded to a read.
    pub(crate) fn is_answered(&self) -> bool {
        self.answered.load(SeqCst) || self.lock().sent.iter().any(ReadsAtSend::has_read_since)
    }

    /// Keeps responses from now on for a repeated request that is about to wait for them.
    pub(crate) fn expect_repeat(&self) {
        self.lock().repeat_expected = true;
    }

    /// Adds a report and wakes waiting callers.
    pub fn report(&self, report: Report) {
        if report.answer.is_some() {
            self.mark_answered();
        }

        let mut inner = self.lock();
        let answer = report.answer.clone().filter(|_| inner.wants_responses());
        let status = report.answer.as_ref().map_or(0, |answer| answer.status.as_u16());
        inner.reports.push(Report { answer, status, ..report });
        drop(inner);

        self.changed.notify_waiters();
    }

    /// Makes waiting callers decide again.
    pub fn wake(&self) {
        self.changed.notify_waiters();
    }

    /// Offers an interim response (1xx) to the client. It gets those of the first node that sends any.
    pub fn report_interim(&self, node: &NodeId, head: &AnswerHead) {
        let mut inner = self.lock();
        if !inner.wants_responses() {
            return;
        }

        let interim = inner
            .interim
            .get_or_insert_with(|| Box::new(InterimResponses { node: node.clone(), heads: Vec::new() }));
        if interim.node == *node && interim.heads.len() < MAX_INTERIM {
            interim.heads.push(head.clone());
            self.changed.notify_waiters();
        }
    }

    /// Calls `decide` with all reports so far, now and after each new one, until it returns a value.
    pub async fn wait_for<T>(&self, decide: impl FnMut(&[Report]) -> Option<T>) -> T {
        self.wait_with_interim(|_| {}, decide).await
    }

    /// Like [`Self::wait_for`], and calls `pass_on` with each interim response that arrives meanwhile.
    pub async fn wait_with_interim<T>(
        &self,
        pass_on: impl Fn(&AnswerHead),
        mut decide: impl FnMut(&[Report]) -> Option<T>,
    ) -> T {
        let _waiting = Waiting::begin(self);
        loop {
            // Before the look at the reports, so that none is missed in between.
            let changed = self.changed.notified();
            tokio::pin!(changed);
            changed.as_mut().enable();

            let (interim, decided) = {
                let mut inner = self.lock();
                let interim = inner.interim.as_mut().map(|interim| std::mem::take(&mut interim.heads));
                (interim, decide(&inner.reports))
            };
            interim.iter().flatten().for_each(&pass_on);

            if let Some(value) = decided {
                return value;
            }
            changed.await;
        }
    }

    /// Whether a client waits for responses, or has yet to start waiting for a write that `is_new`.
    pub fn is_awaited(&self, is_new: bool) -> bool {
        let inner = self.lock();
        inner.waiting > 0 || (is_new && !inner.waited)
    }

    /// Calls `at` with the reports so far, without copying them.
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
        inner.repeat_expected = false;
        Self(tracker)
    }
}

impl Drop for Waiting<'_> {
    fn drop(&mut self) {
        let mut inner = self.0.lock();
        inner.waiting -= 1;
        if !inner.wants_responses() {
            inner.reports.iter_mut().for_each(|report| report.answer = None);
            inner.interim = None;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_response_is_kept_only_while_a_client_waits_or_is_about_to() {
        let node = NodeId::new("h", 1).unwrap();
        let tracker = Tracker::new([node.clone()].into());
        let answer = WriteResponse {
            status: StatusCode::OK,
            headers: Fields::default(),
            body: ResponseBody::Whole(Bytes::new()),
        };
        let report = Report {
            node,
            attempt: 1,
            status: 200,
            finished: true,
            begun: false,
            caught_up: true,
            rejected: false,
            digest: 0,
            answer: Some(Arc::new(answer)),
        };
        let kept = |reports: &[Report]| Some(reports.iter().filter(|report| report.answer.is_some()).count());
        tracker.report(report.clone());
        assert_eq!(tracker.wait_for(kept).await, 1, "for the first client");
        tracker.report(report.clone());
        assert_eq!(tracker.look(kept), Some(0));
        tracker.expect_repeat();
        tracker.report(report);
        assert_eq!(tracker.wait_for(kept).await, 1, "for the repeated request");
        assert_eq!(tracker.look(kept), Some(0));
    }
}
