//! Turns a long list of banned addresses into one unknown condition, as a chain of fail2ban is.
//!
//! Each address would make further ranges of clients, and each of those would meet all the rules. And such a list
//! changes all the time, so that no two machines have the same.

use std::collections::{BTreeSet, HashMap};
use std::hash::{DefaultHasher, Hash, Hasher};

use crate::addresses::{Family, Span};
use crate::rules::{Action, Condition, Field, Rule};
use crate::walk::Answers;

/// Nobody would paste the commands that repeat a longer list.
const LONGEST_EXACT_LIST: usize = 100;
const BANNED: &str = "source among the bans";

/// Whether these answers take the client for a banned one.
pub(crate) fn are_assumed(answers: &Answers<'_>) -> bool {
    answers.iter().any(|((text, _), holds)| *holds && text.starts_with(BANNED))
}

/// The rules of one chain, with one in place of each long list.
pub(crate) fn fold(family: Family, rules: &[Rule]) -> Vec<Rule> {
    // Among neighbours that do the same, the order does not matter.
    let runs = rules.chunk_by(|one, next| one.action == next.action);
    runs.flat_map(|run| fold_run(family, run)).collect()
}

fn fold_run(family: Family, run: &[Rule]) -> Vec<Rule> {
    let action = &run[0].action;
    // Some firewalls send a banned client to a chain that logs it first.
    if !matches!(action, Action::Refuse | Action::Jump(_) | Action::Goto(_)) {
        return run.to_vec();
    }

    let entries: Vec<Option<Entry>> = run.iter().map(|rule| Entry::of(family, &rule.condition)).collect();
    let mut lists: HashMap<&[Condition], BTreeSet<(u128, u128)>> = HashMap::new();
    for Entry { sources, other_tests } in entries.iter().flatten() {
        let ends = sources.iter().map(|span| (*span.start(), *span.end()));
        lists.entry(other_tests).or_default().extend(ends);
    }
    lists.retain(|_, sources| sources.len() > LONGEST_EXACT_LIST);

    let mut folded = Vec::new();
    for (rule, entry) in run.iter().zip(&entries) {
        let list = entry.as_ref().and_then(|entry| Some((entry, lists.get_mut(&entry.other_tests[..])?)));
        match list {
            None => folded.push(rule.clone()),
            // The first rule of that list stands for all.
            Some((_, sources)) if sources.is_empty() => {}
            Some((entry, sources)) => {
                let is_listed = Condition::Unknown(name_of(&std::mem::take(sources)));
                let condition = Condition::All([&entry.other_tests[..], &[is_listed]].concat());
                folded.push(Rule { condition, action: action.clone() });
            }
        }
    }
    folded
}

/// Equal lists get one name, and so one answer, in whichever chains they are.
fn name_of(sources: &BTreeSet<(u128, u128)>) -> String {
    let mut hasher = DefaultHasher::new();
    sources.hash(&mut hasher);
    format!("{BANNED} ({} entries, checksum {:x})", sources.len(), hasher.finish())
}

/// The condition of a rule that names a few clients.
struct Entry {
    sources: Vec<Span>,
    other_tests: Vec<Condition>,
}

impl Entry {
    fn of(family: Family, condition: &Condition) -> Option<Self> {
        let mut other_tests = Vec::new();
        add_required_tests(condition, &mut other_tests);

        let (place, sources) = other_tests
            .iter()
            .enumerate()
            .find_map(|(place, test)| Some((place, sources_in(family, test)?)))?;
        other_tests.remove(place);
        Some(Self { sources, other_tests })
    }
}

/// Leaves out what always holds, such as a comment.
fn add_required_tests(condition: &Condition, tests: &mut Vec<Condition>) {
    match condition {
        Condition::All(parts) => parts.iter().for_each(|part| add_required_tests(part, tests)),
        Condition::Constant(true) => {}
        test => tests.push(test.clone()),
    }
}

/// `None` unless the test only lists sources. A whole network is the owner's policy, and no ban.
fn sources_in(family: Family, test: &Condition) -> Option<Vec<Span>> {
    let largest_ban: u128 = family.choose(1 << 16, 1 << 96);

    match test {
        Condition::Within(Field::Source, span) => {
            (span.end().saturating_sub(*span.start()) < largest_ban).then(|| vec![span.clone()])
        }
        Condition::Any(parts) => {
            let lists: Option<Vec<_>> = parts.iter().map(|part| sources_in(family, part)).collect();
            lists.map(|lists| lists.concat())
        }
        _ => None,
    }
}
