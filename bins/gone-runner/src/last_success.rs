//! Records when a job last succeeded.

use std::sync::Arc;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use gone::LockError;
use gone::keeper;
use gone::lock::{Id, Lock};
use tokio::time::Instant;

use crate::note;

/// Pause between two attempts to read or write the record.
const RETRY_PAUSE: Duration = Duration::from_millis(200);

/// A run that succeeded.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SuccessfulRun {
    /// Its start as Unix time, by its host's clock.
    pub began: Duration,
    /// The name of the host that ran it.
    pub host: String,
}

impl SuccessfulRun {
    fn text(&self) -> String {
        format!("{} {}", self.began.as_millis(), self.host)
    }

    fn parse(text: &str) -> Option<Self> {
        let (began, host) = text.split_once(' ')?;
        Some(Self { began: Duration::from_millis(began.parse().ok()?), host: host.to_owned() })
    }

    /// Whether this run makes another one at `now` unnecessary, for a job with the interval `every`. Measured
    /// from start to start, with 10% slack. A start further in the future than that comes from a wrong clock
    /// and is ignored.
    pub fn is_recent(&self, now: Duration, every: Duration) -> bool {
        let slack = every / 10;
        self.began <= now + slack && now < self.began + every - slack
    }
}

/// Reads and writes the last-success record.
#[derive(Clone, Debug)]
pub struct LastSuccess {
    lock: Arc<dyn Lock>,
    id: Id,
    /// The current run.
    run: SuccessfulRun,
    /// The interval between runs.
    every: Duration,
    expiry: Duration,
    timeout: Duration,
}

/// The current Unix time on this host.
pub fn wall_clock() -> Duration {
    SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default()
}

impl LastSuccess {
    /// For a run that starts now on this host. `id` is the record's id, not the job's.
    pub fn new(
        lock: Arc<dyn Lock>,
        id: Id,
        host: &str,
        every: Duration,
        expiry: Duration,
        timeout: Duration,
    ) -> Self {
        let run = SuccessfulRun { began: wall_clock(), host: host.to_owned() };
        Self { lock, id, run, every, expiry, timeout }
    }

    /// The last successful run, if it makes another one unnecessary. Retries until the timeout.
    ///
    /// # Errors
    /// When the store has not answered by then.
    pub async fn recent(&self) -> Result<Option<SuccessfulRun>, LockError> {
        let deadline = Instant::now() + self.timeout;
        loop {
            let left = deadline.saturating_duration_since(Instant::now()).max(RETRY_PAUSE);
            match keeper::look(self.lock.as_ref(), &self.id, false, left).await {
                Err(_) if Instant::now() + RETRY_PAUSE < deadline => tokio::time::sleep(RETRY_PAUSE).await,
                found => {
                    let run = SuccessfulRun::parse(&found?.address);
                    return Ok(run.filter(|run| run.is_recent(wall_clock(), self.every)));
                }
            }
        }
    }

    /// Records that this run succeeded. Only the holder of the job's lease calls this, so there are no concurrent
    /// writes.
    pub async fn record(&self) {
        let text = self.run.text();
        let recording = async {
            while let Err(error) =
                note::write(self.lock.as_ref(), &self.id, (&text, ""), self.expiry, self.timeout).await
            {
                tracing::warn!(%error, "cannot record the job's success yet, retrying");
                tokio::time::sleep(RETRY_PAUSE).await;
            }
        };
        if tokio::time::timeout(self.timeout, recording).await.is_err() {
            tracing::error!("the job's success was not recorded: it may run again before --every has passed");
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn success_is_recent_for_nine_tenths_of_the_period() {
        let minutes = |minutes: u64| Duration::from_secs(60 * minutes);
        let (run, every) = (SuccessfulRun { began: minutes(1000), host: "a b".into() }, minutes(60));
        assert_eq!(SuccessfulRun::parse(&run.text()), Some(run.clone()));
        for (now, young) in
            [(1000, true), (1053, true), (1054, false), (1060, false), (994, true), (993, false)]
        {
            assert_eq!(run.is_recent(minutes(now), every), young, "at {now}");
        }
        assert_eq!(SuccessfulRun::parse("tcp://10.0.0.7:41903"), None);
        assert_eq!(SuccessfulRun::parse(""), None);
    }
}
