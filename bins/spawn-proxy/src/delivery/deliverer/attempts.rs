//! The deliverer's attempts: starts those that are due, and acts on their results.

use std::sync::Arc;
use std::time::Duration;

use common::queue::Sequence;
use futures_util::FutureExt;
use update_log::{DeliveryOutcome, Write};

use super::Deliverer;
use crate::delivery::attempt::{self, Attempt, AttemptResult};
use crate::delivery::gate::Gate;
use crate::delivery::retry::AttemptOutcome;
use crate::delivery::schedule::NextAction;
use crate::delivery::window::WindowEntry;

impl Deliverer {
    /// Sends the writes that are due. Returns the time until the next one is due.
    pub(super) fn send_due(&mut self) -> Option<Duration> {
        let (worker, live, config) = (self.worker.clone(), self.live.clone(), self.worker.config());
        self.turns.mark_unchanged();
        let gate = Gate::new(worker.shared.judge(), &config, &live, self.schedule.unfinished());
        while live.is_healthy() {
            let now = self.now();
            let may_go = |sequence| {
                let passes = self.window.get(sequence).is_none_or(|one| gate.lets_pass(&one.write));
                self.is_gated |= !passes;
                passes
            };
            match self.schedule.next(now, live.outcome_counts(), may_go) {
                NextAction::Send(sequence, number) => self.send(sequence, number, Vec::new()),
                NextAction::Instead(sequence, number) => {
                    let before = self.schedule.unfinished().take_while(|earlier| *earlier < sequence);
                    let refused = before.filter_map(|earlier| self.as_dead_letter(earlier)).collect();
                    self.send(sequence, number, refused);
                }
                NextAction::Wait(until) => return until.map(|until| until.saturating_sub(now)),
            }
        }
        None
    }

    /// Sends a write. If the node accepts it, the `refused` ones become dead letters.
    fn send(&mut self, sequence: Sequence, number: u32, refused: Vec<(Arc<Write>, DeliveryOutcome)>) {
        let Some(WindowEntry { write, earlier, .. }) = self.window.get_mut(sequence) else {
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
            live: self.live.clone(),
            write: write.clone(),
            lockstep: self.lockstep.clone(),
            number,
            failures: self.schedule.failures(sequence),
            config: Arc::clone(&self.worker.config()),
            earlier: std::mem::take(earlier),
        };
        self.has_records = false;
        self.attempts.push(Box::pin(attempt::run(attempt)));
    }

    pub(super) fn finished(
        &mut self,
        AttemptResult { sequence, outcome, status, error, overtaken, dead_letters, earlier }: AttemptResult,
    ) {
        self.has_records = true;
        self.window
            .get_mut(sequence)
            .into_iter()
            .zip([earlier])
            .for_each(|(one, earlier)| one.earlier = earlier);
        if !error.is_empty() {
            self.window.failed(sequence, status, error);
        }
        let now = self.now();
        self.schedule.done(sequence, outcome, now, &mut self.rng);
        if outcome == AttemptOutcome::Finished {
            self.take_out(sequence);
            dead_letters.into_iter().for_each(|refused| self.give_up(refused));
            if !overtaken.is_empty() {
                self.dead_letters.remove(&overtaken);
            }
            self.live.set_queue_error(None);
        }
    }

    /// Writes the results that no further attempt has written, so that a kill of the proxy does not lose them.
    pub(super) fn write_records(&mut self) {
        if std::mem::take(&mut self.has_records) {
            self.worker.shared.log.write_records().now_or_never();
            self.lockstep.rest();
        }
    }

    /// After a health check, decides whether the failures before it count against the writes.
    pub(super) fn apply_health_check(&mut self) {
        let error = self.checks.borrow_and_update().error.clone();
        if error.is_some() {
            self.live.set_queue_error(error);
            self.schedule.node_failed_check(self.live.outcome_counts());
            return;
        }
        for sequence in self.schedule.node_passed_check(self.now(), self.live.outcome_counts()) {
            if let Some((write, dead)) = self.as_dead_letter(sequence) {
                self.worker.shared.log.record_outcome(&self.live.id, &write, dead);
                self.worker.shared.in_court(|court| court.gave_up(sequence));
            }
            self.give_up(sequence);
        }
    }

    /// The dead letter to record when giving up on a write.
    fn as_dead_letter(&self, sequence: Sequence) -> Option<(Arc<Write>, DeliveryOutcome)> {
        self.window.as_dead_letter(sequence, self.schedule.attempts(sequence))
    }

    /// Moves past a write that the log has recorded as a dead letter.
    fn give_up(&mut self, sequence: Sequence) {
        let (attempts, key) = (self.schedule.attempts(sequence), self.schedule.key(sequence).cloned());
        self.schedule.finish(sequence, self.now());
        let Some(one) = self.take_out(sequence) else { return };
        self.live.add_missing(sequence.0);
        key.into_iter().for_each(|key| self.dead_letters.insert(key, sequence));
        tracing::error!(node = %self.live.id, %sequence, attempts, error = %one.last_error,
            "giving up on a write: it is now a dead letter");
    }
}
