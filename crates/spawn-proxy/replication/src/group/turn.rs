//! Which node may be sent a write now, and whose response the client gets.

use std::cmp::Reverse;
use std::time::Duration;

use super::Group;
use super::outcome::{self, Outcome, reference};
use crate::event::{Delivery, Ledger, Turn};
use crate::replica::{Failure, Replica};

const LONGEST_WAIT_FOR_LAG: Duration = Duration::from_secs(1);

/// How fit a node is to get a write before the others. Earlier fields count more.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct LeaderRank {
    /// Each node gets one try before any failure stands.
    is_untried: bool,
    serves: bool,
    /// If all fail, the client should hear of the failure that may have had an effect.
    may_have_changed_data: bool,
    is_primary: bool,
    is_at_work: bool,
    /// All later writes would wait for a node that lags.
    has_earlier_writes: bool,
    is_first_choice: bool,
    position: Reverse<usize>,
}

impl Group {
    /// Whether a write that is due by its order may be sent now.
    pub fn may_send(&self, now: Duration, delivery: Delivery<'_>, ledger: &dyn Ledger) -> bool {
        let is_held = self.find(delivery.node).is_some_and(|node| self.audits.holds(node, delivery.sequence));
        if self.is_paused || is_held {
            return false;
        }

        match self.turn(now, delivery, ledger) {
            Turn::Waits => false,
            Turn::Follows => true,
            Turn::Leads => self
                .find(delivery.node)
                .is_none_or(|node| self.has_caught_up(node, delivery.sequence, ledger)),
        }
    }

    /// Whether the node has finished every write to which another one has responded, as `global` order always ensures.
    /// Otherwise two nodes could each acknowledge a write that the other then refuses, and neither could serve.
    fn has_caught_up(&self, node: usize, sequence: u64, ledger: &dyn Ledger) -> bool {
        // A later write may have to follow this one, unless it has overtaken it at the node that responded.
        let can_go_first = |(other, response): (u64, Outcome)| {
            let there = || outcome::of_node(&self.outcomes(sequence, ledger), response.node);
            other < sequence || there().is_some_and(|outcome| outcome.is_pending())
        };
        self.policy.is_one_order || !self.responses_to_match(node, ledger).any(can_go_first)
    }

    /// The other nodes' responses to the writes that this one has yet to finish, with their sequences, newest first.
    pub(super) fn responses_to_match(
        &self,
        node: usize,
        ledger: &dyn Ledger,
    ) -> impl Iterator<Item = (u64, Outcome)> {
        let Replica { observed, writes, .. } = &self.replicas[node];
        let newest = writes.newest_answered_elsewhere.min(observed.last);

        (observed.applied_before..=newest).rev().filter_map(move |sequence| {
            let outcomes = self.outcomes(sequence, ledger);
            outcome::of_node(&outcomes, node).filter(Outcome::is_pending)?;
            Some((sequence, *reference(&outcomes)?))
        })
    }

    /// The node's turn at a write. It may change while an attempt is in flight.
    pub fn turn(&self, now: Duration, delivery: Delivery<'_>, ledger: &dyn Ledger) -> Turn {
        let sequence = delivery.sequence;
        let Some(node) = self.find(delivery.node) else { return Turn::Follows };

        // Most calls end at these two, without a look at the log.
        if !self.policy.has_primary && self.failure(node, sequence).is_none() {
            return Turn::Follows;
        }
        if self.is_due_at_another_primary(node, sequence) {
            return Turn::Waits;
        }

        let outcomes = self.outcomes(sequence, ledger);
        let is_pending = outcome::of_node(&outcomes, node).is_some_and(|outcome| outcome.is_pending());
        if !is_pending || reference(&outcomes).is_some() {
            return Turn::Follows;
        }

        if !self.policy.has_primary {
            // If the others fail too, a repeat would only have changed this node's data once more than theirs.
            let has_untried_node = outcomes.iter().any(|outcome| self.is_untried(now, sequence, outcome));
            return if has_untried_node { Turn::Waits } else { Turn::Follows };
        }

        let leader = self.leader(now, sequence, &outcomes);
        if leader == Some(node) && self.serves(node) {
            return Turn::Leads;
        }
        let is_better_node_coming =
            leader.is_some_and(|leader| leader != node) || self.is_pending_at_primary(&outcomes);
        if is_better_node_coming { Turn::Waits } else { Turn::Follows }
    }

    /// Whether no node has tried the write yet, and the primary, which is another node, will.
    fn is_due_at_another_primary(&self, node: usize, sequence: u64) -> bool {
        let will_get_it =
            |replica: &Replica| (replica.observed.applied_before..=replica.observed.last).contains(&sequence);
        let mut others = self.nodes().filter(|other| *other != node).map(|other| &self.replicas[other]);
        sequence > self.newest_tried && others.any(|replica| replica.record.primary && will_get_it(replica))
    }

    pub(super) fn is_pending_at_primary(&self, outcomes: &[Outcome]) -> bool {
        outcomes.iter().any(|outcome| outcome.is_pending() && self.replicas[outcome.node].record.primary)
    }

    /// The node that gets a write without a reference: the primary, then each other one if that has failed, and in the
    /// end the one whose failure stands.
    pub(super) fn leader(&self, now: Duration, sequence: u64, outcomes: &[Outcome]) -> Option<usize> {
        let rank = |outcome: &&Outcome| {
            let replica = &self.replicas[outcome.node];
            LeaderRank {
                is_untried: self.is_untried(now, sequence, outcome),
                serves: self.serves(outcome.node),
                may_have_changed_data: self
                    .failure(outcome.node, sequence)
                    .is_some_and(Failure::may_have_changed_data),
                is_primary: replica.record.primary,
                is_at_work: outcome.in_flight,
                has_earlier_writes: replica.observed.applied_before >= sequence,
                is_first_choice: !replica.is_second_choice(),
                position: Reverse(outcome.node),
            }
        };

        let candidates = outcomes.iter().filter(|outcome| self.will_answer(sequence, outcome));
        candidates.max_by_key(rank).map(|outcome| outcome.node)
    }

    /// Whether the node is in sync, and will soon be sent the write.
    pub(super) fn will_answer(&self, sequence: u64, outcome: &Outcome) -> bool {
        let replica = &self.replicas[outcome.node];
        outcome.is_pending() && replica.is_admitted() && replica.gets(sequence)
    }

    /// Whether the node's first attempt is worth waiting for.
    pub(super) fn is_untried(&self, now: Duration, sequence: u64, outcome: &Outcome) -> bool {
        let has_tried = || outcome.evidence().in_doubt || self.failure(outcome.node, sequence).is_some();
        self.will_answer(sequence, outcome)
            && !has_tried()
            && !self.keeps_others_waiting(now, sequence, outcome)
    }

    /// A node that is stuck, lags or is slow must not hold up a node that has failed this write, since all later writes
    /// wait for that one.
    fn keeps_others_waiting(&self, now: Duration, sequence: u64, outcome: &Outcome) -> bool {
        let replica = &self.replicas[outcome.node];
        let limit = if outcome.in_flight { self.policy.write_timeout } else { self.patience_with_lag() };

        // Anybody may be able to send a request that fails everywhere, and two nodes have shown that this is one.
        let is_request_at_fault =
            self.failures(sequence).filter(|failure| failure.may_have_changed_data()).count() > 1;
        let lags = !outcome.in_flight && replica.observed.applied_before < sequence;
        let is_passed_over =
            replica.writes.is_failing || self.policy.has_primary && is_request_at_fault && lags;

        // In primary mode, a node without a response has none that could stand, so it gains nothing by going on.
        let mut waiting =
            self.failures(sequence).filter(|failure| failure.status.is_some() || !self.policy.has_primary);
        waiting.any(|failure| is_passed_over || now >= failure.since + limit)
    }

    /// How long a failed write waits for a node that has not begun it.
    pub(super) fn patience_with_lag(&self) -> Duration {
        self.policy.grace.min(LONGEST_WAIT_FOR_LAG)
    }

    pub(super) fn failure(&self, node: usize, sequence: u64) -> Option<&Failure> {
        self.replicas[node].writes.failures.get(&sequence)
    }

    /// The failures of a write at the nodes in service.
    pub(super) fn failures(&self, sequence: u64) -> impl Iterator<Item = &Failure> {
        self.nodes().filter_map(move |node| self.failure(node, sequence).filter(|_| self.serves(node)))
    }
}
