//! Decides what follows when a container has exited. No I/O.

use std::time::{Duration, Instant};

use serde_json::{Map, Value};

const FIRST_DELAY: Duration = Duration::from_millis(100);
/// Docker waits for up to a minute. Here clients are waiting meanwhile.
const LONGEST_DELAY: Duration = Duration::from_secs(5);
/// As in Docker, a container that has run for this long has started successfully.
const SUCCESSFUL_RUN: Duration = Duration::from_secs(10);
/// After this time of nothing but failed starts, another machine may do better.
const LONGEST_CRASH_LOOP: Duration = Duration::from_secs(5 * 60);

/// A service's restart policy.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Policy {
    Never,
    OnFailure { most_restarts: Option<u64> },
    Always,
}

/// What to do about a container that does not run.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Reaction {
    /// It has done its job, as a migration does.
    Leave,
    RestartAt(Instant),
    EndProject,
}

/// The restarts of one container, within one run of the project.
#[derive(Debug)]
pub(super) struct Restarts {
    policy: Policy,
    /// Clients cannot be served without it.
    is_vital: bool,
    count: u64,
    last_start: Instant,
    next_delay: Duration,
    failing_since: Option<Instant>,
    due: Option<Instant>,
    /// It has been started, and not been looked at since.
    is_starting: bool,
}

impl Policy {
    pub(super) fn of(service: &Map<String, Value>) -> Self {
        let of_deploy = service.get("deploy").map(|deploy| &deploy["restart_policy"]);
        if let Some(policy) = of_deploy.filter(|policy| policy.is_object()) {
            let condition = policy["condition"].as_str().unwrap_or("any");
            return Self::named(condition, policy["max_attempts"].as_u64());
        }

        let text = service.get("restart").and_then(Value::as_str).unwrap_or_default();
        let (name, limit) = text.split_once(':').unwrap_or((text, ""));
        Self::named(name, limit.parse().ok())
    }

    fn named(name: &str, limit: Option<u64>) -> Self {
        match name {
            "always" | "unless-stopped" | "any" => Self::Always,
            "on-failure" => Self::OnFailure { most_restarts: limit.filter(|limit| *limit > 0) },
            _ => Self::Never,
        }
    }
}

impl Restarts {
    pub(super) fn new(policy: Policy, is_vital: bool, now: Instant) -> Self {
        Self {
            policy,
            is_vital,
            count: 0,
            last_start: now,
            next_delay: FIRST_DELAY,
            failing_since: None,
            due: None,
            is_starting: false,
        }
    }

    /// Call it at each look for as long as the container does not run.
    pub(super) fn exited(&mut self, code: i32, now: Instant) -> Reaction {
        self.is_starting = false;
        if let Some(due) = self.due {
            return Reaction::RestartAt(due);
        }

        let wants_restart = match self.policy {
            Policy::Never => false,
            Policy::OnFailure { most_restarts } => {
                code != 0 && most_restarts.is_none_or(|most| self.count < most)
            }
            Policy::Always => true,
        };
        if !wants_restart {
            return if code == 0 { Reaction::Leave } else { Reaction::EndProject };
        }

        let has_worked = now - self.last_start >= SUCCESSFUL_RUN;
        if has_worked {
            self.next_delay = FIRST_DELAY;
        }
        if has_worked || code == 0 || !self.is_vital {
            self.failing_since = None;
        } else if now - *self.failing_since.get_or_insert(now) >= LONGEST_CRASH_LOOP {
            return Reaction::EndProject;
        }

        let due = now + self.next_delay;
        self.due = Some(due);
        self.next_delay = (self.next_delay * 2).min(LONGEST_DELAY);
        Reaction::RestartAt(due)
    }

    pub(super) fn restarted(&mut self, now: Instant) {
        self.count += 1;
        self.last_start = now;
        self.due = None;
        self.is_starting = true;
    }

    /// Someone else may have started it.
    pub(super) fn runs(&mut self) {
        self.due = None;
        self.is_starting = false;
    }

    /// `None` unless a restart is under way.
    pub(super) fn next_look(&self) -> Option<Instant> {
        self.due.or(self.is_starting.then_some(self.last_start))
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    /// Lets a container exit after each `run`, for an hour at most. Returns the delays, and how it ended.
    fn delays(service: &Value, code: i32, run: Duration) -> (Vec<u128>, Option<Reaction>) {
        let began = Instant::now();
        let mut restarts =
            Restarts::new(Policy::of(service.as_object().unwrap()), service["ports"].is_array(), began);
        let mut now = began;
        let mut delays = Vec::new();

        while now - began < Duration::from_secs(3600) {
            now += run;
            let due = match restarts.exited(code, now) {
                Reaction::RestartAt(due) => due,
                end => return (delays, Some(end)),
            };
            assert_eq!(restarts.exited(code, due), Reaction::RestartAt(due));

            delays.push((due - now).as_millis());
            now = due;
            restarts.restarted(now);
        }
        (delays, None)
    }

    #[test]
    fn a_container_is_restarted_as_its_policy_says() {
        let second = Duration::from_secs(1);
        let twice = json!({"restart": "on-failure:2"});
        let once = json!({"deploy": {"restart_policy": {"condition": "on-failure", "max_attempts": 1}}});

        assert_eq!(delays(&json!({}), 0, second), (vec![], Some(Reaction::Leave)));
        assert_eq!(delays(&json!({"restart": "no"}), 1, second), (vec![], Some(Reaction::EndProject)));
        assert_eq!(delays(&twice, 0, second), (vec![], Some(Reaction::Leave)));
        assert_eq!(delays(&twice, 1, second), (vec![100, 200], Some(Reaction::EndProject)));
        assert_eq!(delays(&once, 1, second), (vec![100], Some(Reaction::EndProject)));
        assert_eq!(delays(&json!({"restart": "unless-stopped"}), 0, second).1, None);
    }

    #[test]
    fn only_a_vital_container_that_never_stays_up_ends_the_project() {
        assert_eq!(delays(&json!({"restart": "always"}), 1, Duration::ZERO).1, None);
        let always = json!({"restart": "always", "ports": []});

        let (waited, end) = delays(&always, 1, Duration::ZERO);
        assert_eq!(waited[..8], [100, 200, 400, 800, 1600, 3200, 5000, 5000]);
        assert_eq!((waited.iter().sum::<u128>() / 60_000, end), (5, Some(Reaction::EndProject)));

        let (waited, end) = delays(&always, 1, SUCCESSFUL_RUN);
        assert_eq!((waited.iter().max(), end), (Some(&100), None));
    }
}
