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
use tokio::time::timeout;

use update_log::{Report, ResponseBody, Tracker, WriteResponse};

use super::ack::{RequiredAcks, decided};
use crate::config::{Ack, ReloadableConfig};
use crate::refusal::Refusal;
use crate::response::body::ClientBody;
use crate::response::reply::{self, Answer, json_answer};
use crate::sequencer::Sequencer;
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
    /// Whether the client or the owner has asked for a 202 in place of a late response.
    pub(super) takes_202: bool,
    pub(super) early: Early,
}

impl StoredWrite {
    /// Answers the client.
    pub async fn answer(self, sequencer: &Arc<Sequencer>, span: &tracing::Span) -> Answer {
        span.record("sequence", self.sequence.0);
        let mut given = match (&self.answer, &self.tracker) {
            (None, Some(AwaitedTracker(tracker))) => self.await_nodes(sequencer, tracker).await,
            // There is none if the leader that had it is gone, or if it was too large to keep.
            (answer, _) => {
                answer.as_deref().and_then(to_client).unwrap_or_else(|| self.without_answer(sequencer, &[]))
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

    async fn await_nodes(&self, sequencer: &Arc<Sequencer>, tracker: &Arc<Tracker>) -> Answer {
        let (config, metrics) = (&self.config, &sequencer.shared.metrics);
        if config.writes.ack == Ack::Queued {
            // The client does not wait for a node.
            return self.accepted(sequencer, &tracker.wait_for(|reports| Some(reports.to_vec())).await);
        }
        let answer = match self.await_decision(sequencer, tracker).await {
            Ok(answer) => answer,
            Err(reports) if is_given_up(&reports) => return self.outcome_unknown(sequencer),
            Err(reports) => return self.without_answer(sequencer, &reports),
        };

        // If a crash lost this response, another node would respond again, with other ids than the client has. A
        // leader has committed it already.
        if sequencer.term.is_none() && sequencer.log.sync_records().await.is_err() {
            return self.outcome_unknown(sequencer);
        }
        metrics.answered.inc();
        match to_client(&answer) {
            Some(Answer { head, body: ClientBody::Relayed { chunks, length }, upgrade })
                if self.required.are_several() =>
            {
                let chunks = self.end_after_acks(sequencer, tracker, chunks, length, answer.status);
                Answer { head, body: ClientBody::Relayed { chunks, length }, upgrade }
            }
            Some(given) => given,
            None => self.without_answer(sequencer, &tracker.reports()),
        }
    }

    /// The answer for the client, or else the reports so far.
    async fn await_decision(
        &self,
        sequencer: &Sequencer,
        tracker: &Tracker,
    ) -> Result<Arc<WriteResponse>, Vec<Report>> {
        let config = &self.config;
        let patience =
            if self.takes_202 { config.timeout.min(config.writes.timeout) } else { config.writes.timeout };
        let decide =
            |reports: &[Report]| match self.required.weigh(sequencer, tracker, reports, |acks| acks.decide())
            {
                Decided::Answer(at) => Some(Ok(reports[at].answer.clone()?)),
                Decided::Wait => None,
                Decided::Impossible => Some(Err(reports.to_vec())),
            };
        // It lives to the end, because the tracker keeps answers only while a client waits.
        let mut decision = std::pin::pin!(tracker.wait_with_interim(|head| self.early.send(head), decide));
        timeout(patience, decided(sequencer, tracker, &mut decision))
            .await
            .unwrap_or_else(|_| Err(tracker.reports()))
    }

    /// Passes a streamed answer on, but its end only when enough nodes have finished with the same class of status.
    fn end_after_acks(
        &self,
        sequencer: &Arc<Sequencer>,
        tracker: &Arc<Tracker>,
        mut parts: Parts,
        length: Option<u64>,
        status: StatusCode,
    ) -> Parts {
        let (client, passed_on) = mpsc::channel(1);
        let (sequencer, tracker, required) = (sequencer.clone(), tracker.clone(), self.required.clone());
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
                required.weigh(&sequencer, &tracker, reports, |acks| acks.have_finished(status.as_u16()))
            };
            let confirmed = tokio::select! {
                confirmed = timeout(longest, decided(&sequencer, &tracker, tracker.wait_for(are_enough))) => confirmed,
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

    fn location(&self, sequencer: &Sequencer) -> String {
        format!(
            "{}/updates/{}",
            self.config.writes.status_url.as_ref().unwrap_or(&sequencer.shared.api_url),
            self.sequence
        )
    }

    /// 202: the write is stored, and `Location` reports its progress.
    fn accepted(&self, sequencer: &Sequencer, reports: &[Report]) -> Answer {
        sequencer.shared.metrics.accepted.inc();
        let location = self.location(sequencer);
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

    /// Clients take 202 for success, so only those get it that expect it.
    fn without_answer(&self, sequencer: &Sequencer, reports: &[Report]) -> Answer {
        if self.takes_202 { self.accepted(sequencer, reports) } else { self.outcome_unknown(sequencer) }
    }

    fn outcome_unknown(&self, sequencer: &Sequencer) -> Answer {
        sequencer.shared.metrics.refused.inc();
        let message = "The write is stored, but its outcome is not known";
        let info = format!(
            "It may have been applied, or may yet be, so a retry could apply it twice: see {}",
            self.location(sequencer)
        );
        reply::refused(&Refusal::new(StatusCode::GATEWAY_TIMEOUT, message, info))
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
