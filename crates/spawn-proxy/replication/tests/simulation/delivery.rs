//! Deliveries, with the steps of the real ones.

use std::sync::atomic::Ordering::SeqCst;

use common::delivery::DeliveryState;
use replication::ack::Stage;
use replication::{
    Answer, ComparedFields, Decision, Delivery, Event, Exchange, Fingerprint, Probe, Turn, is_denial,
};

use crate::service::{Data, Response, Write};
use crate::world::World;

/// How far an attempt is.
#[derive(Debug)]
pub(crate) enum Phase {
    InFlight,
    BackingOff,
    Refused(Response),
    Answered(Response),
}

impl World {
    /// Takes the next step of a node's deliveries. Returns whether there was one.
    pub(crate) fn deliver(&mut self, node: usize) -> bool {
        let has_response = |phase: &Phase| !matches!(phase, Phase::InFlight | Phase::BackingOff);
        if !self.log.is_active(node) {
            self.proxy.links[node].attempts.retain(|_, phase| !has_response(phase));
            return false;
        }

        let link = &self.proxy.links[node];
        let mut attempts = link.attempts.iter();
        match attempts.find(|(sequence, phase)| has_response(phase) && !link.held.contains(sequence)) {
            Some((&sequence, _)) => self.report_response(node, sequence),
            None => return self.send_next(node),
        }

        // As in the proxy, a node asks for its next write before the state machine has seen its progress.
        if self.proxy.last_log.is_none() {
            self.send_next(node);
        }
        true
    }

    fn delivery(&self, node: usize, sequence: u64) -> Delivery<'static> {
        Delivery { node: self.log.id(node), sequence }
    }

    /// `None` ends the attempt.
    fn set_phase(&mut self, node: usize, sequence: u64, phase: Option<Phase>) {
        if !matches!(phase, Some(Phase::InFlight)) {
            self.proxy.baton.take_if(|holder| *holder == node);
        }

        let attempts = &mut self.proxy.links[node].attempts;
        match phase {
            Some(phase) => attempts.insert(sequence, phase),
            None => attempts.remove(&sequence),
        };
    }

    fn hold(&mut self, node: usize, sequence: u64, phase: Phase) -> Option<Phase> {
        self.proxy.links[node].held.insert(sequence);
        Some(phase)
    }

    fn report_response(&mut self, node: usize, sequence: u64) {
        let delivery = self.delivery(node, sequence);
        let phase = match self.proxy.links[node].attempts.insert(sequence, Phase::InFlight).unwrap() {
            Phase::Refused(response) => match self.report_refusal(delivery, response.status) {
                Some(Decision::Wait) => self.hold(node, sequence, Phase::Refused(response)),
                Some(_) => Some(Phase::Answered(response)),
                None => self.fail(node, sequence, &response),
            },
            Phase::Answered(response) => match self.proxy.group.turn(self.now, delivery, &self.log) {
                Turn::Waits => self.hold(node, sequence, Phase::Answered(response)),
                Turn::Leads | Turn::Follows => self.finish(node, sequence, &response),
            },
            Phase::InFlight | Phase::BackingOff => unreachable!("the attempt has a response"),
        };
        self.set_phase(node, sequence, phase);
    }

    fn report_refusal(&mut self, delivery: Delivery<'_>, status: u16) -> Option<Decision> {
        let client_waits = self.proxy.clients.waits_for(delivery.sequence);
        let is_repeatable = self.is_repeatable(delivery.sequence);
        self.send(Event::Refused { delivery, status, client_waits, is_repeatable })
    }

    fn is_repeatable(&self, sequence: u64) -> bool {
        self.is_broadcast || self.writes[&sequence].0.is_idempotent()
    }

    /// These wait in vain, since their nodes do not ask again by themselves.
    pub(crate) fn count_held_writes_that_may_go(&self) -> usize {
        let may_go = |node: usize, sequence: u64| {
            let delivery = self.delivery(node, sequence);
            self.proxy.group.may_send(self.now, delivery, self.is_repeatable(sequence), &self.log)
        };
        let count_at = |node: usize| {
            let held = &self.proxy.links[node].held;
            held.iter().filter(|sequence| may_go(node, **sequence)).count()
        };

        (0..self.machines.len()).filter(|node| self.is_usable(*node)).map(count_at).sum()
    }

    /// Returns whether anything has changed.
    fn send_next(&mut self, node: usize) -> bool {
        let Some(sequence) = self.next_due(node).filter(|_| self.is_usable(node)) else { return false };

        let delivery = self.delivery(node, sequence);
        let is_repeatable = self.is_repeatable(sequence);

        if !self.proxy.group.may_send(self.now, delivery, is_repeatable, &self.log) {
            self.proxy.links[node].held.insert(sequence);
            let is_withheld = !is_repeatable && self.proxy.group.is_in_doubt(delivery);
            if is_withheld && self.send(Event::RepeatWithheld(delivery)) == Some(Decision::GiveUp) {
                self.record_dead_letter(node, sequence);
            }
        } else if self.is_down(node) {
            self.check_health(node);
        } else if self.takes_turns(node, sequence) && *self.proxy.baton.get_or_insert(node) != node {
            return false;
        } else {
            self.begin(node, sequence);
        }
        true
    }

    /// The first write that follows no unfinished one, and that the state machine has not held back.
    fn next_due(&self, node: usize) -> Option<u64> {
        let link = &self.proxy.links[node];
        let is_idle = |sequence: &u64| !link.attempts.contains_key(sequence) && !link.held.contains(sequence);

        let last = self.log.last_for(node);
        let window = if self.policy.is_one_order { 1 } else { usize::MAX };
        let pending = self.log.pending(node).take(window).take_while(|sequence| *sequence <= last);
        pending.filter(is_idle).find(|sequence| self.may_overtake(node, *sequence))
    }

    /// In `causal` order, a write follows those that had a response when it arrived, and those to the same path.
    fn may_overtake(&self, node: usize, sequence: u64) -> bool {
        let queue = self.log.queues[node].writes.range(self.log.first_pending(node)..sequence);
        let pending =
            queue.filter(|(_, own)| own.state == DeliveryState::Pending).map(|(earlier, _)| earlier);
        let at_work = self.proxy.links[node].attempts.range(..sequence).map(|(earlier, _)| earlier);

        let write = self.writes[&sequence].0;
        let concurrent = self.log.concurrent.get(&sequence);
        pending.chain(at_work).all(|earlier| {
            concurrent.is_some_and(|all| all.contains(earlier))
                && !write.shares_path_with(self.writes[earlier].0)
        })
    }

    fn takes_turns(&self, node: usize, sequence: u64) -> bool {
        self.weather.has_log_in_redis()
            && !self.is_repeatable(sequence)
            && self.serving().take(3).any(|own| own == node)
    }

    fn begin(&mut self, node: usize, sequence: u64) {
        self.check_repeat(node, sequence);
        self.log.queues[node].in_flight.insert(sequence);
        if !self.is_broadcast {
            self.sync();
        }

        self.set_phase(node, sequence, Some(Phase::InFlight));
        if self.policy.is_one_order {
            self.proxy.links[node].role.sent.store(sequence, SeqCst);
        }

        self.in_proxy_after(1..30, move |world| {
            let sent = world.now;
            let write = world.writes[&sequence].0;
            let fault = world.fault_before_write(node, sequence);
            let machine = &mut world.machines[node];
            let apply = if world.is_broadcast { Data::apply_once } else { Data::apply };
            let mut response = match machine.refusal {
                _ if sent < machine.down_until => Response::of(0),
                (status, until) if sent < until => Response::of(status),
                _ => apply(&mut machine.data, node, sequence, write, sent, machine.is_upgraded),
            };
            response.fault = fault;

            let delay = if write == Write::Import && response.is_stored { 11_000..12_000 } else { 1..30 };
            world.in_proxy_after(delay, move |world| {
                let machine = &mut world.machines[node];
                let is_lost = std::mem::take(&mut machine.loses_next_answer) || sent < machine.down_until;
                let phase = world.receive(node, sequence, if is_lost { Response::of(0) } else { response });
                world.set_phase(node, sequence, phase);
            });
        });
    }

    fn receive(&mut self, node: usize, sequence: u64, response: Response) -> Option<Phase> {
        if !self.log.is_active(node) {
            return None;
        }
        if response.status == 0 {
            self.went_away(node);
            self.send(Event::Unanswered(self.delivery(node, sequence)));
            return self.fail(node, sequence, &response);
        }

        self.proxy.unknown_results.remove(&sequence);
        let delivery = self.delivery(node, sequence);
        let status = response.status;
        let is_conflict = status == 409 && self.proxy.group.is_in_doubt(delivery);
        if matches!(status, 429 | 500..) || is_denial(status) || is_conflict {
            return Some(Phase::Refused(response));
        }

        let leads = self.proxy.group.turn(self.now, delivery, &self.log) == Turn::Leads;
        if let (Some(made), true) = self.made(sequence, &response)
            && leads
        {
            self.send(Event::Made(delivery, &made));
        }
        Some(Phase::Answered(response))
    }

    /// The resource that a write has made, and whether it has a new number.
    fn made(&self, sequence: u64, response: &Response) -> (Option<Probe>, bool) {
        let (method, path) = self.writes[&sequence].0.request(sequence);
        let content = if method == "PUT" { sequence.to_string() } else { String::new() };
        let exchange = Exchange {
            method,
            path: &path,
            request: Some(content.as_bytes()),
            status: response.status,
            location: response.location.map(str::as_bytes),
            answer: Some(response.body.as_bytes()),
        };

        let mut made = Probe::made_by(sequence, exchange);
        made.iter_mut().for_each(|probe| probe.headers = b"Cookie: session".to_vec());
        (made, exchange.has_new_number())
    }

    fn fail(&mut self, node: usize, sequence: u64, response: &Response) -> Option<Phase> {
        let attempts = self.record_failure(node, sequence, response);
        let delivery = self.delivery(node, sequence);
        let client_waits = self.proxy.clients.waits_for(sequence);
        let decision = self.send(Event::Failed { delivery, client_waits });

        // The log rejects no write that an absent node has finished.
        let is_rejected = decision == Some(Decision::Reject);
        let is_stuck = is_rejected && self.log.at_absent_nodes(sequence).next().is_some();
        let is_hopeless = (response.status == 500 || is_stuck && response.status != 429) && attempts >= 10;
        let has_failed_too_often = decision == Some(Decision::GiveUp) || is_hopeless;
        if is_rejected && !is_stuck {
            self.reject(node, sequence, response);
        } else if has_failed_too_often {
            self.send(Event::GaveUp(delivery));
            self.record_dead_letter(node, sequence);
        }
        self.check_health(node);

        if self.log.progress(node, sequence).state != DeliveryState::Pending {
            return None;
        }
        self.in_proxy_after(50..100 << attempts.min(4), move |world| {
            world.proxy.links[node].attempts.remove(&sequence);
        });
        Some(Phase::BackingOff)
    }

    /// Returns the number of attempts so far.
    fn record_failure(&mut self, node: usize, sequence: u64, response: &Response) -> u32 {
        if self.policy.is_one_order && !self.log.progress(node, sequence).evidence.in_doubt {
            self.proxy.links[node].role.sent.store(sequence - 1, SeqCst);
        }

        self.record().queues[node].in_flight.remove(&sequence);
        let own = self.log.progress(node, sequence);
        own.attempts += 1;
        own.status = response.status;
        if own.attempts == 1 || response.status == 0 {
            own.first_status = response.status;
        }

        let attempts = own.attempts;
        self.sync();
        self.proxy.clients.report(node, sequence, Stage::Failed(attempts), response, false);
        attempts
    }

    fn reject(&mut self, node: usize, sequence: u64, response: &Response) {
        let all = self.record().queues.iter_mut().filter_map(|queue| queue.writes.get_mut(&sequence));
        for pending in all.filter(|own| own.state == DeliveryState::Pending) {
            pending.state = DeliveryState::Rejected;
        }
        self.log.rejected.insert(sequence);
        self.sync();
        self.check_rejection(sequence);

        self.proxy.clients.report(node, sequence, Stage::Rejected, response, false);
        self.send(Event::Rejected(sequence));
    }

    fn record_dead_letter(&mut self, node: usize, sequence: u64) {
        self.record().progress(node, sequence).state = DeliveryState::Dead;
        self.sync();

        self.proxy.clients.report(node, sequence, Stage::Finished, &Response::of(0), false);
        self.proxy.unknown_results.remove(&sequence);
    }

    fn finish(&mut self, node: usize, sequence: u64, response: &Response) -> Option<Phase> {
        let (write, received) = self.writes[&sequence];
        let (method, path) = write.request(sequence);
        let status = response.status;
        let location = response.location.map(str::as_bytes);
        let fingerprint =
            Fingerprint::of(location, Some(response.body.as_bytes()), &ComparedFields::default());
        let (made, has_new_number) = self.made(sequence, response);

        let answer = Answer {
            method,
            path: &path,
            status,
            fingerprint: fingerprint.of_write(write.is_idempotent(), method == "DELETE"),
            made,
            has_new_number,
            has_unpaired_ids: false,
            is_repeatable: self.is_repeatable(sequence),
            age: self.now - received,
        };
        let decision = self.send(Event::Answered(self.delivery(node, sequence), answer));

        self.record().queues[node].in_flight.remove(&sequence);
        let own = self.log.progress(node, sequence);
        if own.state == DeliveryState::Pending {
            own.state = DeliveryState::Delivered;
            own.status = status;
        }

        if self.log.progress(node, sequence).evidence.told {
            self.note_decision(sequence, response);
        }

        let is_for_client = decision == Some(Decision::Deliver { is_for_client: true });
        self.proxy.clients.report(node, sequence, Stage::Finished, response, is_for_client);
        None
    }
}
