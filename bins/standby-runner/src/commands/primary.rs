//! The commands that the primary carries out: `switchover`, `verify` and `reload`.

use std::time::Duration;

use anyhow::{Context, ensure};
use daemon::Failure;
use daemon::settings::{Values, key};
use rustix::process::Signal;

use super::checks::copies::difference;
use super::group::{Group, say};
use super::handover::{Ending, Handover};
use super::progress;
use crate::config::Config;
use crate::protocol::{Call, Details};

const LONGEST_SWITCHOVER: Duration = Duration::from_secs(300);
/// A standby is not ready for a moment when it has just reconnected, or has missed a response of the store.
const WAIT_FOR_SUCCESSOR: Duration = Duration::from_secs(10);

pub(crate) async fn switchover(config: &Config, values: &Values) -> anyhow::Result<()> {
    let mut group = Group::find(config).await?;
    let to = values.opt_address(key!("to")).map(|to| to.to_string());
    let former = group.primary()?.to_owned();
    if to.as_ref() == Some(&former) && group.call_primary::<Details>(&Call::Status).await?.0.report.leads {
        return say(format!("{former} is the primary already."));
    }

    let handover = Handover::begin(&group, to.as_deref(), Ending::Stop, WAIT_FOR_SUCCESSOR).await?;
    let arrival = handover.until_started(&mut group, LONGEST_SWITCHOVER).await?;
    let primary = arrival.context("the service has not started again: see `standby-runner status`")?.primary;
    handover.check_stop(&group).await.with_context(|| format!("{primary} is the primary now"))?;
    if primary == handover.successor {
        return say(format!("{primary} is the primary now."));
    }

    let failure = handover.failure(&group).await;
    let cause = failure.map_or(String::new(), |why| format!(", because on {} {why}", handover.successor));
    ensure!(primary != former, "the service has come back to {former}{cause}");
    ensure!(to.is_none(), "{primary} took over instead{cause}: see `standby-runner status`");
    say(format!("{primary} is the primary now{cause}."))
}

pub(crate) async fn verify(config: &Config) -> anyhow::Result<()> {
    let group = Group::find(config).await?;
    let (primary, _): (Details, _) = tokio::select! {
        compared = group.call_primary(&Call::Verify) => compared?,
        never = progress::of_comparison(config, &group) => match never {},
    };

    let mut compared = 0;
    let mut skipped = Vec::new();
    for (copy, address) in group.record.copies.iter().filter(|(copy, _)| **copy != primary.report.copy) {
        let standby =
            primary.standbys.iter().find(|standby| standby.copy == *copy && standby.comparison.is_some());
        match standby {
            Some(_) => compared += 1,
            None => skipped.push(address.as_str()),
        }
        say(match standby.map(|standby| standby.differs_at()) {
            Some(None) => format!("{address} equals the primary."),
            Some(Some(path)) => format!("{address} differs at {path}."),
            None => format!("{address} is not in sync, and was not compared."),
        })?;
    }
    ensure!(compared > 0, "there is no standby to compare: see `standby-runner status`");

    if let Some(advice) = difference(&primary) {
        say(advice)?;
        return Err(Failure::silent(1).into());
    }
    ensure!(
        skipped.is_empty(),
        "the copy of {} was not compared: see `standby-runner status`, and run this again when it is in sync",
        skipped.join(" and of ")
    );
    Ok(())
}

pub(crate) async fn reload(config: &Config, values: &Values) -> anyhow::Result<()> {
    let (group, name) = (Group::find(config).await?, values.choice(key!("signal")));
    let signal = match name.as_str() {
        "USR1" => Signal::USR1,
        "USR2" => Signal::USR2,
        _ => Signal::HUP,
    };
    group.call_primary::<()>(&Call::Signal(signal.as_raw())).await?;
    say(format!("Sent SIG{name} to the service on {}.", group.primary()?))
}
