//! Turns the outcomes of one write into the case that the [rules](crate::verdict) decide.

use std::collections::BTreeMap;

use common::delivery::{DeliveryState, Evidence};

use super::Step;
use super::outcome::{Outcome, Outcomes};
use crate::replica::{OpenCase, Replica};
use crate::verdict::{Case, Vote, Votes};

/// A node with more responses that wait for a verdict is judged without further waiting.
const MAX_OPEN: usize = 65_536;

impl Step<'_> {
    /// The outcomes that take part in the case. `answering` is the node whose response has just come.
    pub(super) fn heard_outcomes(
        &self,
        sequence: u64,
        outcomes: &[Outcome],
        answering: Option<usize>,
    ) -> Outcomes {
        let is_heard = |outcome: &Outcome| Some(outcome.node) == answering || self.has_say(sequence, outcome);

        let mut heard: Outcomes = outcomes.iter().copied().filter(is_heard).collect();
        heard.extend(self.inherited_answer(sequence, outcomes).filter(|outcome| !is_heard(outcome)));
        heard
    }

    /// An earlier outcome takes part if it still waits for its verdict, or if others are measured against it.
    fn has_say(&self, sequence: u64, outcome: &Outcome) -> bool {
        let replica = &self.group.replicas[outcome.node];
        let is_open = || replica.writes.open.contains_key(&sequence);

        match outcome.progress.state {
            DeliveryState::Dead => replica.was_right_at(sequence) || is_open(),
            DeliveryState::Delivered => {
                replica.was_right_at(sequence) && outcome.evidence().votes || is_open()
            }
            DeliveryState::Pending | DeliveryState::Discarded | DeliveryState::Rejected => false,
        }
    }

    /// The response that the client got, if a clone has inherited its effect. A clone has no outcome for the writes
    /// that it was copied with. So this response speaks for it, even if the node that gave it has lost data since.
    fn inherited_answer(&self, sequence: u64, outcomes: &[Outcome]) -> Option<Outcome> {
        let replicas = &self.group.replicas;
        let is_clone = |node: usize| {
            let has_outcome = outcomes.iter().any(|outcome| outcome.node == node);
            replicas[node].is_admitted()
                && replicas[node].record.lineage.was_copied_with(sequence)
                && !has_outcome
        };
        let is_reference_in_service = |outcome: &Outcome| {
            let replica = &replicas[outcome.node];
            outcome.evidence().votes
                && !outcome.evidence().open
                && replica.was_right_at(sequence)
                && replica.observed.applied_before > sequence
        };

        if !self.group.nodes().any(is_clone) || outcomes.iter().any(is_reference_in_service) {
            return None;
        }
        outcomes.iter().copied().find(Outcome::is_told)
    }

    /// The case has one vote for each of the `heard` outcomes, in their order.
    pub(super) fn case(
        &self,
        sequence: u64,
        outcomes: &[Outcome],
        heard: &[Outcome],
        answering: Option<usize>,
    ) -> Case {
        let is_overdue = self.is_overdue(sequence);
        let coming = || self.coming_answers(sequence, outcomes).filter(|_| !is_overdue);
        let awaited = coming().filter(|replica| replica.is_admitted()).count();

        let vote = |outcome: &Outcome| Vote {
            has_stood: Some(outcome.node) != answering && !outcome.evidence().open,
            ..self.vote(sequence, outcome, outcomes, is_overdue)
        };
        let mut votes: Votes = heard.iter().map(vote).collect();
        if awaited == 0 && !votes.iter().any(|vote| vote.evidence.votes) {
            self.appoint_reference(sequence, outcomes, heard, &mut votes, is_overdue);
        }

        let has_clone =
            self.group.replicas.iter().any(|replica| replica.record.lineage.was_copied_with(sequence));
        Case {
            votes,
            awaited,
            is_overdue,
            is_complete: coming().next().is_none(),
            is_built_on: self.group.newest_acknowledged > sequence || has_clone,
        }
    }

    /// Whether the case has waited long enough. A node with an open case serves nobody, so a slow one must not hold it up.
    fn is_overdue(&self, sequence: u64) -> bool {
        let has_had_its_time = |case: &OpenCase| self.now >= case.since + self.group.policy.write_timeout;
        let cases = || self.group.replicas.iter().map(|replica| &replica.writes.open);

        // An earlier case may show that the reference lacks a write, so that one has its time first.
        let earliest = cases().filter_map(BTreeMap::first_key_value).filter(|(other, _)| **other < sequence);
        let is_next = self.group.policy.is_one_order || earliest.map(|(_, case)| case).all(has_had_its_time);

        is_next && cases().filter_map(|open| open.get(&sequence)).any(has_had_its_time)
            || cases().any(|open| open.len() > MAX_OPEN)
    }

    /// The replicas that will soon give a response which is worth waiting for.
    fn coming_answers(&self, sequence: u64, outcomes: &[Outcome]) -> impl Iterator<Item = &Replica> {
        let pending = outcomes.iter().filter(|outcome| outcome.is_pending() && !outcome.evidence().in_doubt);
        pending
            .map(|outcome| &self.group.replicas[outcome.node])
            .filter(move |replica| replica.gets(sequence) && !replica.is_out_of_sync())
    }

    fn vote(&self, sequence: u64, outcome: &Outcome, outcomes: &[Outcome], is_overdue: bool) -> Vote {
        let replica = &self.group.replicas[outcome.node];
        let is_out_of_sync = replica.is_out_of_sync();
        let evidence = outcome.evidence();

        // A node keeps its vote on the writes from before it differed.
        let is_inherited =
            || self.inherited_answer(sequence, outcomes).is_some_and(|told| told.node == outcome.node);
        let votes = evidence.votes && (!is_out_of_sync || replica.was_right_at(sequence) || is_inherited());

        let is_repeat = evidence.in_doubt || evidence.resent || outcome.progress.first_status >= 500;
        let was_equal =
            !is_out_of_sync && !replica.has_doubt_before(sequence) && !self.group.is_outranked(outcome.node);
        let is_reliable = !is_repeat && !evidence.broken && was_equal;

        let open_case = replica.writes.open.get(&sequence);
        let has_had_audit = open_case.is_some_and(|case| case.since <= replica.checks.others_cleared);
        let needs_no_audit = is_overdue || is_out_of_sync || !self.group.policy.takes_out;

        Vote {
            status: outcome.is_delivered().then_some(outcome.progress.status),
            evidence: Evidence { votes, ..evidence },
            is_reliable,
            has_stood: false,
            is_audited: has_had_audit || needs_no_audit,
            is_out_of_sync,
            reuses_id: replica.writes.reused_id >= sequence,
            // In the other orders, concurrent writes may take their ids in any order.
            may_be_ahead: replica.may_have_counted_too_far(sequence) || !self.group.policy.is_one_order,
            is_provisional: self.is_provisional(replica, sequence),
        }
    }

    /// In the orders other than `global`, a node can finish this write without others that clients have seen. If it
    /// refuses one of those later, the nodes that it has taken out meanwhile have the only copies.
    fn is_provisional(&self, replica: &Replica, sequence: u64) -> bool {
        if self.group.policy.is_one_order || replica.is_out_of_sync() {
            return false;
        }

        // Later writes do not count, or the verdict on a busy node would never come.
        let cases = self.group.replicas.iter().filter_map(|other| other.writes.open.get(&sequence));
        let floor = cases.map(|case| case.floor).max().unwrap_or(self.group.floor);

        // If its case is about a write whose client got an error, it lacks nothing that was promised.
        let is_promised = |other: &&u64| !self.group.has_failed_for_client(&self.outcomes(**other));
        let open = replica.writes.open.range(..=floor).map(|(other, _)| other).filter(is_promised);

        let mut in_question = replica.writes.doubts.iter().chain(open);
        replica.observed.applied_before <= floor
            || in_question.any(|other| *other <= floor && *other != sequence)
    }

    /// No node is free of doubt about the write, and none is to come. Somebody has to serve, so the first of those in
    /// doubt becomes the reference, as if the client had got its response.
    fn appoint_reference(
        &self,
        sequence: u64,
        outcomes: &[Outcome],
        heard: &[Outcome],
        votes: &mut [Vote],
        is_overdue: bool,
    ) {
        let replicas = &self.group.replicas;
        let is_fit = |outcome: &Outcome| {
            let replica = &replicas[outcome.node];
            // An earlier write that is still pending is no obstacle: it may be waiting for this verdict.
            let has_earlier_case = replica.writes.open.range(..sequence).next().is_some();
            outcome.is_delivered() && replica.is_admitted() && !has_earlier_case
        };
        let fit = || (0..heard.len()).filter(|index| is_fit(&heard[*index]));
        let has_no_better_rival =
            |own: &usize| !fit().any(|other| seems_to_lack_rows(&votes[*own], &votes[other]));
        if let Some(first) = fit().find(has_no_better_rival) {
            votes[first].evidence.votes = true;
            votes[first].evidence.told = true;
            return;
        }

        // If no response can come either, giving up is the outcome: later ones will build on data without this write.
        let may_yet_decide = |outcome: &Outcome| {
            self.group.will_answer(sequence, outcome)
                || outcome.is_delivered() && !replicas[outcome.node].is_out_of_sync()
        };
        if (is_overdue || !outcomes.iter().any(may_yet_decide))
            && let Some(dead_letter) =
                votes.iter_mut().find(|vote| vote.is_dead_letter() && !vote.is_out_of_sync)
        {
            dead_letter.evidence.told = true;
        }
    }
}

/// Whether a response has the lower id, and the other is not to a repeat. The lower id may name an earlier row.
fn seems_to_lack_rows(own: &Vote, other: &Vote) -> bool {
    other.is_reliable && own.counts_less_than(other)
}
