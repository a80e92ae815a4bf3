//! The units and cron jobs of this machine that are no part of the service.
//!
//! | module | what it does |
//! | --- | --- |
//! | `schedule` | lists them |
//! | `cron` | reads the tables of cron |
//! | `visitor` | says which of them a process belongs to |
//! | [`guard`] | lets one run only where the service's files are mounted |

pub mod cron;
pub mod guard;
mod schedule;
mod visitor;

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use anyhow::Context;
use serde::{Deserialize, Serialize};
use terminal_text::word;

use crate::coverage::{Coverage, Subject, without_dots};
use crate::machine::mentions::paths_in;
pub(crate) use schedule::Schedule;
pub use visitor::Visitor;

const OWN_UNITS: &str = "/etc/systemd/system";
const OWN_PROGRAMS: [&str; 2] = ["/usr/local/sbin", "/usr/local/bin"];

/// It is equal on all machines that have the job.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum JobId {
    Unit(String),
    /// A line in a table of cron, by its checksum. Its text may have a password.
    Line(PathBuf, u32),
    /// A file in a directory such as `/etc/cron.daily`.
    Script(PathBuf),
}

/// On which machines a job is meant to run.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Placement {
    /// Its owner has put it on this one.
    Own,
    /// A daemon as its package has it.
    Packaged,
    /// A package runs it now and then, on every machine. On a standby it finds nothing to do.
    Housekeeping,
    /// On every machine, and it skips its turn unless that is the primary.
    Guarded,
}

/// A unit or a cron job.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Job {
    pub(crate) id: JobId,
    pub(crate) placement: Placement,
    /// The timers, sockets and paths that start it.
    pub(crate) triggers: Vec<String>,
    /// What another machine needs for it besides packages: its own units, scripts and programs.
    pub(crate) files: BTreeSet<PathBuf>,
    /// The file that it gets with a [`guard`], if it can get one.
    pub(crate) guard_file: Option<PathBuf>,
    /// The table of an adopted cron job with the same command, as after a deploy has installed a changed crontab.
    pub(crate) twin: Option<PathBuf>,
    /// Its command as it stands in a table of cron.
    #[serde(skip)]
    line: String,
    /// The words of its commands, and of the scripts behind those.
    #[serde(skip)]
    commands: Vec<Vec<String>>,
}

impl Job {
    /// Whether it has one of the service's paths, also in two parts, as in `tar -C /var/lib wiki`.
    pub(crate) fn names_files(&self, coverage: &Coverage) -> bool {
        let lines: Vec<String> = self.commands.iter().map(|words| words.join(" ")).collect();
        let mut named: Vec<PathBuf> =
            paths_in(&lines.join("\n")).into_iter().map(|mention| mention.path).collect();
        if named.iter().any(|path| coverage.is_mirrored(path)) {
            return true;
        }

        named.retain(|path| coverage.places.iter().any(|place| place.starts_with(path)));
        named.push("/".into());
        let is_below_named =
            |word: &String| named.iter().any(|above| coverage.is_mirrored(&without_dots(&above.join(word))));
        // A word such as `data` may be anything, so only a path counts as relative to the root.
        self.commands
            .iter()
            .flatten()
            .filter(|word| named.len() > 1 || word.contains('/'))
            .any(is_below_named)
    }

    /// What `ignore` takes for it. The first is the one to advise.
    pub(crate) fn subjects(&self) -> Vec<Subject> {
        match &self.id {
            JobId::Unit(unit) => self.triggers.iter().chain([unit]).cloned().map(Subject::Unit).collect(),
            JobId::Line(file, _) | JobId::Script(file) => vec![Subject::Path(file.clone())],
        }
    }

    /// It begins a sentence.
    pub(crate) fn in_words(&self) -> String {
        match &self.id {
            JobId::Unit(unit) if self.triggers.is_empty() => format!("The unit {}", word(unit)),
            JobId::Unit(_) => format!("The job of {}", word(&self.triggers[0])),
            JobId::Line(file, _) => format!("A cron job in {}", word(file)),
            JobId::Script(file) => format!("The cron job {}", word(file)),
        }
    }
}

/// Gives the job that gets this file its [`guard`]. It blocks.
///
/// # Errors
/// If this machine has no such job, or a file cannot be written.
pub fn guard_job(guard_file: &Path, coverage: &Coverage) -> anyhow::Result<()> {
    let mut schedule = Schedule::default();
    schedule.refresh(coverage);

    let job = schedule.jobs.iter().find(|job| job.guard_file.as_deref() == Some(guard_file));
    guard::add(&job.context("the job has changed just now: run this again")?.id, guard_file, &coverage.mount)
}

fn name_of(program: &str) -> &str {
    Path::new(program).file_name().and_then(|name| name.to_str()).unwrap_or(program)
}

#[cfg(test)]
pub(crate) mod tests {
    use managed_service::simple_commands;

    use super::*;
    use crate::coverage::tests::coverage;

    pub(crate) fn cron_job(line: &str) -> Job {
        Job {
            id: JobId::Line("/etc/cron.d/nightly".into(), 1),
            placement: Placement::Own,
            triggers: Vec::new(),
            files: BTreeSet::new(),
            guard_file: Some("/etc/cron.d/nightly-00000001".into()),
            twin: None,
            line: line.to_owned(),
            commands: simple_commands(line),
        }
    }

    #[test]
    fn a_job_may_name_the_files_in_two_parts() {
        let names_files = |line: &str| cron_job(line).names_files(&coverage(&[]));

        for line in [
            "date >>/var/lib/wiki/runs",
            "backup --source=/srv/site/data",
            "tar -czf /var/backups/a.tgz -C /var/lib wiki",
            "cd /srv/site && rsync -a ./data/ far:",
            "tar -c -C / var/lib/wiki",
        ] {
            assert!(names_files(line), "{line}");
        }
        for line in ["df /var/lib", "ls /var/lib/wiki2", "systemctl reload wiki", "cd /var/log && gzip wiki"]
        {
            assert!(!names_files(line), "{line}");
        }
    }
}
