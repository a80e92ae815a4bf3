//! `spawn-proxy status`: prints the running proxy's `/status`, with a command for each repair that it advises.

use std::io::Write;

use anyhow::ensure;
use common::status::{Check, Outcome};
use daemon::Failure;
use daemon::settings::{Loaded, key};
use terminal_text::printable;

use super::client::Client;
use super::rows;
use super::shell::Shell;
use crate::status_report::{HAS_LEADER, NODES_IN_SERVICE, NOT_PAUSED, Report};

/// The one check that the proxy cannot make itself.
const PROXY_RESPONDS: &str = "proxy_responds";

pub(crate) fn print(loaded: &Loaded, out: &mut impl Write) -> anyhow::Result<()> {
    let as_json = loaded.values().switch(key!("json"));
    let shell = Shell::new(loaded);
    let mut report = match Client::new(loaded).status() {
        Ok(report) => report,
        Err(failure) => {
            if as_json {
                let check = proxy_responds(Outcome::Failed, vec![failure.to_string()]);
                out.write_all(json(Report::new(Vec::new(), vec![check]), &shell).as_bytes())?;
            }
            return Err(Failure::code(failure.exit_code(), format!("{failure} [{PROXY_RESPONDS}]")).into());
        }
    };
    report.checks.insert(0, proxy_responds(Outcome::Passed, Vec::new()));

    let verdict = if loaded.values().switch(key!("nodes-only")) {
        Verdict::on_nodes(&report)
    } else {
        Verdict::on_machines(&report)
    };
    let output =
        if as_json { json(report, &shell) } else { rows::with_advice(&report.parts, &shell) + &verdict.text };
    out.write_all(output.as_bytes())?;

    ensure!(verdict.is_good, Failure::silent(1));
    Ok(())
}

/// What decides the exit code.
struct Verdict {
    is_good: bool,
    /// The lines below the rows. The last one is the verdict itself.
    text: String,
}

impl Verdict {
    /// Whether a machine can be lost. The last line has the code of the check that has decided it.
    fn on_machines(report: &Report) -> Self {
        let with_result = |result| report.checks.iter().filter(move |check| check.result == result);
        let mut text = String::new();

        for check in with_result(Outcome::Warning) {
            text.push_str(&findings("Warning", check));
        }
        for check in with_result(Outcome::Failed).skip(1) {
            text.push_str(&findings("Also failed", check));
        }

        let code = with_result(Outcome::Failed).next().map(|check| format!(" [{}]", check.code));
        let verdict = format!("{}{}", report.advice, code.unwrap_or_default());
        Self { is_good: report.can_lose_a_machine, text: format!("{text}{}\n", printable(&verdict)) }
    }

    /// Whether all nodes serve. Without a leader, their rows are old.
    fn on_nodes(report: &Report) -> Self {
        let is_obstacle = |check: &&Check| {
            [HAS_LEADER, NOT_PAUSED, NODES_IN_SERVICE].contains(&check.code.as_str())
                && check.result != Outcome::Passed
        };
        if let Some(check) = report.checks.iter().find(is_obstacle) {
            return Self { is_good: false, text: findings("Failed", check) };
        }

        match report.parts.iter().filter(|part| part.is_node()).count() {
            0 => Self { is_good: false, text: "Failed: the list has no node.\n".to_owned() },
            count => {
                Self { is_good: true, text: format!("All {count} node(s) serve clients and keep up.\n") }
            }
        }
    }
}

fn proxy_responds(result: Outcome, findings: Vec<String>) -> Check {
    Check { code: PROXY_RESPONDS.to_owned(), result, findings }
}

fn json(mut report: Report, shell: &Shell) -> String {
    for advice in report.parts.iter_mut().flat_map(|part| &mut part.advice) {
        advice.command = advice.repair.as_ref().map(|repair| shell.node(repair));
    }

    let line = serde_json::to_string(&report).expect("a report has no map");
    format!("{}\n", printable(&line))
}

fn findings(label: &str, check: &Check) -> String {
    let line = |finding: &String| format!("{label}: {}. [{}]\n", printable(finding), printable(&check.code));
    check.findings.iter().map(line).collect()
}
