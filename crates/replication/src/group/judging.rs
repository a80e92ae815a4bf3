//! Puts the answers to one write before the [rules](crate::verdict), and acts on their verdicts.

use common::delivery::{DeliveryState, Evidence};
use smallvec::SmallVec;

use super::{Outcome, Outcomes, Step};
use crate::event::Effect;
use crate::finding::{Finding, Reason};
use crate::fingerprint::Fingerprint;
use crate::replica::OpenCase;
use crate::verdict::{self, Bodies, Case, Verdict, Vote};

/// A node is unchecked while it alone answers so many writes to one path in a row with a different body.
const STRIKES: u8 = 5;
/// Maximum number of paths with strikes, for each node.
const MAX_PATHS: usize = 1024;
/// A node with more answers that wait for a verdict is judged without further waiting.
const MAX_OPEN: usize = 65_536;

impl Step<'_> {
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
        for (index, verdict) in ruling.verdicts.iter().enumerate() {
            let Verdict::Differs(reason, reference) = *verdict else { continue };
            // The reference wins, but perhaps only because the evidence against it is too weak.
            let (vote, winner) = (&case.votes[index], &mut self.group.replicas[heard[reference].at]);
            winner.record.is_suspect |= !winner.checks.differences.is_empty()
                || vote.is_reliable && case.votes[reference].counts_less_than(vote);
            self.save_record(heard[reference].at);
            self.differs(sequence, reason, &heard[index], &heard[reference]);
        }
        let agreeing =
            case.votes.iter().zip(&ruling.verdicts).filter(|(_, verdict)| **verdict == Verdict::Agrees);
        self.note_sole_write(sequence, &outcomes, agreeing.map(|(vote, _)| vote));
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
            && let Some(odd) = self.count_strikes(path, &heard, ruling.bodies)
        {
            self.body_differs(sequence, path, heard[odd].at);
        }
        if ruling.verdicts.iter().all(|own| *own == Verdict::Agrees) {
            self.align_counters(sequence, &case.votes);
        }
        if ruling.generated {
            self.group.sample.remove(|probe| probe.sequence == sequence);
        }
        ruling.advice.into_iter().for_each(|advice| self.advise(advice));
    }

    /// A node that has lost data may have acknowledged a write that the others refuse, such as a name that they know
    /// is taken. It then has the only copy, which healing must not overwrite.
    fn note_sole_write<'a>(
        &mut self,
        sequence: u64,
        outcomes: &[Outcome],
        agreeing: impl Iterator<Item = &'a Vote>,
    ) {
        let is_acknowledged_alone = self.group.policy.has_primary || self.group.policy.first_answers;
        let told = outcomes.iter().find(|outcome| outcome.is_told() && outcome.is_accepted());
        let Some(told) = told.filter(|_| is_acknowledged_alone) else { return };
        let Some(out_of_sync) = &mut self.group.replicas[told.at].record.out_of_sync else { return };

        let acknowledgement = Vote::of_answer(told.progress.status, told.progress.evidence);
        if agreeing.filter(|vote| !vote.is_out_of_sync).any(|vote| vote.refuses(&acknowledgement)) {
            out_of_sync.sole_write.get_or_insert(sequence);
            self.save_record(told.at);
        }
    }

    fn differs(&mut self, sequence: u64, reason: Reason, own: &Outcome, reference: &Outcome) {
        let (replicas, is_delivered) = (&self.group.replicas, own.is(DeliveryState::Delivered));
        if is_delivered && own.is_told() && !replicas[own.at].is_out_of_sync() {
            tracing::error!(node = %replicas[own.at].id, sequence, "a client got the answer of a node that the others have outvoted");
        }
        let other = Some((replicas[reference.at].id.to_string(), reference.progress.status));
        let (status, known) = (is_delivered.then_some(own.progress.status), &replicas[own.at].record);
        // Only a success shows that it has the write at all: a redirect may be the refusal of a form.
        let lacks_nothing = matches!(status, Some(200..300))
            && match reason {
                Reason::Unproven => true,
                // If its counter was off before, a different id may be that of its only copy, and not of a second one.
                Reason::Repeated => {
                    let may_be_off =
                        known.is_suspect || known.first_failed.is_some_and(|first| first < sequence);
                    !(may_be_off && Fingerprint(reference.progress.evidence.fingerprint).has_counters())
                }
                _ => false,
            };
        self.take_out_unless_last(
            own.at,
            Finding { reason, sequence: Some(sequence), status, other },
            lacks_nothing,
        );
    }

    /// Bodies also differ between two versions of a service, so they take no node out. Clients are only steered away
    /// from it until the bodies agree again.
    fn body_differs(&mut self, sequence: u64, path: &str, at: usize) {
        let replica = &mut self.group.replicas[at];
        if replica.writes.odd_path.replace(path.into()).is_none() {
            tracing::warn!(node = %replica.id, sequence, "the node alone keeps answering writes with a different body, and is unchecked until that ends: during an upgrade this is normal; otherwise compare its data, or add the field to updates.ignore-fields");
            self.effects.push(Effect::Conflict);
            self.group.audits.is_wanted = true;
        }
    }

    /// A counter that is equal on every node has lost nothing, even if the service repeats ids by design.
    fn align_counters(&mut self, sequence: u64, agreeing: &[Vote]) {
        let group = &mut *self.group;
        if agreeing.len() == group.replicas.len().max(2)
            && agreeing.iter().all(|vote| vote.is_reliable && vote.has_counter())
        {
            group
                .replicas
                .iter_mut()
                .for_each(|own| own.record.is_suspect &= own.writes.newest_answered > sequence);
            group.unaligned_at.take_if(|failed| *failed < sequence);
            if group.unaligned_at.is_none() {
                group.replicas.iter_mut().for_each(|own| own.record.first_failed = None);
            }
        }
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
                // An earlier write that is still pending is no obstacle: it may be waiting for this verdict.
                let replica = &replicas[own.at];
                vote.status.is_some()
                    && replica.is_admitted()
                    && replica.writes.open.range(..sequence).next().is_none()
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

    /// Returns the index of [`Bodies::Odd`] if that node has differed too often.
    fn count_strikes(&mut self, path: &str, heard: &[Outcome], bodies: Bodies) -> Option<usize> {
        let odd = match bodies {
            Bodies::Incomparable => return None,
            Bodies::Equal => None,
            Bodies::Odd(odd) => Some(odd),
        };
        for (_, own) in heard.iter().enumerate().filter(|(index, _)| odd.is_none_or(|odd| odd != *index)) {
            let writes = &mut self.group.replicas[own.at].writes;
            writes.strikes.remove(path);
            writes.odd_path.take_if(|odd_path| **odd_path == *path);
        }
        let strikes = &mut self.group.replicas[heard[odd?].at].writes.strikes;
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
