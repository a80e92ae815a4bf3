//! One attempt to deliver one write to one node, from sending it to recording the result.

use std::cell::Cell;
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::Ordering::SeqCst;
use std::time::{Duration, Instant};

use common::queue::Sequence;
use replication::{Delivery, Fingerprint, Turn};
use tokio::sync::OwnedMutexGuard;
use tracing::Instrument;
use update_log::{DeliveryOutcome, DeliveryState, LogError, Report, Tracker, Write, WriteResponse};

use super::dead_letters::SequenceList;
use super::lockstep::Lockstep;
use super::receive::{Ending, Receiver};
use super::retry::{AttemptOutcome, is_final};
use crate::config::ordering::Ordering;
use crate::config::trace;
use crate::config::{Mode, ReloadableConfig};
use crate::sequencer::Sequencer;
use crate::state::Shared;
use crate::state::worker::Worker;
use crate::upstream::pool::ExchangeError;
use crate::upstream::state::{NodeState, RequestKind};

/// Pause before recording a result again, if the log failed.
pub(super) const RECORD_RETRY_DELAY: Duration = Duration::from_secs(1);

/// The inputs of one delivery attempt.
pub(super) struct Attempt {
    /// The worker thread that runs it.
    pub worker: Rc<Worker>,
    /// The log that has the write.
    pub sequencer: Arc<Sequencer>,
    /// The node.
    pub node_state: Arc<NodeState>,
    /// The write.
    pub write: Arc<Write>,
    pub lockstep: Rc<Lockstep>,
    /// Held while it is this node's [turn](super::baton).
    pub baton: Cell<Option<OwnedMutexGuard<()>>>,
    /// The number of this attempt, from 1.
    pub number: u32,
    /// See [`SETTLED`](beside::protocol::SETTLED). It holds once this attempt is announced.
    pub settled: u64,
    /// Earlier failures that count against the write.
    pub failures: u32,

    /// Dead letters that this write overtakes if the node accepts it.
    pub overtakes: SequenceList,
    /// Earlier writes that become dead letters if the node accepts this one.
    pub refused: Vec<(Arc<Write>, DeliveryOutcome)>,
    /// The order in which the write is delivered.
    pub ordering: Ordering,
    /// The configuration when it began.
    pub config: Arc<ReloadableConfig>,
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
    /// The overtaken ones that only this attempt has made dead letters.
    pub dead_letters: SequenceList,
    /// Whether this failed write becomes a dead letter at once.
    pub gives_up: bool,
}

/// Makes the attempt, in its own tracing span.
pub(super) async fn run(attempt: Attempt) -> AttemptResult {
    let span = tracing::debug_span!(
        "delivery",
        node = %attempt.node_state.id,
        sequence = attempt.write.sequence.0,
        attempt = attempt.number,
        trace = trace::trace_of(attempt.write.headers.text(trace::TRACEPARENT)),
    );
    attempt.make().instrument(span).await
}

impl Attempt {
    pub(super) fn shared(&self) -> &Shared {
        &self.sequencer.shared
    }

    pub(super) fn result(self, outcome: AttemptOutcome, status: u16, error: String) -> AttemptResult {
        AttemptResult {
            sequence: self.write.sequence,
            outcome,
            status,
            error,
            overtaken: SequenceList::default(),
            dead_letters: SequenceList::default(),
            gives_up: false,
        }
    }

    async fn make(self) -> AttemptResult {
        let sequence = self.write.sequence;
        let log = &self.sequencer.log;
        if !log.begin_attempt(&self.node_state.id, sequence).await {
            return self.result(AttemptOutcome::Finished, 0, String::new());
        }

        self.take_baton().await;
        let leads = self.turn() == Turn::Leads;
        let sent_before = match self.announce().await {
            Ok(sent_before) => sent_before,
            Err(sent_before) => return self.unrecorded(sent_before).await,
        };

        let sent = Instant::now();
        let exchanged = tokio::select! {
            biased;
            exchanged = self.exchange(leads) => exchanged,
            never = self.limit_turn() => match never {},
        };
        self.lockstep.answered_after(sent.elapsed());

        let (mut receiver, large_refusal) = match exchanged {
            Ok(answer) => answer,
            Err(error) => {
                self.pass_baton();
                return self.unanswered(&error, sent_before).await;
            }
        };

        let sequencer = self.sequencer.clone();
        let node_state = self.node_state.clone();
        let result = if self.is_refusal(receiver.status, leads) {
            self.end_with_refusal(&mut receiver, large_refusal, leads, sent_before).await
        } else {
            self.end_with_response(&mut receiver, leads, sent_before).await
        };
        receiver.release(&sequencer, &node_state);
        result
    }

    async fn end_with_refusal(
        self,
        receiver: &mut Receiver,
        large_refusal: Option<WriteResponse>,
        leads: bool,
        sent_before: u64,
    ) -> AttemptResult {
        let status = receiver.status;
        tracing::debug!(status = status.as_u16(), "refused");
        self.pass_baton();

        let kind = RequestKind::of_write(&self.write.method);
        if is_final(status) {
            self.node_state.answered(kind);
        } else {
            self.node_state.failed(kind);
        }

        if self.refusal_stands(status, leads).await {
            return self.accepted(receiver, large_refusal).await;
        }
        let refusal = large_refusal.unwrap_or_else(|| receiver.take_answer().0);
        self.refused(refusal, sent_before).await
    }

    async fn end_with_response(
        self,
        receiver: &mut Receiver,
        leads: bool,
        sent_before: u64,
    ) -> AttemptResult {
        let status = receiver.status;

        // The status alone proves nothing: Git, for example, sends 200 first and stores the data afterwards.
        if receiver.ending == Ending::BrokeOff && status.as_u16() < 400 {
            let error = ExchangeError::Broken {
                node: self.node_state.id.clone(),
                reason: format!("its response ({status}) broke off"),
                status: None,
                is_malformed: false,
            };
            return self.unanswered(&error, sent_before).await;
        }

        tracing::debug!(status = status.as_u16(), "delivered");
        self.node_state.answered(RequestKind::of_write(&self.write.method));
        if leads {
            self.report_new_resource(receiver);
        }
        self.accepted(receiver, None).await
    }

    fn is_refusal(&self, status: http::StatusCode, leads: bool) -> bool {
        let is_denial = replication::is_denial(status.as_u16()) && !self.is_cache_purge();
        let is_still_at_work = status == http::StatusCode::CONFLICT && self.is_in_doubt();

        !is_final(status) || is_denial || is_still_at_work || leads && self.is_failed_condition(status)
    }

    /// A cache responds with 404 if it did not have the page, which each node decides for itself.
    pub(super) fn is_cache_purge(&self) -> bool {
        self.write.method == "PURGE"
    }

    pub(super) fn delivery(&self) -> Delivery<'_> {
        Delivery { node: &self.node_state.id, sequence: self.write.sequence.0 }
    }

    /// What becomes of the node's response.
    pub(super) fn turn(&self) -> Turn {
        self.sequencer.driver.turn(self.delivery())
    }

    pub(super) fn is_in_doubt(&self) -> bool {
        !self.is_applied_once() && self.sequencer.driver.inspect(|group| group.is_in_doubt(self.delivery()))
    }

    /// Whether a wrapper responds to any repeat, in the place of the service.
    pub(super) fn is_applied_once(&self) -> bool {
        self.node_state.wrapper.applies_once(self.write.sequence.0)
    }

    pub(super) fn is_idempotent(&self) -> bool {
        self.config.rules.is_idempotent(&self.write.method, &self.write.target)
    }

    pub(super) fn is_repeatable(&self) -> bool {
        is_repeatable(&self.config, &self.node_state, &self.write)
    }

    /// Puts on record that the write goes out, and with it the results of earlier ones. Returns the newest write
    /// that the node may have applied before; as an error, if the write must not be sent.
    async fn announce(&self) -> Result<u64, u64> {
        let log = &self.sequencer.log;
        log.announce_attempt(&self.node_state.id, self.write.sequence);

        // Before the record is written, so that other proxies learn of it with the same commit.
        let is_one_order = self.config.writes.ordering_rules.is_one_order();
        let newest_sent = if is_one_order { self.write.sequence.0 } else { 0 };
        let sent_before = self.node_state.role.sent.fetch_max(newest_sent, SeqCst);
        let written = if self.sequencer.syncs_attempts() { log.sync_records() } else { log.write_records() };

        // A node that waits for its turn would let the commit that it has reserved wait in vain.
        let term = self.sequencer.term.as_deref().filter(|_| is_one_order && !self.takes_turns());
        self.lockstep.announced(term);

        // Where repeats do no harm, a full disk need not stop the deliveries, which are what lets the log free space.
        let is_recorded = written.await.is_ok();
        if is_recorded || self.config.mode == Mode::Broadcast { Ok(sent_before) } else { Err(sent_before) }
    }

    /// Sends the write and reads the answer. A refusal that is too large to keep comes back as a stream.
    async fn exchange(&self, leads: bool) -> Result<(Receiver, Option<WriteResponse>), ExchangeError> {
        let mut receiver = self.send(leads).await?;
        let status = receiver.status;
        let is_refusal = self.is_refusal(status, leads);

        let mut large_refusal = None;
        let offer = |answer| {
            let Some(tracker) = self.tracker_of_waiting_client(leads) else { return false };
            if is_refusal {
                large_refusal = Some(answer);
            } else {
                tracker.report(self.beginning_of(answer, status.as_u16()));
            }
            true
        };

        let is_abandoned = |has_reader| self.is_abandoned(has_reader);
        let holds_answer = self.config.mode == Mode::Primary || is_refusal;
        receiver.read(&self.sequencer, self.config.writes.timeout, holds_answer, offer, is_abandoned).await;
        Ok((receiver, large_refusal))
    }

    /// `None` unless a client waits for the write, and may get this node's answer.
    fn tracker_of_waiting_client(&self, leads: bool) -> Option<&Tracker> {
        let tracker = self.write.tracker.as_deref().filter(|tracker| tracker.is_awaited(true))?;
        (leads && self.turn() != Turn::Follows).then_some(tracker)
    }

    /// The report of an answer that goes on as a stream.
    fn beginning_of(&self, answer: WriteResponse, status: u16) -> Report {
        Report {
            node: self.node_state.id.clone(),
            attempt: self.number,
            status,
            finished: true,
            begun: true,
            caught_up: self.node_state.role.is_trusted(),
            rejected: false,
            digest: 0,
            answer: Some(Arc::new(answer)),
        }
    }

    /// Whether it is no use to wait for the end of a stream: its client has left, and it has not ended on any node.
    fn is_abandoned(&self, has_reader: bool) -> bool {
        let mut was_endless = None;
        self.sequencer.log.outcomes(self.write.sequence, &mut |own| {
            if own.progress.state == DeliveryState::Delivered {
                let is_endless = Fingerprint::from_bits(own.progress.evidence.fingerprint).is_endless();
                was_endless = was_endless.max(Some(is_endless));
            }
        });

        was_endless.unwrap_or_else(|| match self.is_streamed() {
            Some(is_ours) => is_ours && !has_reader,
            None => !self.client_still_waits(),
        })
    }
}

/// Whether it does no harm to send this write to this node twice.
pub(super) fn is_repeatable(config: &ReloadableConfig, node_state: &NodeState, write: &Write) -> bool {
    config.is_repeatable(&write.method, &write.target) || node_state.wrapper.applies_once(write.sequence.0)
}

/// Whether recording again is of no use.
pub(super) fn is_lasting(error: &LogError) -> bool {
    matches!(error, LogError::Closed | LogError::Node(_))
}
