//! A running group, as a simulated `protect` reaches it.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context, anyhow, ensure};
use service_needs::{Errand, FileCopy};
use standby::{Amendments, Supply};

use super::files::Node;
use super::trial::{Process, run_process};
use super::world::{STATE_DIR, World};
use crate::commands::protect::{Examination, Machines, OwnFiles, RunningGroup, copy_out_of_mirror};
use crate::host::Clock;

const STAGE: &str = "/var/lib/standby-runner/wiki/data/.standby-runner-stage";

fn address(world: &World, machine: usize) -> String {
    format!("{}:7160", world.machines[machine].ip)
}

impl Process {
    fn number_of(&self, wanted: &str) -> anyhow::Result<usize> {
        self.in_world(|world| {
            world.record().linked.iter().copied().find(|machine| address(world, *machine) == wanted)
        })
        .context("it does not respond")
    }

    /// Runs the primary's part of a call. A mishap may end that, and leave the command alive.
    fn on_primary<T>(
        &self,
        primary: &str,
        work: impl FnOnce(&Self) -> anyhow::Result<T>,
    ) -> anyhow::Result<T> {
        let machine = self.number_of(primary)?;
        ensure!(self.in_world(|world| world.record().primary) == Some(machine), "it is not the primary now");

        let runner = Self::new(&self.trial(), machine);
        let answer = run_process(|| {
            let result = work(&runner);
            runner.step("the primary answers", |_| {});
            runner.in_world(|_| result)
        });
        answer.ok_or_else(|| anyhow!("the connection has ended"))?
    }

    /// One change of the mirror, which reaches all copies or none.
    fn replicate(&self, name: &str, change: impl Fn(&mut super::files::Files)) {
        self.step(name, |world| {
            for machine in world.record().linked.clone() {
                change(&mut world.machines[machine].files);
                world.machines[machine].files.sync(STATE_DIR);
            }
        });
    }

    fn check_is_recorded(&self, directory: &Path) -> anyhow::Result<()> {
        let is_recorded = self.in_world(|world| world.record().amendments.directories.contains(directory));
        is_recorded.then_some(()).context("the group's record does not have that directory")
    }
}

impl RunningGroup for Process {
    fn machines(&mut self) -> anyhow::Result<Machines> {
        self.in_world(|world| {
            let record = world.record();
            let primary = record.primary.context("the group has no primary")?;
            let standbys = record.linked.iter().filter(|machine| **machine != primary);
            let absent = record.copies.values().filter(|ip| world.machine_at(**ip).is_none());

            Ok(Machines {
                primary: address(world, primary),
                standbys: standbys.map(|machine| address(world, *machine)).collect(),
                absent: absent.map(|ip| format!("{ip}:7160")).collect(),
                service_works: true,
            })
        })
    }

    fn amendments(&mut self) -> anyhow::Result<Amendments> {
        Ok(self.in_world(|world| world.record().amendments.clone()))
    }

    fn amend(&mut self, change: &dyn Fn(&mut Amendments)) -> anyhow::Result<()> {
        self.step("amend the record", |world| change(&mut world.record_mut().amendments));
        Ok(())
    }

    fn examine(&mut self, machine: &str, wanted: &Amendments, _bytes: u64) -> anyhow::Result<Examination> {
        let machine = self.number_of(machine)?;
        self.in_world(|world| {
            let primary = world.record().primary.context("the group has no primary")?;
            let mirrored = world.mirrored_on(machine);
            let mut resolved = wanted.clone();
            resolved
                .directories
                .retain(|directory| !mirrored.iter().any(|outer| directory.starts_with(outer)));

            let own_files = |directory: &PathBuf| {
                let files = world.machines[machine].files.tree(directory.to_str().unwrap()).into_iter();
                let paths = files
                    .filter(|(_, node)| *node != Node::Directory)
                    .map(|(rest, _)| format!("{}{rest}", directory.display()));
                let only_here = paths.filter(|path| world.machines[primary].files.get(path).is_none());
                OwnFiles {
                    directory: directory.clone(),
                    only_here: only_here.map(PathBuf::from).collect(),
                    differing: Vec::new(),
                }
            };
            Ok(Examination {
                own_files: resolved.directories.iter().map(own_files).collect(),
                resolved,
                ..Examination::default()
            })
        })
    }

    fn mirrored(&mut self) -> anyhow::Result<Vec<PathBuf>> {
        self.in_world(|world| {
            Ok(world.mirrored_on(world.record().primary.context("the group has no primary")?))
        })
    }

    fn adopt(&mut self, primary: &str, directory: &Path) -> anyhow::Result<()> {
        self.on_primary(primary, |runner| {
            runner.check_is_recorded(directory)?;
            let directory = directory.to_str().unwrap();
            let own = runner.look(|machine| machine.files.tree(directory));

            for (rest, node) in &own {
                runner.replicate(&format!("stage {directory}{rest}"), |files| {
                    files.put(&format!("{STAGE}{rest}"), node.clone())
                });
            }
            runner.replicate(&format!("give {directory} its place"), |files| {
                files.remove(STAGE);
                own.iter().for_each(|(rest, node)| {
                    files.put(&format!("{STATE_DIR}/data{directory}{rest}"), node.clone())
                });
            });
            Ok(())
        })
    }

    fn release(&mut self, primary: &str, directory: &Path) -> anyhow::Result<Option<PathBuf>> {
        self.on_primary(primary, |runner| {
            runner.check_is_recorded(directory)?;
            assert!(runner.in_world(|world| world.record().amendments.dropped.contains(directory)));
            let aside = copy_out_of_mirror(&runner.host(), STATE_DIR.as_ref(), directory)?;

            let in_copy = format!("{STATE_DIR}/data{}", directory.display());
            runner.replicate(&format!("withdraw {in_copy}"), |files| files.remove(&in_copy));
            Ok(aside)
        })
    }

    fn plan_supplies(&mut self, _machine: &str, supplies: &BTreeSet<Supply>) -> anyhow::Result<Vec<String>> {
        panic!("{supplies:?}: accounts are not simulated")
    }

    fn supply(&mut self, _machine: &str, supplies: &BTreeSet<Supply>) -> anyhow::Result<Vec<String>> {
        panic!("{supplies:?}: accounts and images are not simulated")
    }

    fn run_errand(&mut self, _machine: &str, _errand: &Errand) -> anyhow::Result<()> {
        Ok(())
    }

    fn lend_file(
        &mut self,
        _machine: &str,
        file: &Path,
        _copy: &FileCopy,
    ) -> anyhow::Result<Option<PathBuf>> {
        panic!("{file:?}: single files are not simulated")
    }

    fn keep_lent_files(&mut self) -> anyhow::Result<()> {
        Ok(())
    }

    fn return_lent_files(&mut self) {}

    fn give_unit_back(&mut self, _machine: &str, unit: &str, _starts: bool) -> anyhow::Result<()> {
        panic!("{unit}: further units are not simulated")
    }

    fn until_applied(&mut self, must_work: bool) -> anyhow::Result<()> {
        while self.machines().is_err() {
            self.sleep(Duration::from_secs(1));
        }

        let mirrored = self.mirrored()?;
        let fails = self
            .in_world(|world| world.fatal_directory.as_ref().is_some_and(|fatal| mirrored.contains(fatal)));
        ensure!(!(must_work && fails), "the service has failed");
        Ok(())
    }
}
