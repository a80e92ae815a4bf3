//! The deliverer's attempts: starts those that are due, and acts on their results.

use std::sync::Arc;
use std::time::Duration;

use common::queue::Sequence;
use futures_util::FutureExt;
use replication::Delivery;
use update_log::{DeliveryOutcome, DeliveryState, UpdateLog, Write};

use super::Deliverer;
use crate::config::{Mode, ReloadableConfig};
use crate::sequencer::delivery::attempt::{self, Attempt, AttemptResult};
use crate::sequencer::delivery::failed::has_waiting_client;
use crate::sequencer::delivery::retry::{AttemptOutcome, PAUSE_BEFORE_LAST_ATTEMPT};
use crate::sequencer::delivery::schedule::NextAction;
use crate::sequencer::delivery::window::WindowEntry;

const MAY_BE_APPLIED: &str =
    "the node gave no response and may have applied the write, so it is not sent again";

impl Deliverer {
    /// Sends the writes that are due. Returns the time until the next one is due.
    pub(super) fn send_due(&mut self) -> Option<Duration> {
        let worker = self.worker.clone();
        let sequencer = self.sequencer.clone();
        let node_state = self.node_state.clone();
        self.resumed.mark_unchanged();

        // The proxy may have started, or the node been listed, while the service still loads its data.
        let awaits_check = worker.config().health.is_configured() || node_state.may_be_wrapped();
        if awaits_check && !node_state.has_been_checked() {
            return None;
        }

        let producers = self.producers();
        let config = worker.config();
        let may_send = |write: &Write| {
            let delivery = Delivery { node: &node_state.id, sequence: write.sequence.0 };
            !may_need_unlearnt_value(write, &producers)
                && (node_state.has_passed_check() || may_go_to_failing_node(&sequencer.log, &config, write))
                && sequencer.driver.may_send(delivery, attempt::is_repeatable(&config, &node_state, write))
        };

        while node_state.is_usable() {
            let now = self.now();
            let mut held = Vec::new();
            let may_go = |sequence| {
                let passes = self.window.get(sequence).is_none_or(|entry| may_send(&entry.write));
                held.extend((!passes).then_some(sequence));
                passes
            };

            let action = self.schedule.next(now, node_state.outcome_counts(), may_go);
            self.is_held |= !held.is_empty();
            match action {
                NextAction::Send(sequence, number) => self.send(sequence, number, Vec::new()),
                NextAction::Instead(sequence, number) => self.send_instead(sequence, number),
                // Later writes may be due now.
                NextAction::Wait(_) if held.into_iter().any(|sequence| self.ends_in_doubt(sequence)) => {}
                NextAction::Wait(until) => return until.map(|until| until.saturating_sub(now)),
            }
        }
        None
    }

    /// Gives up a write that is held back, if the node may have applied it and is never to get it again.
    fn ends_in_doubt(&mut self, sequence: Sequence) -> bool {
        let worker = self.worker.clone();
        let sequencer = self.sequencer.clone();
        let driver = &sequencer.driver;
        let delivery = Delivery { node: &self.node_state.id, sequence: sequence.0 };

        let does_harm_twice = self
            .window
            .get(sequence)
            .is_some_and(|entry| !attempt::is_repeatable(&worker.config(), &self.node_state, &entry.write));
        if !does_harm_twice || !driver.inspect(|group| group.is_in_doubt(delivery)) {
            return false;
        }

        self.window.failed(sequence, 0, MAY_BE_APPLIED.to_owned());
        let dead_letter = self.as_dead_letter(sequence);
        let has_ended =
            dead_letter.is_some_and(|(write, dead)| driver.withhold_repeat(&self.node_state, &write, dead));
        if has_ended {
            self.give_up(sequence);
        }
        has_ended
    }

    /// The unfinished writes whose answers gave clients new values, where the order does not wait for them anyway.
    fn producers(&self) -> Vec<Sequence> {
        if self.ordering_rules.is_one_order() || self.worker.config().mode == Mode::Broadcast {
            return Vec::new();
        }

        let driver = &self.sequencer.driver;
        let newest = driver.inspect(|group| group.newest_tried());
        let answered = self.schedule.unfinished().take_while(|sequence| sequence.0 <= newest);
        answered.filter(|sequence| driver.log.reference(*sequence).is_some()).collect()
    }

    /// Sends a write ahead of those that the node keeps refusing.
    fn send_instead(&mut self, sequence: Sequence, number: u32) {
        let before = self.schedule.unfinished().take_while(|earlier| *earlier < sequence);
        let refused = before.filter_map(|earlier| self.as_dead_letter(earlier)).collect();
        self.send(sequence, number, refused);
    }

    /// Sends a write. If the node accepts it, the `refused` ones become dead letters.
    fn send(&mut self, sequence: Sequence, number: u32, refused: Vec<(Arc<Write>, DeliveryOutcome)>) {
        let Some(WindowEntry { write, .. }) = self.window.get(sequence) else {
            self.schedule.finish(sequence, self.now());
            return;
        };
        let Some(key) = self.schedule.key(sequence) else { return };

        let mut overtakes = self.dead_letters.overtaken_by(key, sequence);
        overtakes.extend(refused.iter().map(|(write, _)| write.sequence));

        let attempt = Attempt {
            overtakes,
            refused,
            ordering: key.ordering,
            worker: self.worker.clone(),
            sequencer: self.sequencer.clone(),
            node_state: self.node_state.clone(),
            write: write.clone(),
            lockstep: self.lockstep.clone(),
            baton: None.into(),
            number,
            settled: self.settled_for(sequence),
            failures: self.schedule.failures(sequence),
            config: Arc::clone(&self.worker.config()),
        };
        self.has_records = false;
        self.attempts.push(Box::pin(attempt::run(attempt)));
    }

    /// Below which write a wrapper may forget its responses. It must keep that to a retried dead letter, so other writes
    /// tell it nothing meanwhile.
    fn settled_for(&self, sequence: Sequence) -> u64 {
        let is_beside_retry = !self.retried.is_empty() && !self.retried.contains(&sequence);
        if is_beside_retry { 0 } else { self.first().unwrap_or(self.read_from).0 }
    }

    /// Acts on the result of an attempt.
    pub(super) fn finished(&mut self, result: AttemptResult) {
        let AttemptResult { sequence, outcome, status, error, overtaken, dead_letters, gives_up } = result;
        self.has_records = true;
        if !error.is_empty() {
            self.window.failed(sequence, status, error);
        }

        let now = self.now();
        let outcome = if status == 0 { self.after_no_response(sequence, outcome) } else { outcome };
        self.schedule.done(sequence, outcome, now, &mut self.rng);

        if outcome == AttemptOutcome::Finished {
            self.take_out(sequence);
            dead_letters.into_iter().for_each(|refused| self.give_up(refused));
            if !overtaken.is_empty() {
                self.dead_letters.remove(&overtaken);
            }
            self.node_state.set_queue_error(None);
        } else if gives_up {
            self.record_dead_letter(sequence);
        }
    }

    /// A repeatable write that no node has accepted gets only one more attempt after one without a response, since it may
    /// crash its handler. That attempt must not fall into the same restart of the node's workers.
    fn after_no_response(&self, sequence: Sequence, outcome: AttemptOutcome) -> AttemptOutcome {
        let config = self.worker.config();
        let is_last_attempt_next = matches!(outcome, AttemptOutcome::Failed { .. })
            && self
                .window
                .get(sequence)
                .is_some_and(|entry| config.is_repeatable(&entry.write.method, &entry.write.target))
            && config.writes.unanimous_answer
            && !is_delivered_anywhere(&self.sequencer.log, sequence);

        if is_last_attempt_next {
            AttemptOutcome::Failed { retry_after: Some(PAUSE_BEFORE_LAST_ATTEMPT) }
        } else {
            outcome
        }
    }

    /// Writes the results that no further attempt has written, so that a kill of the proxy does not lose them.
    pub(super) fn write_records(&mut self) {
        if std::mem::take(&mut self.has_records) {
            self.sequencer.log.write_records().now_or_never();
            self.lockstep.rest();
        }
    }

    /// After a health check, decides whether the failures before it count against the writes.
    pub(super) fn apply_health_check(&mut self) {
        let error = self.checks.borrow_and_update().error.clone();
        if error.is_some() {
            // The queue of a last resort goes on, and has errors of its own.
            let queue_error = if self.node_state.is_usable() { self.last_write_error() } else { error };
            self.node_state.set_queue_error(queue_error);
            self.schedule.node_failed_check(self.node_state.outcome_counts());
            return;
        }

        for sequence in self.schedule.node_passed_check(self.now(), self.node_state.outcome_counts()) {
            self.record_dead_letter(sequence);
        }
    }

    /// Why the last attempt at the first pending write failed.
    fn last_write_error(&self) -> Option<String> {
        let first = self.window.get(self.first()?)?;
        Some(first.last_error.clone()).filter(|error| !error.is_empty())
    }

    fn record_dead_letter(&mut self, sequence: Sequence) {
        if let Some((write, dead)) = self.as_dead_letter(sequence) {
            self.sequencer.driver.give_up(&self.node_state, &write, dead);
        }
        self.give_up(sequence);
    }

    /// The dead letter to record when giving up on a write.
    fn as_dead_letter(&self, sequence: Sequence) -> Option<(Arc<Write>, DeliveryOutcome)> {
        self.window.as_dead_letter(sequence, self.schedule.attempts(sequence))
    }

    /// Moves past a write that the log has recorded as a dead letter.
    fn give_up(&mut self, sequence: Sequence) {
        let attempts = self.schedule.attempts(sequence);
        let key = self.schedule.key(sequence).cloned();
        self.schedule.finish(sequence, self.now());
        let Some(entry) = self.take_out(sequence) else { return };

        self.node_state.add_missing(sequence.0);
        if let Some(key) = key {
            self.dead_letters.insert(key, sequence);
        }

        tracing::error!(node = %self.node_state.id, %sequence, attempts, error = %entry.last_error,
            "giving up on a write: it is now a dead letter");
    }
}

/// Whether the write's client may have had the response to one of the `producers`. The write may then contain a value
/// that the node has yet to learn, whatever the ordering says.
fn may_need_unlearnt_value(write: &Write, producers: &[Sequence]) -> bool {
    let mut earlier = producers.iter().take_while(|producer| **producer < write.sequence);
    earlier.any(|producer| !write.unanswered.contains(*producer))
}

/// Whether a write may be sent to a node that fails its health check.
///
/// Such a node may be starting, and respond to everything with 404 or 500, which would end the write. That loses
/// nothing if the client is told, or if another node has the write. Any other write may have been acknowledged with
/// 202, so it waits for a node that passes its check.
fn may_go_to_failing_node(log: &UpdateLog, config: &ReloadableConfig, write: &Write) -> bool {
    has_waiting_client(write, config) || is_delivered_anywhere(log, write.sequence)
}

fn is_delivered_anywhere(log: &UpdateLog, sequence: Sequence) -> bool {
    let mut is_delivered = false;
    log.outcomes(sequence, &mut |outcome| {
        is_delivered |= outcome.progress.state == DeliveryState::Delivered;
    });
    is_delivered
}
