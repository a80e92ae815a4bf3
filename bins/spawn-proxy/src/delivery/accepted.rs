//! Ends an attempt that the node gave a final answer to: has the answer judged, and records the delivery.

use std::sync::Arc;
use std::time::Duration;

use http::Method;
use tokio::time::{Instant, timeout, timeout_at};
use update_log::{DeliveryOutcome, Report, WriteResponse};

use super::answers;
use super::attempt::{Attempt, AttemptResult, RECORD_RETRY_DELAY, is_lasting};
use super::receive::{Ending, Receiver};
use super::retry::AttemptOutcome;
use crate::config::Mode;
use crate::judge::fingerprint::Fingerprint;
use crate::judge::{Answered, Judge, Turn};
use crate::rules::path;

/// A node that answers later than this has other times in its answer than the rest.
const LATE: Duration = Duration::from_secs(1);
/// Interval for asking again whose turn it is, besides when the judge says so.
const TURN_INTERVAL: Duration = Duration::from_millis(100);

impl Attempt {
    pub(super) async fn accepted(mut self, receiver: &mut Receiver) -> AttemptResult {
        let shared = self.shared().clone();
        for (write, dead) in &self.refused {
            shared.log.record_outcome(&self.live.id, write, dead.clone());
            shared.in_court(|court| court.gave_up(write.sequence));
        }
        self.overtake().await;
        self.judge(shared.judge(), receiver).await;
        let dead_letters = self.refused.iter().map(|(write, _)| write.sequence).collect();
        let overtaken = std::mem::take(&mut self.overtakes);
        AttemptResult { overtaken, dead_letters, ..self.result(AttemptOutcome::Finished, 0, String::new()) }
    }

    /// Records which dead letters this write overtakes. That must be durable before the log records that the
    /// node accepted the write: otherwise a retry could send an older write after it.
    async fn overtake(&self) {
        let log = &self.shared().log;
        while !self.overtakes.is_empty() {
            let Err(error) =
                log.overtake_dead_letters(&self.live.id, &self.overtakes, self.write.sequence).await
            else {
                return;
            };
            tracing::error!(node = %self.live.id, %error, "cannot record that dead letters are overtaken, retrying");
            if is_lasting(&error) {
                return;
            }
            tokio::time::sleep(RECORD_RETRY_DELAY).await;
        }
    }

    /// If a client is getting a streamed answer: whether it is this node's. The log then keeps that one for
    /// repeated requests, too, even if its node has fallen behind meanwhile.
    fn is_streamed(&self) -> Option<bool> {
        let is_ours = |reports: &[Report]| answers::streaming_node(reports).map(|node| *node == self.live.id);
        self.write.tracker.as_ref()?.look(is_ours)
    }

    async fn judge(&mut self, judge: &Judge, receiver: &mut Receiver) {
        let broken = matches!(receiver.ending, Ending::BrokeOff | Ending::Stalled);
        let is_accepted = receiver.status.as_u16() < 400;
        let late_answers = self.late_answers().await;
        let leads = self.config.mode == Mode::Primary
            && (broken && self.live.role.is_primary() || self.leads_in_the_end(judge).await);
        let learns = self.config.mode == Mode::Primary && !leads && is_accepted;
        if learns {
            self.learn(judge, receiver);
        }
        let (answer, body) = receiver.take_answer();
        if leads && is_accepted && !broken {
            self.keep_reference(judge, &answer.headers, body.as_deref());
        }
        let own = Fingerprint::of(answer.headers.get("location"), body.as_deref(), &self.config.compared);
        let own = own.of_write(self.is_idempotent(), self.write.method == Method::DELETE);
        let is_for_client = match self.config.mode {
            Mode::Primary => leads,
            Mode::Broadcast => self.is_streamed().unwrap_or_else(|| self.may_answer_client()),
        };
        let answered = Answered {
            sequence: self.write.sequence,
            path: path(&self.write.target),
            status: answer.status.as_u16(),
            fingerprint: late_answers.into_iter().fold(own, Fingerprint::and),
            broken,
            late: self.write.appended.is_none_or(|appended| appended.elapsed() > LATE),
            is_for_client,
        };
        let (config, is_stored) = (self.worker.config(), answer.status.is_success());
        if receiver.ending == Ending::BrokeOff {
            self.live.ask_for_check();
        }
        let mut court = judge.court(&config);
        let may_answer = court.answered(&self.live, answered);
        self.record(answer, may_answer);
        drop(court);
        if may_answer && is_stored {
            self.note_target(judge);
        }
    }

    /// Waits for the attempts that timed out: the node is judged on those too, and must not apply one after the
    /// next write.
    async fn late_answers(&mut self) -> Vec<Fingerprint> {
        let mut accepted = Vec::new();
        if !self.earlier.is_empty() {
            let deadline = Instant::now() + self.config.writes.timeout;
            for answer in self.earlier.drain(..) {
                accepted.extend(timeout_at(deadline, answer).await.ok().and_then(Result::ok).flatten());
            }
        }
        accepted
    }

    /// Whether this is the answer that the client gets. A primary that was replaced while it worked waits for the
    /// answer of its successor, unless the client already has the beginning of its own.
    async fn leads_in_the_end(&self, judge: &Judge) -> bool {
        loop {
            let mut turns = judge.turns.subscribe();
            match self.turn() {
                Turn::Waits if self.is_streamed() != Some(true) => {
                    drop(timeout(TURN_INTERVAL, turns.changed()).await)
                }
                turn => return turn != Turn::Follows,
            }
        }
    }

    /// Keeps the sample of targets current that a node is asked for after an absence.
    fn note_target(&self, judge: &Judge) {
        let write = &self.write;
        if write.method == Method::DELETE || write.method.as_str() == "MOVE" {
            judge.recent.remove(&write.target);
        } else if write.method == Method::PUT
            && judge.recent.wants_one()
            && self.config.verify.covers(path(&write.target))
        {
            judge.recent.add(write.target.clone(), &write.headers, write.sequence.0);
        }
    }

    fn record(&self, answer: WriteResponse, caught_up: bool) {
        // In primary mode the answers differ by design, in ways that only the judge sees through.
        let digest = if self.number == 1 && self.config.mode == Mode::Broadcast {
            answers::digest(&answer)
        } else {
            0
        };
        if self.number > 1 && answer.status.is_client_error() {
            self.shared().metrics.maybe_duplicates.inc();
        }
        let finished =
            DeliveryOutcome::Delivered { attempt: self.number, answer: Arc::new(answer), digest, caught_up };
        self.shared().log.record_outcome(&self.live.id, &self.write, finished);
    }
}
