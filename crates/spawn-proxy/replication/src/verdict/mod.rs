//! Compares the responses of the nodes to one write, and decides who is wrong: chooses a [reference](reference), and
//! measures each [vote](vote) against it.

mod reference;
mod vote;

use smallvec::SmallVec;

use crate::event::Policy;
use crate::finding::Reason;
use crate::fingerprint::Fingerprint;
use reference::{Reference, Support};
use vote::Ids;
pub(crate) use vote::Vote;

pub(crate) type Votes = SmallVec<[Vote; 4]>;
/// Indexes of votes.
type Indexes = SmallVec<[usize; 4]>;

/// The responses so far, and what else decides.
pub(crate) struct Case {
    pub(crate) votes: Votes,
    /// The number of nodes with a vote that are expected to respond soon.
    pub(crate) awaited: usize,
    /// Whether the case has waited long enough for anything.
    pub(crate) is_overdue: bool,
    /// Whether no node on probation is expected to respond either.
    pub(crate) is_complete: bool,
    /// Whether a later acknowledgement or a clone builds on the response that the client got.
    pub(crate) is_built_on: bool,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Verdict {
    Agrees,
    /// An awaited response will decide.
    Undecided,
    /// It differs from a node that no other confirms, so an audit has to show first whether that one has lost data.
    Disputed,
    /// It differs from the vote with the index `reference`.
    Differs {
        reason: Reason,
        reference: usize,
    },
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
    pub(crate) are_ids_generated: bool,
    /// What an operator should be told once.
    pub(crate) advice: Option<&'static str>,
}

/// Rules on every vote.
pub(crate) fn rule(case: &Case, policy: &Policy) -> Ruling {
    let votes = &case.votes;
    let mut voters = voters(votes, policy);

    // In primary mode, generated ids are translated before they get here.
    let are_ids_generated = !policy.has_primary && are_ids_generated(case, &voters);
    let ids = if are_ids_generated { Ids::Ignored } else { Ids::Compared };

    let reference = reference::choose(case, policy, &voters, ids);
    let verdicts: SmallVec<_> =
        (0..votes.len()).map(|vote| verdict(case, policy, vote, reference, ids)).collect();

    // A late response has other times in it, which masking may miss.
    let all_agree =
        !are_ids_generated && case.awaited == 0 && verdicts.iter().all(|verdict| *verdict == Verdict::Agrees);
    voters.retain(|voter| all_agree && votes[*voter].is_accepted() && !votes[*voter].evidence.late);

    let advice = if are_ids_generated {
        Some(
            "every node responded to a write with different ids: the service generates them, so use --mode \
             primary",
        )
    } else if all_agree {
        advice_on_blind_spots(votes, &voters)
    } else {
        None
    };
    Ruling { verdicts, bodies: compare_bodies(votes, &voters), are_ids_generated, advice }
}

/// The votes that can be the reference, or confirm it.
fn voters(votes: &[Vote], policy: &Policy) -> Indexes {
    let has_vote = |index: &usize| votes[*index].evidence.votes && !votes[*index].is_dead_letter();
    let mut voters: Indexes = (0..votes.len()).filter(has_vote).collect();

    // Two nodes that have returned empty must not outvote one that has stayed. What a client was told still stands.
    let has_checked_voter = voters.iter().any(|voter| !votes[*voter].evidence.unchecked);
    if !policy.has_primary && has_checked_voter {
        voters.retain(|voter| {
            let vote = &votes[*voter];
            !vote.evidence.unchecked || vote.evidence.told && vote.is_accepted()
        });
    }
    voters
}

/// Whether all nodes that accepted the write have different ids. No client may be able to take good nodes out with such
/// a request (invariant 5). Two counters that differ are no proof of it, and two nodes that agree prove the opposite.
fn are_ids_generated(case: &Case, voters: &[usize]) -> bool {
    let is_clean = |vote: &&Vote| vote.is_accepted() && !vote.is_repeat() && !vote.evidence.broken;
    let clean = || case.votes.iter().filter(is_clean).map(Vote::fingerprint);
    let differs_from_earlier =
        |(index, one)| clean().take(index).all(|earlier| earlier.same_ids(one) == Some(false));
    if !clean().enumerate().all(differs_from_earlier) {
        return false;
    }

    let three_differ = voters.iter().map(|voter| &case.votes[*voter]).filter(is_clean).count() >= 3;
    let two_look_random =
        clean().count() >= 2 && case.awaited == 0 && clean().all(Fingerprint::has_random_ids);
    three_differ || two_look_random
}

fn verdict(case: &Case, policy: &Policy, index: usize, reference: Option<Reference>, ids: Ids) -> Verdict {
    let vote = &case.votes[index];
    let Some(Reference { vote: reference, support }) = reference else {
        // A node on probation waits until it is admitted, and may then be the reference itself.
        let waits = case.awaited > 0 || !vote.is_out_of_sync;
        return if waits { Verdict::Undecided } else { Verdict::Agrees };
    };
    if index == reference {
        return Verdict::Agrees;
    }
    let Some(reason) = objection(policy, vote, &case.votes[reference], ids) else {
        return Verdict::Agrees;
    };

    // A plain contradiction may just as well be the fault of the reference.
    let is_contradiction = matches!(reason, Reason::Status | Reason::Ids | Reason::Body);
    let waits_for_reference = case.votes[reference].is_provisional && !case.is_overdue;
    let support = if waits_for_reference { Support::Open } else { support };
    match support {
        Support::Open if !vote.is_dead_letter() => Verdict::Undecided,
        Support::Alone if is_contradiction && !vote.is_audited => Verdict::Disputed,
        _ => Verdict::Differs { reason, reference },
    }
}

/// Why a vote does not show that its node has the same data as that of the reference.
fn objection(policy: &Policy, vote: &Vote, reference: &Vote, ids: Ids) -> Option<Reason> {
    if vote.is_dead_letter() {
        return reference.may_have_applied().then_some(Reason::DeadLetter);
    }
    if reference.is_dead_letter() {
        return vote.may_have_applied().then_some(Reason::Rejected);
    }

    // If no node was free of doubt, the reference itself may have the write twice, and then those that have it once differ.
    let is_reference_doubled = policy.has_primary && reference.evidence.told && is_harmful_repeat(reference);
    let may_be_doubled = is_reference_doubled || is_harmful_repeat(vote) && !vote.evidence.votes;

    // Even a generated id is compared then, since nothing else could show a second row.
    match vote.difference(reference, if may_be_doubled { Ids::Compared } else { ids }) {
        // What `updates.compare-body` selects tells a refusal, and not a second copy.
        Some(Reason::Body) => return Some(Reason::Body),
        Some(_) if may_be_doubled => return Some(Reason::Repeated),
        Some(reason) => return Some(reason),
        None => {}
    }

    if reference.evidence.broken {
        None
    } else if vote.evidence.broken && !vote.evidence.votes {
        Some(Reason::BrokeOff)
    } else if may_be_doubled {
        objection_to_repeat(policy, vote, reference)
    } else {
        None
    }
}

/// Whether the response is to a repeat, after an attempt that may have done harm.
fn is_harmful_repeat(vote: &Vote) -> bool {
    // A repeat that fails does not overwrite what the first attempt may have stored.
    let is_harmless = vote.is_harmless_repeat() && !vote.is_server_error();
    vote.evidence.in_doubt && !is_harmless
}

/// If one of two nodes may have applied a write twice, their responses must show that neither has.
fn objection_to_repeat(policy: &Policy, vote: &Vote, reference: &Vote) -> Option<Reason> {
    let own = vote.fingerprint();
    let other = reference.fingerprint();
    if vote.is_accepted() && own.contradicts(other) {
        return Some(Reason::Repeated);
    }

    // A response such as `ok` is the same either way (invariant 4), and so is an error, which may use up an id each time.
    // Only in broadcast mode must a service tolerate repeats.
    let is_fully_compared = own.same_ids(other).is_some() && own.same_body(other).is_some();
    let is_proven = vote.is_accepted() && own.is_telling() && is_fully_compared;
    (policy.has_primary && !is_proven).then_some(Reason::Unproven)
}

/// It takes three nodes to tell which one is odd.
fn compare_bodies(votes: &[Vote], voters: &[usize]) -> Bodies {
    if voters.len() < 3 {
        return Bodies::Incomparable;
    }

    let same_body = |one: usize, other: usize| votes[one].fingerprint().same_body(votes[other].fingerprint());
    let count_equal =
        |voter: usize| voters.iter().filter(|other| same_body(voter, **other) == Some(true)).count();
    let Some(&usual) = voters.iter().find(|voter| count_equal(**voter) + 1 >= voters.len()) else {
        return Bodies::Incomparable;
    };

    let odd = voters.iter().find(|voter| same_body(usual, **voter) == Some(false));
    odd.map_or(Bodies::Equal, |odd| Bodies::Odd(*odd))
}

/// Says where nodes agree only because they could not be compared (invariant 4).
fn advice_on_blind_spots(votes: &[Vote], accepting: &[usize]) -> Option<&'static str> {
    let has_failed_everywhere =
        votes.len() > 1 && votes.iter().all(|vote| vote.is_dead_letter() || vote.is_server_error());
    if has_failed_everywhere {
        return Some(
            "a write has failed on all nodes, and nothing shows whether it changed the same data on each: \
             set health-check.state-url, so that the proxy can compare them",
        );
    }

    let have_other_fields =
        |pair: &[usize]| votes[pair[0]].fingerprint().has_other_fields_than(votes[pair[1]].fingerprint());
    accepting.windows(2).any(have_other_fields).then_some(
        "nodes respond to a write with different fields, as they do during an upgrade: such responses are \
         compared only in part",
    )
}

#[cfg(test)]
mod tests;
