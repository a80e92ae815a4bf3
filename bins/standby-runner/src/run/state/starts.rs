//! What the starts of the service on this machine have shown. No comparison of machines proves as much as one start.

use std::collections::BTreeSet;
use std::path::Path;
use std::time::{Duration, Instant};
use std::{fs, io};

use standby::Amendments;
use tokio::sync::watch;
use tokio::time::{sleep, timeout};

use crate::copy::STARTS;
use crate::protocol::{FailedStart, Starts, unix_time};

/// A service may listen before it finds that it cannot work.
pub(crate) const STEADY: Duration = Duration::from_secs(3);
/// A start that is broken off after this time has failed, although the service never gave up.
const HOPELESS: Duration = Duration::from_secs(60);
/// After a power cut, the time of the last run is off by no more than this.
const NOTE_RUN_EVERY: Duration = Duration::from_secs(60);
const SAVE_AGAIN_AFTER: Duration = Duration::from_secs(1);

/// How a run of the service has ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Ending {
    /// The runner has stopped it for a reason that says nothing about the service.
    Stopped,
    /// It has exited with a code of its own.
    Exited,
    /// It was killed, has failed its check, or could not be started.
    Failed,
}

/// The present run.
struct Run {
    began: Instant,
    /// What `protect` had added to the service that was started. The record may have lost that by the run's end.
    added: BTreeSet<String>,
    works_since: Option<Instant>,
}

impl Run {
    fn is_steady(&self, now: Instant) -> bool {
        self.works_since.is_some_and(|since| now >= since + STEADY)
    }

    fn is_failed_start(&self, ending: Ending, now: Instant) -> bool {
        match ending {
            Ending::Stopped => self.works_since.is_none() && now >= self.began + HOPELESS,
            Ending::Exited => !self.is_steady(now),
            Ending::Failed => self.works_since.is_none(),
        }
    }
}

/// Only the task that runs the service writes to it.
pub(crate) struct StartLog {
    kept: watch::Sender<Starts>,
    run: parking_lot::Mutex<Option<Run>>,
}

impl StartLog {
    /// It blocks.
    pub(crate) fn load(state_dir: &Path) -> Self {
        let kept = read(state_dir).unwrap_or_else(|error| {
            tracing::warn!(%error, "cannot read how the service has last started here: run `standby-runner drill`");
            Starts::default()
        });
        Self { kept: watch::Sender::new(kept), run: None.into() }
    }

    pub(crate) fn begins(&self, in_force: &Amendments) {
        *self.run.lock() =
            Some(Run { began: Instant::now(), added: added_parts(in_force), works_since: None });
    }

    pub(crate) fn works(&self, epoch: u64) {
        if let Some(run) = &mut *self.run.lock() {
            run.works_since = Some(Instant::now());
        }

        let now = Some(unix_time());
        self.kept.send_modify(|kept| {
            let ran_since = if kept.epoch == epoch { kept.ran_since } else { now };
            *kept = Starts { ran_since, epoch, last_ran: now, failed: None };
        });
    }

    /// `reason` is why it has ended.
    pub(crate) fn ended(&self, ending: Ending, reason: String, amendments: &Amendments) {
        self.note_run();

        let Some(run) = self.run.lock().take() else { return };
        if run.is_failed_start(ending, Instant::now()) {
            self.kept.send_modify(|kept| {
                // A start that failed before something was added does not stop counting when that is taken back.
                let earlier = kept.failed.take().filter(|failed| still_counts(failed, amendments));
                let added = earlier.map_or(run.added, |failed| failed.added);
                kept.failed = Some(FailedStart { time: unix_time(), reason, added });
            });
        }
    }

    fn note_run(&self) {
        if self.run.lock().as_ref().is_some_and(|run| run.works_since.is_some()) {
            self.kept.send_modify(|kept| kept.last_ran = Some(unix_time()));
        }
    }

    pub(crate) fn is_steady(&self) -> bool {
        self.run.lock().as_ref().is_some_and(|run| run.is_steady(Instant::now()))
    }

    pub(crate) fn summary(&self, amendments: &Amendments) -> Starts {
        let mut starts = self.kept.borrow().clone();
        starts.failed.take_if(|failed| !still_counts(failed, amendments));
        starts
    }
}

/// A `protect` that makes the service fail takes its additions back. That start then says nothing about the machine.
fn still_counts(failed: &FailedStart, amendments: &Amendments) -> bool {
    failed.added.is_subset(&added_parts(amendments))
}

fn added_parts(Amendments { directories, ports, units, .. }: &Amendments) -> BTreeSet<String> {
    let directories = directories.iter().map(|directory| directory.display().to_string());
    directories.chain(ports.iter().chain(units).cloned()).collect()
}

/// On a task of its own, so that a disk that hangs does not hold the service up.
pub(crate) async fn keep_saving(log: &StartLog, state_dir: &Path) {
    let mut kept = log.kept.subscribe();
    loop {
        if timeout(NOTE_RUN_EVERY, kept.changed()).await.is_err() {
            log.note_run();
            continue;
        }

        // The probes report a disk that fails.
        let starts = kept.borrow_and_update().clone();
        let state_dir = state_dir.to_owned();
        if threads::blocking(move || write(&state_dir, &starts)).await.is_err() {
            sleep(SAVE_AGAIN_AFTER).await;
            kept.mark_changed();
        }
    }
}

fn read(state_dir: &Path) -> io::Result<Starts> {
    match fs::read(state_dir.join(STARTS)) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(Starts::default()),
        bytes => Ok(serde_json::from_slice(&bytes?)?),
    }
}

fn write(state_dir: &Path, starts: &Starts) -> io::Result<()> {
    daemon::durable::write(&state_dir.join(STARTS), &serde_json::to_vec(starts)?, 0o600)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Each time is in seconds since the run began.
    fn has_failed(works_at: Option<u64>, ending: Ending, ends_at: u64) -> bool {
        let began = Instant::now();
        let at = |seconds| began + Duration::from_secs(seconds);
        Run { began, added: BTreeSet::new(), works_since: works_at.map(at) }
            .is_failed_start(ending, at(ends_at))
    }

    #[test]
    fn a_start_has_failed_if_the_service_never_worked_or_gave_up_at_once() {
        assert!(has_failed(None, Ending::Exited, 1));
        assert!(has_failed(None, Ending::Failed, 600));
        assert!(has_failed(Some(10), Ending::Exited, 11));
        assert!(has_failed(None, Ending::Stopped, 120));
    }

    #[test]
    fn only_a_failure_that_came_with_an_addition_goes_with_it() {
        let plain = Amendments::default();
        let with_unit = Amendments { units: ["picky.service".to_owned()].into(), ..Amendments::default() };
        let counts_after = |attempts: &[&Amendments]| {
            let log = StartLog::load(&testkit::TempDir::new());
            for amendments in attempts {
                log.begins(amendments);
                log.ended(Ending::Failed, String::new(), amendments);
            }
            [&with_unit, &plain].map(|now| log.summary(now).failed.is_some())
        };

        assert_eq!(counts_after(&[&with_unit]), [true, false]);
        assert_eq!(counts_after(&[&plain, &with_unit]), [true, true]);
        assert_eq!(counts_after(&[&with_unit, &plain]), [true, true]);
    }

    #[test]
    fn a_start_that_fails_after_its_addition_was_taken_back_does_not_count() {
        let plain = Amendments::default();
        let log = StartLog::load(&testkit::TempDir::new());

        log.begins(&Amendments { units: ["picky.service".to_owned()].into(), ..Amendments::default() });
        log.ended(Ending::Failed, String::new(), &plain);
        assert!(log.summary(&plain).failed.is_none());
    }

    #[test]
    fn a_crash_or_an_early_switchover_says_nothing_about_the_machine() {
        assert!(!has_failed(Some(10), Ending::Exited, 20));
        assert!(!has_failed(Some(10), Ending::Failed, 11));
        assert!(!has_failed(None, Ending::Stopped, 5));
    }
}
