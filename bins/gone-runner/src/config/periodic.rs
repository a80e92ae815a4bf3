//! The settings of jobs that run to completion, again and again: `once`, and `run --schedule`.

use std::time::Duration;

use daemon::settings::{Problems, Source, Values, key};
use gone::lease::Timing;
use gone::lock::{Id, Lock};
use runner::{command, lease};

use super::COMMAND_VARIABLE;
use crate::note;
use crate::schedule::Schedule;

/// Settings of `run --schedule`.
#[derive(Clone, Debug)]
pub struct Scheduled {
    /// The times of the runs.
    pub schedule: Schedule,
    /// The id of the note that keeps which of them have had their run.
    pub ledger_id: Id,
    /// A run is stopped after this time.
    pub at_most: Option<Duration>,
}

/// Settings of `once`.
#[derive(Clone, Debug)]
pub struct OnceConfig {
    /// Lease timing: expiry, renewal interval and grace period.
    pub timing: Timing,
    /// Acquire the lease immediately if the store has no record of it.
    pub fresh: bool,
    /// Accept a job that the runner may be unable to stop.
    pub ignores_fencing: bool,
    /// The command after `--`, or else from the file.
    pub command: Vec<String>,
    /// Minimum time to hold the lease, counted from the command's start.
    pub at_least: Duration,
    /// The command is stopped after this time.
    pub at_most: Option<Duration>,
    /// If another host has the job, wait for the end of its run.
    pub wait: bool,
    /// The lease is released as soon as the result is recorded, which then stands for the rest of `at_least`.
    pub leaves_early: bool,
    /// The id of the last-success record, and the interval between runs (`--every`).
    pub every: Option<(Id, Duration)>,
}

impl OnceConfig {
    /// The age from which another host's run is not the one that this call was made for.
    pub fn overdue_after(&self) -> Duration {
        /// Allows for the clocks, if `--at-least` does not.
        const SHORTEST: Duration = Duration::from_secs(30);

        match (&self.every, self.at_most) {
            (Some((_, every)), _) => *every - *every / 10,
            (None, Some(at_most)) => self.at_least.max(at_most + self.timing.grace).max(SHORTEST),
            (None, None) => self.at_least.max(SHORTEST),
        }
    }
}

pub(super) fn scheduled(
    values: &Values,
    problems: &mut Problems,
    id: Option<&Id>,
) -> Option<Option<Scheduled>> {
    let at_most = values.opt_duration(key!("at-most"));
    let Some(expression) = values.opt_text(key!("schedule")) else {
        // A file or the environment may have it for `once`.
        if values.source(key!("at-most")) == Source::Flag {
            problems.report_combination(
                values,
                key!("at-most"),
                "needs --schedule: add that, or remove this",
            );
        }
        return Some(None);
    };

    let of_lasting_jobs =
        [key!("unit"), key!("compose"), key!("on-exit"), key!("stdin"), key!("ack"), key!("compat")];
    for key in of_lasting_jobs.into_iter().filter(|key| values.is_set(*key)) {
        problems.report_combination(values, key, "does not work with --schedule: remove one of them");
    }

    let schedule =
        Schedule::local(&expression).map_err(|what| problems.report(values, key!("schedule"), what));
    let ledger_id = Id::new(&format!("{}:schedule", id?)).map_err(|_| {
        problems.report(values, key!("id"), "is too long for --schedule, which appends 9 bytes to it");
    });
    Some(Some(Scheduled { schedule: schedule.ok()?, ledger_id: ledger_id.ok()?, at_most }))
}

pub(super) fn once(
    values: &Values,
    problems: &mut Problems,
    lock: Option<&dyn Lock>,
    id: &Option<Option<Id>>,
) -> Option<OnceConfig> {
    let command = command::words(values, problems, COMMAND_VARIABLE);
    let timing = lease::timing(values, problems, values.opt_duration(key!("expiry"))?, lock);
    if ![key!("every"), key!("at-least"), key!("wait")].into_iter().any(|key| values.is_set(key)) {
        let what = "is required, so that a late host knows whether the job is due again: say how often it is, as in \
                    `once --every 24h`, or give --at-least or --wait";
        problems.report(values, key!("every"), what);
    }
    let (at_least, timeout) = (values.opt_duration(key!("at-least"))?, values.opt_duration(key!("timeout"))?);
    if !at_least.is_zero() && at_least <= timeout {
        let what = format!(
            "must be longer than --timeout, {timeout:?}: a host that reaches the lock late would run \
             the command again"
        );
        problems.report_combination(values, key!("at-least"), what);
    }
    let every = values.opt_duration(key!("every"));
    if every.is_some_and(|every| every <= at_least) {
        let what = format!("must be longer than --at-least, {at_least:?}");
        problems.report_combination(values, key!("every"), what);
    }
    let noted = id.iter().flatten().zip(every).map(|(id, every)| match Id::new(&format!("{id}:last")) {
        Ok(id) => Some((id, every)),
        Err(_) => {
            problems.report(values, key!("id"), "is too long for --every, which appends 5 bytes to it");
            None
        }
    });
    let every = match noted.into_iter().next() {
        Some(noted) => Some(noted?),
        None => None,
    };
    let (at_most, wait) = (values.opt_duration(key!("at-most")), values.switch(key!("wait")));
    if wait && id.iter().flatten().any(|id| note::exit_id(id).is_none()) {
        problems.report(values, key!("id"), "is too long for --wait, which appends 5 bytes to it");
    }
    let fresh = values.switch(key!("fresh"));
    let ignores_fencing = values.switch(key!("ignore-fencing"));
    let leaves_early = wait && !values.is_set(key!("at-least"));
    Some(OnceConfig {
        timing,
        fresh,
        ignores_fencing,
        command: command?,
        at_least,
        at_most,
        wait,
        leaves_early,
        every,
    })
}
