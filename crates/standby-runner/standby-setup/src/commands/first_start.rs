//! Decides whether the service has come up under the runner as it ran before.

use std::collections::BTreeSet;
use std::time::Duration;

use anyhow::ensure;
use standby::status::{Activity, Status};

use crate::group_files::GroupFiles;
use crate::host::MOMENT;
use crate::settings::Settings;

/// A service may listen before it finds that it cannot work.
const STEADY: Duration = Duration::from_secs(3);
/// Each primary has an epoch, and gives the service two attempts. This is one for each of three machines.
const MOST_EPOCHS: usize = 3;
/// A machine that is alone keeps its epoch, however often it tries.
const MOST_FAILED_STARTS: usize = 5;
/// Some failures pass, and three machines can fail within a second.
const SHORTEST_WATCH: Duration = Duration::from_secs(20);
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

/// What has been seen of the service so far. No I/O.
#[derive(Default)]
struct Observations {
    /// The last condition and epoch, and since when they have lasted.
    last: Option<(Condition, u64, Duration)>,
    /// They rise by any amount, so only their number tells how often the primary has changed.
    epochs: BTreeSet<u64>,
    /// The time of each start that has failed.
    failed_starts: BTreeSet<u64>,
}

impl Observations {
    /// `now` counts from the beginning of the watch. An error says how the service has failed.
    fn observe(
        &mut self,
        condition: Condition,
        epoch: u64,
        now: Duration,
    ) -> Option<Result<(), &'static str>> {
        let unchanged = self.last.filter(|last| (last.0, last.1) == (condition, epoch));
        let since = unchanged.map_or(now, |(_, _, since)| since);
        self.last = Some((condition, epoch, since));
        self.epochs.extend((epoch > 0).then_some(epoch));

        let has_failed_often =
            self.epochs.len() > MOST_EPOCHS || self.failed_starts.len() > MOST_FAILED_STARTS;
        let keeps_failing = has_failed_often && now >= SHORTEST_WATCH || now > 2 * LONGEST_START;
        let after = |limit: Duration, verdict| (now - since >= limit).then_some(verdict);
        match condition {
            Condition::Works => after(STEADY, Ok(())),
            _ if keeps_failing => Some(Err("it has failed again and again")),
            Condition::NoPrimary => after(LONGEST_WITHOUT_PRIMARY, Err("no runner has started it")),
            Condition::Starting => after(LONGEST_START, Err("it has not started in ten minutes")),
            Condition::LacksPorts => {
                after(LONGEST_WITHOUT_ALL_PORTS, Err("it does not listen on all its ports"))
            }
        }
    }
}

/// Waits for the verdict. It fails if the store does not respond, which says nothing about the service.
pub(crate) fn watch(group_files: &GroupFiles, settings: &Settings) -> anyhow::Result<Verdict> {
    let clock = &group_files.host.clock;
    let began = clock.elapsed();
    let mut last_response = began;
    let mut observations = Observations::default();
    let mut problem = format!("see `journalctl -u {}`", group_files.runner_unit());

    loop {
        let status = group_files.status();
        // An operator who has paused it is at work on it.
        if status.paused == Some(true) {
            return Ok(Verdict::Passed);
        }
        problem = problems_in(&status).unwrap_or(problem);

        for machine in status.machines.iter().filter(|machine| machine.failed_start.is_some()) {
            let runner = &group_files.host.runner;
            let time = runner.failed_start(&group_files.name, settings.secret_file(), &machine.address);
            observations.failed_starts.extend(time);
        }

        if let Some(epoch) = status.epoch {
            last_response = clock.elapsed();
            match observations.observe(
                condition(group_files, settings, &status),
                epoch,
                last_response - began,
            ) {
                Some(Ok(())) => return Ok(Verdict::Passed),
                Some(Err(how)) => return Ok(Verdict::Failed(format!("{how} ({problem})"))),
                None => {}
            }
        }

        let silence = clock.elapsed() - last_response;
        ensure!(silence < LONGEST_WITHOUT_STORE, "cannot watch the service: {}", status.advice);
        clock.sleep(MOMENT);
    }
}

fn condition(group_files: &GroupFiles, settings: &Settings, status: &Status) -> Condition {
    let Some(primary) = status.machines.iter().find(|machine| machine.role == Activity::Primary) else {
        return Condition::NoPrimary;
    };
    let is_here = primary.ip() == Some(settings.addresses().ip());

    if !group_files.service_works(settings, primary) {
        Condition::Starting
    } else if is_here && !group_files.host.service.has_all_ports(settings).unwrap_or(true) {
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

    /// Each look is an epoch and a time in seconds. Returns whether the service has passed at the last.
    fn passes(condition: Condition, looks: &[(u64, u64)]) -> Option<bool> {
        let mut observations = Observations::default();
        let observe =
            |&(epoch, seconds)| observations.observe(condition, epoch, Duration::from_secs(seconds));
        let verdicts: Vec<_> = looks.iter().map(observe).collect();
        verdicts.last()?.map(|verdict| verdict.is_ok())
    }

    #[test]
    fn a_service_passes_once_it_has_worked_for_a_moment_on_one_machine() {
        assert_eq!(passes(Condition::Works, &[(70, 0), (70, 3)]), Some(true));
        assert_eq!(passes(Condition::Works, &[(70, 0), (80, 3)]), None);
    }

    #[test]
    fn a_machine_that_is_alone_fails_by_its_starts() {
        let fails_after = |starts: u64| {
            let mut observations =
                Observations { failed_starts: (0..starts).collect(), ..Observations::default() };
            observations.observe(Condition::Starting, 70, SHORTEST_WATCH).is_some()
        };
        assert!(!fails_after(1) && fails_after(6));
    }

    #[test]
    fn a_slow_start_is_waited_for_and_a_failing_one_is_not() {
        assert_eq!(passes(Condition::Starting, &[(0, 0), (70, 1), (70, 600)]), None);
        assert_eq!(passes(Condition::Starting, &[(70, 1), (70, 700)]), Some(false));
        assert_eq!(passes(Condition::Starting, &[(1, 0), (2, 1), (3, 2), (4, 3)]), None);
        assert_eq!(passes(Condition::Starting, &[(1, 0), (2, 1), (3, 2), (4, 20)]), Some(false));
        assert_eq!(passes(Condition::NoPrimary, &[(0, 0), (0, 60)]), Some(false));
        assert_eq!(passes(Condition::LacksPorts, &[(70, 0), (70, 120)]), Some(false));
    }
}
