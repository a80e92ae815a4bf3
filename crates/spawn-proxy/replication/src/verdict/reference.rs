//! Chooses the vote that all others must match.
//!
//! The response that the client got stands (invariant 1), because many services refuse a form with 200 or 302, and a
//! majority could then outvote the only node that stored it. [`is_taken_back`] has the two exceptions.

use super::vote::{Ids, Vote};
use super::{Case, Indexes};
use crate::event::Policy;

#[derive(Debug, Clone, Copy)]
pub(super) struct Reference {
    /// The index of its vote.
    pub(super) vote: usize,
    pub(super) support: Support,
}

/// How sure it is that the reference is right.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Support {
    Confirmed,
    /// An awaited response may change it.
    Open,
    /// No other node agrees with it.
    Alone,
}

/// How well one vote is supported. Earlier fields count more.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct MajorityRank {
    agreeing: usize,
    has_reached_client: bool,
    /// In a tie, keep the write.
    is_accepted: bool,
    was_first: bool,
}

/// `None` if no node has a vote yet.
pub(super) fn choose(case: &Case, policy: &Policy, voters: &[usize], ids: Ids) -> Option<Reference> {
    given_up(case, policy, voters)
        .or_else(|| told_to_client(case, policy, voters, ids))
        .or_else(|| majority(case, policy, voters, ids))
}

/// The dead letter of the first node that gave up on a write which crashes its handler. In broadcast mode, another node's
/// response still wins, until later writes have been acknowledged on data without this one.
fn given_up(case: &Case, policy: &Policy, voters: &[usize]) -> Option<Reference> {
    let vote = case.votes.iter().position(|vote| vote.is_dead_letter() && vote.evidence.told)?;
    let stands = policy.has_primary || case.is_built_on || voters.is_empty();

    stands.then_some(Reference { vote, support: Support::Confirmed })
}

fn told_to_client(case: &Case, policy: &Policy, voters: &[usize], ids: Ids) -> Option<Reference> {
    let votes = &case.votes;
    let told = speaker_for_client(votes, voters)?;

    // In broadcast mode, a refusal promises nothing, and a quorum gives the client the majority's response.
    let stands = policy.has_primary || policy.first_answers && votes[told].is_accepted();
    if !stands {
        return None;
    }

    if voters.iter().any(|voter| *voter != told && votes[told].agrees_with(&votes[*voter], ids)) {
        return Some(Reference { vote: told, support: Support::Confirmed });
    }
    if !case.is_complete {
        return Some(Reference { vote: told, support: Support::Open });
    }

    let rivals = unanimous_rivals(votes, told, ids);
    if rivals.is_empty() || !is_taken_back(case, policy, &votes[told], &rivals) {
        return Some(Reference { vote: told, support: Support::Alone });
    }

    // A node that may still lack what clients have seen overrules nothing, not even for the time being: it would serve
    // meanwhile, and clients would build on a verdict that can still turn.
    Some(match rivals.into_iter().find(|rival| !votes[*rival].is_provisional) {
        Some(rival) => Reference { vote: rival, support: Support::Confirmed },
        None if case.is_overdue => Reference { vote: told, support: Support::Alone },
        None => Reference { vote: told, support: Support::Open },
    })
}

/// The response that the client got. Once its node is overwritten or gone, one that has agreed with it takes its place.
fn speaker_for_client(votes: &[Vote], voters: &[usize]) -> Option<usize> {
    let find = |test: fn(&Vote) -> bool| voters.iter().copied().find(|voter| test(&votes[*voter]));
    // There can be two, if a node has taken over from an absent one whose error nothing was built on.
    let acknowledgement = find(|vote| vote.evidence.told && vote.is_accepted());
    acknowledgement.or_else(|| find(|vote| vote.evidence.told)).or_else(|| find(|vote| vote.has_stood))
}

/// The other reliable votes, if they have all accepted the write in the same way.
fn unanimous_rivals(votes: &[Vote], told: usize, ids: Ids) -> Indexes {
    let others: Indexes =
        (0..votes.len()).filter(|other| *other != told && votes[*other].is_reliable).collect();
    let Some(first) = others.first().map(|first| &votes[*first]) else { return others };

    let are_unanimous =
        first.is_accepted() && others.iter().all(|other| first.agrees_with(&votes[*other], ids));
    if are_unanimous { others } else { Indexes::new() }
}

/// Whether the response that the client got is overruled by the `rivals`, which agree on another one. This is the
/// only rule that takes back a response without an audit.
fn is_taken_back(case: &Case, policy: &Policy, told: &Vote, rivals: &[usize]) -> bool {
    if told.is_server_error() || told.status.is_some_and(|status| policy.is_rejecting(status)) {
        // It has promised nothing with this response or since, as when its disk is full or it is being deployed.
        !case.is_built_on
    } else {
        shows_lost_rows(case, told, rivals)
    }
}

/// A node that gives a new row the id 1 where the others give it 51 has lost rows. Keeping its response would give
/// the id of one client's row to another's.
///
/// But the others may also have counted too far, after a write that failed only there. So the id must be known to name an
/// earlier resource; or else two nodes must agree, and no failure can have set the counters apart.
fn shows_lost_rows(case: &Case, told: &Vote, rivals: &[usize]) -> bool {
    let mut rivals = rivals.iter().map(|rival| &case.votes[*rival]);
    let have_counted_right = rivals.len() > 1 && rivals.clone().all(|rival| !rival.may_be_ahead);

    rivals.all(|rival| told.counts_less_than(rival)) && (told.reuses_id || have_counted_right)
}

/// The vote that most others agree with.
fn majority(case: &Case, policy: &Policy, voters: &[usize], ids: Ids) -> Option<Reference> {
    let agree = |one: usize, other: usize| case.votes[one].agrees_with(&case.votes[other], ids);
    let count_agreeing = |voter: usize| voters.iter().filter(|other| agree(voter, **other)).count();
    let rank = |voter: &usize| {
        let vote = &case.votes[*voter];
        MajorityRank {
            agreeing: count_agreeing(*voter),
            has_reached_client: policy.first_answers && vote.evidence.told,
            is_accepted: vote.is_accepted(),
            was_first: vote.evidence.told,
        }
    };
    // `max_by_key` takes the last of equals.
    let best = voters.iter().copied().rev().max_by_key(rank)?;

    let lead = count_agreeing(best);
    let runner_up =
        voters.iter().copied().filter(|voter| !agree(best, *voter)).map(count_agreeing).max().unwrap_or(0);
    let support = if case.awaited > 0 && lead <= runner_up + case.awaited {
        Support::Open
    } else if lead == 1 {
        Support::Alone
    } else {
        Support::Confirmed
    };
    Some(Reference { vote: best, support })
}
