//! What follows from an audit: who is taken out, who is admitted, and which probes are still of use.

use std::time::Duration;

use super::{AgreedState, Audit};
use crate::comparison::{Assessment, Comparison, Difference};
use crate::finding::{Finding, Reason};
use crate::group::Step;
use crate::lineage::Lineage;
use crate::replica::NotedDifference;
use crate::row::Row;
use crate::standing::Change;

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
            self.take_out(node, finding);
        }
        for node in audit.participants() {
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

    /// What the state page was on all nodes, if no write has come since.
    fn agreed_state(&self, audit: &Audit) -> Option<u32> {
        self.group.audits.agreed_state.filter(|state| state.tail == audit.tail).map(|state| state.content)
    }

    /// Notes in what each node differs. Returns the findings of the differences that have outlasted the grace.
    fn note_differences(&mut self, audit: &Audit) -> Vec<(usize, Finding)> {
        let comparison = Comparison { replicas: &self.group.replicas, rows: &audit.rows };

        let mut lasting = Vec::new();
        let mut noted = vec![Vec::new(); audit.parts.len()];
        for difference in comparison.differences(self.agreed_state(audit)) {
            let since = self.differs_since(&difference, &audit.rows);
            let may_have_expired = !difference.delay.is_zero();
            noted[difference.node].push(NotedDifference {
                probe: difference.probe.clone(),
                since,
                may_have_expired,
            });
            if audit.began >= since + difference.delay + self.group.policy.grace {
                lasting.push((difference.node, difference.finding));
            }
        }

        for node in audit.participants() {
            if !self.lacks_witness(node, audit) {
                self.group.replicas[node].checks.differences = std::mem::take(&mut noted[node]);
            }
        }
        lasting
    }

    /// Whether a node on probation has differed from one that has left since. That is no end of the difference.
    fn lacks_witness(&self, node: usize, audit: &Audit) -> bool {
        let replica = &self.group.replicas[node];
        replica.is_returning()
            && !replica.checks.differences.is_empty()
            && !self.is_beside_another(node, audit)
    }

    fn is_beside_another(&self, node: usize, audit: &Audit) -> bool {
        let is_peer = |other: usize| other != node && !self.group.replicas[other].is_out_of_sync();
        audit.participants().any(|other| is_peer(other) && audit.is_answered_by(other))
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

        if self.lacks_witness(node, audit) {
            self.keep_waiting(node);
        } else if !replicas[node].checks.differences.is_empty() {
            self.suspend_during_grace(node, audit);
        } else if replicas[node].is_out_for(Reason::New) {
            self.admit_if_equal(node, audit);
        } else if replicas[node].is_returning() || replicas[node].is_unchecked() {
            self.admit_if_compared(node, audit);
        }

        let checks = &mut self.group.replicas[node].checks;
        checks.audited = audit.began;
        if are_others_clear {
            checks.others_cleared = audit.began;
        }
    }

    /// No probe vouches for a newcomer: there may be data that the log has never seen.
    fn admit_if_equal(&mut self, node: usize, audit: &Audit) {
        let comparison = Comparison { replicas: &self.group.replicas, rows: &audit.rows };

        // A node that has yet to get the writes from before the newcomer's time may be just as empty.
        let is_compared = |other: &usize| *other == node || self.group.replicas[*other].is_admitted();
        let has_lag = audit.participants().filter(is_compared).any(|other| audit.lags(other));

        let Some(equal) = comparison.admitted_node_with_state_of(node).filter(|_| !has_lag) else { return };

        let holdings = equal.record.holdings;
        self.group.replicas[node].record.holdings.note_equal_state(&holdings);
        self.admit(node, Change::Vouched);
    }

    /// Ends a probation, or lets an unchecked node become a checked one.
    fn admit_if_compared(&mut self, node: usize, audit: &Audit) {
        if !audit.is_answered_by(node) {
            return;
        }

        let comparison = Comparison { replicas: &self.group.replicas, rows: &audit.rows };
        let is_beside_another = self.is_beside_another(node, audit);

        match comparison.assess(node, self.agreed_state(audit)) {
            Assessment::Vouched => self.admit(node, Change::Vouched),
            // Otherwise each restart of a service that has no probes would need a person.
            Assessment::Unknown if is_beside_another => self.admit(node, Change::Admitted),
            Assessment::Unknown | Assessment::Doubtful => return self.keep_waiting(node),
        }

        // One that was only suspended during a grace has had no absence to end.
        if is_beside_another && let Some(back_from) = &mut self.group.replicas[node].record.back_from {
            *back_from = self.ledger.tail().min(*back_from);
        }
    }

    fn keep_waiting(&mut self, node: usize) {
        let replica = &mut self.group.replicas[node];
        if replica.is_returning() && !replica.checks.is_unvouched {
            replica.checks.is_unvouched = true;
            tracing::warn!(node = %replica.id, "the node is back, but nothing shows that it has kept its data, so it serves no clients: `spawn-proxy status` shows the choices");
        }
    }

    /// Keeps clients from a node that differs while its grace runs. The primary gets each resource first, and so must not
    /// lose its role whenever one expires.
    fn suspend_during_grace(&mut self, node: usize, audit: &Audit) {
        let replica = &self.group.replicas[node];
        let may_all_have_expired = replica.checks.differences.iter().all(|noted| noted.may_have_expired);
        if !replica.is_admitted() || replica.record.primary && may_all_have_expired {
            return;
        }

        self.suspend(node, audit.tail - 1);
    }

    /// Drops the probes that can show nothing any more, and notes which resources still exist.
    fn prune_sample(&mut self, audit: &Audit) {
        let group = &mut *self.group;
        // What only the target of a clone may have must also forbid the next attempt to overwrite it.
        let has_inactive_target = group.healing.has_inactive_target();

        for row in audit.rows.iter().filter(|row| row.is_current) {
            // Nodes that are not admitted may all be empty.
            let is_lacked_in_service = row.answered().any(|node| group.replicas[node].is_admitted());
            let is_lacked_by_all = group.nodes().all(|node| row.is_lacked_by(node));
            let is_gone = !has_inactive_target && is_lacked_in_service && is_lacked_by_all;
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
