//! Which node may be sent a write now, and whose answer the client gets.

use std::cmp::Reverse;
use std::time::Duration;

use common::delivery::{DeliveryState, Evidence};

use super::{Group, Outcome};
use crate::event::{Delivery, Ledger, Turn};
use crate::replica::{Failure, Replica};

/// Whether an attempt that failed with this status may have changed data. With 503, a service has not begun.
pub(super) fn may_have_changed(status: u16) -> bool {
    status >= 500 && status != 503
}

/// The outcome that the other nodes have to match, once there is one.
pub(super) fn reference(outcomes: &[Outcome]) -> Option<&Outcome> {
    let counts = |own: &&Outcome| {
        let Evidence { fingerprint, votes, told, .. } = own.progress.evidence;
        // Without a fingerprint, the answer is from a version that had no primary.
        own.is(DeliveryState::Delivered) && (votes || told || fingerprint == 0)
            || own.is(DeliveryState::Dead) && told
    };
    outcomes.iter().filter(counts).max_by_key(|own| own.progress.evidence.told)
}

impl Group {
    /// Whether a write that is due by its order may be sent now.
    pub fn may_send(&self, now: Duration, delivery: Delivery<'_>, ledger: &dyn Ledger) -> bool {
        let is_held = self.find(delivery.node).is_some_and(|at| self.audits.holds(at, delivery.sequence));
        !self.is_paused && !is_held && self.turn(now, delivery, ledger) != Turn::Waits
    }

    /// The node's turn at a write. It may change while an attempt is in flight.
    pub fn turn(
        &self,
        now: Duration,
        Delivery { node, sequence }: Delivery<'_>,
        ledger: &dyn Ledger,
    ) -> Turn {
        let may_wait = |at: &usize| self.policy.has_primary || self.failure(*at, sequence).is_some();
        let Some(at) = self.find(node).filter(may_wait) else { return Turn::Follows };
        // Most calls end here, without a look at the log.
        let comes_first = |own: &Replica| {
            own.record.primary
                && own.id != *node
                && (own.observed.applied_before..=own.observed.last).contains(&sequence)
        };
        if sequence > self.newest_tried && self.replicas.iter().any(comes_first) {
            return Turn::Waits;
        }
        let outcomes = self.outcomes(sequence, ledger);
        let pending = || outcomes.iter().filter(|own| own.is(DeliveryState::Pending));
        if reference(&outcomes).is_some() || pending().all(|own| own.at != at) {
            return Turn::Follows;
        }
        if !self.policy.has_primary {
            // If the others fail too, a repeat would only have changed this node's data once more than theirs.
            let waits = outcomes.iter().any(|own| self.is_untried(now, sequence, own));
            return if waits { Turn::Waits } else { Turn::Follows };
        }
        match self.leader(now, sequence, &outcomes) {
            Some(leader) if leader == at && self.serves(at) => Turn::Leads,
            // The primary is done with it or will never get it, so no better node is to come.
            leader
                if leader.is_none_or(|leader| leader == at)
                    && !pending().any(|own| self.replicas[own.at].record.primary) =>
            {
                Turn::Follows
            }
            _ => Turn::Waits,
        }
    }

    /// The replica that gets a write without a reference: the primary, then each other one if that has failed, and
    /// in the end one whose failure may have changed data.
    pub(super) fn leader(&self, now: Duration, sequence: u64, outcomes: &[Outcome]) -> Option<usize> {
        let rank = |own: &&Outcome| {
            let (failure, record) = (self.failure(own.at, sequence), &self.replicas[own.at].record);
            let has_changed = failure.is_some_and(|failure| may_have_changed(failure.status));
            let preference = (record.primary, !self.replicas[own.at].is_second_choice(), Reverse(own.at));
            (self.is_untried(now, sequence, own), self.serves(own.at), has_changed, preference)
        };
        outcomes.iter().filter(|own| self.will_answer(sequence, own)).max_by_key(rank).map(|own| own.at)
    }

    pub(super) fn will_answer(&self, sequence: u64, own: &Outcome) -> bool {
        let replica = &self.replicas[own.at];
        own.is(DeliveryState::Pending) && replica.is_admitted() && replica.gets(sequence)
    }

    /// Whether the replica's first attempt is worth waiting for.
    pub(super) fn is_untried(&self, now: Duration, sequence: u64, own: &Outcome) -> bool {
        // A node that is stuck on an earlier write must not hold up the one that has refused this one.
        let limit = if own.in_flight { self.policy.write_timeout } else { self.policy.grace };
        let is_stuck = |failure: &Failure| {
            (failure.status != 0 || !self.policy.has_primary)
                && (self.replicas[own.at].writes.is_failing || now >= failure.since + limit)
        };
        self.will_answer(sequence, own)
            && !own.progress.evidence.in_doubt
            && self.failure(own.at, sequence).is_none()
            && !self.failures(sequence).any(is_stuck)
    }

    pub(super) fn failure(&self, at: usize, sequence: u64) -> Option<&Failure> {
        self.replicas[at].writes.failures.get(&sequence)
    }

    /// The failures of a write at the replicas in service.
    pub(super) fn failures(&self, sequence: u64) -> impl Iterator<Item = &Failure> {
        (0..self.replicas.len()).filter_map(move |at| self.failure(at, sequence).filter(|_| self.serves(at)))
    }
}
