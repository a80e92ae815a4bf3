//! Attempts that fail. The other nodes show whether the request is at fault, and then it fails alone, or the node.

use common::delivery::{DeliveryState, Evidence};

use super::denials::is_denial;
use super::turn::{may_have_changed, reference};
use super::{Outcome, Step};
use crate::event::{Decision, Effect};
use crate::finding::{Finding, Reason};
use crate::replica::{Failure, OpenCase};

/// Attempts without an answer after which a node gives up a write that no node has accepted.
const MAX_UNANSWERED: u32 = 2;
/// The same for a write that another node has accepted, where giving up costs the node.
const MAX_UNANSWERED_ALONE: u32 = 10;

impl Step<'_> {
    pub(super) fn refused(&mut self, at: usize, sequence: u64, status: u16) -> Option<Decision> {
        let outcomes = self.outcomes(sequence);
        let refused = outcomes.iter().find(|own| own.at == at && own.is(DeliveryState::Pending))?;
        if is_denial(status) {
            return self.denied(sequence, status, refused, &outcomes);
        }
        if let Some(reference) = reference(&outcomes) {
            let fails_alike = !reference.is_accepted() && (may_have_changed(status) || status == 412);
            if fails_alike && self.group.policy.has_primary {
                return Some(Decision::Final);
            }
            self.resumes |= !std::mem::replace(&mut self.group.replicas[at].writes.is_failing, true);
        } else if self.group.policy.has_primary
            && (status >= 500 || self.group.failures(sequence).next().is_some())
        {
            self.note_failure(at, sequence, status);
            let (group, own) = (&*self.group, &self.group.replicas[at]);
            let may_stand = |status| group.policy.fails_writes && may_have_changed(status);
            if own.is_available() {
                let is_early = outcomes.iter().any(|own| group.is_untried(self.now, sequence, own));
                if is_early || group.failures(sequence).any(|own| may_stand(own.status)) {
                    let leads = group.leader(self.now, sequence, &outcomes) == Some(at);
                    return Some(if leads { Decision::Final } else { Decision::Wait });
                }
            } else if may_stand(status)
                && own.observed.is_up
                && !own.is_out_of_sync()
                && outcomes
                    .iter()
                    .any(|other| other.is(DeliveryState::Pending) && group.replicas[other.at].record.primary)
            {
                // Maintenance has begun meanwhile. Only a failed health check says that the node was at fault.
                return Some(Decision::Wait);
            }
        }
        if self.group.policy.has_primary && may_have_changed(status) {
            self.doubt(at, sequence);
        }
        None
    }

    pub(super) fn unanswered(&mut self, at: usize, sequence: u64) {
        self.note_failure(at, sequence, 0).unanswered += 1;
        self.doubt(at, sequence);
    }

    pub(super) fn note_failure(&mut self, at: usize, sequence: u64, status: u16) -> &mut Failure {
        if !is_denial(status) {
            self.group.unaligned_at = self.group.unaligned_at.max(Some(sequence));
            for own in &mut self.group.replicas {
                own.record.first_failed =
                    Some(own.record.first_failed.map_or(sequence, |first| first.min(sequence)));
            }
        }
        let failures = &mut self.group.replicas[at].writes.failures;
        self.resumes |= failures.get(&sequence).is_none_or(|known| known.status != status);
        let failure = failures.entry(sequence).or_insert(Failure { since: self.now, status, unanswered: 0 });
        failure.status = status;
        failure
    }

    fn doubt(&mut self, at: usize, sequence: u64) {
        if let Some(own) = self.outcome(at, sequence)
            && self.group.replicas[at].writes.doubts.insert(sequence)
        {
            tracing::warn!(node = %self.group.replicas[at].id, sequence, "the node may have applied a write that it did not accept: it is judged by its next answer");
            self.set_evidence(sequence, own, Evidence { in_doubt: true, ..own.progress.evidence });
            self.effects.push(Effect::Doubt);
        }
    }

    pub(super) fn failed(&mut self, at: usize, sequence: u64, client_waits: bool) -> Option<Decision> {
        let outcomes = self.outcomes(sequence);
        let own = *outcomes.iter().find(|own| own.at == at && own.is(DeliveryState::Pending))?;
        let (group, status) = (&*self.group, own.progress.status);
        if status == 0 {
            let limit =
                if outcomes.iter().any(Outcome::is_accepted) { MAX_UNANSWERED_ALONE } else { MAX_UNANSWERED };
            return (group.policy.fails_writes && group.failure(at, sequence)?.unanswered >= limit)
                .then_some(Decision::GiveUp);
        }
        if is_denial(status) {
            let is_rejected = reference(&outcomes).is_none() && self.goes_no_further(sequence, at, &outcomes);
            return is_rejected.then_some(Decision::Reject);
        }
        // A node that answers 503 is not ready, whatever its health check says, and 429 says to wait. Rejecting
        // would lose a write that was accepted with 202.
        let may_fail = group.policy.fails_writes
            && (client_waits || !outcomes.iter().any(|own| matches!(own.progress.status, 429 | 503)));
        let is_rejected = if group.policy.has_primary {
            let may_have_it = |own: &Outcome| self.may_have_applied(sequence, own, at);
            (may_fail && !outcomes.iter().any(may_have_it) || status == 412)
                && reference(&outcomes).is_none()
                && group.leader(self.now, sequence, &outcomes) == Some(at)
        } else {
            may_fail && outcomes.iter().all(|own| self.lets_reject(sequence, own, client_waits))
        };
        if !is_rejected && !group.policy.has_primary {
            self.note_failure(at, sequence, status);
        }
        is_rejected.then_some(Decision::Reject)
    }

    /// Whether a node in sync may have applied a write that the node `refuser` has just refused. A read may then have
    /// shown the write, for example at a former primary.
    pub(super) fn may_have_applied(&self, sequence: u64, own: &Outcome, refuser: usize) -> bool {
        let is_at_work = own.in_flight
            && own.at != refuser
            && self.group.failure(own.at, sequence).is_none_or(|own| may_have_changed(own.status));
        !self.group.replicas[own.at].is_out_of_sync()
            && (is_at_work || own.progress.evidence.in_doubt || own.is_accepted())
    }

    pub(super) fn gave_up(&mut self, at: usize, sequence: u64) {
        let outcomes = self.outcomes(sequence);
        let Some(mut own) = outcomes.iter().find(|own| own.at == at).copied() else { return };
        // A write that crashes its handler must not keep this node from clients until all others have tried it.
        let is_answered = |other: &Outcome| other.is(DeliveryState::Delivered) || other.is_told();
        let told = own.progress.status == 0
            && !outcomes.iter().any(is_answered)
            && !self.group.replicas[at].is_out_of_sync();
        (own.progress.state, self.resumes) = (DeliveryState::Dead, true);
        self.set_evidence(sequence, own, Evidence { told, ..own.progress.evidence });
        self.judge(sequence, None);
    }

    /// In broadcast mode: whether the replica has refused its first attempt, or is not waited for.
    fn lets_reject(&self, sequence: u64, own: &Outcome, client_waits: bool) -> bool {
        let replica = &self.group.replicas[own.at];
        // While the client waits, an unavailable node is ignored: otherwise the write would block all later ones
        // until that node is back.
        let counts = sequence <= replica.observed.last
            && !replica.is_out_of_sync()
            && (!client_waits || replica.is_present() && !replica.observed.is_behind);
        match own.progress.state {
            DeliveryState::Pending => {
                !own.in_flight && (own.progress.first_status != 0 || !counts && own.progress.attempts == 0)
            }
            DeliveryState::Delivered | DeliveryState::Dead => false,
            DeliveryState::Discarded | DeliveryState::Rejected => true,
        }
    }

    pub(super) fn rejected(&mut self, sequence: u64) {
        self.resumes = true;
        for own in self.outcomes(sequence) {
            let is_judged = self.group.replicas[own.at].is_judged();
            // In primary mode, a node that has refused keeps its attempt open until the write is decided.
            let has_refused = self.group.policy.has_primary && self.group.failure(own.at, sequence).is_some();
            if own.in_flight && is_judged && !has_refused {
                let case = OpenCase { since: self.now, is_disputed: false };
                self.group.replicas[own.at].writes.open.insert(sequence, case);
                self.set_evidence(sequence, own, Evidence { open: true, ..own.progress.evidence });
            } else if own.is_accepted() {
                self.take_out(own.at, Finding::new(Reason::Rejected, Some(sequence)));
            }
        }
    }

    /// Forgets the failures of writes that are finished, and sets the timer for those that wait for other nodes.
    pub(super) fn review_failures(&mut self, at: usize) {
        let mut failures = std::mem::take(&mut self.group.replicas[at].writes.failures);
        failures.retain(|sequence, failure| {
            self.has_come(failure.since + self.group.policy.grace);
            self.has_come(failure.since + self.group.policy.write_timeout);
            *sequence >= self.group.replicas[at].observed.applied_before
        });
        self.group.replicas[at].writes.failures = failures;
    }
}
