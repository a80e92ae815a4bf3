//! Compares the answers of the nodes to one write, and decides who is wrong. Pure.
//!
//! docs/design/agreement.md gives the reason for each rule.

use smallvec::SmallVec;
use update_log::Evidence;

use super::fingerprint::Fingerprint;
use super::standing::Reason;

/// One node's answer.
#[derive(Debug, Clone, Copy)]
pub(super) struct Vote {
    /// `None` for a dead letter.
    pub(super) status: Option<u16>,
    pub(super) evidence: Evidence,
}

/// The answers so far, and what else decides.
pub(super) struct Case<'a> {
    pub(super) votes: &'a [Vote],
    /// The number of nodes with a vote that are expected to answer soon.
    pub(super) awaited: usize,
    /// Whether the client's answer is that of one node, and not of a majority.
    pub(super) first_answers: bool,
    pub(super) has_primary: bool,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Verdict {
    Agrees,
    /// An awaited answer will decide.
    Undecided,
    /// It differs from the vote with this index.
    Differs(Reason, usize),
}

/// How the bodies of the nodes with a vote compare, where ids and status agree.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Bodies {
    Equal,
    /// Only the vote with the first index differs, from that with the second and all others.
    Odd(usize, usize),
    Incomparable,
}

#[derive(Debug)]
pub(super) struct Ruling {
    /// One for each vote.
    pub(super) verdicts: SmallVec<[Verdict; 4]>,
    pub(super) bodies: Bodies,
    /// Every node has other ids, so the service invents them.
    pub(super) invented: bool,
}

impl Vote {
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

    fn class(&self) -> Option<u16> {
        self.status.map(|status| status / 100)
    }

    /// Why two final answers show different states.
    fn difference(&self, other: &Self, compare_ids: bool) -> Option<Reason> {
        let found_it_deleted = |one: &Self, other: &Self| {
            one.is_harmless_repeat()
                && one.fingerprint().is_delete()
                && matches!(one.status, Some(404 | 410))
                && other.is_accepted()
        };
        if self.class() != other.class() {
            return (!found_it_deleted(self, other) && !found_it_deleted(other, self))
                .then_some(Reason::Status);
        }
        let lenient =
            !compare_ids || !self.is_accepted() || self.is_harmless_repeat() || other.is_harmless_repeat();
        // Ids in a body count only if both bodies could be read.
        let one_is_unread = self.evidence.broken
            || other.evidence.broken
            || self.fingerprint().body().is_some() != other.fingerprint().body().is_some();
        (!lenient && !one_is_unread && self.fingerprint().ids() != other.fingerprint().ids())
            .then_some(Reason::Ids)
    }
}

type Indexes = SmallVec<[usize; 4]>;

/// Rules on every vote.
pub(super) fn rule(case: &Case<'_>) -> Ruling {
    let votes = case.votes;
    let mut voters: Indexes =
        (0..votes.len()).filter(|at| votes[*at].evidence.votes && votes[*at].status.is_some()).collect();
    if voters.iter().any(|at| !votes[*at].evidence.unchecked) {
        voters.retain(|at| !votes[*at].evidence.unchecked);
    }
    let invented = !case.has_primary && are_ids_invented(case, &voters);
    let Some((reference, is_final)) = reference(case, &voters, !invented) else {
        let waits = |vote: &Vote| {
            if case.awaited > 0 && vote.status.is_some() { Verdict::Undecided } else { Verdict::Agrees }
        };
        return Ruling {
            verdicts: votes.iter().map(waits).collect(),
            bodies: Bodies::Incomparable,
            invented: false,
        };
    };
    let verdict = |vote: &Vote| match objection(case, vote, &votes[reference], invented) {
        None => Verdict::Agrees,
        Some(reason) if is_final || vote.status.is_none() => Verdict::Differs(reason, reference),
        Some(_) => Verdict::Undecided,
    };
    let verdicts: SmallVec<_> = votes.iter().map(verdict).collect();
    let comparable =
        !invented && case.awaited == 0 && verdicts.iter().all(|verdict| *verdict == Verdict::Agrees);
    let bodies = if comparable { compare_bodies(votes, &voters) } else { Bodies::Incomparable };
    Ruling { verdicts, bodies, invented }
}

/// Whether all nodes that accepted the write have different ids. Two counters that differ are no proof of it,
/// and two nodes that agree are proof of the opposite.
fn are_ids_invented(case: &Case<'_>, voters: &[usize]) -> bool {
    let is_clean = |vote: &&Vote| {
        vote.is_accepted() && !vote.evidence.in_doubt && !vote.evidence.resent && !vote.evidence.broken
    };
    let clean = || case.votes.iter().filter(is_clean).map(Vote::fingerprint);
    let all_differ =
        clean().enumerate().all(|(at, one)| clean().take(at).all(|other| other.ids() != one.ids()));
    let accepting_voters = voters.iter().filter(|at| case.votes[**at].is_accepted()).count();
    all_differ
        && (accepting_voters >= 3
            || clean().count() >= 2 && case.awaited == 0 && clean().all(Fingerprint::has_random_ids))
}

/// The vote that the others are measured against, and whether no awaited answer can change that.
fn reference(case: &Case<'_>, voters: &[usize], compare_ids: bool) -> Option<(usize, bool)> {
    let vote = |at: &usize| &case.votes[*at];
    let is_told = |at: &usize| case.first_answers && vote(at).evidence.told;
    // Nodes that refused cannot outvote the only copy of what the client was told is stored.
    let is_protected =
        voters.iter().any(|at| is_told(at) && vote(at).is_accepted() && !vote(at).evidence.unchecked);
    let standing = || voters.iter().filter(|at| !is_protected || vote(at).is_accepted());
    let agrees = |one: &usize, other: &usize| vote(one).difference(vote(other), compare_ids).is_none();
    let support = |at: &usize| standing().filter(|other| agrees(at, other)).count();
    let best = standing()
        .rev()
        .max_by_key(|at| (support(at), is_told(at), vote(at).is_accepted(), vote(at).evidence.told))?;
    let rival = standing().filter(|at| !agrees(best, at)).map(support).max().unwrap_or(0);
    Some((*best, case.awaited == 0 || support(best) > rival + case.awaited))
}

fn objection(case: &Case<'_>, vote: &Vote, reference: &Vote, invented: bool) -> Option<Reason> {
    if vote.status.is_none() {
        return reference.is_accepted().then_some(Reason::DeadLetter);
    }
    let is_in_doubt = vote.evidence.in_doubt && !vote.evidence.votes && !vote.is_harmless_repeat();
    let difference = vote.difference(reference, !invented || is_in_doubt);
    if difference.is_some() || !vote.is_accepted() || vote.evidence.votes {
        return difference.map(|reason| if is_in_doubt { Reason::Repeated } else { reason });
    }
    let (own, theirs) = (vote.fingerprint(), reference.fingerprint());
    if reference.evidence.broken {
        None
    } else if vote.evidence.broken {
        Some(Reason::BrokeOff)
    } else if is_in_doubt && (own.is_twice() || own.body() != theirs.body()) {
        Some(Reason::Repeated)
    } else {
        // Only in broadcast mode must a service tolerate repeats.
        (is_in_doubt && case.has_primary && !own.is_telling()).then_some(Reason::Unproven)
    }
}

fn compare_bodies(votes: &[Vote], voters: &[usize]) -> Bodies {
    let body = |at: &usize| {
        votes[*at].fingerprint().body().filter(|_| votes[*at].is_accepted() && !votes[*at].evidence.late)
    };
    let bodies: SmallVec<[(usize, u64); 4]> = voters.iter().filter_map(|at| Some((*at, body(at)?))).collect();
    let count = |body: u64| bodies.iter().filter(|(_, other)| *other == body).count();
    let Some(&(usual, body)) =
        bodies.iter().max_by_key(|(_, body)| count(*body)).filter(|_| bodies.len() >= 3)
    else {
        return Bodies::Incomparable;
    };
    match (bodies.len() - count(body), bodies.iter().find(|(_, other)| *other != body)) {
        (0, _) => Bodies::Equal,
        (1, Some((odd, _))) => Bodies::Odd(*odd, usual),
        _ => Bodies::Incomparable,
    }
}

#[cfg(test)]
mod tests;
