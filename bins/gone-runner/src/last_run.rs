//! What the store tells of the last run of `once`, for `status` and `list`. No I/O.

use std::fmt;

use gone::lease::rules::{Standing, View};
use jiff::Timestamp;
use serde_json::{Value, json};

use crate::ending::{Cause, Ending};
use crate::last_exit;

/// The last run that is over.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LastRun {
    /// Empty if it is not known.
    host: String,
    time: Time,
    /// The exit code and its cause; `None` if the lease ended without them.
    result: Option<(u8, Cause)>,
}

/// Unix time in milliseconds. If the end was not recorded, the fencing token at least tells the start.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Time {
    Ended(u64),
    Began(u64),
}

/// Whether `once` took this lease last. It records its host's name, and all other holders an address with a port.
pub fn is_of_once(lease: &View) -> bool {
    !lease.address.is_empty() && !lease.address.contains(':')
}

impl LastRun {
    /// `note` must have been read after `lease`, because a holder writes it before it releases the lease.
    pub fn of(lease: &View, note: &View) -> Option<Self> {
        let recorded = Self::recorded(note);
        let is_accounted_for = recorded.as_ref().is_some_and(|(token, _)| *token >= lease.token);

        if is_accounted_for || lease.standing == Standing::Held {
            return recorded.map(|(_, run)| run);
        }
        Some(Self { host: lease.address.clone(), time: Time::Began(lease.token), result: None })
    }

    /// The run in the note, and the last lease that the note knows of.
    fn recorded(note: &View) -> Option<(u64, Self)> {
        if let Some(Ending { token, at_ms, code, cause, host }) = Ending::in_note(note) {
            return Some((token, Self { host, time: Time::Ended(at_ms), result: Some((code, cause)) }));
        }

        let (token, code, host) = last_exit::newest_run(note)?;
        Some((token, Self { host, time: Time::Began(token), result: Some((code, Cause::Exited)) }))
    }

    /// Whether its command could not be started.
    pub fn has_not_started(&self) -> bool {
        matches!(self.result, Some((_, Cause::NotStarted)))
    }

    fn outcome(&self) -> &'static str {
        match self.result {
            Some((0, _)) => "succeeded",
            Some((_, Cause::Exited)) => "failed",
            Some((_, cause)) => cause.name(),
            None => "unknown",
        }
    }

    /// The field `last_run`.
    pub fn json(&self) -> Value {
        let (began_at, ended_at) = match self.time {
            Time::Began(at_ms) => (Some(utc(at_ms)), None),
            Time::Ended(at_ms) => (None, Some(utc(at_ms))),
        };

        json!({
            "outcome": self.outcome(),
            "code": self.result.map(|(code, _)| code),
            "host": Some(&self.host).filter(|host| !host.is_empty()),
            "ended_at": ended_at,
            "began_at": began_at,
        })
    }
}

/// For example `failed with code 3 on web1, ended 2027-01-05T03:00:12Z`.
impl fmt::Display for LastRun {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.result {
            Some((0, _)) => write!(f, "succeeded"),
            Some((code, Cause::Exited)) => write!(f, "failed with code {code}"),
            Some((code, Cause::Killed)) => write!(f, "was killed by signal {}", code.saturating_sub(128)),
            Some((_, Cause::TimedOut)) => write!(f, "timed out (--at-most)"),
            Some((_, Cause::Stopped)) => write!(f, "was stopped before it finished"),
            Some((code, Cause::NotStarted)) => write!(f, "could not start (code {code})"),
            None => write!(f, "left no result"),
        }?;
        if !self.host.is_empty() {
            write!(f, " on {}", self.host)?;
        }

        match self.time {
            Time::Ended(at_ms) => write!(f, ", ended {}", utc(at_ms)),
            Time::Began(at_ms) => write!(f, ", began {}", utc(at_ms)),
        }
    }
}

/// RFC 3339, in whole seconds.
fn utc(unix_ms: u64) -> String {
    Timestamp::from_second((unix_ms / 1000).cast_signed()).unwrap_or(Timestamp::MAX).to_string()
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use gone::lease::rules::Seen;

    use super::*;

    fn view(standing: Standing, token: u64, owner: &str, address: &str) -> View {
        View {
            standing,
            token,
            owner: owner.to_owned(),
            address: address.to_owned(),
            expiry: Duration::ZERO,
            remaining: Duration::ZERO,
            seen: Seen(String::new()),
        }
    }

    fn told(standing: Standing, token: u64, remark: &str, text: &str) -> Option<String> {
        let note = view(Standing::Free, 1, &format!("owner {remark}"), text);
        LastRun::of(&view(standing, token, "", "web2"), &note).map(|run| run.to_string())
    }

    #[test]
    fn a_lease_that_ended_after_the_last_note_is_a_run_without_a_result() {
        let success = "7000 0 abcd 0 web1,ended 7000 9000 0 exited web1";
        let succeeded = "succeeded on web1, ended 1970-01-01T00:00:09Z";
        let lost = "left no result on web2, began 1970-01-01T00:01:00Z";

        assert_eq!(told(Standing::Free, 7000, success, "7000 0").unwrap(), succeeded);
        assert_eq!(told(Standing::Held, 60_000, success, "7000 0").unwrap(), succeeded);
        assert_eq!(told(Standing::Quarantine, 60_000, success, "7000 0").unwrap(), lost);
        assert_eq!(told(Standing::Free, 60_000, "", "").unwrap(), lost);
        assert_eq!(told(Standing::Held, 60_000, "", ""), None);
    }

    #[test]
    fn notes_of_older_versions_tell_the_code_and_the_start() {
        let of_0_4 = told(Standing::Free, 7000, "7000 3 abcd 37000 web1", "7000 3");
        assert_eq!(of_0_4.unwrap(), "failed with code 3 on web1, began 1970-01-01T00:00:07Z");

        let of_0_2 = told(Standing::Free, 7000, "", "7000 0");
        assert_eq!(of_0_2.unwrap(), "succeeded, began 1970-01-01T00:00:07Z");
    }
}
