//! The occasions on which a node's [standing](crate::standing) changes.

use super::Step;
use crate::event::Effect;
use crate::finding::{Finding, Reason};
use crate::record::NOT_BACK;
use crate::replica::{Replica, Return};
use crate::standing::Change;

impl Step<'_> {
    /// The node may have different data from now on, so it serves nobody until an audit has admitted it.
    pub(super) fn begin_probation(&mut self, node: usize) {
        if !self.group.policy.takes_out {
            return;
        }
        if self.group.replicas[node].observed.is_wrapped {
            return self.leave_audit(node);
        }

        let left_at = self.last_write_at_risk(node);
        self.question(node, left_at);

        let replica = &mut self.group.replicas[node];
        replica.record.back_from = Some(NOT_BACK);
        replica.checks.returned = None;
        replica.checks.left_at = left_at;
        replica.checks.is_unvouched = false;
        replica.writes.forget_strikes();
        self.leave_audit(node);
    }

    /// A probation without an absence. The node is asked for the writes up to `newest`, once it has them.
    pub(super) fn suspend(&mut self, node: usize, newest: u64) {
        let replica = &mut self.group.replicas[node];
        if replica.is_checked() {
            replica.record.back_from.get_or_insert(0);
            replica.checks.left_at = newest;
        }
        replica.checks.ask_after(newest);
        self.question(node, newest);
    }

    /// The node must show that it has a resource from the writes up to `left_at`.
    fn question(&mut self, node: usize, left_at: u64) {
        let replica = &mut self.group.replicas[node];

        // An earlier absence that no audit has cleared still counts, unless the node had nothing to lose then.
        if replica.is_checked() || replica.record.left_at == Some(0) {
            replica.record.left_at = Some(left_at);
        }
        replica.record.change_standing(Change::Questioned, self.now);
    }

    /// The last write that the node has finished. It is 0 only if the node has not been sent any.
    fn last_write_at_risk(&self, node: usize) -> u64 {
        let replica = &self.group.replicas[node];
        let finished = self.ledger.cursor(&replica.id) - 1;
        let has_begun =
            replica.writes.newest_answered > 0 || self.outcome(node, 1).is_some_and(|first| first.in_flight);

        if has_begun { finished.max(1) } else { finished }
    }

    /// Whether the node left while its first write was on the way, and that attempt has not even connected.
    fn has_left_before_any_write(&self, node: usize) -> bool {
        let replica = &self.group.replicas[node];
        let counts_first_write = replica.is_returning() && replica.record.left_at == Some(1);

        counts_first_write && replica.writes.doubts.is_empty() && self.last_write_at_risk(node) == 0
    }

    /// Notes which nodes are back, or have got the writes that an operator sent again.
    pub(super) fn review_returns(&mut self) {
        for node in self.group.nodes() {
            if self.is_repaired(&self.group.replicas[node]) {
                self.end_repair(node);
            }
            if self.has_left_before_any_write(node) {
                self.group.replicas[node].record.left_at = Some(0);
            }

            let replica = &mut self.group.replicas[node];
            if replica.is_present() && replica.checks.returned.is_none() {
                replica.checks.returned = Some(Return { time: self.now, newest: self.ledger.tail() - 1 });
            }

            if self.is_back_without_peers(&self.group.replicas[node]) {
                self.admit(node, Change::Vouched);
            }
        }
    }

    /// A single node has no other data to differ from.
    fn is_back_without_peers(&self, replica: &Replica) -> bool {
        replica.is_returning() && replica.is_present() && !self.ledger.has_node_besides(&replica.id)
    }

    /// Whether a node that is out of sync has got all that it lacked, and has agreed on it.
    fn is_repaired(&self, replica: &Replica) -> bool {
        let Some(out_of_sync) = replica.record.out_of_sync() else { return false };
        let has_all_again =
            out_of_sync.retried_before.is_some_and(|end| self.ledger.cursor(&replica.id) >= end);

        has_all_again && out_of_sync.first_wrong.is_none() && !replica.observed.has_dead_letters
    }

    fn end_repair(&mut self, node: usize) {
        let last_write = self.last_write_at_risk(node);
        let Replica { id, record, .. } = &mut self.group.replicas[node];
        tracing::info!(node = %id, "the node agrees on the writes that it got again, and is on probation");

        record.change_standing(Change::Repaired, self.now);
        record.left_at.get_or_insert(last_write);
        record.holdings.note_earlier_data();
        self.begin_probation(node);
    }

    /// `how` is [`Change::Vouched`] or [`Change::Admitted`].
    pub(super) fn admit(&mut self, node: usize, how: Change) {
        let replica = &mut self.group.replicas[node];
        let was_admitted = replica.is_admitted();

        replica.record.change_standing(how, self.now);
        replica.record.holdings.note_earlier_data();
        replica.checks.is_unvouched = false;

        if !was_admitted {
            tracing::info!(node = %replica.id, compared = replica.is_checked(), "the node is back in service");
        }
    }

    /// Even the last node is taken out: no response is better than a wrong one.
    pub(super) fn take_out(&mut self, node: usize, finding: Finding) {
        let replica = &mut self.group.replicas[node];
        let is_news = replica.record.out_of_sync().is_none_or(|known| known.retried_before.is_some());
        let is_conflict = is_news && !matches!(finding.reason, Reason::New | Reason::Missed);
        self.effects.extend(is_conflict.then_some(Effect::Conflict));

        if !self.group.policy.takes_out {
            let reason = finding.message();
            return tracing::warn!(node = %replica.id, reason, "the node differs, and stays in service as updates.on-divergence says");
        }

        replica.record.change_standing(Change::Differs(finding.clone()), self.now);
        if is_news {
            replica.checks.differences.clear();
            replica.writes.forget_strikes();
            self.findings.push((node, finding));
        }
    }

    pub(super) fn log_findings(&mut self) {
        for (node, finding) in std::mem::take(&mut self.findings) {
            self.log_finding(node, &finding);
        }
    }

    fn log_finding(&mut self, node: usize, finding: &Finding) {
        let id = &self.group.replicas[node].id;
        let next = self.group.next_step(id, self.ledger);
        tracing::error!(node = %id, reason = finding.message(), next, "the node is out of sync, and serves no more clients");

        let in_sync = self.group.replicas.iter().filter(|replica| !replica.is_out_of_sync());
        if in_sync.count() == 1 && self.count_contradictions(finding.sequence) > 1 {
            self.advise(
                "all nodes but one differ on the same write, so a clone may not help: check that the \
                 remaining node has its data and that all nodes have the same secrets, and look for an \
                 earlier warning that names a setting to add. If they keep differing, run this service under \
                 standby-runner",
            );
        }
    }

    /// How many nodes are out of sync for their response to this write.
    fn count_contradictions(&self, sequence: Option<u64>) -> usize {
        let out_of_sync = self.group.replicas.iter().filter_map(|replica| replica.record.out_of_sync());
        let findings = out_of_sync.map(|out_of_sync| &out_of_sync.finding);
        findings
            .filter(|finding| {
                finding.sequence == sequence && matches!(finding.reason, Reason::Status | Reason::Ids)
            })
            .count()
    }
}
