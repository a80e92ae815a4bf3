//! Ends an attempt that the node gave a final answer to: has the answer judged, and records the delivery.

use std::sync::Arc;
use std::time::{Duration, UNIX_EPOCH};

use http::Method;
use http1::Fields;
use replication::{Answer, Decision, Event, Exchange, Fingerprint, Probe, Turn};
use update_log::{DeliveryOutcome, Report, Write, WriteBody, WriteResponse};

use super::answers;
use super::attempt::{Attempt, AttemptResult, RECORD_RETRY_DELAY, is_lasting};
use super::receive::{Ending, Receiver};
use super::retry::AttemptOutcome;
use crate::config::Mode;
use crate::config::rules::{Class, path};
use crate::sequencer::driver::probes;

impl Attempt {
    /// `streamed` is the answer of a refusal that was too large to keep.
    pub(super) async fn accepted(
        mut self,
        receiver: &mut Receiver,
        streamed: Option<WriteResponse>,
    ) -> AttemptResult {
        let sequencer = self.sequencer.clone();
        for (write, dead) in &self.refused {
            sequencer.driver.give_up(&self.node_state, write, dead.clone());
        }
        self.overtake().await;
        self.report(receiver, streamed).await;

        let dead_letters = self.refused.iter().map(|(write, _)| write.sequence).collect();
        let overtaken = std::mem::take(&mut self.overtakes);
        AttemptResult { overtaken, dead_letters, ..self.result(AttemptOutcome::Finished, 0, String::new()) }
    }

    /// Records which dead letters this write overtakes. That must be durable before the log records that the
    /// node accepted the write: otherwise a retry could send an older write after it.
    async fn overtake(&self) {
        let log = &self.sequencer.log;
        while !self.overtakes.is_empty() {
            let Err(error) =
                log.overtake_dead_letters(&self.node_state.id, &self.overtakes, self.write.sequence).await
            else {
                return;
            };
            tracing::error!(node = %self.node_state.id, %error, "cannot record that dead letters are overtaken, retrying");
            if is_lasting(&error) {
                return;
            }
            tokio::time::sleep(RECORD_RETRY_DELAY).await;
        }
    }

    /// If a client is getting a streamed answer: whether it is this node's. The log then keeps that one for
    /// repeated requests, too, even if its node has fallen behind meanwhile.
    pub(super) fn is_streamed(&self) -> Option<bool> {
        let is_ours =
            |reports: &[Report]| answers::streaming_node(reports).map(|node| *node == self.node_state.id);
        self.write.tracker.as_ref()?.look(is_ours)
    }

    /// Lets the state machine hold back a response whose id has been given out before.
    pub(super) fn report_new_resource(&self, receiver: &Receiver) {
        let exchange = self.exchange_with(receiver.status.as_u16(), &receiver.headers, receiver.own_body());
        let made =
            (self.write.method == Method::POST).then(|| Probe::made_by(self.write.sequence.0, exchange));

        if let Some(made) = made.flatten() {
            self.sequencer.driver.send_from(&self.node_state, Event::Made(self.delivery(), &made), drop);
        }
    }

    async fn report(&self, receiver: &mut Receiver, streamed: Option<WriteResponse>) {
        let driver = &self.sequencer.driver;
        let status = receiver.status.as_u16();
        let leads = self.leads_in_the_end().await;

        // While the role moves, two nodes may think that they lead. Only one of them may set the public ids.
        let _alone =
            (!driver.is_accepted(self.write.sequence)).then(|| driver.lock_write(self.write.sequence));
        let has_ids = self.config.mode == Mode::Primary && status < 400;
        let learns_ids = has_ids && driver.is_accepted(self.write.sequence);

        let has_unpaired_ids = learns_ids && !self.learn(receiver);
        let unread_body = (has_ids && self.has_unread_body(receiver)).then_some(receiver.checksum);
        let (answer, body) = receiver.take_answer();
        if has_ids && !learns_ids && !self.node_state.role.is_out_of_sync() {
            self.keep_reference(&answer.headers, body.as_deref());
        }

        let fingerprint =
            self.fingerprint(&answer, body.as_deref()).with_endless(receiver.ending == Ending::Endless);
        let exchange = self.exchange_with(status, &answer.headers, body.as_deref());
        let answered = Answer {
            method: self.write.method.as_str(),
            path: path(&self.write.target),
            status,
            fingerprint: unread_body.map_or(fingerprint, |checksum| fingerprint.with_unread_body(checksum)),
            made: self.made(exchange, leads),
            has_new_number: self.number > 1 && exchange.has_new_number(),
            has_unpaired_ids,
            is_repeatable: self.is_repeatable(),
            age: self.age(),
        };

        if leads && status >= 500 {
            self.shared().metrics.rejected.inc();
        }

        let event = Event::Answered(self.delivery(), answered);
        driver.send_from(&self.node_state, event, |decision| {
            let is_for_client = decision == Some(Decision::Deliver { is_for_client: true });
            self.record(streamed.unwrap_or(answer), is_for_client);
        });
    }

    /// The time since the write was received. For one from before the last start, only the wall clock tells.
    fn age(&self) -> Duration {
        if let Some(appended) = self.write.appended {
            return appended.elapsed();
        }

        let received = UNIX_EPOCH + Duration::from_millis(self.write.received_ms);
        received.elapsed().unwrap_or_default()
    }

    fn fingerprint(&self, answer: &WriteResponse, body: Option<&[u8]>) -> Fingerprint {
        if self.is_cache_purge() {
            return Fingerprint::OF_CACHE_PURGE;
        }

        let Write { method, target, .. } = &*self.write;
        let fingerprint = Fingerprint::of(answer.headers.get("location"), body, &self.config.compared)
            .of_write(self.is_idempotent(), method == Method::DELETE);

        let mut compared_bodies = self.config.compared_bodies.iter();
        let strict = compared_bodies.find(|(rule, _)| rule.matches(method, target, Class::Write));
        match strict.zip(body) {
            Some(((_, pattern), body)) => {
                fingerprint.with_strict(pattern.find_iter(body).map(|part| part.as_bytes()))
            }
            None => fingerprint,
        }
    }

    fn exchange_with<'a>(&'a self, status: u16, headers: &'a Fields, body: Option<&'a [u8]>) -> Exchange<'a> {
        let write = &self.write;
        Exchange {
            method: write.method.as_str(),
            path: path(&write.target),
            request: if let WriteBody::Memory(request) = &write.body { Some(request) } else { None },
            status,
            location: headers.get("location"),
            answer: body,
        }
    }

    /// The resource that the write has made or deleted. Of the nodes that follow, only a repeat may add its probe.
    fn made(&self, exchange: Exchange<'_>, leads: bool) -> Option<Probe> {
        // With a query, a DELETE need not remove what is at its path.
        let is_partial_deletion = self.write.method == Method::DELETE && self.write.target.contains('?');
        if is_partial_deletion || !leads && self.number == 1 {
            return None;
        }

        let mut probe = Probe::made_by(self.write.sequence.0, exchange)?;
        probe.is_harmless = probes::is_declared_safe(&self.config, &probe.target);
        probes::is_allowed(&self.config, probe.kind, &probe.target)
            .then(|| probes::with_fields(probe, &self.write.headers))
    }

    /// Whether this is the answer that the client gets. A primary that was replaced while it worked waits for the
    /// answer of its successor, unless the client already has the beginning of its own.
    async fn leads_in_the_end(&self) -> bool {
        loop {
            let mut resumed = self.sequencer.driver.resumed.subscribe();
            match self.turn() {
                Turn::Waits if self.is_streamed() != Some(true) => {
                    self.pass_baton();
                    drop(resumed.changed().await);
                }
                turn => return turn != Turn::Follows,
            }
        }
    }

    fn record(&self, answer: WriteResponse, caught_up: bool) {
        let digest = match self.config.mode {
            _ if self.number > 1 || self.is_cache_purge() => 0,
            Mode::Broadcast => answers::digest(&answer),
            // The rest differs by design, in ways that only a fingerprint sees through.
            Mode::Primary => answers::digest_of_status(answer.status),
        };

        if self.number > 1 && answer.status.is_client_error() && !self.is_applied_once() {
            self.shared().metrics.maybe_duplicates.inc();
        }

        let finished =
            DeliveryOutcome::Delivered { attempt: self.number, answer: Arc::new(answer), digest, caught_up };
        self.sequencer.log.record_outcome(&self.node_state.id, &self.write, finished);
    }
}
