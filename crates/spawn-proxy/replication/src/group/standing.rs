//! How a node leaves service, on probation or out of sync, and how it gets back.

use super::Step;
use crate::event::Effect;
use crate::finding::{Finding, OutOfSync, Reason};
use crate::record::{NOT_BACK, Sign};
use crate::replica::{Replica, Return};
use crate::stay::{Alternatives, Harm, Stay, reason_to_stay};

impl Step<'_> {
    /// The node may have different data from now on, so it serves nobody until an audit has compared it.
    pub(super) fn begin_probation(&mut self, node: usize) {
        if !self.group.policy.takes_out {
            return;
        }

        let left_at = self.last_write_at_risk(node);
        let replica = &mut self.group.replicas[node];
        // An earlier absence that no audit has cleared still counts, unless the node had nothing to lose then.
        let is_earlier_absence_open = replica.record.probation || replica.record.unchecked;
        if !is_earlier_absence_open || replica.record.left_at == Some(0) {
            replica.record.left_at = Some(left_at);
        }

        replica.record.probation = true;
        replica.record.back_from = Some(NOT_BACK);
        replica.checks.returned = None;
        replica.checks.left_at = left_at;
        replica.checks.newest_at_risk = self.ledger.tail() - 1;
        replica.writes.forget_strikes();
        self.leave_audit(node);
    }

    /// The node may have lost this write in an absence, and it has only now got a probe. So no audit has asked for it,
    /// and the next one must wait until the node has finished it.
    pub(super) fn check_again(&mut self, node: usize, sequence: u64) {
        let replica = &mut self.group.replicas[node];
        if replica.is_out_of_sync() {
            return;
        }

        replica.record.unchecked = true;
        if let Some(returned) = &mut replica.checks.returned {
            returned.floor = returned.floor.max(sequence);
        }
        self.leave_audit(node);
    }

    /// The last write that the node has finished. It is 0 only if the node has not been sent any.
    fn last_write_at_risk(&self, node: usize) -> u64 {
        let replica = &self.group.replicas[node];
        let finished = self.ledger.cursor(&replica.id) - 1;
        let has_begun =
            replica.writes.newest_answered > 0 || self.outcome(node, 1).is_some_and(|first| first.in_flight);

        if has_begun { finished.max(1) } else { finished }
    }

    /// Notes which nodes are back, or have got the writes that an operator sent again.
    pub(super) fn review_returns(&mut self) {
        for node in self.group.nodes() {
            if self.is_repaired(&self.group.replicas[node]) {
                let replica = &mut self.group.replicas[node];
                tracing::info!(node = %replica.id, "the node agrees on the writes that it got again, and is on probation");
                replica.record.out_of_sync = None;
                replica.record.since = self.ledger.cursor(&replica.id);
                self.begin_probation(node);
            }

            let replica = &mut self.group.replicas[node];
            if replica.is_present() {
                replica.checks.returned.get_or_insert(Return { time: self.now, floor: self.group.floor });
            }
        }
    }

    /// Whether a node that is out of sync has got all that it lacked, and has agreed on it.
    fn is_repaired(&self, replica: &Replica) -> bool {
        let Some(out_of_sync) = &replica.record.out_of_sync else { return false };
        let has_all_again =
            out_of_sync.retried_before.is_some_and(|end| self.ledger.cursor(&replica.id) >= end);
        let has_agreed = out_of_sync.first_wrong.is_none() && replica.writes.open.is_empty();

        has_all_again && has_agreed && !replica.observed.has_dead_letters
    }

    pub(super) fn admit(&mut self, node: usize, is_checked: bool) {
        let Replica { id, record, .. } = &mut self.group.replicas[node];
        if record.probation {
            tracing::info!(node = %id, compared = is_checked, "the node is back in service");
        }

        record.probation = false;
        record.unchecked = !is_checked;
        if is_checked {
            record.holdings.note_earlier_data();
        }
    }

    /// Takes a node out of sync, unless there is a [reason for it to stay](reason_to_stay).
    pub(super) fn take_out(&mut self, node: usize, finding: Finding, harm: Harm) {
        // The first finding stands, unless a repair by resending has begun since.
        let out_of_sync = self.group.replicas[node].record.out_of_sync.as_mut();
        if let Some(known) = out_of_sync.filter(|known| known.retried_before.is_none()) {
            return known.add(&finding);
        }

        self.effects.push(Effect::Conflict);
        self.group.replicas[node].checks.differences.clear();

        let others = self.alternatives_to(node);
        match reason_to_stay(self.group.policy.takes_out, harm, others) {
            Some(stay) => self.keep_in_service(node, &finding, stay),
            None => self.mark_out_of_sync(node, finding, others),
        }
    }

    fn alternatives_to(&self, node: usize) -> Alternatives {
        let others = self.group.nodes().filter(|other| *other != node);
        let in_sync = others.map(|other| &self.group.replicas[other]).filter(|other| !other.is_out_of_sync());
        let outcomes_of = |sequence| self.outcomes(sequence);

        Alternatives {
            in_sync: in_sync.clone().count(),
            up: in_sync.filter(|other| other.is_present()).count(),
            lack_acknowledged_write: self.group.has_only_copy_of_a_write(node, outcomes_of),
        }
    }

    fn keep_in_service(&mut self, node: usize, finding: &Finding, stay: Stay) {
        let Replica { id, record, .. } = &mut self.group.replicas[node];
        tracing::warn!(
            node = %id, reason = finding.message(), because = stay.explanation(),
            "the node differs, and stays in service"
        );
        record.note_sign(Sign::StayedDespiteFinding);
    }

    /// A read may have shown that write, so it must not be rejected.
    fn note_write_at_work(&mut self, node: usize) {
        let sequence = self.group.replicas[node].observed.applied_before;
        if self.outcome(node, sequence).is_some_and(|outcome| outcome.in_flight) {
            self.group.newest_at_last_take_out = sequence.max(self.group.newest_at_last_take_out);
        }
    }

    fn mark_out_of_sync(&mut self, node: usize, finding: Finding, others: Alternatives) {
        self.note_write_at_work(node);

        let Replica { record, writes, .. } = &mut self.group.replicas[node];
        let mut out_of_sync = OutOfSync::new(finding.clone(), self.now);
        if let Some(known) = &record.out_of_sync {
            out_of_sync.first_wrong = known.first_wrong;
            out_of_sync.sole_write = known.sole_write;
        }
        out_of_sync.add(&finding);
        record.out_of_sync = Some(out_of_sync);
        writes.forget_strikes();

        let id = &self.group.replicas[node].id;
        let next = self.group.next_step(id, self.ledger);
        tracing::error!(node = %id, reason = finding.message(), next, "the node is out of sync, and serves no more clients");
        if others.in_sync == 1 && self.count_contradictions(finding.sequence) > 1 {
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
        let out_of_sync =
            self.group.replicas.iter().filter_map(|replica| replica.record.out_of_sync.as_ref());
        let findings = out_of_sync.map(|out_of_sync| &out_of_sync.finding);
        findings
            .filter(|finding| {
                finding.sequence == sequence && matches!(finding.reason, Reason::Status | Reason::Ids)
            })
            .count()
    }
}
