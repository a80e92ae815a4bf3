//! Judges the run of another host, to which this call has left the job. No I/O.

use std::time::Duration;

use gone::lease::rules::Standing;

use crate::job::Job;

/// What that run means for this call.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Verdict {
    /// The job has run, or is running in time. The text says where.
    Done(String),
    /// The other host could not start the command.
    StillDue,
    /// The job may not have run. The text says why.
    Failed(String),
}

/// `called_at` is the Unix time at which this call began.
pub(super) fn judge(job: &Job, called_at: Duration, overdue_after: Duration) -> Verdict {
    let Job { id, lease, last_run } = job;
    let host = if lease.address.is_empty() { "another host" } else { &lease.address };

    // A token is the store's time of the acquisition, unless an earlier one was ahead of that clock.
    // So the age is off by any difference between the store's clock and this host's.
    let age = called_at.saturating_sub(Duration::from_millis(lease.token));
    let seconds = age.as_secs();
    let has_not_started = matches!(last_run, Ok(Some(run)) if run.has_not_started());

    match lease.standing {
        Standing::Held | Standing::Foreign if age > overdue_after => Verdict::Failed(format!(
            "the command was not run: an earlier run of {id} on {host}, begun {seconds} s ago, has not ended; stop it \
             there, and limit runs with --at-most"
        )),
        Standing::Held | Standing::Foreign => {
            Verdict::Done(format!("{id} runs on {host}, begun {seconds} s ago"))
        }
        _ if has_not_started => Verdict::StillDue,
        Standing::Free => Verdict::Done(format!("{id} ran on {host} just now")),
        Standing::Quarantine => Verdict::Done(format!("{id} ran on {host}, begun {seconds} s ago")),
        Standing::Unknown => {
            Verdict::Failed(format!("cannot tell whether {id} has run: the store has just lost its record"))
        }
    }
}
