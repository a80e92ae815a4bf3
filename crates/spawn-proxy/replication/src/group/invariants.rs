//! What must hold after every step. Debug builds check it, and so every history of the simulation does.

use super::Step;
use crate::probe::ProbeKind;
use crate::role::Access;

impl Step<'_> {
    pub(super) fn assert_invariants(&self) {
        let replicas = &self.group.replicas;
        let primaries = replicas.iter().filter(|replica| replica.record.primary).count();
        assert!(primaries <= 1, "{primaries} nodes are primary");

        for replica in replicas {
            assert_eq!(replica.record, replica.saved, "a crash would lose a verdict on {}", replica.id);

            let is_trusted = replica.published.is_some_and(|assignment| assignment.access == Access::Trusted);
            let may_serve = replica.is_admitted() && replica.writes.disputes.is_empty();
            assert!(
                may_serve || !is_trusted || !self.group.policy.takes_out,
                "{} serves unjudged",
                replica.id
            );
        }

        self.group.sample.assert_is_bounded_and_sorted();
        self.assert_probes_name_no_action();
    }

    /// Invariant 2. Only the settings can declare a query safe.
    fn assert_probes_name_no_action(&self) {
        let made = self.group.sample.probes.iter().filter(|probe| probe.kind == ProbeKind::Made);
        for probe in made {
            assert!(!probe.target.contains('?'), "the probe of {} may name an action", probe.target);
        }
    }
}
