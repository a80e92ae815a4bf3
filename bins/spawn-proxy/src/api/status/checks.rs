//! The checks of `/status`. Together they answer "can I lose a machine now?". No I/O.
//!
//! A check is one function, one row of [`RULES`], and an entry with its code in `docs/troubleshooting/spawn-proxy.md`.

use common::status::{Check, Outcome};

use crate::config::Ack;
use crate::status_report::{HAS_LEADER, NODES_IN_SERVICE, NOT_PAUSED, Part};

/// All that the checks look at.
pub(super) struct Facts<'a> {
    pub(super) nodes: &'a [Part],
    pub(super) counts: Counts,
    pub(super) ack: Ack,
    /// Describes the clone whose data a person has to copy.
    pub(super) waiting_clone: Option<String>,
    pub(super) is_paused: bool,
    pub(super) is_log_shared: bool,
    /// Why several proxies have no leader.
    pub(super) missing_leader: Option<String>,
    pub(super) proxies: &'a [Part],
    pub(super) redis_obstacle: Option<String>,
}

/// Numbers of nodes.
#[derive(Debug, Clone, Copy)]
pub(super) struct Counts {
    /// Those that serve clients and keep up.
    pub(super) good: usize,
    /// The good nodes that are known to have their data.
    pub(super) checked: usize,
    /// With the inactive ones: after a clone that has failed, its target is one of those.
    pub(super) all: usize,
    /// The nodes of which most or all must acknowledge a write.
    pub(super) counted: usize,
}

struct Rule {
    code: &'static str,
    /// The earlier checks that must pass for this one to be made.
    needs: &'static [&'static str],
    with_finding: Outcome,
    find: fn(&Facts<'_>) -> Option<String>,
}

const LOG_SHARED: &str = "log_shared";

/// The most urgent comes first, since its finding is the advice.
const RULES: [Rule; 11] = [
    Rule::new(HAS_LEADER, &[], missing_leader),
    Rule::new(NOT_PAUSED, &[HAS_LEADER], pause),
    Rule::new("no_duplicates", &[HAS_LEADER], duplicate),
    Rule::new("no_clone_waits", &[HAS_LEADER], waiting_clone),
    Rule::new("ack_allows_loss", &[], ack_of_all_nodes),
    Rule::new("enough_nodes", &[HAS_LEADER], too_few_nodes),
    Rule::new("nodes_checked", &[HAS_LEADER], too_few_checked_nodes),
    Rule::new(LOG_SHARED, &[], only_copy_of_log),
    Rule::new("spare_proxy", &[HAS_LEADER, LOG_SHARED], missing_successor),
    Rule::new("redis_redundant", &[LOG_SHARED], redis_obstacle),
    Rule {
        with_finding: Outcome::Warning,
        ..Rule::new(NODES_IN_SERVICE, &[HAS_LEADER], nodes_out_of_service)
    },
];

impl Rule {
    const fn new(
        code: &'static str,
        needs: &'static [&'static str],
        find: fn(&Facts<'_>) -> Option<String>,
    ) -> Self {
        Self { code, needs, with_finding: Outcome::Failed, find }
    }
}

pub(super) fn run(facts: &Facts<'_>) -> Vec<Check> {
    let mut checks: Vec<Check> = Vec::new();
    for rule in &RULES {
        let has_passed =
            |code: &&str| checks.iter().any(|check| check.code == *code && check.result == Outcome::Passed);
        let can_be_made = rule.needs.iter().all(has_passed);

        let finding = if can_be_made { (rule.find)(facts) } else { None };
        let result = match finding {
            Some(_) => rule.with_finding,
            None if can_be_made => Outcome::Passed,
            None => Outcome::Unknown,
        };
        checks.push(Check { code: rule.code.to_owned(), result, findings: Vec::from_iter(finding) });
    }
    checks
}

fn missing_leader(facts: &Facts<'_>) -> Option<String> {
    facts.missing_leader.as_ref().map(|why| format!("writes cannot be stored: {why}"))
}

fn pause(facts: &Facts<'_>) -> Option<String> {
    facts.is_paused.then(|| "writes are paused: run `spawn-proxy resume` when the nodes are ready".to_owned())
}

fn duplicate(facts: &Facts<'_>) -> Option<String> {
    let has_duplicate = facts.nodes.iter().any(|node| node.state == "duplicate");
    has_duplicate.then(|| "one server is listed twice".to_owned())
}

fn waiting_clone(facts: &Facts<'_>) -> Option<String> {
    facts.waiting_clone.clone()
}

fn ack_of_all_nodes(facts: &Facts<'_>) -> Option<String> {
    (facts.ack == Ack::All).then(|| "with `--ack all`, writes wait for every node".to_owned())
}

fn too_few_nodes(facts: &Facts<'_>) -> Option<String> {
    let Counts { good, all, counted, .. } = facts.counts;

    // A takeover may leave one of the remaining nodes in doubt, which takes another to resolve.
    let to_compare = all.clamp(2, 3);
    let needed = if facts.ack == Ack::Quorum { to_compare.max(counted / 2 + 2) } else { to_compare };

    (good < needed).then(|| {
        format!(
            "{good} node(s) serve clients and keep up, but {needed} are needed to lose one: bring a node back, or \
             add one"
        )
    })
}

fn too_few_checked_nodes(facts: &Facts<'_>) -> Option<String> {
    let Counts { good, checked, .. } = facts.counts;

    // If no node is unchecked, there are too few nodes, which another check says.
    (checked < 2 && checked < good).then(|| {
        format!(
            "{checked} node(s) are known to have their data, but 2 are needed. Set health-check.state-url, or \
             compare the unchecked nodes yourself and declare them in sync"
        )
    })
}

fn only_copy_of_log(facts: &Facts<'_>) -> Option<String> {
    (!facts.is_log_shared)
        .then(|| "this proxy has the only copy of the log. Run several, with --log in Redis".to_owned())
}

fn missing_successor(facts: &Facts<'_>) -> Option<String> {
    let has_successor = facts.proxies.iter().any(|proxy| proxy.state == "follower");
    (!has_successor).then(|| "no other proxy is ready to lead".to_owned())
}

fn redis_obstacle(facts: &Facts<'_>) -> Option<String> {
    facts.redis_obstacle.clone()
}

fn nodes_out_of_service(facts: &Facts<'_>) -> Option<String> {
    let out_of_service = facts.nodes.iter().filter(|node| !node.ok);
    let states: Vec<String> = out_of_service.map(|node| format!("{} ({})", node.name, node.state)).collect();

    (!states.is_empty()).then(|| format!("not all nodes serve clients and keep up: {}", states.join(", ")))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn follower() -> [Part; 1] {
        [Part::new("proxy", "b:7118", true, "follower", String::new())]
    }

    fn healthy(proxies: &[Part]) -> Facts<'_> {
        Facts {
            nodes: &[],
            counts: Counts { good: 3, checked: 3, all: 3, counted: 3 },
            ack: Ack::First,
            waiting_clone: None,
            is_paused: false,
            is_log_shared: true,
            missing_leader: None,
            proxies,
            redis_obstacle: None,
        }
    }

    fn codes(facts: &Facts<'_>, result: Outcome) -> Vec<String> {
        run(facts).into_iter().filter(|check| check.result == result).map(|check| check.code).collect()
    }

    #[test]
    fn enough_nodes_must_remain_to_compare_and_to_acknowledge() {
        let proxies = follower();
        let can_lose = |good, all, ack| {
            let counts = Counts { good, checked: good, all, counted: all };
            codes(&Facts { counts, ack, ..healthy(&proxies) }, Outcome::Failed).is_empty()
        };

        assert!(can_lose(2, 2, Ack::First) && can_lose(3, 3, Ack::First) && can_lose(3, 5, Ack::First));
        assert!(!can_lose(0, 0, Ack::First) && !can_lose(1, 1, Ack::First) && !can_lose(2, 3, Ack::First));
        assert!(can_lose(3, 3, Ack::Quorum) && can_lose(4, 5, Ack::Quorum));
        assert!(!can_lose(2, 2, Ack::Quorum) && !can_lose(3, 5, Ack::Quorum) && !can_lose(3, 3, Ack::All));
    }

    #[test]
    fn without_a_leader_the_nodes_are_not_judged() {
        let counts = Counts { good: 0, checked: 0, all: 3, counted: 3 };
        let facts = Facts { counts, missing_leader: Some("no lease".to_owned()), ..healthy(&[]) };

        assert_eq!(codes(&facts, Outcome::Failed), [HAS_LEADER]);
        assert_eq!(codes(&facts, Outcome::Passed), ["ack_allows_loss", LOG_SHARED, "redis_redundant"]);
    }

    #[test]
    fn a_fourth_node_that_is_out_of_sync_is_only_a_warning() {
        let proxies = follower();
        let nodes = [Part::new("node", "d:80", false, "out-of-sync", String::new())];
        let counts = Counts { good: 3, checked: 3, all: 4, counted: 4 };
        let facts = Facts { nodes: &nodes, counts, ..healthy(&proxies) };

        assert!(codes(&facts, Outcome::Failed).is_empty());
        assert_eq!(codes(&facts, Outcome::Warning), ["nodes_in_service"]);
    }
}
