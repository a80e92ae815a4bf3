//! What operators do to a node.

use common::node::NodeId;

use super::Step;
use crate::event::{Command, CommandError};
use crate::holdings::Holdings;

impl Step<'_> {
    pub(super) fn command(&mut self, id: &NodeId, command: Command) -> Result<(), CommandError> {
        let node = self.group.find(id).ok_or(CommandError::Inactive)?;
        match command {
            Command::DeclareInSync => self.declare_in_sync(node),
            Command::MakePrimary => self.hand_over(node)?,
            Command::Resend(from) => self.resend(node, from),
            Command::Discard => self.discard(node),
        }
        Ok(())
    }

    fn declare_in_sync(&mut self, node: usize) {
        let record = &mut self.group.replicas[node].record;
        let has_differed = record.out_of_sync.take().is_some();

        // If the log says that it lacks data, the operator has probably copied that from another node.
        if has_differed || !record.holdings.is_everything() {
            record.joined_ms = self.now.as_millis() as u64;
            self.note_unknown_copy(node);
        }
        if has_differed {
            self.accept_difference(node);
        }

        let replica = &mut self.group.replicas[node];
        replica.record.holdings = Holdings::default();
        replica.record.clear_sign();
        replica.writes.forget_strikes();
        replica.checks.differences.clear();
        self.cancel_audit();
        self.admit(node, true);
    }

    /// What the node lacks of the data so far must not take it out again.
    fn accept_difference(&mut self, node: usize) {
        let replica = &mut self.group.replicas[node];
        tracing::warn!(node = %replica.id, "an operator has declared the node in sync");
        replica.record.since = replica.observed.applied_before.max(replica.writes.newest_answered + 1);

        // The audit withdraws the excuse for what it has.
        replica.record.excused = self.group.sample.probes.iter().map(|probe| probe.sequence).collect();
        self.group.audits.is_wanted = true;
    }

    fn hand_over(&mut self, node: usize) -> Result<(), CommandError> {
        if !self.group.policy.has_primary {
            return Err(CommandError::NoPrimary);
        }
        if !self.group.serves(node) || !self.group.replicas[node].takes_writes() {
            return Err(CommandError::NotServing);
        }

        self.group.make_primary(node);
        Ok(())
    }

    /// The node gets the writes from this sequence on again, or else its dead letters. That repairs it only if it
    /// covers the first write on which the node was wrong.
    fn resend(&mut self, node: usize, from: Option<u64>) {
        if let Some(out_of_sync) = &mut self.group.replicas[node].record.out_of_sync {
            out_of_sync.first_wrong.take_if(|first_wrong| from.is_some_and(|from| from <= *first_wrong));
            out_of_sync.retried_before = out_of_sync.first_wrong.is_none().then(|| self.ledger.tail());
        }

        // An operator who rewinds a queue may have restored the node from a backup.
        if let Some(from) = from {
            self.group.replicas[node].record.holdings.resend_from(from);
            self.begin_probation(node);
        }
    }

    fn discard(&mut self, node: usize) {
        self.begin_probation(node);
        // It has missed writes, so old resources no longer vouch for it.
        self.group.replicas[node].record.left_at = None;
    }
}
