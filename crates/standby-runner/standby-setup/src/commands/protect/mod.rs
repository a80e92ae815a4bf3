//! `protect`: makes a directory, a file, a port or a unit follow the service. It succeeds, or leaves the group as it was.
//!
//! Naming a directory or a file in the record only permits the steps that follow, and moves no data by itself. So a
//! command that is killed leaves nothing that takes effect later, and one that fails takes its steps back.

mod group;
mod plan;
mod undo;
mod wish;

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use anyhow::{Context, anyhow};
use service_needs::Remedy;
use standby::Amendments;

use crate::host::Host;
use crate::host::terminal::spinner;
pub use group::{Examination, Machines, OwnFiles, RunningGroup};
use plan::Plan;
pub use undo::{copy_out_of_mirror, unprotect};
pub use wish::Wish;

/// If the operator has thought for longer, the machines may have other files by now.
const STILL_FRESH: std::time::Duration = std::time::Duration::from_secs(5);

/// Examines all machines, asks, and returns when the service runs with the additions.
///
/// # Errors
/// Why that is not possible, or has failed. The error says so if the group is not as it was.
pub fn protect(host: &Host, group: &mut dyn RunningGroup, wish: &Wish) -> anyhow::Result<()> {
    let mut plan = Plan::make(group, wish)?;
    plan.show(host);

    let asked = host.clock.elapsed();
    host.operator.confirm()?;
    if host.clock.elapsed() > asked + STILL_FRESH {
        plan = Plan::make(group, wish)?;
    }

    let before = group.amendments()?;
    let mut attempt = Attempt { host, group, plan, before, has_copied_files: false };
    let Err(failure) = attempt.carry_out() else {
        for directory in &attempt.plan.additions.directories {
            host.say(format!("{} is mirrored now.", directory.display()));
        }
        if attempt.plan.changes_primary() {
            host.say(
                "The primary has changed too. To restart the service with that, run `standby-runner pause` and \
                 `standby-runner resume`.",
            );
        }
        return Ok(());
    };

    match attempt.take_back() {
        Ok(()) if attempt.has_copied_files => {
            Err(failure.context("`protect` has failed, and has only copied the files"))
        }
        Ok(()) if !attempt.plan.supplies.is_empty() || !attempt.plan.errands.is_empty() => Err(failure
            .context("`protect` has failed, and has at most changed accounts and jobs, and added empty directories and images")),
        Ok(()) => Err(failure.context("`protect` has failed, and the group is as it was")),
        Err(obstacle) => Err(anyhow!(
            "`protect` has failed ({failure:#}), and cannot take its steps back ({obstacle:#}): see `standby-runner \
             status`, and then run it again, with --undo to take them back"
        )),
    }
}

/// Like [`protect`], for those of these remedies that no machine refuses. `manual` are the findings that have none.
///
/// # Errors
/// The same.
pub fn settle(
    host: &Host,
    group: &mut dyn RunningGroup,
    remedies: &BTreeSet<Remedy>,
    mut manual: Vec<String>,
) -> anyhow::Result<()> {
    let mut wish = Wish::default();
    for part in Wish::parts_of(remedies) {
        match Plan::make(group, &part) {
            Ok(_) => wish.add(part),
            Err(refusal) => manual.push(format!("{}: {refusal:#}.", part.subject())),
        }
    }

    host.say_list("These findings are left to you:", &manual);
    if wish.is_empty() {
        host.say("There is nothing that `protect` could do.");
        return Ok(());
    }
    protect(host, group, &wish)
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

        self.supply()?;
        if !additions.directories.is_empty() || !additions.files.is_empty() {
            let mirrored = self.mirrored()?;
            self.group.amend(&|amendments| amendments.permit(&additions, &mirrored))?;
        }
        for directory in &additions.directories {
            self.adopt(directory)?;
            self.group.until_applied(must_work)?;
        }
        self.run_errands()?;
        self.copy_files()?;

        // From here on, the runners restart by themselves for a port or a unit.
        self.group.amend(&|amendments| {
            amendments.add(&additions);
            amendments.supplies.clear();
        })?;
        self.group.until_applied(must_work)
    }

    /// These steps only add to a machine, so they are not taken back.
    fn supply(&mut self) -> anyhow::Result<()> {
        let all: BTreeSet<_> = self.plan.supplies.values().flatten().cloned().collect();
        if all.is_empty() {
            return Ok(());
        }
        self.group.amend(&|amendments| amendments.supplies.clone_from(&all))?;

        for (machine, supplies) in &self.plan.supplies {
            let progress = spinner(&format!("preparing {machine}"));
            let remarks =
                self.group.supply(machine, supplies).with_context(|| format!("cannot prepare {machine}"))?;
            drop(progress);
            remarks.iter().for_each(|remark| self.host.say(format!("On {machine}: {remark}")));
        }
        Ok(())
    }

    /// Each leaves its machine in a state that needs no taking back. The record names their files already.
    fn run_errands(&mut self) -> anyhow::Result<()> {
        if self.plan.errands.is_empty() {
            return Ok(());
        }
        let supplies: BTreeSet<_> =
            self.plan.errands.iter().flat_map(|(_, errand)| errand.permission().supplies).collect();
        self.group.amend(&|amendments| amendments.supplies.clone_from(&supplies))?;

        for (machine, errand) in &self.plan.errands {
            self.group
                .run_errand(machine, errand)
                .with_context(|| format!("the step \"{errand}\" has failed on {machine}"))?;
        }
        Ok(())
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
        let Machines { primary, standbys, .. } = &self.plan.machines;

        for (file, copy) in &self.plan.copies {
            for machine in standbys.iter().chain([primary]).filter(|machine| **machine != copy.source) {
                let lent = self.group.lend_file(machine, file, copy);
                let kept = lent.with_context(|| format!("cannot copy {} to {machine}", file.display()))?;
                remarks.extend(
                    kept.map(|kept| format!("{machine} has kept its own version as {}.", kept.display())),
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

        self.group.amend(&|amendments| {
            amendments.revert(&self.plan.additions, &self.before);
            amendments.supplies.clear();
        })?;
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
