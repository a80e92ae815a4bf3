//! Which node may be sent a write now, and whose response the client gets.

use std::cmp::Reverse;
use std::time::Duration;

use super::Group;
use super::outcome::{self, Outcome};
use super::reference::Reference;
use crate::event::{Delivery, Ledger, Turn};
use crate::replica::{Failure, Replica};
use crate::role::Access;

const LONGEST_WAIT_FOR_LAG: Duration = Duration::from_secs(1);

/// How fit a node is to get a write before the others. Earlier fields count more.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct LeaderRank {
    /// Each node gets one try before any failure stands.
    is_untried: bool,
    serves: bool,
    /// If all fail, the client should hear of the failure that may have had an effect.
    may_have_changed_data: bool,
    may_stand: bool,
    is_primary: bool,
    is_at_work: bool,
    /// All later writes would wait for a node that lags.
    has_earlier_writes: bool,
    is_first_choice: bool,
    position: Reverse<usize>,
}

impl Group {
    /// Whether a write that is due by its order may be sent now. `is_repeatable` says that it does no harm twice.
    pub fn may_send(
        &self,
        now: Duration,
        delivery: Delivery<'_>,
        is_repeatable: bool,
        ledger: &dyn Ledger,
    ) -> bool {
        let sequence = delivery.sequence;
        let Some(node) = self.find(delivery.node) else { return !self.is_paused };
        if self.is_paused
            || self.audits.holds(node, sequence)
            || self.is_due_at_another_primary(node, sequence)
        {
            return false;
        }

        // A dead letter that an operator retries is not pending.
        let outcomes = self.outcomes(sequence, ledger);
        if !is_pending_at(&outcomes, node) {
            return true;
        }

        let may_do_harm = !is_repeatable && self.is_in_doubt(delivery);
        match self.reference(sequence, &outcomes, ledger) {
            Some(reference) => !may_do_harm || self.may_test(node, sequence, &reference, &outcomes),
            None => !may_do_harm && self.may_lead(now, node, sequence, &outcomes, ledger),
        }
    }

    /// Whether the node is the one to decide a write now.
    pub(super) fn may_lead(
        &self,
        now: Duration,
        node: usize,
        sequence: u64,
        outcomes: &[Outcome],
        ledger: &dyn Ledger,
    ) -> bool {
        self.serves(node)
            && self.leader(now, sequence, outcomes) == Some(node)
            && self.has_caught_up(node, sequence, ledger)
    }

    /// Whether the node has finished every decided write. Otherwise it would respond from old data, and two nodes could
    /// each acknowledge a write that the other then refuses, and neither could serve.
    fn has_caught_up(&self, node: usize, sequence: u64, ledger: &dyn Ledger) -> bool {
        // A later write may have to follow this one, unless it has overtaken it at the node that responded.
        let can_go_first = |(other, reference): (u64, Reference)| {
            let has_overtaken = |there| is_pending_at(&self.outcomes(sequence, ledger), there);
            other < sequence || reference.node.is_some_and(has_overtaken)
        };
        let replica = &self.replicas[node];
        replica.observed.applied_before > replica.writes.newest_answered_elsewhere
            || !self.references_to_match(node, ledger).any(can_go_first)
    }

    /// What becomes of the node's response to a write. It may change while an attempt is in flight.
    pub fn turn(&self, now: Duration, delivery: Delivery<'_>, ledger: &dyn Ledger) -> Turn {
        let sequence = delivery.sequence;
        let Some(node) = self.find(delivery.node) else { return Turn::Follows };

        let outcomes = self.outcomes(sequence, ledger);
        if !is_pending_at(&outcomes, node) || self.reference(sequence, &outcomes, ledger).is_some() {
            return Turn::Follows;
        }

        // A node that has left service since it was sent the write still leads, if no other can take over.
        match self.leader(now, sequence, &outcomes) {
            Some(leader) if leader != node => Turn::Waits,
            _ if self.access(node) == Access::OutOfSync => Turn::Follows,
            _ => Turn::Leads,
        }
    }

    /// Whether no node has tried the write yet, and the primary, which is another node, will.
    fn is_due_at_another_primary(&self, node: usize, sequence: u64) -> bool {
        let will_get_it =
            |replica: &Replica| (replica.observed.applied_before..=replica.observed.last).contains(&sequence);
        let mut others = self.nodes().filter(|other| *other != node).map(|other| &self.replicas[other]);
        sequence > self.newest_tried && others.any(|replica| replica.record.primary && will_get_it(replica))
    }

    /// The node that gets a write without a reference: the primary, then each other one if that has failed, and in the
    /// end the one whose failure stands.
    pub(super) fn leader(&self, now: Duration, sequence: u64, outcomes: &[Outcome]) -> Option<usize> {
        let rank = |outcome: &&Outcome| {
            let replica = &self.replicas[outcome.node];
            let failure = self.failure(outcome.node, sequence);
            LeaderRank {
                is_untried: self.is_untried(now, sequence, outcome),
                serves: self.serves(outcome.node),
                may_have_changed_data: failure.is_some_and(Failure::may_have_changed_data),
                may_stand: failure.is_some_and(Failure::may_stand),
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
    fn will_answer(&self, sequence: u64, outcome: &Outcome) -> bool {
        let replica = &self.replicas[outcome.node];
        let is_in_sync = replica.is_admitted() || !self.policy.takes_out;
        let lacks_good_copy = replica.writes.doubts_decided_write && !self.has_serving_node();

        outcome.is_pending() && is_in_sync && !lacks_good_copy && replica.gets(sequence)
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
        let is_passed_over = replica.writes.is_failing || is_request_at_fault && lags;

        // A node that goes on without a response costs every node that gives one later. So it waits as long as it may.
        self.failures(sequence).any(|failure| match failure.status {
            Some(_) => is_passed_over || now >= failure.since + limit,
            None => replica.writes.is_failing && now >= failure.since + self.policy.write_timeout,
        })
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

fn is_pending_at(outcomes: &[Outcome], node: usize) -> bool {
    outcome::of_node(outcomes, node).is_some_and(|outcome| outcome.is_pending())
}
