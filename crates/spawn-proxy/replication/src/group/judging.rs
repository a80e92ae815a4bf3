//! Puts the responses to one write before the [rules](crate::verdict), and acts on their verdicts.

use common::delivery::Evidence;
use smallvec::SmallVec;

use super::Step;
use super::outcome::Outcome;
use crate::finding::{Finding, Reason};
use crate::fingerprint::Fingerprint;
use crate::lineage::Lineage;
use crate::record::Sign;
use crate::replica::OpenCase;
use crate::stay::Harm;
use crate::verdict::{self, Case, Ruling, Verdict, Vote};

/// A response that has just come.
#[derive(Clone, Copy)]
struct NewAnswer<'a> {
    node: usize,
    /// The path of the write.
    path: &'a str,
}

/// One write before the rules. The outcomes, votes and verdicts are in the same order.
struct Hearing<'a> {
    sequence: u64,
    heard: &'a [Outcome],
    case: Case,
    ruling: Ruling,
}

impl Step<'_> {
    /// Compares the responses to a write, and acts on each verdict.
    pub(super) fn judge(&mut self, sequence: u64) {
        self.hear(sequence, None);
    }

    /// Like [`Self::judge`], with a response that has just come from this node.
    pub(super) fn judge_new_answer(&mut self, sequence: u64, node: usize, path: &str) {
        self.hear(sequence, Some(NewAnswer { node, path }));
    }

    fn hear(&mut self, sequence: u64, new: Option<NewAnswer<'_>>) {
        let answering = new.map(|new| new.node);
        let outcomes = self.outcomes(sequence);
        let heard = self.heard_outcomes(sequence, &outcomes, answering);
        let case = self.case(sequence, &outcomes, &heard, answering);
        let ruling = verdict::rule(&case, &self.group.policy);
        let hearing = Hearing { sequence, heard: &heard, case, ruling };

        self.note_different_errors(&hearing);
        self.take_out_those_that_differ(&hearing);
        self.note_sole_write(&hearing, &outcomes);
        self.store_verdicts(&hearing, answering);

        let is_comparable = |outcome: &Outcome| outcome.evidence().votes && !outcome.evidence().late;
        if let Some(NewAnswer { node, path }) = new
            && heard.iter().any(|outcome| outcome.node == node && is_comparable(outcome))
        {
            self.count_strikes(sequence, path, &heard, hearing.ruling.bodies);
        }

        if hearing.ruling.verdicts.iter().all(|verdict| *verdict == Verdict::Agrees) {
            self.align_counters(sequence, &hearing.case.votes);
        }
        if hearing.ruling.are_ids_generated {
            // Each node has the resource under another id, so the probe would fail at all but one.
            self.group.sample.remove(|probe| probe.sequence == sequence);
        }
        if let Some(advice) = hearing.ruling.advice {
            self.advise(advice);
        }
    }

    /// Two errors agree, but if they are not the same, only one of them may have used up an id.
    fn note_different_errors(&mut self, hearing: &Hearing<'_>) {
        let errors = || hearing.heard.iter().filter(|outcome| !outcome.is_accepted());
        let Some(first) = errors().next() else { return };

        if errors().any(|outcome| outcome.status() != first.status()) {
            for outcome in errors() {
                self.group.replicas[outcome.node].note_spare_attempt(hearing.sequence);
            }
        }
    }

    fn take_out_those_that_differ(&mut self, hearing: &Hearing<'_>) {
        let Hearing { sequence, heard, case, ruling } = hearing;
        for (index, verdict) in ruling.verdicts.iter().enumerate() {
            let Verdict::Differs { reason, reference } = *verdict else { continue };

            // The reference wins, but perhaps only because the evidence against it is too weak.
            let loser = &case.votes[index];
            if loser.is_reliable && case.votes[reference].counts_less_than(loser) {
                self.group.replicas[heard[reference].node].record.note_sign(Sign::LowerId);
                self.save_record(heard[reference].node);
            }

            self.take_out_for_answer(*sequence, reason, &heard[index], &heard[reference]);
        }
    }

    fn take_out_for_answer(&mut self, sequence: u64, reason: Reason, outcome: &Outcome, reference: &Outcome) {
        let replica = &self.group.replicas[outcome.node];
        if outcome.is_delivered() && outcome.is_told() && !replica.is_out_of_sync() {
            tracing::error!(
                node = %replica.id, sequence,
                "a client got the response of a node that the others have outvoted"
            );
        }

        let fingerprint = |outcome: &Outcome| Fingerprint(outcome.evidence().fingerprint);
        let finding = Finding {
            status: outcome.is_delivered().then_some(outcome.progress.status),
            other: Some((self.group.replicas[reference.node].id.to_string(), reference.progress.status)),
            is_counter_lower: fingerprint(outcome).is_counter_lower_than(fingerprint(reference)),
            has_write_once: matches!(reason, Reason::Repeated | Reason::Unproven)
                && !outcome.evidence().in_doubt,
            ..Finding::new(reason, Some(sequence))
        };
        let harm = self.harm_of(outcome.node, &finding, fingerprint(reference));
        self.take_out(outcome.node, finding, harm);
    }

    /// A node that has lost data may have acknowledged a write that the others refuse, such as a name that they know
    /// is taken. It then has the only copy, which healing must not overwrite (invariant 3).
    fn note_sole_write(&mut self, hearing: &Hearing<'_>, outcomes: &[Outcome]) {
        let is_acknowledged_alone = self.group.policy.has_primary || self.group.policy.first_answers;
        let told = outcomes.iter().find(|outcome| outcome.is_told() && outcome.is_accepted());
        let Some(told) = told.filter(|_| is_acknowledged_alone) else { return };
        let Some(out_of_sync) = &mut self.group.replicas[told.node].record.out_of_sync else { return };

        let acknowledgement = Vote::of_answer(told.progress.status, told.evidence());
        let stays_and_refuses = |(vote, verdict): (&Vote, &Verdict)| {
            *verdict == Verdict::Agrees && !vote.is_out_of_sync && vote.refuses(&acknowledgement)
        };
        if hearing.case.votes.iter().zip(&hearing.ruling.verdicts).any(stays_and_refuses) {
            out_of_sync.sole_write.get_or_insert(hearing.sequence);
            self.save_record(told.node);
        }
    }

    /// Opens or closes the case of each node, and stores the evidence that has changed.
    fn store_verdicts(&mut self, hearing: &Hearing<'_>, answering: Option<usize>) {
        let Hearing { sequence, heard, case, ruling } = hearing;
        let has_reference = case.votes.iter().any(|vote| vote.evidence.votes);

        for ((outcome, vote), verdict) in heard.iter().zip(&case.votes).zip(&ruling.verdicts) {
            let replica = &mut self.group.replicas[outcome.node];

            // A response that agrees can stand in for the reference, whose node may be gone when a third one catches up.
            let is_confirmed = *verdict == Verdict::Agrees && has_reference && !vote.is_dead_letter();
            let votes = vote.evidence.votes || is_confirmed && replica.was_right_at(*sequence);

            let open = matches!(verdict, Verdict::Undecided | Verdict::Disputed) && replica.is_judged();
            if open {
                let open_case =
                    replica.writes.open.entry(*sequence).or_insert(OpenCase::new(self.now, self.group.floor));
                open_case.is_disputed = *verdict == Verdict::Disputed;
            } else {
                replica.writes.open.remove(sequence);
            }

            let evidence = Evidence { votes, open, ..vote.evidence };
            if Some(outcome.node) == answering || evidence != outcome.evidence() {
                self.set_evidence(*sequence, *outcome, evidence);
            }
        }
    }

    /// A counter that is equal on every node has lost nothing, even if the service repeats ids by design.
    fn align_counters(&mut self, sequence: u64, agreeing: &[Vote]) {
        let group = &mut *self.group;
        let have_all_voted = agreeing.len() == group.replicas.len().max(2);
        if !have_all_voted || !agreeing.iter().all(|vote| vote.is_reliable && vote.has_counter()) {
            return;
        }

        for replica in &mut group.replicas {
            replica.note_equal_counters(sequence);
        }
        let all: SmallVec<[usize; 4]> = group.nodes().collect();
        self.note_agreement(&all, Lineage::note_equal_counters);
    }

    /// The worst that a node's response can mean. `reference` is the response that it should have given.
    pub(super) fn harm_of(&self, node: usize, finding: &Finding, reference: Fingerprint) -> Harm {
        // Only a success shows that it has the write at all: a redirect may be the refusal of a form.
        let is_success = matches!(finding.status, Some(200..300));
        let is_client_error = matches!(finding.status, Some(400..500));
        let is_server_error = matches!(finding.status, Some(500..));

        match finding.reason {
            Reason::Rejected => Harm::RejectedWrite,
            Reason::Unproven if is_success || is_client_error => Harm::WriteTwice,
            Reason::Unproven if is_server_error => Harm::RejectedWrite,
            Reason::Repeated if is_success && !self.may_have_wrong_ids(node, finding, reference) => {
                Harm::WriteTwice
            }
            _ => Harm::WrongData,
        }
    }

    /// Whether a node that seems to have a row twice may give a row another id than its client was told.
    fn may_have_wrong_ids(&self, node: usize, finding: &Finding, reference: Fingerprint) -> bool {
        let replica = &self.group.replicas[node];

        // A second copy has a higher id. But so has the only copy, if the counter was off before.
        let was_ahead = finding.sequence.is_some_and(|sequence| replica.may_have_counted_too_far(sequence));
        let was_off = was_ahead || replica.record.sign().is_some();

        // A second copy also takes the id of the next row, which another node may have given out already.
        let is_other_row = |(sequence, response): (u64, Outcome)| {
            Some(sequence) != finding.sequence
                && Vote::of_answer(response.progress.status, response.evidence()).has_counter()
        };
        let lacks_rows = || self.group.responses_to_match(node, self.ledger).any(is_other_row);

        // Without a primary, the client may get this very response, with an id that only the second copy has.
        let may_reach_client = !self.group.policy.has_primary;

        finding.is_counter_lower == Some(true)
            || reference.has_counters() && (was_off || may_reach_client || lacks_rows())
    }
}
