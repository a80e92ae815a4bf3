//! The units and cron jobs that use the service's files without being a part of it. Each must run where those are.

use std::collections::BTreeSet;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use managed_service::Service;
use serde::{Deserialize, Serialize};
use terminal_text::word;

use super::bounds::insert_name;
use super::{Check, Group, Here, Kind, Member, Needs};
use crate::coverage::Coverage;
use crate::finding::{Errand, FileCopy, Remedy};
use crate::flaw::Flaw;
use crate::jobs::guard::ENABLED_TIMERS;
use crate::jobs::{Job, JobId, Placement};
use crate::uses::Use;

const MOST_NAMED: usize = 8;

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct Jobs {
    /// Those that were seen at work on the service's files. Others name them in their commands.
    visiting_jobs: BTreeSet<JobId>,
    /// All of this machine.
    #[serde(skip)]
    all: Arc<[Job]>,
    /// Those among them that name the service's files.
    #[serde(skip)]
    naming: BTreeSet<JobId>,
}

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct Users {
    jobs: Vec<Job>,
    /// The service consists of units, so another can become a part of it.
    takes_units: bool,
}

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct Wanted {
    jobs: BTreeSet<JobId>,
}

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct Lacking {
    missing_jobs: BTreeSet<JobId>,
}

impl Kind for Jobs {
    type Needs = Users;
    type Question = Wanted;
    type Answer = Lacking;
    const CHECKS: &[Check] = &[("jobs_follow", follow_the_service), ("jobs_follow", are_on_all_machines)];

    fn note(&mut self, used: &Use) {
        match used {
            Use::Job(id) => insert_name(&mut self.visiting_jobs, id.clone()),
            Use::Schedule { all, naming } => {
                self.all = all.clone();
                self.naming = naming.clone();
            }
            _ => {}
        }
    }

    fn needs(&self, coverage: &Coverage) -> Users {
        let uses_files = |job: &&Job| self.naming.contains(&job.id) || self.visiting_jobs.contains(&job.id);
        let is_settled = |job: &&Job| {
            let is_accepted = job
                .subjects()
                .iter()
                .any(|subject| coverage.ignores(subject) || coverage.declared.undecided.contains(subject));
            // From then on it is compared like any file, so that it can also be changed or removed everywhere.
            let was_copied = job.placement == Placement::Guarded
                && coverage
                    .equal_files()
                    .any(|file| job.files.contains(file) || job.guard_file.as_ref() == Some(file));
            is_accepted || was_copied
        };

        Users {
            jobs: self.all.iter().filter(uses_files).filter(|job| !is_settled(job)).cloned().collect(),
            takes_units: matches!(coverage.service, Service::Units(_)),
        }
    }

    fn question(all: &[&Needs]) -> Wanted {
        let jobs = all.iter().flat_map(|needs| &needs.jobs.jobs);
        Wanted { jobs: jobs.filter(|job| runs_everywhere(job)).map(|job| job.id.clone()).collect() }
    }

    fn answer(&self, question: &Wanted, _: &mut Here<'_>) -> io::Result<Lacking> {
        let is_missing = |id: &&JobId| self.all.iter().all(|job| job.id != **id);
        Ok(Lacking { missing_jobs: question.jobs.iter().filter(is_missing).cloned().collect() })
    }
}

fn runs_everywhere(job: &Job) -> bool {
    matches!(job.placement, Placement::Housekeeping | Placement::Guarded)
}

fn all_jobs(group: &Group) -> impl Iterator<Item = (&Member, &Job)> {
    group.members.iter().flat_map(|member| member.needs.jobs.jobs.iter().map(move |job| (member, job)))
}

fn follow_the_service(group: &Group) -> Vec<Flaw> {
    let mut copied = BTreeSet::new();
    let mut flaws = Vec::new();

    for (member, job) in all_jobs(group).filter(|(_, job)| !runs_everywhere(job)) {
        let (advice, mut remedies) = adoption(member, job);
        // Of a job that several machines have, the first one's version counts.
        remedies
            .retain(|remedy| !matches!(remedy, Remedy::Copy { file, .. } if !copied.insert(file.clone())));

        let text = format!(
            "{} on {} uses the service's files, but does not follow the service: {advice}, or {}.",
            job.in_words(),
            member.address,
            job.subjects()[0].way_to_accept()
        );
        flaws.push(Flaw::stated(text).settled_by(remedies));
    }
    Flaw::at_most(MOST_NAMED, flaws)
}

/// The advice, and the steps of `protect`.
fn adoption(member: &Member, job: &Job) -> (String, Vec<Remedy>) {
    let by_protect = "run `standby-runner protect`".to_owned();

    // Only its owner knows whether it replaces the other.
    if let Some(twin) = &job.twin {
        let advice = format!(
            "its command is also in {}, so to keep it from running twice, set its times there and remove this line",
            word(twin)
        );
        return (advice, Vec::new());
    }

    match (&job.id, &job.guard_file) {
        // It may be an agent that manages this machine, and so has to run on each.
        (JobId::Unit(unit), _) if job.placement == Placement::Packaged && member.needs.jobs.takes_units => (
            format!("install it on every machine and run `standby-runner protect --unit {}`", word(unit)),
            Vec::new(),
        ),
        (JobId::Unit(unit), _) if member.needs.jobs.takes_units => {
            let units = if job.triggers.is_empty() { std::slice::from_ref(unit) } else { &job.triggers };
            let added = units.iter().map(|name| Remedy::Unit { name: name.clone() });
            (by_protect, copies(member, job.files.iter().cloned()).chain(added).collect())
        }
        (_, Some(file)) => {
            let guard = Remedy::Errand {
                machine: member.address.clone(),
                errand: Errand::GuardJob { file: file.clone() },
            };
            (by_protect, copies(member, files_with_links(job).chain([file.clone()])).chain([guard]).collect())
        }
        (_, None) => (
            "put it on every machine, with `standby-runner exec --if-primary --` before its command"
                .to_owned(),
            Vec::new(),
        ),
    }
}

/// With the links that enable its timers.
fn files_with_links(job: &Job) -> impl Iterator<Item = PathBuf> {
    job.files.iter().cloned().chain(job.triggers.iter().map(|timer| Path::new(ENABLED_TIMERS).join(timer)))
}

fn copies(source: &Member, files: impl Iterator<Item = PathBuf>) -> impl Iterator<Item = Remedy> {
    files.map(|file| Remedy::Copy {
        file,
        copy: FileCopy { source: source.address.clone(), is_removal: false },
    })
}

fn are_on_all_machines(group: &Group) -> Vec<Flaw> {
    let mut flaws = Vec::new();

    for (machine, inventory) in group.answers() {
        for id in &inventory.jobs.missing_jobs {
            let Some((source, job)) = all_jobs(group).find(|(_, job)| job.id == *id) else { continue };
            flaws.push(Flaw::stated(format!(
                "{} on {} works on the service's files, and {} does not run it: install and enable it there, or {}.",
                job.in_words(),
                source.address,
                machine.address,
                job.subjects()[0].way_to_accept()
            )));
        }
    }
    Flaw::at_most(MOST_NAMED, flaws)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::coverage::tests::coverage;
    use crate::jobs::tests::cron_job;

    fn timer() -> Job {
        let mut job = cron_job("");
        job.id = JobId::Unit("pack.service".into());
        job.triggers = vec!["pack.timer".into()];
        job.files = ["/etc/systemd/system/pack.timer".into()].into();
        job
    }

    fn remedies(job: &Job, takes_units: bool) -> Vec<Remedy> {
        let member = |address: &str| {
            let jobs = Users { jobs: vec![job.clone()], takes_units };
            Member { address: address.into(), needs: Needs { jobs, ..Needs::default() }, ..Member::default() }
        };
        let group = Group { members: vec![member("m0"), member("m1")], ..Group::default() };
        follow_the_service(&group).into_iter().flat_map(|flaw| flaw.remedies).collect()
    }

    #[test]
    fn a_job_counts_once_it_is_seen_at_work_and_until_it_is_gone_or_accepted() {
        let mut jobs = Jobs::default();
        jobs.note(&Use::Schedule { all: [timer()].into(), naming: BTreeSet::new() });
        assert!(jobs.needs(&coverage(&[])).jobs.is_empty());

        jobs.note(&Use::Job(timer().id));
        assert_eq!(jobs.needs(&coverage(&[])).jobs, [timer()]);
        assert!(jobs.needs(&coverage(&["pack.timer"])).jobs.is_empty());

        jobs.note(&Use::Schedule { all: [].into(), naming: BTreeSet::new() });
        assert!(jobs.needs(&coverage(&[])).jobs.is_empty());
    }

    #[test]
    fn a_timer_becomes_a_part_of_a_service_of_units_with_the_primarys_files() {
        let [copy, added @ ..] = &remedies(&timer(), true)[..] else { panic!() };

        assert!(matches!(copy, Remedy::Copy { copy, .. } if copy.source == "m0"));
        assert!(added.iter().all(|remedy| *remedy == Remedy::Unit { name: "pack.timer".into() }));
    }

    #[test]
    fn a_command_that_was_adopted_with_other_times_is_not_adopted_again() {
        let mut job = cron_job("pack");
        job.twin = Some("/etc/cron.d/nightly-00000002".into());
        assert!(remedies(&job, true).is_empty());
    }

    #[test]
    fn any_other_job_gets_a_guard_on_each_machine_that_has_it() {
        for job in [timer(), cron_job("pack")] {
            let guards =
                remedies(&job, false).into_iter().filter(|remedy| matches!(remedy, Remedy::Errand { .. }));
            assert_eq!(guards.count(), 2);
        }
    }
}
