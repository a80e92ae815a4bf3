//! Derives from the records who answers clients and who is primary, and publishes it.

use super::{Group, Step};
use crate::event::Effect;
use crate::replica::Replica;
use crate::role::{Access, Assignment};

impl Group {
    pub(super) fn access(&self, at: usize) -> Access {
        let Replica { record, writes, .. } = &self.replicas[at];
        // If every node is in doubt, none is better than another, and one has to serve.
        let is_in_doubt = !writes.doubts.is_empty() && self.replicas.iter().any(Replica::is_clear);
        if !self.policy.takes_out {
            Access::Trusted
        } else if record.out_of_sync.is_some() {
            Access::OutOfSync
        } else if record.probation || !writes.open.is_empty() || is_in_doubt {
            Access::Unproven
        } else {
            Access::Trusted
        }
    }

    pub(super) fn serves(&self, at: usize) -> bool {
        self.replicas[at].is_present() && self.access(at) == Access::Trusted
    }

    pub(super) fn make_primary(&mut self, at: usize) {
        if !self.replicas[at].record.primary {
            let before = self.replicas.iter().find(|own| own.record.primary).map(|own| own.id.as_str());
            tracing::info!(node = %self.replicas[at].id, before, "the node is primary");
        }
        self.replicas.iter_mut().enumerate().for_each(|(other, own)| own.record.primary = other == at);
    }
}

impl Step<'_> {
    /// With no node in service, the best one that is back serves without waiting for an audit.
    pub(super) fn admit_if_alone(&mut self) {
        let replicas = &self.group.replicas;
        let back = || {
            (0..replicas.len())
                .rev()
                .filter(|at| replicas[*at].is_present() && !replicas[*at].is_out_of_sync())
        };
        let rank =
            |at: &usize| (replicas[*at].checks.differences.is_empty(), replicas[*at].observed.applied_before);
        if !replicas.iter().any(Replica::is_available)
            && let Some(at) = back().max_by_key(rank)
        {
            if replicas.len() > 1 {
                tracing::warn!(node = %replicas[at].id, "the node is back and serves clients unchecked, since no other node is in sync and up: make sure that it has its data");
            }
            self.admit(at, replicas.len() == 1 && !replicas[at].observed.is_copied);
        }
    }

    /// Keeps the primary while it can serve, and otherwise takes the best node that can.
    pub(super) fn elect(&mut self) {
        let group = &mut *self.group;
        let rank = |at: &usize| {
            let Replica { observed, record, writes, .. } = &group.replicas[*at];
            // A node that takes no writes, or soon will not, is still better than none.
            let takes_writes = !observed.is_draining && !observed.is_copied;
            // Writes and reads wait until a new primary has caught up.
            let freshness = (!observed.is_behind, observed.applied_before);
            (
                takes_writes,
                !writes.is_failing,
                record.primary,
                !group.replicas[*at].is_second_choice(),
                freshness,
            )
        };
        if group.policy.has_primary
            && let Some(best) =
                (0..group.replicas.len()).rev().filter(|at| group.serves(*at)).max_by_key(rank)
        {
            group.make_primary(best);
        }
    }

    pub(super) fn raise_floor(&mut self, sequence: u64) {
        self.group.floor = self.group.floor.max(sequence);
        self.effects.push(Effect::RaiseFloor(sequence));
    }

    pub(super) fn save_record(&mut self, at: usize) {
        let own = &mut self.group.replicas[at];
        if own.record != own.saved {
            (own.saved, self.resumes) = (own.record.clone(), true);
            self.effects.push(Effect::Record(own.id.clone(), own.record.clone().into()));
        }
    }

    pub(super) fn publish(&mut self) {
        debug_assert!(self.group.replicas.iter().filter(|own| own.record.primary).count() <= 1);
        for at in 0..self.group.replicas.len() {
            let (access, own) = (self.group.access(at), &self.group.replicas[at]);
            if access == Access::Trusted && own.published.is_some_and(|before| before.access != access) {
                // Its answers so far may now reach clients.
                self.raise_floor(own.writes.newest_answered);
            }
            self.save_record(at);
            let own = &mut self.group.replicas[at];
            let role = Assignment {
                access,
                is_primary: own.record.primary,
                is_unchecked: own.is_second_choice() && self.group.policy.takes_out,
                absences: self.group.policy.takes_out.then_some(own.observed.absences),
            };
            if own.published.replace(role) != Some(role) {
                self.resumes = true;
                self.effects.push(Effect::Publish(own.id.clone(), role));
            }
        }
    }
}
