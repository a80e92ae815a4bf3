//! `list`: prints every job in the store.

use std::collections::HashSet;
use std::io::Write;

use anyhow::{Context, bail};
use futures_util::{StreamExt as _, stream};
use gone::LockError;
use gone::lock::Id;
use serde_json::Value;
use terminal_text::printable_lines;

use crate::config::Config;
use crate::job::{self, Job};

/// Jobs that are read at the same time, each over a connection of its own.
const CONCURRENT_READS: usize = 8;

/// What is appended to a job's id for the leases that keep its notes.
const NOTE_SUFFIXES: [&str; 3] = [":exit", ":last", ":schedule"];

/// Prints a table, or an array of JSON.
///
/// # Errors
/// When the store cannot be listed. If only some jobs cannot be read, the others are printed first.
pub fn run(config: &Config, as_json: bool, to: &mut impl Write) -> anyhow::Result<()> {
    let (jobs, problems) = job::with_store(config, read_all(config))?;

    let text =
        if as_json { format!("{}\n", jobs.iter().map(Job::json).collect::<Value>()) } else { table(&jobs) };
    match to.write_all(printable_lines(&text).as_bytes()) {
        Err(error) if error.kind() == std::io::ErrorKind::BrokenPipe => {}
        written => written.context("writing to standard output")?,
    }

    if !problems.is_empty() {
        bail!("the list is incomplete:\n  {}", problems.join("\n  "));
    }
    Ok(())
}

/// The jobs that could be read, and a line for each that could not.
async fn read_all(config: &Config) -> anyhow::Result<(Vec<Job>, Vec<String>)> {
    let listing = config.lock.ids(config.timeout).context("this store cannot list its jobs")?;
    let ids = jobs_among(listing.await.map_err(job::unreadable)?);

    let read = |id| async move { (id, Job::read(config, id).await) };
    let mut results = stream::iter(&ids).map(read).buffered(CONCURRENT_READS);

    let mut jobs = Vec::new();
    let mut problems = Vec::new();
    while let Some((id, result)) = results.next().await {
        match result {
            Ok(job) => jobs.push(job),
            // Each further job would take another timeout.
            Err(error @ LockError::Silent { .. }) => return Err(job::unreadable(error)),
            Err(error) => problems.push(format!("cannot read {id}: {error}")),
        }
    }
    Ok((jobs, problems))
}

/// Sorts the ids, and leaves out the notes of those that are there.
fn jobs_among(mut ids: Vec<Id>) -> Vec<Id> {
    let all: HashSet<String> = ids.iter().map(Id::to_string).collect();
    let is_note =
        |id: &str| NOTE_SUFFIXES.iter().filter_map(|end| id.strip_suffix(end)).any(|job| all.contains(job));

    ids.retain(|id| !is_note(id.as_str()));
    ids.sort_unstable_by(|one, other| one.as_str().cmp(other.as_str()));
    ids
}

fn table(jobs: &[Job]) -> String {
    if jobs.is_empty() {
        return "the store has no jobs\n".to_owned();
    }

    let last_run = |job: &Job| match &job.last_run {
        Ok(last_run) => last_run.as_ref().map_or("-".to_owned(), ToString::to_string),
        Err(_) => "cannot be read".to_owned(),
    };
    let last_runs: Vec<String> = jobs.iter().map(last_run).collect();

    let mut rows = vec![["ID", "STATE", "HOLDER", "LAST RUN"]];
    for (job, last_run) in jobs.iter().zip(&last_runs) {
        rows.push([job.id.as_str(), job.state(), job.holder().unwrap_or("-"), last_run]);
    }
    daemon::columns(&rows)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_note_is_no_job_but_a_job_may_have_such_a_name() {
        let ids = ["b:exit", "b", "a:last", "b:last"].map(|id| Id::new(id).unwrap());
        let jobs: Vec<_> = jobs_among(ids.into()).iter().map(Id::to_string).collect();
        assert_eq!(jobs, ["a:last", "b"]);
    }
}
