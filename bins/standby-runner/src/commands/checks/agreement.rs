//! The checks that compare the machines with each other.

use super::{Facts, Flaw, service};
use crate::protocol::{Concern, Details};

/// Standbys that reach only the primary could not go on without it.
pub(super) fn are_connected(&Facts { survey, .. }: &Facts<'_>) -> Vec<Flaw> {
    let responds = |address: &&String| survey.answering().any(|other| other.address == **address);
    let sentence = |machine: &Details, other: &String| {
        Flaw::not_protected(format!(
            "{} cannot reach {other}, so they could not go on together: let the group's ports \
             through between all its machines.",
            machine.address
        ))
    };

    let pairs = survey
        .answering()
        .flat_map(|machine| machine.unreached.iter().filter(responds).map(move |other| (machine, other)));
    pairs.map(|(machine, other)| sentence(machine, other)).collect()
}

pub(super) fn on_the_service(facts: &Facts<'_>) -> Vec<Flaw> {
    // That explains any difference.
    let unapplied = service::reported(facts, Concern::Amendment);
    if !unapplied.is_empty() {
        return unapplied;
    }

    // A copy that is being filled does not have the added directories yet.
    let in_sync = facts.survey.answering().filter(|machine| facts.survey.is_in_sync(machine));
    in_sync.flat_map(|machine| disagreements(facts.primary, machine)).collect()
}

fn disagreements(primary: &Details, standby: &Details) -> Vec<Flaw> {
    let disagreement = |(subject, value): (&String, &String)| {
        let other = standby.service.definition.get(subject).filter(|other| *other != value)?;
        Some(Flaw::stated(format!(
            "The machines disagree about {subject}: {} has {value}, and {} has {other}. Give both the same settings, \
             and restart the runner where you change them.",
            primary.address, standby.address
        )))
    };
    primary.service.definition.iter().filter_map(disagreement).collect()
}
