//! One run of the units: their start, their restarts, and the upgrades of their packages.

use std::io::Write;
use std::time::Instant;

use super::restarts::{Pending, Policy, Restarts};
use super::state::{Unit, Watch};
use super::{Units, check_fenced, files, names_of, show, systemctl};
use crate::dpkg::Dpkg;
use crate::manager::{Manager, Progress, runner_variables};
use crate::slice::Slice;
use crate::tool::Tool;

const LARGEST_UNIT_FILE: u64 = 1 << 20;

pub(crate) struct RunningUnits {
    units: Units,
    slice: Slice,
    directory: String,
    watch: Watch,
    restarts: Restarts,
    /// A package's script has stopped a unit, and has not started it again yet.
    awaits_upgrade: bool,
}

impl Units {
    /// `directory` has the drop-ins.
    pub(crate) fn in_slice(self, slice: Slice, directory: String) -> RunningUnits {
        RunningUnits {
            watch: Watch::new(&self.started),
            restarts: Restarts::default(),
            awaits_upgrade: false,
            units: self,
            slice,
            directory,
        }
    }
}

impl RunningUnits {
    /// A package stops its unit before it replaces the program, and starts it afterwards. A restart in between would
    /// run the old program for good. Returns whether the units are not to be judged now.
    fn sit_out_upgrade(&mut self, units: &[Unit]) -> anyhow::Result<bool> {
        let stopped = self.watch.stopped_on_request(units);
        let is_upgrading =
            !stopped.is_empty() && Dpkg::of_this_machine().is_some_and(|dpkg| dpkg.is_at_work());
        let was_upgrading = std::mem::replace(&mut self.awaits_upgrade, is_upgrading);

        if is_upgrading && !was_upgrading {
            let _ = writeln!(
                std::io::stderr(),
                "{} stays stopped while packages are upgraded",
                stopped.join(", ")
            );
        }

        // A package does not start a unit that is not enabled.
        let is_left_stopped = was_upgrading && !is_upgrading && !stopped.is_empty();
        if is_left_stopped {
            start_again(&stopped)?;
        }
        Ok(is_upgrading || is_left_stopped)
    }

    fn restarts_of(&self, units: &[Unit]) -> Restarts {
        let Units { first, started, .. } = &self.units;
        let is_further =
            |unit: &&Unit| unit.name() != first && started.iter().any(|name| name == unit.name());

        let policy = |unit: &Unit| {
            // Without a policy, the unit's end is that of the service, which the runner then restarts.
            let texts = unit.files().into_iter().map(|file| text_file::read(&file, LARGEST_UNIT_FILE));
            let text = texts.collect::<Result<Vec<_>, _>>().unwrap_or_default().join("\n");
            (unit.name().to_owned(), Policy::parse(&text))
        };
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

        let quoted = |value: &str| value.replace('\\', "\\\\").replace('"', "\\\"");
        let variables =
            runner_variables().into_iter().map(|(name, value)| format!("{name}=\"{}\"\n", quoted(&value)));
        self.slice.write_private(files::ENVIRONMENT, &variables.collect::<String>())?;

        // Earlier failures count towards a unit's limit of starts. This fails for a unit that is not loaded.
        let _ = systemctl(&["reset-failed"], &self.units.all).output();
        systemctl(&["start", "--no-block"], &[self.slice.target()]).output().map(drop)
    }

    fn progress(&mut self) -> anyhow::Result<Progress> {
        let mut units = show(&self.units.watched)?;
        if self.sit_out_upgrade(&units)? {
            return Ok(Progress::Changing);
        }

        let pending = self.restarts.pending(&units, Instant::now());
        let is_pending =
            |unit: &Unit| pending.due.iter().chain(&pending.waiting).any(|name| name == unit.name());
        units.retain(|unit| !is_pending(unit));

        let progress = self.watch.judge(&units);
        if pending == Pending::default() || matches!(progress, Progress::Ended { .. }) {
            return Ok(progress);
        }

        if !pending.due.is_empty() {
            start_again(&pending.due)?;
        }
        Ok(Progress::Changing)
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
