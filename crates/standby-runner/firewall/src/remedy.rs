//! Chooses the fewest rules that let exactly the right clients through a door.

use std::collections::BTreeSet;

use crate::addresses::{Family, Span};
use crate::site::Site;

/// What a range of clients should meet. The addresses between two such ranges do not come to this door.
#[derive(Debug)]
pub(crate) struct Need {
    pub(crate) addresses: Span,
    pub(crate) admits: bool,
    /// The present rules would do the opposite.
    pub(crate) is_unmet: bool,
}

/// Rules that go to the top of some chains, one after the other, so that a later one overrides an earlier one.
#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct Remedy {
    pub(crate) sites: BTreeSet<Site>,
    /// The zones that get the rules in place of a site that belongs to firewalld.
    pub(crate) zones: BTreeSet<String>,
    pub(crate) statements: Vec<Statement>,
}

#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Statement {
    /// A subnet. `None` for all clients.
    pub(crate) source: Option<String>,
    pub(crate) admits: bool,
}

/// `needs` are in the order of their addresses.
pub(crate) fn statements(family: Family, needs: &[Need]) -> Vec<Statement> {
    let refusing = rule_and_exceptions(family, needs, false);
    let admitting = rule_and_exceptions(family, needs, true);

    // Of two that are equally short, one without a subnet stays right when the routes change.
    let cost =
        |statements: &[Statement]| (statements.len(), statements.iter().flat_map(|one| &one.source).count());
    if cost(&admitting) < cost(&refusing) { admitting } else { refusing }
}

/// One statement for all clients, and then the exceptions from it. What already holds is left out.
fn rule_and_exceptions(family: Family, needs: &[Need], rule_admits: bool) -> Vec<Statement> {
    let is_rule_needed = needs.iter().any(|need| need.is_unmet && need.admits == rule_admits);
    let mut statements =
        Vec::from_iter(is_rule_needed.then_some(Statement { source: None, admits: rule_admits }));

    for run in needs.chunk_by(|one, next| one.admits == next.admits) {
        let is_stated = is_rule_needed || run.iter().any(|need| need.is_unmet);
        if run[0].admits == rule_admits || !is_stated {
            continue;
        }

        let addresses = *run[0].addresses.start()..=*run[run.len() - 1].addresses.end();
        let exception = |subnet| Statement { source: Some(subnet), admits: !rule_admits };
        statements.extend(family.subnets(&addresses).into_iter().map(exception));
    }
    statements
}
