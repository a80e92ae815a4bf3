//! Restarts a further unit by itself, where its own `Restart=` would have. No I/O.
//!
//! A worker may exit after some jobs on purpose, or fail because its database is still starting. That must neither
//! restart the whole service nor move it to another machine. The first unit is the service itself, so its end, like
//! the death of any unit by a signal, is left to the runner.

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

use super::state::{EXITED, Unit};

const PAUSE: Duration = Duration::from_secs(2);
/// Of one unit, in one run of the service.
const MOST_FAILURES: u32 = 3;

/// A unit's `Restart=`, before the runner's drop-in overrides it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Policy {
    after_success: bool,
    after_failure: bool,
}

impl Policy {
    /// `text` has the unit's file and its drop-ins, in their order.
    pub(super) fn parse(text: &str) -> Self {
        let mut options = text.lines().filter_map(|line| line.split_once('='));
        let last = options.rfind(|(key, _)| key.trim() == "Restart");
        let value = last.map_or("no", |(_, value)| value.trim());

        Self {
            after_success: matches!(value, "always" | "on-success"),
            after_failure: matches!(value, "always" | "on-failure"),
        }
    }
}

#[derive(Default)]
struct Helper {
    policy: Policy,
    failures: u32,
    /// When it is to start again, if it has ended.
    due: Option<Instant>,
}

impl Helper {
    fn may_restart(&self, unit: &Unit) -> bool {
        match unit.get("Result") {
            "success" => self.policy.after_success,
            "timeout" if unit.get("RuntimeMaxUSec") != "infinity" => self.policy.after_failure,
            "exit-code" if unit.get("ExecMainCode") == EXITED => {
                self.policy.after_failure && self.failures < MOST_FAILURES
            }
            _ => false,
        }
    }
}

/// What to do about the units that have ended.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct Pending {
    /// They are to be started now.
    pub(super) due: Vec<String>,
    /// They will be started later.
    pub(super) waiting: Vec<String>,
}

/// The further units of one run.
#[derive(Default)]
pub(super) struct Restarts(BTreeMap<String, Helper>);

impl Restarts {
    pub(super) fn new(policies: impl IntoIterator<Item = (String, Policy)>) -> Self {
        let helper = |(name, policy)| (name, Helper { policy, ..Helper::default() });
        Self(policies.into_iter().map(helper).collect())
    }

    /// The end of a unit that this names is not that of the service. The `excused` units are left as they are.
    pub(super) fn pending(&mut self, units: &[Unit], excused: &BTreeSet<String>, now: Instant) -> Pending {
        let mut pending = Pending::default();
        let is_any_starting = units.iter().any(Unit::is_changing);

        for unit in units {
            let Some(helper) = self.0.get_mut(unit.name()) else { continue };
            let has_ended = unit.is_stopped() && !unit.is_changing() && !excused.contains(unit.name());
            if !has_ended || !helper.may_restart(unit) {
                helper.due = None;
                continue;
            }

            let due = *helper.due.get_or_insert(now + PAUSE);
            if now < due || is_any_starting {
                pending.waiting.push(unit.name().to_owned());
                continue;
            }

            helper.due = None;
            helper.failures += u32::from(unit.get("Result") == "exit-code");
            pending.due.push(unit.name().to_owned());
        }
        pending
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const DATABASE: &str = "Id=db ActiveState=active";
    const FAILED: &str = "ActiveState=failed Result=exit-code ExecMainCode=1";

    /// What becomes of the worker at each look, with a pause between two: `w`aits, is `d`ue, or `e`nds the service.
    fn course(restart: &str, database: &str, worker: &str, looks: u32) -> String {
        let policy = Policy::parse(&format!("Restart=no\n#Restart=always\nRestart = {restart}\n"));
        let mut restarts = Restarts::new([("worker".to_owned(), policy)]);
        let units = Unit::parse_all(&format!("{database}\n\nId=worker {worker}").replace(' ', "\n"));
        let began = Instant::now();

        let look = |number| match restarts.pending(&units, &BTreeSet::new(), began + PAUSE * number) {
            Pending { due, .. } if due == ["worker"] => 'd',
            Pending { waiting, .. } if waiting == ["worker"] => 'w',
            _ => 'e',
        };
        (0..looks).map(look).collect()
    }

    #[test]
    fn a_worker_that_ends_on_purpose_is_restarted_as_often_as_its_policy_says() {
        let finished = "ActiveState=inactive Result=success";
        let expired = "ActiveState=failed Result=timeout RuntimeMaxUSec=5min";

        assert_eq!(course("always", DATABASE, finished, 10), "wdwdwdwdwd");
        assert_eq!(course("always", DATABASE, expired, 10), "wdwdwdwdwd");
        assert_eq!(course("on-failure", DATABASE, finished, 1), "e");
    }

    #[test]
    fn a_worker_that_fails_waits_for_its_database_and_gets_three_more_attempts() {
        assert_eq!(course("always", "Id=db ActiveState=activating", FAILED, 4), "wwww");
        assert_eq!(course("on-failure", DATABASE, FAILED, 7), "wdwdwde");
        assert_eq!(course("no", DATABASE, FAILED, 1), "e");
        assert_eq!(course("always", DATABASE, "ActiveState=failed Result=signal ExecMainCode=2", 1), "e");
    }
}
