//! `status`: a row for each machine, the checks that fail, and one sentence on what to do.

use std::io::{self, IsTerminal, Write};
use std::time::Duration;

use anyhow::anyhow;
use common::status::{Check, Outcome};
use daemon::settings::{Values, key};
use gone::lock::Member;
use standby::status::{Activity, Row, Status, StoreMember};
use standby::{Integrity, Record};
use standby_setup::InstalledGroup;

use super::checks;
use super::group::{Group, LONG_INSPECTION, Survey, USUAL_INSPECTION, say};
use super::inventories::Inventories;
use super::store_members::StoreMembers;
use super::takeover;
use crate::backup::listing::age_in_words;
use crate::config::Config;
use crate::peer::Keys;
use crate::protocol::{Answer, Backup, Comparison, Details, Progress, ServiceState, unix_time};
use crate::store::{NoGroup, Unreachable};

const WATCH_INTERVAL: Duration = Duration::from_millis(500);
const CLEAR_SCREEN: &str = "\x1b[H\x1b[2J";

/// What `status` would find.
pub(crate) async fn run_checks(config: &Config, keys: &Keys, record: Record) -> Vec<Check> {
    let (survey, members, inventories) = gather(config, keys, Survey::take(keys, record)).await;
    checks::run(&survey, &members, &inventories)
}

/// What `protect` would have to do for `status` to pass. `None` without a primary.
pub(super) async fn open_work(config: &Config, group: &Group) -> Option<checks::Work> {
    let survey = group.survey_after_inspection(LONG_INSPECTION);
    let (survey, members, inventories) = gather(config, &group.keys, survey).await;
    checks::work(&survey, &members, &inventories)
}

async fn gather(
    config: &Config,
    keys: &Keys,
    survey: impl Future<Output = Survey>,
) -> (Survey, StoreMembers, Inventories) {
    let of_machines = async {
        let survey = survey.await;
        let inventories = Inventories::ask(keys, &survey).await;
        (survey, inventories)
    };
    let ((survey, inventories), members) = tokio::join!(of_machines, StoreMembers::ask(config));
    (survey, members, inventories)
}

pub(crate) async fn run(
    config: &Config,
    installed: Option<&InstalledGroup>,
    values: &Values,
) -> anyhow::Result<()> {
    let as_json = values.switch(key!("json"));
    if values.switch(key!("watch")) {
        return watch(config, installed, as_json).await;
    }

    let take_survey = async |group: &Group| group.survey_after_inspection(USUAL_INSPECTION).await;
    let (lines, verdict) = look(config, installed, as_json, take_survey).await;
    lines.iter().try_for_each(say)?;
    verdict
}

/// On a terminal each new state replaces the last. Elsewhere it follows it.
async fn watch(config: &Config, installed: Option<&InstalledGroup>, as_json: bool) -> anyhow::Result<()> {
    let start = if io::stdout().is_terminal() && !as_json { CLEAR_SCREEN } else { "" };
    let mut shown = Vec::new();
    loop {
        // Inspections twice a second would keep Docker busy, and a later look shows what the next one finds.
        let (mut lines, verdict) = look(config, installed, as_json, Group::survey).await;
        if lines.is_empty() {
            lines.extend(verdict.err().map(|error| format!("{error:#}")));
        }
        if !as_json {
            lines.push(String::new());
        }

        if lines != shown {
            write!(io::stdout(), "{start}")?;
            lines.iter().try_for_each(say)?;
            shown = lines;
        }
        tokio::time::sleep(WATCH_INTERVAL).await;
    }
}

/// In a group that the installer has made, says what to do about a store that is away or lacks the group.
pub(crate) fn with_way_out(error: anyhow::Error, installed: Option<&InstalledGroup>) -> anyhow::Error {
    let lacks_group = error.is::<NoGroup>();
    let Some(installed) = installed.filter(|_| lacks_group || error.is::<Unreachable>()) else {
        return error;
    };

    match installed.check_is_complete(lacks_group) {
        Err(next_step) => next_step,
        Ok(()) if lacks_group => error,
        Ok(()) => anyhow!(
            "{error:#}; start the store's machines; if they are lost for good or have new addresses, run \
             `standby-runner recover` on the machine with the latest data"
        ),
    }
}

/// The lines to print, and how to exit.
async fn look(
    config: &Config,
    installed: Option<&InstalledGroup>,
    as_json: bool,
    take_survey: impl AsyncFnOnce(&Group) -> Survey,
) -> (Vec<String>, anyhow::Result<()>) {
    let id = config.id.as_str();
    let store = config.lock.address();
    let to_json = |status: &Status| serde_json::to_string(status).expect("a status has no map");

    let gathered = async {
        let group = Group::find_unchecked(config).await?;
        // Both at once, so that a silent machine is waited for only once.
        let (checked, gathered) =
            tokio::join!(group.check_releases(), gather(config, &group.keys, take_survey(&group)));
        checked.map(|()| gathered)
    };
    let (survey, members, inventories) = match gathered.await {
        Ok(gathered) => gathered,
        Err(error) => {
            let exists = error.is::<NoGroup>().then_some(false);
            let error = with_way_out(error, installed);
            let status = Status { exists, ..Status::unknown(id, &store, format!("{error:#}")) };
            return (Vec::from_iter(as_json.then(|| to_json(&status))), Err(error));
        }
    };

    let Record { epoch, min_copies, paused, .. } = survey.record;
    let checks = checks::run(&survey, &members, &inventories);
    let advice = checks::advice(&checks, survey.is_alone());
    let status = Status {
        id: id.to_owned(),
        store: store.clone(),
        exists: Some(true),
        epoch: Some(epoch),
        min_copies: Some(min_copies),
        paused: Some(paused),
        primary: survey.primary().map(|primary| primary.address.clone()),
        machines: survey.machines.iter().map(|(address, answer)| row(&survey, address, answer)).collect(),
        store_members: members.list().map(|members| members.iter().cloned().map(store_member).collect()),
        backups: survey.primary().map(|primary| primary.backups.clone()).unwrap_or_default(),
        is_alone: survey.is_alone(),
        can_lose_machine: advice.is_ok(),
        advice: advice.unwrap_or_else(|sentence| sentence),
        checks,
    };

    let lines = if as_json {
        vec![to_json(&status)]
    } else {
        let has_own_store = installed.is_some_and(InstalledGroup::has_own_store);

        let mut lines =
            vec![format!("{id} in {store}: epoch {epoch}, min-copies {min_copies}"), String::new()];
        lines.extend(table(&status.machines, &survey));
        lines.push(String::new());
        lines.extend(table_of_backups(&status.backups));
        lines.extend(further_failures(&status));
        lines.extend(notes(&status));
        if !status.is_alone {
            lines.push(members.summary());
            lines.extend(way_back_into_store(&status).filter(|_| has_own_store));
        }
        lines.push(last_line(&status));
        lines
    };
    (lines, if status.can_lose_machine { Ok(()) } else { Err(daemon::Failure::silent(1).into()) })
}

/// The code of a failing check leads to its entry in the manual.
fn last_line(status: &Status) -> String {
    match status.checks.iter().find(|check| check.result == Outcome::Failed) {
        Some(check) => format!("{} [{}]", status.advice, check.code),
        None => status.advice.clone(),
    }
}

/// The first failure is the advice, which comes last.
fn further_failures(status: &Status) -> Vec<String> {
    let failed = status.checks.iter().filter(|check| check.result == Outcome::Failed);
    let findings =
        failed.flat_map(|check| check.findings.iter().map(|finding| format!("  {}: {finding}", check.code)));

    let mut lines: Vec<String> = findings.skip(1).collect();
    if !lines.is_empty() {
        lines.insert(0, "Besides the problem in the last line, these checks fail:".to_owned());
        lines.push(String::new());
    }
    lines
}

/// What to upgrade. Other warnings refer to the tables.
fn notes(status: &Status) -> Vec<String> {
    let is_note = |check: &&Check| check.code == checks::VERSIONS_EQUAL;
    let mut lines = Vec::new();

    for check in status.checks.iter().filter(is_note) {
        let further = check.findings.iter().filter(|finding| !status.advice.contains(*finding));
        lines.extend(further.map(|finding| format!("{}: {finding}", check.code)));
    }
    lines
}

fn way_back_into_store(status: &Status) -> Option<String> {
    let ip = status.store_members.as_ref()?.iter().find(|member| !member.is_healthy)?.ip()?;
    Some(format!(
        "If {ip} has a new address or a damaged store, run `standby-runner join TOKEN --replace {ip}` there; \
         `standby-runner token` on another machine prints the token."
    ))
}

fn store_member(Member { name, host, is_healthy, is_in_address }: Member) -> StoreMember {
    StoreMember { name, host, is_healthy, is_in_address }
}

fn row(survey: &Survey, address: &str, answer: &Answer<Details>) -> Row {
    let machine = match answer {
        Ok(machine) => machine,
        Err(why) => return Row { problems: vec![why.clone()], ..Row::unreachable(address) },
    };

    let standby = survey.standby(machine);
    let lag = standby.and_then(|standby| standby.lag);
    let refill = standby.and_then(|standby| standby.refill);
    let role = match (lag, refill) {
        _ if survey.is_primary(machine) => Activity::Primary,
        (Some(_), _) => Activity::Standby,
        (_, Some(_)) => Activity::Refilling,
        _ => Activity::Waiting,
    };

    Row {
        address: address.to_owned(),
        role,
        in_sync: survey.is_in_sync(machine),
        lag,
        refill,
        comparison: standby.and_then(|standby| standby.comparison.clone()),
        copy: Some(machine.report.local),
        problems: machine.problems.clone(),
        warnings: machine.service.warnings.clone(),
        obstacle: takeover::obstacle(survey, machine),
        last_ran: last_ran(machine),
        failed_start: machine.service.starts.failed.as_ref().map(|failed| failed.reason.clone()),
    }
}

fn last_ran(machine: &Details) -> Option<u64> {
    match machine.service.state {
        ServiceState::Working => Some(unix_time()),
        _ => machine.service.starts.last_ran,
    }
}

/// A warning that is also a finding stands with its check.
fn table(rows: &[Row], survey: &Survey) -> Vec<String> {
    let is_finding = |warning: &String| survey.answering().any(|machine| machine.service.is_finding(warning));
    let width = rows.iter().map(|row| row.address.len()).fold(7, usize::max);
    let width_of_copy = rows.iter().map(|row| state_of_copy(row).chars().count()).fold(4, usize::max);
    let line = |[machine, role, in_sync, lag, copy, ran]: [&str; 6]| {
        format!("{machine:width$}  {role:11}  {in_sync:7}  {lag:5}  {copy:width_of_copy$}  {ran}")
    };

    let mut lines = vec![line(["MACHINE", "ROLE", "IN SYNC", "LAG", "COPY", "RAN THE SERVICE"])];
    for row in rows {
        let lag = row.lag.map_or("-".to_owned(), |lag| lag.to_string());
        lines.push(line([
            &row.address,
            row.role.name(),
            if row.in_sync { "yes" } else { "no" },
            &lag,
            &state_of_copy(row),
            &last_run_in_words(row),
        ]));
        lines.extend(row.problems.iter().map(|problem| format!("  {problem}")));
        let warnings = row.warnings.iter().filter(|warning| !is_finding(warning));
        lines.extend(warnings.map(|warning| format!("  warning: {warning}")));
        lines.extend(row.obstacle.iter().map(|why| format!("  the service could not start, because {why}")));
    }
    lines
}

fn table_of_backups(backups: &[Backup]) -> Vec<String> {
    if backups.is_empty() {
        return Vec::new();
    }

    let width = backups.iter().map(|backup| backup.name.len()).fold(6, usize::max);
    let mut lines = vec![format!("{:width$}  AGE", "BACKUP")];
    for backup in backups {
        lines.push(format!(
            "{:width$}  {}",
            backup.name,
            backup.age_seconds.map_or("no copy yet".to_owned(), age_in_words)
        ));
        let problem = backup.problem.iter().filter(|problem| !backup.faults.contains(problem));
        lines.extend(problem.chain(&backup.faults).map(|trouble| format!("  {trouble}")));
    }
    lines.push(String::new());
    lines
}

/// Whole minutes, so that `--watch` does not print a new state every second.
fn last_run_in_words(row: &Row) -> String {
    match row.last_ran.map(|time| unix_time().saturating_sub(time)) {
        None if row.responds() => "not seen".to_owned(),
        None => "-".to_owned(),
        Some(..2) if row.role == Activity::Primary => "now".to_owned(),
        Some(..120) => "a moment ago".to_owned(),
        Some(seconds) => format!("{} ago", age_in_words(seconds)),
    }
}

fn state_of_copy(row: &Row) -> String {
    if row.copy.is_some_and(|copy| !copy.has_room) {
        return "disk full".to_owned();
    }
    if let Some(Progress { compared_bytes, sent_bytes }) = row.refill {
        return format!("{} MiB compared, {} MiB sent", compared_bytes >> 20, sent_bytes >> 20);
    }
    if let Some(Comparison { time, differs_at }) = &row.comparison {
        let result = differs_at.as_ref().map_or("equal".to_owned(), |path| format!("differs at {path}"));
        return format!("compared {} min ago: {result}", unix_time().saturating_sub(*time) / 60);
    }
    match row.copy.map(|copy| (copy.integrity, copy.position)) {
        Some((_, Some(at))) if !row.in_sync => format!("at epoch {}, change {}", at.epoch, at.number),
        Some((Integrity::Intact, _)) => "intact".to_owned(),
        Some((Integrity::Doubtful, _)) => "may lack changes".to_owned(),
        Some((Integrity::Partial, _)) => "empty or half refilled".to_owned(),
        None => "-".to_owned(),
    }
}
