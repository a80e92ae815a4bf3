//! What follows from an audit: who is taken out, who is admitted, and which probes are still of use.

use std::time::Duration;

use super::{AgreedState, Audit};
use crate::comparison::{Comparison, Difference};
use crate::finding::Finding;
use crate::group::Step;
use crate::lineage::Lineage;
use crate::replica::{NotedDifference, Replica};
use crate::row::Row;
use crate::stay::Harm;

impl Step<'_> {
    pub(super) fn conclude_routine(&mut self, audit: &Audit) {
        // With a write in between, the pages may differ for good reason.
        let Some(row) = audit.rows.first().filter(|_| audit.tail == self.ledger.tail()) else { return };
        // It takes two to compare.
        let Some(second) = row.cells.iter().filter_map(|cell| cell.known()).nth(1) else { return };

        if row.differs() {
            self.group.audits.is_wanted = true;
        } else if second.exists() {
            self.group.audits.agreed_state = Some(AgreedState { tail: audit.tail, content: second.content });
            let equal: Vec<usize> = row.answered().collect();
            self.note_agreement(&equal, Lineage::note_clone);
        } else {
            self.advise(
                "health-check.state-url does not return 2xx, so it cannot be used to compare the nodes",
            );
        }
    }

    pub(super) fn conclude(&mut self, audit: &Audit) {
        self.group.audits.note_end(audit.began, self.now);

        for (node, finding) in self.note_differences(audit) {
            self.take_out(node, finding, Harm::WrongData);
        }
        // Newcomers are last, since only a node that is checked by then can vouch for them.
        let mut oldest_first: Vec<usize> = audit.participants().collect();
        oldest_first.sort_by_key(|node| self.group.replicas[*node].is_newcomer());
        for node in oldest_first {
            self.conclude_for(node, audit);
        }

        let mut participants = audit.participants().map(|node| &self.group.replicas[node]);
        let is_nobody_blamed =
            participants.all(|replica| replica.is_clear() && replica.checks.differences.is_empty());
        if is_nobody_blamed && audit.rows.iter().any(|row| row.is_state() && row.differs()) {
            self.advise("health-check.state-url differs between nodes with the same writes, and nothing shows which is right: compare them, and clone the right one by hand");
        }

        self.prune_sample(audit);
        self.heal(audit);
    }

    /// Notes in what each node differs. Returns the findings of the differences that have outlasted the grace.
    fn note_differences(&mut self, audit: &Audit) -> Vec<(usize, Finding)> {
        let agreed_state = self.group.audits.agreed_state.filter(|state| state.tail == audit.tail);
        let comparison = Comparison { replicas: &self.group.replicas, rows: &audit.rows };

        let mut lasting = Vec::new();
        let mut noted = vec![Vec::new(); audit.parts.len()];
        for difference in comparison.differences(agreed_state.map(|state| state.content)) {
            let since = self.differs_since(&difference, &audit.rows);
            noted[difference.node].push(NotedDifference { probe: difference.probe.clone(), since });
            if audit.began >= since + difference.delay + self.group.policy.grace {
                lasting.push((difference.node, difference.finding));
            }
        }

        for node in audit.participants() {
            self.group.replicas[node].checks.differences = std::mem::take(&mut noted[node]);
        }
        lasting
    }

    /// When the grace for a difference began. A service that applies writes in the background gets a new one for as long
    /// as it makes progress.
    fn differs_since(&self, difference: &Difference<'_>, rows: &[Row]) -> Duration {
        let earlier = &self.group.replicas[difference.node].checks.differences;
        let find_earlier = |probe| earlier.iter().find(|noted| noted.probe.is_same_version(probe));
        let has_progressed =
            rows.iter().any(|row| row.is_current && !row.differs() && find_earlier(&row.probe).is_some());

        match find_earlier(difference.probe) {
            Some(noted) if !has_progressed => noted.since,
            _ => self.now,
        }
    }

    fn conclude_for(&mut self, node: usize, audit: &Audit) {
        let replicas = &self.group.replicas;
        let others = || audit.participants().filter(|other| *other != node);
        let are_others_clear = others().all(|other| replicas[other].checks.differences.is_empty());

        if replicas[node].checks.differences.is_empty() {
            self.admit_if_compared(node, audit);
        } else if are_others_clear && others().any(|other| self.group.serves(other)) {
            self.suspend_during_grace(node, audit);
        }

        let checks = &mut self.group.replicas[node].checks;
        checks.audited = audit.began;
        if are_others_clear {
            checks.others_cleared = audit.began;
        }
    }

    /// Ends a probation, or lets an unchecked node become a checked one.
    fn admit_if_compared(&mut self, node: usize, audit: &Audit) {
        let replicas = &self.group.replicas;
        let is_waiting = !replicas[node].is_checked() && !replicas[node].is_out_of_sync();
        let has_reference =
            audit.participants().any(|other| replicas[other].is_admitted() && audit.is_answered_by(other));

        if is_waiting && has_reference && audit.is_answered_by(node) {
            let is_checked = Comparison { replicas, rows: &audit.rows }.has_kept_data(node);
            self.admit(node, is_checked);
            self.end_absence(node, audit);
        }
    }

    /// A node that has returned alone is its own reference, so its absence is over only once it has met another node.
    /// One that was only [suspended](Self::suspend_during_grace) has had no absence to end.
    fn end_absence(&mut self, node: usize, audit: &Audit) {
        let has_met_other = audit.participants().any(|other| other != node && audit.is_answered_by(other));
        if has_met_other && let Some(back_from) = &mut self.group.replicas[node].record.back_from {
            *back_from = self.ledger.tail().min(*back_from);
        }
    }

    /// Keeps clients from a node that differs while its grace runs. Not from the primary, which would lose its role.
    fn suspend_during_grace(&mut self, node: usize, audit: &Audit) {
        let replica = &mut self.group.replicas[node];
        if replica.record.primary || replica.record.probation {
            return;
        }

        let newest = audit.tail - 1;
        if replica.is_checked() {
            replica.record.left_at = Some(newest);
        }
        // On probation it is asked only for what was written before its return, which must include what it lacks now.
        if let Some(returned) = &mut replica.checks.returned {
            returned.floor = newest;
        }
        replica.record.probation = true;
    }

    /// Drops the probes that can show nothing any more, and notes which resources still exist.
    fn prune_sample(&mut self, audit: &Audit) {
        let group = &mut *self.group;
        // What only the target of a clone may have must also forbid the next attempt to overwrite it.
        // And a node that never got a resource lacks it whether or not it has been deleted.
        let may_lack_any = |replica: &Replica| replica.is_newcomer() || replica.is_out_of_sync();
        let is_anyone_unasked =
            group.healing.has_inactive_target() || group.replicas.iter().all(may_lack_any);

        for row in audit.rows.iter().filter(|row| row.is_current) {
            let is_gone = !is_anyone_unasked && group.nodes().all(|node| row.is_lacked_by(node));
            let is_at_checked_node =
                row.answered().any(|node| row.is_held_by(node) && group.replicas[node].is_checked());

            if row.is_refused() || is_gone {
                group.sample.remove(|probe| probe.is_same_version(&row.probe));
            } else if is_at_checked_node && !row.differs() {
                group.sample.confirm(&row.probe, audit.began);
            }
        }
    }
}
