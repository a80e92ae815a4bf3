//! Moves the founder's service under the runner, once enough machines have joined.
//!
//! The group's record in the store is the point of no return. Until it exists, the service's own directories are the
//! truth, and a failure starts the service on them again. From then on, only the runner may start it.

use std::time::Duration;

use anyhow::Context;
use tokio::sync::watch;
use tokio::time::sleep;

use crate::home::{Home, Role, remove_tree};
use crate::protocol::Stage;
use crate::settings::Settings;

/// Exists from the first step to the last, so that a switch is completed after a crash.
const SWITCHING: &str = "switching.json";
const LOOK_EVERY: Duration = Duration::from_millis(250);

pub(crate) fn has_begun(home: &Home) -> bool {
    home.file(SWITCHING).exists()
}

/// `copies` is the number of machines that keep one. After an error, it has to be called again.
pub(crate) async fn run(
    home: &Home,
    settings: &Settings,
    copies: usize,
    stage: &watch::Sender<Stage>,
) -> anyhow::Result<()> {
    home.write_json(SWITCHING, &true)?;

    if home.role() == Some(Role::Founder) {
        if let Err(error) = create_group(home, settings).await? {
            tracing::error!("cannot move the service under the runner, so it runs as before: {error:#}");
            give_up(home, settings)?;
            stage.send_replace(Stage::Failed(format!("{error:#}")));
            return Ok(());
        }
        home.set_role(Role::Member)?;
    }

    home.start_runner()?;
    stage.send_replace(Stage::Switched);
    tracing::info!("the service runs under the runner now");

    if copies >= 3 {
        until_two_copies_are_required(home).await?;
    }
    remove_tree(&home.file(SWITCHING))
}

async fn until_two_copies_are_required(home: &Home) -> anyhow::Result<()> {
    loop {
        let status = home.status().await?;
        if status.min_copies > 1 || home.raise_min_copies(&status).await? {
            return Ok(());
        }
        sleep(LOOK_EVERY).await;
    }
}

/// The inner error says that the group certainly does not exist, and the outer one that this is unknown.
async fn create_group(home: &Home, settings: &Settings) -> anyhow::Result<anyhow::Result<()>> {
    if exists(home).await? {
        return Ok(Ok(()));
    }

    // No runner has used it yet, so this is at most what an interrupted attempt has copied.
    remove_tree(settings.state_dir())?;
    // With one copy required, clients need not wait until a standby has all the data.
    match home.call(&["init", "--live", "--min-copies", "1"]).await {
        Err(error) if !exists(home).await? => Ok(Err(error)),
        _ => Ok(Ok(())),
    }
}

async fn exists(home: &Home) -> anyhow::Result<bool> {
    let status = home.status().await?;
    status.exists.with_context(|| format!("cannot tell whether the group exists: {}", status.advice))
}

fn give_up(home: &Home, settings: &Settings) -> anyhow::Result<()> {
    remove_tree(settings.state_dir())?;
    settings.plan()?.resume_alone()?;
    remove_tree(&home.file(SWITCHING))
}
