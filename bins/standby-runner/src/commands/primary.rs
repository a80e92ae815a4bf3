//! The commands that the primary carries out: `switchover`, `verify` and `reload`.

use std::time::{Duration, Instant};

use anyhow::{Context, ensure};
use daemon::Failure;
use daemon::settings::{Values, key};
use rustix::process::Signal;
use terminal_text::printable;

use super::checks::copies::difference;
use super::group::{Group, say};
use super::{progress, takeover};
use crate::config::Config;
use crate::protocol::{Call, Details, READY_TO_TAKE_OVER, ServiceState};

const LONGEST_SWITCHOVER: Duration = Duration::from_secs(300);
/// A standby is not ready for a moment when it has just reconnected, or has missed a response of the store.
const WAIT_FOR_SUCCESSOR: Duration = Duration::from_secs(10);
const ASK_AGAIN: Duration = Duration::from_millis(250);

pub(crate) async fn switchover(config: &Config, values: &Values) -> anyhow::Result<()> {
    let mut group = Group::find(config).await?;
    let (epoch, to) = (group.record.epoch, values.opt_address(key!("to")).map(|to| to.to_string()));
    if to.as_deref() == Some(group.primary()?)
        && group.call_primary::<Details>(&Call::Status).await?.0.report.leads
    {
        return say(format!("{} is the primary already.", group.primary()?));
    }

    let successor = begin_switchover(&group, to.as_deref()).await?;
    let progress = standby_setup::spinner(&format!("stopping the service on {}", group.primary()?));
    let taken_over = async {
        let serves = |(primary, _): (Details, _)| {
            primary.service_runs || primary.service_state() == ServiceState::Paused
        };
        while group.record.epoch == epoch || !group.call_primary(&Call::Status).await.is_ok_and(serves) {
            tokio::time::sleep(Duration::from_millis(50)).await;
            group.record = group.store.existing().await?;
            if group.record.epoch != epoch {
                progress.set_message(format!("starting the service on {}", printable(&successor)));
            }
        }
        anyhow::Ok(())
    };
    let taken_over = tokio::time::timeout(LONGEST_SWITCHOVER, taken_over).await;
    drop(progress);
    taken_over.ok().context("the service has not started again: see `standby-runner status`")??;

    let primary = group.primary()?;
    ensure!(to.is_none_or(|to| to == primary), "{primary} took over instead: see `standby-runner status`");
    say(format!("{primary} is the primary now."))
}

/// Returns the address of the standby that the primary has chosen.
async fn begin_switchover(group: &Group, to: Option<&str>) -> anyhow::Result<String> {
    let is_known = to.is_none_or(|to| group.record.copies.values().any(|address| address == to));
    let may_become_ready = is_known && group.record.copies.len() > 1;
    let _progress = standby_setup::spinner("waiting for a standby to be ready");
    let began = Instant::now();

    loop {
        let preferred = takeover::successor(&group.survey().await, to).map_err(anyhow::Error::msg)?;
        let refusal = match group.call_primary::<String>(&Call::Switchover { to: preferred }).await {
            Ok((successor, _)) => return Ok(successor),
            Err(refusal) => refusal,
        };

        let lacks_successor = refusal.root_cause().to_string().contains(READY_TO_TAKE_OVER);
        if !(lacks_successor && may_become_ready && began.elapsed() < WAIT_FOR_SUCCESSOR) {
            return Err(refusal);
        }
        tokio::time::sleep(ASK_AGAIN).await;
    }
}

pub(crate) async fn verify(config: &Config) -> anyhow::Result<()> {
    let group = Group::find(config).await?;
    let (primary, _): (Details, _) = tokio::select! {
        compared = group.call_primary(&Call::Verify) => compared?,
        never = progress::of_comparison(config, &group) => match never {},
    };

    let mut compared = 0;
    for (copy, address) in group.record.copies.iter().filter(|(copy, _)| **copy != primary.report.copy) {
        let standby =
            primary.standbys.iter().find(|standby| standby.copy == *copy && standby.comparison.is_some());
        compared += usize::from(standby.is_some());
        say(match standby.map(|standby| standby.differs_at()) {
            Some(None) => format!("{address} equals the primary."),
            Some(Some(path)) => format!("{address} differs at {path}."),
            None => format!("{address} is not in sync, and was not compared."),
        })?;
    }
    ensure!(compared > 0, "there is no standby to compare: see `standby-runner status`");
    difference(&primary).map_or(Ok(()), |advice| say(advice).and(Err(Failure::silent(1).into())))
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
