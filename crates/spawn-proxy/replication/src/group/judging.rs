//! Acts on how a node's end of a write [compares](crate::verdict) with the reference.
//!
//! A node that differs from the reference is out of sync, however many agree with it: many services refuse a form with 200
//! or 302, and a majority would outvote the only node that has stored it (invariant 1). If the node of the reference has
//! lost data, it goes out of sync too, and none may be left to serve. Only an error can be replaced, because it has
//! promised nothing.

use std::time::Duration;

use common::delivery::Evidence;
use smallvec::SmallVec;

use super::Step;
use super::outcome::Outcome;
use super::reference::{Reference, has_vote};
use crate::finding::{Finding, Reason};
use crate::lineage::Lineage;
use crate::role::Access;
use crate::verdict::{Proof, Response};

/// A node with more disputes is judged without further waiting.
const MAX_DISPUTES: usize = 65_536;

impl Step<'_> {
    /// Stores the evidence of an outcome with its verdict. `proof` is given for a repeat that may have done harm.
    pub(super) fn judge(&mut self, sequence: u64, outcome: Outcome, proof: Option<Proof>) {
        let node = outcome.node;
        let mut others = self.outcomes(sequence);
        others.retain(|other| other.node != node);

        let disputed_since = self.group.replicas[node].writes.disputes.remove(&sequence);
        let is_out_of_sync = self.group.access(node) == Access::OutOfSync;
        let Some(reference) = self.reference(sequence, &others) else {
            return if is_out_of_sync {
                self.withdraw_vote(sequence, outcome)
            } else {
                self.decide(sequence, outcome)
            };
        };

        let response = Response::of(outcome.progress);
        let difference = match proof {
            Some(proof) => response.difference_of_repeat(&reference.response, proof),
            None => response.difference(&reference.response),
        };
        let is_excused = sequence < self.group.replicas[node].record.since;

        let since = disputed_since.unwrap_or(self.now);
        match difference {
            Some(reason) if !is_excused => self.differ(sequence, outcome, reason, &reference, since),
            Some(_) => self.withdraw_vote(sequence, outcome),
            None if is_out_of_sync => self.withdraw_vote(sequence, outcome),
            // The 404 may as well come from a web server during a deploy, and then the node still has the resource.
            None if response.found_it_deleted() && !is_excused && self.awaits_audit(node, since) => {
                self.group.replicas[node].checks.ask_after(sequence);
                self.open_dispute(sequence, outcome, since)
            }
            None => self.agree(sequence, outcome, &reference.response),
        }
    }

    /// Judges the disputes again, the oldest first.
    pub(super) fn review_disputes(&mut self, node: usize) {
        while let Some((&sequence, &since)) = self.group.replicas[node].writes.disputes.first_key_value() {
            match self.outcome(node, sequence).filter(|own| own.is_delivered() || own.is_dead_letter()) {
                Some(outcome) => self.judge(sequence, outcome, None),
                None => _ = self.group.replicas[node].writes.disputes.remove(&sequence),
            }

            if self.group.replicas[node].writes.disputes.contains_key(&sequence) {
                return self.set_timer(since + self.group.policy.write_timeout);
            }
            self.resumes = true;
        }
    }

    /// A response that agrees can stand in for the reference, whose node may be gone when a third one catches up.
    fn agree(&mut self, sequence: u64, outcome: Outcome, reference: &Response) {
        self.set_evidence(sequence, outcome, Evidence { votes: true, open: false, ..outcome.evidence() });

        let response = Response::of(outcome.progress);
        if response.has_counter() {
            self.note_equal_counters(sequence);
        } else if response.may_have_failed_otherwise_than(reference) {
            self.group.replicas.iter_mut().for_each(|replica| replica.record.may_count_apart = true);
        }
    }

    pub(super) fn withdraw_vote(&mut self, sequence: u64, outcome: Outcome) {
        let evidence = Evidence { votes: false, told: false, open: false, ..outcome.evidence() };
        self.set_evidence(sequence, outcome, evidence);
    }

    /// The node has differed from the reference since this time.
    fn differ(
        &mut self,
        sequence: u64,
        outcome: Outcome,
        reason: Reason,
        reference: &Reference,
        since: Duration,
    ) {
        let response = Response::of(outcome.progress);
        let own_id = self.group.replicas[outcome.node].id.to_string();
        let finding =
            finding_of(reason, sequence, &response, (reference.id.to_string(), &reference.response));

        // The node whose word stands alone, against a response that this node's own history does not explain.
        let is_contradiction =
            matches!(reason, Reason::Status | Reason::Ids | Reason::Body | Reason::Rejected);
        let is_credible = is_contradiction && !self.group.replicas[outcome.node].is_out_of_sync();
        let rival = reference.node.filter(|_| is_credible && !reference.is_confirmed);

        if let Some(rival) = rival {
            if self.replaces_error(sequence, &outcome, rival, &reference.response) {
                let reason = reference.response.difference(&response).unwrap_or(Reason::Status);
                self.take_out(rival, finding_of(reason, sequence, &reference.response, (own_id, &response)));
                self.outcome(rival, sequence).into_iter().for_each(|own| self.withdraw_vote(sequence, own));
                return self.decide(sequence, outcome);
            }

            // A node that is out of sync is no witness in the audit that shows whether its rival has lost data.
            if !self.group.replicas[rival].is_out_of_sync() && self.awaits_audit(outcome.node, since) {
                return self.open_dispute(sequence, outcome, since);
            }
        }

        self.take_out(outcome.node, finding);
        self.withdraw_vote(sequence, outcome);

        if let Some(rival) = rival.filter(|_| self.have_two_counted_higher(sequence)) {
            self.take_out(rival, finding_of(Reason::Ids, sequence, &reference.response, (own_id, &response)));
        }
    }

    /// Whether the write counts as stored after all, although it has got an error at the `rival`.
    fn replaces_error(&self, sequence: u64, outcome: &Outcome, rival: usize, error: &Response) -> bool {
        let replicas = &self.group.replicas;
        let replica = &replicas[outcome.node];
        let was_in_sync = replica.is_admitted() && replica.writes.disputes.range(..sequence).next().is_none();
        if !self.group.policy.takes_out || !was_in_sync || !outcome.is_accepted() || error.is_accepted() {
            return false;
        }

        let has_lost_data =
            replicas[rival].is_out_for(Reason::Data) || replicas[rival].is_out_for(Reason::State);
        let has_clone = replicas.iter().any(|other| other.record.lineage.was_copied_with(sequence));
        let is_built_on = self.group.newest_acknowledged > sequence || has_clone;

        has_lost_data || error.has_failed() && !is_built_on
    }

    /// Whether a dispute that began at this time stays open. Its node serves nobody meanwhile.
    fn awaits_audit(&self, node: usize, since: Duration) -> bool {
        let replica = &self.group.replicas[node];
        let has_had_audit = since <= replica.checks.others_cleared;
        let is_overdue = self.now >= since + self.group.policy.write_timeout
            || replica.writes.disputes.len() >= MAX_DISPUTES;

        self.group.policy.takes_out && !has_had_audit && !is_overdue
    }

    fn open_dispute(&mut self, sequence: u64, outcome: Outcome, since: Duration) {
        self.group.replicas[outcome.node].writes.disputes.insert(sequence, since);
        if !outcome.evidence().open {
            self.set_evidence(sequence, outcome, Evidence { open: true, ..outcome.evidence() });
        }
    }

    /// If two nodes give a new row the id 51 and the reference has 1, its node has lost rows, whatever the probes show. In
    /// the other orders, concurrent writes may take their ids in any order.
    fn have_two_counted_higher(&self, sequence: u64) -> bool {
        let out_of_sync = self.group.replicas.iter().filter_map(|replica| replica.record.out_of_sync());
        let higher = out_of_sync.map(|out_of_sync| &out_of_sync.finding).filter(|finding| {
            finding.reason == Reason::Ids
                && finding.sequence == Some(sequence)
                && finding.is_counter_lower == Some(false)
        });
        self.group.policy.is_one_order && higher.count() > 1
    }

    /// If all nodes have given a row the same number, no clone among them has copied a loss of rows.
    fn note_equal_counters(&mut self, sequence: u64) {
        let outcomes = self.outcomes(sequence);
        let voters = outcomes.iter().filter(|outcome| has_vote(&outcome.progress));
        let voters: SmallVec<usize, 4> = voters.map(|outcome| outcome.node).collect();

        if voters.len() == self.group.replicas.len() {
            self.note_agreement(&voters, Lineage::note_equal_counters);
            self.group.replicas.iter_mut().for_each(|replica| replica.record.may_count_apart = false);
        }
    }
}

fn finding_of(
    reason: Reason,
    sequence: u64,
    own: &Response,
    (other_id, other): (String, &Response),
) -> Finding {
    Finding {
        status: own.status,
        other: Some((other_id, other.status.unwrap_or_default())),
        is_counter_lower: own.fingerprint().is_counter_lower_than(other.fingerprint()),
        ..Finding::new(reason, Some(sequence))
    }
}
