//! Deliveries, with the steps of the real ones.

use std::sync::atomic::Ordering::SeqCst;

use common::delivery::DeliveryState;
use replication::ack::Stage;
use replication::{
    Answer, ComparedFields, Decision, Delivery, Event, Exchange, Fingerprint, Probe, Turn, is_denial,
};

use crate::service::{Response, Write};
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
                Turn::Waits if self.policy.has_primary => {
                    self.hold(node, sequence, Phase::Answered(response))
                }
                turn => self.finish(node, sequence, &response, turn == Turn::Leads),
            },
            Phase::InFlight | Phase::BackingOff => unreachable!("the attempt has a response"),
        };
        self.set_phase(node, sequence, phase);
    }

    fn report_refusal(&mut self, delivery: Delivery<'_>, status: u16) -> Option<Decision> {
        let client_waits = self.proxy.clients.waits_for(delivery.sequence);
        self.send(Event::Refused { delivery, status, client_waits })
    }

    /// Returns whether anything has changed.
    fn send_next(&mut self, node: usize) -> bool {
        let Some(sequence) = self.next_due(node).filter(|_| self.is_usable(node)) else { return false };

        if !self.proxy.group.may_send(self.now, self.delivery(node, sequence), &self.log) {
            self.proxy.links[node].held.insert(sequence);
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
        let is_free = |sequence: &u64| {
            let pending = self.log.pending(node).take_while(|earlier| earlier < sequence);
            let at_work = link.attempts.keys().copied().filter(|earlier| earlier < sequence);
            pending.chain(at_work).all(|earlier| self.may_overtake(*sequence, earlier))
        };

        let last = self.log.last_for(node);
        let window = if self.policy.is_one_order { 1 } else { usize::MAX };
        let pending = self.log.pending(node).take(window).take_while(|sequence| *sequence <= last);
        pending.filter(is_idle).find(is_free)
    }

    /// In `causal` order, a write follows those that had a response when it arrived, and those to the same path.
    fn may_overtake(&self, sequence: u64, earlier: u64) -> bool {
        let path = |sequence: u64| self.writes[&sequence].0.request(sequence).1;
        let is_concurrent = self.log.concurrent.get(&sequence).is_some_and(|all| all.contains(&earlier));
        is_concurrent && path(sequence) != path(earlier)
    }

    fn takes_turns(&self, node: usize, sequence: u64) -> bool {
        self.weather.has_log_in_redis()
            && self.writes[&sequence].0.request(sequence).0 == "POST"
            && self.serving().take(3).any(|own| own == node)
    }

    fn begin(&mut self, node: usize, sequence: u64) {
        self.log.queues[node].in_flight.insert(sequence);
        self.set_phase(node, sequence, Some(Phase::InFlight));
        if self.policy.is_one_order {
            self.proxy.links[node].role.sent.store(sequence, SeqCst);
        }

        self.in_proxy_after(1..30, move |world| {
            let sent = world.now;
            let write = world.writes[&sequence].0;
            let machine = &mut world.machines[node];
            let response = match machine.refusal {
                _ if sent < machine.down_until => Response::of(0),
                (status, until) if sent < until => Response::of(status),
                _ => machine.data.apply(node, sequence, write, sent, machine.is_upgraded),
            };
            world.check_delivery(node);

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
            self.proxy.links[node].role.went_away();
            self.facts.unanswered.insert(sequence);
            self.send(Event::Unanswered(self.delivery(node, sequence)));
            return self.fail(node, sequence, &response);
        }

        self.proxy.unknown_results.remove(&sequence);
        Some(match response.status {
            429 | 500.. => Phase::Refused(response),
            status if self.policy.has_primary && is_denial(status) => Phase::Refused(response),
            _ => Phase::Answered(response),
        })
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
        } else if has_failed_too_often && self.proxy.group.may_give_up(delivery, &self.log) {
            self.give_up(node, sequence);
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
        self.proxy.clients.report(node, sequence, Stage::Failed(attempts), response, false);
        attempts
    }

    pub(crate) fn reject(&mut self, node: usize, sequence: u64, response: &Response) {
        let all = self.record().queues.iter_mut().filter_map(|queue| queue.writes.get_mut(&sequence));
        for pending in all.filter(|own| own.state == DeliveryState::Pending) {
            pending.state = DeliveryState::Rejected;
        }
        self.log.rejected.insert(sequence);

        self.proxy.clients.report(node, sequence, Stage::Rejected, response, false);
        self.send(Event::Rejected(sequence));
    }

    fn give_up(&mut self, node: usize, sequence: u64) {
        self.send(Event::GaveUp(self.delivery(node, sequence)));
        self.record().progress(node, sequence).state = DeliveryState::Dead;

        self.proxy.clients.report(node, sequence, Stage::Finished, &Response::of(0), false);
        self.proxy.unknown_results.remove(&sequence);
        self.facts.failed.insert(sequence);
    }

    fn finish(&mut self, node: usize, sequence: u64, response: &Response, leads: bool) -> Option<Phase> {
        let (method, path) = self.writes[&sequence].0.request(sequence);
        let content = sequence.to_string();
        let status = response.status;
        let location = response.location.map(str::as_bytes);
        let body = Some(response.body.as_bytes());

        let request = Some(content.as_bytes());
        let exchange = Exchange { method, path: &path, request, status, location, answer: body };
        let mut made = Probe::made_by(sequence, exchange);
        made.iter_mut().for_each(|probe| probe.headers = b"Cookie: session".to_vec());

        let answer = Answer {
            method,
            path: &path,
            status,
            fingerprint: Fingerprint::of(location, body, &ComparedFields::default())
                .of_write(method != "POST", method == "DELETE"),
            made,
            broken: false,
            age: self.now - self.writes[&sequence].1,
            is_for_client: leads || !self.policy.has_primary,
        };
        // The primary's 404 ends a write like this only if another node may have it, and otherwise rejects it.
        let has_failed =
            matches!(status, 401 | 403 | 500) || status == 404 && leads && self.policy.has_primary;
        self.facts.failed.extend(has_failed.then_some(sequence));
        let decision = self.send(Event::Answered(self.delivery(node, sequence), answer));

        self.record().queues[node].in_flight.remove(&sequence);
        let own = self.log.progress(node, sequence);
        if own.state == DeliveryState::Pending {
            own.state = DeliveryState::Delivered;
            own.status = status;
        }

        let is_for_client = decision == Some(Decision::Deliver { is_for_client: true });
        self.proxy.clients.report(node, sequence, Stage::Finished, response, is_for_client);
        None
    }
}
