//! Clients, served as the proxy serves them: from the published roles and the floor.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use common::delivery::Progress;
use rand::RngExt;
use replication::ack::{Ack, Acks, Recipient, Reply, Stage};
use replication::{Event, Level, Probe, ProbeKind};

use crate::faults::Weather;
use crate::log::{IDS, Queue, index};
use crate::service::{ACTION, Response, Write};
use crate::world::World;

#[derive(Default)]
pub(crate) struct Clients {
    writes: BTreeMap<u64, (Vec<Reply<'static>>, Vec<Response>)>,
    /// The reads that wait for a node, each with the writes that it must show.
    reads: Vec<(Level, BTreeSet<u64>)>,
}

impl Clients {
    /// The answers of a node that is overwritten count no longer.
    pub(crate) fn forget(&mut self, node: usize) {
        let replies = self.writes.values_mut().flat_map(|(replies, _)| replies);
        replies.filter(|own| *own.node == IDS[node]).for_each(|own| own.has_answer = false);
    }

    pub(crate) fn waits_for(&self, sequence: u64) -> bool {
        self.writes.contains_key(&sequence)
    }

    pub(crate) fn report(
        &mut self,
        node: usize,
        sequence: u64,
        stage: Stage,
        response: &Response,
        is_for_client: bool,
    ) {
        if let Some((replies, responses)) = self.writes.get_mut(&sequence) {
            replies.push(Reply {
                node: &IDS[node],
                status: response.status,
                stage,
                has_answer: response.status != 0,
                is_for_client,
            });
            responses.push(response.clone());
        }
    }
}

impl World {
    pub(crate) fn random_request(&mut self) {
        let primary = self.serving().find(|node| self.proxy.links[*node].role.is_primary());
        let (is_rough, key) = (self.weather >= Weather::Rough, self.chance.rng().random_range(0..5));
        let is_one_loss = self.weather == Weather::OneLoss;
        let shows_losses = is_one_loss || self.weather == Weather::NewNodes;
        match (self.chance.rng().random_range(0..200), primary) {
            (100..115, _) if shows_losses => self.write(Write::Edit(key)),
            (115..130, _) if shows_losses => self.write(Write::Claim(key)),
            (130..140, _) if shows_losses => self.write(Write::Release(key)),
            (0..30, _) => self.write(Write::Create),
            (30..55, _) => self.write(Write::Put(key)),
            (55..62, _) => self.write(Write::Delete(key)),
            (62..69, _) => self.write(Write::Cache),
            (69..74, _) => self.write(Write::Private),
            (74, _) => self.write(Write::Import),
            (75..78, _) => self.write(Write::FailsLate),
            (78, _) if is_rough => self.write(Write::Crashes),
            (79..81, Some(node)) if is_rough || is_one_loss => self.write(Write::Form(node)),
            (85..90, _) if self.forbids_late => self.write(Write::Forbidden),
            (81..85, _) => {
                _ = self.send(Event::Read { probe: Probe::new(ProbeKind::Read, ACTION, 0), is_safe: false })
            }
            (90..95, _) => self.write_without_waiting(Write::Create),
            _ => self.read(),
        }
    }

    /// Its client gets 202.
    pub(crate) fn write_without_waiting(&mut self, write: Write) {
        let sequence = self.log.newest + 1;
        self.write(write);

        if self.proxy.clients.writes.remove(&sequence).is_some() {
            self.facts.queued.insert(sequence);
            self.proxy.unknown_results.remove(&sequence);
        }
    }

    pub(crate) fn write(&mut self, write: Write) {
        // An empty list takes no writes.
        if !self.log.queues.iter().any(Queue::is_subscribed) {
            return;
        }

        self.log.newest += 1;
        let sequence = self.log.newest;
        self.trace(format_args!("write {sequence} is {write:?}"));
        self.writes.insert(sequence, (write, self.now));
        if !self.policy.is_one_order {
            self.log.concurrent.insert(sequence, self.proxy.unknown_results.clone());
            self.proxy.unknown_results.insert(sequence);
        }

        for queue in self.log.queues.iter_mut().filter(|queue| queue.is_subscribed()) {
            queue.writes.insert(sequence, Progress::default());
        }
        self.sync();
        self.facts.due_at_write.insert(sequence, self.facts.acknowledged.keys().copied().collect());
        self.proxy.clients.writes.insert(sequence, Default::default());
    }

    pub(crate) fn read(&mut self) {
        self.proxy.clients.reads.push((self.proxy.floor.level(), self.facts.due()));
    }

    pub(crate) fn serve_clients(&mut self) {
        if !self.proxy.clients.writes.is_empty() {
            self.answer_writes();
        }
        for (level, due) in std::mem::take(&mut self.proxy.clients.reads) {
            self.route(level, due);
        }
    }

    fn answer_writes(&mut self) {
        let recipient = |node: usize| Recipient {
            node: &IDS[node],
            access: self.proxy.links[node].role.access(),
            is_up: self.is_usable(node),
            is_counted: self.needs_quorum && self.log.is_active(node) && !self.is_leaving(node),
        };
        let nodes: Vec<_> = (0..self.machines.len()).map(recipient).collect();
        let mut writes = std::mem::take(&mut self.proxy.clients.writes);
        writes.retain(|sequence, (replies, responses)| {
            let ack = Acks { nodes: &nodes, replies, needs_all: false }.decide();
            if let Ack::Answer(at) = ack {
                self.sync();
                self.check_answer(index(replies[at].node), *sequence, &responses[at]);
            }
            ack == Ack::Wait
        });
        self.proxy.clients.writes = writes;
    }

    fn route(&mut self, mut level: Level, due: BTreeSet<u64>) {
        let showing = self.proxy.floor.showing();
        level.settle(&self.proxy.floor);
        let fits = |node: &usize| {
            let role = &self.proxy.links[*node].role;
            !self.is_leaving(*node)
                && level.is_reached_by(role)
                && showing.as_ref().is_none_or(|only| Arc::ptr_eq(only, role))
        };
        let candidates: Vec<_> = self.serving().filter(fits).collect();
        let Some(node) = self.chance.choose(&candidates) else {
            return self.proxy.clients.reads.push((level, due));
        };
        self.in_proxy_after(1..20, move |world| {
            world.check_health(node);
            let role = &world.proxy.links[node].role;
            if world.is_usable(node) && role.is_trusted() && world.proxy.floor.may_show(role) {
                world.proxy.unknown_results.retain(|own| !world.log.queues[node].in_flight.contains(own));
                world.check_read(node, &due);
            } else {
                world.proxy.clients.reads.push((level, due));
            }
        });
    }
}
