//! One probe of an audit, and what each node made of it.

use crate::probe::{Probe, ProbeKind, Seen};

/// What one node made of a probe.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Cell {
    /// It was not asked, or did not respond.
    Silent,
    /// It need not have the resource: it had not got the write yet, or an operator has excused it.
    Exempt,
    Response(Seen),
}

impl Cell {
    /// The response, if it says anything about the node's data. Unknown is not equal (invariant 4).
    pub(crate) fn known(self) -> Option<Seen> {
        match self {
            Self::Response(seen) if !seen.is_failure() => Some(seen),
            _ => None,
        }
    }

    /// The response, if it has the resource.
    pub(crate) fn found(self) -> Option<Seen> {
        self.known().filter(Seen::exists)
    }
}

#[derive(Debug)]
pub(crate) struct Row {
    pub(crate) probe: Probe,
    /// One for each replica.
    pub(crate) cells: Vec<Cell>,
    /// Its resource has not been written again meanwhile.
    pub(crate) is_current: bool,
}

impl Row {
    pub(crate) fn new(probe: Probe, nodes: usize) -> Self {
        Self { probe, cells: vec![Cell::Silent; nodes], is_current: false }
    }

    pub(crate) fn is_state(&self) -> bool {
        self.probe.kind == ProbeKind::State
    }

    pub(crate) fn is_answered_by(&self, node: usize) -> bool {
        self.cells[node].known().is_some()
    }

    /// The nodes whose responses say anything.
    pub(crate) fn answered(&self) -> impl Iterator<Item = usize> {
        (0..self.cells.len()).filter(|node| self.is_answered_by(*node))
    }

    pub(crate) fn is_held_anywhere(&self) -> bool {
        (0..self.cells.len()).any(|node| self.is_held_by(node))
    }

    /// Whether the node responds with 404.
    pub(crate) fn is_missing_at(&self, node: usize) -> bool {
        self.cells[node].known().is_some_and(|seen| seen.is_missing())
    }

    /// Whether the node lacks what the write has left: it has no resource, an earlier version, or a deleted one.
    pub(crate) fn is_lacked_by(&self, node: usize) -> bool {
        if self.probe.is_deleted {
            return self.cells[node].found().is_some();
        }

        let is_outdated = self.has_other_version(node) && self.has_earlier_version(node);
        !self.is_state() && (self.is_missing_at(node) || is_outdated)
    }

    /// Whether the node returns the bytes of an earlier PUT, and not those of the last one.
    pub(crate) fn has_earlier_version(&self, node: usize) -> bool {
        let returned = self.cells[node].found().map(|seen| seen.content);
        returned != self.probe.content
            && returned.is_some_and(|own| self.probe.earlier_contents.contains(&own))
    }

    /// Whether another node returns the bytes of the last PUT, and this one does not. That alone is no loss, since an
    /// upgrade may add a field to each document.
    pub(crate) fn has_other_version(&self, node: usize) -> bool {
        let is_exact = |seen: Seen| Some(seen.content) == self.probe.content;
        // Only a node that returns the stored bytes shows that this service does so.
        let is_exact_anywhere = || self.cells.iter().any(|cell| cell.found().is_some_and(is_exact));

        self.is_current && self.cells[node].found().is_some_and(|seen| !is_exact(seen)) && is_exact_anywhere()
    }

    /// Whether the node has what the write has left.
    pub(crate) fn is_held_by(&self, node: usize) -> bool {
        if self.probe.is_deleted {
            return self.cells[node].known().is_some_and(|seen| seen.is_gone());
        }
        self.cells[node].found().is_some() && !self.is_lacked_by(node)
    }

    /// Whether two nodes that have both responded show the same.
    pub(crate) fn agree(&self, one: usize, other: usize) -> bool {
        if self.is_held_by(one) != self.is_held_by(other) {
            return false;
        }
        let Some((first, second)) = self.cells[one].found().zip(self.cells[other].found()) else {
            return true;
        };

        match self.probe.kind {
            ProbeKind::State => first.content == second.content,
            ProbeKind::Verified => !first.fingerprint.contradicts(second.fingerprint),
            // Their bodies may hold times or generated values.
            ProbeKind::Made | ProbeKind::Read | ProbeKind::Missing => true,
        }
    }

    pub(crate) fn differs(&self) -> bool {
        self.answered().any(|one| self.answered().any(|other| !self.agree(one, other)))
    }

    /// Whether the probe is of no use, as a rule because its credentials have ceased to work.
    pub(crate) fn is_refused(&self) -> bool {
        let is_absent = |seen: Seen| seen.is_missing() || self.probe.is_deleted && seen.is_gone();
        let is_refusal = |seen: Seen| !seen.exists() && !is_absent(seen);
        !self.is_state() && self.cells.iter().any(|cell| cell.known().is_some_and(is_refusal))
    }
}
