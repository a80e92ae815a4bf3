//! `status`: a row for each machine, and one sentence on what to do.

use std::io::IsTerminal;
use std::time::Duration;

use anyhow::anyhow;
use daemon::settings::{Values, key};
use serde::Serialize;
use serde_json::json;
use standby::{Integrity, Local, Record};

use super::advice::advice;
use super::group::{Group, Survey, say};
use super::store_members::StoreMembers;
use super::takeover;
use crate::config::Config;
use crate::peer::Keys;
use crate::protocol::{Answer, Comparison, Details, Progress, unix_time};
use crate::store::NoGroup;

const WATCH_INTERVAL: Duration = Duration::from_millis(500);
const AWAITS_MACHINES: &str = "the service still runs on the first machine alone: run `standby-runner join` until \
                               the group has three machines; `standby-runner token` on the first prints the line";
const CLEAR_SCREEN: &str = "\x1b[H\x1b[2J";

#[derive(Default, Serialize)]
struct Row<'a> {
    address: &'a str,
    role: &'static str,
    in_sync: bool,
    lag: Option<u64>,
    refill: Option<Progress>,
    comparison: Option<&'a Comparison>,
    copy: Option<Local>,
    problems: &'a [String],
    warnings: &'a [String],
    /// Why the service could not start there.
    obstacle: Option<String>,
}

/// Whether `status` would exit with 0.
pub(crate) async fn can_lose_machine(config: &Config, keys: &Keys, record: Record) -> bool {
    let (survey, members) = tokio::join!(Survey::take(keys, record), StoreMembers::ask(config));
    advice(&survey, &members).is_ok()
}

pub(crate) async fn run(config: &Config, values: &Values) -> anyhow::Result<()> {
    let as_json = values.switch(key!("json"));
    if values.switch(key!("watch")) {
        return watch(config, as_json).await;
    }

    let (text, verdict) = look(config, as_json).await;
    text.map_or(Ok(()), say)?;
    verdict
}

/// On a terminal each new state replaces the last. Elsewhere it follows it.
async fn watch(config: &Config, as_json: bool) -> anyhow::Result<()> {
    let start = if std::io::stdout().is_terminal() && !as_json { CLEAR_SCREEN } else { "" };
    let mut shown = String::new();
    loop {
        let (text, verdict) = look(config, as_json).await;
        let text = text.or(verdict.err().map(|error| format!("{error:#}"))).unwrap_or_default();
        if text != shown {
            say(format!("{start}{text}{}", if as_json { "" } else { "\n" }))?;
            shown = text;
        }
        tokio::time::sleep(WATCH_INTERVAL).await;
    }
}

/// What to print, and how to exit.
async fn look(config: &Config, as_json: bool) -> (Option<String>, anyhow::Result<()>) {
    let (id, store) = (config.id.as_str(), config.lock.address());
    let (survey, members) = match Group::find(config).await {
        Ok(group) => tokio::join!(group.survey(), StoreMembers::ask(config)),
        Err(error) => {
            let exists = error.is::<NoGroup>().then_some(false);
            let is_early = exists.is_some() && standby_setup::awaits_machines(id);
            let error = if is_early { anyhow!(AWAITS_MACHINES) } else { error };

            let report = json!({
                "id": id, "store": store, "exists": exists, "primary": null, "machines": [], "advice": format!("{error:#}"),
            });
            return (as_json.then(|| report.to_string()), Err(error));
        }
    };

    let rows: Vec<_> =
        survey.machines.iter().map(|(address, answer)| row(&survey, address, answer)).collect();
    let Record { epoch, min_copies, paused, .. } = survey.record;
    let advice = advice(&survey, &members);
    let (Ok(sentence) | Err(sentence)) = &advice;

    let text = if as_json {
        let primary = survey.primary().map(|primary| &primary.address);
        let report = json!({
            "id": id, "store": store, "exists": true, "epoch": epoch, "min_copies": min_copies, "paused": paused,
            "primary": primary, "machines": rows, "advice": sentence, "store_members": members.list(),
        });
        report.to_string()
    } else {
        format!(
            "{id} in {store}: epoch {epoch}, min-copies {min_copies}\n\n{}\n{}\n{sentence}",
            table(&rows),
            members.summary()
        )
    };
    (Some(text), advice.map(drop).map_err(|_| anyhow!(daemon::Failure::silent(1))))
}

fn row<'a>(survey: &'a Survey, address: &'a str, answer: &'a Answer<Details>) -> Row<'a> {
    let machine = match answer {
        Ok(machine) => machine,
        Err(why) => {
            return Row {
                address,
                role: "unreachable",
                problems: std::slice::from_ref(why),
                ..Row::default()
            };
        }
    };
    let (lag, refill, comparison) =
        survey.standby(machine).map(|one| (one.lag, one.refill, one.comparison.as_ref())).unwrap_or_default();
    let role = match (lag, refill) {
        _ if survey.is_primary(machine) => "primary",
        (Some(_), _) => "standby",
        (_, Some(_)) => "refilling",
        _ => "waiting",
    };
    let (in_sync, copy) = (survey.is_in_sync(machine), Some(machine.report.local));
    let obstacle = takeover::obstacle(survey, machine);
    Row {
        address,
        role,
        in_sync,
        lag,
        refill,
        comparison,
        copy,
        problems: &machine.problems,
        warnings: machine.warnings(),
        obstacle,
    }
}

fn table(rows: &[Row<'_>]) -> String {
    let width = rows.iter().map(|row| row.address.len()).fold(7, usize::max);
    let line = |[machine, role, in_sync, lag, copy]: [&str; 5]| {
        format!("{machine:width$}  {role:11}  {in_sync:7}  {lag:5}  {copy}\n")
    };
    let mut text = line(["MACHINE", "ROLE", "IN SYNC", "LAG", "COPY"]);
    for row in rows {
        let lag = row.lag.map_or("-".to_owned(), |lag| lag.to_string());
        text +=
            &line([row.address, row.role, if row.in_sync { "yes" } else { "no" }, &lag, &state_of_copy(row)]);
        text.extend(row.problems.iter().map(|problem| format!("  {problem}\n")));
        text.extend(row.warnings.iter().map(|warning| format!("  warning: {warning}\n")));
        text.extend(row.obstacle.iter().map(|why| format!("  the service could not start, because {why}\n")));
    }
    text
}

fn state_of_copy(row: &Row<'_>) -> String {
    if row.copy.is_some_and(|copy| !copy.has_room) {
        return "disk full".to_owned();
    }
    if let Some(Progress { compared_bytes, sent_bytes }) = row.refill {
        return format!("{} MiB compared, {} MiB sent", compared_bytes >> 20, sent_bytes >> 20);
    }
    if let Some(Comparison { time, differs_at }) = row.comparison {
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
