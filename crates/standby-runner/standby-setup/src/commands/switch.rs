//! Moves the founder's service under the runner, once enough machines have joined.
//!
//! The group's record in the store decides which data is the truth. Until it exists, that is the service's own
//! directories, and a failure starts the service on them again. From then on it is the group's copy, which a service
//! that fails at its [first start](crate::commands::first_start) [gets back](crate::commands::put_back).

use std::time::Duration;

use anyhow::{Context, bail};

use crate::commands::first_start::{self, Verdict};
use crate::commands::put_back::PutBack;
use crate::data::state_dir::StateDir;
use crate::group_files::GroupFiles;
use crate::group_files::phase::{FIRST_START, Phase, Role, SWITCHING, Switch};
use crate::offer::protocol::Stage;
use crate::settings::Settings;

const LONGEST_START_OF_RUNNER: Duration = Duration::from_secs(10);

/// After an error, it has to be called again.
pub(crate) fn run(group_files: &GroupFiles, settings: &Settings) -> anyhow::Result<Stage> {
    match group_files.phase()? {
        Phase::Founding | Phase::Switching(Switch::CreateGroup) => begin(group_files, settings),
        Phase::Switching(Switch::FirstStart) => pass_first_start(group_files, settings),
        Phase::Switching(Switch::AwaitCopies) => group_files.start_runner().map(|()| Stage::Switched),
        Phase::Switching(Switch::PutDataBack | Switch::ReleaseService) | Phase::PutBack => {
            PutBack::noted(group_files)?.carry_out(group_files, settings).map(failure)
        }
        Phase::Restoring | Phase::Member | Phase::Witness | Phase::Recovering | Phase::Leaving(_) => {
            bail!("this machine no longer has a service to move under the runner")
        }
    }
}

fn begin(group_files: &GroupFiles, settings: &Settings) -> anyhow::Result<Stage> {
    group_files.write_json(SWITCHING, &true)?;

    if let Err(error) = create_group(group_files, settings)? {
        give_up(group_files, settings)?;
        let ip = settings.addresses().ip();
        return Ok(failure(format!(
            "the service still runs on {ip} alone, because {error:#}; correct that, and run this again"
        )));
    }

    group_files.write_json(FIRST_START, &true)?;
    group_files.set_role(Role::Member)?;
    pass_first_start(group_files, settings)
}

fn pass_first_start(group_files: &GroupFiles, settings: &Settings) -> anyhow::Result<Stage> {
    if let Verdict::Failed(reason) = start_and_watch(group_files, settings)? {
        tracing::error!("putting the plain service back, because {reason}");
        return PutBack::new(group_files, settings, reason)?.carry_out(group_files, settings).map(failure);
    }

    group_files.delete(&[FIRST_START])?;
    tracing::info!("the service runs under the runner now");
    Ok(Stage::Switched)
}

fn failure(explanation: String) -> Stage {
    tracing::error!("{explanation}");
    Stage::Failed(explanation)
}

fn start_and_watch(group_files: &GroupFiles, settings: &Settings) -> anyhow::Result<Verdict> {
    match group_files.host.retry_for(LONGEST_START_OF_RUNNER, || group_files.start_runner()) {
        Ok(()) => first_start::watch(group_files, settings),
        Err(error) => Ok(Verdict::Failed(format!("{error:#}"))),
    }
}

/// Ends the switch once responses wait for two copies, or at once if the group has a witness in place of a third.
pub(crate) fn try_to_finish(group_files: &GroupFiles) -> anyhow::Result<()> {
    let copies = 1 + group_files.joined()?.values().filter(|is_witness| !**is_witness).count();
    let status = group_files.status();

    if copies < 3 || status.min_copies > Some(1) || group_files.raise_min_copies(&status)? {
        group_files.delete(&[SWITCHING])?;
    }
    Ok(())
}

/// The inner error says that the group certainly does not exist, and the outer one that this is unknown.
fn create_group(group_files: &GroupFiles, settings: &Settings) -> anyhow::Result<anyhow::Result<()>> {
    if exists(group_files)? {
        return Ok(Ok(()));
    }

    remove_unused_copy(group_files, settings)?;
    // With one copy required, clients need not wait until a standby has all the data.
    match group_files.call(&["init", "--live", "--min-copies", "1"]) {
        Err(error) if !exists(group_files)? => Ok(Err(error)),
        _ => Ok(Ok(())),
    }
}

fn exists(group_files: &GroupFiles) -> anyhow::Result<bool> {
    let status = group_files.status();
    status.exists.with_context(|| format!("cannot tell whether the group exists: {}", status.advice))
}

/// A copy that has never had a primary is only what an interrupted attempt has read from the service's directories.
pub(crate) fn remove_unused_copy(group_files: &GroupFiles, settings: &Settings) -> anyhow::Result<()> {
    let state_dir = StateDir::of(&group_files.host, settings);
    let copy = group_files.host.runner.copy_in(settings.state_dir());
    let is_unused = copy.is_ok_and(|copy| copy.and_then(|copy| copy.reached).is_none_or(|at| at.epoch == 0));

    state_dir.clear(is_unused.then(|| state_dir.data()).as_slice())
}

fn give_up(group_files: &GroupFiles, settings: &Settings) -> anyhow::Result<()> {
    remove_unused_copy(group_files, settings)?;
    group_files.host.service.resume_alone(settings)?;
    group_files.delete(&[SWITCHING])
}
