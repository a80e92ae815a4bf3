//! Derives from the records who serves clients and who is primary, and publishes it.

use super::{Group, Step};
use crate::event::Effect;
use crate::replica::Replica;
use crate::role::{Access, Assignment};

/// How fit a node is to be primary. Earlier fields count more.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct PrimaryRank {
    /// A node that takes no writes, or soon will not, is still better than none.
    takes_writes: bool,
    accepts_writes: bool,
    /// A newcomer may be empty, so it hands over when an older node is back.
    is_established: bool,
    /// Writes and reads wait until a new primary has caught up, so the role moves only when it must.
    is_primary: bool,
    is_first_choice: bool,
    keeps_up: bool,
    applied_before: u64,
}

impl PrimaryRank {
    fn of(replica: &Replica) -> Self {
        Self {
            takes_writes: replica.takes_writes(),
            accepts_writes: !replica.writes.is_failing,
            is_established: !replica.is_newcomer(),
            is_primary: replica.record.primary,
            is_first_choice: !replica.is_second_choice(),
            keeps_up: !replica.observed.is_behind,
            applied_before: replica.observed.applied_before,
        }
    }
}

impl Group {
    pub(super) fn access(&self, node: usize) -> Access {
        let Replica { record, writes, .. } = &self.replicas[node];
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

    pub(super) fn serves(&self, node: usize) -> bool {
        self.replicas[node].is_present() && self.access(node) == Access::Trusted
    }

    pub(super) fn make_primary(&mut self, node: usize) {
        if !self.replicas[node].record.primary {
            let before = self
                .replicas
                .iter()
                .find(|replica| replica.record.primary)
                .map(|replica| replica.id.as_str());
            tracing::info!(node = %self.replicas[node].id, before, "the node is primary");
        }

        for (other, replica) in self.replicas.iter_mut().enumerate() {
            replica.record.primary = other == node;
        }
    }

    /// The node with the highest rank among those that qualify. Among equals, it is the one with the best priority.
    fn best_node<R: Ord>(
        &self,
        qualifies: impl Fn(usize) -> bool,
        rank: impl Fn(&Replica) -> R,
    ) -> Option<usize> {
        // `max_by_key` takes the last of equals.
        self.nodes().rev().filter(|node| qualifies(*node)).max_by_key(|node| rank(&self.replicas[*node]))
    }
}

impl Step<'_> {
    /// With no node in service, the best one that is back serves without waiting for an audit. Returns whether one does.
    pub(super) fn admit_if_alone(&mut self) -> bool {
        let replicas = &self.group.replicas;
        if replicas.iter().any(Replica::is_available) {
            return false;
        }

        let is_back = |node: usize| replicas[node].is_present() && !replicas[node].is_out_of_sync();
        let rank = |replica: &Replica| {
            (replica.checks.differences.is_empty(), !replica.is_newcomer(), replica.observed.applied_before)
        };
        let Some(node) = self.group.best_node(is_back, rank) else { return false };

        // A single node has no other data to differ from. The target of a clone is inactive, and a node that is getting
        // another address is no replica, but both still count.
        let is_single = self.ledger.queue_count() == 1
            && !replicas[node].is_newcomer()
            && !replicas[node].observed.is_copied
            && !self.group.healing.has_inactive_target();
        if !is_single {
            tracing::warn!(node = %replicas[node].id, "the node is back and serves clients unchecked, since no other node is in sync and up: make sure that it has its data");
        }
        self.admit(node, is_single);
        true
    }

    /// Keeps the primary while it can serve, and otherwise takes the best node that can.
    pub(super) fn elect(&mut self) {
        let group = &mut *self.group;
        if group.policy.has_primary
            && let Some(best) = group.best_node(|node| group.serves(node), PrimaryRank::of)
        {
            group.make_primary(best);
        }
    }

    /// Stores each node's record, and then lets requests see its role.
    pub(super) fn publish(&mut self) {
        for node in self.group.nodes() {
            let assignment = self.assignment(node);
            let replica = &self.group.replicas[node];

            // Its responses so far may now reach clients.
            let was_untrusted = replica.published.is_some_and(|before| before.access != Access::Trusted);
            if was_untrusted && assignment.access == Access::Trusted {
                self.raise_floor(replica.writes.newest_answered);
            }
            if assignment.access == Access::Trusted && self.group.replicas[node].writes.newest_answered > 0 {
                self.group.replicas[node].record.holdings.note_service();
            }
            self.save_record(node);

            let replica = &mut self.group.replicas[node];
            if replica.published != Some(assignment) {
                replica.published = Some(assignment);
                self.effects.push(Effect::Publish(replica.id.clone(), assignment));
                self.resumes = true;
            }
        }
    }

    fn assignment(&self, node: usize) -> Assignment {
        let replica = &self.group.replicas[node];
        let takes_out = self.group.policy.takes_out;

        Assignment {
            access: self.group.access(node),
            is_primary: replica.record.primary,
            is_unchecked: takes_out && replica.is_second_choice(),
            absences: takes_out.then_some(replica.observed.absences),
        }
    }
}
