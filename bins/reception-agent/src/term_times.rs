//! Timing of a leadership term: when the command must be stopped before the term ends. Pure.

use std::time::Duration;

use reception::Candidate;
use supervise::Boottime;

/// The safety margin before a term ends: this fraction of the term for clock drift, plus a fixed time for
/// killing processes.
const MARGIN_SHARE: u32 = 100;
const MARGIN_BASE: Duration = Duration::from_millis(50);

/// The time limits of a term.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct TermTimes {
    /// How long a term lasts without a renewal.
    pub lasts: Duration,
    /// Time between SIGTERM and SIGKILL.
    pub grace: Duration,
    /// Time between SIGKILL and the end of the term.
    pub margin: Duration,
}

impl TermTimes {
    /// Derives the margin from the term's length.
    pub fn of(lasts: Duration, grace: Duration) -> Self {
        Self { lasts, grace, margin: lasts / MARGIN_SHARE + MARGIN_BASE }
    }

    /// The longest grace period that leaves time for a renewal and one retry before SIGTERM.
    pub fn longest_grace(&self) -> Duration {
        (self.lasts / 2).saturating_sub(self.margin)
    }

    /// Checks that the grace period and margin leave enough of the term.
    ///
    /// # Errors
    /// A message that gives the longest allowed grace period.
    pub fn check(&self) -> Result<(), String> {
        let most = self.longest_grace();
        if self.grace <= most {
            return Ok(());
        }
        Err(format!(
            "grace {:?} plus the margin {:?} exceeds half of the term ({:?} with this store and ttl), so a \
             failed renewal could not be retried in time; {most:?} is the longest grace allowed",
            self.grace, self.margin, self.lasts
        ))
    }

    /// The deadline by which all of the term's processes must be dead.
    pub fn kill_at(&self, until: Boottime) -> Boottime {
        until.earlier(self.margin)
    }

    /// The token and kill deadline, if the candidate leads at `now` and is not yet within the margin.
    pub fn leads(&self, candidate: &Candidate, now: Boottime) -> Option<(u64, Boottime)> {
        match candidate {
            Candidate::Leading { token, until } => {
                let kill_at = self.kill_at(*until);
                (now < kill_at).then_some((*token, kill_at))
            }
            _ => None,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn nobody_leads_within_the_margin() {
        let terms = TermTimes::of(Duration::from_secs(10), Duration::from_secs(2));
        assert_eq!(terms.margin, Duration::from_millis(150));
        let until = Boottime::from_nanos(10_000_000_000);
        let led = Candidate::Leading { token: 7, until };
        let end = until.earlier(Duration::from_millis(150));
        assert_eq!(terms.leads(&led, end.earlier(Duration::from_nanos(1))), Some((7, end)));
        assert_eq!(terms.leads(&led, end), None);
        assert_eq!(terms.leads(&Candidate::Waiting, end), None);
        let kept = Candidate::Leading { token: 7, until: Boottime::NEVER };
        assert_eq!(terms.leads(&kept, until), Some((7, Boottime::NEVER)));
    }

    #[test]
    fn a_grace_that_leaves_no_second_try_is_refused() {
        let ttl = Duration::from_secs(10);
        assert!(TermTimes::of(ttl, Duration::from_millis(4850)).check().is_ok());
        let problem = TermTimes::of(ttl, Duration::from_millis(4851)).check().unwrap_err();
        assert!(problem.contains("4.85s is the longest"), "{problem}");
    }
}
