//! `pause` and `resume`: stop the service for a repair or a migration, and start it again.

use std::time::Duration;

use anyhow::{Context, bail, ensure};
use standby::Record;
use tokio::time::{Instant, sleep};

use super::group::{Group, Survey, say};
use crate::config::Config;
use crate::protocol::{Call, Details, ServiceState, Stop};

/// The primary writes the record too, so a write may have to be repeated.
const WRITE_ATTEMPTS: usize = 5;
const LONGEST_WAIT: Duration = Duration::from_secs(300);
const LOOK_EVERY: Duration = Duration::from_millis(100);

pub(crate) async fn pause(config: &Config) -> anyhow::Result<()> {
    let mut group = Group::find(config).await?;
    set_paused(&mut group, true).await?;

    let stopped = until_primary(&mut group, |primary| primary.service_state() == ServiceState::Paused);
    let primary = stopped.await.context("the pause is recorded, but no primary has confirmed it")?;
    ensure!(
        primary.stop() != Some(Stop::Killed),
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
    primary.service_state() == ServiceState::Working
}

fn failure(primary: &Details) -> Option<&str> {
    let service = primary.service.as_ref().filter(|service| service.state == ServiceState::Stopped)?;
    service.failure.as_deref()
}

async fn set_paused(group: &mut Group, paused: bool) -> anyhow::Result<()> {
    for _ in 0..WRITE_ATTEMPTS {
        if group.record.paused == paused {
            return Ok(());
        }
        if paused && let Some(why) = reason_to_refuse(&group.survey().await) {
            bail!("the service was not paused, because {why}");
        }

        let is_written = group.store.change(&Record { paused, ..group.record.clone() }).await?;
        group.record = group.store.existing().await?;
        if is_written {
            return Ok(());
        }
    }
    bail!("the group keeps changing, and nothing was done: try again")
}

/// A runner of 0.3 would drop the pause from the record, and start the service in the middle of the repair.
///
/// A machine that is neither running nor a member is no danger: it can lead only after it has followed a primary,
/// and a paused primary refuses an old one.
fn reason_to_refuse(survey: &Survey) -> Option<String> {
    let record = &survey.record;
    let is_member = |address| record.in_sync.iter().any(|copy| record.copies.get(copy) == Some(address));
    if record.primary_address().is_none() {
        return Some("the group has no primary yet: start `standby-runner run`".to_owned());
    }

    survey.machines.iter().find_map(|(address, answer)| match answer {
        Ok(machine) if !machine.knows_pause() => {
            Some(format!("the runner on {address} is too old to keep a pause: upgrade it first"))
        }
        Err(_) if is_member(address) => Some(format!(
            "{address} could lead, and does not say whether its version keeps a pause: start its runner, or wait \
             until the group has dropped it"
        )),
        _ => None,
    })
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
            if primary.stop() == Some(Stop::Running) {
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

#[cfg(test)]
mod tests {
    use serde_json::json;
    use standby::Id;

    use super::*;
    use crate::protocol::Answer;

    /// As version 0.3 answers, or a later one.
    fn machine(knows_pause: bool) -> Answer<Details> {
        let mut details = json!({
            "address": "", "copy": 0, "epoch": 1, "counter": 1, "leads": false, "contends": true, "stranded": false,
            "local": { "integrity": "intact", "has_room": true }, "service_runs": false, "service_refuses": false,
            "reaches_store": true, "problems": [], "standbys": [],
        });
        if knows_pause {
            details["service"] = json!({});
        }
        Ok(serde_json::from_value(details).unwrap())
    }

    fn refusal(member: Answer<Details>, other: Answer<Details>) -> Option<String> {
        let mut record = Record::new(Id(9), Id(0), 1);
        record.copies = [(Id(0), "member".into()), (Id(1), "other".into())].into();
        let machines = vec![("member".into(), member), ("other".into(), other)];
        reason_to_refuse(&Survey { record, machines, late_inspections: Default::default() })
    }

    #[test]
    fn every_machine_that_could_lead_must_know_the_pause() {
        let away = || Err("connection refused".to_owned());

        assert_eq!(refusal(machine(true), machine(true)), None);
        assert_eq!(refusal(machine(true), away()), None);
        assert!(refusal(machine(true), machine(false)).unwrap().contains("other is too old"));
        assert!(refusal(away(), machine(true)).unwrap().contains("member could lead"));
    }
}
