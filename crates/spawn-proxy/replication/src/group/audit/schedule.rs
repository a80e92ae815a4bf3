//! When an audit begins, and whom it asks.

use std::time::Duration;

use super::{Audit, Audits, MAX_HOLD, PROBE_TIMEOUT, Part};
use crate::group::Step;
use crate::replica::Replica;
use crate::row::Row;

/// The pause between audits that decide nothing doubles from this.
const FIRST_PAUSE: Duration = Duration::from_millis(250);
const LONGEST_PAUSE: Duration = Duration::from_secs(60);
/// The longest pause while a node is kept from clients only because an audit could not compare it.
const LONGEST_PAUSE_FOR_ADMISSION: Duration = Duration::from_secs(1);

impl Audits {
    pub(super) fn note_end(&mut self, began: Duration, now: Duration) {
        self.first_deadline = None;
        self.last_began = began;
        self.last_ended = now;
        self.pause = (self.pause * 2).clamp(FIRST_PAUSE, LONGEST_PAUSE);
    }
}

impl Step<'_> {
    /// A node may have been replaced while the proxy was stopped. It keeps its standing unless the audit shows that.
    pub(in crate::group) fn audit_at_start(&mut self) {
        let group = &mut *self.group;
        let has_probes =
            !group.sample.probes.is_empty() || group.policy.state_page.is_some() && group.floor > 0;

        if group.policy.is_only_proxy && group.policy.takes_out && group.replicas.len() > 1 && has_probes {
            group.audits.is_wanted = true;
            group.audits.first_deadline = Some(self.now + MAX_HOLD);
            self.set_timer(self.now + MAX_HOLD);
        }
    }

    /// A full audit if there is a reason for one, and otherwise the routine comparison of the state page, if it is due.
    pub(super) fn begin_audit(&mut self) -> Option<Audit> {
        let repair_due = self.review_repairs();
        let replicas = &self.group.replicas;
        let has_question =
            replicas.len() > 1 || repair_due.is_some() || replicas.iter().any(Replica::is_returning);
        let lacks_position =
            replicas.iter().any(|replica| replica.is_present() && replica.observed.applied_before == 0);
        if !self.group.policy.takes_out || !has_question || lacks_position {
            return None;
        }

        let is_routine = !self.is_full_audit_due(repair_due);
        if is_routine && !self.is_routine_due() {
            return None;
        }

        // Any other node that is out of sync matters only for what a clone would destroy, and to spare the last node in sync
        // the trial.
        let in_sync = self.group.replicas.iter().filter(|replica| !replica.is_out_of_sync());
        let asks_all = repair_due.is_some() || in_sync.count() == 1;
        let is_asked = |node: usize| match is_routine {
            true => !self.group.replicas[node].is_out_of_sync(),
            false => self.group.is_audited(node) || asks_all,
        };
        let part = |node| if is_asked(node) && self.can_be_asked(node) { Part::Due } else { Part::Absent };
        let parts = self.group.nodes().map(part).collect();

        let group = &mut *self.group;
        let sampled = if is_routine { &[][..] } else { &group.sample.probes };
        let state_page = group.policy.state_page.as_ref().map(|page| &page.probe);
        let probes = sampled.iter().chain(state_page);
        let rows: Vec<Row> = probes.map(|probe| Row::new(probe.clone(), group.replicas.len())).collect();

        group.audits.round += 1;
        group.audits.state_compared = self.now;
        if !is_routine {
            group.audits.is_wanted = false;
        }

        let mut audit = Audit {
            began: self.now,
            is_routine,
            rows,
            tasters: Vec::new(),
            asked: Vec::new(),
            parts,
            tail: self.ledger.tail(),
            second_round: None,
            deadline: self.now + group.policy.write_timeout.max(PROBE_TIMEOUT),
        };
        self.begin_trial(&mut audit);
        Some(audit)
    }

    /// Whether a replica has the writes that it missed. One that is out of sync may never get that far.
    fn can_be_asked(&self, node: usize) -> bool {
        let replica = &self.group.replicas[node];
        let Some(returned) = replica.checks.returned else { return false };
        replica.is_present() && (replica.is_out_of_sync() || self.has_reached(node, returned.newest + 1))
    }

    /// State pages can be compared without stopping writes only while no write is pending.
    fn is_routine_due(&mut self) -> bool {
        let Some(interval) = self.group.policy.state_page.as_ref().map(|page| page.interval) else {
            return false;
        };
        if !self.has_come_or_set_timer(self.group.audits.state_compared + interval) {
            return false;
        }

        let asked = || self.judged_replicas().filter(|replica| !replica.is_out_of_sync());
        asked().count() > 1 && asked().all(|replica| replica.observed.applied_before >= self.ledger.tail())
    }

    /// The replicas whose standing an audit could change now.
    fn judged_replicas(&self) -> impl Iterator<Item = &Replica> {
        let judged =
            self.group.nodes().filter(|node| self.group.is_audited(*node) && self.can_be_asked(*node));
        judged.map(|node| &self.group.replicas[node])
    }

    /// A new reason begins an audit at once. One that the last audit has not settled waits for the pause.
    fn is_full_audit_due(&mut self, repair_due: Option<Duration>) -> bool {
        let audits = &self.group.audits;
        let judged = || self.judged_replicas();
        let has_new_reason =
            repair_due.is_some_and(|due| due > audits.last_began) || judged().any(has_new_question);
        let has_old_reason = audits.is_wanted || repair_due.is_some() || judged().any(has_open_question);

        // Probes fail for as long as a machine is overloaded. Its node must not then wait as long again.
        let awaits_admission = |replica: &Replica| {
            let is_urgent = !replica.checks.is_unvouched || !self.group.has_serving_node();
            replica.is_returning() && replica.checks.differences.is_empty() && is_urgent
        };
        let pause = if judged().any(awaits_admission) {
            audits.pause.min(LONGEST_PAUSE_FOR_ADMISSION)
        } else {
            audits.pause
        };

        // Nor must the pause delay the verdict on a difference whose grace ends sooner.
        let differences = judged().flat_map(|replica| &replica.checks.differences);
        let ends_of_grace = differences.map(|difference| difference.since + self.group.policy.grace);
        let next = ends_of_grace
            .filter(|end| *end > audits.last_ended)
            .fold(audits.last_ended + pause, Duration::min);

        let has_been_quiet = self.now > audits.last_ended + LONGEST_PAUSE * 2;
        if has_new_reason || has_been_quiet {
            self.group.audits.pause = Duration::ZERO;
        }
        has_new_reason || has_old_reason && self.has_come_or_set_timer(next)
    }
}

/// Whether the replica has returned, or has disputed a write, since its last audit.
fn has_new_question(replica: &Replica) -> bool {
    let has_just_returned = !replica.is_checked() && replica.checks.audited.is_zero();
    let first_dispute = replica.writes.disputes.values().next();
    has_just_returned || first_dispute.is_some_and(|since| *since > replica.checks.audited)
}

fn has_open_question(replica: &Replica) -> bool {
    !replica.is_admitted() || !replica.writes.disputes.is_empty() || !replica.checks.differences.is_empty()
}

#[cfg(test)]
mod tests {
    use common::delivery::Progress;
    use common::node::NodeId;

    use super::*;
    use crate::{Effect, Event, Group, Ledger, Observation, Policy, Probe, ProbeKind, Seen, Status, Stored};

    /// A log whose one write every node has finished.
    struct QuietLog;

    impl Ledger for QuietLog {
        fn outcomes(&self, _: u64, _: &mut dyn FnMut(&NodeId, Progress, bool)) {}

        fn tail(&self) -> u64 {
            2
        }

        fn has_node_besides(&self, _: &NodeId) -> bool {
            true
        }

        fn cursor(&self, _: &NodeId) -> u64 {
            2
        }

        fn stored(&self, _: &NodeId) -> Stored {
            let probe = Probe { is_harmless: true, ..Probe::new(ProbeKind::Made, "/a", 1) };
            Stored { probes: vec![probe], newest: 1, ..Stored::default() }
        }

        fn response_of_ended_queue(&self, _: u64) -> Option<(NodeId, Progress)> {
            None
        }

        fn is_doubted_by_ended_queue(&self, _: u64) -> bool {
            false
        }

        fn can_send_once(&self, _: &NodeId, _: u64) -> bool {
            false
        }
    }

    #[test]
    fn a_node_whose_probes_timed_out_for_a_while_is_admitted_soon_afterwards() {
        let observed =
            Observation { is_up: true, last: u64::MAX, applied_before: 2, ..Observation::default() };
        let nodes = [1, 2].map(|port| (NodeId::new("h", port).unwrap(), observed));
        let slow = &nodes[1].0;
        let mut now = Duration::from_secs(1000);
        let recovers = now + Duration::from_secs(17);

        let mut group = Group::default();
        group.step(now, Event::Configured(Policy { takes_out: true, ..Policy::default() }), &QuietLog);
        group.step(now, Event::Nodes(&nodes), &QuietLog);
        let mut effects = group.step(now, Event::Suspected(slow), &QuietLog);

        while group.report(slow).unwrap().status == Status::Probation {
            assert!(now < recovers + Duration::from_secs(2), "the node is still on probation");
            now += Duration::from_millis(100);
            for effect in std::mem::replace(&mut effects, group.step(now, Event::Tick, &QuietLog)) {
                let Effect::Probe { node, round, .. } = effect else { continue };
                let response =
                    (node != *slow || now >= recovers).then_some(Seen { status: 200, ..Seen::default() });
                effects.extend(group.step(
                    now,
                    Event::Probed { node: &node, round, responses: vec![response] },
                    &QuietLog,
                ));
            }
        }
        assert!(now >= recovers, "the node was admitted without having been compared");
    }
}
