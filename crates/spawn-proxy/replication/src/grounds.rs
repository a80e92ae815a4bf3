//! Decides whether there are grounds to overwrite one node with a copy of another.
//!
//! An overwrite cannot be undone, and any one node may have lost data without a sign. Probes are a sample, so they can
//! forbid an overwrite, but a source that passes them is not thereby right. So the source must have, by its
//! [holdings](crate::holdings), every write that the target may have. And there must be one of three grounds:
//!
//! 1. A second node agrees with the source, and [is no copy of it](crate::lineage). A single loss cannot have hit both.
//! 2. The proxy's own log explains why the target differs, so the difference says nothing against the source.
//! 3. The target is plainly empty, so it has nothing to lose.

use crate::comparison::Comparison;
use crate::finding::{OutOfSync, Reason};
use crate::holdings::Holdings;
use crate::lineage::{CloneMark, Lineage};
use crate::probe::Probe;
use crate::replica::Replica;
use crate::row::Row;

/// Why healing leaves a node to a person.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Obstacle {
    /// No second node agrees with the source, and nothing else shows that it is the right one.
    LoneSource,
    /// Two nodes agree, but perhaps only because a clone has copied a loss.
    SharedLoss,
    /// By the log's record, the target may have writes that the source never got.
    SourceLacksWrites,
    /// No node is known to have kept its data.
    NoCheckedSource,
    /// The target may have a probed resource that the source lacks.
    SourceLacksData,
    /// The target has acknowledged this write, and the other nodes have refused it.
    SoleCopy(u64),
    /// The target is a newcomer, and has responded to clients' writes.
    NewcomerHasServed,
    /// The record of the target cannot be read, and may have forbidden an overwrite.
    UnreadableRecord,
    /// The target has been cloned several times, to no avail.
    ClonesDoNotHelp,
}

impl Obstacle {
    /// Whether the nodes in sync may be the ones that need the repair.
    pub(crate) fn speaks_against_source(self) -> bool {
        !matches!(self, Self::SoleCopy(_) | Self::NewcomerHasServed | Self::ClonesDoNotHelp)
    }

    /// The reason, as a clause.
    pub(crate) fn explanation(self) -> String {
        match self {
            Self::LoneSource => {
                "only one node disagreed with this one, and that may be the one that has lost data: compare their data first"
                    .into()
            }
            Self::SharedLoss => {
                "one node in sync is a copy of the other, and a clone may have passed a loss on: compare their data with this node's first"
                    .into()
            }
            Self::SourceLacksWrites => "the log does not show that a node in sync has all that this one has".into(),
            Self::NoCheckedSource => "no other node is known to have kept its data".into(),
            Self::SourceLacksData => "the nodes in sync lack data that this one may have".into(),
            Self::SoleCopy(sequence) => {
                format!(
                    "this node has the only copy of write {sequence} (GET /updates/{sequence}), which its client was told is stored: a clone loses it, unless you send it again afterwards"
                )
            }
            Self::NewcomerHasServed => "this node has served clients without the earlier data".into(),
            Self::UnreadableRecord => "the log no longer says what this node has: compare their data first".into(),
            Self::ClonesDoNotHelp => "several clones have not kept this node in sync".into(),
        }
    }
}

/// A node that is out of sync, as a candidate for being overwritten.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Target<'a> {
    /// Its index; `None` if a clone that failed has left it inactive.
    pub(crate) node: Option<usize>,
    pub(crate) out_of_sync: &'a OutOfSync,
    pub(crate) holdings: Holdings,
    pub(crate) lineage: &'a Lineage,
    /// It was plainly empty before that clone began.
    pub(crate) was_empty: bool,
}

/// What justifies an overwrite.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Ground {
    SecondNodeAgrees,
    ExplainedByLog,
    TargetIsEmpty,
}

/// The ground on which `source` may overwrite the target. `peers` are the other nodes in sync that have answered the
/// audit, and have all writes up to the one at which the target was taken out.
pub(crate) fn find(
    comparison: &Comparison<'_>,
    source: usize,
    peers: &[usize],
    target: Target<'_>,
) -> Result<Ground, Obstacle> {
    let replicas = comparison.replicas;
    if target.out_of_sync.finding.is_record_unreadable {
        return Err(Obstacle::UnreadableRecord);
    }
    if let Some(sequence) = target.out_of_sync.sole_write {
        return Err(Obstacle::SoleCopy(sequence));
    }
    if target.holdings.may_have_sole_writes() {
        return Err(Obstacle::NewcomerHasServed);
    }
    if !replicas[source].record.holdings.cover(&target.holdings) {
        return Err(Obstacle::SourceLacksWrites);
    }
    if !replicas[source].may_be_source_against(&target.out_of_sync.finding) {
        return Err(Obstacle::NoCheckedSource);
    }
    if comparison.rows.iter().any(|row| would_be_destroyed(comparison, row, source, target)) {
        return Err(Obstacle::SourceLacksData);
    }

    // Two unchecked nodes may both have returned empty, so they outvote only a node that has fewer rows.
    let may_be_empty = !replicas[source].may_be_source() && !has_lower_counter(target);
    if may_be_empty && !is_explained_by_log(replicas, source, target) {
        return Err(Obstacle::NoCheckedSource);
    }

    let pairs = peers.iter().map(|peer| [source, *peer]);
    let agreeing: Vec<[usize; 2]> = pairs.filter(|pair| agree_against(comparison, *pair, target)).collect();
    if agreeing.iter().any(|pair| !may_share_a_loss(comparison, *pair, target)) {
        return Ok(Ground::SecondNodeAgrees);
    }

    let obstacle = if agreeing.is_empty() { Obstacle::LoneSource } else { Obstacle::SharedLoss };
    ground_for_lone_source(comparison, source, target).ok_or(obstacle)
}

/// Whether a probed resource that the source lacks is at another node, or may be at the target.
fn would_be_destroyed(comparison: &Comparison<'_>, row: &Row, source: usize, target: Target<'_>) -> bool {
    if !row.is_lacked_by(source) {
        // It is upgraded, or from a backup. Nothing tells which.
        return row.has_other_version(source);
    }

    let others_lack_it_too = comparison.is_confirmed(row, source);
    let is_target_silent = target.node.is_none_or(|node| !row.is_answered_by(node));
    if is_target_silent && !others_lack_it_too {
        return true;
    }

    // A node that was away may have got a deleted resource back from a backup.
    let is_leftover =
        |node: usize| others_lack_it_too && !comparison.replicas[node].has_been_present_since(&row.probe);
    row.answered().any(|node| row.is_held_by(node) && !is_leftover(node))
}

/// Whether two nodes agreed where the target differed, and still do.
fn agree_against(comparison: &Comparison<'_>, pair: [usize; 2], target: Target<'_>) -> bool {
    let has_as_much = |node: &usize| {
        let replica = &comparison.replicas[*node];
        replica.record.holdings.cover(&target.holdings)
    };
    let differs = |row: &Row| {
        let is_answered = pair.iter().all(|node| row.is_answered_by(*node));
        is_answered && !row.is_refused() && !row.agree(pair[0], pair[1])
    };
    let has_odd_bodies = |node: &usize| comparison.replicas[*node].writes.odd_path.is_some();

    let are_voices = pair.iter().all(|node| has_as_much(node) && !has_odd_bodies(node));
    are_voices && !comparison.rows.iter().any(differs)
}

/// A clone is no second opinion: two nodes may agree only because one has copied a loss of the other. That does not
/// apply to a difference which has provably arisen since the clone.
fn may_share_a_loss(comparison: &Comparison<'_>, pair: [usize; 2], target: Target<'_>) -> bool {
    let lineages = pair.map(|node| &comparison.replicas[node].record.lineage);
    let has_arisen_since =
        |clone| has_miscounted_since(clone, target) || has_lost_data_since(comparison, clone, pair, target);

    !target.lineage.clones_apart_from(lineages).all(has_arisen_since)
}

/// Whether the target is out for a lower id, which no loss at the other nodes explains.
fn has_lower_counter(target: Target<'_>) -> bool {
    let finding = &target.out_of_sync.finding;
    finding.reason == Reason::Ids && finding.is_counter_lower == Some(true)
}

/// Whether the target is out for its counter, which was still equal after the clone.
fn has_miscounted_since(clone: CloneMark, target: Target<'_>) -> bool {
    let finding = &target.out_of_sync.finding;
    let is_out_for_counter = finding.reason == Reason::Ids && finding.is_counter_lower.is_some();

    is_out_for_counter && target.lineage.has_counted_alike_since(clone)
}

/// Whether the target has returned from an absence without a resource that all three nodes stored after the clone.
fn has_lost_data_since(
    comparison: &Comparison<'_>,
    clone: CloneMark,
    pair: [usize; 2],
    target: Target<'_>,
) -> bool {
    let Some(node) = target.node else { return false };
    let OutOfSync { finding, found_ms, .. } = target.out_of_sync;

    let was_stored_by_all = |probe: &Probe| {
        let is_before_finding = finding.sequence.is_none_or(|first| probe.sequence < first)
            && probe.since.as_millis() < u128::from(*found_ms);
        probe.sequence > clone.last_write && is_before_finding && target.holdings.include(probe.sequence)
    };
    let is_lost = |row: &Row| {
        let was_away = !comparison.replicas[node].has_been_present_since(&row.probe);
        was_away
            && !row.probe.is_deleted
            && row.is_lacked_by(node)
            && pair.iter().all(|other| row.is_held_by(*other))
    };

    comparison.rows.iter().any(|row| row.is_current && was_stored_by_all(&row.probe) && is_lost(row))
}

fn ground_for_lone_source(comparison: &Comparison<'_>, source: usize, target: Target<'_>) -> Option<Ground> {
    // Before the first write, nothing says that the log's first node is not the empty one.
    let lacks_writes = target.holdings.is_newcomer() && target.holdings.first_write() > 1;
    if lacks_writes || is_explained_by_log(comparison.replicas, source, target) {
        return Some(Ground::ExplainedByLog);
    }

    let is_empty = target.node.map_or(target.was_empty, |node| is_plainly_empty(comparison, node, source));
    is_empty.then_some(Ground::TargetIsEmpty)
}

/// Whether the target is out because of a delivery that went wrong, and not because it contradicts another node.
fn is_explained_by_log(replicas: &[Replica], source: usize, target: Target<'_>) -> bool {
    let finding = &target.out_of_sync.finding;
    let has_failed_alike = |(node, replica): (usize, &Replica)| {
        let other = replica.record.out_of_sync();
        Some(node) != target.node && other.is_some_and(|other| other.finding.sequence == finding.sequence)
    };

    let is_wrapped = target.node.is_some_and(|node| replicas[node].observed.is_wrapped);

    // An outage of the source may have caused the difference, and cost the source its data too.
    if !replicas[source].has_stayed_since(finding) {
        return false;
    }

    match finding.reason {
        Reason::Repeated | Reason::Unproven | Reason::Rejected => true,
        Reason::TableFull | Reason::Unlearnt | Reason::UsedUp => true,
        // Without a write, the log has lost the reason.
        Reason::Lost => finding.sequence.is_some(),
        // Two nodes that fail the same write agree with each other. Perhaps it conflicts with data that only they have.
        Reason::DeadLetter | Reason::BrokeOff => !replicas.iter().enumerate().any(has_failed_alike),
        // A wrapped node gets no second attempt, so its server error stands for the dead letter of a bare node.
        Reason::Status if is_wrapped && finding.status >= Some(500) => {
            !replicas.iter().enumerate().any(has_failed_alike)
        }
        // An operator has changed the nodes, and may have put an empty one in this one's place.
        Reason::Missed | Reason::New => false,
        Reason::Status | Reason::Ids | Reason::Body | Reason::Data | Reason::State => false,
    }
}

/// Whether a node responds with 404 for every probed resource from before it differed, while the source has them.
fn is_plainly_empty(comparison: &Comparison<'_>, node: usize, source: usize) -> bool {
    let replicas = comparison.replicas;
    // Later resources prove nothing, since an empty node gets them too.
    let last_before = replicas[node].last_write_before_difference();
    let old_rows = || {
        let is_old = |row: &&Row| row.is_current && !row.is_state() && row.probe.sequence <= last_before;
        comparison.rows.iter().filter(is_old).filter(|row| !row.is_refused() && !row.probe.is_deleted)
    };

    // The resource may have been deleted, and the source be a backup, if the source has been away since, or if a
    // third node that has not been away lacks it too.
    let is_lost = |row: &Row| {
        let has_stayed = |other: usize| replicas[other].has_been_present_since(&row.probe);
        let is_deleted =
            row.answered().any(|other| other != node && row.is_lacked_by(other) && has_stayed(other));
        row.is_held_by(source) && has_stayed(source) && !is_deleted
    };

    old_rows().all(|row| row.is_missing_at(node)) && old_rows().any(is_lost)
}
