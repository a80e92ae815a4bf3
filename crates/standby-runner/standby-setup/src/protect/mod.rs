//! `protect`: makes a directory, a file, a port or a unit follow the service. It succeeds, or leaves the group as it was.
//!
//! Naming a directory or a file in the record only permits the steps that follow, and moves no data by itself. So a
//! command that is killed leaves nothing that takes effect later, and one that fails takes its steps back.

mod group;
mod plan;
mod undo;

use std::path::{Path, PathBuf};

use anyhow::{Context, anyhow};
use standby::Amendments;

use crate::host::Host;
use crate::terminal::spinner;
pub use group::{Examination, Machines, OwnFiles, RunningGroup};
use plan::Plan;
pub use undo::{copy_out_of_mirror, unprotect};

/// If the operator has thought for longer, the machines may have other files by now.
const STILL_FRESH: std::time::Duration = std::time::Duration::from_secs(5);

/// Examines all machines, asks, and returns when the service runs with the additions.
///
/// # Errors
/// Why that is not possible, or has failed. The error says so if the group is not as it was.
pub fn protect(host: &Host, group: &mut dyn RunningGroup, wanted: &Amendments) -> anyhow::Result<()> {
    let mut plan = Plan::make(group, wanted)?;
    plan.show(host);

    let asked = host.clock.elapsed();
    host.operator.confirm()?;
    if host.clock.elapsed() > asked + STILL_FRESH {
        plan = Plan::make(group, wanted)?;
    }

    let before = group.amendments()?;
    let mut attempt = Attempt { host, group, plan, before, has_copied_files: false };
    let Err(failure) = attempt.carry_out() else {
        for directory in &attempt.plan.additions.directories {
            host.say(format!("{} is mirrored now.", directory.display()));
        }
        return Ok(());
    };

    match attempt.take_back() {
        Ok(()) if attempt.has_copied_files => {
            Err(failure.context("`protect` has failed, and has only copied the files"))
        }
        Ok(()) => Err(failure.context("`protect` has failed, and the group is as it was")),
        Err(obstacle) => Err(anyhow!(
            "`protect` has failed ({failure:#}), and cannot take its steps back ({obstacle:#}): see `standby-runner \
             status`, and then run it again, with --undo to take them back"
        )),
    }
}

struct Attempt<'a> {
    host: &'a Host,
    group: &'a mut dyn RunningGroup,
    plan: Plan,
    before: Amendments,
    /// The standbys keep the files from then on, since their runners may restart.
    has_copied_files: bool,
}

impl Attempt<'_> {
    fn carry_out(&mut self) -> anyhow::Result<()> {
        let additions = self.plan.additions.clone();
        let must_work = self.plan.machines.service_works;

        if !additions.directories.is_empty() || !additions.files.is_empty() {
            let mirrored = self.mirrored()?;
            self.group.amend(&|amendments| amendments.permit(&additions, &mirrored))?;
        }
        for directory in &additions.directories {
            self.adopt(directory)?;
            self.group.until_applied(must_work)?;
        }
        self.copy_files()?;

        // From here on, the runners restart by themselves for a port or a unit.
        self.group.amend(&|amendments| amendments.add(&additions))?;
        self.group.until_applied(must_work)
    }

    fn mirrored(&mut self) -> anyhow::Result<Vec<PathBuf>> {
        if self.plan.additions.directories.is_empty() {
            return Ok(Vec::new());
        }
        self.host.retry(|| self.group.mirrored())
    }

    fn adopt(&mut self, directory: &Path) -> anyhow::Result<()> {
        let _progress = spinner(&format!("copying {}", directory.display()));
        let primary = self.plan.machines.primary.clone();
        let Err(failure) = self.group.adopt(&primary, directory) else { return Ok(()) };

        // The primary may have been lost just after the standbys got the directory.
        if self.mirrored().is_ok_and(|mirrored| mirrored.iter().any(|one| one == directory)) {
            return Ok(());
        }
        Err(failure.context(format!("{primary} cannot mirror {}", directory.display())))
    }

    fn copy_files(&mut self) -> anyhow::Result<()> {
        let mut remarks = Vec::new();
        for file in &self.plan.additions.files {
            for standby in &self.plan.machines.standbys {
                let lent = self.group.lend_file(standby, file);
                let kept = lent.with_context(|| format!("cannot copy {} to {standby}", file.display()))?;
                remarks.extend(
                    kept.map(|kept| format!("{standby} has kept its own version as {}.", kept.display())),
                );
            }
        }

        self.has_copied_files = !self.plan.additions.files.is_empty();
        self.group.keep_lent_files()?;
        remarks.iter().for_each(|remark| self.host.say(remark));
        Ok(())
    }

    /// The record must name a directory for as long as the copy has it, so the record comes last.
    fn take_back(&mut self) -> anyhow::Result<()> {
        self.group.return_lent_files();

        let mirrored = self.mirrored()?;
        for directory in
            self.plan.additions.directories.iter().filter(|directory| mirrored.contains(directory))
        {
            self.host.retry(|| undo::release(self.host, self.group, directory))?;
        }

        self.group.amend(&|amendments| amendments.revert(&self.plan.additions, &self.before))?;
        self.group.until_applied(false)?;
        self.give_units_back()
    }

    /// The runners that have restarted with a unit have stopped it, and keep it from starting.
    fn give_units_back(&mut self) -> anyhow::Result<()> {
        for unit in self.plan.additions.units.difference(&self.before.units) {
            for (machine, running) in &self.plan.running_units {
                let given_back =
                    self.host.retry(|| self.group.give_unit_back(machine, unit, running.contains(unit)));
                given_back.with_context(|| format!("{machine} cannot give {unit} back"))?;
            }
        }
        Ok(())
    }
}
