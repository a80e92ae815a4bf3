//! Decides whether the service has come up under the runner as it ran before.

use std::time::Duration;

use anyhow::ensure;
use standby::status::{Activity, Status};

use crate::home::Home;
use crate::host::MOMENT;
use crate::settings::Settings;

/// A service may listen before it finds that it cannot work.
const STEADY: Duration = Duration::from_secs(3);
/// Each primary has an epoch, and gives the service two attempts. This is one for each of three machines.
const MOST_EPOCHS: u64 = 3;
const LONGEST_WITHOUT_PRIMARY: Duration = Duration::from_secs(60);
const LONGEST_WITHOUT_ALL_PORTS: Duration = Duration::from_secs(120);
/// A little more than the runner gives a service to start.
pub(crate) const LONGEST_START: Duration = Duration::from_secs(630);
const LONGEST_WITHOUT_STORE: Duration = Duration::from_secs(60);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Condition {
    NoPrimary,
    Starting,
    /// It works, but has fewer ports than before.
    LacksPorts,
    Works,
}

#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Verdict {
    Passed,
    /// With the end of a sentence.
    Failed(String),
}

/// `lasted` is the time for which the service has been in this condition, in this epoch.
fn verdict(condition: Condition, epoch: u64, lasted: Duration) -> Option<Result<(), &'static str>> {
    match condition {
        Condition::Works => (lasted >= STEADY).then_some(Ok(())),
        _ if epoch > MOST_EPOCHS => Some(Err("it has failed again and again")),
        Condition::NoPrimary => {
            (lasted >= LONGEST_WITHOUT_PRIMARY).then_some(Err("no runner has started it"))
        }
        Condition::Starting => (lasted >= LONGEST_START).then_some(Err("it has not started in ten minutes")),
        Condition::LacksPorts => {
            (lasted >= LONGEST_WITHOUT_ALL_PORTS).then_some(Err("it does not listen on all its ports"))
        }
    }
}

/// Waits for the verdict. It fails if the store does not respond, which says nothing about the service.
pub(crate) fn watch(home: &Home, settings: &Settings) -> anyhow::Result<Verdict> {
    let clock = &home.host.clock;
    let began = clock.elapsed();
    let mut last_response = began;
    let mut last_change = (began, None);
    let mut problem = format!("see `journalctl -u {}`", home.runner_unit());

    loop {
        let status = home.status();
        let now = clock.elapsed();
        // An operator who has paused it is at work on it.
        if status.paused == Some(true) {
            return Ok(Verdict::Passed);
        }
        problem = problems_in(&status).unwrap_or(problem);

        let present = status.epoch.map(|epoch| (condition(home, settings, &status), epoch));
        if present != last_change.1 {
            last_change = (now, present);
        }
        if let Some((condition, epoch)) = present {
            last_response = now;
            match verdict(condition, epoch, now - last_change.0) {
                Some(Ok(())) => return Ok(Verdict::Passed),
                Some(Err(how)) => return Ok(Verdict::Failed(format!("{how} ({problem})"))),
                None if now - began > 2 * LONGEST_START => {
                    return Ok(Verdict::Failed(format!("it does not keep running ({problem})")));
                }
                None => {}
            }
        }

        ensure!(now - last_response < LONGEST_WITHOUT_STORE, "cannot watch the service: {}", status.advice);
        clock.sleep(MOMENT);
    }
}

fn condition(home: &Home, settings: &Settings, status: &Status) -> Condition {
    let Some(primary) = status.machines.iter().find(|machine| machine.role == Activity::Primary) else {
        return Condition::NoPrimary;
    };
    let is_here = primary.ip() == Some(settings.addresses().ip());

    if !home.service_works(settings, primary) {
        Condition::Starting
    } else if is_here && !home.host.service.has_all_ports(settings).unwrap_or(true) {
        Condition::LacksPorts
    } else {
        Condition::Works
    }
}

/// What the first machine that has any reports.
fn problems_in(status: &Status) -> Option<String> {
    let machine =
        status.machines.iter().find(|machine| machine.responds() && !machine.problems.is_empty())?;
    Some(format!("on {}: {}", machine.address, machine.problems.join("; ")))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_slow_start_is_waited_for_and_a_failing_one_is_not() {
        let passes = |condition, epoch, seconds| {
            verdict(condition, epoch, Duration::from_secs(seconds)).map(|verdict| verdict.is_ok())
        };

        assert_eq!([passes(Condition::Works, 1, 1), passes(Condition::Works, 9, 3)], [None, Some(true)]);
        assert_eq!(
            [passes(Condition::Starting, 3, 600), passes(Condition::Starting, 4, 0)],
            [None, Some(false)]
        );
        assert_eq!(passes(Condition::Starting, 1, 700), Some(false));
        assert_eq!(
            [passes(Condition::NoPrimary, 0, 30), passes(Condition::NoPrimary, 0, 60)],
            [None, Some(false)]
        );
        assert_eq!(passes(Condition::LacksPorts, 1, 120), Some(false));
    }
}
