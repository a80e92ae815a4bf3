//! Moves the founder's service under the runner, once enough machines have joined.
//!
//! The group's record in the store decides which data is the truth. Until it exists, that is the service's own
//! directories, and a failure starts the service on them again. From then on it is the group's copy, which a service
//! that fails its [probation](crate::probation) [gets back](crate::put_back).

use std::time::Duration;

use anyhow::{Context, bail};

use crate::home::Home;
use crate::phase::{PROBATION, Phase, Role, SWITCHING, Switch};
use crate::probation::{self, Verdict};
use crate::protocol::Stage;
use crate::put_back::PutBack;
use crate::settings::Settings;
use crate::state_dir::StateDir;

const LONGEST_START_OF_RUNNER: Duration = Duration::from_secs(10);

/// After an error, it has to be called again.
pub(crate) fn run(home: &Home, settings: &Settings) -> anyhow::Result<Stage> {
    match home.phase()? {
        Phase::Founding | Phase::Switching(Switch::CreateGroup) => begin(home, settings),
        Phase::Switching(Switch::Probation) => pass_probation(home, settings),
        Phase::Switching(Switch::AwaitCopies) => home.start_runner().map(|()| Stage::Switched),
        Phase::Switching(Switch::PutDataBack | Switch::ReleaseService) | Phase::PutBack => {
            PutBack::noted(home)?.carry_out(home, settings).map(failure)
        }
        Phase::Restoring | Phase::Member | Phase::Witness | Phase::Recovering | Phase::Leaving(_) => {
            bail!("this machine no longer has a service to move under the runner")
        }
    }
}

fn begin(home: &Home, settings: &Settings) -> anyhow::Result<Stage> {
    home.write_json(SWITCHING, &true)?;

    if let Err(error) = create_group(home, settings)? {
        give_up(home, settings)?;
        let ip = settings.addresses().ip();
        return Ok(failure(format!(
            "the service still runs on {ip} alone, because {error:#}; correct that, and run this again"
        )));
    }

    home.write_json(PROBATION, &true)?;
    home.set_role(Role::Member)?;
    pass_probation(home, settings)
}

fn pass_probation(home: &Home, settings: &Settings) -> anyhow::Result<Stage> {
    if let Verdict::Failed(reason) = start_on_probation(home, settings)? {
        tracing::error!("putting the plain service back, because {reason}");
        return PutBack::new(home, settings, reason)?.carry_out(home, settings).map(failure);
    }

    home.delete(&[PROBATION])?;
    tracing::info!("the service runs under the runner now");
    Ok(Stage::Switched)
}

fn failure(explanation: String) -> Stage {
    tracing::error!("{explanation}");
    Stage::Failed(explanation)
}

fn start_on_probation(home: &Home, settings: &Settings) -> anyhow::Result<Verdict> {
    match home.host.retry_for(LONGEST_START_OF_RUNNER, || home.start_runner()) {
        Ok(()) => probation::watch(home, settings),
        Err(error) => Ok(Verdict::Failed(format!("{error:#}"))),
    }
}

/// Ends the switch once responses wait for two copies, or at once if the group has a witness in place of a third.
pub(crate) fn try_to_finish(home: &Home) -> anyhow::Result<()> {
    let copies = 1 + home.joined()?.values().filter(|is_witness| !**is_witness).count();
    let status = home.status();

    if copies < 3 || status.min_copies > Some(1) || home.raise_min_copies(&status)? {
        home.delete(&[SWITCHING])?;
    }
    Ok(())
}

/// The inner error says that the group certainly does not exist, and the outer one that this is unknown.
fn create_group(home: &Home, settings: &Settings) -> anyhow::Result<anyhow::Result<()>> {
    if exists(home)? {
        return Ok(Ok(()));
    }

    remove_unused_copy(home, settings)?;
    // With one copy required, clients need not wait until a standby has all the data.
    match home.call(&["init", "--live", "--min-copies", "1"]) {
        Err(error) if !exists(home)? => Ok(Err(error)),
        _ => Ok(Ok(())),
    }
}

fn exists(home: &Home) -> anyhow::Result<bool> {
    let status = home.status();
    status.exists.with_context(|| format!("cannot tell whether the group exists: {}", status.advice))
}

/// A copy that has never had a primary is only what an interrupted attempt has read from the service's directories.
pub(crate) fn remove_unused_copy(home: &Home, settings: &Settings) -> anyhow::Result<()> {
    let state_dir = StateDir::of(&home.host, settings);
    let copy = home.host.runner.copy_in(settings.state_dir());
    let is_unused = copy.is_ok_and(|copy| copy.and_then(|copy| copy.reached).is_none_or(|at| at.epoch == 0));

    state_dir.clear(is_unused.then(|| state_dir.data()).as_slice())
}

fn give_up(home: &Home, settings: &Settings) -> anyhow::Result<()> {
    remove_unused_copy(home, settings)?;
    home.host.service.resume_alone(settings)?;
    home.delete(&[SWITCHING])
}
