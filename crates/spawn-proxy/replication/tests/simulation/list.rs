//! Edits of the list of nodes, as the proxy makes them in its log.

use std::time::Duration;

use common::delivery::{Arrival, DeliveryState};
use rand::RngExt;
use replication::Ledger;

use crate::faults::Weather;
use crate::log::{IDS, Listing, Queue};
use crate::world::{Link, Machine, World};

/// How long the log keeps a write in [`Weather::NewNodes`]. In other weather it keeps all.
pub(crate) const RETENTION: Duration = Duration::from_secs(5);

impl World {
    pub(crate) fn random_edit(&mut self) {
        let listed: Vec<usize> = (0..self.machines.len()).filter(|node| self.log.is_active(*node)).collect();
        let kinds = if self.weather == Weather::NewNodes { 6 } else { 4 };
        let leaving = match self.chance.rng().random_range(0..kinds) {
            0..3 => self.chance.choose(&listed).into_iter().collect(),
            3 => listed,
            kind => {
                let count = self.chance.rng().random_range(1..4);
                (0..count).for_each(|_| self.add_empty_node());
                if kind == 4 { Vec::new() } else { listed }
            }
        };

        for node in leaving {
            self.unlist(node);
            if self.chance.rng().random_bool(0.3) {
                self.after(0..4000, move |world| world.rename(node));
            }
            self.after(20..12_000, move |world| world.list(node));
        }
    }

    /// The node gets another address, once its attempts have ended, and keeps all that the log has of it.
    pub(crate) fn rename(&mut self, node: usize) {
        let is_cloned = self.log.clone.is_some_and(|(from, to, _)| node == from || node == to);
        if is_cloned || !self.proxy.links[node].attempts.is_empty() {
            return self.after(20..200, move |world| world.rename(node));
        }

        self.log.queues[node].renames += 1;
        self.trace(format_args!("{} is now {}", IDS[node], self.log.id(node)));
        if self.log.queues[node].is_subscribed() {
            self.reconnect(node);
        }
    }

    /// The proxy forgets what it has observed of the node.
    fn reconnect(&mut self, node: usize) {
        self.proxy.floor.forget(&self.proxy.links[node].role);
        self.proxy.links[node] = Link::default();
        self.check_health(node);
    }

    pub(crate) fn add_empty_node(&mut self) {
        let node = self.machines.len();
        if node == IDS.len() {
            return;
        }

        self.machines.push(Machine::default());
        self.proxy.links.push(Link::default());
        self.log.queues.push(Queue { listing: Listing::Unknown, ..Queue::default() });
        self.list(node);
    }

    pub(crate) fn unlist(&mut self, node: usize) {
        self.trace(format_args!("{} leaves the list", IDS[node]));
        if self.log.queues[node].listing == Listing::Listed {
            self.log.queues[node].listing = Listing::Leaving { last: self.log.newest };
        }
    }

    /// Ends the queues of the nodes that have left the list, once they have their writes or cannot take them.
    pub(crate) fn finish_drains(&mut self) {
        for node in 0..self.machines.len() {
            let is_cloned = self.log.clone.is_some_and(|(from, to, _)| node == from || node == to);
            let is_at_work = !self.proxy.links[node].attempts.is_empty();
            if !self.is_leaving(node) || is_at_work || is_cloned {
                continue;
            }

            let first_lacking = self.log.first_pending(node);
            let is_drained = first_lacking > self.log.last_for(node).min(self.log.newest);
            if self.log.pending(node).any(|sequence| !self.survives_without(node, sequence)) {
                self.log.queues[node].listing = Listing::Leaving { last: self.log.newest };
            } else if is_drained || !self.is_usable(node) {
                self.trace(format_args!("the queue of {} ends before write {first_lacking}", IDS[node]));
                self.log.queues[node].listing = Listing::Absent { first_lacking };
                self.proxy.floor.forget(&self.proxy.links[node].role);
            }
        }
    }

    /// Whether a node in sync that stays has the write or will get it.
    fn survives_without(&self, node: usize, sequence: u64) -> bool {
        let is_keeper = |other: usize| {
            let queue = &self.log.queues[other];
            let stays = queue.listing == Listing::Listed && !queue.is_inactive;
            stays && !self.proxy.links[other].role.is_out_of_sync() && queue.writes.contains_key(&sequence)
        };

        (0..self.machines.len()).any(|other| other != node && is_keeper(other))
    }

    pub(crate) fn list(&mut self, node: usize) {
        self.trace(format_args!("{} is listed", IDS[node]));
        let catches_up = match self.log.queues[node].listing {
            Listing::Absent { first_lacking } => self.is_retained(first_lacking),
            _ => false,
        };

        match std::mem::take(&mut self.log.queues[node].listing) {
            Listing::Listed | Listing::Leaving { .. } => return,
            Listing::Unknown => self.log.queues[node].arrival = Some(Arrival::New),
            Listing::Absent { first_lacking } if catches_up => self.resume(node, first_lacking),
            Listing::Absent { first_lacking } => {
                self.log.end_queue(node);
                self.log.queues[node].first_missed = Some(first_lacking);
            }
        }

        self.reconnect(node);
    }

    fn is_retained(&self, sequence: u64) -> bool {
        let is_old = self.writes.get(&sequence).is_some_and(|(_, received)| self.now > *received + RETENTION);
        // Only the oldest writes leave the log, and none that a node still needs.
        let mut active = (0..self.machines.len()).filter(|node| self.log.is_active(*node));
        let is_needed = active.any(|node| self.log.first_pending(node) <= sequence);

        !is_old || is_needed || self.weather != Weather::NewNodes
    }

    fn resume(&mut self, node: usize, first_lacking: u64) {
        for sequence in first_lacking..self.log.tail() {
            let progress = self.log.queues[node].writes.entry(sequence).or_default();
            if self.log.rejected.contains(&sequence) && progress.state == DeliveryState::Pending {
                progress.state = DeliveryState::Rejected;
            }
        }

        let queue = &mut self.log.queues[node];
        queue.cursor.set(first_lacking);
        queue.arrival.get_or_insert(Arrival::Resumed);
    }
}
