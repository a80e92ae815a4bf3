//! The checks of the store.

use super::{Facts, Flaw};

pub(super) fn is_redundant(facts: &Facts<'_>) -> Vec<Flaw> {
    if facts.survey.is_alone() {
        return Vec::new();
    }

    let sentence =
        |step| Flaw::not_protected(format!("the loss of one machine could stop the store: {step}."));
    facts.store.weakness(facts.survey).map(sentence).into_iter().collect()
}

pub(super) fn is_reached(&Facts { primary, .. }: &Facts<'_>) -> Vec<Flaw> {
    if primary.reaches_store {
        return Vec::new();
    }
    vec![Flaw::not_protected(format!(
        "{} cannot reach the store: fix the problem that it reports.",
        primary.address
    ))]
}

/// With more than three members, one can be down while the store could still lose another.
pub(super) fn has_healthy_members(facts: &Facts<'_>) -> Vec<Flaw> {
    facts.store.repair().filter(|_| is_redundant(facts).is_empty()).into_iter().map(Flaw::stated).collect()
}
