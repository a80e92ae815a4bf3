//! Compares the answers of the nodes to one write, and decides who is wrong.
//!
//! docs/design/agreement.md gives the reason for each rule.

use common::delivery::Evidence;
use smallvec::SmallVec;

use crate::event::Policy;
use crate::finding::Reason;
use crate::fingerprint::Fingerprint;

/// One node's answer.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Vote {
    /// `None` for a dead letter.
    pub(crate) status: Option<u16>,
    pub(crate) evidence: Evidence,
    /// The node applied the write once, and had differed in nothing before.
    pub(crate) is_reliable: bool,
    /// Since this answer, an audit has found no loss at the other nodes.
    pub(crate) is_audited: bool,
    pub(crate) is_out_of_sync: bool,
    /// The node has handed out the id of an earlier resource, with this answer or since.
    pub(crate) reuses_id: bool,
}

/// The answers so far, and what else decides.
pub(crate) struct Case {
    pub(crate) votes: SmallVec<[Vote; 4]>,
    /// The number of nodes with a vote that are expected to answer soon.
    pub(crate) awaited: usize,
    /// Whether no node on probation is expected to answer either.
    pub(crate) is_complete: bool,
    /// Whether a later acknowledgement or a clone builds on the answer that the client got.
    pub(crate) is_built_on: bool,
    /// Whether only lost data can have set the nodes' counters apart.
    pub(crate) are_counters_aligned: bool,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Verdict {
    Agrees,
    /// An awaited answer will decide.
    Undecided,
    /// It differs from a node that no other confirms, so an audit has to show first whether that one has lost data.
    Disputed,
    /// It differs from the vote with this index.
    Differs(Reason, usize),
}

/// How the bodies of the nodes with a vote compare, where ids and status agree.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Bodies {
    Equal,
    /// Only the vote with this index differs from all others.
    Odd(usize),
    Incomparable,
}

#[derive(Debug)]
pub(crate) struct Ruling {
    /// One for each vote.
    pub(crate) verdicts: SmallVec<[Verdict; 4]>,
    pub(crate) bodies: Bodies,
    /// Every node has other ids, so the service generates them.
    pub(crate) generated: bool,
    /// What an operator should be told once.
    pub(crate) advice: Option<&'static str>,
}

impl Vote {
    /// An answer that is only compared with, and takes no part in a ruling.
    pub(crate) fn of_answer(status: u16, evidence: Evidence) -> Self {
        let status = Some(status);
        Self {
            status,
            evidence,
            is_reliable: false,
            is_audited: false,
            is_out_of_sync: true,
            reuses_id: false,
        }
    }

    /// Whether the node may not have stored the write that another has accepted. With 2xx it has, if under another id.
    /// A redirect to a different place may be the refusal of a form.
    pub(crate) fn refuses(&self, accepted: &Self) -> bool {
        self.class() != Some(2) && self.difference(accepted, true).is_some()
    }

    fn fingerprint(&self) -> Fingerprint {
        Fingerprint(self.evidence.fingerprint)
    }

    fn is_accepted(&self) -> bool {
        self.status.is_some_and(|status| status < 400)
    }

    /// Whether the node may have had the write before, and the write is harmless twice.
    fn is_harmless_repeat(&self) -> bool {
        (self.evidence.in_doubt || self.evidence.resent) && self.fingerprint().is_idempotent()
    }

    /// Whether it may have deleted the target itself, in an earlier attempt.
    fn found_it_deleted(&self) -> bool {
        self.is_harmless_repeat() && self.fingerprint().is_delete() && matches!(self.status, Some(404 | 410))
    }

    fn may_have_applied(&self) -> bool {
        self.is_accepted() || self.found_it_deleted()
    }

    /// All errors are of one class: none of them has acknowledged anything.
    fn class(&self) -> Option<u16> {
        self.status.map(|status| status.min(400) / 100)
    }

    pub(crate) fn has_counter(&self) -> bool {
        self.status == Some(201) && self.fingerprint().has_counters()
    }

    pub(crate) fn counts_less_than(&self, other: &Self) -> bool {
        [self, other].iter().all(|own| own.class() == Some(2))
            && self.fingerprint().counts_less_than(other.fingerprint())
    }

    /// Why two final answers show different states.
    fn difference(&self, other: &Self, compare_ids: bool) -> Option<Reason> {
        let has_failed = self.status.max(other.status) >= Some(500);
        if self.class() != other.class()
            || has_failed && (self.found_it_deleted() || other.found_it_deleted())
        {
            let is_repeat = (self.found_it_deleted() || other.found_it_deleted())
                && self.may_have_applied()
                && other.may_have_applied();
            return (!is_repeat).then_some(Reason::Status);
        }
        let lenient =
            !compare_ids || !self.is_accepted() || self.is_harmless_repeat() || other.is_harmless_repeat();
        let (own, is_broken) = (self.fingerprint(), self.evidence.broken || other.evidence.broken);
        (!lenient && !is_broken && own.same_ids(other.fingerprint()) == Some(false))
            .then_some(if own.is_strict() { Reason::Body } else { Reason::Ids })
    }
}

type Indexes = SmallVec<[usize; 4]>;

/// How sure it is that the reference is right.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Support {
    Confirmed,
    /// An awaited answer may change it.
    Open,
    Alone,
}

/// Rules on every vote.
pub(crate) fn rule(case: &Case, policy: &Policy) -> Ruling {
    let votes = &case.votes;
    let mut voters: Indexes =
        (0..votes.len()).filter(|at| votes[*at].evidence.votes && votes[*at].status.is_some()).collect();
    if !policy.has_primary && voters.iter().any(|at| !votes[*at].evidence.unchecked) {
        voters.retain(|at| {
            !votes[*at].evidence.unchecked || votes[*at].evidence.told && votes[*at].is_accepted()
        });
    }
    let generated = !policy.has_primary && are_ids_generated(case, &voters);
    let reference = acknowledged(case, policy, &voters, !generated)
        .or_else(|| majority(case, policy, &voters, !generated));
    let verdict = |vote: &Vote| {
        let Some((reference, support)) = reference else {
            // A node on probation waits until it is admitted, and may then be the reference itself.
            let waits = case.awaited > 0 || !vote.is_out_of_sync;
            return if waits { Verdict::Undecided } else { Verdict::Agrees };
        };
        let Some(reason) = objection(policy, vote, &votes[reference], generated) else {
            return Verdict::Agrees;
        };
        let is_own_fault = !matches!(reason, Reason::Status | Reason::Ids | Reason::Body);
        match support {
            Support::Open if vote.status.is_some() => Verdict::Undecided,
            Support::Alone if !is_own_fault && !vote.is_audited => Verdict::Disputed,
            _ => Verdict::Differs(reason, reference),
        }
    };
    let verdicts: SmallVec<_> = votes.iter().map(verdict).collect();
    let all_agree =
        !generated && case.awaited == 0 && verdicts.iter().all(|verdict| *verdict == Verdict::Agrees);
    voters.retain(|at| all_agree && votes[*at].is_accepted() && !votes[*at].evidence.late);
    let advice = if generated {
        Some("every node answered a write with other ids: the service generates them, so use --mode primary")
    } else if all_agree
        && votes.len() > 1
        && votes.iter().all(|vote| vote.status.is_none_or(|status| status >= 500))
    {
        Some(
            "a write has failed on all nodes, and nothing shows whether it changed the same data on each: health-check.state-url would",
        )
    } else {
        let differs =
            |pair: &[usize]| votes[pair[0]].fingerprint().has_other_fields_than(votes[pair[1]].fingerprint());
        voters.windows(2).any(differs).then_some("nodes answer a write with different fields, as they do during an upgrade: such answers are compared only in part")
    };
    Ruling { verdicts, bodies: compare_bodies(votes, &voters), generated, advice }
}

/// Whether all nodes that accepted the write have different ids. Two counters that differ are no proof of it,
/// and two nodes that agree are proof of the opposite.
fn are_ids_generated(case: &Case, voters: &[usize]) -> bool {
    let is_clean = |vote: &&Vote| {
        vote.is_accepted() && !vote.evidence.in_doubt && !vote.evidence.resent && !vote.evidence.broken
    };
    let clean = || case.votes.iter().filter(is_clean).map(Vote::fingerprint);
    let all_differ =
        clean().enumerate().all(|(at, one)| clean().take(at).all(|other| other.same_ids(one) == Some(false)));
    let accepting_voters = voters.iter().filter(|at| case.votes[**at].is_accepted()).count();
    all_differ
        && (accepting_voters >= 3
            || clean().count() >= 2 && case.awaited == 0 && clean().all(Fingerprint::has_random_ids))
}

/// The reference if a client has got an answer that must not be taken back.
fn acknowledged(
    case: &Case,
    policy: &Policy,
    voters: &[usize],
    compare_ids: bool,
) -> Option<(usize, Support)> {
    let votes = &case.votes;
    let given_up = votes.iter().position(|vote| vote.status.is_none() && vote.evidence.told);
    if let Some(at) = given_up.filter(|_| policy.has_primary || case.is_built_on || voters.is_empty()) {
        return Some((at, Support::Confirmed));
    }
    let stands = |vote: &Vote| {
        vote.evidence.told && (policy.has_primary || policy.first_answers && vote.is_accepted())
    };
    let at = *voters.iter().find(|at| stands(&votes[**at]))?;
    let agree = |one: usize, other: usize| votes[one].difference(&votes[other], compare_ids).is_none();
    if voters.iter().any(|other| *other != at && agree(at, *other)) {
        return Some((at, Support::Confirmed));
    }
    if !case.is_complete {
        return Some((at, Support::Open));
    }
    let others: Indexes =
        (0..votes.len()).filter(|other| *other != at && votes[*other].is_reliable).collect();
    let rival = others
        .first()
        .filter(|rival| votes[**rival].is_accepted() && others.iter().all(|other| agree(**rival, *other)));
    let outvotes = |rival: &&usize| match votes[at] {
        // It has promised nothing with this answer or since, as when its disk is full.
        Vote { status: Some(500..), .. } => !case.is_built_on,
        told => {
            told.counts_less_than(&votes[**rival])
                && (told.reuses_id || case.are_counters_aligned && others.len() > 1)
        }
    };
    Some(rival.filter(outvotes).map_or((at, Support::Alone), |rival| (*rival, Support::Confirmed)))
}

/// The vote that most others agree with.
fn majority(case: &Case, policy: &Policy, voters: &[usize], compare_ids: bool) -> Option<(usize, Support)> {
    let vote = |at: &usize| &case.votes[*at];
    let agrees = |one: &usize, other: &usize| vote(one).difference(vote(other), compare_ids).is_none();
    let count = |at: &usize| voters.iter().filter(|other| agrees(at, other)).count();
    let best = voters.iter().rev().max_by_key(|at| {
        let told = vote(at).evidence.told;
        (count(at), policy.first_answers && told, vote(at).is_accepted(), told)
    })?;
    let rival = voters.iter().filter(|at| !agrees(best, at)).map(count).max().unwrap_or(0);
    let support = match count(best) {
        count if case.awaited > 0 && count <= rival + case.awaited => Support::Open,
        1 => Support::Alone,
        _ => Support::Confirmed,
    };
    Some((*best, support))
}

fn objection(policy: &Policy, vote: &Vote, reference: &Vote, generated: bool) -> Option<Reason> {
    if vote.status.is_none() {
        return reference.may_have_applied().then_some(Reason::DeadLetter);
    }
    if reference.status.is_none() {
        return vote.may_have_applied().then_some(Reason::Rejected);
    }
    // A repeat that fails does not overwrite what the first attempt may have stored.
    let is_harmless = vote.is_harmless_repeat() && vote.status < Some(500);
    let is_in_doubt = vote.evidence.in_doubt && !vote.evidence.votes && !is_harmless;
    if let Some(reason) = vote.difference(reference, !generated || is_in_doubt) {
        // What `compare-body` selects tells a refusal, and not a second copy.
        return Some(if is_in_doubt && reason != Reason::Body { Reason::Repeated } else { reason });
    }
    let (own, theirs) = (vote.fingerprint(), reference.fingerprint());
    if vote.evidence.votes || reference.evidence.broken || matches!(vote.status, Some(400..500)) {
        None
    } else if vote.evidence.broken {
        Some(Reason::BrokeOff)
    } else if is_in_doubt && vote.is_accepted() && own.contradicts(theirs) {
        Some(Reason::Repeated)
    } else {
        // Only in broadcast mode must a service tolerate repeats.
        let is_proven = vote.is_accepted()
            && own.is_telling()
            && own.same_ids(theirs).and(own.same_body(theirs)).is_some();
        (is_in_doubt && policy.has_primary && !is_proven).then_some(Reason::Unproven)
    }
}

fn compare_bodies(votes: &[Vote], voters: &[usize]) -> Bodies {
    let those = |at: usize, same| {
        voters.iter().filter(move |other| {
            votes[at].fingerprint().same_body(votes[**other].fingerprint()) == Some(same)
        })
    };
    match voters.iter().find(|at| voters.len() >= 3 && those(**at, true).count() + 1 >= voters.len()) {
        Some(usual) => those(*usual, false).next().map_or(Bodies::Equal, |odd| Bodies::Odd(*odd)),
        None => Bodies::Incomparable,
    }
}

#[cfg(test)]
mod tests;
