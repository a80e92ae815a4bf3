//! Compares this machine with the one that invites it, and makes it equal.

use std::path::Path;

use anyhow::ensure;
use managed_service::{ImagePlan, Service, Tool, sockets};
use service_needs::{REPLACED_FILES, SingleFile};

use super::accounts::Corrections;
use super::firewall;
use crate::offer::compatibility::{Candidate, Comparison, Compatibility};
use crate::offer::offered_files::{self, OfferedFile};
use crate::offer::requirements::Requirements;
use crate::settings::{Settings, plan_of};

pub(super) struct ThisMachine;

impl Compatibility for ThisMachine {
    fn requirements(&self, settings: &Settings, top: &Path) -> anyhow::Result<Requirements> {
        // `setup` has refused such a firewall unless its owner has accepted that, and it must not keep machines out.
        let admission = firewall::admission(settings).inspect_err(|error| {
            tracing::warn!("cannot tell other machines whom the firewall admits: {error:#}")
        });
        Requirements::of_this_machine(settings, top, admission.ok())
    }

    fn file(&self, settings: &Settings, index: usize) -> anyhow::Result<SingleFile> {
        offered_files::read(settings, index)
    }

    fn compare(&self, candidate: &Candidate<'_>) -> anyhow::Result<Comparison> {
        let Candidate { settings, wanted, .. } = candidate;
        let inviter = candidate.inviter.to_string();

        let files = needed_files(wanted)?;
        let additions = wanted.engine.as_ref().map(|needs| needs.check(&inviter)).transpose()?;
        let awaits_files = files.iter().any(|file| file.may_define(&settings.service()));
        let differences = wanted.check(settings, &inviter, awaits_files)?;
        let corrections = corrections(candidate, &files)?;

        Ok(Comparison {
            files: files.iter().map(|file| file.summary.path.clone()).collect(),
            renamed: files
                .iter()
                .filter(|file| file.meets_directory())
                .map(|file| file.summary.path.clone())
                .collect(),
            accounts: corrections.changes.iter().map(ToString::to_string).collect(),
            kept_for_containers: corrections.kept_for_containers().into_iter().collect(),
            restarted_units: corrections.units.into_iter().collect(),
            additions: additions.unwrap_or_default(),
            differences,
        })
    }

    fn adapt(
        &self,
        candidate: &Candidate<'_>,
        fetch: &dyn Fn(usize) -> anyhow::Result<SingleFile>,
    ) -> anyhow::Result<Vec<String>> {
        let Candidate { settings, wanted, .. } = candidate;

        // The files need their owners.
        let files = needed_files(wanted)?;
        let mut remarks = corrections(candidate, &files)?.apply()?;

        for offered in files {
            let path = offered.summary.path.display();
            let file = fetch(offered.index)?;
            ensure!(
                file.summary() == offered.summary,
                "{path} has just changed on the inviting machine: run this again"
            );

            if offered.meets_directory() {
                // The service may be at work in it. One whose definition has yet to be copied is not.
                settings.plan().map_or(Ok(()), |plan| plan.retire())?;
                remarks.push(format!(
                    "This machine's own {path} is now {}.",
                    offered.rename_directory()?.display()
                ));
            }
            if let Some(kept) = file.install(Path::new(REPLACED_FILES))? {
                remarks.push(format!("This machine's own {path} is now {}.", kept.display()));
            }
        }

        // Also if no file was needed, since an earlier run may have ended just before this.
        if !wanted.files.is_empty() && matches!(settings.service(), Service::Units(_)) {
            Tool::new("systemctl").with(["daemon-reload"]).output()?;
        }

        // Only now can it be told whether the copied files make a service.
        let plan = settings.plan()?;
        if let Some(needs) = &wanted.engine {
            needs.provide()?;
            // If this fails, the runner stops the containers, with a warning that somebody has started them.
            let _ = plan.retire();
        }
        Ok(remarks)
    }

    fn plan_images(
        &self,
        wanted: &mut Requirements,
        kept: &[&str],
        accepts_others: bool,
    ) -> anyhow::Result<ImagePlan> {
        wanted
            .engine
            .as_mut()
            .map_or(Ok(ImagePlan::default()), |needs| needs.plan_images(kept, accepts_others))
    }

    fn load_image(&self, file: &Path) -> anyhow::Result<()> {
        managed_service::load_image(file)
    }

    fn taken_port(&self, settings: &Settings) -> anyhow::Result<Option<u16>> {
        // Units whose files have yet to be copied do not run, but the others may.
        let plans = match settings.service() {
            Service::Units(units) => {
                units.into_iter().map(|unit| plan_of(settings.id(), &Service::Units(vec![unit]))).collect()
            }
            _ => vec![settings.plan()],
        };
        if plans.iter().flatten().any(|plan| plan.running_parts().is_ok_and(|parts| !parts.is_empty())) {
            return Ok(None);
        }

        let listeners = sockets::listeners();
        Ok(settings.port_numbers().find(|port| listeners.iter().any(|socket| socket.port == *port)))
    }
}

fn needed_files(wanted: &Requirements) -> anyhow::Result<Vec<&OfferedFile>> {
    let mut needed = Vec::new();
    for file in &wanted.files {
        if file.is_needed_here()? {
            needed.push(file);
        }
    }
    Ok(needed)
}

fn corrections(candidate: &Candidate<'_>, files: &[&OfferedFile]) -> anyhow::Result<Corrections> {
    let owners = files.iter().flat_map(|file| file.summary.owners()).collect();
    Corrections::plan(&candidate.wanted.accounts, &owners, candidate.settings, &candidate.other_groups)
}
