//! Ends an attempt that the node refused or did not answer, as the state machine decides.

use std::convert::identity;
use std::sync::Arc;
use std::sync::atomic::Ordering::SeqCst;
use std::time::SystemTime;

use http::StatusCode;
use replication::{Decision, Event};
use update_log::{FailedAttempt, Write, WriteResponse};

use super::attempt::{Attempt, AttemptResult, RECORD_RETRY_DELAY, is_lasting};
use super::retry::{self, AttemptOutcome};
use crate::config::{Ack, Mode, ReloadableConfig};
use crate::upstream::pool::ExchangeError;
use crate::upstream::state::RequestKind;

impl Attempt {
    /// Whether a refusal is the node's final answer, because the other nodes fail too.
    pub(super) async fn refusal_stands(&self, status: StatusCode, leads: bool) -> bool {
        if leads && status.is_server_error() {
            self.node_state.check(self.config.health.timeout * 2).await;
        }

        let driver = &self.sequencer.driver;
        let mut resumed = driver.resumed.subscribe();
        loop {
            let client_waits = self.client_still_waits();
            let event = Event::Refused {
                delivery: self.delivery(),
                status: status.as_u16(),
                client_waits,
                // Another attempt would only get the same response from the wrapper.
                is_repeatable: self.is_repeatable() && !self.is_applied_once(),
            };
            match driver.send_from(&self.node_state, event, identity) {
                Some(Decision::Wait) => drop(resumed.changed().await),
                decision => return decision == Some(Decision::Final),
            }
        }
    }

    pub(super) async fn refused(self, answer: WriteResponse, sent_before: u64) -> AttemptResult {
        self.take_back(sent_before);

        let backoff = self.config.writes.delivery.backoff;
        let retry_after = retry::retry_after(&answer.headers, SystemTime::now(), self.ordering, backoff);
        let status = answer.status;
        let answer = Arc::new(answer);
        let error = format!("{} responded with {status}", self.node_state.id);
        let decision = self.record_failure(status.as_u16(), error.clone(), Some(answer.clone())).await;

        let is_rejected = decision == Some(Decision::Reject)
            && self.sequencer.driver.reject(self.write.sequence, answer).await;

        let outcome = if is_rejected {
            AttemptOutcome::Finished
        } else if matches!(status, StatusCode::TOO_MANY_REQUESTS | StatusCode::CONFLICT) {
            AttemptOutcome::Throttled { retry_after }
        } else {
            AttemptOutcome::Failed { retry_after }
        };
        self.result(outcome, status.as_u16(), error)
    }

    pub(super) async fn unanswered(self, error: &ExchangeError, sent_before: u64) -> AttemptResult {
        if !retry::was_sent(error) {
            return self.unsent(error, sent_before).await;
        }

        tracing::debug!(%error, "failed");
        self.node_state.failed(RequestKind::of_write(&self.write.method));
        if matches!(error, ExchangeError::Broken { is_malformed: false, .. }) {
            // It may have crashed, and be back before any check notices.
            self.node_state.role.went_away();
        }

        self.sequencer.driver.send_from(&self.node_state, Event::Unanswered(self.delivery()), drop);
        let decision = self.record_failure(0, error.to_string(), None).await;

        // A forwarded port drops every connection while its service is down, which must not count against the write.
        self.node_state.check(self.config.health.timeout * 2).await;

        let failed = self.result(AttemptOutcome::Failed { retry_after: None }, 0, error.to_string());
        AttemptResult { gives_up: decision == Some(Decision::GiveUp), ..failed }
    }

    async fn unsent(self, error: &ExchangeError, sent_before: u64) -> AttemptResult {
        let sequencer = &self.sequencer;
        let node_state = &self.node_state;

        self.take_back(sent_before);
        node_state.set_queue_error(Some(error.to_string()));
        sequencer.log.end_attempt(&node_state.id, self.write.sequence);

        if matches!(error, ExchangeError::Body(_)) {
            // That does not count as a failure of the node.
            tracing::error!(node = %node_state.id, %error, "cannot read the body of the stored write, retrying");
            tokio::time::sleep(RECORD_RETRY_DELAY).await;
        } else if error.is_shortage() {
            tracing::debug!(%error, "not sent, because the proxy is short of descriptors or ports");
        } else {
            tracing::debug!(%error, "not sent");
            node_state.unreachable();
            sequencer.nodes_changed();
        }
        self.result(AttemptOutcome::Unsent, 0, String::new())
    }

    /// The log cannot store that the write goes out, so after a crash the node would get it again unnoticed.
    pub(super) async fn unrecorded(self, sent_before: u64) -> AttemptResult {
        self.pass_baton();
        self.take_back(sent_before);
        self.sequencer.log.end_attempt(&self.node_state.id, self.write.sequence);
        self.node_state
            .set_queue_error(Some("the update log cannot be written, so deliveries wait".to_owned()));

        tokio::time::sleep(RECORD_RETRY_DELAY).await;
        self.result(AttemptOutcome::Unsent, 0, String::new())
    }

    /// The node has not applied this attempt, so its reads cannot show it.
    fn take_back(&self, sent_before: u64) {
        self.node_state.role.sent.store(sent_before, SeqCst);
        self.shared().signals.progressed();
    }

    /// Records a failure durably, so that this attempt number is not reused, and asks what follows from it.
    async fn record_failure(
        &self,
        status: u16,
        error: String,
        answer: Option<Arc<WriteResponse>>,
    ) -> Option<Decision> {
        self.node_state.set_queue_error(Some(error.clone()));
        let failure = FailedAttempt { attempt: self.number, failures: self.failures, status, error, answer };
        while let Err(error) =
            self.sequencer.log.failed(&self.node_state.id, self.write.sequence, failure.clone()).await
        {
            tracing::error!(node = %self.node_state.id, %error, "cannot record a failed delivery, retrying");
            if is_lasting(&error) {
                return None;
            }
            tokio::time::sleep(RECORD_RETRY_DELAY).await;
        }

        let event =
            Event::Failed { delivery: self.delivery(), client_waits: self.client_wants_refusal(status) };
        self.sequencer.driver.send_from(&self.node_state, event, identity)
    }

    /// Whether the write may be rejected for the sake of its client. In broadcast mode it rather waits for a node
    /// that is starting, as it does for one that is down.
    fn client_wants_refusal(&self, status: u16) -> bool {
        let waits_for_node = self.config.mode == Mode::Broadcast && self.node_state.is_starting(status);
        self.client_still_waits() && !waits_for_node
    }

    pub(super) fn client_still_waits(&self) -> bool {
        has_waiting_client(&self.write, &self.config)
    }
}

/// Whether the client is still waiting for an answer, and has not received a 202. One that has
/// not begun to wait is expected to for half of `--timeout`.
pub(super) fn has_waiting_client(write: &Write, config: &ReloadableConfig) -> bool {
    let is_new = write.appended.is_some_and(|appended| appended.elapsed() < config.timeout / 2);
    config.writes.ack != Ack::Queued
        && write.tracker.as_ref().is_some_and(|tracker| tracker.is_awaited(is_new))
}
