//! Final answers to writes: collects them, and acts on the [verdicts](crate::verdict).

use std::time::Duration;

use common::delivery::{DeliveryState, Evidence};
use smallvec::SmallVec;

use super::{Outcome, Outcomes, Step};
use crate::event::{Answer, Decision, Effect};
use crate::finding::{Finding, Reason};
use crate::replica::OpenCase;
use crate::role::Access;
use crate::verdict::{self, Bodies, Case, Verdict, Vote};

/// A node that answers later than this has other times in its answer than the rest.
const LATE: Duration = Duration::from_secs(1);
/// A node is out of sync when it alone answers so many writes to one path in a row with a different body.
const STRIKES: u8 = 5;
/// Maximum number of paths with strikes, for each node.
const MAX_PATHS: usize = 1024;
/// A node with more answers that wait for a verdict is judged without further waiting.
const MAX_OPEN: usize = 65_536;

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
            self.group.replicas[own.at].is_checked() && self.group.is_untried(self.now, sequence, own)
        };
        answer.is_for_client &= self.group.policy.has_primary
            || !self.group.replicas[at].record.unchecked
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
            answer.made.into_iter().for_each(|probe| self.add_probe(probe));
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

    /// Compares the answers to a write, and acts on each verdict. `new` is the replica that has just answered, with
    /// the write's path.
    pub(super) fn judge(&mut self, sequence: u64, new: Option<(usize, &str)>) {
        let is_new = |own: &Outcome| new.is_some_and(|(at, _)| at == own.at);
        let outcomes = self.outcomes(sequence);
        let mut heard: Outcomes =
            outcomes.iter().filter(|own| is_new(own) || self.is_heard(sequence, own)).copied().collect();
        heard.extend(
            self.copied_answer(sequence, &outcomes)
                .filter(|own| !is_new(own) && !self.is_heard(sequence, own)),
        );
        let case = self.case(sequence, &outcomes, &heard);
        let ruling = verdict::rule(&case, &self.group.policy);
        let finding = |step: &Self, reason, own: usize, other: usize| Finding {
            status: case.votes[own].status,
            other: Some((step.group.replicas[heard[other].at].id.to_string(), heard[other].progress.status)),
            ..Finding::new(reason, Some(sequence))
        };
        for (index, (own, verdict)) in heard.iter().zip(&ruling.verdicts).enumerate() {
            let vote = &case.votes[index];
            let Verdict::Differs(reason, reference) = *verdict else { continue };
            if vote.evidence.told && vote.evidence.votes {
                tracing::error!(node = %self.group.replicas[own.at].id, sequence, "a client got the answer of a node that the others have outvoted");
            }
            let winner = &mut self.group.replicas[heard[reference].at];
            winner.record.is_suspect |= !winner.checks.differences.is_empty()
                || vote.is_reliable && case.votes[reference].counts_less_than(vote);
            self.save_record(heard[reference].at);
            self.take_out(own.at, finding(self, reason, index, reference));
        }
        for ((own, vote), verdict) in heard.iter().zip(&case.votes).zip(&ruling.verdicts) {
            // An answer that agrees can stand in for the reference, whose node may be gone when a third one catches up.
            let is_confirmed = *verdict == Verdict::Agrees && case.votes.iter().any(|own| own.evidence.votes);
            let votes = vote.evidence.votes
                || is_confirmed
                    && vote.status.is_some()
                    && self.group.replicas[own.at].was_right_at(sequence);
            self.note_verdict(sequence, *own, Evidence { votes, ..vote.evidence }, *verdict, is_new(own));
        }
        let counts =
            |own: &Outcome| is_new(own) && own.progress.evidence.votes && !own.progress.evidence.late;
        if let Some((_, path)) = new.filter(|_| heard.iter().any(counts))
            && let Some((odd, usual)) = self.count_strikes(path, &heard, ruling.bodies)
        {
            if self.group.replicas[heard[odd].at].record.primary {
                self.advise("the primary alone keeps answering writes with a different body, so clients may see different data after a failover: if the field means nothing, add it to updates.ignore-fields; if not, run this service under standby-runner");
                self.group.audits.is_wanted = true;
            } else {
                self.take_out(heard[odd].at, finding(self, Reason::Body, odd, usual));
            }
        }
        // Some services repeat ids by design. A counter that is equal on every node has lost nothing.
        let has_counter = |vote: &Vote| vote.is_reliable && vote.has_counter();
        if heard.len() == self.group.replicas.len().max(2)
            && case.votes.iter().all(has_counter)
            && ruling.verdicts.iter().all(|own| *own == Verdict::Agrees)
        {
            self.group
                .replicas
                .iter_mut()
                .for_each(|own| own.record.is_suspect &= own.writes.newest_answered > sequence);
            self.group.unaligned_at.take_if(|failed| *failed < sequence);
        }
        if ruling.invented {
            self.group.sample.remove(|probe| probe.sequence == sequence);
        }
        ruling.advice.into_iter().for_each(|advice| self.advise(advice));
    }

    /// Whether an earlier outcome takes part. The others were judged before, and have no say.
    fn is_heard(&self, sequence: u64, own: &Outcome) -> bool {
        let replica = &self.group.replicas[own.at];
        let counts = replica.was_right_at(sequence);
        match own.progress.state {
            DeliveryState::Dead => counts || replica.writes.open.contains_key(&sequence),
            DeliveryState::Delivered => {
                replica.writes.open.contains_key(&sequence) || counts && own.progress.evidence.votes
            }
            _ => false,
        }
    }

    /// The answer that the client got, if its node has lost data since, but a copy of that node may be in service.
    fn copied_answer(&self, sequence: u64, outcomes: &[Outcome]) -> Option<Outcome> {
        let replicas = &self.group.replicas;
        let is_copy = |at: usize| replicas[at].is_admitted() && outcomes.iter().all(|own| own.at != at);
        let is_settled = |own: &Outcome| {
            own.progress.evidence.votes
                && !own.progress.evidence.open
                && replicas[own.at].was_right_at(sequence)
                && replicas[own.at].observed.applied_before > sequence
        };
        outcomes
            .iter()
            .find(|own| own.is_told())
            .filter(|_| (0..replicas.len()).any(is_copy) && !outcomes.iter().any(is_settled))
            .copied()
    }

    fn case(&self, sequence: u64, outcomes: &[Outcome], heard: &[Outcome]) -> Case {
        let (replicas, policy) = (&self.group.replicas, &self.group.policy);
        let is_overdue = replicas.iter().map(|own| &own.writes.open).any(|open| {
            open.len() > MAX_OPEN
                || open.get(&sequence).is_some_and(|case| self.now >= case.since + policy.write_timeout)
        });
        let coming = || {
            let pending = outcomes
                .iter()
                .filter(|own| own.is(DeliveryState::Pending) && !own.progress.evidence.in_doubt);
            pending
                .map(|own| &replicas[own.at])
                .filter(|own| !is_overdue && own.gets(sequence) && !own.is_out_of_sync())
        };
        let vote = |own: &Outcome| {
            let (replica, evidence) = (&replicas[own.at], own.progress.evidence);
            let is_repeat = evidence.in_doubt || evidence.resent || own.progress.first_status >= 500;
            let is_audited = replica
                .writes
                .open
                .get(&sequence)
                .is_some_and(|case| case.since <= replica.checks.others_cleared);
            Vote {
                status: own.is(DeliveryState::Delivered).then_some(own.progress.status),
                evidence: Evidence {
                    votes: evidence.votes
                        && (!replica.is_out_of_sync()
                            || replica.was_right_at(sequence)
                            || self
                                .copied_answer(sequence, outcomes)
                                .is_some_and(|copied| copied.at == own.at)),
                    ..evidence
                },
                is_reliable: !is_repeat
                    && !evidence.broken
                    && !replica.is_out_of_sync()
                    && replica.first_doubt().is_none_or(|first| first >= sequence),
                reuses_id: replica.writes.reused_id >= sequence,
                is_out_of_sync: replica.is_out_of_sync(),
                is_audited: is_audited || is_overdue || replica.is_out_of_sync() || !policy.takes_out,
            }
        };
        let mut votes: SmallVec<[Vote; 4]> = heard.iter().map(vote).collect();
        let awaited = coming().filter(|own| own.is_admitted()).count();
        if awaited == 0 && !votes.iter().any(|vote| vote.evidence.votes) {
            // No node is free of doubt, so one of those in doubt is the reference.
            let may_decide = |own: &Outcome| {
                self.group.will_answer(sequence, own)
                    || own.is(DeliveryState::Delivered) && !replicas[own.at].is_out_of_sync()
            };
            let is_fit = |(own, vote): &(&Outcome, &mut Vote)| {
                vote.status.is_some() && replicas[own.at].has_vote(sequence)
            };
            if let Some((_, vote)) = heard.iter().zip(&mut votes).find(is_fit) {
                (vote.evidence.votes, vote.evidence.told) = (true, true);
            } else if (is_overdue || !outcomes.iter().any(may_decide))
                && let Some(vote) =
                    votes.iter_mut().find(|vote| vote.status.is_none() && !vote.is_out_of_sync)
            {
                // Later answers will build on data without this write.
                vote.evidence.told = true;
            }
        }
        Case {
            votes,
            awaited,
            is_complete: coming().next().is_none(),
            is_built_on: self.group.newest_acknowledged > sequence || outcomes.len() < replicas.len(),
            are_counters_aligned: policy.is_one_order && self.group.unaligned_at.is_none(),
        }
    }

    fn note_verdict(
        &mut self,
        sequence: u64,
        own: Outcome,
        evidence: Evidence,
        verdict: Verdict,
        is_new: bool,
    ) {
        let replica = &mut self.group.replicas[own.at];
        let open = matches!(verdict, Verdict::Undecided | Verdict::Disputed) && replica.is_judged();
        if open {
            let case = OpenCase { since: self.now, is_disputed: false };
            replica.writes.open.entry(sequence).or_insert(case).is_disputed = verdict == Verdict::Disputed;
        } else {
            replica.writes.open.remove(&sequence);
        }
        let evidence = Evidence { open, ..evidence };
        if is_new || evidence != own.progress.evidence {
            self.set_evidence(sequence, own, evidence);
        }
    }

    /// Returns the indexes of [`Bodies::Odd`] if that node has differed too often.
    fn count_strikes(&mut self, path: &str, heard: &[Outcome], bodies: Bodies) -> Option<(usize, usize)> {
        let odd = match bodies {
            Bodies::Incomparable => return None,
            Bodies::Equal => None,
            Bodies::Odd(odd, usual) => Some((odd, usual)),
        };
        for (_, own) in heard.iter().enumerate().filter(|(index, _)| odd.is_none_or(|(odd, _)| odd != *index))
        {
            self.group.replicas[own.at].writes.strikes.remove(path);
        }
        let strikes = &mut self.group.replicas[heard[odd?.0].at].writes.strikes;
        if strikes.len() == MAX_PATHS {
            strikes.retain(|_, count| *count > 1);
        }
        if strikes.len() == MAX_PATHS {
            strikes.clear();
        }
        let count = strikes.entry(path.into()).or_default();
        *count = count.saturating_add(1);
        odd.filter(|_| *count == STRIKES)
    }
}
