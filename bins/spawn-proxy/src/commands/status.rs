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
use crate::status_report::Report;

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

    let can_lose_a_machine = report.can_lose_a_machine;
    let output = if as_json { json(report, &shell) } else { text(&report, &shell) };
    out.write_all(output.as_bytes())?;

    ensure!(can_lose_a_machine, Failure::silent(1));
    Ok(())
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

/// The last line is the verdict, with the code of the check that has decided it.
fn text(report: &Report, shell: &Shell) -> String {
    let with_result = |result| report.checks.iter().filter(move |check| check.result == result);
    let mut text = rows::with_advice(&report.parts, shell);

    for check in with_result(Outcome::Warning) {
        text.push_str(&findings("Warning", check));
    }
    for check in with_result(Outcome::Failed).skip(1) {
        text.push_str(&findings("Also failed", check));
    }

    let code = with_result(Outcome::Failed).next().map(|check| format!(" [{}]", check.code));
    let verdict = format!("{}{}", report.advice, code.unwrap_or_default());
    format!("{text}{}\n", printable(&verdict))
}

fn findings(label: &str, check: &Check) -> String {
    let line = |finding: &String| format!("{label}: {}. [{}]\n", printable(finding), printable(&check.code));
    check.findings.iter().map(line).collect()
}
