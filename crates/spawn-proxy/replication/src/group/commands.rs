//! What operators do to a node.

use common::node::NodeId;

use super::Step;
use crate::event::{Command, CommandError};
use crate::finding::{Finding, Reason};
use crate::holdings::Holdings;
use crate::standing::Change;

impl Step<'_> {
    pub(super) fn command(&mut self, id: &NodeId, command: Command) -> Result<(), CommandError> {
        let node = self.group.find(id).ok_or(CommandError::Inactive)?;
        match command {
            Command::DeclareInSync => self.declare_in_sync(node),
            Command::MakePrimary => self.hand_over(node)?,
            Command::Resend(from) => self.resend(node, from),
        }
        Ok(())
    }

    fn declare_in_sync(&mut self, node: usize) {
        let replica = &mut self.group.replicas[node];
        let has_differed = replica.is_out_of_sync();
        let is_in_question = has_differed || replica.checks.is_unvouched || replica.first_doubt().is_some();
        let record = &mut replica.record;

        // If the log says that it lacks data, the operator has probably copied that from another node.
        if has_differed || !record.holdings.is_everything() {
            self.note_unknown_copy(node);
        }
        if is_in_question {
            self.accept_difference(node);
        }

        let replica = &mut self.group.replicas[node];
        replica.record.holdings = Holdings::default();
        replica.writes.forget_strikes();
        replica.checks.differences.clear();
        self.cancel_audit();
        self.admit(node, Change::Vouched);
    }

    /// What the node lacks of the data so far must not take it out again.
    fn accept_difference(&mut self, node: usize) {
        let replica = &mut self.group.replicas[node];
        tracing::warn!(node = %replica.id, "an operator has declared the node in sync");
        let newest_sent =
            replica.writes.doubts.last().copied().unwrap_or(0).max(replica.writes.newest_answered);
        replica.record.since = replica.observed.applied_before.max(newest_sent + 1);

        // The audit withdraws the excuse for what it has.
        replica.record.excused = self.group.sample.probes.iter().map(|probe| probe.sequence).collect();
        self.group.audits.is_wanted = true;
    }

    fn hand_over(&mut self, node: usize) -> Result<(), CommandError> {
        if !self.group.serves(node) || !self.group.replicas[node].takes_writes() {
            return Err(CommandError::NotServing);
        }

        self.group.make_primary(node);
        Ok(())
    }

    /// The node gets the writes from this sequence on again, or else its dead letters.
    fn resend(&mut self, node: usize, from: Option<u64>) {
        let replica = &mut self.group.replicas[node];
        replica.record.change_standing(Change::Resending { from, end: self.ledger.tail() }, self.now);

        // An operator who rewinds a queue may have restored the node from a backup.
        if let Some(from) = from {
            replica.record.since = replica.record.since.min(from);
            replica.record.holdings.resend_from(from);
            replica.writes.newest_answered_elsewhere = self.group.floor;
            self.begin_probation(node);
        }
    }

    /// The node will not be sent this write. A single node has no other data to differ from.
    pub(super) fn skipping(&mut self, node: usize, sequence: u64) {
        let replica = &mut self.group.replicas[node];
        replica.record.holdings.skip(sequence);

        if self.ledger.has_node_besides(&replica.id) {
            self.take_out(node, Finding::new(Reason::Missed, Some(sequence)));
        }
    }
}
