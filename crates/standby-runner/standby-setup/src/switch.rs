//! Moves the founder's service under the runner, once enough machines have joined.
//!
//! The group's record in the store is the point of no return. Until it exists, the service's own directories are the
//! truth, and a failure starts the service on them again. From then on, only the runner may start it.

use anyhow::Context;

use crate::home::{Home, Role, SWITCHING};
use crate::protocol::Stage;
use crate::settings::Settings;
use crate::state_dir::StateDir;

/// After an error, it has to be called again.
pub(crate) fn run(home: &Home, settings: &Settings) -> anyhow::Result<Stage> {
    home.write_json(SWITCHING, &true)?;

    if home.role()? == Role::Founder {
        if let Err(error) = create_group(home, settings)? {
            tracing::error!("cannot move the service under the runner, so it runs as before: {error:#}");
            give_up(home, settings)?;
            return Ok(Stage::Failed(format!("{error:#}")));
        }
        home.set_role(Role::Member)?;
    }

    home.start_runner()?;
    tracing::info!("the service runs under the runner now");
    Ok(Stage::Switched)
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
fn remove_unused_copy(home: &Home, settings: &Settings) -> anyhow::Result<()> {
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
