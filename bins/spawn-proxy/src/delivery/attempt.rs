//! One attempt to deliver one write to one node, from sending it to recording the result.

use std::rc::Rc;
use std::sync::{Arc, Mutex};
use std::time::{Duration, SystemTime};

use common::queue::Sequence;
use http1::Fields;
use http1::server::Early;
use tracing::Instrument;
use update_log::{DeliveryOutcome, FailedAttempt, LogError, Report, ResponseBody, Write, WriteResponse};

use super::answers;
use super::dead_letters::SequenceList;
use super::receive::AnswerReceiver;
use super::retry::{self, AttemptOutcome, is_final, is_refused_by_all};
use crate::config::{Ack, WritesConfig};
use crate::ordering::Ordering;
use crate::shared::Shared;
use crate::trace;
use crate::upstream::body::OutBody;
use crate::upstream::headers::{IDEMPOTENCY_KEY, SPAWN_ATTEMPT, SPAWN_SEQUENCE, SPAWN_TERM};
use crate::upstream::pool::{ExchangeError, NodeRequest};
use crate::upstream::state::{NodeState, RequestKind};
use crate::upstream::table::NodeEntry;
use crate::upstream::trailers::{self, WithTrailers};
use crate::worker::Worker;

/// Pause before recording a result again, if the log failed.
const RECORD_RETRY_DELAY: Duration = Duration::from_secs(1);

/// Pause after finding that another process delivers to the node.
const CLAIM_LOST_DELAY: Duration = Duration::from_millis(100);

/// The inputs of one delivery attempt.
pub(super) struct Attempt {
    /// The worker thread that runs it.
    pub worker: Rc<Worker>,
    /// The node.
    pub live: Arc<NodeState>,
    /// The write.
    pub write: Arc<Write>,
    /// The number of this attempt, from 1.
    pub number: u32,
    /// Earlier failures that count against the write.
    pub failures: u32,
    /// The fencing token of the lease on the node, if several proxies share the log.
    pub lease_token: Option<u64>,
    /// Dead letters that this write overtakes if the node accepts it.
    pub overtakes: SequenceList,
    /// Earlier writes that become dead letters if the node accepts this one.
    pub refused: Vec<(Arc<Write>, DeliveryOutcome)>,
    /// The order in which the write is delivered.
    pub ordering: Ordering,
}

pub(super) struct AttemptResult {
    /// The write.
    pub sequence: Sequence,
    /// The outcome for the schedule. If the write is finished, the log has already recorded that.
    pub outcome: AttemptOutcome,
    /// The status of the answer; 0 if there was none.
    pub status: u16,
    /// What went wrong; empty if nothing did.
    pub error: String,
    /// Dead letters that this write has overtaken.
    pub overtaken: SequenceList,
    /// Those of them that this attempt turned into dead letters.
    pub dead_letters: SequenceList,
}

/// Makes the attempt, in its own tracing span.
pub(super) async fn run(attempt: Attempt) -> AttemptResult {
    let span = tracing::debug_span!(
        "delivery",
        node = %attempt.live.id,
        sequence = attempt.write.sequence.0,
        attempt = attempt.number,
        trace = trace::trace_of(attempt.write.headers.text(trace::TRACEPARENT)),
    );
    make(attempt).instrument(span).await
}

async fn make(attempt: Attempt) -> AttemptResult {
    let sequence = attempt.write.sequence;
    let finished = |outcome, status, error| {
        let (overtaken, dead_letters) = Default::default();
        AttemptResult { sequence, outcome, status, error, overtaken, dead_letters }
    };
    let log = &attempt.worker.shared.log;
    if !log.begin_attempt(&attempt.live.id, sequence).await {
        if log.is_claimed(&attempt.live.id) {
            return finished(AttemptOutcome::Finished, 0, String::new());
        }
        // Another proxy delivers to this node now. This deliverer is about to be stopped, and the write stays
        // pending.
        tokio::time::sleep(CLAIM_LOST_DELAY).await;
        return finished(AttemptOutcome::Unsent, 0, String::new());
    }
    let kind = RequestKind::of_write(&attempt.write.method);
    match attempt.exchange().await {
        Ok((answer, _)) if is_final(answer.status) => {
            tracing::debug!(status = answer.status.as_u16(), "delivered");
            attempt.live.answered(kind);
            attempt.taken(answer).await
        }
        Ok((answer, retry_after)) => {
            tracing::debug!(status = answer.status.as_u16(), "refused");
            attempt.live.failed(kind);
            attempt.refused(answer, retry_after).await
        }
        // The stored body cannot be read. That does not count as a failure of the node.
        Err(error @ ExchangeError::Body(_)) => {
            tracing::error!(node = %attempt.live.id, %error, "cannot read the body of the stored write, retrying");
            attempt.live.set_queue_error(Some(error.to_string()));
            log.end_attempt(&attempt.live.id, sequence);
            tokio::time::sleep(RECORD_RETRY_DELAY).await;
            finished(AttemptOutcome::Unsent, 0, String::new())
        }
        Err(error) if !retry::was_sent(&error) => {
            tracing::debug!(%error, "not sent");
            attempt.live.unreachable();
            attempt.live.set_queue_error(Some(error.to_string()));
            log.end_attempt(&attempt.live.id, sequence);
            finished(AttemptOutcome::Unsent, 0, String::new())
        }
        // The status decides the outcome even if the rest of the answer cannot be read.
        Err(ExchangeError::Broken { status: Some(status), reason, .. }) => {
            tracing::warn!(node = %attempt.live.id, %sequence, %status, reason, "the rest of an answer cannot be read");
            let answer = WriteResponse {
                status,
                headers: Fields::default(),
                body: ResponseBody::Streamed(Mutex::new(None)),
            };
            if is_final(status) {
                attempt.live.answered(kind);
                attempt.taken(answer).await
            } else {
                attempt.live.failed(kind);
                attempt.refused(answer, None).await
            }
        }
        Err(error) => {
            tracing::debug!(%error, "failed");
            attempt.live.failed(kind);
            if matches!(error, ExchangeError::TimedOut { .. }) {
                attempt.live.ask_for_check();
            }
            attempt.failed(0, error.to_string(), None).await;
            finished(AttemptOutcome::Failed { retry_after: None }, 0, error.to_string())
        }
    }
}

impl Attempt {
    /// Sends the write and reads the answer and its `Retry-After`.
    async fn exchange(&self) -> Result<(WriteResponse, Option<Duration>), ExchangeError> {
        let request = self.request().await?;
        let WritesConfig { timeout, delivery, .. } = self.worker.shared.config.load().writes;
        if let Some(tracker) = &self.write.tracker {
            tracker.sent(&self.live.reads);
            if self.live.is_watched() {
                tracker.mark_answered();
            }
        }
        let answer = self.worker.pool.exchange(&self.live, request, timeout).await?;
        let retry_after =
            retry::retry_after(&answer.head.fields, SystemTime::now(), self.ordering, delivery.backoff);
        let is_final = is_final(answer.head.status);
        let receiving = AnswerReceiver::new(answer, &self.live.header);
        Ok((receiving.delivered(timeout, |answer| is_final && self.begin(answer)).await, retry_after))
    }

    /// Starts to stream an unfinished answer to the client. Returns false unless a client of this proxy is
    /// waiting for one, or is about to.
    fn begin(&self, answer: WriteResponse) -> bool {
        let tracker = self.write.tracker.as_ref();
        let Some(tracker) = tracker.filter(|tracker| tracker.is_awaited(tracker.own)) else { return false };
        tracker.report(Report {
            node: self.live.id.clone(),
            attempt: self.number,
            finished: true,
            begun: true,
            caught_up: self.may_answer_client(),
            rejected: false,
            digest: 0,
            answer: Some(Arc::new(answer)),
        });
        true
    }

    fn may_answer_client(&self) -> bool {
        let Shared { table, config, .. } = &*self.worker.shared;
        answers::may_answer_client(&table.load(), &self.live.id, config.load().max_lag)
    }

    async fn request(&self) -> Result<NodeRequest, ExchangeError> {
        let write = &self.write;
        let mut body = OutBody::of_write(&write.body).await.map_err(|error| {
            ExchangeError::Body(format!("write {} cannot be sent: {error}", write.sequence))
        })?;
        let mut fields = write.headers.copy(|_| true);
        if let Some(trailers) = trailers::take(&mut fields) {
            body = OutBody::WithTrailers(WithTrailers::new(body, trailers));
        }
        fields.push(IDEMPOTENCY_KEY, &*write.id);
        fields.push(SPAWN_SEQUENCE, write.sequence.0.to_string());
        fields.push(SPAWN_ATTEMPT, self.number.to_string());
        if let Some(token) = self.lease_token {
            fields.push(SPAWN_TERM, token.to_string());
        }
        if self.worker.shared.config.load().host_of_node || !fields.has("host") {
            fields.set("host", &self.live.header);
        }
        let (method, target) = (write.method.clone(), write.target.clone());
        let early = write.tracker.clone().filter(|tracker| tracker.own).map_or(Early::NONE, |tracker| {
            let live = self.live.clone();
            Early::to(move |head| tracker.report_interim(&live.id, head))
        });
        // Not sent again on another connection: each attempt has its own number.
        Ok(NodeRequest { method, target, fields, body, again: false, early })
    }

    /// Records which dead letters this write overtakes. That must be durable before the log records that the
    /// node accepted the write: otherwise a retry could send an older write after it.
    async fn overtake(&self) {
        let log = &self.worker.shared.log;
        while !self.overtakes.is_empty() {
            let Err(error) =
                log.overtake_dead_letters(&self.live.id, &self.overtakes, self.write.sequence).await
            else {
                return;
            };
            tracing::error!(node = %self.live.id, %error, "cannot record that dead letters are overtaken, retrying");
            if matches!(error, LogError::Closed | LogError::Node(_) | LogError::Stale(_)) {
                return;
            }
            tokio::time::sleep(RECORD_RETRY_DELAY).await;
        }
    }

    /// Records that the node accepted the write.
    async fn taken(self, answer: WriteResponse) -> AttemptResult {
        for (write, dead) in &self.refused {
            self.worker.shared.log.record_outcome(&self.live.id, write, dead.clone());
        }
        self.overtake().await;
        self.record_delivery(answer);
        let dead_letters = self.refused.iter().map(|(write, _)| write.sequence).collect();
        let (sequence, overtaken) = (self.write.sequence, self.overtakes);
        AttemptResult {
            sequence,
            outcome: AttemptOutcome::Finished,
            status: 0,
            error: String::new(),
            overtaken,
            dead_letters,
        }
    }

    fn record_delivery(&self, answer: WriteResponse) {
        let Shared { log, metrics, .. } = &*self.worker.shared;
        // If a client is getting a streamed answer, the log keeps that one for repeated requests, too, even if
        // its node has fallen behind meanwhile.
        let is_ours = |reports: &[Report]| answers::streaming_node(reports).map(|node| *node == self.live.id);
        let streamed = self.write.tracker.as_ref().and_then(|tracker| tracker.look(is_ours));
        let caught_up = streamed.unwrap_or_else(|| self.may_answer_client());
        let digest = if self.number == 1 { answers::digest(&answer) } else { 0 };
        if self.number > 1 && answer.status.is_client_error() {
            metrics.maybe_duplicates.inc();
        }
        let finished =
            DeliveryOutcome::Delivered { attempt: self.number, answer: Arc::new(answer), digest, caught_up };
        log.record_outcome(&self.live.id, &self.write, finished);
    }

    /// Records that the node refused the write.
    async fn refused(self, answer: WriteResponse, retry_after: Option<Duration>) -> AttemptResult {
        let status = answer.status;
        let error = format!("{} answered {status}", self.live.id);
        let answer = Arc::new(answer);
        self.failed(status.as_u16(), error.clone(), Some(answer.clone())).await;
        let mut outcome = AttemptOutcome::Failed { retry_after };
        if self.all_refuse().await && self.worker.shared.log.reject(self.write.sequence, answer).await {
            self.worker.shared.metrics.rejected.inc();
            outcome = AttemptOutcome::Finished;
        }
        let (sequence, status) = (self.write.sequence, status.as_u16());
        let (overtaken, dead_letters) = Default::default();
        AttemptResult { sequence, outcome, status, error, overtaken, dead_letters }
    }

    /// Records a failure durably, so that this attempt number is not reused.
    async fn failed(&self, status: u16, error: String, answer: Option<Arc<WriteResponse>>) {
        self.live.set_queue_error(Some(error.clone()));
        let failure = FailedAttempt { attempt: self.number, failures: self.failures, status, error, answer };
        while let Err(error) =
            self.worker.shared.log.failed(&self.live.id, self.write.sequence, failure.clone()).await
        {
            tracing::error!(node = %self.live.id, %error, "cannot record a failed delivery, retrying");
            if matches!(error, LogError::Closed | LogError::Node(_) | LogError::Stale(_)) {
                return;
            }
            tokio::time::sleep(RECORD_RETRY_DELAY).await;
        }
    }

    /// Whether the client is still waiting for an answer, and has not received a 202. For another proxy's
    /// client this is unknown, so it is assumed to wait for half of `--timeout`; the other half allows for
    /// delays between proxies.
    fn client_still_waits(&self) -> bool {
        let config = self.worker.shared.config.load();
        let is_new = self.write.appended.is_some_and(|appended| appended.elapsed() < config.timeout / 2);
        config.writes.ack != Ack::Queued
            && self.write.tracker.as_ref().is_some_and(|tracker| tracker.is_awaited(is_new))
    }

    /// Whether every node refused the write, so that it can be rejected as a whole.
    async fn all_refuse(&self) -> bool {
        let Shared { table, config, log, .. } = &*self.worker.shared;
        if !config.load().writes.unanimous_answer {
            return false;
        }
        let Ok(Some(status)) = log.status(self.write.sequence).await else { return false };
        let (table, max_lag) = (table.load(), config.load().max_lag);
        let is_available = |NodeEntry { node, live, .. }: &NodeEntry| {
            !node.maintenance && live.is_healthy() && live.lag() <= max_lag
        };
        let client_waits = self.client_still_waits();
        if !client_waits && status.nodes.iter().any(|(_, progress, _)| progress.status == 503) {
            // A node that answers 503 is not ready, whatever its health check says. Rejecting would lose a
            // write that was accepted with a 202.
            return false;
        }
        // While the client waits, an unavailable node is ignored: otherwise a write that every other node
        // refuses would block all later ones until that node is back. A node that is removed before this
        // write never gets it.
        let counts = |entry: &NodeEntry| {
            let gets_it = entry.node.active && self.write.sequence.0 <= entry.live.last();
            gets_it && (!client_waits || is_available(entry))
        };
        let nodes = status.nodes.iter();
        is_refused_by_all(nodes.map(|(node, progress, _)| (table.get(node).is_some_and(counts), progress)))
    }
}
