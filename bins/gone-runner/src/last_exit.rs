//! Records how a run of `once` ended, as the note `TOKEN CODE`, and lets other hosts wait for that.

use std::sync::Arc;
use std::time::Duration;

use common::Backoff;
use gone::lease::rules::{Standing, View};
use gone::lock::{Id, Lock};
use gone::{LockError, keeper};
use tokio::time::Instant;

use crate::note;

/// The first and the longest pause between two requests.
const PAUSES: (Duration, Duration) = (Duration::from_millis(100), Duration::from_secs(2));

/// The id of the note for this job; `None` if that would be too long.
pub fn record_id(job: &Id) -> Option<Id> {
    Id::new(&format!("{job}:exit")).ok()
}

/// Reads and writes the note.
#[derive(Clone, Debug)]
pub struct LastExit {
    lock: Arc<dyn Lock>,
    job: Id,
    id: Id,
    expiry: Duration,
    timeout: Duration,
}

/// The end of another host's run.
#[derive(Debug, PartialEq, Eq)]
pub struct OtherRun {
    /// The host that ran it.
    pub host: String,
    /// The exit code; `None` if the lease ended without one.
    pub code: Option<u8>,
}

/// Decides when the run that is waited for has ended. Pure.
#[derive(Debug, Default)]
struct Waiter {
    /// The token of the first lease that was seen. Earlier notes are of earlier runs.
    token: Option<u64>,
    host: String,
    /// When the lease was last seen held.
    held_at: Duration,
}

impl Waiter {
    /// `note` must have been read after `lease`, because a holder writes it before it releases the lease.
    fn update(&mut self, now: Duration, expiry: Duration, lease: &View, note: &str) -> Option<OtherRun> {
        let token = *self.token.get_or_insert(lease.token);
        if !lease.address.is_empty() {
            self.host.clone_from(&lease.address);
        }
        if lease.standing == Standing::Held {
            self.held_at = now;
        }
        let of_this_run = |(of, _): &(&str, &str)| of.parse::<u64>().is_ok_and(|of| token > 0 && of >= token);
        let code = note.split_once(' ').filter(of_this_run).and_then(|(_, code)| code.parse().ok());
        // After a restart of the store, a live holder shows again within an expiry.
        let is_over = code.is_some() || lease.standing == Standing::Free || now > self.held_at + expiry;
        is_over.then(|| OtherRun { host: self.host.clone(), code })
    }
}

impl LastExit {
    /// For this job; `None` if its id leaves no room for the note's.
    pub fn new(lock: Arc<dyn Lock>, job: &Id, expiry: Duration, timeout: Duration) -> Option<Self> {
        Some(Self { lock, job: job.clone(), id: record_id(job)?, expiry, timeout })
    }

    /// Records the exit code of the run with this token. Retries until the timeout.
    pub async fn record(&self, token: u64, code: u8) {
        let (lock, text) = (self.lock.as_ref(), format!("{token} {code}"));
        let recording = async {
            while note::write(lock, &self.id, &text, self.expiry, self.timeout).await.is_err() {
                tokio::time::sleep(PAUSES.0).await;
            }
        };
        if tokio::time::timeout(self.timeout, recording).await.is_err() {
            tracing::warn!("the exit code was not recorded: hosts that wait for this run will fail");
        }
    }

    /// Waits for the end of the current run, for as long as its lease is renewed.
    ///
    /// # Errors
    /// When the store has not answered for an expiry and the timeout.
    pub async fn wait(&self) -> Result<OtherRun, LockError> {
        let (began, mut waiter) = (Instant::now(), Waiter::default());
        let (mut answered, mut pauses) = (began, Backoff::new(PAUSES.0, PAUSES.1));
        let look = |id| keeper::look(self.lock.as_ref(), id, false, self.timeout);
        loop {
            match async { Ok((look(&self.job).await?, look(&self.id).await?)) }.await {
                Ok((lease, note)) => {
                    if let Some(run) = waiter.update(began.elapsed(), self.expiry, &lease, &note.address) {
                        return Ok(run);
                    }
                    answered = Instant::now();
                }
                Err(error) if answered.elapsed() > self.expiry + self.timeout => return Err(error),
                Err(_) => {}
            }
            tokio::time::sleep(pauses.next(1.0)).await;
        }
    }
}

#[cfg(test)]
mod tests {
    use gone::lease::rules::Seen;

    use super::*;

    #[test]
    fn a_run_ends_with_its_own_note_or_with_its_lease() {
        let at = Duration::from_secs;
        let (owner, address, seen) = (String::new(), "h".to_owned(), Seen(String::new()));
        let held = View {
            standing: Standing::Held,
            token: 7,
            owner,
            address,
            expiry: at(10),
            remaining: at(1),
            seen,
        };
        for (now, standing, note, expected) in [
            (900, Standing::Held, "6 0", None),
            (1, Standing::Held, "7 0", Some(Some(0))),
            (1, Standing::Free, "8 3", Some(Some(3))),
            (1, Standing::Free, "6 0", Some(None)),
            (10, Standing::Quarantine, "", None),
            (11, Standing::Quarantine, "6 0", Some(None)),
        ] {
            let mut waiter = Waiter::default();
            assert_eq!(waiter.update(at(0), at(10), &held, ""), None);
            let run = waiter.update(at(now), at(10), &View { standing, ..held.clone() }, note);
            assert_eq!(run.map(|run| run.code), expected, "{now} {standing:?} {note}");
        }
    }
}
