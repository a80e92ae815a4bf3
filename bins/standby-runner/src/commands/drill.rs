//! `drill`: runs the service on each standby in turn, and ends where it began.

use std::io::{self, IsTerminal};
use std::time::Duration;

use anyhow::{Context, bail, ensure};
use daemon::Failure;
use daemon::settings::{Values, key};
use tokio::time::{sleep, timeout};

use super::group::{Group, Survey, USUAL_INSPECTION, say};
use super::handover::{Arrival, Ending, Handover};
use crate::config::Config;
use crate::peer::{Peer, Purpose};
use crate::protocol::{Call, Concern, Knocks, ServiceState};

/// A machine on which the service has failed holds back for up to 20 s, and a former primary has to catch up.
const WAIT_FOR_MACHINE: Duration = Duration::from_secs(60);
const LOOK_EVERY: Duration = Duration::from_millis(200);
const COST_OF_STOP: &str = "Each time, open connections end, and new ones wait until it has started.";
const COST_OF_KILL: &str = "Each time, it is killed without warning, as by `kill -9`. Requests under way fail, whatever it \
                            has only in memory is lost for good, and clients wait until it has recovered its files. A \
                            service that cannot recover from a crash stays down, so have a recent backup.";

pub(crate) async fn run(config: &Config, values: &Values) -> anyhow::Result<()> {
    let group = Group::find(config).await?;
    let (origin, standbys) = route(&group.survey().await)?;

    let ending = if values.switch(key!("crash")) { Ending::Kill } else { Ending::Stop };
    if ending == Ending::Kill {
        check_all_can_kill(&group).await?;
    }

    let moves = standbys.len() + 1;
    say(format!("The service moves {moves} times: to {}, and back to {origin}.", standbys.join(", to ")))?;
    say(if ending == Ending::Kill { COST_OF_KILL } else { COST_OF_STOP })?;
    if !values.switch(key!("yes")) {
        confirm(ending)?;
    }
    say("")?;

    let machines: Vec<&String> = standbys.iter().chain([&origin]).collect();
    let width = machines.iter().map(|machine| machine.len()).max().unwrap_or(0);
    let mut drill = Drill { group, ending, start_timeout: values.duration(key!("start-timeout")) };
    let mut failed = Vec::new();

    for machine in machines {
        let result = drill.start_on(machine).await;
        failed.extend(result.is_err().then_some(machine.as_str()));
        say(format!("{machine:width$}  {}", result.unwrap_or_else(|error| format!("FAILED: {error:#}"))))?;
    }
    say("")?;

    if failed.is_empty() {
        return say(format!("Every machine has started the service, and {origin} is the primary again."));
    }
    say(format!(
        "The drill has failed for {}, and {} is the primary: see `standby-runner status`.",
        failed.join(" and "),
        drill.group.primary()?
    ))?;
    Err(Failure::silent(1).into())
}

/// Only a drill that can lose nothing goes on without anybody to ask.
fn confirm(ending: Ending) -> anyhow::Result<()> {
    if io::stdin().is_terminal() {
        ensure!(standby_setup::ask("Go on?") == Some(true), "nothing was changed");
    } else {
        ensure!(ending == Ending::Stop, "nothing was changed: add --yes to go on without a terminal");
    }
    Ok(())
}

/// Otherwise the service would get stuck on a runner of release 0.6.0, which knows neither this call nor that to kill.
async fn check_all_can_kill(group: &Group) -> anyhow::Result<()> {
    for machine in group.survey().await.answering() {
        let peer = Peer::connect(&group.keys, &machine.address, Purpose::Calls).await?;
        ensure!(
            peer.call::<Knocks>(&Call::Knock(Vec::new())).await.is_ok(),
            "the runner on {} is too old for --crash: upgrade it",
            machine.address
        );
    }
    Ok(())
}

/// The primary, and the standbys in the order of their turns.
fn route(survey: &Survey) -> anyhow::Result<(String, Vec<String>)> {
    ensure!(!survey.record.paused, "the service is paused: run `standby-runner resume` first");
    let primary = survey.primary().filter(|primary| primary.service.state == ServiceState::Working);
    let primary = primary.context("a drill needs a service that works: see `standby-runner status`")?;

    let addresses = survey.machines.iter().map(|(address, _)| address.clone());
    let standbys: Vec<String> = addresses.filter(|address| *address != primary.address).collect();
    ensure!(!standbys.is_empty(), "the group has no standby on which the service could start");
    Ok((primary.address.clone(), standbys))
}

struct Drill {
    group: Group,
    ending: Ending,
    start_timeout: Duration,
}

impl Drill {
    /// Moves the service to this machine, and says how that went.
    async fn start_on(&mut self, machine: &str) -> anyhow::Result<String> {
        let survey = self.until_settled().await?;
        if let Some((_, Err(why))) = survey.machines.iter().find(|(address, _)| address == machine) {
            bail!("it was not tried, because its runner does not respond ({why})");
        }

        // After a failed start, any machine may have taken over.
        let primary = survey.primary().filter(|primary| primary.address == machine);
        if primary.is_some_and(|primary| primary.service.state == ServiceState::Working) {
            self.check_way(machine).await?;
            return Ok("runs the service".to_owned());
        }

        let handover = Handover::begin(&self.group, Some(machine), self.ending, WAIT_FOR_MACHINE).await;
        let handover = handover.context("it was not tried")?;
        let arrival = handover.until_started(&mut self.group, self.start_timeout).await?;

        let Some(Arrival { primary, pause }) = arrival else {
            let limit = self.start_timeout.as_secs();
            bail!(
                "the service has not started within {limit} s: read the log there, or raise --start-timeout"
            );
        };
        if self.ending == Ending::Stop {
            handover.check_stop(&self.group).await?;
        }

        let waited = format!("clients waited {:.1} s", pause.as_secs_f64());
        if primary == machine {
            self.check_way(machine).await?;
            return Ok(format!("started the service; {waited}"));
        }

        let why = handover.failure(&self.group).await.unwrap_or("it did not take over".to_owned());
        bail!("{why}; {waited}, until {primary} had started it")
    }

    /// Fails unless clients get through this machine, which is the primary now, to the service.
    async fn check_way(&self, machine: &str) -> anyhow::Result<()> {
        let survey = self.group.survey_after_inspection(USUAL_INSPECTION).await;
        let details = survey.answering().find(|details| details.address == machine);

        match details.and_then(|details| details.service.findings_of(Concern::Way).next()) {
            Some(finding) => bail!("the service has started, but {finding}"),
            None => Ok(()),
        }
    }

    /// The former primary follows again before the next move, so that the group is as safe as it was. A machine that
    /// does not get there shows that in its own turn.
    async fn until_settled(&mut self) -> anyhow::Result<Survey> {
        let settled = async {
            loop {
                self.group.record = self.group.store.existing().await?;
                let survey = self.group.survey().await;
                if survey.answering().all(|machine| survey.is_in_sync(machine)) {
                    return anyhow::Ok(survey);
                }
                sleep(LOOK_EVERY).await;
            }
        };

        match timeout(WAIT_FOR_MACHINE, settled).await {
            Ok(survey) => survey,
            Err(_) => Ok(self.group.survey().await),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::commands::samples::survey_after;

    #[test]
    fn a_drill_takes_every_standby_and_needs_a_service_that_works() {
        let (origin, standbys) = route(&survey_after(|_| {})).unwrap();
        assert_eq!((origin.as_str(), standbys), ("m0:1", vec!["m1:1".to_owned(), "m2:1".to_owned()]));

        assert!(route(&survey_after(|all| all[0].service.state = ServiceState::Starting)).is_err());

        let mut alone = survey_after(|_| {});
        alone.machines.truncate(1);
        assert!(route(&alone).is_err());
    }
}
