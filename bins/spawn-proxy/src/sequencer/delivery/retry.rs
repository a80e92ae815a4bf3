//! Retry policy: whether a write is resent to a node, after what back-off, and when it becomes a dead letter.
//! Pure.
//!
//! - An attempt has failed if the node refused the write (5xx, 408, 425, 429) or gave no answer. Any other
//!   answer ends the delivery.
//! - The pause doubles with each failure. A `Retry-After` replaces it, unless it is shorter than the first
//!   pause. After many failures in a row the node gets one write at a time.
//! - Failures count against the write if the node passes a health check and has answered something else
//!   meanwhile. After `max_attempts` of them the write becomes a dead letter.
//! - If a refused write holds up all others, [`Schedule`](super::schedule::Schedule) tries the next one
//!   instead.
//! - 429 says to wait, and never counts against the write.

use std::time::{Duration, SystemTime};

use common::Backoff;
use http::StatusCode;
use http1::Fields;
use rand::RngExt;
use rand::rngs::SmallRng;

use crate::config::ordering::Ordering;
use crate::upstream::pool::ExchangeError;
use crate::upstream::state::OutcomeCounts;

/// The pause after the first failure.
pub const FIRST_PAUSE: Duration = Duration::from_millis(100);
/// The pause after an attempt without a response, if the next one is the last. It outlasts a restart of workers,
/// and is short because later writes wait too.
pub(super) const PAUSE_BEFORE_LAST_ATTEMPT: Duration = Duration::from_millis(1500);
/// After this many consecutive failures the node gets one write at a time.
const PROBE_AFTER: u32 = 8;
/// The longest `Retry-After` that is honoured with `path` ordering, where few other writes have to wait.
const LONGEST_RETRY_AFTER: Duration = Duration::from_secs(3600);

/// Outcome of an attempt.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum AttemptOutcome {
    /// The write is finished at this node: accepted, rejected or dropped.
    Finished,
    /// The node refused the write or did not answer: it is sent again, not before `retry_after` if the node
    /// sent one.
    Failed {
        /// The node's `Retry-After`.
        retry_after: Option<Duration>,
    },
    /// The write is to be sent again after a 429, which says nothing against it.
    Throttled {
        /// The node's `Retry-After`.
        retry_after: Option<Duration>,
    },
    /// The write was not sent, so this does not count as an attempt.
    Unsent,
}

/// Whether an answer with this status ends the delivery. With any other status the node refused the write,
/// and it is sent again.
pub fn is_final(status: StatusCode) -> bool {
    let again = [StatusCode::REQUEST_TIMEOUT, StatusCode::TOO_EARLY, StatusCode::TOO_MANY_REQUESTS];
    !status.is_server_error() && !again.contains(&status)
}

/// Whether the node may have received the whole write, although there was no answer.
pub fn was_sent(error: &ExchangeError) -> bool {
    !matches!(
        error,
        ExchangeError::Connect { .. }
            | ExchangeError::TimedOut { connecting: true, .. }
            | ExchangeError::Body(_)
    )
}

/// The `Retry-After` of an answer (RFC 9110, 10.2.3): seconds, or an HTTP date. With `global` or `causal`
/// ordering, other writes wait for this one, so it is capped at the maximum back-off.
pub(super) fn retry_after(
    fields: &Fields,
    now: SystemTime,
    ordering: Ordering,
    backoff: Backoff,
) -> Option<Duration> {
    let value = fields.text("retry-after")?.trim();
    let requested = match value.parse::<u64>() {
        Ok(seconds) => Duration::from_secs(seconds),
        Err(_) => httpdate::parse_http_date(value).ok()?.duration_since(now).unwrap_or_default(),
    };

    let longest = match ordering {
        Ordering::Path => LONGEST_RETRY_AFTER,
        Ordering::Global | Ordering::Causal => backoff.longest(),
    };
    Some(requested.min(longest))
}

/// The attempts to deliver one write to one node.
#[derive(Debug)]
pub(super) struct Attempts {
    /// Attempts so far. The next one has the next number.
    pub(super) sent: u32,
    /// Failures that count against the write.
    pub(super) failures: u32,
    /// Failures since the node last failed a health check, for the back-off.
    in_a_row: u32,
    /// Failures that will count if the node turns out to be healthy.
    suspected: Option<SuspectedFailures>,
    /// No attempt before this time: the node sent `Retry-After`.
    not_before: Duration,
    /// The node has responded to the last attempt with 429.
    is_throttled: bool,
}

impl Attempts {
    /// Starts with the numbers that the log has stored.
    pub(super) fn new(sent: u32, failures: u32) -> Self {
        Self { sent, failures, in_a_row: 0, suspected: None, not_before: Duration::ZERO, is_throttled: false }
    }

    /// An attempt begins. `outcome_counts` are the node's counts so far.
    pub(super) fn begin(&mut self, outcome_counts: OutcomeCounts) {
        self.sent += 1;
        self.suspected.get_or_insert(SuspectedFailures { before: outcome_counts, failures: 0 });
    }

    /// Records a failed attempt. Returns when the next one is due.
    pub(super) fn failed(
        &mut self,
        node: &mut NodeFailures,
        retry_after: Option<Duration>,
        now: Duration,
        backoff: Backoff,
        rng: &mut SmallRng,
    ) -> Duration {
        // A `Retry-After` shorter than the first pause is ignored.
        let honoured = retry_after.filter(|wait| *wait >= backoff.first());
        self.not_before = honoured.map(|wait| now + wait).unwrap_or_default();

        node.in_a_row = node.in_a_row.saturating_add(1);
        let pause_of_node = backoff.pause(node.in_a_row.saturating_sub(PROBE_AFTER), rng.random());
        node.probe_at = self.not_before.max(now + pause_of_node);

        let pause = backoff.pause(self.in_a_row, rng.random());
        self.in_a_row = self.in_a_row.saturating_add(1);
        self.is_throttled = false;
        if let Some(suspected) = &mut self.suspected {
            suspected.failures += 1;
        }

        if honoured.is_some() { self.not_before } else { now + pause }
    }

    /// The last attempt was throttled, so the failures that do not count yet never will.
    pub(super) fn throttled(&mut self) {
        self.suspected = None;
        self.is_throttled = true;
    }

    /// Records a failed attempt that was made ahead of earlier writes. This write still waits for those.
    pub(super) fn failed_instead(&mut self) {
        self.in_a_row = self.in_a_row.saturating_add(1);
    }

    /// Whether `max_attempts` consecutive attempts have failed. The cause may be the write or the node.
    pub(super) fn are_suspect(&self, max_attempts: u32) -> bool {
        self.in_a_row >= max_attempts && !self.is_throttled
    }

    /// Whether the node's recovery may cut the back-off short: not before the node's `Retry-After` has
    /// passed.
    pub(super) fn may_go(&self, now: Duration) -> bool {
        self.not_before <= now
    }

    /// The node failed a health check: failures in the meantime do not count against the write.
    pub(super) fn node_failed_check(&mut self, in_flight: bool, outcome_counts: OutcomeCounts) {
        self.suspected = in_flight.then_some(SuspectedFailures { before: outcome_counts, failures: 0 });
        self.in_a_row = 0;
    }

    /// The node passed a health check. Returns whether the write becomes a dead letter.
    ///
    /// Suspected failures are counted or dropped, depending on how the node answered other requests in the
    /// meantime. If there were none, they stay suspected, unless this is the `only` pending write and has
    /// failed too often: then the health check alone decides.
    pub(super) fn node_passed_check(
        &mut self,
        outcome_counts: OutcomeCounts,
        only: bool,
        max_attempts: u32,
    ) -> bool {
        if let Some(suspected) = self.suspected {
            let counted = self.failures + suspected.failures;
            match suspected.verdict(outcome_counts) {
                Verdict::Unknown if !(only && counted >= max_attempts) => {}
                Verdict::Unknown | Verdict::NodeWasHealthy => {
                    self.failures = counted;
                    self.suspected = None;
                }
                Verdict::NodeWasFailing => self.suspected = None,
            }
        }
        self.failures >= max_attempts
    }
}

/// Failures of one write that are not yet attributed to the write or the node.
#[derive(Debug, Clone, Copy)]
struct SuspectedFailures {
    /// The node's outcome counts before the first of these attempts.
    before: OutcomeCounts,
    failures: u32,
}

/// Whether failures count against the write.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Verdict {
    /// The node answered something else meanwhile.
    NodeWasHealthy,
    /// The node failed everything else meanwhile, too.
    NodeWasFailing,
    /// The node got no other requests, so the health check is the only evidence.
    Unknown,
}

impl SuspectedFailures {
    /// Attributes the failures, once the node has passed a health check.
    fn verdict(&self, now: OutcomeCounts) -> Verdict {
        let fine = now.fine - self.before.fine;
        let others = (now.failed - self.before.failed).saturating_sub(self.failures.into());
        match (fine, others) {
            (0, 0) => Verdict::Unknown,
            (0, _) => Verdict::NodeWasFailing,
            _ => Verdict::NodeWasHealthy,
        }
    }
}

/// A node's consecutive failures, across all writes.
#[derive(Debug, Default)]
pub(super) struct NodeFailures {
    in_a_row: u32,
    probe_at: Duration,
}

impl NodeFailures {
    /// The node has answered.
    pub(super) fn answered(&mut self) {
        self.in_a_row = 0;
    }

    /// The node passes its health check again: it can be probed at once.
    pub(super) fn node_recovered(&mut self) {
        self.probe_at = Duration::ZERO;
    }

    /// When the next probe is due; `None` below `PROBE_AFTER` consecutive failures.
    pub(super) fn probe_at(&self) -> Option<Duration> {
        (self.in_a_row >= PROBE_AFTER).then_some(self.probe_at)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const BACKOFF: Backoff = Backoff::new(FIRST_PAUSE, Duration::from_secs(5));

    #[test]
    fn retry_after_is_seconds_or_a_date() {
        let now = SystemTime::UNIX_EPOCH + Duration::from_secs(784_111_777 - 30);
        let pause = |value: &'static str| {
            let mut fields = Fields::default();
            fields.push("Retry-After", value);
            retry_after(&fields, now, Ordering::Path, BACKOFF)
        };
        assert_eq!(pause("7"), Some(Duration::from_secs(7)));
        assert_eq!(pause("Sun, 06 Nov 1994 08:49:37 GMT"), Some(Duration::from_secs(30)));
        assert_eq!(pause("Tue, 06 Nov 1990 08:49:37 GMT"), Some(Duration::ZERO));
        assert_eq!(pause("soon"), None);
        let mut fields = Fields::default();
        assert_eq!(retry_after(&fields, now, Ordering::Path, BACKOFF), None);
        fields.push("Retry-After", "7200");
        assert_eq!(retry_after(&fields, now, Ordering::Path, BACKOFF), Some(LONGEST_RETRY_AFTER));
        assert_eq!(retry_after(&fields, now, Ordering::Global, BACKOFF), Some(BACKOFF.longest()));
    }

    #[test]
    fn failures_count_by_how_the_node_answered_other_writes() {
        let before = OutcomeCounts { fine: 5, failed: 2 };
        let suspected = SuspectedFailures { before, failures: 2 };
        let at = |fine, failed| suspected.verdict(OutcomeCounts { fine, failed });
        assert_eq!(at(5, 4), Verdict::Unknown);
        assert_eq!(at(5, 5), Verdict::NodeWasFailing);
        assert_eq!(at(6, 9), Verdict::NodeWasHealthy);
    }

    #[test]
    fn failures_of_a_failing_node_make_no_dead_letter() {
        let after_check = |fine, failed| {
            let mut attempts = Attempts::new(3, 0);
            attempts.suspected = Some(SuspectedFailures { before: OutcomeCounts::default(), failures: 3 });
            let is_dead = attempts.node_passed_check(OutcomeCounts { fine, failed }, true, 3);
            (is_dead, attempts.failures)
        };
        assert_eq!(after_check(0, 4), (false, 0), "the node failed another request too");
        assert_eq!(after_check(1, 4), (true, 3), "the node answered another request");
    }
}
