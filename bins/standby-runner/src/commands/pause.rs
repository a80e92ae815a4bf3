//! `pause` and `resume`: stop the service for a repair or a migration, and start it again.

use std::time::Duration;

use anyhow::{Context, bail, ensure};
use standby::Record;
use tokio::time::{Instant, sleep};

use super::group::{Group, say};
use crate::config::Config;
use crate::protocol::{Call, Details, ServiceState, Stop};

/// The primary writes the record too, so a write may have to be repeated.
const WRITE_ATTEMPTS: usize = 5;
const LONGEST_WAIT: Duration = Duration::from_secs(300);
const LOOK_EVERY: Duration = Duration::from_millis(100);

pub(crate) async fn pause(config: &Config) -> anyhow::Result<()> {
    let mut group = Group::find(config).await?;
    group.primary().context("the service was not paused")?;
    set_paused(&mut group, true).await?;

    let stopped = until_primary(&mut group, |primary| primary.service.state == ServiceState::Paused);
    let primary = stopped.await.context("the pause is recorded, but no primary has confirmed it")?;
    ensure!(
        primary.service.stop != Some(Stop::Killed),
        "the service is paused, but was killed before it had stopped: {}",
        Stop::ADVICE
    );

    say(format!(
        "The service is paused, and its files are mounted on {}. Use `standby-runner exec` there, and then \
         `standby-runner resume`.",
        group.primary()?
    ))
}

pub(crate) async fn resume(config: &Config) -> anyhow::Result<()> {
    let mut group = Group::find(config).await?;
    if !group.record.paused {
        return say("The service is not paused.");
    }
    set_paused(&mut group, false).await?;

    // A pause clears the last failure, so one that shows now is new.
    let has_outcome = |primary: &Details| works(primary) || failure(primary).is_some();
    let primary = until_primary(&mut group, has_outcome).await;
    let primary = primary.context("the pause has ended, but the service has not started")?;
    if let Some(why) = failure(&primary) {
        bail!("the pause has ended, but on {} {why}", primary.address);
    }
    say(format!("The service runs again on {}.", primary.address))
}

fn works(primary: &Details) -> bool {
    primary.service.state == ServiceState::Working
}

fn failure(primary: &Details) -> Option<&str> {
    primary.service.failure.as_deref().filter(|_| primary.service.state == ServiceState::Stopped)
}

async fn set_paused(group: &mut Group, paused: bool) -> anyhow::Result<()> {
    for _ in 0..WRITE_ATTEMPTS {
        if group.record.paused == paused {
            return Ok(());
        }

        let is_written = group.store.change(&Record { paused, ..group.record.clone() }).await?;
        group.record = group.store.existing().await?;
        if is_written {
            return Ok(());
        }
    }
    bail!("the group keeps changing, and nothing was done: try again")
}

/// Waits until the primary, whichever machine that is by then, has read the record and meets the condition.
async fn until_primary(group: &mut Group, is_done: impl Fn(&Details) -> bool) -> anyhow::Result<Details> {
    let Record { counter, paused, .. } = group.record;
    let mut deadline = Instant::now() + LONGEST_WAIT;

    while Instant::now() < deadline {
        if let Ok((primary, _)) = group.call_primary::<Details>(&Call::Status).await {
            if primary.report.counter >= counter && is_done(&primary) {
                return Ok(primary);
            }
            // The runner limits that time.
            if primary.service.stop == Some(Stop::Running) {
                deadline = Instant::now() + LONGEST_WAIT;
            }
        }

        sleep(LOOK_EVERY).await;
        group.record = group.store.existing().await?;
        if group.record.paused != paused {
            bail!("another command has undone it: see `standby-runner status`");
        }
    }
    bail!("see `standby-runner status`")
}
