//! Gives the client of a stored write one node's answer, or says that there is none yet.

use std::io;
use std::sync::{Arc, PoisonError};

use common::queue::Sequence;
use http::StatusCode;
use http1::chunks::Piece;
use http1::server::Early;
use http1::{AnswerHead, Version, framing};
use replication::ack::Ack as Decided;
use serde_json::json;
use tokio::sync::mpsc;
use tokio::time::{Instant, timeout, timeout_at};

use update_log::{Report, ResponseBody, Tracker, WriteResponse};

use super::ack::{RequiredAcks, decided};
use super::body::ClientBody;
use super::reply::{self, Answer, json_answer};
use crate::config::{Ack, Mode, ReloadableConfig};
use crate::refusal::Refusal;
use crate::state::Shared;
use crate::upstream::headers::{SPAWN_NODE, SPAWN_REASON, SPAWN_SEQUENCE};
use crate::upstream::trailers::{self, WithTrailers};

/// The header that marks the answer to a repeated request.
const REPLAYED: &str = "idempotency-replayed";

/// The tracker of a write whose client waits for an answer. When it is dropped, the client has its answer or
/// has disconnected.
pub(super) struct AwaitedTracker(pub(super) Arc<Tracker>);

impl Drop for AwaitedTracker {
    fn drop(&mut self) {
        self.0.mark_answered();
    }
}

/// A write that is in the log.
pub struct StoredWrite {
    pub(super) config: Arc<ReloadableConfig>,
    pub(super) sequence: Sequence,
    /// The first answer, if the client sent this write before.
    pub(super) answer: Option<Arc<WriteResponse>>,
    /// Follows the nodes' answers.
    pub(super) tracker: Option<AwaitedTracker>,
    pub(super) required: RequiredAcks,
    pub(super) repeated: bool,
    /// Whether the client can be expected to understand a 202 from the proxy.
    pub(super) takes_202: bool,
    pub(super) early: Early,
}

impl StoredWrite {
    /// Answers the client.
    pub async fn answer(self, shared: &Arc<Shared>, span: &tracing::Span) -> Answer {
        span.record("sequence", self.sequence.0);
        let mut given = match (&self.answer, &self.tracker) {
            (None, Some(AwaitedTracker(tracker))) => self.await_nodes(shared, tracker).await,
            // The leader that had the answer is gone.
            (None, None) if !self.takes_202 => self.refused(
                shared,
                StatusCode::GATEWAY_TIMEOUT,
                "The write is stored, but its outcome is not known",
            ),
            (answer, _) => {
                answer.as_deref().and_then(to_client).unwrap_or_else(|| self.accepted(shared, &[]))
            }
        };
        given.head.fields.set(SPAWN_SEQUENCE, self.sequence.0.to_string());
        if !span.is_none()
            && let Some(node) = given.head.fields.text(SPAWN_NODE)
        {
            span.record("node", node);
        }
        if self.repeated {
            given.head.fields.push(REPLAYED, "true");
        }
        given
    }

    async fn await_nodes(&self, shared: &Arc<Shared>, tracker: &Arc<Tracker>) -> Answer {
        let (config, metrics) = (&self.config, &shared.metrics);
        if config.writes.ack == Ack::Queued {
            metrics.accepted.inc();
            // The client does not wait for a node.
            return self.accepted(shared, &tracker.wait_for(|reports| Some(reports.to_vec())).await);
        }
        let answer = match self.await_decision(shared, tracker).await {
            Ok(answer) => answer,
            Err(reports) if self.takes_202 && !is_given_up(&reports) => {
                metrics.accepted.inc();
                return self.accepted(shared, &reports);
            }
            Err(_) => {
                return self.refused(
                    shared,
                    StatusCode::GATEWAY_TIMEOUT,
                    "The write is stored, but its outcome is not known",
                );
            }
        };
        if config.mode == Mode::Primary && shared.term.is_none() {
            // Without the primary's answer, the other nodes could not learn the ids that the client is about to get.
            // A leader commits before any answer.
            shared.commit().await;
        }
        metrics.answered.inc();
        match to_client(&answer) {
            Some(Answer { head, body: ClientBody::Relayed { chunks, length }, upgrade })
                if self.required.are_several() =>
            {
                let chunks = self.end_after_acks(shared, tracker, chunks, length, answer.status);
                Answer { head, body: ClientBody::Relayed { chunks, length }, upgrade }
            }
            Some(given) => given,
            None if self.takes_202 => self.accepted(shared, &tracker.reports()),
            None => self.refused(
                shared,
                StatusCode::BAD_GATEWAY,
                "The node's response to the write cannot be read",
            ),
        }
    }

    /// The answer for the client, or else the reports so far.
    async fn await_decision(
        &self,
        shared: &Shared,
        tracker: &Tracker,
    ) -> Result<Arc<WriteResponse>, Vec<Report>> {
        let config = &self.config;
        let deadline = Instant::now()
            + match config.mode {
                Mode::Broadcast => config.timeout,
                Mode::Primary if self.takes_202 => config.timeout.min(config.writes.timeout),
                Mode::Primary => config.writes.timeout,
            };
        let decide =
            |reports: &[Report]| match self.required.weigh(shared, tracker, reports, |acks| acks.decide()) {
                Decided::Answer(at) => Some(Ok(reports[at].answer.clone()?)),
                Decided::Wait => None,
                Decided::Impossible => Some(Err(reports.to_vec())),
            };
        // It lives to the end, because the tracker keeps answers only while a client waits.
        let mut decision = std::pin::pin!(tracker.wait_with_interim(|head| self.early.send(head), decide));
        if let Ok(decided) = timeout_at(deadline, decided(shared, tracker, &mut decision)).await {
            return decided;
        }
        let reports = tracker.reports();
        if config.mode == Mode::Broadcast
            && config.writes.unanimous_answer
            && let Some(at) =
                self.required.weigh(shared, tracker, &reports, |acks| acks.refusal_of_majority())
            && !is_from_starting_node(shared, &reports[at])
            && let Some(refusal) = reports[at].answer.clone()
            && shared.driver().reject(self.sequence, refusal.clone(), true).await
        {
            return Ok(refusal);
        }
        Err(reports)
    }

    /// Passes a streamed answer on, but its end only when enough nodes have finished with the same class of status.
    fn end_after_acks(
        &self,
        shared: &Arc<Shared>,
        tracker: &Arc<Tracker>,
        mut parts: Parts,
        length: Option<u64>,
        status: StatusCode,
    ) -> Parts {
        let (client, passed_on) = mpsc::channel(1);
        let (shared, tracker, required) = (shared.clone(), tracker.clone(), self.required.clone());
        let longest = self.config.writes.timeout;
        tokio::task::spawn_local(async move {
            // With a declared length, the last part is the end.
            let (mut held, mut left) = (Vec::new(), length);
            while let Some(part) = parts.recv().await {
                if let Ok(Piece::Data(data)) = &part {
                    left = left.map(|left| left.saturating_sub(data.len() as u64));
                }
                if left == Some(0) || matches!(part, Ok(Piece::Trailers(_))) {
                    held.push(part);
                } else if client.send(part).await.is_err() {
                    return;
                }
            }
            let are_enough = |reports: &[Report]| {
                required.weigh(&shared, &tracker, reports, |acks| acks.have_finished(status.as_u16()))
            };
            let confirmed = tokio::select! {
                confirmed = timeout(longest, decided(&shared, &tracker, tracker.wait_for(are_enough))) => confirmed,
                () = client.closed() => return,
            };
            if confirmed != Ok(true) {
                held = vec![Err(io::Error::other("too few nodes finished the write"))];
            }
            for part in held {
                let _ = client.send(part).await;
            }
        });
        passed_on
    }

    fn location(&self, shared: &Shared) -> String {
        format!(
            "{}/updates/{}",
            self.config.writes.status_url.as_ref().unwrap_or(&shared.api_url),
            self.sequence
        )
    }

    /// 202: the write is stored, and `Location` reports its progress.
    fn accepted(&self, shared: &Shared, reports: &[Report]) -> Answer {
        let location = self.location(shared);
        let answered: serde_json::Map<String, serde_json::Value> = reports
            .iter()
            .filter_map(|report| {
                Some((report.node.to_string(), json!(report.answer.as_ref()?.status.as_u16())))
            })
            .collect();
        let body =
            json!({"success": true, "sequence": self.sequence.0, "location": location, "answered": answered});
        let mut given = json_answer(StatusCode::ACCEPTED, &body);
        given.head.fields.push("location", location);
        given
    }

    /// An error instead of a 202, which clients would take for success.
    fn refused(&self, shared: &Shared, status: StatusCode, message: &str) -> Answer {
        shared.metrics.refused.inc();
        let info = format!(
            "It may have been applied, or may yet be, so a retry could apply it twice: see {}",
            self.location(shared)
        );
        reply::refused(&Refusal::new(status, message, info))
    }
}

/// Whether attempts have failed, and each node that was tried has ended the write without an answer.
fn is_given_up(reports: &[Report]) -> bool {
    let is_last = |at: usize| reports[at + 1..].iter().all(|later| later.node != reports[at].node);
    reports.iter().any(|own| !own.finished)
        && (0..reports.len())
            .filter(|at| is_last(*at))
            .all(|at| reports[at].finished && reports[at].status == 0)
}

type Parts = mpsc::Receiver<io::Result<Piece>>;

/// A node's answer for the client; `None` if it is incomplete, or was too large to be kept and another client got it.
fn to_client(answer: &WriteResponse) -> Option<Answer> {
    let mut body = match &answer.body {
        ResponseBody::Whole(bytes) => {
            ClientBody::Whole(Some(bytes.clone()).filter(|bytes| !bytes.is_empty()))
        }
        ResponseBody::Streamed(chunks) => {
            let length = answer.headers.text(framing::LENGTH).and_then(|length| length.parse().ok());
            ClientBody::Relayed {
                chunks: chunks.lock().unwrap_or_else(PoisonError::into_inner).take()?,
                length,
            }
        }
    };
    let mut fields = answer.headers.copy(|_| true);
    if let Some(trailers) = trailers::take(&mut fields) {
        body = ClientBody::WithTrailers(WithTrailers::new(body, trailers));
    }
    let reason = fields.text(SPAWN_REASON).map(Into::into);
    fields.remove(SPAWN_REASON);
    Some(Answer {
        head: AnswerHead { status: answer.status, reason, version: Version::Http11, fields },
        body,
        upgrade: None,
    })
}

/// Whether a refusal only says that its node is not ready, which is no reason to reject the write.
fn is_from_starting_node(shared: &Shared, refusal: &Report) -> bool {
    shared.table.load().get(&refusal.node).is_some_and(|entry| entry.node_state.is_starting(refusal.status))
}
