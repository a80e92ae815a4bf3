//! Derives from the records who serves clients and who is primary, and publishes it.

use super::{Group, Step};
use crate::event::Effect;
use crate::replica::Replica;
use crate::role::{Access, Assignment};
use crate::standing::Standing;

/// How fit a node is to be primary. Earlier fields count more.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct PrimaryRank {
    /// A node that takes no writes, or soon will not, is still better than none.
    takes_writes: bool,
    accepts_writes: bool,
    /// Writes and reads wait until a new primary has caught up, so the role moves only when it must.
    is_primary: bool,
    is_first_choice: bool,
    keeps_up: bool,
    applied_before: u64,
}

impl PrimaryRank {
    /// `floor` is the newest write that is decided.
    fn of(replica: &Replica, floor: u64) -> Self {
        // A wrapped source is away for a moment only, so its stand-in should not keep clients waiting for a backlog.
        let is_stand_in = replica.observed.is_wrapped
            && replica.observed.is_behind
            && replica.writes.newest_answered < floor;

        Self {
            takes_writes: replica.takes_writes(),
            accepts_writes: !replica.writes.is_failing,
            is_primary: replica.record.primary && !is_stand_in,
            is_first_choice: !replica.is_second_choice(),
            keeps_up: !replica.observed.is_behind,
            applied_before: replica.observed.applied_before,
        }
    }
}

impl Group {
    pub(super) fn access(&self, node: usize) -> Access {
        let replica = &self.replicas[node];
        let is_in_question = replica.writes.doubts_decided_write || !replica.writes.disputes.is_empty();

        match replica.record.standing() {
            Standing::Out(_) if self.policy.takes_out => Access::OutOfSync,
            Standing::Returning if self.policy.takes_out => Access::Unproven,
            _ if is_in_question || self.audits.holds_clients() => Access::Unproven,
            _ => Access::Trusted,
        }
    }

    pub(super) fn serves(&self, node: usize) -> bool {
        self.replicas[node].is_present() && self.access(node) == Access::Trusted
    }

    pub(super) fn has_serving_node(&self) -> bool {
        self.nodes().any(|node| self.serves(node))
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
}

impl Step<'_> {
    /// Keeps the primary while it can serve, and otherwise takes the best node that can.
    pub(super) fn elect(&mut self) {
        let group = &mut *self.group;

        // Among equals, `max_by_key` takes the last, which is the one with the best priority.
        let serving = group.nodes().rev().filter(|node| group.serves(*node));
        if let Some(best) = serving.max_by_key(|node| PrimaryRank::of(&group.replicas[*node], group.floor)) {
            group.make_primary(best);
        }
    }

    /// Stores each node's record, and then lets requests see its role.
    pub(super) fn publish(&mut self) {
        for node in self.group.nodes() {
            let assignment = self.assignment(node);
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
