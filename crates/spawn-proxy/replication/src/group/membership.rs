//! Follows the list of active nodes, and loads what the log knows of those that join.

use std::ops::RangeInclusive;
use std::time::Duration;

use common::delivery::{Arrival, Evidence};
use common::node::NodeId;

use super::Step;
use super::outcome::Outcome;
use crate::event::{Effect, LostNode, Observation, Stored};
use crate::finding::{Finding, OutOfSync, Reason};
use crate::holdings::Holdings;
use crate::record::Record;
use crate::replica::{OpenCase, Replica, Return};
use crate::stay::Harm;

impl Step<'_> {
    pub(super) fn observe(&mut self, nodes: &[(NodeId, Observation)]) {
        let known_ids = self.group.replicas.iter().map(|replica| &replica.id);
        if !known_ids.eq(nodes.iter().map(|(id, _)| id)) {
            self.change_members(nodes);
        }

        if !self.group.has_started {
            // Any write from before the start may have been acknowledged.
            let newest = self.ledger.tail() - 1;
            self.group.newest_acknowledged = newest;
            self.group.newest_at_last_change = newest;
            self.group.has_started = true;
            self.raise_floor_to_absent_nodes(newest);
        }

        for (node, (_, observed)) in nodes.iter().enumerate() {
            let before = std::mem::replace(&mut self.group.replicas[node].observed, *observed);

            // A node's progress alone changes no turn.
            self.resumes |= *observed != Observation { applied_before: observed.applied_before, ..before };
            if observed.absences != before.absences || observed.in_maintenance != before.in_maintenance {
                self.begin_probation(node);
            }
            if observed.is_copied && !before.is_copied {
                self.note_clone_of(node);
            }
        }
    }

    fn change_members(&mut self, nodes: &[(NodeId, Observation)]) {
        // It knows the nodes by their indexes.
        self.cancel_audit();
        self.group.newest_tried = self.ledger.tail() - 1;
        self.group.newest_at_last_change = self.ledger.tail() - 1;

        let oldest_pending = nodes.iter().map(|(id, _)| self.ledger.cursor(id)).min().unwrap_or(1);
        let mut before = std::mem::take(&mut self.group.replicas);
        for (id, observed) in nodes {
            match before.iter().position(|replica| replica.id == *id) {
                Some(known) => self.group.replicas.push(before.swap_remove(known)),
                // A crash may have come before its record had the clone.
                None => self.load(id, Observation { is_copied: false, ..*observed }, oldest_pending),
            }
        }

        self.adopt_copies_without_lineage();
        for replica in &mut self.group.replicas {
            replica.writes.newest_answered_elsewhere = self.group.floor;
        }
    }

    /// Adds a replica with what the log knows of it.
    fn load(&mut self, id: &NodeId, observed: Observation, oldest_pending: u64) {
        let Stored { record, probes, unjudged, newest, first_missed, arrival } = self.ledger.stored(id);
        let is_start = !self.group.has_started;
        let mut replica = Replica::new(id.clone(), observed, record);
        if replica.record.is_unreadable() {
            tracing::error!(
                node = %id,
                "the node's record in the log cannot be read, so it is out of sync: run the version that wrote \
                 the log, or let `spawn-proxy status` show the choices"
            );
        }

        // A clone has the record of its source, and a crash may have come between the records of two primaries.
        let has_primary_already = self.group.replicas.iter().any(|other| other.record.primary);
        replica.record.primary &= is_start && self.group.policy.has_primary && !has_primary_already;
        if arrival == Some(Arrival::New) {
            replica.record.holdings = Holdings::of_new_node(self.ledger.cursor(id), self.now);
        }
        match first_missed {
            Some(first) if self.group.policy.takes_out => {
                self.take_out_for_missed_writes(id, &mut replica.record, first)
            }
            Some(first) => replica.record.holdings.skip(first),
            None => {}
        }

        // The record has only the first of its spare attempts.
        if replica.record.first_failed.is_some() {
            replica.writes.newest_spare_attempt = self.ledger.tail() - 1;
        }

        let node = self.group.replicas.len();
        self.group.replicas.push(replica);
        for sequence in unjudged {
            self.reopen(node, sequence);
        }

        let shown = self.newest_shown(node, oldest_pending..=newest, Outcome::is_delivered);
        let replica = &mut self.group.replicas[node];
        replica.writes.newest_answered = shown;
        replica.checks.left_at = newest;
        replica.checks.newest_at_risk = if replica.record.left_at.is_some() { newest } else { 0 };

        if is_start {
            self.resume_service(node, oldest_pending);
            self.load_sample(probes);

            // A crash may have come between the end of a clone and the sample that knows of it.
            let lineage = &self.group.replicas[node].record.lineage;
            self.group.sample.inherit_delays(id, |probe| lineage.was_copied_with(probe.sequence));
        } else if arrival == Some(Arrival::Resumed) {
            // It may have left before its last responses counted, and reads can show those writes from now on.
            self.raise_floor(newest);
        }
        if !is_start || arrival.is_some() {
            self.effects.push(Effect::AddNodeToFloor { node: id.clone(), sequence: self.group.floor });

            let record = &mut self.group.replicas[node].record;
            record.primary = false;
            if arrival != Some(Arrival::Resumed) && !record.lineage.is_empty() {
                record.joined_ms = self.now.as_millis() as u64;
            }

            self.group.sample.inherit_delays(id, |_| true);
            self.begin_probation(node);
        }
    }

    /// The newest write that a client may have seen at this node. Its cursor does not say that: a node that has joined
    /// late never got the writes before it.
    fn newest_shown(
        &self,
        node: usize,
        unfinished: RangeInclusive<u64>,
        counts: fn(&Outcome) -> bool,
    ) -> u64 {
        let is_counted = |sequence: &u64| self.outcome(node, *sequence).as_ref().is_some_and(counts);
        let delivered = unfinished.rev().find(is_counted);

        // A write that waits for its verdict may lie before those, and its client may still get this node's response.
        let writes = &self.group.replicas[node].writes;
        let undecided = writes.doubts.last().max(writes.open.keys().next_back()).copied();

        delivered.max(undecided).unwrap_or(0)
    }

    /// A restart of the proxy is no absence of its nodes, and reads must see what they may have shown before it.
    fn resume_service(&mut self, node: usize, oldest_pending: u64) {
        let replica = &mut self.group.replicas[node];
        if replica.is_checked() {
            replica.checks.returned = Some(Return { time: Duration::ZERO, floor: 0 });
        }

        let mut shown = replica.writes.newest_answered;
        if replica.is_out_of_sync() {
            // It may have served clients until just before the restart, and have been ahead of all others.
            let had_vote = |outcome: &Outcome| outcome.is_delivered() && outcome.evidence().votes;
            shown = self.newest_shown(node, oldest_pending..=shown, had_vote);
        }
        // All nodes in the list have the earlier writes, but one that returns to it may not.
        self.raise_floor(shown.max(oldest_pending - 1));
    }

    /// A node that missed writes joins out of sync, even if no other node is in sync. If it served, its old data would
    /// become the measure for the nodes that have those writes, once they return.
    fn take_out_for_missed_writes(&self, id: &NodeId, record: &mut Record, first_missed: u64) {
        let finding = Finding::new(Reason::Missed, Some(first_missed));
        let out_of_sync = record.out_of_sync.get_or_insert_with(|| OutOfSync::new(finding, self.now));
        out_of_sync.must_resend_from(first_missed);
        out_of_sync.retried_before = None;
        record.primary = false;

        let reason = out_of_sync.finding.message();
        let next = "`spawn-proxy status` shows the choices";
        tracing::error!(node = %id, reason, next, "the node is out of sync, and serves no clients");
    }

    /// Takes up a write that had no verdict when the proxy stopped.
    fn reopen(&mut self, node: usize, sequence: u64) {
        let Some(outcome) = self.outcome(node, sequence) else { return };
        let replica = &mut self.group.replicas[node];

        if outcome.is_pending() {
            if replica.writes.doubts.is_empty() {
                tracing::warn!(
                    node = %replica.id, sequence,
                    "the node may have applied a write that got no response: it gets the write again, and \
                     its response will be compared with another node's"
                );
            }
            replica.writes.doubts.insert(sequence);
            replica.note_spare_attempt(sequence);

            // A crash may have left the evidence of a response without its delivery.
            let doubt = Evidence { in_doubt: true, resent: outcome.evidence().resent, ..Evidence::default() };
            return self.set_evidence(sequence, outcome, doubt);
        }

        replica.writes.open.insert(sequence, OpenCase::new(self.now, self.ledger.tail() - 1));
        if outcome.is_rejected() {
            // The attempt that was in flight will never be answered.
            self.set_evidence(sequence, outcome, Evidence { in_doubt: true, ..outcome.evidence() });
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
                self.take_out(node, Finding::new(Reason::Lost, None), Harm::WrongData);
            } else if first_lacking < furthest {
                self.take_out(node, Finding::new(Reason::Lost, Some(first_lacking)), Harm::WrongData);
            }
        }

        for node in self.group.nodes() {
            self.begin_probation(node);
        }
    }
}
