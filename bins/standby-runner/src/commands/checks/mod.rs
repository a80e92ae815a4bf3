//! The checks of `status`. Together they answer "can I lose a machine now?", and if not, say what to do. No I/O.
//!
//! A check is one function, one row of [`CHECKS`], and an entry with its code in
//! `docs/troubleshooting/standby-runner.md`. The code also labels the metric `check_failed`.

mod agreement;
mod backups;
pub(super) mod copies;
pub(super) mod leadership;
mod machines;
mod service;
mod store;
#[cfg(test)]
mod tests;

use std::collections::BTreeSet;

use common::status::{Check, Outcome};
use service_needs::{Flaw, images};
use standby::status::CHECKS_OF_COVERAGE;

use super::group::Survey;
use super::inventories::Inventories;
use super::store_members::StoreMembers;
use crate::protocol::{Details, Remedy, ServiceDetails};

/// The check that all others depend on.
const HAS_PRIMARY: &str = "has_primary";
const IMAGES_CURRENT: &str = "images_current";
const STANDBYS_CAN_START: &str = "standbys_can_start";
pub(super) const VERSIONS_EQUAL: &str = "versions_equal";
const REDUNDANT: &str = "Any one machine can be lost now";
const BACKED_UP: &str = "There is no automatic failover, but the service works, and its backup is current";

/// All that is known of a group that has a primary.
pub(super) struct Facts<'a> {
    survey: &'a Survey,
    primary: &'a Details,
    store: &'a StoreMembers,
    inventories: &'a Inventories,
}

impl Facts<'_> {
    /// Those that the check's own function finds, and those in what the service needs of each machine.
    fn flaws(&self, &(code, _, function): &Row) -> Vec<Flaw> {
        [function(self), self.inventories.group.flaws(code)].concat()
    }
}

/// What is open between the machines, as `protect` needs it.
#[derive(Debug, Default)]
pub(super) struct Work {
    pub(super) remedies: BTreeSet<Remedy>,
    /// The findings that take a person.
    pub(super) manual: Vec<String>,
}

/// A code, what a flaw means, and the function that finds the flaws.
type Row = (&'static str, Outcome, fn(&Facts<'_>) -> Vec<Flaw>);

/// The most urgent comes first, since its first sentence is the advice.
const CHECKS: &[Row] = &[
    ("copies_equal", Outcome::Failed, copies::are_equal),
    ("primary_disk_responds", Outcome::Failed, copies::primary_disk_responds),
    ("enough_copies", Outcome::Failed, copies::are_enough),
    ("not_paused", Outcome::Failed, service::is_not_paused),
    ("has_room", Outcome::Failed, copies::have_room),
    ("service_works", Outcome::Failed, service::works),
    ("service_reads", Outcome::Failed, service::reads_its_clients),
    ("address_follows", Outcome::Failed, service::has_its_address),
    ("clients_get_through", Outcome::Failed, machines::let_clients_through),
    ("packages_present", Outcome::Failed, only_needs),
    ("accounts_equal", Outcome::Failed, only_needs),
    (IMAGES_CURRENT, Outcome::Failed, service::runs_its_newest_images),
    (STANDBYS_CAN_START, Outcome::Failed, service::could_start_elsewhere),
    ("spare_copy", Outcome::Failed, copies::have_a_spare),
    ("store_redundant", Outcome::Failed, store::is_redundant),
    ("store_reached", Outcome::Failed, store::is_reached),
    ("machines_connected", Outcome::Failed, agreement::are_connected),
    ("machines_agree", Outcome::Failed, agreement::on_the_service),
    ("service_fenced", Outcome::Failed, service::is_fenced),
    ("clients_seen", Outcome::Failed, service::sees_its_clients),
    ("writes_in_files", Outcome::Failed, service::writes_reach_files),
    ("writes_mirrored", Outcome::Failed, service::writes_are_mirrored),
    ("files_equal", Outcome::Failed, service::could_be_compared),
    ("directories_present", Outcome::Failed, only_needs),
    ("ports_covered", Outcome::Failed, service::ports_are_covered),
    ("daemons_follow", Outcome::Failed, service::daemons_follow),
    ("jobs_follow", Outcome::Failed, only_needs),
    ("standbys_untouched", Outcome::Failed, only_needs),
    ("nothing_undecided", Outcome::Failed, service::nothing_is_undecided),
    ("own_packages_current", Outcome::Failed, only_needs),
    ("needs_known", Outcome::Failed, service::needs_are_known),
    ("programs_current", Outcome::Failed, service::runs_its_installed_programs),
    ("starts_succeed", Outcome::Failed, service::has_started_everywhere),
    ("runners_come_back", Outcome::Failed, machines::would_come_back),
    ("data_private", Outcome::Failed, service::data_is_private),
    ("backups_current", Outcome::Failed, backups::are_current),
    ("backups_sound", Outcome::Failed, backups::are_sound),
    ("service_inspected", Outcome::Failed, service::has_been_inspected),
    (VERSIONS_EQUAL, Outcome::Warning, only_needs),
    ("backups_well", Outcome::Warning, backups::are_well),
    ("store_healthy", Outcome::Warning, store::has_healthy_members),
    ("machines_ready", Outcome::Warning, copies::are_all_ready),
    ("no_problems", Outcome::Warning, no_problems),
    ("no_warnings", Outcome::Warning, no_warnings),
];

pub(super) fn run(survey: &Survey, store: &StoreMembers, inventories: &Inventories) -> Vec<Check> {
    let check = |code: &str, result, findings| Check { code: code.to_owned(), result, findings };

    let Some(primary) = survey.primary() else {
        let failed = check(HAS_PRIMARY, Outcome::Failed, vec![leadership::without_primary(survey)]);
        let others = CHECKS.iter().map(|(code, ..)| check(code, Outcome::Unknown, Vec::new()));
        return std::iter::once(failed).chain(others).collect();
    };

    let facts = Facts { survey, primary, store, inventories };
    let mut checks = vec![check(HAS_PRIMARY, Outcome::Passed, Vec::new())];
    for row @ (code, with_findings, _) in CHECKS {
        let is_first = checks.iter().all(|earlier| earlier.result != Outcome::Failed);
        let findings: Vec<String> = facts.flaws(row).iter().map(|flaw| flaw.sentence(is_first)).collect();
        checks.push(check(
            code,
            if findings.is_empty() { Outcome::Passed } else { *with_findings },
            findings,
        ));
    }
    checks
}

/// `None` without a primary.
pub(super) fn work(survey: &Survey, store: &StoreMembers, inventories: &Inventories) -> Option<Work> {
    let facts = Facts { survey, primary: survey.primary()?, store, inventories };
    let mut work = Work::default();

    let of_coverage =
        CHECKS.iter().filter(|(code, ..)| CHECKS_OF_COVERAGE.contains(code) || *code == VERSIONS_EQUAL);
    for flaw in of_coverage.flat_map(|row| facts.flaws(row)) {
        if flaw.remedies.is_empty() {
            work.manual.push(flaw.sentence(true));
        }
        work.remedies.extend(flaw.remedies);
    }

    let definer = inventories.group.definer(work.remedies.iter()).unwrap_or(&facts.primary.address);
    let machines = survey.primary_first().map(|machine| (machine.address.as_str(), &machine.service.images));
    work.remedies.extend(images::remedies(&Vec::from_iter(machines), definer));
    Some(work)
}

/// `Ok` if the service works, and would work as it does now after the loss of any one machine. For a group that
/// `is_alone`, that takes a person and a backup.
pub(super) fn advice(checks: &[Check], is_alone: bool) -> Result<String, String> {
    let state = if is_alone { BACKED_UP } else { REDUNDANT };
    let first = |result| {
        checks.iter().filter(|check| check.result == result).flat_map(|check| &check.findings).next()
    };

    match (first(Outcome::Failed), first(Outcome::Warning)) {
        (Some(sentence), _) => Err(sentence.clone()),
        (None, Some(step)) => Ok(format!("{state}; still, {step}.")),
        (None, None) => Ok(format!("{state}: there is nothing to do.")),
    }
}

/// Whether a check has failed that `protect` is meant to settle, or could not be made.
pub(super) fn leave_work(checks: &[Check]) -> bool {
    let is_for_protect = |code: &str| {
        CHECKS_OF_COVERAGE.contains(&code) || [IMAGES_CURRENT, STANDBYS_CAN_START].contains(&code)
    };
    let is_open = |check: &Check| matches!(check.result, Outcome::Failed | Outcome::Unknown);

    checks.iter().any(|check| is_for_protect(&check.code) && is_open(check))
}

/// For a check whose flaws all come from `service_needs`.
fn only_needs(_: &Facts<'_>) -> Vec<Flaw> {
    Vec::new()
}

fn no_problems(facts: &Facts<'_>) -> Vec<Flaw> {
    // Why the service has left a standby is history. A start that has failed there has a check of its own.
    let is_present = |machine: &Details, problem: &String| {
        let failure = machine.service.failure.as_ref();
        facts.survey.is_primary(machine) || failure != Some(problem)
    };
    let has_problem =
        |machine: &&Details| machine.problems.iter().any(|problem| is_present(machine, problem));

    let troubled = facts.survey.answering().filter(has_problem);
    troubled
        .map(|machine| Flaw::stated(format!("fix the problem that {} reports", machine.address)))
        .collect()
}

fn no_warnings(facts: &Facts<'_>) -> Vec<Flaw> {
    let has_own_warning =
        |service: &ServiceDetails| service.warnings.iter().any(|warning| !service.is_finding(warning));

    let warning = facts.survey.answering().filter(|machine| has_own_warning(&machine.service));
    warning.map(|machine| Flaw::stated(format!("read the warnings of {}", machine.address))).collect()
}
