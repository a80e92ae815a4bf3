//! How nodes join the group, leave service, and get back into it.

use std::time::Duration;

use common::delivery::{DeliveryState, Evidence};
use common::node::NodeId;

use super::Step;
use crate::event::{Command, CommandError, Effect, LostNode, Observation, Stored};
use crate::finding::{Finding, OutOfSync, Reason, Record};
use crate::probe::Probe;
use crate::replica::{OpenCase, Replica};

impl Step<'_> {
    pub(super) fn observe(&mut self, nodes: &[(NodeId, Observation)]) {
        if !self.group.replicas.iter().map(|own| &own.id).eq(nodes.iter().map(|(id, _)| id)) {
            self.change_members(nodes);
        }
        if !std::mem::replace(&mut self.group.has_started, true) {
            let newest = self.ledger.tail() - 1;
            (self.group.newest_acknowledged, self.group.unaligned_at) =
                (newest, (newest > 0).then_some(newest));
        }
        for (at, (_, now)) in nodes.iter().enumerate() {
            let before = std::mem::replace(&mut self.group.replicas[at].observed, *now);
            self.resumes |= *now != Observation { applied_before: now.applied_before, ..before };
            if now.absences != before.absences || now.in_maintenance != before.in_maintenance {
                self.begin_probation(at);
            }
        }
    }

    fn change_members(&mut self, nodes: &[(NodeId, Observation)]) {
        self.cancel_audit();
        self.group.newest_tried = self.ledger.tail() - 1;
        let mut before = std::mem::take(&mut self.group.replicas);
        let oldest_pending = nodes.iter().map(|(id, _)| self.ledger.cursor(id)).min().unwrap_or(1);
        for (id, observed) in nodes {
            match before.iter().position(|own| own.id == *id) {
                Some(known) => self.group.replicas.push(before.swap_remove(known)),
                None => self.load(id, *observed, oldest_pending),
            }
        }
    }

    /// Adds a replica with what the log knows of it.
    fn load(&mut self, id: &NodeId, observed: Observation, oldest_pending: u64) {
        let Stored { record: saved, mut probes, unjudged, newest, first_missed } = self.ledger.stored(id);
        let (at, at_start, mut record) = (self.group.replicas.len(), !self.group.has_started, saved.clone());
        // A clone has the record of its source, and a crash may have come between the records of two primaries.
        record.primary &= at_start
            && self.group.policy.has_primary
            && !self.group.replicas.iter().any(|own| own.record.primary);
        if let Some(first_missed) = first_missed.filter(|_| self.group.policy.takes_out) {
            self.take_out_for_missed_writes(id, &mut record, first_missed);
        }
        let (published, writes, checks) = Default::default();
        self.group.replicas.push(Replica {
            id: id.clone(),
            observed,
            record,
            saved,
            published,
            writes,
            checks,
        });
        unjudged.into_iter().for_each(|sequence| self.reopen(at, sequence));
        // The cursor of a node that never got the older writes says nothing about what clients have seen.
        let has =
            |sequence: &u64| self.outcome(at, *sequence).is_some_and(|own| own.is(DeliveryState::Delivered));
        let delivered = (oldest_pending..=newest).rev().find(has);
        let own = &mut self.group.replicas[at];
        let shown = delivered.max(own.writes.doubts.last().copied()).unwrap_or(0);
        (own.writes.newest_answered, own.checks.left_at) = (shown, newest);
        if !at_start {
            self.group.sample.joined(id);
            return self.begin_probation(at);
        }
        own.checks.returned = own.is_checked().then_some((Duration::ZERO, 0));
        if !own.is_out_of_sync() {
            self.raise_floor(shown);
        }
        self.group.floor = self.group.floor.max(oldest_pending - 1);
        if self.group.sample.probes.is_empty() {
            // No node has got a resource later than now.
            for Probe { since, delays, .. } in &mut probes {
                delays
                    .values_mut()
                    .filter(|delay| **delay == Duration::MAX)
                    .for_each(|delay| *delay = self.now.saturating_sub(*since));
            }
            self.group.sample.probes = probes;
        }
    }

    /// A node that missed writes joins out of sync, even if no other node is in sync. If it served, its old data would
    /// become the measure for the nodes that have those writes, once they return.
    fn take_out_for_missed_writes(&self, node: &NodeId, record: &mut Record, first_missed: u64) {
        let out_of_sync = record.out_of_sync.get_or_insert_with(|| OutOfSync {
            finding: Finding::new(Reason::Missed, Some(first_missed)),
            found_ms: self.now.as_millis() as u64,
            first_wrong: None,
            retried_before: None,
            sole_write: None,
        });
        out_of_sync.first_wrong = out_of_sync.first_wrong.into_iter().chain([first_missed]).min();
        out_of_sync.retried_before = None;
        record.primary = false;

        let finding = &out_of_sync.finding;
        let next = "`spawn-proxy status` shows the choices";
        tracing::error!(%node, reason = finding.message(), next, "the node is out of sync, and serves no clients");
    }

    /// Takes up a write that had no verdict when the proxy stopped.
    fn reopen(&mut self, at: usize, sequence: u64) {
        let Some(outcome) = self.outcome(at, sequence) else { return };
        let (evidence, own) = (outcome.progress.evidence, &mut self.group.replicas[at]);
        if outcome.is(DeliveryState::Pending) {
            if own.writes.doubts.is_empty() {
                tracing::warn!(node = %own.id, sequence, "the node may have applied a write that it never answered: it gets it again, and is judged by its answer");
            }
            own.writes.doubts.insert(sequence);
            // A crash may have left the evidence of an answer without its delivery.
            let doubt = Evidence { in_doubt: true, resent: evidence.resent, ..Evidence::default() };
            return self.set_evidence(sequence, outcome, doubt);
        }
        own.writes.open.insert(sequence, OpenCase { since: self.now, is_disputed: false });
        if outcome.is(DeliveryState::Rejected) {
            // The attempt that was in flight will never be answered.
            self.set_evidence(sequence, outcome, Evidence { in_doubt: true, ..evidence });
        }
    }

    /// The replica may have different data from now on.
    pub(super) fn begin_probation(&mut self, at: usize) {
        if !self.group.policy.takes_out {
            return;
        }
        let has_begun = self.outcome(at, 1).is_some_and(|first| first.in_flight);
        let own = &mut self.group.replicas[at];
        // 0 says that it had nothing to lose.
        let left_at =
            (self.ledger.cursor(&own.id) - 1).max((has_begun || own.writes.newest_answered > 0).into());
        if !own.record.probation && !own.record.unchecked || own.record.left_at == Some(0) {
            own.record.left_at = Some(left_at);
        }
        (own.record.probation, own.checks.returned, own.checks.left_at) = (true, None, left_at);
        own.writes.forget_strikes();
        self.leave_audit(at);
    }

    /// Notes which replicas are back, or have got the writes that an operator sent again.
    pub(super) fn review_returns(&mut self) {
        for at in 0..self.group.replicas.len() {
            let own = &mut self.group.replicas[at];
            let is_repaired = own.record.out_of_sync.as_ref().is_some_and(|out| {
                out.first_wrong.is_none()
                    && out.retried_before.is_some_and(|end| self.ledger.cursor(&own.id) >= end)
            });
            if is_repaired && own.writes.open.is_empty() && !own.observed.has_dead_letters {
                tracing::info!(node = %own.id, "the node agrees on the writes that it got again, and is on probation");
                (own.record.out_of_sync, own.record.since) = (None, self.ledger.cursor(&own.id));
                self.begin_probation(at);
            }
            let own = &mut self.group.replicas[at];
            if own.is_present() {
                own.checks.returned.get_or_insert((self.now, self.group.floor));
            }
        }
    }

    pub(super) fn admit(&mut self, at: usize, is_checked: bool) {
        let Replica { id, record, .. } = &mut self.group.replicas[at];
        if record.probation {
            tracing::info!(node = %id, compared = is_checked, "the node is back in service");
        }
        (record.probation, record.unchecked) = (false, !is_checked);
    }

    /// Takes a replica out of sync, unless it is the last one.
    pub(super) fn take_out(&mut self, at: usize, finding: Finding) {
        self.take_out_unless_last(at, finding, false);
    }

    /// One that `lacks_nothing` is better than nodes that may never return, so it stays if it is the last that is up.
    pub(super) fn take_out_unless_last(&mut self, at: usize, finding: Finding, lacks_nothing: bool) {
        let others = self
            .group
            .replicas
            .iter()
            .enumerate()
            .filter(|(other, own)| {
                *other != at && !own.is_out_of_sync() && (own.is_present() || !lacks_nothing)
            })
            .count();
        let Replica { id: node, record, writes, checks, .. } = &mut self.group.replicas[at];
        let wrong = (finding.reason != Reason::DeadLetter).then(|| finding.sequence.unwrap_or(1));
        let first_wrong =
            record.out_of_sync.as_ref().and_then(|out| out.first_wrong).into_iter().chain(wrong).min();
        if let Some(out) = record.out_of_sync.as_mut().filter(|out| out.retried_before.is_none()) {
            out.first_wrong = first_wrong;
            return;
        }
        self.effects.push(Effect::Conflict);
        checks.differences.clear();
        if others == 0 || !self.group.policy.takes_out {
            tracing::warn!(%node, reason = finding.message(), "the node differs, and stays in service");
            record.is_suspect = true;
            return;
        }
        writes.forget_strikes();
        let (sequence, found_ms) = (finding.sequence, self.now.as_millis() as u64);
        let sole_write = record.out_of_sync.as_ref().and_then(|out| out.sole_write);
        record.out_of_sync = Some(OutOfSync {
            finding: finding.clone(),
            found_ms,
            first_wrong,
            retried_before: None,
            sole_write,
        });
        let node = &self.group.replicas[at].id;
        let next = self.group.next_step(node, &finding);
        tracing::error!(%node, reason = finding.message(), next, "the node is out of sync, and serves no more clients");
        let findings =
            self.group.replicas.iter().filter_map(|own| Some(&own.record.out_of_sync.as_ref()?.finding));
        let alike = findings
            .filter(|own| own.sequence == sequence && matches!(own.reason, Reason::Status | Reason::Ids));
        if others == 1 && alike.count() > 1 {
            self.advise("all nodes but one differ on the same write, so a clone may not help: check that they have the same secrets, and the log for a setting to add; if they keep differing, run this service under standby-runner");
        }
    }

    pub(super) fn command(&mut self, node: &NodeId, command: Command) -> Result<(), CommandError> {
        let at = self.group.find(node).ok_or(CommandError::Inactive)?;
        let serves = self.group.serves(at);
        let Replica { record, writes, observed, checks, .. } = &mut self.group.replicas[at];
        match command {
            Command::DeclareInSync => {
                if record.out_of_sync.take().is_some() {
                    tracing::warn!(%node, "the node is in sync on the word of an operator");
                    record.since = observed.applied_before.max(writes.newest_answered + 1);
                    // What it lacks of the data so far is accepted, and must not take it out again. The audit
                    // withdraws the excuse for what it has.
                    record.excused = self.group.sample.probes.iter().map(|probe| probe.sequence).collect();
                    self.group.audits.is_wanted = true;
                }
                record.is_suspect = false;
                writes.forget_strikes();
                checks.differences.clear();
                self.cancel_audit();
                self.admit(at, true);
            }
            Command::MakePrimary if !self.group.policy.has_primary => return Err(CommandError::NoPrimary),
            Command::MakePrimary if !serves || observed.is_draining || observed.is_copied => {
                return Err(CommandError::NotServing);
            }
            Command::MakePrimary => self.group.make_primary(at),
            Command::Resend(from) => {
                if let Some(out) = &mut record.out_of_sync {
                    out.first_wrong.take_if(|wrong| from.is_some_and(|from| from <= *wrong));
                    out.retried_before = out.first_wrong.is_none().then(|| self.ledger.tail());
                }
                if from.is_some() {
                    self.begin_probation(at);
                }
            }
            Command::Discard => {
                self.begin_probation(at);
                // It has missed writes, so old resources no longer vouch for it.
                self.group.replicas[at].record.left_at = None;
            }
        }
        Ok(())
    }

    /// The lost writes can never be delivered again, so the nodes that have most of them are right.
    pub(super) fn log_lost(&mut self, first_lost: u64, known: &[LostNode]) {
        let most = known.iter().filter(|node| !node.is_out_of_sync).map(|node| node.applied_before).max();
        for node in known {
            let first_lacking = Some(node.applied_before.max(first_lost)).filter(|_| !node.is_out_of_sync);
            if let Some(at) =
                self.group.find(&node.id).filter(|_| node.is_out_of_sync || first_lacking < most)
            {
                self.take_out(at, Finding::new(Reason::Lost, first_lacking));
            }
        }
        (0..self.group.replicas.len()).for_each(|at| self.begin_probation(at));
    }
}
