//! The checks that each machine has to pass by itself.

use super::{Facts, Flaw};
use crate::protocol::{Concern, Details};

pub(super) fn let_clients_through(facts: &Facts<'_>) -> Vec<Flaw> {
    on_each(facts, Concern::Way)
}

pub(super) fn would_come_back(facts: &Facts<'_>) -> Vec<Flaw> {
    on_each(facts, Concern::Boot)
}

/// Each machine is named, even if another has the same finding.
fn on_each(facts: &Facts<'_>, concern: Concern) -> Vec<Flaw> {
    let flaws = |machine: &Details| {
        let texts = machine.service.findings_of(concern);
        Vec::from_iter(texts.map(|text| Flaw::stated(format!("On {}, {text}.", machine.address))))
    };
    facts.survey.primary_first().flat_map(flaws).collect()
}
