//! Tells the holder of a scheduled job when to start it, and keeps the job's [`Ledger`] in the store.
//!
//! **A run is stored as handled before it starts,** so no failure makes a time run twice. Only the holder of the lease
//! writes the ledger, and it reads it once for each lease.

use std::sync::Arc;
use std::time::Duration;

use daemon::Failure;
use daemon::drain::Drain;
use gone::lock::{Id, Lock};
use gone::{LockError, keeper};
use jiff::Timestamp;
use tokio::time::{Instant, sleep, sleep_until};

use super::progress::Progress;
use super::status::RunnerMetrics;
use crate::note;
use crate::schedule::Schedule;
use crate::schedule::ledger::{Ledger, end_of_next_interval};

/// The wall clock is read this often, because it can be set.
const LONGEST_SLEEP: Duration = Duration::from_secs(1);
/// Pause after a request to the store has failed.
const RETRY_PAUSE: Duration = Duration::from_secs(1);

/// Where and how the ledger is stored.
#[derive(Debug)]
pub struct LedgerNote {
    /// The store.
    pub lock: Arc<dyn Lock>,
    /// The id of the note.
    pub id: Id,
    /// The job's expiry.
    pub expiry: Duration,
    /// The timeout of each request.
    pub timeout: Duration,
}

impl LedgerNote {
    async fn write(&self, ledger: &Ledger) -> Result<(), LockError> {
        note::write(self.lock.as_ref(), &self.id, (&ledger.text(), ""), self.expiry, self.timeout).await
    }
}

/// The schedule of one runner.
#[derive(Debug)]
pub struct Timetable {
    schedule: Schedule,
    note: LedgerNote,
    metrics: RunnerMetrics,
    /// For `step-down`, the job runs wherever its schedule is kept.
    progress: Progress,
    /// As it was before `claimed`; `None` until it has been read under the current lease.
    ledger: Option<Ledger>,
    /// The time of the run that is starting or running.
    claimed: Option<Timestamp>,
    retry_at: Instant,
}

impl Timetable {
    /// For a runner that has no lease yet.
    pub fn new(schedule: Schedule, note: LedgerNote, metrics: RunnerMetrics, progress: Progress) -> Self {
        Self { schedule, note, metrics, progress, ledger: None, claimed: None, retry_at: Instant::now() }
    }

    /// Waits until [`Self::advance`] has something to do. Cancel-safe.
    pub async fn until_due(&self) {
        sleep_until(self.retry_at).await;
        let Some(ledger) = &self.ledger else { return };

        let next = self.schedule.next_after(ledger.handled);
        while let Ok(left) = Duration::try_from(next.duration_since(Timestamp::now())) {
            self.publish(ledger);
            sleep(left.min(LONGEST_SLEEP)).await;
        }
    }

    /// Reads the ledger under the lease `token`, or claims the run that is due. Returns that run's time.
    pub async fn advance(&mut self, token: u64) -> Option<Timestamp> {
        let outcome = match self.ledger.clone() {
            Some(ledger) => self.claim(&ledger).await,
            None => self.take_over(token).await,
        };

        if let Err(error) = outcome {
            let id = &self.note.id;
            tracing::error!(%error, "no run starts until the lease {id} can be read and written: retrying");
            self.retry_at = Instant::now() + RETRY_PAUSE;
        }
        self.claimed
    }

    async fn take_over(&mut self, token: u64) -> Result<(), LockError> {
        let stored = keeper::look(self.note.lock.as_ref(), &self.note.id, false, self.note.timeout).await?;
        let ledger = Ledger::take_over(&stored, &self.schedule, Timestamp::now());
        self.note.write(&ledger).await?;

        tracing::info!(next = %self.schedule.next_after(ledger.handled), "following the schedule");
        self.publish(&ledger);
        self.ledger = Some(ledger);

        self.progress.starting(token);
        self.progress.started();
        self.progress.checked(true);
        Ok(())
    }

    async fn claim(&mut self, ledger: &Ledger) -> Result<(), LockError> {
        let Some(time) = self.schedule.latest_between(ledger.handled, Timestamp::now()) else {
            return Ok(());
        };

        self.note.write(&ledger.claiming(time)).await?;
        self.claimed = Some(time);
        Ok(())
    }

    /// The claimed run has ended. `holds_lease` is whether the ledger may still be written.
    pub async fn finish(&mut self, has_succeeded: bool, holds_lease: bool) {
        let (Some(time), Some(before)) = (self.claimed.take(), &self.ledger) else { return };
        let mut ledger = before.claiming(time);

        if has_succeeded {
            ledger = ledger.succeeded(&self.schedule, Timestamp::now());
            if holds_lease && let Err(error) = self.note.write(&ledger).await {
                tracing::warn!(%error, "the run's success was not stored: the next holder will take it for a failure");
            }
        } else {
            tracing::error!(scheduled = %time, "the run has failed or was stopped, and is not repeated");
        }

        self.publish(&ledger);
        self.ledger = Some(ledger);
    }

    /// The lease is about to end. A run that was claimed and has not started is left to the next holder.
    pub async fn leave(&mut self, holds_lease: bool) {
        self.progress.ended();
        self.metrics.success_due.set(0);

        let (Some(ledger), Some(time)) = (self.ledger.take(), self.claimed.take()) else { return };
        if !holds_lease || self.note.write(&ledger).await.is_err() {
            tracing::error!(scheduled = %time, "the run is left out: the lease ended before it could start");
        }
    }

    fn publish(&self, ledger: &Ledger) {
        // A ledger that a wrong clock has put far ahead holds all runs back, which must raise the alert too.
        let latest_due = end_of_next_interval(&self.schedule, Timestamp::now());
        let is_held_back = ledger.handled > latest_due;
        let success_due =
            if is_held_back { Timestamp::now().as_second() - 1 } else { ledger.success_due.as_second() };

        self.metrics.success_due.set(success_due);
        self.metrics.last_success.set(ledger.last_success.as_second());
    }
}

/// Shuts the runner down if its store may forget a run, and returns that refusal.
pub async fn refuse_evicting_store(lock: Arc<dyn Lock>, timeout: Duration, drain: Drain) -> Option<Failure> {
    loop {
        match lock.eviction(timeout).await {
            Ok(setting) => {
                let refusal = note::evicting_store(lock.as_ref(), &setting?);
                drain.begin();
                return Some(refusal);
            }
            // The lease reports that the store is unreachable.
            Err(_) => sleep(RETRY_PAUSE).await,
        }
    }
}
