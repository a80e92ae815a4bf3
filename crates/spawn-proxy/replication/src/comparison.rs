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
    /// All nodes had it, and no write has come since.
    is_unchanged: bool,
    checked_primaries: usize,
    checked: usize,
    all: usize,
    admitted: usize,
}

/// What an audit says about a node against which it has found no [`Difference`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Assessment {
    /// It has kept its data.
    Vouched,
    /// There was nothing to compare.
    Unknown,
    /// It seems to have other data than before, and no other node explains that.
    Doubtful,
}

impl<'a> Comparison<'a> {
    /// All evidence against nodes that are not out of sync. `agreed_state` is what the state page was on all of them,
    /// if no write has come since.
    pub(crate) fn differences(&self, agreed_state: Option<u32>) -> Vec<Difference<'a>> {
        // Newest first, because a node from a backup lacks what is new, and may have what was deleted since.
        let differing = || self.rows.iter().rev().filter(|row| row.differs() && !row.is_refused());

        // Lost data says who is wrong, so it comes before bodies that merely differ. An empty node has no deleted resource
        // either, and must not accuse a service that only marks what it deletes.
        let mut found = Vec::new();
        let made = differing().filter(|row| !row.probe.is_deleted);
        for row in made.chain(differing().filter(|row| row.probe.is_deleted)) {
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
                ProbeKind::State => (Reason::State, self.state_against(row, node, &credible, agreed_state)),
                ProbeKind::Verified => (Reason::Body, self.majority_against(row, node, &credible)),
                ProbeKind::Made | ProbeKind::Read | ProbeKind::Missing => return,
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
        let is_after_return =
            replica.checks.returned.is_some_and(|returned| probe.sequence > returned.newest);
        replica.is_returning() && probe.kind == ProbeKind::Made && is_after_return
    }

    /// A node whose state page this one should have; `None` if nothing tells.
    fn state_against(
        &self,
        row: &Row,
        node: usize,
        credible: &[usize],
        agreed_state: Option<u32>,
    ) -> Option<usize> {
        let weight = |node: usize| self.state_weight(row, node, credible, agreed_state);
        let candidates = || credible.iter().copied().filter(|node| row.is_held_by(*node));

        let best = candidates().max_by_key(|node| weight(*node))?;
        let rivals = || candidates().filter(|other| !row.agree(best, *other));
        if rivals().any(|rival| weight(rival) == weight(best)) {
            return None;
        }
        if !row.agree(node, best) {
            return Some(best);
        }

        // A primary that most nodes contradict has lost data, or has the only copy of a write. So neither side may serve.
        rivals().find(|rival| !weight(best).is_unchanged && weight(*rival).checked > weight(best).checked)
    }

    fn state_weight(
        &self,
        row: &Row,
        node: usize,
        credible: &[usize],
        agreed_state: Option<u32>,
    ) -> StateWeight {
        let alike =
            || credible.iter().filter(|other| row.agree(node, **other)).map(|other| &self.replicas[*other]);

        StateWeight {
            is_unchanged: row.cells[node].found().is_some_and(|seen| Some(seen.content) == agreed_state),
            checked_primaries: alike()
                .filter(|replica| replica.is_checked() && replica.record.primary)
                .count(),
            checked: alike().filter(|replica| replica.is_checked()).count(),
            all: alike().count(),
            admitted: alike().filter(|replica| replica.is_admitted()).count(),
        }
    }

    /// One of the two or more other nodes, if they all agree. Bodies never outvote the primary, whose responses clients
    /// have got (invariant 1).
    fn majority_against(&self, row: &Row, node: usize, credible: &[usize]) -> Option<usize> {
        if self.replicas[node].record.primary || !row.is_held_by(node) {
            return None;
        }

        let others = || credible.iter().copied().filter(|other| *other != node);
        let second = others().nth(1)?;
        others().all(|other| row.is_held_by(other) && row.agree(second, other)).then_some(second)
    }

    /// Whether the node has a resource that no write after `sequence` can have given it.
    fn has_resource_from(&self, node: usize, sequence: u64) -> bool {
        let is_old = |row: &&Row| row.is_current && !row.probe.is_deleted && row.probe.sequence <= sequence;
        self.rows.iter().filter(is_old).any(|row| row.is_held_by(node))
    }

    /// The other nodes that are not out of sync.
    fn peers(&self, node: usize) -> impl Iterator<Item = usize> {
        (0..self.replicas.len())
            .filter(move |other| *other != node && !self.replicas[*other].is_out_of_sync())
    }

    /// The peers that respond as this node does.
    fn agreeing_peers(&self, row: &Row, node: usize) -> impl Iterator<Item = &Replica> {
        let agreeing =
            self.peers(node).filter(move |peer| row.is_answered_by(*peer) && row.agree(node, *peer));
        agreeing.map(|peer| &self.replicas[peer])
    }

    /// Whether a checked node responds as this one does, or else all others do.
    pub(crate) fn is_confirmed(&self, row: &Row, node: usize) -> bool {
        let agreeing = self.agreeing_peers(row, node).count();
        self.agreeing_peers(row, node).any(Replica::is_checked) || agreeing == self.peers(node).count().max(1)
    }

    /// The state page, if the node has returned one.
    fn state_page_of(&self, node: usize) -> Option<&Row> {
        self.rows.last().filter(|row| row.is_state() && row.is_held_by(node))
    }

    /// A node in service whose state page equals this one's.
    pub(crate) fn admitted_node_with_state_of(&self, node: usize) -> Option<&Replica> {
        self.agreeing_peers(self.state_page_of(node)?, node).find(|peer| peer.is_admitted())
    }

    /// `agreed_state` is as for [`Self::differences`].
    pub(crate) fn assess(&self, node: usize, agreed_state: Option<u32>) -> Assessment {
        let state_page = self.state_page_of(node);
        if let Some(row) = state_page {
            let own = row.cells[node].found().map(|seen| seen.content);
            if own == agreed_state || self.agreeing_peers(row, node).any(Replica::is_checked) {
                return Assessment::Vouched;
            }
            if agreed_state.is_some() || self.is_state_contested(row, node) {
                return Assessment::Doubtful;
            }
        }

        if self.rows.iter().any(|row| self.lacks_without_reason(row, node)) {
            return Assessment::Doubtful;
        }

        // Later resources prove nothing, since an empty node gets them too.
        let left_at = self.replicas[node].record.left_at;
        let had_nothing_to_lose = left_at == Some(0);
        let has_old_data = had_nothing_to_lose || self.has_resource_from(node, left_at.unwrap_or(0));
        let is_current = !self.rows.iter().any(|row| self.may_be_outdated(row, node));

        if has_old_data && is_current || state_page.is_some_and(|row| self.is_confirmed(row, node)) {
            Assessment::Vouched
        } else {
            Assessment::Unknown
        }
    }

    /// Whether a peer has another state page, and nothing tells which is right. The peer's write in doubt explains a
    /// difference.
    fn is_state_contested(&self, row: &Row, node: usize) -> bool {
        let contests = |peer: usize| {
            let replica = &self.replicas[peer];
            let is_credible = replica.first_doubt().is_none() && replica.checks.differences.is_empty();
            is_credible && row.is_held_by(peer) && !row.agree(node, peer)
        };
        self.peers(node).any(contests)
    }

    /// Whether the node lacks a resource, and no peer shows that it has expired or been deleted. Two nodes that have both
    /// returned empty show nothing to each other.
    fn lacks_without_reason(&self, row: &Row, node: usize) -> bool {
        if !row.is_current || !row.is_lacked_by(node) || self.is_too_new(&row.probe, node) {
            return false;
        }

        let is_not_empty =
            row.probe.is_deleted || self.has_resource_from(node, self.replicas[node].checks.left_at);
        !self.agreeing_peers(row, node).any(|peer| peer.is_admitted() || is_not_empty)
    }

    /// Whether the node may lack the last version of a resource, although that is not proven.
    fn may_be_outdated(&self, row: &Row, node: usize) -> bool {
        let returned_by = |node: usize| row.cells[node].found().map(|seen| seen.content);
        let is_unusual = row.has_other_version(node) || row.has_earlier_version(node);

        // Two nodes with the same new version have both been upgraded.
        is_unusual && !self.peers(node).any(|peer| returned_by(peer) == returned_by(node))
    }
}
