//! The end of a write at a node. The first one decides the write, and all later ones are [judged](super::judging).

use common::delivery::{DeliveryState, Evidence};

use super::Step;
use super::doubt::STILL_AT_WORK;
use super::outcome::Outcome;
use crate::event::{Answer, Decision, Effect};
use crate::finding::{Finding, Reason};
use crate::probe::Probe;
use crate::role::Access;
use crate::verdict::{Proof, Response};

const CREATED: u16 = 201;

impl Step<'_> {
    /// A node that gives out a number again may have lost rows unseen, and the client would get the id of somebody
    /// else's. So its response waits as a failure does, while another node tries the write.
    pub(super) fn made(&mut self, node: usize, sequence: u64, made: &Probe) {
        let is_first_try = self.group.failures(sequence).next().is_none();
        if is_first_try && self.group.sample.has_number_of(made) {
            self.note_failure(node, sequence, Some(CREATED));
        }
    }

    pub(super) fn answered(&mut self, node: usize, sequence: u64, answer: Answer<'_>) -> Decision {
        let proof = self.proof(node, sequence, &answer);
        self.end_attempts(node, sequence);

        let Some(before) = self.outcome(node, sequence) else {
            return Decision::Deliver { is_for_client: false };
        };
        if before.is_rejected() {
            if answer.status < 400 {
                self.take_out_for_rejected_write(node, sequence);
            }
            return Decision::Deliver { is_for_client: false };
        }
        if before.is_dead_letter() {
            self.withdraw_dead_letters(sequence);
        }

        let mut outcome = delivered(before, &answer);
        // A wrapper repeats the response to the first attempt, which is therefore judged like any other.
        if self.group.replicas[node].observed.is_wrapped && answer.is_repeatable {
            outcome.progress.evidence.in_doubt = false;
        }

        let is_harmful_repeat = before.evidence().in_doubt && !answer.is_repeatable;
        self.judge(sequence, outcome, is_harmful_repeat.then_some(proof));

        // Ids that differ because the data does have had their verdict by now.
        let judged = self.recorded[&(sequence, node)];
        if answer.has_unpaired_ids && judged.evidence().votes {
            self.take_out(node, Finding::new(Reason::Unlearnt, Some(sequence)));
            self.save_record(node);
        }

        let is_for_client = judged.evidence().told && self.group.access(node) == Access::Trusted;
        self.learn_from(sequence, judged, answer);
        Decision::Deliver { is_for_client }
    }

    pub(super) fn gave_up(&mut self, node: usize, sequence: u64) {
        let Some(mut dead_letter) = self.outcome(node, sequence) else { return };
        self.group.replicas[node].writes.doubts.remove(&sequence);
        self.resumes = true;

        dead_letter.progress.state = DeliveryState::Dead;
        self.judge(sequence, dead_letter, None);
    }

    fn proof(&self, node: usize, sequence: u64, answer: &Answer<'_>) -> Proof {
        let last_refusal = self.group.failure(node, sequence).and_then(|failure| failure.status);
        let may_count_apart = self.group.replicas[node].record.may_count_apart;

        if last_refusal == Some(STILL_AT_WORK) && answer.status != STILL_AT_WORK {
            Proof::KnownKey
        } else if answer.has_new_number && !may_count_apart {
            Proof::NewNumber
        } else {
            Proof::None
        }
    }

    fn end_attempts(&mut self, node: usize, sequence: u64) {
        // Other nodes may be waiting for this response.
        self.resumes = true;

        let writes = &mut self.group.replicas[node].writes;
        writes.doubts.remove(&sequence);
        writes.failures.remove(&sequence);
        writes.denied_since.remove(&sequence);
        writes.newest_answered = writes.newest_answered.max(sequence);
        writes.is_failing = false;
    }

    /// An operator has retried a dead letter, so giving up is no longer the outcome to match.
    fn withdraw_dead_letters(&mut self, sequence: u64) {
        for dead_letter in self.outcomes(sequence).into_iter().filter(Outcome::is_dead_letter) {
            self.withdraw_vote(sequence, dead_letter);
        }
    }

    /// Updates the probes and the strikes with a response that has been judged.
    fn learn_from(&mut self, sequence: u64, judged: Outcome, answer: Answer<'_>) {
        let response = Response::of(judged.progress);
        let leads = judged.evidence().told;

        if response.is_accepted() && judged.evidence().votes {
            self.count_strikes(sequence, answer.path);
        }
        if response.may_have_applied() {
            self.update_sample(judged.node, sequence, answer, leads || response.found_it_deleted());
        }
    }

    /// Makes this outcome the reference. A client may learn of it from now on, so later reads must see it.
    pub(super) fn decide(&mut self, sequence: u64, outcome: Outcome) {
        self.set_evidence(
            sequence,
            outcome,
            Evidence { votes: true, told: true, open: false, ..outcome.evidence() },
        );
        if outcome.is_accepted() {
            self.group.newest_acknowledged = self.group.newest_acknowledged.max(sequence);
        } else {
            self.forget_probe_of_failed_write(sequence);
        }

        let mut lacking = self.outcomes(sequence);
        lacking.retain(|other| other.is_pending());
        for other in &lacking {
            let newest = &mut self.group.replicas[other.node].writes.newest_answered_elsewhere;
            *newest = sequence.max(*newest);
        }

        self.group.floor = self.group.floor.max(sequence);
        let has_all_earlier = self.group.replicas[outcome.node].observed.applied_before >= sequence;
        if self.group.policy.is_one_order || has_all_earlier {
            self.effects.push(Effect::RaiseFloor(sequence));
        } else {
            // Reads need this write, and should not wait for the unrelated ones before it.
            let lacking = lacking.iter().map(|other| self.group.replicas[other.node].id.clone()).collect();
            self.effects.push(Effect::AddToFloor { sequence, lacking });
        }
    }
}

/// The outcome as the log will have it.
fn delivered(mut outcome: Outcome, answer: &Answer<'_>) -> Outcome {
    let Evidence { in_doubt, resent, .. } = outcome.evidence();
    let fingerprint = answer.fingerprint.bits();

    outcome.progress.evidence =
        Evidence { fingerprint, in_doubt, resent, late: answer.is_late(), ..Evidence::default() };
    outcome.progress.state = DeliveryState::Delivered;
    outcome.progress.status = answer.status;
    outcome.in_flight = false;
    outcome
}
