//! Compares the nodes' responses to probes: which of them has lost data, and which is known to have it.

use std::time::Duration;

use crate::finding::{Finding, Reason};
use crate::probe::{Probe, ProbeKind};
use crate::replica::Replica;
use crate::row::Row;

/// Evidence against a node, which counts if it lasts.
#[derive(Debug)]
pub(crate) struct Difference<'a> {
    pub(crate) node: usize,
    pub(crate) probe: &'a Probe,
    pub(crate) finding: Finding,
    /// How late the other node got the resource, which may therefore expire that much later there.
    pub(crate) delay: Duration,
}

/// The result of an audit. Rows are in the order of their age, with the state page last.
pub(crate) struct Comparison<'a> {
    pub(crate) replicas: &'a [Replica],
    pub(crate) rows: &'a [Row],
}

/// What speaks for one version of the state page. Earlier fields count more, and the numbers are of nodes that have it.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct StateWeight {
    /// Not only newcomers have it.
    is_established: bool,
    /// All nodes had it, and no write has come since.
    is_unchanged: bool,
    checked_primaries: usize,
    checked: usize,
    all: usize,
    admitted: usize,
}

impl<'a> Comparison<'a> {
    /// All evidence against nodes that are not out of sync. `agreed_state` is what the state page was on all of them,
    /// if no write has come since.
    pub(crate) fn differences(&self, agreed_state: Option<u32>) -> Vec<Difference<'a>> {
        // Newest first, because a node from a backup lacks what is new, and may have what was deleted since.
        let differing = || self.rows.iter().rev().filter(|row| row.differs() && !row.is_refused());

        // Lost data says who is wrong, so it comes before bodies that merely differ.
        let mut found = Vec::new();
        for row in differing() {
            self.find_losses(row, &mut found);
        }
        for row in differing() {
            self.find_other_bodies(row, agreed_state, &mut found);
        }
        found
    }

    fn find_losses(&self, row: &'a Row, found: &mut Vec<Difference<'a>>) {
        let credible = self.credible_nodes(row, found);
        for node in self.judged_nodes(row) {
            if let Some(holder) = self.proof_of_loss(row, node, &credible) {
                found.extend(self.difference(row, Reason::Data, node, holder));
            }
        }
    }

    fn find_other_bodies(&self, row: &'a Row, agreed_state: Option<u32>, found: &mut Vec<Difference<'a>>) {
        // The bodies of a node that has answered a write differently show nothing new.
        let mut credible = self.credible_nodes(row, found);
        credible.retain(|node| self.replicas[*node].first_doubt().is_none());

        for &node in &credible {
            let (reason, right) = match row.probe.kind {
                ProbeKind::State => (Reason::State, self.right_state(row, &credible, agreed_state)),
                ProbeKind::Verified => (Reason::Body, self.majority_against(row, node, &credible)),
                ProbeKind::Made | ProbeKind::Read => return,
            };
            found.extend(right.and_then(|right| self.difference(row, reason, node, right)));
        }
    }

    fn judged_nodes(&self, row: &Row) -> impl Iterator<Item = usize> {
        row.answered().filter(|node| !self.replicas[*node].is_out_of_sync())
    }

    /// The judged nodes against which there is no evidence so far, other than what an expiry may explain.
    fn credible_nodes(&self, row: &Row, found: &[Difference<'_>]) -> Vec<usize> {
        let is_discredited =
            |node: usize| found.iter().any(|known| known.node == node && known.delay.is_zero());
        self.judged_nodes(row).filter(|node| !is_discredited(*node)).collect()
    }

    /// How a node differs from one that is right, if it does.
    fn difference(&self, row: &'a Row, reason: Reason, node: usize, right: usize) -> Option<Difference<'a>> {
        if row.agree(node, right) {
            return None;
        }

        let right_id = &self.replicas[right].id;
        let finding = Finding {
            status: Some(row.cells[node].known()?.status),
            other: Some((right_id.to_string(), row.cells[right].known()?.status)),
            ..Finding::new(reason, None)
        };
        Some(Difference { node, probe: &row.probe, finding, delay: row.probe.delay_at(right_id) })
    }

    /// The node which shows that this one has lost the resource, and has not seen it expire or be deleted.
    fn proof_of_loss(&self, row: &Row, node: usize, credible: &[usize]) -> Option<usize> {
        let probe = &row.probe;
        if !row.is_lacked_by(node) || self.is_too_new(probe, node) {
            return None;
        }

        let has_stayed = |other: &usize| self.replicas[*other].has_been_present_since(probe);
        let others = credible.iter().filter(|other| **other != node);
        let (holders, lacking): (Vec<usize>, Vec<usize>) = others.partition(|other| row.is_held_by(**other));
        let is_deleted = lacking.iter().any(has_stayed);
        if is_deleted {
            return None;
        }

        // A holder that was away may have the resource from a backup. It counts only against a node that was away too,
        // and only if most have the resource, or that node looks empty.
        let is_outnumbered_or_empty =
            holders.len() > lacking.len() || !self.has_resource_from(node, probe.sequence);
        let any_holder_counts = !has_stayed(&node) && is_outnumbered_or_empty;
        let counting = holders.into_iter().filter(|holder| any_holder_counts || has_stayed(holder));
        counting.min_by_key(|holder| probe.delay_at(&self.replicas[*holder].id))
    }

    /// A node on probation is not asked for what was written after its return. A service that works in the background
    /// would always lack the newest resource, and never be admitted.
    fn is_too_new(&self, probe: &Probe, node: usize) -> bool {
        let replica = &self.replicas[node];
        let is_after_return = replica.checks.returned.is_some_and(|returned| probe.sequence > returned.floor);
        replica.record.probation && probe.kind == ProbeKind::Made && is_after_return
    }

    /// A node whose state page is the right one; `None` if nothing tells.
    fn right_state(&self, row: &Row, credible: &[usize], agreed_state: Option<u32>) -> Option<usize> {
        let weight = |node: usize| {
            let alike = || {
                credible.iter().filter(|other| row.agree(node, **other)).map(|other| &self.replicas[*other])
            };
            StateWeight {
                is_established: alike().any(|replica| !replica.is_newcomer()),
                is_unchanged: row.cells[node].found().is_some_and(|seen| Some(seen.content) == agreed_state),
                checked_primaries: alike()
                    .filter(|replica| replica.is_checked() && replica.record.primary)
                    .count(),
                checked: alike().filter(|replica| replica.is_checked()).count(),
                all: alike().count(),
                admitted: alike().filter(|replica| replica.is_admitted()).count(),
            }
        };

        let candidates = || credible.iter().copied().filter(|node| row.is_held_by(*node));
        let best = candidates().max_by_key(|node| weight(*node))?;
        let is_tie = candidates().any(|other| !row.agree(best, other) && weight(other) == weight(best));
        (!is_tie).then_some(best)
    }

    /// One of the two or more other nodes, if they all agree. Bodies never outvote the primary, whose responses clients
    /// have got (invariant 1).
    fn majority_against(&self, row: &Row, node: usize, credible: &[usize]) -> Option<usize> {
        if self.replicas[node].record.primary || !row.is_held_by(node) {
            return None;
        }

        let others = || credible.iter().copied().filter(|other| *other != node);
        let second = others().filter(|other| !self.replicas[*other].is_newcomer()).nth(1)?;
        others().all(|other| row.is_held_by(other) && row.agree(second, other)).then_some(second)
    }

    /// Whether the node has a resource that no write after `sequence` can have given it. A probe shows only that
    /// something exists, so it vouches for no node that may have made it anew: a newcomer, or one with a sign against it.
    fn has_resource_from(&self, node: usize, sequence: u64) -> bool {
        let replica = &self.replicas[node];
        let may_be_vouched_for = !replica.is_newcomer() && replica.record.sign().is_none();
        let is_old_and_held =
            |row: &Row| row.is_current && row.probe.sequence <= sequence && row.is_held_by(node);

        may_be_vouched_for && self.rows.iter().any(is_old_and_held)
    }

    /// The other nodes that are not out of sync.
    fn peers(&self, node: usize) -> impl Iterator<Item = usize> {
        (0..self.replicas.len())
            .filter(move |other| *other != node && !self.replicas[*other].is_out_of_sync())
    }

    /// Whether a checked node responds as this one does, or else all others do. Newcomers may all be empty.
    pub(crate) fn is_confirmed(&self, row: &Row, node: usize) -> bool {
        let agrees = |peer: usize| row.is_answered_by(peer) && row.agree(node, peer);
        let has_established_peer = self.peers(node).any(|peer| !self.replicas[peer].is_newcomer());

        self.peers(node).any(|peer| self.replicas[peer].is_checked() && agrees(peer))
            || has_established_peer && self.peers(node).all(agrees)
    }

    /// Whether a node that was away is known to have kept its data.
    pub(crate) fn has_kept_data(&self, node: usize) -> bool {
        let state_page = self.rows.last().filter(|row| row.is_state());
        if state_page.is_some_and(|row| row.is_held_by(node) && self.is_confirmed(row, node)) {
            return true;
        }

        // Later resources prove nothing, since an empty node gets them too.
        let left_at = self.replicas[node].record.left_at;
        let had_nothing_to_lose = left_at == Some(0);
        let has_old_data = had_nothing_to_lose || self.has_resource_from(node, left_at.unwrap_or(0));

        has_old_data && !self.rows.iter().any(|row| self.raises_doubt(row, node))
    }

    /// Whether the node may lack the last version of a resource, although that is not proven.
    fn raises_doubt(&self, row: &Row, node: usize) -> bool {
        let returned_by = |node: usize| row.cells[node].found().map(|seen| seen.content);
        let returned = returned_by(node);
        if row.has_other_version(node) {
            // Two nodes with the same new version have both been upgraded.
            return row.is_lacked_by(node) || !self.peers(node).any(|peer| returned_by(peer) == returned);
        }

        // Only another node can tell an old version from a service that does not return what was stored.
        let stored = row.probe.content;
        let has_peers = self.peers(node).next().is_some();
        let may_be_old =
            has_peers && stored.zip(returned).is_some_and(|(stored, returned)| stored != returned);

        (row.is_lacked_by(node) || may_be_old) && !self.is_confirmed(row, node)
    }
}
