//! Final answers to writes: enters them, has them judged, and raises the floor.

use std::time::Duration;

use common::delivery::{DeliveryState, Evidence};

use super::{Outcome, Step};
use crate::event::{Answer, Decision, Effect};
use crate::finding::{Finding, Reason};
use crate::probe::Probe;
use crate::role::Access;

/// A node that answers later than this has other times in its answer than the rest.
const LATE: Duration = Duration::from_secs(1);

impl Step<'_> {
    pub(super) fn answered(&mut self, at: usize, sequence: u64, mut answer: Answer<'_>) -> Decision {
        let (outcomes, is_accepted) = (self.outcomes(sequence), answer.status < 400);
        self.resumes |= self.group.policy.has_primary
            || outcomes.iter().any(|own| self.group.failure(own.at, sequence).is_some());
        let writes = &mut self.group.replicas[at].writes;
        writes.doubts.remove(&sequence);
        writes.failures.remove(&sequence);
        (writes.newest_answered, writes.is_failing) = (writes.newest_answered.max(sequence), false);

        // An answer that a client has got stands, so an unchecked node gives none that a checked one can.
        let is_better = |own: &Outcome| {
            !self.group.replicas[own.at].is_second_choice() && self.group.is_untried(self.now, sequence, own)
        };
        answer.is_for_client &= self.group.policy.has_primary
            || !self.group.replicas[at].is_second_choice()
            || !outcomes.iter().any(is_better);
        match outcomes.iter().find(|own| own.at == at) {
            Some(own) if !own.is(DeliveryState::Rejected) => {
                self.enter(sequence, *own, &outcomes, &answer);
                self.judge(sequence, Some((at, answer.path)));
            }
            Some(_) if is_accepted => self.take_out(at, Finding::new(Reason::Rejected, Some(sequence))),
            _ => {}
        }
        let (is_trusted, is_for_client) = (self.group.access(at) == Access::Trusted, answer.is_for_client);
        if is_accepted {
            self.note_resource(
                at,
                sequence,
                answer,
                is_trusted && !outcomes.iter().any(|own| own.is_accepted() && own.progress.evidence.votes),
            );
        }
        if !is_trusted {
            return Decision::Deliver(false);
        }
        if self.group.policy.is_one_order || self.group.replicas[at].observed.applied_before >= sequence {
            self.raise_floor(sequence);
        } else {
            let lacking = outcomes.iter().filter(|own| own.at != at && own.is(DeliveryState::Pending));
            let lacking = lacking.map(|own| self.group.replicas[own.at].id.clone()).collect();
            self.group.floor = self.group.floor.max(sequence);
            self.effects.push(Effect::AddToFloor(sequence, lacking));
        }
        Decision::Deliver(is_for_client)
    }

    /// Keeps the probes in step with an accepted write.
    fn note_resource(&mut self, at: usize, sequence: u64, answer: Answer<'_>, is_first: bool) {
        // A node that hands an id out again answers its probe whether or not it has the first resource.
        if (answer.method, answer.status) == ("POST", 201)
            && answer.fingerprint.has_counters()
            && answer.made.as_ref().is_some_and(|made| self.group.sample.has_earlier(made))
        {
            let own = &mut self.group.replicas[at];
            (own.record.is_suspect, own.writes.reused_id) = (true, sequence);
        }
        self.group.sample.written(answer.method, answer.path, sequence);
        if is_first {
            self.group.newest_acknowledged = self.group.newest_acknowledged.max(sequence);
            // A PATCH does not make a resource any younger.
            let is_new = |made: &Probe| answer.method != "PATCH" || !self.group.sample.has_earlier(made);
            if let Some(made) = answer.made.filter(is_new) {
                self.add_probe(made);
            }
        }
        if answer.age > LATE {
            self.group.sample.delivered_late(&self.group.replicas[at].id, sequence, answer.age);
        }
    }

    /// Adds an answer to the outcomes of its write.
    fn enter(&mut self, sequence: u64, mut own: Outcome, outcomes: &[Outcome], answer: &Answer<'_>) {
        // An operator has retried a dead letter, so giving up is no longer the outcome to match.
        for dead in
            outcomes.iter().filter(|other| own.is(DeliveryState::Dead) && other.is(DeliveryState::Dead))
        {
            self.set_evidence(sequence, *dead, Evidence { told: false, ..dead.progress.evidence });
        }
        let (replica, before) = (&self.group.replicas[own.at], own.progress.evidence);
        let is_first = !outcomes.iter().any(Outcome::is_told);
        let broken = answer.broken && answer.status < 400;
        let votes = !before.in_doubt && !broken && replica.has_vote(sequence);
        own.progress.evidence = Evidence {
            fingerprint: answer.fingerprint.0,
            votes,
            told: votes && is_first && answer.is_for_client && replica.first_doubt().is_none(),
            unchecked: replica.record.unchecked,
            broken,
            late: answer.age > LATE,
            ..before
        };
        (own.progress.state, own.progress.status, own.in_flight) =
            (DeliveryState::Delivered, answer.status, false);
        self.recorded.insert((sequence, own.at), own);
    }

    /// Decides the oldest cases that wait for nothing any more.
    pub(super) fn review_writes(&mut self) {
        for at in 0..self.group.replicas.len() {
            self.review_failures(at);
            while let Some(&sequence) = self.group.replicas[at].writes.doubts.first()
                && self.review(at, sequence)
            {}
            while let Some((&sequence, &case)) = self.group.replicas[at].writes.open.first_key_value() {
                if !self.review(at, sequence) {
                    self.has_come(case.since + self.group.policy.write_timeout);
                    break;
                }
            }
        }
    }

    /// Returns whether the write is decided at that replica.
    fn review(&mut self, at: usize, sequence: u64) -> bool {
        let own = self.outcome(at, sequence);
        if own.is_some_and(|own| own.in_flight || own.is(DeliveryState::Pending)) {
            return false;
        }
        let writes = &mut self.group.replicas[at].writes;
        writes.doubts.remove(&sequence);
        if own.is_some_and(|own| own.is(DeliveryState::Delivered) || own.is(DeliveryState::Dead)) {
            self.judge(sequence, None);
        } else {
            writes.open.remove(&sequence);
        }
        if let Some(own) = own.filter(|own| own.is(DeliveryState::Rejected)) {
            if own.progress.evidence.in_doubt {
                self.take_out(at, Finding::new(Reason::Rejected, Some(sequence)));
            }
            self.set_evidence(sequence, own, Evidence { open: false, ..own.progress.evidence });
        }
        let is_decided = !self.group.replicas[at].writes.open.contains_key(&sequence);
        self.resumes |= is_decided;
        is_decided
    }
}
