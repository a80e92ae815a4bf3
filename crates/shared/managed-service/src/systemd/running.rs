//! One run of the units: their start, their restarts, and what others ask of them.

use std::path::Path;
use std::time::{Duration, Instant};

use anyhow::ensure;

use super::requests::{Asked, Ledger};
use super::restarts::{Pending, Policy, Restarts};
use super::state::{Unit, Watch};
use super::{Units, check_fenced, files, names_of, show, systemctl, text_of};
use crate::dpkg::Dpkg;
use crate::manager::{Manager, Progress, runner_variables};
use crate::report::{Activity, Requests};
use crate::slice::Slice;
use crate::tool::Tool;

/// Nothing else tells the driver that a stopped unit has been started.
const LOOK_AT_STOPPED_EVERY: Duration = Duration::from_millis(300);

pub(crate) struct RunningUnits {
    units: Units,
    slice: Slice,
    directory: String,
    watch: Watch,
    restarts: Restarts,
    ledger: Ledger,
    /// As of the last look.
    requests: Requests,
}

impl Units {
    /// `directory` has the drop-ins.
    pub(crate) fn in_slice(self, slice: Slice, directory: String) -> RunningUnits {
        RunningUnits {
            watch: Watch::new(&self.started),
            restarts: Restarts::default(),
            ledger: Ledger::default(),
            requests: Requests::default(),
            units: self,
            slice,
            directory,
        }
    }
}

impl RunningUnits {
    /// The watched units, each with what it was last asked to do.
    fn look(&self) -> anyhow::Result<Vec<(Unit, Asked)>> {
        let with_witness = |unit: &String| {
            let witness = files::witness_of(&self.slice, unit);
            [witness.clone(), unit.clone(), witness]
        };
        let names: Vec<String> = self.units.watched.iter().flat_map(with_witness).collect();
        let shown = show(&names)?;
        ensure!(shown.len() == names.len(), "systemd has not shown all units");

        let mut units = Vec::new();
        for [before, unit, after] in shown.as_chunks().0 {
            let mut asked = Asked::of(unit, before, after);
            if asked == Asked::ToStop && self.has_lost_its_ground(unit)? {
                asked = Asked::ToRun(String::new());
            }
            units.push((unit.clone(), asked));
        }
        Ok(units)
    }

    /// systemd itself stops a unit that is bound to a device or another service which has ended. Nobody has asked for that.
    fn has_lost_its_ground(&self, unit: &Unit) -> anyhow::Result<bool> {
        let outside: Vec<String> =
            unit.related("BindsTo").filter(|name| !self.units.all.contains(name)).collect();
        Ok(show(&outside)?.iter().any(|other| other.get("ActiveState") != "active"))
    }

    fn restarts_of(&self, units: &[Unit]) -> Restarts {
        let Units { first, started, .. } = &self.units;
        let is_further =
            |unit: &&Unit| unit.name() != first && started.iter().any(|name| name == unit.name());

        // Without a policy, the unit's end is that of the service, which the runner then restarts.
        let policy = |unit: &Unit| (unit.name().to_owned(), Policy::parse(&text_of(unit, &Path::to_owned)));
        Restarts::new(units.iter().filter(is_further).map(policy))
    }
}

impl Manager for RunningUnits {
    fn start(&mut self) -> anyhow::Result<()> {
        self.units = self.units.find_again()?;
        self.units.take_over(&self.directory, &self.slice)?;

        let units = show(&self.units.all)?;
        units.iter().try_for_each(|unit| check_fenced(unit, &self.slice))?;
        self.watch = Watch::new(&self.units.started);
        self.restarts = self.restarts_of(&units);
        self.ledger = Ledger::new(&self.units.started, self.slice.owner() == crate::STANDBY);

        let quoted = |value: &str| value.replace('\\', "\\\\").replace('"', "\\\"");
        let variables =
            runner_variables().into_iter().map(|(name, value)| format!("{name}=\"{}\"\n", quoted(&value)));
        self.slice.write_private(files::ENVIRONMENT, &variables.collect::<String>())?;

        // Earlier failures count towards a unit's limit of starts. This fails for a unit that is not loaded.
        let _ = systemctl(&["reset-failed"], &self.units.all).output();
        systemctl(&["start", "--no-block"], &[self.slice.target()]).output().map(drop)
    }

    fn progress(&mut self) -> anyhow::Result<Progress> {
        let looked = self.look()?;
        let is_upgrading = Dpkg::of_this_machine().is_some_and(|dpkg| dpkg.is_at_work());
        let verdict = self.ledger.follow(&looked, is_upgrading);
        self.requests = verdict.requests;

        let units: Vec<Unit> = looked.into_iter().map(|(unit, _)| unit).collect();
        let mut excused = verdict.excused;
        let Pending { mut due, waiting } = self.restarts.pending(&units, &excused, Instant::now());
        excused.extend(due.iter().chain(&waiting).cloned());
        due.extend(verdict.due);

        let progress = self.watch.judge(&units, &excused);
        let is_settled = due.is_empty() && waiting.is_empty() && !verdict.is_pending;
        if is_settled || matches!(progress, Progress::Ended { .. }) {
            return Ok(progress);
        }

        if !due.is_empty() {
            start_again(&due)?;
        }
        Ok(Progress::Changing)
    }

    fn requests(&self) -> Requests {
        self.requests.clone()
    }

    fn next_look(&self) -> Option<Instant> {
        let awaits_start = self.requests.activity == Activity::Down || !self.requests.stopped.is_empty();
        awaits_start.then(|| Instant::now() + LOOK_AT_STOPPED_EVERY)
    }

    fn stop_command(&self) -> Tool {
        self.units.stop_in_order(&self.slice)
    }

    fn reload(&mut self) -> bool {
        let mut units = show(&self.units.started).unwrap_or_default();
        units.retain(|unit| unit.get("CanReload") == "yes" && !unit.is_stopped());

        // A reload that fails is in the unit's journal, and leaves the service running.
        !units.is_empty() && systemctl(&["reload", "--no-block"], &names_of(&units)).output().is_ok()
    }
}

fn start_again(units: &[String]) -> anyhow::Result<()> {
    let _ = systemctl(&["reset-failed"], units).output();
    systemctl(&["start", "--no-block"], units).output().map(drop)
}
