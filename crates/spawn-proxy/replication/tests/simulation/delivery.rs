//! Deliveries, with the steps of the real ones: each node gets one write at a time.

use std::sync::atomic::Ordering::SeqCst;

use common::delivery::DeliveryState;
use replication::ack::Stage;
use replication::{
    Answer, ComparedFields, Decision, Delivery, Event, Exchange, Fingerprint, Probe, Turn, is_denial,
};

use crate::faults::Weather;
use crate::log::IDS;
use crate::service::{Response, Write};
use crate::world::World;

#[derive(Debug, Default)]
pub(crate) enum Phase {
    #[default]
    Idle,
    /// In flight, or in a back-off.
    Busy,
    Refused(Response),
    Answered(Response),
    /// The state machine knows that the answer waits.
    Withheld(Response),
}

impl World {
    /// Takes the next step of a node's deliveries. Returns whether there was one.
    pub(crate) fn deliver(&mut self, node: usize) -> bool {
        let link = &self.proxy.links[node];
        if link.is_held || matches!(link.phase, Phase::Busy) {
            return false;
        }
        let sequence = self.log.queues[node].in_flight.unwrap_or(self.log.first_pending(node));
        let delivery = Delivery { node: &IDS[node], sequence };
        let last = self.log.newest.min(self.log.last_for(node));
        let (phase, is_held) = match std::mem::take(&mut self.proxy.links[node].phase) {
            _ if !self.log.is_active(node) => return false,
            Phase::Refused(response) => match self.send(Event::Refused { delivery, status: response.status })
            {
                Some(Decision::Wait) => (Phase::Refused(response), true),
                Some(_) => (Phase::Answered(response), false),
                None => (self.fail(node, sequence, &response), false),
            },
            Phase::Answered(response) if self.must_wait(delivery) => {
                self.send(Event::Withheld { delivery, status: response.status });
                (Phase::Withheld(response), false)
            }
            Phase::Answered(response) | Phase::Withheld(response) => {
                match self.proxy.group.turn(self.now, delivery, &self.log) {
                    Turn::Waits if self.policy.has_primary => (Phase::Withheld(response), true),
                    turn => (self.finish(node, sequence, &response, turn == Turn::Leads), false),
                }
            }
            _ if sequence > last || !self.is_usable(node) => return false,
            _ if self.proxy.group.may_send(self.now, delivery, &self.log) => {
                if self.takes_turns(node, sequence) && *self.proxy.baton.get_or_insert(node) != node {
                    return false;
                }
                (self.begin(node, sequence), false)
            }
            _ => (Phase::Idle, true),
        };
        if !matches!(phase, Phase::Busy) || self.log.queues[node].in_flight.is_none() {
            self.proxy.baton.take_if(|holder| *holder == node);
        }
        (self.proxy.links[node].phase, self.proxy.links[node].is_held) = (phase, is_held);
        true
    }

    fn must_wait(&self, delivery: Delivery<'_>) -> bool {
        self.policy.has_primary && self.proxy.group.turn(self.now, delivery, &self.log) == Turn::Waits
    }

    fn takes_turns(&self, node: usize, sequence: u64) -> bool {
        self.weather == Weather::Takeover
            && self.writes[&sequence].0.request(sequence).0 == "POST"
            && self.serving().take(3).any(|own| own == node)
    }

    fn begin(&mut self, node: usize, sequence: u64) -> Phase {
        if self.is_down(node) {
            self.check_health(node);
            return Phase::Idle;
        }
        self.log.queues[node].in_flight = Some(sequence);
        self.proxy.links[node].role.sent.store(sequence, SeqCst);
        self.in_proxy_after(1..30, move |world| {
            let (write, now, machine) = (world.writes[&sequence].0, world.now, &mut world.machines[node]);
            let response = match machine.refusal {
                _ if now < machine.down_until => Response::of(0),
                (status, until) if now < until => Response::of(status),
                _ => machine.data.apply(node, sequence, write, now, machine.is_upgraded),
            };
            world.check_delivery(node);
            let delay = if write == Write::Import && response.is_stored { 11_000..12_000 } else { 1..30 };
            world.in_proxy_after(delay, move |world| {
                let machine = &mut world.machines[node];
                let is_lost = std::mem::take(&mut machine.loses_next_answer) || now < machine.down_until;
                world.proxy.links[node].phase =
                    world.receive(node, sequence, if is_lost { Response::of(0) } else { response });
            });
        });
        Phase::Busy
    }

    fn receive(&mut self, node: usize, sequence: u64, response: Response) -> Phase {
        if response.status == 0 || !self.log.is_active(node) {
            self.proxy.baton.take_if(|holder| *holder == node);
        }
        match response.status {
            _ if !self.log.is_active(node) => Phase::Idle,
            0 => {
                self.proxy.links[node].role.went_away();
                self.facts.unanswered.insert(sequence);
                self.send(Event::Unanswered(Delivery { node: &IDS[node], sequence }));
                self.fail(node, sequence, &response)
            }
            429 | 500.. => Phase::Refused(response),
            status if self.policy.has_primary && is_denial(status) => Phase::Refused(response),
            _ => Phase::Answered(response),
        }
    }

    fn fail(&mut self, node: usize, sequence: u64, response: &Response) -> Phase {
        if !self.log.progress(node, sequence).evidence.in_doubt {
            self.proxy.links[node].role.sent.store(sequence - 1, SeqCst);
        }
        self.record().queues[node].in_flight = None;
        let own = self.log.progress(node, sequence);
        (own.attempts, own.status) = (own.attempts + 1, response.status);
        if own.attempts == 1 || response.status == 0 {
            own.first_status = response.status;
        }
        let attempts = own.attempts;
        self.proxy.clients.report(node, sequence, Stage::Failed(attempts), response, false);
        let client_waits = self.proxy.clients.waits_for(sequence);
        let decision =
            self.send(Event::Failed { delivery: Delivery { node: &IDS[node], sequence }, client_waits });
        // The log rejects no write that an absent node has finished.
        let is_stuck =
            decision == Some(Decision::Reject) && self.log.at_absent_nodes(sequence).next().is_some();
        if decision == Some(Decision::Reject) && !is_stuck {
            let all = self.record().queues.iter_mut().filter_map(|queue| queue.writes.get_mut(&sequence));
            all.filter(|own| own.state == DeliveryState::Pending)
                .for_each(|own| own.state = DeliveryState::Rejected);
            self.log.rejected.insert(sequence);
            self.note_rejection(sequence, response.status);
            self.proxy.clients.report(node, sequence, Stage::Rejected, response, false);
            self.send(Event::Rejected(sequence));
        } else if decision == Some(Decision::GiveUp)
            || (response.status == 500 || is_stuck && response.status != 429) && attempts >= 10
        {
            self.send(Event::GaveUp(Delivery { node: &IDS[node], sequence }));
            self.record().progress(node, sequence).state = DeliveryState::Dead;
            self.proxy.clients.report(node, sequence, Stage::Finished, &Response::of(0), false);
            self.facts.failed.insert(sequence);
        }
        self.check_health(node);
        self.in_proxy_after(50..100 << attempts.min(4), move |world| {
            world.proxy.links[node].phase = Phase::Idle
        });
        Phase::Busy
    }

    fn finish(&mut self, node: usize, sequence: u64, response: &Response, leads: bool) -> Phase {
        let ((method, path), content) = (self.writes[&sequence].0.request(sequence), sequence.to_string());
        let (status, location, body) =
            (response.status, response.location.map(str::as_bytes), Some(response.body.as_bytes()));
        let exchange = Exchange {
            method,
            path: &path,
            request: Some(content.as_bytes()),
            status,
            location,
            answer: body,
        };
        let answer = Answer {
            method,
            path: &path,
            status,
            fingerprint: Fingerprint::of(location, body, &ComparedFields::default())
                .of_write(method != "POST", method == "DELETE"),
            made: Probe::made_by(sequence, exchange),
            broken: false,
            age: self.now - self.writes[&sequence].1,
            is_for_client: leads || !self.policy.has_primary,
        };
        self.facts.failed.extend((status == 500).then_some(sequence));
        let decision = self.send(Event::Answered(Delivery { node: &IDS[node], sequence }, answer));
        self.record().queues[node].in_flight = None;
        let own = self.log.progress(node, sequence);
        if own.state == DeliveryState::Pending {
            (own.state, own.status) = (DeliveryState::Delivered, status);
        }
        self.proxy.clients.report(
            node,
            sequence,
            Stage::Finished,
            response,
            decision == Some(Decision::Deliver { is_for_client: true }),
        );
        Phase::Idle
    }
}
