//! Final responses to writes: enters them, has them judged, and raises the floor.

use common::delivery::{DeliveryState, Evidence};
use smallvec::SmallVec;

use super::absent::Response;
use super::outcome::{self, Outcome};
use super::{Group, Step};
use crate::event::{Answer, Decision, Effect};
use crate::finding::{Finding, Reason};
use crate::role::Access;
use crate::stay::Harm;

impl Group {
    /// Whether the client has got a primary's error, which stands unless it is overruled.
    pub(super) fn has_failed_for_client(&self, outcomes: &[Outcome]) -> bool {
        let is_error =
            |outcome: &Outcome| outcome.is_told() && outcome.is_delivered() && !outcome.is_accepted();
        self.policy.has_primary && outcomes.iter().any(is_error)
    }
}

impl Step<'_> {
    pub(super) fn answered(&mut self, node: usize, sequence: u64, mut answer: Answer<'_>) -> Decision {
        // Before the verdict, which may take the node out.
        if self.group.access(node) == Access::Trusted {
            self.group.replicas[node].record.holdings.note_service();
        }

        let outcomes = self.outcomes(sequence);
        self.end_attempts(node, sequence, &outcomes);
        if self.is_better_answer_coming(node, sequence, &outcomes) {
            answer.is_for_client = false;
        }

        match outcome::of_node(&outcomes, node) {
            Some(outcome) if !outcome.is_rejected() => {
                self.compare_with_absent_node(sequence, &outcome, Some(Response::of_answer(&answer)));
                self.enter(sequence, outcome, &outcomes, &answer);
                self.judge_new_answer(sequence, node, answer.path);
            }
            // The write was rejected while this attempt was in flight, so no other node will apply it.
            Some(_) if answer.is_accepted() => {
                self.take_out(node, Finding::new(Reason::Rejected, Some(sequence)), Harm::RejectedWrite)
            }
            _ => {}
        }

        let is_trusted = self.group.access(node) == Access::Trusted;
        let is_for_client = is_trusted && answer.is_for_client;
        let has_earlier_vote =
            outcomes.iter().any(|outcome| outcome.is_accepted() && outcome.evidence().votes)
                || self.absent_response(sequence).is_some_and(|(_, response)| response.status < 400);
        if answer.is_accepted() {
            // An earlier vote may be that of a node which was not in service, and so has added no probe.
            let is_told = self.recorded.get(&(sequence, node)).is_some_and(Outcome::is_told);
            // An error may yet stand against this response, and its node must not be blamed for lacking the write.
            let is_new = !has_earlier_vote && !self.group.has_failed_for_client(&outcomes);
            let is_first = is_trusted && (is_told || is_new);
            if is_first {
                self.group.newest_acknowledged = self.group.newest_acknowledged.max(sequence);
            }
            self.update_sample(node, sequence, answer, is_first);
        } else if is_for_client && !has_earlier_vote {
            self.forget_probe_of_failed_write(sequence);
        }

        // Also if the node is not in service, since its response can become the reference once it is.
        for other in outcomes.iter().filter(|other| other.node != node && other.is_pending()) {
            let newest = &mut self.group.replicas[other.node].writes.newest_answered_elsewhere;
            *newest = sequence.max(*newest);
        }

        if is_trusted {
            self.show_to_reads(node, sequence, &outcomes);
        }
        Decision::Deliver { is_for_client }
    }

    fn end_attempts(&mut self, node: usize, sequence: u64, outcomes: &[Outcome]) {
        // Other nodes may be waiting for this response: for the primary's, or for any after a failure of their own.
        let has_failed_somewhere =
            outcomes.iter().any(|outcome| self.group.failure(outcome.node, sequence).is_some());
        self.resumes |= self.group.policy.has_primary || has_failed_somewhere;

        let writes = &mut self.group.replicas[node].writes;
        writes.doubts.remove(&sequence);
        writes.failures.remove(&sequence);
        writes.denied_since.remove(&sequence);
        writes.newest_answered = writes.newest_answered.max(sequence);
        writes.is_failing = false;
    }

    /// The response that a client gets stands (invariant 1). So in broadcast mode, an unchecked node gives none that a
    /// checked one can give. A client waits only for nodes in service, so only they count here.
    fn is_better_answer_coming(&self, node: usize, sequence: u64, outcomes: &[Outcome]) -> bool {
        let group = &*self.group;
        let is_better = |other: &Outcome| {
            group.serves(other.node)
                && !group.replicas[other.node].is_second_choice()
                && group.is_untried(self.now, sequence, other)
        };
        !group.policy.has_primary && group.replicas[node].is_second_choice() && outcomes.iter().any(is_better)
    }

    /// Adds a response to the outcomes of its write.
    fn enter(&mut self, sequence: u64, mut outcome: Outcome, outcomes: &[Outcome], answer: &Answer<'_>) {
        // An operator has retried a dead letter, so giving up is no longer the outcome to match.
        if outcome.is_dead_letter() {
            for dead_letter in outcomes.iter().filter(|other| other.is_dead_letter()) {
                self.set_evidence(sequence, *dead_letter, Evidence { told: false, ..dead_letter.evidence() });
            }
        }

        let replica = &self.group.replicas[outcome.node];
        let broken = answer.broken && answer.is_accepted();
        let is_first = !outcomes.iter().any(Outcome::is_told);

        // Maintenance may begin between a primary's response and this event. Its ids are the public ones by then, and it
        // has learnt no others, so it would be out of sync if its successor's response counted instead.
        let has_led = self.group.policy.has_primary && answer.is_for_client && is_first;
        let has_just_left = has_led && !replica.is_out_of_sync() && replica.first_doubt().is_none();
        let votes = !outcome.evidence().in_doubt && !broken && (replica.has_vote(sequence) || has_just_left);
        // While all nodes are in doubt, one of them serves all the same, and its response stands like any other.
        let may_serve = replica.first_doubt().is_none() || self.group.access(outcome.node) == Access::Trusted;
        let told = votes && is_first && answer.is_for_client && may_serve;

        outcome.progress.evidence = Evidence {
            fingerprint: answer.fingerprint.0,
            votes,
            told,
            unchecked: replica.record.unchecked,
            broken,
            late: answer.is_late(),
            ..outcome.evidence()
        };
        outcome.progress.state = DeliveryState::Delivered;
        outcome.progress.status = answer.status;
        outcome.in_flight = false;
        self.recorded.insert((sequence, outcome.node), outcome);
    }

    /// A client may learn of the write from now on, so later reads must see it.
    fn show_to_reads(&mut self, node: usize, sequence: u64, outcomes: &[Outcome]) {
        let has_all_earlier = self.group.replicas[node].observed.applied_before >= sequence;
        if self.group.policy.is_one_order || has_all_earlier {
            return self.raise_floor(sequence);
        }

        // Reads need this write, and should not wait for the unrelated ones before it.
        let lacking = outcomes.iter().filter(|other| other.node != node && other.is_pending());
        let lacking = lacking.map(|other| self.group.replicas[other.node].id.clone()).collect();
        self.group.floor = self.group.floor.max(sequence);
        self.effects.push(Effect::AddToFloor { sequence, lacking });
    }

    /// Decides the writes that wait for nothing any more, the oldest first.
    pub(super) fn review_writes(&mut self) {
        let mut nodes: SmallVec<[usize; 4]> = self.group.nodes().collect();
        nodes.sort_by_key(|node| self.group.replicas[*node].writes.open.keys().next().copied());

        for node in nodes {
            self.review_failures(node);

            while let Some(&sequence) = self.group.replicas[node].writes.doubts.first() {
                if !self.try_to_decide(node, sequence) {
                    break;
                }
            }

            while let Some((&sequence, &case)) = self.group.replicas[node].writes.open.first_key_value() {
                if !self.try_to_decide(node, sequence) {
                    self.set_timer(case.since + self.group.policy.write_timeout);
                    break;
                }
            }
        }
    }

    /// Returns whether the write is decided at that node.
    fn try_to_decide(&mut self, node: usize, sequence: u64) -> bool {
        let outcome = self.outcome(node, sequence);
        if outcome.is_some_and(|outcome| outcome.in_flight || outcome.is_pending()) {
            return false;
        }

        let writes = &mut self.group.replicas[node].writes;
        writes.doubts.remove(&sequence);
        if let Some(ended) = outcome.filter(|outcome| outcome.is_delivered() || outcome.is_dead_letter()) {
            // The node that it is to match may have left the list since.
            if ended.is_delivered() {
                self.compare_with_absent_node(sequence, &ended, Some(Response::of_outcome(&ended)));
            }
            self.judge(sequence);
        } else {
            writes.open.remove(&sequence);
        }

        if let Some(rejected) = outcome.filter(Outcome::is_rejected) {
            if rejected.evidence().in_doubt {
                self.take_out(node, Finding::new(Reason::Rejected, Some(sequence)), Harm::RejectedWrite);
            }
            self.set_evidence(sequence, rejected, Evidence { open: false, ..rejected.evidence() });
        }

        let is_decided = !self.group.replicas[node].writes.open.contains_key(&sequence);
        self.resumes |= is_decided;
        is_decided
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use common::delivery::Progress;
    use common::node::NodeId;

    use super::*;
    use crate::{Delivery, Event, Fingerprint, Group, Ledger, Observation, Policy, Stored};

    /// A log whose one write is in flight at the first node.
    struct OneWrite([NodeId; 2]);

    impl Ledger for OneWrite {
        fn outcomes(&self, _: u64, each: &mut dyn FnMut(&NodeId, Progress, bool)) {
            each(&self.0[0], Progress::default(), true);
            each(&self.0[1], Progress::default(), false);
        }

        fn tail(&self) -> u64 {
            2
        }

        fn queue_count(&self) -> usize {
            2
        }

        fn cursor(&self, _: &NodeId) -> u64 {
            1
        }

        fn stored(&self, _: &NodeId) -> Stored {
            Stored::default()
        }

        fn response_of_absent_node(&self, _: u64) -> Option<(NodeId, Progress)> {
            None
        }

        fn can_send_once(&self, _: &NodeId, _: u64) -> bool {
            false
        }
    }

    #[test]
    fn the_response_of_a_primary_stands_if_maintenance_begins_while_it_is_reported() {
        let log = OneWrite([1, 2].map(|port| NodeId::new("h", port).unwrap()));
        let observed =
            Observation { is_up: true, last: u64::MAX, applied_before: 1, ..Observation::default() };
        let mut nodes = log.0.clone().map(|id| (id, observed));
        let now = Duration::from_secs(1000);
        let mut group = Group::default();
        group.step(
            now,
            Event::Configured(Policy { has_primary: true, takes_out: true, ..Policy::default() }),
            &log,
        );
        group.step(now, Event::Nodes(&nodes), &log);

        nodes[0].1.in_maintenance = true;
        group.step(now, Event::Nodes(&nodes), &log);
        let answer = Answer {
            method: "POST",
            path: "/notes",
            status: 201,
            fingerprint: Fingerprint(1),
            made: None,
            broken: false,
            age: Duration::ZERO,
            is_for_client: true,
        };
        let effects =
            group.step(now, Event::Answered(Delivery { node: &log.0[0], sequence: 1 }, answer), &log);

        let is_reference =
            |effect: &Effect| matches!(effect, Effect::Evidence { evidence, .. } if evidence.told);
        assert!(effects.iter().any(is_reference), "{effects:?}");
    }
}
