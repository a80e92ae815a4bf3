//! Follows the list of active nodes, and loads what the log knows of those that join.

use std::time::Duration;

use common::delivery::{Arrival, Evidence};
use common::node::NodeId;

use super::Step;
use crate::event::{Effect, LostNode, Observation, Stored};
use crate::finding::{Finding, Reason};
use crate::holdings::Holdings;
use crate::replica::{Replica, Return};

impl Step<'_> {
    pub(super) fn observe(&mut self, nodes: &[(NodeId, Observation)]) {
        let known_ids = self.group.replicas.iter().map(|replica| &replica.id);
        if !known_ids.eq(nodes.iter().map(|(id, _)| id)) {
            self.change_members(nodes);
        }

        if !self.group.has_started {
            self.start();
        }

        for (node, (_, observed)) in nodes.iter().enumerate() {
            let before = std::mem::replace(&mut self.group.replicas[node].observed, *observed);

            // Progress counts too: a write that the primary has failed goes next to a node that does not lag.
            self.resumes |= *observed != before;
            if observed.absences != before.absences || observed.in_maintenance != before.in_maintenance {
                self.begin_probation(node);
            }
            if observed.is_wrapped != before.is_wrapped {
                self.leave_audit(node);
            }
            if observed.is_copied && !before.is_copied {
                self.note_clone_of(node);
            }
        }
    }

    /// Reads must see what the nodes may have shown before the proxy stopped.
    fn start(&mut self) {
        let in_doubt = self.group.replicas.iter().filter_map(|replica| replica.writes.doubts.last());
        let newest_sent = in_doubt.copied().fold(self.group.floor, u64::max);

        self.effects.push(Effect::RaiseFloor(newest_sent));
        self.group.newest_acknowledged = self.group.floor;
        self.group.has_started = true;
        self.audit_at_start();
    }

    fn change_members(&mut self, nodes: &[(NodeId, Observation)]) {
        // It knows the nodes by their indexes.
        self.cancel_audit();
        self.group.newest_tried = self.ledger.tail() - 1;
        self.group.newest_at_last_change = self.ledger.tail() - 1;

        let mut before = std::mem::take(&mut self.group.replicas);
        let mut joined = Vec::new();
        for (node, (id, observed)) in nodes.iter().enumerate() {
            if let Some(known) = before.iter().position(|replica| replica.id == *id) {
                self.group.replicas.push(before.swap_remove(known));
                continue;
            }

            // A crash may have come before its record had the clone.
            let observed = Observation { is_copied: false, ..*observed };
            let stored = self.ledger.stored(id);
            self.group.replicas.push(Replica::new(id.clone(), observed, stored.record.clone()));
            joined.push((node, stored));
        }

        if !joined.is_empty() {
            self.find_floor();
        }
        for (node, stored) in joined {
            self.load(node, stored, !self.group.has_had_nodes);
        }
        self.group.has_had_nodes |= !nodes.is_empty();

        self.adopt_copies_without_lineage();
        for replica in &mut self.group.replicas {
            replica.writes.newest_answered_elsewhere = self.group.floor;
        }
    }

    /// Raises the floor to the newest write that the log shows as decided. All nodes in the list have those before the
    /// oldest pending one, but one that returns to the list may not.
    fn find_floor(&mut self) {
        let cursors = self.group.replicas.iter().map(|replica| self.ledger.cursor(&replica.id));
        let known = self.group.floor.max(cursors.min().unwrap_or(1) - 1);

        let is_decided = |sequence: &u64| self.reference(*sequence, &self.outcomes(*sequence)).is_some();
        let newest = (known + 1..self.ledger.tail()).rfind(is_decided).unwrap_or(known);
        if newest > self.group.floor {
            self.group.floor = newest;
            self.effects.push(Effect::RaiseFloor(newest));
        }
    }

    /// Takes up what the log knows of a replica that has just been added. `is_first` says that no node was listed since the
    /// start, which may have been with an empty list.
    fn load(&mut self, node: usize, stored: Stored, is_first: bool) {
        let Stored { probes, unjudged, newest, first_missed, arrival, .. } = stored;
        let is_start = !self.group.has_started;
        let has_joined = !is_start || arrival.is_some();

        // A clone has the record of its source, and a crash may have come between the records of two primaries.
        let has_primary_already = self.group.replicas[..node].iter().any(|other| other.record.primary);
        let replica = &mut self.group.replicas[node];
        let id = replica.id.clone();
        replica.record.primary &= !has_joined && !has_primary_already;
        replica.writes.newest_answered = newest;
        replica.checks.left_at = newest;

        if replica.record.is_unreadable() {
            tracing::error!(
                node = %id,
                "the node's record in the log cannot be read, so it is out of sync: run the version that wrote \
                 the log, or let `spawn-proxy status` show the choices"
            );
        }

        // A restart of the proxy is no absence of its nodes.
        if replica.is_checked() {
            replica.checks.returned = Some(Return { time: Duration::ZERO, newest: 0 });
        }

        self.take_out_if_incomplete(node, first_missed, arrival);
        for sequence in unjudged {
            self.reopen(node, sequence);
        }

        if is_first {
            self.load_sample(probes);

            // A crash may have come between the end of a clone and the sample that knows of it.
            let lineage = &self.group.replicas[node].record.lineage;
            self.group.sample.inherit_delays(&id, |probe| lineage.was_copied_with(probe.sequence));
        }
        if has_joined {
            self.join(node, arrival);
        }
    }

    /// Only the nodes with which the log began are known to have what was there before, and only if they missed nothing.
    fn take_out_if_incomplete(&mut self, node: usize, first_missed: Option<u64>, arrival: Option<Arrival>) {
        let replica = &mut self.group.replicas[node];
        let holdings = &mut replica.record.holdings;

        if arrival == Some(Arrival::New) {
            *holdings = Holdings::of_new_node(self.ledger.cursor(&replica.id), self.now);
        }

        // Releases up to 0.6.0 counted a node that came before the first write among the first ones.
        let is_among_first = arrival.is_none() && holdings.first_write() == 1;
        let is_trusted = is_among_first || self.group.policy.trusts_new_nodes;

        if let Some(first) = first_missed {
            if !self.group.policy.takes_out {
                holdings.skip(first);
            }
            self.take_out(node, Finding::new(Reason::Missed, Some(first)));
        } else if replica.is_newcomer() && !replica.is_out_of_sync() {
            if is_trusted {
                replica.record.holdings.note_earlier_data();
            } else {
                self.take_out(node, Finding::new(Reason::New, None));
            }
        }
    }

    /// The node has come into the list, or has been cloned to.
    fn join(&mut self, node: usize, arrival: Option<Arrival>) {
        let id = &self.group.replicas[node].id;
        self.effects.push(Effect::AddNodeToFloor { node: id.clone(), sequence: self.group.floor });
        self.group.sample.inherit_delays(id, |_| true);

        if arrival == Some(Arrival::New) {
            // It is out of sync, or else the owner's word lets it serve unless an audit finds otherwise.
            self.group.audits.is_wanted = true;
        } else {
            self.begin_probation(node);
        }
    }

    /// Takes up a write that had no verdict when the proxy stopped.
    fn reopen(&mut self, node: usize, sequence: u64) {
        let Some(outcome) = self.outcome(node, sequence) else { return };
        let replica = &mut self.group.replicas[node];

        if outcome.is_pending() {
            if replica.writes.doubts.is_empty() && !replica.observed.is_wrapped {
                tracing::warn!(node = %replica.id, sequence, "the node may have applied a write that got no response");
            }
            replica.writes.doubts.insert(sequence);

            // A crash may have left the evidence of a response without its delivery.
            let doubt = Evidence { in_doubt: true, resent: outcome.evidence().resent, ..Evidence::default() };
            self.set_evidence(sequence, outcome, doubt);
        } else if outcome.is_rejected() {
            self.take_out_for_rejected_write(node, sequence);
            self.withdraw_vote(sequence, outcome);
        } else {
            replica.writes.disputes.insert(sequence, self.now);
        }
    }

    /// The lost writes can never be delivered again, so the nodes that have most of them are right.
    pub(super) fn log_lost(&mut self, first_lost: u64, known: &[LostNode]) {
        let in_sync = known.iter().filter(|lost| !lost.is_out_of_sync);
        let furthest = in_sync.map(|lost| lost.applied_before).max().unwrap_or(0);

        for lost in known {
            let Some(node) = self.group.find(&lost.id) else { continue };
            let first_lacking = lost.applied_before.max(first_lost);
            if lost.is_out_of_sync {
                self.take_out(node, Finding::new(Reason::Lost, None));
            } else if first_lacking < furthest {
                self.take_out(node, Finding::new(Reason::Lost, Some(first_lacking)));
            }
        }

        for node in self.group.nodes() {
            self.begin_probation(node);
        }
    }
}
