//! How far the job is on this host, for the inquiries of `gone-runner step-down`.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Instant;

use gone::message::inquiry::JobState;
use managed_service::Report;
use terminal_text::printable;
use tokio::io::{AsyncBufReadExt as _, AsyncReadExt as _, BufReader};
use tokio::net::unix::pipe;

const LONGEST_REPORT: u64 = 1 << 20;

/// The progress of the latest child. Clones share it.
#[derive(Clone, Debug, Default)]
pub struct Progress(Arc<Mutex<LatestChild>>);

#[derive(Debug, Default)]
struct LatestChild {
    /// The lease that it was started under.
    token: u64,
    stage: Stage,
    has_passed_check: bool,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum Stage {
    Starting,
    Started(Instant),
    #[default]
    Ended,
}

impl Progress {
    fn child(&self) -> MutexGuard<'_, LatestChild> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// A child is being started under this lease.
    pub fn starting(&self, token: u64) {
        *self.child() = LatestChild { token, stage: Stage::Starting, has_passed_check: false };
    }

    /// The command, or all units or containers, have started.
    pub fn started(&self) {
        let mut child = self.child();
        if child.stage == Stage::Starting {
            child.stage = Stage::Started(Instant::now());
        }
    }

    /// Records the result of a health check.
    pub fn checked(&self, is_healthy: bool) {
        self.child().has_passed_check = is_healthy;
    }

    /// The child has not started, has ended, or is being stopped.
    pub fn ended(&self) {
        self.child().stage = Stage::Ended;
    }

    /// The state of the job under the lease `token`. `has_check` is whether it has a health check.
    pub fn state(&self, token: u64, has_check: bool) -> JobState {
        let child = self.child();
        match child.stage {
            _ if child.token != token => JobState::NotRunning,
            Stage::Ended => JobState::NotRunning,
            Stage::Started(at) if child.has_passed_check || !has_check => JobState::Running(at.elapsed()),
            Stage::Started(_) | Stage::Starting => JobState::NotReady,
        }
    }

    /// Reads the reports of a driver until it ends. It runs long before its units or containers have started.
    pub async fn follow_driver(self, reports: pipe::Receiver) {
        let mut lines = BufReader::new(reports.take(LONGEST_REPORT)).lines();
        while let Ok(Some(line)) = lines.next_line().await {
            lines.get_mut().get_mut().set_limit(LONGEST_REPORT);

            match serde_json::from_str(&line) {
                Ok(Report::Started(_)) => self.started(),
                Ok(Report::Requests(requests)) => requests.log_stops(),
                Ok(Report::Ended(reason)) => tracing::error!("{}", printable(&reason)),
                Err(error) => tracing::warn!(%error, "cannot read a report of the service's driver"),
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use tokio::io::AsyncWriteExt as _;

    use super::*;

    fn is_running(state: JobState) -> bool {
        matches!(state, JobState::Running(_))
    }

    #[test]
    fn each_child_has_to_start_and_to_pass_its_check() {
        let progress = Progress::default();
        progress.starting(7);
        assert_eq!(progress.state(7, false), JobState::NotReady);

        progress.started();
        assert!(is_running(progress.state(7, false)));
        assert_eq!(progress.state(7, true), JobState::NotReady);
        assert_eq!(progress.state(8, false), JobState::NotRunning);

        progress.checked(true);
        assert!(is_running(progress.state(7, true)));

        progress.ended();
        progress.started();
        assert_eq!(progress.state(7, true), JobState::NotRunning, "a driver's report may come late");

        progress.starting(7);
        progress.started();
        assert_eq!(progress.state(7, true), JobState::NotReady);
    }

    #[tokio::test]
    async fn units_run_only_once_their_driver_says_so() {
        let started = Report::Started(managed_service::Started::default());
        for (report, has_started) in [(started, true), (Report::Ended("it failed".into()), false)] {
            let (mut driver, reports) = pipe::pipe().unwrap();
            driver.write_all((serde_json::to_string(&report).unwrap() + "\n").as_bytes()).await.unwrap();
            drop(driver);

            let progress = Progress::default();
            progress.starting(7);
            progress.clone().follow_driver(reports).await;
            assert_eq!(is_running(progress.state(7, false)), has_started);
        }
    }
}
