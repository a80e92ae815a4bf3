//! Logs a persistent failure immediately, then at growing intervals. Pure apart from the logging.

use std::time::Duration;

use common::LogThrottle;

/// A message to log.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Report {
    /// The failure has begun or continues.
    Fails {
        /// How long it has lasted.
        lasting: Duration,
        /// The latest error message.
        why: String,
    },
    /// The failure is over.
    Works {
        /// How long it lasted.
        lasted: Duration,
    },
}

/// Throttles the log lines about one failure. Times may come from any monotonic clock.
#[derive(Clone, Debug, Default)]
pub struct OutageLog(Option<Lasting>);

#[derive(Clone, Debug)]
struct Lasting {
    since: Duration,
    throttle: LogThrottle,
    why: String,
}

impl OutageLog {
    /// Records the current error, if any, and returns the message to log. Call it on each change and at the
    /// time given by [`OutageLog::due`].
    pub fn update(&mut self, now: Duration, why: Option<String>) -> Option<Report> {
        let Some(why) = why else {
            return self.0.take().map(|lasting| Report::Works { lasted: now.saturating_sub(lasting.since) });
        };

        let begun = Lasting { since: now, throttle: LogThrottle::default(), why: String::new() };
        self.0.get_or_insert(begun).why = why;
        self.tick(now)
    }

    /// When to log the failure again; `None` if nothing is failing.
    pub fn due(&self) -> Option<Duration> {
        self.0.as_ref().map(|lasting| lasting.throttle.quiet_until())
    }

    /// Returns a reminder if one is due.
    pub fn tick(&mut self, now: Duration) -> Option<Report> {
        let lasting = self.0.as_mut()?;
        lasting.throttle.admit(now)?;
        Some(Report::Fails { lasting: now.saturating_sub(lasting.since), why: lasting.why.clone() })
    }
}

/// Logs the report. `what` names the operation, as in `registering web`.
pub fn log(report: Option<Report>, what: &str) {
    match report {
        None => {}
        Some(Report::Fails { lasting, why }) if lasting.is_zero() => {
            tracing::warn!("{what} failed, retrying: {why}");
        }
        Some(Report::Fails { lasting, why }) => {
            tracing::warn!("{what} has been failing for {} s, retrying: {why}", lasting.as_secs());
        }
        Some(Report::Works { lasted }) => {
            tracing::info!("{what} recovered after {:.1} s", lasted.as_secs_f64());
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(seconds: u64) -> Duration {
        Duration::from_secs(seconds)
    }

    #[test]
    fn a_lasting_failure_is_logged_at_growing_intervals() {
        let mut failures = OutageLog::default();
        assert_eq!(failures.update(at(0), None), None);
        let mut logged = Vec::new();
        for second in 0..2000 {
            if failures.update(at(second), Some("unreachable".into())).is_some() {
                logged.push(second);
            }
        }
        assert_eq!(logged, [0, 10, 30, 70, 150, 310, 610, 910, 1210, 1510, 1810]);
        assert_eq!(failures.update(at(2000), None), Some(Report::Works { lasted: at(2000) }));
        assert_eq!((failures.due(), failures.update(at(2001), None)), (None, None));
        assert_eq!(
            failures.update(at(2002), Some("b".into())),
            Some(Report::Fails { lasting: at(0), why: "b".into() })
        );
    }

    #[test]
    fn the_newest_reason_is_logged() {
        let mut failures = OutageLog::default();
        failures.update(at(0), Some("a".into()));
        assert_eq!(failures.update(at(1), Some("b".into())), None);
        assert_eq!(failures.due(), Some(at(10)));
        assert_eq!(failures.tick(at(10)), Some(Report::Fails { lasting: at(10), why: "b".into() }));
    }
}
