//! Decides which copy a comparison has found damaged. Each place has a vote of its own.

use standby::{Vote, vote};

use crate::compare::{MOST_MISMATCHES, Mismatch};

/// The next step of a repair, and the place that calls for it.
#[derive(Clone, Copy, Debug)]
pub struct Verdict<'a> {
    /// The vote at that place.
    pub vote: Vote,
    /// The index of a standby that differs there.
    pub standby: usize,
    /// How it differs.
    pub mismatch: &'a Mismatch,
}

/// Takes what [`verify`](crate::verify) has found for each standby. `None` if all copies are equal.
///
/// Only one copy is repaired at a time, because its refill needs another to break ties, and so do the clients.
pub fn judge(findings: &[Vec<Mismatch>]) -> Option<Verdict<'_>> {
    let mut verdicts = Vec::new();
    for (standby, mismatches) in findings.iter().enumerate() {
        for mismatch in mismatches.iter().filter(|mismatch| is_compared_on_all(mismatch, findings)) {
            verdicts.push(Verdict { vote: vote_at(mismatch, findings), standby, mismatch });
        }
    }

    // A refill would also overwrite a place without a majority. And the primary's files are those that clients read.
    let by_urgency = [Vote::Undecided, Vote::AgainstPrimary, Vote::ForPrimary];
    by_urgency.iter().find_map(|vote| verdicts.iter().find(|verdict| verdict.vote == *vote).copied())
}

/// A comparison that has ended early says nothing about later places.
fn is_compared_on_all(mismatch: &Mismatch, findings: &[Vec<Mismatch>]) -> bool {
    let mut early_ends = findings.iter().filter_map(|mismatches| mismatches.get(MOST_MISMATCHES - 1));
    early_ends.all(|end| mismatch.place() <= end.place())
}

fn vote_at(mismatch: &Mismatch, findings: &[Vec<Mismatch>]) -> Vote {
    // `None` stands for the primary's version.
    let versions: Vec<_> =
        findings.iter().map(|mismatches| mismatches.iter().find(|own| own.covers(mismatch))).collect();

    match vote(&None, &versions) {
        // The standbys may lack any number of files there, as after the same `rm` on both, so a person decides.
        Vote::AgainstPrimary if mismatch.puts_files_at_stake() => Vote::Undecided,
        counted => counted,
    }
}
