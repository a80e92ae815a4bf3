//! Compares the nodes' answers to probes: which of them has lost data, and which is known to have it.

use std::time::Duration;

use crate::finding::{Finding, Reason};
use crate::probe::{Probe, ProbeKind, Seen, may_show_loss};
use crate::replica::Replica;

/// One probe, and the answer of each replica.
#[derive(Debug)]
pub(crate) struct Row {
    pub(crate) probe: Probe,
    pub(crate) seen: Vec<Seen>,
    /// Its resource has not been written again meanwhile.
    pub(crate) is_current: bool,
}

impl Row {
    pub(crate) fn is_state(&self) -> bool {
        self.probe.kind == ProbeKind::State
    }

    /// Whether the replica lacks the resource, or has a version that a later PUT has replaced.
    pub(crate) fn is_lacked_by(&self, at: usize) -> bool {
        let is_outdated =
            self.has_other_version(at) && self.probe.earlier_contents.contains(&self.seen[at].content);
        !self.is_state() && (may_show_loss(self.seen[at].status) || is_outdated)
    }

    /// Whether another replica returns the bytes of the last PUT, and this one does not. That alone is no loss, since
    /// an upgrade may add a field to each document.
    pub(crate) fn has_other_version(&self, at: usize) -> bool {
        let is_exact = |seen: &Seen| seen.exists() && Some(seen.content) == self.probe.content;
        let seen = &self.seen[at];
        self.is_current && seen.exists() && !is_exact(seen) && self.seen.iter().any(is_exact)
    }

    pub(crate) fn is_held_by(&self, at: usize) -> bool {
        self.seen[at].exists() && !self.is_lacked_by(at)
    }

    pub(crate) fn agree(&self, one: usize, other: usize) -> bool {
        let (own, theirs) = (self.seen[one], self.seen[other]);
        self.is_held_by(one) == self.is_held_by(other)
            && match self.probe.kind {
                _ if !own.exists() => true,
                ProbeKind::State => own.content == theirs.content,
                ProbeKind::Verified => !own.fingerprint.contradicts(theirs.fingerprint),
                ProbeKind::Made | ProbeKind::Read => true,
            }
    }

    pub(crate) fn is_refused(&self) -> bool {
        !self.is_state() && self.seen.iter().any(Seen::is_refusal)
    }

    pub(crate) fn answered(&self) -> impl Iterator<Item = usize> {
        (0..self.seen.len()).filter(|at| !self.seen[*at].is_unknown())
    }

    pub(crate) fn differs(&self) -> bool {
        self.answered().any(|one| self.answered().any(|other| !self.agree(one, other)))
    }
}

/// Evidence against a replica, which counts if it lasts.
#[derive(Debug)]
pub(crate) struct Difference<'a> {
    pub(crate) at: usize,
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

impl<'a> Comparison<'a> {
    /// All evidence against replicas that are not out of sync. `agreed` is what the state page was on all of them,
    /// if no write has come since.
    pub(crate) fn differences(&self, agreed: Option<u32>) -> Vec<Difference<'a>> {
        let mut found: Vec<Difference<'a>> = Vec::new();
        // Lost data says who is wrong, so it comes before bodies that merely differ. Newest first, because a node
        // from a backup lacks what is new, and may have what was deleted since.
        let rows = || self.rows.iter().rev().filter(|row| row.differs() && !row.is_refused());
        for (row, by_body) in rows().map(|row| (row, false)).chain(rows().map(|row| (row, true))) {
            let judged = || row.answered().filter(|at| !self.replicas[*at].is_out_of_sync());
            // The bodies of a node that has answered a write differently show nothing new.
            let is_credible = |at: &usize| {
                !(by_body && self.replicas[*at].first_doubt().is_some()
                    || found.iter().any(|own| own.at == *at && own.delay.is_zero()))
            };
            let credible: Vec<usize> = judged().filter(is_credible).collect();
            for at in judged().filter(|at| !by_body || credible.contains(at)) {
                let (reason, other) = match (by_body, row.probe.kind) {
                    (false, _) => (Reason::Data, self.proves_loss(row, at, &credible)),
                    (true, ProbeKind::State) => (Reason::State, self.right_state(row, &credible, agreed)),
                    (true, ProbeKind::Verified) => (Reason::Body, self.outvotes(row, at, &credible)),
                    (true, _) => continue,
                };
                let Some(other) = other.filter(|other| !row.agree(at, *other)) else { continue };
                let id = |at: usize| &self.replicas[at].id;
                let finding = Finding {
                    status: Some(row.seen[at].status),
                    other: Some((id(other).to_string(), row.seen[other].status)),
                    ..Finding::new(reason, None)
                };
                let delay = row.probe.delay_at(id(other));
                found.push(Difference { at, probe: &row.probe, finding, delay });
            }
        }
        found
    }

    /// The replica which shows that this one has lost the resource, and has not seen it expire or deleted.
    fn proves_loss(&self, row: &Row, at: usize, credible: &[usize]) -> Option<usize> {
        let (own, probe) = (&self.replicas[at], &row.probe);
        // A service that works in the background would always lack the newest one, and never be admitted.
        let is_too_new = own.record.probation
            && probe.kind == ProbeKind::Made
            && own.checks.returned.is_some_and(|(_, floor)| probe.sequence > floor);
        let is_witness = |at: &usize| self.replicas[*at].is_witness(probe);
        let (holders, lacking): (Vec<usize>, Vec<usize>) =
            credible.iter().filter(|other| **other != at).partition(|other| row.is_held_by(**other));
        if !row.is_lacked_by(at) || is_too_new || lacking.iter().any(is_witness) {
            return None;
        }
        // Among nodes that were all away, numbers decide, unless this one looks empty.
        let any_counts =
            !is_witness(&at) && (holders.len() > lacking.len() || !self.has_older(at, probe.sequence));
        let counted = holders.into_iter().filter(|other| any_counts || is_witness(other));
        counted.min_by_key(|other| probe.delay_at(&self.replicas[*other].id))
    }

    /// A replica whose state page is the right one; `None` if nothing tells.
    fn right_state(&self, row: &Row, credible: &[usize], agreed: Option<u32>) -> Option<usize> {
        let count = |at: usize, test: fn(&Replica) -> bool| {
            credible.iter().filter(|other| row.agree(at, **other) && test(&self.replicas[**other])).count()
        };
        let weight = |at: usize| {
            let tests: [fn(&Replica) -> bool; 4] = [
                |own| own.is_checked() && own.record.primary,
                Replica::is_checked,
                |_| true,
                Replica::is_admitted,
            ];
            (agreed == Some(row.seen[at].content), tests.map(|test| count(at, test)))
        };
        let candidates = || credible.iter().copied().filter(|at| row.seen[*at].exists());
        let best = candidates().max_by_key(|at| weight(*at))?;
        candidates().all(|other| row.agree(best, other) || weight(other) < weight(best)).then_some(best)
    }

    /// One of the two or more other replicas, if they all agree. Bodies never outvote the primary.
    fn outvotes(&self, row: &Row, at: usize, credible: &[usize]) -> Option<usize> {
        let others = || credible.iter().copied().filter(|other| *other != at);
        let second = others().nth(1).filter(|_| !self.replicas[at].record.primary && row.is_held_by(at))?;
        others().all(|other| row.is_held_by(other) && row.agree(second, other)).then_some(second)
    }

    /// Whether the replica has a resource that no write after `sequence` can have given it.
    fn has_older(&self, at: usize, sequence: u64) -> bool {
        !self.replicas[at].record.is_suspect
            && self
                .rows
                .iter()
                .any(|row| row.is_current && row.probe.sequence <= sequence && row.is_held_by(at))
    }

    /// The other replicas that are not out of sync.
    fn peers(&self, at: usize) -> impl Iterator<Item = usize> {
        (0..self.replicas.len()).filter(move |other| *other != at && !self.replicas[*other].is_out_of_sync())
    }

    /// Whether a checked replica answers as this one does, or else all others do.
    pub(crate) fn is_confirmed(&self, row: &Row, at: usize) -> bool {
        let agrees = |other: usize| !row.seen[other].is_unknown() && row.agree(at, other);
        self.peers(at).any(|other| self.replicas[other].is_checked() && agrees(other))
            || self.peers(at).next().is_some() && self.peers(at).all(agrees)
    }

    fn has_confirmed_state(&self, at: usize) -> bool {
        self.rows.last().is_some_and(|row| row.is_state() && row.is_held_by(at) && self.is_confirmed(row, at))
    }

    /// Whether a replica that was away is known to have kept its data.
    pub(crate) fn has_kept_data(&self, at: usize) -> bool {
        let left_at = self.replicas[at].record.left_at;
        // Without another node, nothing tells an old version from a service that does not return what was stored.
        let may_be_old = |row: &Row| {
            row.is_held_by(at)
                && row.probe.content.is_some_and(|own| own != row.seen[at].content)
                && self.peers(at).next().is_some()
        };
        let is_explained = |row: &Row| {
            !row.has_other_version(at)
                && (!row.is_lacked_by(at) && !may_be_old(row) || self.is_confirmed(row, at))
        };
        self.has_confirmed_state(at)
            || (left_at == Some(0) || self.has_older(at, left_at.unwrap_or(0)))
                && self.rows.iter().all(is_explained)
    }
}
